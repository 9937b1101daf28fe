//! Lists every setting with its effective value and source, for `config check`.

use std::path::Path;

use clap::Arg;
use figment::Profile;
use figment::value::Value;
use rs_registry_support::http_client::ServerUrl;
use serde::Deserialize;

use super::layer::{ConfigFlags, settings};
use super::value_syntax::ValueSyntax;
use super::{ConfigError, merge_sources, secrets};
use crate::config::{Config, EurekaPeers, InitialCluster, Webhooks};

/// Validation rejects credentials in this URL, but they must still be redacted from the output.
const OTLP_ENDPOINT_KEY: &str = "otlp_endpoint";
const HIDDEN: &str = "(hidden)";

/// A setting's effective value and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveSetting {
    pub key: String,
    /// `None` if it is not set and has no default.
    pub value: Option<String>,
    /// Where the value came from, such as "flag --node-id".
    pub origin: Option<String>,
}

impl Config {
    /// Lists all settings in `--help` order without validating them. Fails only if the config file is
    /// unreadable or malformed, or has unknown keys.
    pub fn explain(
        flags: &ConfigFlags,
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Vec<EffectiveSetting>, ConfigError> {
        let settings = settings();
        let sources = merge_sources(flags, file, environment, &settings)?.sources;
        let explained = settings.get_arguments().map(|setting| {
            let key = setting.get_id().as_str();
            let origin = sources.find_metadata(key);
            EffectiveSetting {
                key: key.to_owned(),
                value: sources.find_value(key).ok().map(|value| display_value(setting, &value)),
                origin: origin.map(|origin| origin.interpolate(&Profile::Default, &[key])),
            }
        });
        Ok(explained.collect())
    }
}

/// Formats the value in flag syntax, regardless of its source, with credentials removed.
fn display_value(setting: &Arg, value: &Value) -> String {
    match ValueSyntax::of(setting) {
        // Never echo the raw value: it may contain a password.
        ValueSyntax::EurekaPeers => {
            parse_and_format::<EurekaPeers>(value).unwrap_or_else(|| "(unreadable)".to_owned())
        }
        ValueSyntax::Webhooks => {
            parse_and_format::<Webhooks>(value).unwrap_or_else(|| "(unreadable)".to_owned())
        }
        ValueSyntax::Members => parse_and_format::<InitialCluster>(value).unwrap_or_else(|| safe_text(value)),
        _ if setting.get_id() == OTLP_ENDPOINT_KEY => redact_credentials(&text(value)),
        // A URL that lacks its scheme can contain a password too.
        _ if setting.get_id() == "initial_registry" && text(value).contains('@') => HIDDEN.to_owned(),
        _ => safe_text(value),
    }
}

fn safe_text(value: &Value) -> String {
    Some(text(value)).filter(|text| !secrets::looks_secret(text)).unwrap_or_else(|| HIDDEN.to_owned())
}

fn parse_and_format<'de, T: Deserialize<'de> + ToString>(value: &Value) -> Option<String> {
    value.deserialize().ok().map(|value: T| value.to_string())
}

/// Shows only the scheme, host and port, and only if the URL is well-formed enough to identify them.
fn redact_credentials(url: &str) -> String {
    let Ok(parsed) = url.parse::<ServerUrl>() else { return HIDDEN.to_owned() };
    if !parsed.path().is_empty() {
        return HIDDEN.to_owned();
    }
    if parsed.has_user() { parsed.to_string().replacen("://", "://…@", 1) } else { url.to_owned() }
}

pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(_, text) => text.clone(),
        Value::Char(_, character) => character.to_string(),
        Value::Bool(_, flag) => flag.to_string(),
        Value::Num(_, number) => {
            let integer = number.to_i128().map(|number| number.to_string());
            integer.or_else(|| number.to_f64().map(|number| number.to_string())).unwrap_or_default()
        }
        Value::Empty(..) => String::new(),
        Value::Array(_, values) => values.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Dict(_, table) => {
            let pairs = table.iter().map(|(key, value)| format!("{key}={}", text(value)));
            pairs.collect::<Vec<_>>().join(",")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn reports_value_and_source_of_each_setting() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        write!(file, "lease_tick_ms = 100\nself_preservation = false\nnode_id = 7\n").unwrap();
        let flags = ConfigFlags::from_pairs([
            ("data_dir", "/data"),
            ("eureka_peer", "http://u:secret@eureka-1:8761"),
            ("otlp_endpoint", "http://u:secret@collector:4317"),
        ]);
        let environment = [("RS_REGISTRY_NODE_ID".to_owned(), "2".to_owned())];
        let explained = Config::explain(&flags, Some(file.path()), environment).unwrap();
        let lookup = |key: &str| {
            let setting = explained.iter().find(|explained| explained.key == key).expect("setting exists");
            (setting.value.as_deref(), setting.origin.clone().unwrap_or_default())
        };
        assert_eq!(lookup("data_dir"), (Some("/data"), "flag --data-dir".to_owned()));
        assert_eq!(lookup("eureka_peer").0, Some("http://eureka-1:8761/eureka"));
        assert_eq!(lookup("otlp_endpoint").0, Some("http://…@collector:4317"));
        assert_eq!(lookup("node_id"), (Some("2"), "environment variable RS_REGISTRY_NODE_ID".to_owned()));
        let (value, origin) = lookup("lease_tick_ms");
        assert_eq!(value, Some("100"));
        assert!(origin.starts_with("lease_tick_ms in the config file"), "{origin}");
        assert_eq!(lookup("self_preservation").0, Some("false"));
        assert_eq!(lookup("cluster_name"), (Some("rs-registry"), "default of cluster_name".to_owned()));
        assert_eq!(lookup("http_addr"), (None, String::new()));
    }
    #[test]
    fn values_use_flag_syntax_regardless_of_source() {
        const MEMBERS: &str = "1=node1:9761,2=node2:9761,10=node10:9761";
        let display_value = |key: &str, flags: &ConfigFlags, file: &str, variable: Option<&str>| {
            let mut config_file = tempfile::NamedTempFile::new().unwrap();
            config_file.write_all(file.as_bytes()).unwrap();
            let variables =
                variable.map(|value| (crate::config::sources::layer::env_var_name(key), value.to_owned()));
            let explained = Config::explain(flags, Some(config_file.path()), variables).unwrap();
            explained.into_iter().find(|setting| setting.key == key).and_then(|setting| setting.value)
        };
        for (key, text, file_variants) in [
            (
                "initial_cluster",
                MEMBERS,
                &[
                    "[initial_cluster]\n1 = \"node1:9761\"\n2 = \"node2:9761\"\n10 = \"node10:9761\"\n",
                    "initial_cluster = [\"1=node1:9761\", \"2=node2:9761\", \"10=node10:9761\"]\n",
                ][..],
            ),
            (
                "initial_cluster",
                "1=node1,2=node2:9761",
                &["initial_cluster = { 1 = \"node1\", 2 = \"node2:9761\" }\n"],
            ),
            (
                "eureka_peer",
                "http://a/eureka,http://b/eureka",
                &[
                    "eureka_peer = [\"http://u:secret@a\", \"http://b\"]\n",
                    "[[eureka_peer]]\nurl = \"http://a\"\n[[eureka_peer]]\nurl = \"http://b\"\nca_file = \
                     \"/ca\"\n",
                ],
            ),
            ("cors_origins", "http://a,http://b", &["cors_origins = [\"http://a\", \"http://b\"]\n"]),
            (
                "refused_networks",
                "10.0.0.0/8,::1/128",
                &["refused_networks = [\"10.0.0.0/8\", \"::1/128\"]\n"],
            ),
            ("log_filter", "warn,rs_registry=info", &["log_filter = [\"warn\", \"rs_registry=info\"]\n"]),
            ("data_dir", "/data", &["data_dir = \"/data\"\n"]),
            ("write_timeout_ms", "1500", &["write_timeout_ms = 1500\n", "write_timeout_ms = \"1.5s\"\n"]),
            ("write_timeout_ms", "0.5", &["write_timeout_ms = 0.5\n"]),
            ("insecure", "true", &["insecure = true\n", "insecure = \"yes\"\n"]),
        ] {
            let no_flags = ConfigFlags::default();
            assert_eq!(
                display_value(key, &ConfigFlags::from_pairs([(key, text)]), "", None).as_deref(),
                Some(text)
            );
            assert_eq!(display_value(key, &no_flags, "", Some(text)).as_deref(), Some(text));
            for file in file_variants {
                assert_eq!(display_value(key, &no_flags, file, None).as_deref(), Some(text), "{file}");
            }
        }
    }
}
