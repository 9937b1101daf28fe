//! Prints the summary of a successful run.

use std::io::{self, Write};

/// Prints a run's event log and result. Bypasses `println!`, which the test harness captures on success.
pub fn report(run: &str, events: &str, result: &str) {
    writeln!(io::stdout(), "--- {run}\n{events}migration: {run}: {result}").expect("a stdout");
}
