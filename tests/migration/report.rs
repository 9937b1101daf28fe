//! Prints the summary of a successful run.

use std::io::{self, Write};

/// Prints a run's event log and result. Bypasses `println!`, which the test harness captures on success.
pub fn report(run: &str, story: &str, what: &str) {
    writeln!(io::stdout(), "--- {run}\n{story}migration: {run}: {what}").expect("a stdout");
}
