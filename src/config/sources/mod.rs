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
mod value_forms;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

use clap::Command;
use figment::Figment;
use figment::value::Value;

pub use self::error::ConfigError;
pub use self::explain::Explained;
pub use self::flags::Flags;
use self::layer::Layer;
pub use self::variables::{remarks, variables_of_process};
use super::Config;
pub(super) use super::sources::setting_names::settings;
pub(super) use super::sources::value_forms::Form;

impl Config {
    /// Loads and validates the configuration. Precedence, highest first: `flags`, `environment`, `file`,
    /// defaults.
    ///
    /// Unknown variables are ignored because an orchestrator may set some with the same prefix, as Kubernetes
    /// does for a service named `rs-registry`. Empty variables count as unset.
    pub fn load(
        flags: &Flags,
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let settings = settings();
        let sources = layered(flags, file, environment, &settings)?;
        check_forms(&sources, &settings)?;
        // Lossy extraction converts strings from flags and variables to numbers.
        let config: Config =
            sources.extract_lossy().map_err(|error| ConfigError::from_figment(error, &settings))?;
        config.check().map_err(|violation| ConfigError::from_violation(violation, &sources, &settings))?;
        Ok(config)
    }
}

/// Merges all sources in order of increasing precedence.
fn layered(
    flags: &Flags,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    settings: &Command,
) -> Result<Figment, ConfigError> {
    let variables: BTreeMap<String, String> = environment.into_iter().collect();
    let mut sources =
        Figment::from(Layer::defaults(settings)).merge(Layer::open_telemetry(&variables, settings));
    if let Some(path) = file {
        sources = sources.merge(Layer::file(path, settings)?);
    }
    Ok(sources.merge(Layer::environment(&variables, settings)).merge(Layer::flags(flags, settings)))
}

/// Rejects strings that do not match their setting's syntax. Deserialization alone would accept some of them
/// and reject others without describing the expected syntax.
fn check_forms(sources: &Figment, settings: &Command) -> Result<(), ConfigError> {
    for setting in settings.get_arguments() {
        let key = setting.get_id().as_str();
        let text = sources.find_value(key).ok().and_then(Value::into_string);
        if let Some(Err(problem)) = text.map(|text| Form::of(setting).normalize(&text).map(drop)) {
            return Err(ConfigError::invalid(key, problem, sources, settings));
        }
    }
    Ok(())
}
