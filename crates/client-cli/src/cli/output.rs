//! `-o json`: the output format of every command that reports a result.
//!
//! With JSON, stdout has only JSON documents. Progress, warnings and errors remain text on stderr, and the exit
//! code does not depend on the format. Released fields may grow but never change.

use clap::{Args, ValueEnum};
use serde_json::Value;

use super::print;

#[derive(Debug, Clone, Copy, Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(short, long, global = true, value_name = "FORMAT", value_enum, default_value = "text")]
    output: OutputFormat,

    /// Same as --output json
    #[arg(long, global = true, overrides_with = "output")]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    #[value(alias = "table")]
    Text,
    Json,
}

impl OutputArgs {
    pub fn is_json(self) -> bool {
        self.json || self.output == OutputFormat::Json
    }

    /// Prints a result in the selected format.
    pub fn print(self, text: &str, json: &Value) -> anyhow::Result<()> {
        if self.is_json() { print_json(json) } else { print(text) }
    }

    /// Prints part of a result whose JSON form is printed separately.
    pub fn print_if_text(self, text: &str) -> anyhow::Result<()> {
        if self.is_json() { Ok(()) } else { print(text) }
    }

    /// Prints a result whose text form is printed separately, or is the command's error.
    pub fn print_if_json(self, json: &Value) -> anyhow::Result<()> {
        if self.is_json() { print_json(json) } else { Ok(()) }
    }
}

fn print_json(json: &Value) -> anyhow::Result<()> {
    print(&format!("{json:#}\n"))
}
