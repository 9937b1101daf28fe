//! A single configuration source as a figment provider.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Command;
use figment::value::{Dict, Map, Value};
use figment::{Metadata, Profile, Provider};
use rs_registry_support::input::{TomlFile, TomlLayout, unquoted};

use super::error::ConfigError;
use super::flags::ConfigFlags;
use super::setting_names::{env_var_name, flag_name};
use super::value_syntax::ValueSyntax;
use crate::config::traces::otel_settings;

/// The values from one source, with the metadata that identifies the source in errors.
pub(crate) struct ConfigLayer {
    metadata: Metadata,
    values: Dict,
}

impl ConfigLayer {
    fn new(
        values: impl IntoIterator<Item = (String, Value)>,
        settings: &Command,
        describe_origin: impl Fn(&str) -> String + Clone + Send + Sync + 'static,
    ) -> Self {
        let metadata = Metadata::named("settings").interpolater(move |_: &Profile, path: &[&str]| {
            describe_origin(path.first().copied().unwrap_or_default())
        });
        let normalized = |(key, value): (String, Value)| {
            let setting = settings.get_arguments().find(|setting| *setting.get_id() == *key);
            let value =
                setting.map(ValueSyntax::of).map_or(value.clone(), |syntax| syntax.normalize_value(value));
            (key, value)
        };
        Self { metadata, values: values.into_iter().map(normalized).collect() }
    }

    pub(crate) fn defaults(settings: &Command) -> Self {
        let defaults = settings.get_arguments().filter_map(|setting| {
            let text = setting.get_default_values().first()?.to_str()?;
            Some((setting.get_id().to_string(), Value::from(text)))
        });
        Self::new(defaults, settings, |key| format!("default of {key}"))
    }

    /// Reads the standard `OTEL_*` environment variables.
    pub(crate) fn open_telemetry(variables: &BTreeMap<String, String>, settings: &Command) -> Self {
        let otel_values = otel_settings(variables);
        let names: BTreeMap<&str, &str> =
            otel_values.iter().map(|entry| (entry.key, entry.variable)).collect();
        let values = otel_values.iter().map(|entry| (entry.key.to_owned(), Value::from(entry.value)));
        Self::new(values, settings, move |key| {
            format!("environment variable {}", names.get(key).copied().unwrap_or_default())
        })
    }

    pub(crate) fn file(path: &Path, settings: &Command) -> Result<Self, ConfigError> {
        let path = path.to_owned();
        let contents = match std::fs::read(&path) {
            Ok(contents) => contents,
            Err(cause) => return Err(ConfigError::Unreadable { path, cause }),
        };
        let known_keys: Vec<&str> =
            settings.get_arguments().map(|setting| setting.get_id().as_str()).collect();
        let tables =
            settings.get_arguments().filter(|setting| ValueSyntax::of(setting) == ValueSyntax::EurekaPeers);
        let tables: Vec<&str> = tables.map(|setting| setting.get_id().as_str()).collect();
        let layout = TomlLayout { keys: &known_keys, table_arrays: &tables };
        let values: Dict = match TomlFile::read(&contents, layout).and_then(|file| file.parse()) {
            Ok(values) => values,
            Err(cause) => return Err(ConfigError::InvalidFile { path, cause }),
        };
        if let Some(key) = values.keys().find(|key| !known_keys.contains(&key.as_str())) {
            return Err(ConfigError::unknown_key(path, key, &known_keys));
        }
        Ok(Self::new(values, settings, move |key| format!("{key} in the config file {}", path.display())))
    }

    pub(crate) fn environment(variables: &BTreeMap<String, String>, settings: &Command) -> Self {
        let values = settings.get_arguments().filter_map(|setting| {
            let key = setting.get_id().as_str();
            let text = variables.get(&env_var_name(key)).filter(|text| !unquoted(text).is_empty())?;
            Some((key.to_owned(), Value::from(text.as_str())))
        });
        Self::new(values, settings, |key| format!("environment variable {}", env_var_name(key)))
    }

    pub(crate) fn flags(flags: &ConfigFlags, settings: &Command) -> Self {
        let values = flags.values.iter().map(|(key, text)| (key.clone(), Value::from(text.as_str())));
        Self::new(values, settings, |key| format!("flag --{}", flag_name(key)))
    }
}

impl Provider for ConfigLayer {
    fn metadata(&self) -> Metadata {
        self.metadata.clone()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}
