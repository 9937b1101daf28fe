//! A single configuration source as a figment provider.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Command;
use figment::value::{Dict, Map, Value};
use figment::{Metadata, Profile, Provider};
use rs_registry_support::input::{Layout, TomlFile, unquoted};

use super::error::ConfigError;
use super::flags::Flags;
use super::setting_names::{flag, variable};
use super::value_forms::Form;
use crate::config::traces::open_telemetry;

/// The values from one source, with the metadata that identifies the source in errors.
pub struct Layer {
    metadata: Metadata,
    values: Dict,
}

impl Layer {
    fn new(
        values: impl IntoIterator<Item = (String, Value)>,
        settings: &Command,
        name: impl Fn(&str) -> String + Clone + Send + Sync + 'static,
    ) -> Self {
        let metadata = Metadata::named("settings")
            .interpolater(move |_: &Profile, path: &[&str]| name(path.first().copied().unwrap_or_default()));
        let normalized = |(key, value): (String, Value)| {
            let setting = settings.get_arguments().find(|setting| *setting.get_id() == *key);
            let value = setting.map(Form::of).map_or(value.clone(), |form| form.normalize_value(value));
            (key, value)
        };
        Self { metadata, values: values.into_iter().map(normalized).collect() }
    }

    pub fn defaults(settings: &Command) -> Self {
        let defaults = settings.get_arguments().filter_map(|setting| {
            let text = setting.get_default_values().first()?.to_str()?;
            Some((setting.get_id().to_string(), Value::from(text)))
        });
        Self::new(defaults, settings, |key| format!("default of {key}"))
    }

    /// Reads the standard `OTEL_*` environment variables.
    pub fn open_telemetry(variables: &BTreeMap<String, String>, settings: &Command) -> Self {
        let found = open_telemetry(variables);
        let names: BTreeMap<&str, &str> = found.iter().map(|given| (given.key, given.variable)).collect();
        let values = found.iter().map(|given| (given.key.to_owned(), Value::from(given.value)));
        Self::new(values, settings, move |key| {
            format!("environment variable {}", names.get(key).copied().unwrap_or_default())
        })
    }

    pub fn file(path: &Path, settings: &Command) -> Result<Self, ConfigError> {
        let path = path.to_owned();
        let contents = match std::fs::read(&path) {
            Ok(contents) => contents,
            Err(cause) => return Err(ConfigError::Unreadable { path, cause }),
        };
        let known: Vec<&str> = settings.get_arguments().map(|setting| setting.get_id().as_str()).collect();
        let tables = settings.get_arguments().filter(|setting| Form::of(setting) == Form::Servers);
        let tables: Vec<&str> = tables.map(|setting| setting.get_id().as_str()).collect();
        let layout = Layout { keys: &known, repeated: &tables };
        let values: Dict = match TomlFile::read(&contents, layout).and_then(|file| file.parse()) {
            Ok(values) => values,
            Err(cause) => return Err(ConfigError::BadFile { path, cause }),
        };
        if let Some(key) = values.keys().find(|key| !known.contains(&key.as_str())) {
            return Err(ConfigError::unknown_key(path, key, &known));
        }
        Ok(Self::new(values, settings, move |key| format!("{key} in the config file {}", path.display())))
    }

    pub fn environment(variables: &BTreeMap<String, String>, settings: &Command) -> Self {
        let values = settings.get_arguments().filter_map(|setting| {
            let key = setting.get_id().as_str();
            let text = variables.get(&variable(key)).filter(|text| !unquoted(text).is_empty())?;
            Some((key.to_owned(), Value::from(text.as_str())))
        });
        Self::new(values, settings, |key| format!("environment variable {}", variable(key)))
    }

    pub fn flags(flags: &Flags, settings: &Command) -> Self {
        let values = flags.given.iter().map(|(key, text)| (key.clone(), Value::from(text.as_str())));
        Self::new(values, settings, |key| format!("flag --{}", flag(key)))
    }
}

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        self.metadata.clone()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}
