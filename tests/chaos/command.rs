//! Runs the external tools that inject faults.

use std::process::{Command, Output};

/// Runs a command to its end.
///
/// # Errors
/// The reason why it cannot be run, or its error output if it fails.
pub fn run(words: &[&str]) -> Result<Output, String> {
    let output = Command::new(words[0]).args(&words[1..]).output();
    let output = output.map_err(|error| format!("{}: {error}", words[0]))?;
    if output.status.success() {
        Ok(output)
    } else {
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(format!("{}: {}, {}", words.join(" "), output.status, errors.trim()))
    }
}
