//! Configuration errors, which name the setting, its source and the allowed values.

use std::path::PathBuf;

use clap::Command;
use figment::error::Kind;
use figment::{Figment, Profile};
use rs_registry_support::input::{TomlError, closest_match};
use thiserror::Error;

use super::setting_names::{env_var_name, flag_name, help};
use crate::config::ConfigViolation;

/// An invalid configuration. Each message is a single line that includes the fix.
#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("cannot read the config file {}: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: std::io::Error },
    #[error("the config file {}, {cause}", path.display())]
    InvalidFile { path: PathBuf, cause: TomlError },
    #[error("unknown key {key:?} in the config file {}; {hint}", path.display())]
    UnknownKey { path: PathBuf, key: String, hint: String },
    #[error(
        "{key} is not set; pass --{}, set {}, or add {key} to the --config file ({help})",
        flag_name(key),
        env_var_name(key)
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
                let fallback = format!("valid keys are {}", known.join(", "));
                format!("[[{key}]] has the unknown key {name:?}; {}", hint(name, known, &fallback))
            }
            kind => kind.to_string(),
        };
        Self::Invalid { origin, problem, help: help(&key, settings) }
    }

    pub(super) fn unknown_key(path: PathBuf, key: &str, known: &[&str]) -> Self {
        let fallback = "keys are the long options in rs-registry serve --help, with _ instead of -";
        Self::UnknownKey { path, key: key.to_owned(), hint: hint(key, known, fallback) }
    }

    pub(super) fn from_violation(violation: ConfigViolation, sources: &Figment, settings: &Command) -> Self {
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
fn hint(key: &str, known: &[&str], fallback: &str) -> String {
    closest_match(key, known.iter().copied())
        .map_or_else(|| fallback.to_owned(), |known| format!("did you mean {known}?"))
}
