//! One result of the pre-migration check.

use std::fmt;

const MAX_LISTED_NAMES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// The instance would not be imported.
    Error,
    /// The client is misconfigured, or needs a change before it moves.
    Warning,
    /// The behavior differs, but is usually harmless.
    Note,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub severity: Severity,
    pub message: String,
    pub advice: &'static str,
}

impl Finding {
    pub(crate) fn warning(message: impl Into<String>, advice: &'static str) -> Self {
        Self { severity: Severity::Warning, message: message.into(), advice }
    }

    pub(crate) fn note(message: impl Into<String>, advice: &'static str) -> Self {
        Self { severity: Severity::Note, message: message.into(), advice }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        })
    }
}

/// Joins the first few names and counts the rest.
pub(crate) fn abbreviate(names: impl ExactSizeIterator<Item = impl fmt::Display>) -> String {
    let omitted = names.len().saturating_sub(MAX_LISTED_NAMES);
    let listed = names.take(MAX_LISTED_NAMES).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if omitted == 0 { listed } else { format!("{listed} and {omitted} more") }
}
