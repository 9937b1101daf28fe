//! Configuration loading. Precedence, highest first: flags, environment variables, config file, defaults.
//!
//! All names are derived from the fields of [`Config`]: the key `node_id` corresponds to `--node-id` and
//! `RS_REGISTRY_NODE_ID`. Every error names the setting, its source and the allowed values. It quotes the value
//! unless that may be [a secret](secrets).

mod explain;
mod layer;
mod near_miss;
mod secrets;
mod single_node;
#[cfg(test)]
mod tests;
mod value_syntax;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Command;
use figment::error::Kind;
use figment::value::Value;
use figment::{Figment, Profile};
pub(super) use layer::settings;
pub use layer::{CONFIG_DIR_PREFIX, ConfigFlags, env_var_warnings, process_env_vars};
use layer::{env_var_name, flag_name, help};
use rs_registry_support::input::{TomlError, closest_match, without_input};
use thiserror::Error;

pub use self::explain::EffectiveSetting;
use self::layer::ConfigLayer;
use super::Config;
pub(super) use super::sources::value_syntax::ValueSyntax;
use crate::config::ConfigViolation;

impl Config {
    /// Loads and validates the configuration. Precedence, highest first: `flags`, `environment`, `file`,
    /// defaults.
    ///
    /// Unknown variables are ignored because an orchestrator may set some with the same prefix, as Kubernetes
    /// does for a service named `rs-registry`. Empty variables count as unset.
    pub fn load(
        flags: &ConfigFlags,
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let settings = settings();
        let MergedSources { sources, cluster_key, warnings } =
            merge_sources(flags, file, environment, &settings)?;
        check_syntax(&sources, &settings)?;
        if let Some(key) = cluster_key {
            single_node::check_member_is_complete(&sources, key)?;
        }
        // Lossy extraction converts strings from flags and variables to numbers.
        let config: Config =
            sources.extract_lossy().map_err(|error| ConfigError::from_figment(error, &sources, &settings))?;
        let config =
            Self { uses_single_node_defaults: cluster_key.is_none(), source_warnings: warnings, ..config };
        config.validate().map_err(|violation| ConfigError::from_violation(violation, &sources, &settings))?;
        Ok(config)
    }
}

struct MergedSources {
    sources: Figment,
    /// The setting that makes the node a cluster member. Without one, the sources include the
    /// [single-node defaults](single_node).
    cluster_key: Option<&'static str>,
    warnings: Vec<String>,
}

/// Merges all sources in order of increasing precedence.
fn merge_sources(
    flags: &ConfigFlags,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    settings: &Command,
) -> Result<MergedSources, ConfigError> {
    let variables: BTreeMap<String, String> = environment.into_iter().collect();
    let mut given = Figment::from(ConfigLayer::open_telemetry(&variables, settings));
    let file = file.map(|path| ConfigLayer::file(path, settings)).transpose()?;
    let overrides = [ConfigLayer::environment(&variables, settings), ConfigLayer::flags(flags, settings)];
    let mut warnings = Vec::new();
    for mut layer in file.into_iter().chain(overrides) {
        warnings.append(&mut layer.warnings);
        given = given.merge(layer);
    }
    let cluster_key = single_node::cluster_key(&given);
    if cluster_key.is_none() {
        given = single_node::with_defaults(given, &variables, settings);
    }
    Ok(MergedSources { sources: given.join(ConfigLayer::defaults(settings)), cluster_key, warnings })
}

/// Describes where the setting's value came from, such as "flag --node-id".
fn origin(key: &str, sources: &Figment) -> String {
    let metadata = sources.find_metadata(key);
    metadata.map_or_else(|| key.to_owned(), |metadata| metadata.interpolate(&Profile::Default, &[key]))
}

/// Rejects strings that do not match their setting's syntax. Deserialization alone would accept some of them
/// and reject others without describing the expected syntax.
fn check_syntax(sources: &Figment, settings: &Command) -> Result<(), ConfigError> {
    for setting in settings.get_arguments() {
        let key = setting.get_id().as_str();
        let text = sources.find_value(key).ok().and_then(Value::into_string);
        if let Some(Err(problem)) = text.map(|text| ValueSyntax::of(setting).normalize(&text).map(drop)) {
            return Err(ConfigError::invalid(key, problem, sources, settings));
        }
    }
    Ok(())
}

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
    #[error(
        "{origin} makes this node a cluster member, but {}; add these as flags, variables or keys in the --config \
         file, or remove all cluster settings to run a single node",
        list_missing(missing)
    )]
    IncompleteMember { origin: String, missing: Vec<&'static str> },
    #[error("environment variable {name}: value is not valid UTF-8")]
    NotUtf8 { name: String },
    #[error(
        "unknown environment variable {name} resembles the security setting {intended}, which would have no \
         effect; rename the variable, or unset it"
    )]
    MisspelledSecurityVariable { name: String, intended: String },
    #[error("{origin}: {problem} ({help})")]
    Invalid { origin: String, problem: String, help: String },
}

impl ConfigError {
    fn from_figment(error: figment::Error, sources: &Figment, settings: &Command) -> Self {
        if let Kind::MissingField(key) = &error.kind {
            return Self::Missing { key: key.to_string(), help: help(key, settings) };
        }
        let key = error.path.first().cloned().unwrap_or_default();
        let origin = match error.origins().first() {
            Some(origin) => origin.metadata.interpolate(&Profile::Default, &error.path),
            None => key.clone(),
        };
        let problem = match &error.kind {
            Kind::UnknownField(name, known) => {
                let fallback = format!("valid keys are {}", known.join(", "));
                let hint = hint(name, known, &fallback);
                if secrets::is_quotable_key(name, known) {
                    format!("[[{key}]] has the unknown key {name:?}; {hint}")
                } else {
                    format!("[[{key}]] has an unknown key; {hint}")
                }
            }
            kind if secrets::accepts_secrets(&key) => {
                let field = error.path.get(2).map(|field| format!("{field}: ")).unwrap_or_default();
                format!("{field}{}", without_input(&kind.to_string()))
            }
            kind => secrets::safe_problem(&key, kind.to_string(), sources),
        };
        Self::Invalid { origin, problem, help: help(&key, settings) }
    }

    fn unknown_key(path: PathBuf, key: &str, line: usize, known: &[&str]) -> Self {
        let fallback = "keys are the long options in rs-registry serve --help, with _ instead of -";
        if !secrets::is_quotable_key(key, known) {
            let cause = TomlError { line, problem: format!("unknown key; {fallback}") };
            return Self::InvalidFile { path, cause };
        }
        Self::UnknownKey { path, key: key.to_owned(), hint: hint(key, known, fallback) }
    }

    fn from_violation(violation: ConfigViolation, sources: &Figment, settings: &Command) -> Self {
        Self::invalid(violation.key, violation.problem, sources, settings)
    }

    fn invalid(key: &str, problem: String, sources: &Figment, settings: &Command) -> Self {
        let problem = secrets::safe_problem(key, problem, sources);
        Self::Invalid { origin: origin(key, sources), problem, help: help(key, settings) }
    }
}

fn list_missing(keys: &[&str]) -> String {
    let describe = |key: &&str| format!("{key} is not set (--{}, {})", flag_name(key), env_var_name(key));
    keys.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Suggests the known key closest to a misspelled `key`, or returns `fallback` if none is close.
fn hint(key: &str, known: &[&str], fallback: &str) -> String {
    closest_match(key, known.iter().copied())
        .map_or_else(|| fallback.to_owned(), |known| format!("did you mean {known}?"))
}
