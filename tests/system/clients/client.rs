//! Describes a client library's capabilities for the shared failover scenario.

use std::path::PathBuf;
use std::process::Command;

/// A client library and the operations it supports.
pub struct ClientLibrary {
    /// The command that runs the library's test driver, without the common arguments.
    pub command: Command,
    /// IDs of the two provider instances, using the most unusual characters the library can send in a path.
    pub ids: [&'static str; 2],
    /// Direct reads that the library supports in addition to its registry cache.
    pub reads: &'static [ReadOperation],
    /// Statuses other than `UP` that the library can set on its own instance.
    pub statuses: &'static [&'static str],
    /// Whether the library updates its cache from deltas and verifies the hash code.
    pub uses_deltas: bool,
    /// Whether the library can override its own status and sends `lastDirtyTimestamp` with renewals.
    pub supports_overrides: bool,
    /// Converts a metadata key to the form that the library returns.
    pub map_metadata_key: fn(&str) -> String,
    /// IDs of edge-case instances that the library cannot list. Each client's module explains why.
    pub unlisted_ids: &'static [&'static str],
}

/// A direct read operation that some clients support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadOperation {
    All,
    Delta,
    Application,
    Instance,
    Vip,
    SecureVip,
}

impl ReadOperation {
    pub const EVERY: &[Self] =
        &[Self::All, Self::Delta, Self::Application, Self::Instance, Self::Vip, Self::SecureVip];
}

/// Key mapping for clients that return metadata keys unchanged.
#[allow(dead_code)]
pub fn unchanged_key(key: &str) -> String {
    key.to_owned()
}

/// Key mapping for clients that return metadata keys as escaped XML element names (only JVM clients decode
/// them). Handles only the keys used in the scenario.
pub fn xml_escaped_key(key: &str) -> String {
    let escaped = key.replace('_', "__").replace('$', "_-").replace(' ', "_.0020").replace(':', "_.003a");
    match escaped.chars().next() {
        Some(first) if first.is_ascii_digit() => format!("_.{:04x}{}", u32::from(first), &escaped[1..]),
        _ => escaped,
    }
}

/// Returns the path of an artifact that `run.sh` downloads or builds. Panics if it is missing.
pub fn artifact_path(name: &str) -> PathBuf {
    let path = rs_registry_testkit::repository_root().join("target/clients").join(name);
    assert!(path.exists(), "{} is missing; run tests/system/clients/run.sh", path.display());
    path
}

/// Returns the path of a file in `tests/system/clients`.
pub fn source_path(name: &str) -> PathBuf {
    rs_registry_testkit::repository_root().join("tests/system/clients").join(name)
}
