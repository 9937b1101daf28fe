//! Configuration loading. Precedence, highest first: flags, environment variables, config file, defaults.
//!
//! All names are derived from the fields of [`Config`]: the key `node_id` corresponds to `--node-id` and
//! `RS_REGISTRY_NODE_ID`. Every error names the setting, its source and the allowed values.

mod error;
mod explain;
mod flags;
mod layer;
mod setting_names;
#[cfg(test)]
mod tests;
mod value_syntax;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

use clap::Command;
use figment::Figment;
use figment::value::Value;

pub use self::error::ConfigError;
pub use self::explain::EffectiveSetting;
pub use self::flags::ConfigFlags;
use self::layer::ConfigLayer;
pub use self::variables::{env_var_warnings, process_env_vars};
use super::Config;
pub(super) use super::sources::setting_names::settings;
pub(super) use super::sources::value_syntax::ValueSyntax;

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
        let sources = merge_sources(flags, file, environment, &settings)?;
        check_syntax(&sources, &settings)?;
        // Lossy extraction converts strings from flags and variables to numbers.
        let config: Config =
            sources.extract_lossy().map_err(|error| ConfigError::from_figment(error, &settings))?;
        config.validate().map_err(|violation| ConfigError::from_violation(violation, &sources, &settings))?;
        Ok(config)
    }
}

/// Merges all sources in order of increasing precedence.
fn merge_sources(
    flags: &ConfigFlags,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    settings: &Command,
) -> Result<Figment, ConfigError> {
    let variables: BTreeMap<String, String> = environment.into_iter().collect();
    let mut sources = Figment::from(ConfigLayer::defaults(settings))
        .merge(ConfigLayer::open_telemetry(&variables, settings));
    if let Some(path) = file {
        sources = sources.merge(ConfigLayer::file(path, settings)?);
    }
    Ok(sources
        .merge(ConfigLayer::environment(&variables, settings))
        .merge(ConfigLayer::flags(flags, settings)))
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
