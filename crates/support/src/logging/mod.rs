//! Sets up logging to stderr: human-readable text on a terminal, JSON otherwise.
//!
//! Long-running commands also call [`start_queue`], so that a stalled reader cannot block them.

mod filter;
mod queue;
mod stderr;
mod throttle;

use std::fmt;
use std::io::{self, IsTerminal};

use clap::ValueEnum;
pub use filter::log_filter;
use serde::Deserialize;
use stderr::LogWriter;
pub use stderr::{FlushGuard, dropped_lines, flush, print_to_stderr, start_queue};
use thiserror::Error;
pub use throttle::{DistinctLogThrottle, LogThrottle};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry;
use tracing_subscriber::util::SubscriberInitExt;

use crate::input::escape_unprintable;

/// The format of log output on stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Auto,
    Human,
    Json,
}

/// The target of audit records. Log filters and log pipelines select on it.
pub const AUDIT_TARGET: &str = "rs_registry::audit";

#[derive(Debug, Error)]
pub enum LoggingError {
    #[error("{origin} is not a valid log filter: {problem}")]
    InvalidFilter { origin: &'static str, problem: String },
    #[error("logging is already initialized")]
    AlreadyInitialized,
}

/// Default levels for noisy dependencies. openraft and sled return every failure to us, and we log it once
/// with a suggested fix; their own logs would repeat it several times. rustls logs every misbehaving client.
const DEPENDENCY_LOG_DIRECTIVES: &str = "openraft=off,sled=off,rustls=error,";
const FILTER_ENV_VAR: &str = "RUST_LOG";
const NO_COLOR_ENV_VAR: &str = "NO_COLOR";

/// Installs the global subscriber; may only be called once. A non-empty `RUST_LOG` replaces `filter`. When
/// `filter` is used, noisy dependencies are silenced unless it names them.
pub fn init(format: LogFormat, filter: &str) -> Result<(), LoggingError> {
    let from_environment = std::env::var(FILTER_ENV_VAR).ok().filter(|text| !text.is_empty());
    let filter = match &from_environment {
        Some(text) => targets(FILTER_ENV_VAR, "", text)?,
        None => targets("log_filter", DEPENDENCY_LOG_DIRECTIVES, filter)?,
    };
    let terminal = io::stderr().is_terminal();
    // The layer would report its own errors directly to stderr, which can block or panic.
    let fmt_layer = tracing_subscriber::fmt::layer()
        .with_writer(LogWriter::VERBATIM)
        .with_ansi(terminal && color_enabled())
        .log_internal_errors(false);
    let filtered = registry().with(filter);
    let result = if is_human_readable(format, terminal) {
        filtered.with(fmt_layer.fmt_fields(EscapedFields)).try_init()
    } else {
        filtered.with(fmt_layer.json().flatten_event(true).with_writer(LogWriter::ESCAPING)).try_init()
    };
    result.map_err(|_| LoggingError::AlreadyInitialized)
}

/// Whether color is enabled, according to `NO_COLOR` (<https://no-color.org>).
pub fn color_enabled() -> bool {
    std::env::var_os(NO_COLOR_ENV_VAR).is_none_or(|value| value.is_empty())
}

fn is_human_readable(format: LogFormat, terminal: bool) -> bool {
    match format {
        LogFormat::Auto => terminal,
        LogFormat::Human => true,
        LogFormat::Json => false,
    }
}

/// Parses `filter` after `defaults`, so that its directives take precedence.
fn targets(origin: &'static str, defaults: &str, filter: &str) -> Result<Targets, LoggingError> {
    let invalid = |problem| LoggingError::InvalidFilter { origin, problem };
    let filter = format!("{defaults}{}", log_filter(filter).map_err(invalid)?);
    filter.parse().map_err(|error: ParseError| invalid(error.to_string()))
}

/// Escapes each field of a human-readable line. Escaping the whole line would break its color codes.
pub(crate) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape_unprintable(&text).replace('\n', "\\n"))
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn auto_is_human_on_a_terminal_only() {
        assert!(is_human_readable(LogFormat::Auto, true));
        assert!(!is_human_readable(LogFormat::Auto, false));
        assert!(is_human_readable(LogFormat::Human, false));
        assert!(!is_human_readable(LogFormat::Json, true));
    }

    #[test]
    fn dependencies_are_quiet_unless_named() {
        let levels = |filter: &str| {
            let targets = targets("log_filter", DEPENDENCY_LOG_DIRECTIVES, filter).expect("valid filter");
            let mut levels: Vec<_> = targets.to_string().split(',').map(str::to_owned).collect();
            levels.sort();
            levels
        };
        assert_eq!(levels("info"), ["info", "openraft=off", "rustls=error", "sled=off"]);
        assert_eq!(levels("openraft=debug"), ["openraft=debug", "rustls=error", "sled=off"]);
    }

    #[test]
    fn loosely_formatted_filter_keeps_errors_and_audit_records() {
        let targets = targets("log_filter", DEPENDENCY_LOG_DIRECTIVES, "Warning, rs-registry=INFO,")
            .expect("valid filter");
        assert!(targets.would_enable("hyper", &Level::ERROR) && !targets.would_enable("hyper", &Level::INFO));
        assert!(targets.would_enable(AUDIT_TARGET, &Level::INFO));
    }

    #[test]
    fn invalid_filter_error_names_its_source() {
        let error =
            targets(FILTER_ENV_VAR, "", "rs_registry=loud").expect_err("level is invalid").to_string();
        assert!(error.starts_with("RUST_LOG is not a valid log filter: \"loud\" is not a level"), "{error}");
    }
}
