//! The sources of settings: flags and environment variables, each as a figment provider.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use figment::value::{Dict, Map, Value};
use figment::{Metadata, Profile, Provider};
use rs_registry_support::input::{MAX_FILE_BYTES, TomlFile, TomlLayout, closest_match, read_file, unquoted};

use super::ConfigError;
use super::near_miss::intended_security_variable;
use super::single_node::REPLACEABLE_DEFAULTS;
use super::value_syntax::ValueSyntax;
use crate::config::traces::{ignored_endpoint_warning, otel_settings};
use crate::config::{Config, missing_prefix_warning};

/// In a config file, a path with this prefix is relative to that file instead of the working directory.
pub const CONFIG_DIR_PREFIX: &str = "{config_dir}/";

/// The values from one source, with the metadata that identifies the source in errors.
pub(crate) struct ConfigLayer {
    metadata: Metadata,
    values: Dict,
    pub(super) warnings: Vec<String>,
}

impl ConfigLayer {
    pub(super) fn new(
        values: impl IntoIterator<Item = (String, Value)>,
        settings: &Command,
        describe_origin: impl Fn(&str) -> String + Clone + Send + Sync + 'static,
    ) -> Self {
        let values: Vec<(String, Value)> = values.into_iter().collect();
        let mut warnings = Vec::new();
        for (key, value) in values.iter().filter(|(key, _)| key.ends_with("_networks")) {
            let lists = value.as_array().unwrap_or(std::slice::from_ref(value));
            // An entry of dns_zone_networks is ZONE=NETWORK.
            let networks =
                lists.iter().filter_map(Value::as_str).flat_map(|list| unquoted(list).split([',', '=']));
            for warning in networks.filter_map(missing_prefix_warning) {
                warnings.push(format!("{}: {warning}", describe_origin(key)));
            }
        }
        let metadata = Metadata::named("settings").interpolater(move |_: &Profile, path: &[&str]| {
            describe_origin(path.first().copied().unwrap_or_default())
        });
        let normalized = |(key, value): (String, Value)| {
            let setting = settings.get_arguments().find(|setting| *setting.get_id() == *key);
            let value =
                setting.map(ValueSyntax::of).map_or(value.clone(), |syntax| syntax.normalize_value(value));
            (key, value)
        };
        Self { metadata, values: values.into_iter().map(normalized).collect(), warnings }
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
        let contents = match read_file(&path, MAX_FILE_BYTES) {
            Ok(contents) => contents,
            Err(cause) => return Err(ConfigError::Unreadable { path, cause }),
        };
        let known_keys: Vec<&str> =
            settings.get_arguments().map(|setting| setting.get_id().as_str()).collect();
        let tables =
            settings.get_arguments().filter(|setting| ValueSyntax::of(setting) == ValueSyntax::EurekaPeers);
        let tables: Vec<&str> = tables.map(|setting| setting.get_id().as_str()).collect();
        let layout = TomlLayout { keys: &known_keys, table_arrays: &tables };
        let invalid = |cause| ConfigError::InvalidFile { path: path.clone(), cause };
        let file = TomlFile::read(&contents, layout).map_err(invalid)?;
        let mut values: Dict = file.parse().map_err(invalid)?;
        if let Some(key) = values.keys().find(|key| !known_keys.contains(&key.as_str())) {
            return Err(ConfigError::unknown_key(path, key, file.line_of_key(key).unwrap_or(1), &known_keys));
        }
        for value in values.values_mut() {
            expand_config_dir(value, &path);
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

fn expand_config_dir(value: &mut Value, config_file: &Path) {
    match value {
        Value::String(_, text) => {
            if let Some(relative) = text.strip_prefix(CONFIG_DIR_PREFIX) {
                *text = config_file.with_file_name(relative).to_string_lossy().into_owned();
            }
        }
        Value::Dict(_, table) => table.values_mut().for_each(|value| expand_config_dir(value, config_file)),
        Value::Array(_, values) => values.iter_mut().for_each(|value| expand_config_dir(value, config_file)),
        _ => {}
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

/// Raw values of the flags on the command line. Add to a clap command with `#[command(flatten)]`.
#[derive(Debug, Clone, Default)]
pub struct ConfigFlags {
    pub(super) values: BTreeMap<String, String>,
}

impl ConfigFlags {
    /// Builds flags from `(setting key, raw value)` pairs.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self { values: pairs.into_iter().map(|(key, text)| (key.to_owned(), text.to_owned())).collect() }
    }
}

/// Implemented by hand: the derive would require flags that can also come from the environment or the config
/// file, and its defaults would override both.
impl Args for ConfigFlags {
    fn augment_args(command: Command) -> Command {
        let settings = settings();
        let command = Config::augment_args(command);
        settings.get_arguments().fold(command, |command, setting| {
            let syntax = ValueSyntax::of(setting);
            command.mut_arg(setting.get_id().as_str(), |flag| syntax.configure_flag(flag.required(false)))
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ConfigFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for key in settings().get_arguments().map(|setting| setting.get_id().as_str()) {
            if matches.value_source(key) != Some(ValueSource::CommandLine) {
                continue;
            }
            for value in matches.get_raw(key).into_iter().flatten() {
                let text =
                    value.to_str().ok_or_else(|| clap::Error::new(clap::error::ErrorKind::InvalidUtf8))?;
                self.values.insert(key.to_owned(), text.to_owned());
            }
        }
        Ok(())
    }
}

pub(crate) const ENV_PREFIX: &str = "RS_REGISTRY_";

/// A clap command that describes every setting: name, help and default.
pub(crate) fn settings() -> Command {
    Config::augment_args(Command::new("settings"))
}

/// The setting's one-line help text.
pub(crate) fn help(key: &str, settings: &Command) -> String {
    let help = settings.get_arguments().find(|setting| setting.get_id() == key).and_then(|s| s.get_help());
    help.map(|help| help.to_string()).unwrap_or_default()
}

/// The setting's flag name, without the leading `--`.
pub(crate) fn flag_name(key: &str) -> String {
    key.replace('_', "-")
}

pub(crate) fn env_var_name(key: &str) -> String {
    format!("{ENV_PREFIX}{}", key.to_ascii_uppercase())
}

/// Returns the process environment. A non-UTF-8 value is an error for `RS_REGISTRY_*` variables and is
/// skipped otherwise.
pub fn process_env_vars() -> Result<Vec<(String, String)>, ConfigError> {
    let mut variables = Vec::new();
    for (name, value) in env::vars_os() {
        match (name.into_string(), value.into_string()) {
            (Ok(name), Ok(value)) => variables.push((name, value)),
            (Ok(name), Err(_)) if name.starts_with(ENV_PREFIX) => {
                return Err(ConfigError::NotUtf8 { name });
            }
            _ => {}
        }
    }
    Ok(variables)
}

/// Returns a warning for each variable that has no effect, with a suggested spelling. `extra_known` lists
/// the variables that the binary reads in addition to its settings. Fails for a near miss of a security variable.
pub fn env_var_warnings(
    variables: &[(String, String)],
    extra_known: &[String],
) -> Result<Vec<String>, ConfigError> {
    let settings = settings();
    let setting_vars = settings.get_arguments().map(|setting| env_var_name(setting.get_id().as_str()));
    let defaults = REPLACEABLE_DEFAULTS.map(|(_, _, variable)| variable.to_owned());
    let known: Vec<String> = setting_vars.chain(defaults).chain(extra_known.iter().cloned()).collect();
    let unknown = variables.iter().filter(|(name, value)| {
        let suffix = name.to_ascii_uppercase();
        let suffix = suffix.strip_prefix(ENV_PREFIX);
        suffix.is_some_and(|suffix| {
            !known.contains(name) && !unquoted(value).is_empty() && !is_service_link(suffix, value)
        })
    });
    let mut warnings = Vec::new();
    for (name, _) in unknown {
        if let Some(intended) = intended_security_variable(name, &settings) {
            return Err(ConfigError::MisspelledSecurityVariable { name: name.clone(), intended });
        }
        let suggestion = closest_match(name, known.iter().map(String::as_str));
        let suggestion =
            suggestion.map(|suggestion| format!("; did you mean {suggestion}?")).unwrap_or_default();
        warnings.push(format!(
            "the environment variable {name} has no effect: there is no such setting{suggestion}"
        ));
    }
    let endpoint_var = env_var_name("otlp_endpoint");
    let sets_endpoint =
        |(name, value): &(String, String)| *name == endpoint_var && !unquoted(value).is_empty();
    let by_name: BTreeMap<String, String> = variables.iter().cloned().collect();
    let unused = if variables.iter().any(sets_endpoint) { None } else { ignored_endpoint_warning(&by_name) };
    warnings.extend(unused);
    Ok(warnings)
}

/// Whether this is a service link variable, which Kubernetes injects for services named `rs-registry*`.
fn is_service_link(name: &str, value: &str) -> bool {
    let parts: Vec<&str> = name.split('_').collect();
    let is_service = parts.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]));
    let is_port = parts.windows(3).any(|port| match port {
        ["PORT", number, "TCP" | "UDP" | "SCTP"] => number.bytes().all(|byte| byte.is_ascii_digit()),
        _ => false,
    });
    is_service || is_port || (parts.last() == Some(&"PORT") && value.contains("://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_clap_defaults() {
        let matches = ConfigFlags::augment_args(Command::new("serve"))
            .try_get_matches_from(["serve", "--node-id", "7", "--log-format=json"])
            .expect("valid flags");
        let flags = ConfigFlags::from_arg_matches(&matches).expect("flags");
        let values: Vec<_> = flags.values.into_iter().collect();
        assert_eq!(values, [("log_format".into(), "json".into()), ("node_id".into(), "7".into())]);
    }

    fn warnings_for(pairs: &[(&str, &str)]) -> Vec<String> {
        let variables: Vec<_> =
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        env_var_warnings(&variables, &["RS_REGISTRY_CONFIG".to_owned()]).expect("only warnings")
    }

    #[test]
    fn near_miss_of_a_security_variable_is_an_error() {
        for (name, intended) in [
            ("RS_REGISTRY_AUTHFILE", "AUTH_FILE"),
            ("rs_registry_auth_file", "AUTH_FILE"),
            ("RS_REGISTRY_AUHT_FILE", "AUTH_FILE"),
            ("RS_REGISTRY_AUTH", "AUTH_FILE"),
            ("RS_REGISTRY_AUTH_FILE_PATH", "AUTH_FILE"),
            ("RS_REGISTRY_TLS_KEY", "TLS_KEY_FILE"),
            ("RS_REGISTRY_SSL_CERT_FILE", "TLS_CERT_FILE"),
            ("RS_REGISTRY_PEER_TLS_CA_PATH", "PEER_TLS_CA_FILE"),
            ("RS_REGISTRY_PEER_TLS_KEYFILE", "PEER_TLS_KEY_FILE"),
            ("RS_REGISTRY_REFUSED_NETWORK", "REFUSED_NETWORKS"),
        ] {
            let error = env_var_warnings(&[(name.to_owned(), "hunter2".to_owned())], &[]).expect_err(name);
            let error = error.to_string();
            assert!(
                error.contains(name) && error.contains(&format!("setting {ENV_PREFIX}{intended},")),
                "{error}"
            );
            assert!(!error.contains("hunter2"), "{error}");
            assert!(warnings_for(&[(name, "")]).is_empty(), "an empty variable counts as unset");
        }
    }

    #[test]
    fn other_unknown_variables_are_warnings() {
        for suffix in
            ["PORT", "AUTHOR", "AUTH_TOKEN", "AUTO", "LOG_FILE", "OUT_FILE", "CAFILE", "PROBE_NETWORK"]
        {
            assert_eq!(warnings_for(&[(&format!("{ENV_PREFIX}{suffix}"), "1")]).len(), 1, "{suffix}");
        }
    }

    #[test]
    fn misspelled_variable_gets_a_suggestion() {
        for (name, suggestion) in [
            ("RS_REGISTRY_LEASE_TICK", "did you mean RS_REGISTRY_LEASE_TICK_MS?"),
            ("RS_REGISTRY_CONFIG_FILE", "did you mean RS_REGISTRY_CONFIG?"),
            ("rs_registry_node_id", "did you mean RS_REGISTRY_NODE_ID?"),
            ("RS_REGISTRY_HTTP_PORT", "there is no such setting"),
        ] {
            let warnings = warnings_for(&[(name, "1"), ("RS_REGISTRY_NODE_ID", "1"), ("PATH", "/bin")]);
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].contains(name) && warnings[0].contains(suggestion), "{warnings:?}");
        }
    }

    #[test]
    fn ignores_kubernetes_service_links() {
        let links = [
            ("RS_REGISTRY_SERVICE_HOST", "10.0.0.1"),
            ("RS_REGISTRY_SERVICE_PORT", "8761"),
            ("RS_REGISTRY_SERVICE_PORT_HTTP", "8761"),
            ("RS_REGISTRY_PORT", "tcp://10.0.0.1:8761"),
            ("RS_REGISTRY_PORT_8761_TCP", "tcp://10.0.0.1:8761"),
            ("RS_REGISTRY_PORT_8761_TCP_PROTO", "tcp"),
            ("RS_REGISTRY_PORT_8761_TCP_PORT", "8761"),
            ("RS_REGISTRY_PORT_8761_TCP_ADDR", "10.0.0.1"),
            ("RS_REGISTRY_PEERS_SERVICE_HOST", "10.0.0.2"),
            ("RS_REGISTRY_PEERS_PORT", "tcp://10.0.0.2:9761"),
            ("RS_REGISTRY_AUTH_PORT", "tcp://10.0.0.3:443"),
        ];
        assert_eq!(warnings_for(&links), Vec::<String>::new());
    }
}
