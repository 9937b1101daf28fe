//! Configuration errors, which name the setting, its source and the allowed values.

use std::path::PathBuf;

use clap::Command;
use figment::error::Kind;
use figment::{Figment, Profile};
use rs_registry_support::input::{TomlError, nearest};
use thiserror::Error;

use super::setting_names::{flag, help, variable};
use crate::config::Violation;

/// An invalid configuration. Each message is a single line that includes the fix.
#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("cannot read the config file {}: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: std::io::Error },
    #[error("the config file {}, {cause}", path.display())]
    BadFile { path: PathBuf, cause: TomlError },
    #[error("unknown key {key:?} in the config file {}; {hint}", path.display())]
    UnknownKey { path: PathBuf, key: String, hint: String },
    #[error(
        "{key} is not set; pass --{}, set {}, or add {key} to the --config file ({help})",
        flag(key),
        variable(key)
    )]
    Missing { key: String, help: String },
    #[error("environment variable {name}: value is not valid UTF-8")]
    NotUtf8 { name: String },
    #[error("{origin}: {problem} ({help})")]
    Invalid { origin: String, problem: String, help: String },
}

impl ConfigError {
    pub(super) fn from_figment(error: figment::Error, settings: &Command) -> Self {
        if let Kind::MissingField(key) = &error.kind {
            return Self::Missing { key: key.to_string(), help: help(key, settings) };
        }
        let key = error.path.first().cloned().unwrap_or_default();
        let origin = match &error.metadata {
            Some(metadata) => metadata.interpolate(&Profile::Default, &error.path),
            None => key.clone(),
        };
        let problem = match &error.kind {
            Kind::UnknownField(name, known) => {
                let all = format!("valid keys are {}", known.join(", "));
                format!("[[{key}]] has the unknown key {name:?}; {}", hint(name, known, &all))
            }
            kind => kind.to_string(),
        };
        Self::Invalid { origin, problem, help: help(&key, settings) }
    }

    pub(super) fn unknown_key(path: PathBuf, key: &str, known: &[&str]) -> Self {
        let all = "keys are the long options in rs-registry serve --help, with _ instead of -";
        Self::UnknownKey { path, key: key.to_owned(), hint: hint(key, known, all) }
    }

    pub(super) fn from_violation(violation: Violation, sources: &Figment, settings: &Command) -> Self {
        Self::invalid(violation.key, violation.problem, sources, settings)
    }

    pub(super) fn invalid(key: &str, problem: String, sources: &Figment, settings: &Command) -> Self {
        let origin = match sources.find_metadata(key) {
            Some(metadata) => metadata.interpolate(&Profile::Default, &[key]),
            None => key.to_owned(),
        };
        Self::Invalid { origin, problem, help: help(key, settings) }
    }
}

/// Suggests the known key closest to a misspelled `key`, or returns `fallback` if none is close.
fn hint(key: &str, known: &[&str], all: &str) -> String {
    nearest(key, known.iter().copied())
        .map_or_else(|| all.to_owned(), |known| format!("did you mean {known}?"))
}
