//! Subcommands that do not run a node, and the output and signal handling that all subcommands share.

pub mod admin_client;
pub mod alerts;
pub mod bench;
pub mod cluster;
pub mod dev;
pub mod drain;
pub mod from_eureka;
pub mod health;
pub mod import;
pub mod instances;
pub mod nodes;
pub mod output;
pub mod run;
mod seconds;
pub mod whoami;

use std::io::{self, Write};

use anyhow::Context;
use rs_registry_support::input::escape_unprintable;
pub(crate) use rs_registry_support::input::printable as plain;
pub use rs_registry_support::logging::print_to_stderr;
use tokio::signal::unix::{Signal, SignalKind, signal};
use unicode_width::UnicodeWidthStr;

/// Writes to stdout. A broken pipe, as with `head`, is not an error: the command continues and exits with its
/// normal status.
///
/// Control and bidirectional characters are escaped, because the text may come from registrations.
pub fn print(text: &str) -> anyhow::Result<()> {
    write_to(&mut std::io::stdout().lock(), &escape_unprintable(text))
        .context("cannot write to standard output")
}

fn write_to(out: &mut impl Write, text: &str) -> io::Result<()> {
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Formats an error chain as one line, skipping causes that the previous message already ends with.
pub fn one_line(error: &anyhow::Error) -> String {
    let mut line = String::new();
    for cause in error.chain() {
        let text = cause.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        if line.is_empty() {
            line = text;
        } else if !line.ends_with(&text) {
            line = format!("{line}: {text}");
        }
    }
    line
}

/// Receives SIGTERM and SIGINT, including those that arrive between calls to [`StopSignals::next`].
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the handlers. Must be called within a tokio runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Formats rows with each column padded to the display width of its widest cell. Every row ends with a newline.
pub fn table<const COLUMNS: usize>(lines: &[[String; COLUMNS]], indent: &str) -> String {
    const COLUMN_GAP: usize = 2;
    // Measure what `print` will write.
    let lines: Vec<_> =
        lines.iter().map(|line| line.each_ref().map(|cell| escape_unprintable(cell))).collect();
    let column_width = |column: usize| lines.iter().map(|line| width(&line[column])).max().unwrap_or(0);
    let widths: [usize; COLUMNS] = std::array::from_fn(column_width);
    let mut table = String::new();
    for line in &lines {
        table.push_str(indent);
        let start = table.len();
        for (cell, width) in line.iter().zip(widths) {
            table.push_str(cell);
            table.push_str(&padding(cell, width + COLUMN_GAP));
        }
        table.truncate(start + table[start..].trim_end().len());
        table.push('\n');
    }
    table
}

/// The terminal columns of printable text.
fn width(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.width() }
}

/// The spaces that extend `cell` to this many terminal columns. The padding of `format!` counts characters instead.
fn padding(cell: &str, columns: usize) -> String {
    " ".repeat(columns.saturating_sub(width(cell)))
}

/// The single-threaded runtime of a command.
pub fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    anyhow::Context::context(runtime, "cannot start the async runtime")
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn only_broken_pipe_is_ignored() {
        let (reader, mut writer) = io::pipe().expect("a pipe");
        drop(reader);
        assert!(write_to(&mut writer, "text").is_ok());
        let mut read_only = std::fs::File::open("/dev/null").expect("a device");
        assert!(write_to(&mut read_only, "text").is_err());
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        let cells = [
            ("12345678", 8),
            ("注文", 4),
            ("🚀", 2),
            ("👩\u{200d}💻", 2),
            ("❤\u{fe0f}", 2),
            ("cafe\u{301}", 4),
        ];
        let lines = cells.map(|(cell, _)| [cell.to_owned(), "|".to_owned()]);
        let expected = cells.map(|(cell, width)| format!("{cell}{}|\n", " ".repeat(10 - width)));
        assert_eq!(table(&lines, ""), expected.concat());
        let escaped = [["\u{7}", "|"], ["注文", "|"]].map(|line| line.map(str::to_owned));
        assert_eq!(table(&escaped, ""), "\\u0007  |\n注文    |\n");
    }

    #[test]
    fn error_chain_is_formatted_as_one_line() {
        let error = anyhow!("in use").context("cannot bind: in use").context("cannot\n  start");
        assert_eq!(one_line(&error), "cannot start: cannot bind: in use");
    }
}
