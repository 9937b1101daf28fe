//! Describes a client library's capabilities for the shared failover scenario.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A client library and the operations it supports.
pub struct Client {
    /// The command that runs the library's test driver, without the common arguments.
    pub command: Command,
    /// IDs of the two provider instances, using the most unusual characters the library can send in a path.
    pub ids: [&'static str; 2],
    /// Direct reads that the library supports in addition to its registry cache.
    pub reads: &'static [Read],
    /// Statuses other than `UP` that the library can set on its own instance.
    pub statuses: &'static [&'static str],
    /// Whether the library updates its cache from deltas and verifies the hash code.
    pub keeps_by_deltas: bool,
    /// Whether the library can override its own status and sends `lastDirtyTimestamp` with renewals.
    pub overrides: bool,
    /// Converts a metadata key to the form that the library returns.
    pub key_shown: fn(&str) -> String,
    /// IDs of edge-case instances that the library cannot list. Each client's module explains why.
    pub overlooks: &'static [&'static str],
}

/// A direct read operation that some clients support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    All,
    Delta,
    Application,
    Instance,
    Vip,
    SecureVip,
}

/// Key mapping for clients that return metadata keys unchanged.
#[allow(dead_code)]
pub fn as_registered(key: &str) -> String {
    key.to_owned()
}

/// Key mapping for clients that return metadata keys as escaped XML element names (only JVM clients decode
/// them). Handles only the keys used in the scenario.
pub fn as_in_xml(key: &str) -> String {
    let coded = key.replace('_', "__").replace('$', "_-").replace(' ', "_.0020").replace(':', "_.003a");
    match coded.chars().next() {
        Some(first) if first.is_ascii_digit() => format!("_.{:04x}{}", u32::from(first), &coded[1..]),
        _ => coded,
    }
}

/// Returns the path of an artifact that `run.sh` downloads or builds. Panics if it is missing.
pub fn built(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/clients").join(name);
    assert!(path.exists(), "{} is missing; run tests/clients/run.sh", path.display());
    path
}

/// Returns the path of a file in `tests/clients`.
pub fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(name)
}
