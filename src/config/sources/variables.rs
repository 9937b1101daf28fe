//! Reads the process environment and detects variables that look like misspelled settings.

use std::collections::BTreeMap;
use std::env;

use rs_registry_support::input::{closest_match, unquoted};

use super::error::ConfigError;
use super::setting_names::{ENV_PREFIX, env_var_name, settings};
use crate::config::traces::ignored_endpoint_warning;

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
/// the variables that the binary reads in addition to its settings.
pub fn env_var_warnings(variables: &[(String, String)], extra_known: &[String]) -> Vec<String> {
    let settings = settings();
    let settings = settings.get_arguments().map(|setting| env_var_name(setting.get_id().as_str()));
    let known: Vec<String> = settings.chain(extra_known.iter().cloned()).collect();
    let unknown = variables.iter().filter(|(name, value)| {
        let suffix = name.to_ascii_uppercase();
        let suffix = suffix.strip_prefix(ENV_PREFIX);
        suffix.is_some_and(|suffix| {
            !known.contains(name) && !unquoted(value).is_empty() && !is_service_link(suffix, value)
        })
    });
    let unknown = unknown.map(|(name, _)| {
        let suggestion = closest_match(name, known.iter().map(String::as_str));
        let suggestion =
            suggestion.map(|suggestion| format!("; did you mean {suggestion}?")).unwrap_or_default();
        format!("the environment variable {name} has no effect: there is no such setting{suggestion}")
    });
    let endpoint_var = env_var_name("otlp_endpoint");
    let sets_endpoint =
        |(name, value): &(String, String)| *name == endpoint_var && !unquoted(value).is_empty();
    let by_name: BTreeMap<String, String> = variables.iter().cloned().collect();
    let unused = if variables.iter().any(sets_endpoint) { None } else { ignored_endpoint_warning(&by_name) };
    unknown.chain(unused).collect()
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

    fn warnings_for(pairs: &[(&str, &str)]) -> Vec<String> {
        let variables: Vec<_> =
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        env_var_warnings(&variables, &["RS_REGISTRY_CONFIG".to_owned()])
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
        ];
        assert_eq!(warnings_for(&links), Vec::<String>::new());
    }
}
