//! Multiplexes the output of `dev` and its nodes onto stdout.

use std::io::{self, IsTerminal, Write};

use rs_registry_support::input::escape_unprintable;
use rs_registry_support::logging::color_enabled;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

/// Writes to stdout, prefixing each line with its source.
#[derive(Debug, Clone)]
pub(crate) struct Console {
    color: bool,
}

/// Longer lines are split, which bounds memory use if a node never writes a newline.
const LINE_MAX_BYTES: u64 = 16 * 1024;
/// Cyan, yellow, green, magenta, blue, red: readable on dark and on light backgrounds.
const NODE_COLORS: [u8; 6] = [36, 33, 32, 35, 34, 31];

impl Console {
    /// Uses color if stdout is a terminal and `NO_COLOR` is not set.
    pub(crate) fn new() -> Self {
        Self { color: io::stdout().is_terminal() && color_enabled() }
    }

    /// Writes a line from the supervisor.
    pub(crate) fn log(&self, line: &str) {
        write(&label("dev", self.color.then_some(1), line));
    }

    /// Writes text without a prefix, so that it can be copied and pasted.
    pub(crate) fn print_raw(&self, text: &str) {
        write(&format!("\n{text}\n"));
    }

    /// Forwards a node's output until EOF.
    pub(crate) async fn forward(self, id: u64, stream: impl AsyncRead + Unpin) {
        let mut stream = BufReader::new(stream);
        let mut line = Vec::new();
        loop {
            line.clear();
            match (&mut stream).take(LINE_MAX_BYTES).read_until(b'\n', &mut line).await {
                Ok(0) | Err(_) => return,
                Ok(_) => write(&node_line(id, self.color, &line)),
            }
        }
    }
}

/// Ignores errors: the nodes should keep running if stdout is closed.
fn write(text: &str) {
    let mut stdout = io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}

fn node_line(id: u64, color: bool, line: &[u8]) -> String {
    let position = usize::try_from(id.saturating_sub(1)).unwrap_or(0) % NODE_COLORS.len();
    let text = String::from_utf8_lossy(line);
    label(&format!("node {id}"), color.then_some(NODE_COLORS[position]), text.trim_end_matches(['\r', '\n']))
}

fn label(name: &str, color: Option<u8>, line: &str) -> String {
    let line = escape_unprintable(line);
    match color {
        Some(color) => format!("\x1b[{color}m{name:<6} |\x1b[0m {line}\n"),
        None => format!("{name:<6} | {line}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_prefixed_with_the_node_name() {
        assert_eq!(node_line(2, false, b"ready\r\n"), "node 2 | ready\n");
        assert_eq!(node_line(2, false, b"no end"), "node 2 | no end\n");
        assert_eq!(node_line(2, false, b"\xff"), "node 2 | \u{fffd}\n");
        assert_eq!(node_line(2, false, b"\x1b[2J"), "node 2 | \\u001b[2J\n");
        assert_eq!(label("dev", None, "hello"), "dev    | hello\n");
    }

    #[test]
    fn only_the_prefix_is_colored() {
        assert_eq!(node_line(1, true, b"ready\n"), "\x1b[36mnode 1 |\x1b[0m ready\n");
        assert_eq!(node_line(7, true, b"ready\n"), "\x1b[36mnode 7 |\x1b[0m ready\n");
        assert_eq!(node_line(2, true, b"ready\n"), "\x1b[33mnode 2 |\x1b[0m ready\n");
    }
}
