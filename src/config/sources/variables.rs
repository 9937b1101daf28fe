//! Reads the process environment and detects variables that look like misspelled settings.

use std::collections::BTreeMap;
use std::env;

use rs_registry_support::input::{nearest, unquoted};

use super::error::ConfigError;
use super::setting_names::{VARIABLE_PREFIX, settings, variable};
use crate::config::traces::unused_endpoint;

/// Returns the process environment. A non-UTF-8 value is an error for `RS_REGISTRY_*` variables and is
/// skipped otherwise.
pub fn variables_of_process() -> Result<Vec<(String, String)>, ConfigError> {
    let mut variables = Vec::new();
    for (name, value) in env::vars_os() {
        match (name.into_string(), value.into_string()) {
            (Ok(name), Ok(value)) => variables.push((name, value)),
            (Ok(name), Err(_)) if name.starts_with(VARIABLE_PREFIX) => {
                return Err(ConfigError::NotUtf8 { name });
            }
            _ => {}
        }
    }
    Ok(variables)
}

/// Returns a warning for each variable that has no effect, with a suggested spelling. `extra_known` lists
/// the variables that the binary reads in addition to its settings.
pub fn remarks(variables: &[(String, String)], others: &[String]) -> Vec<String> {
    let settings = settings();
    let settings = settings.get_arguments().map(|setting| variable(setting.get_id().as_str()));
    let known: Vec<String> = settings.chain(others.iter().cloned()).collect();
    let unknown = variables.iter().filter(|(name, value)| {
        let own = name.to_ascii_uppercase();
        let own = own.strip_prefix(VARIABLE_PREFIX);
        own.is_some_and(|own| {
            !known.contains(name) && !unquoted(value).is_empty() && !is_service_link(own, value)
        })
    });
    let unknown = unknown.map(|(name, _)| {
        let meant = nearest(name, known.iter().map(String::as_str));
        let meant = meant.map(|meant| format!("; did you mean {meant}?")).unwrap_or_default();
        format!("the environment variable {name} has no effect: there is no such setting{meant}")
    });
    let own_endpoint = variable("otlp_endpoint");
    let is_own = |(name, value): &(String, String)| *name == own_endpoint && !unquoted(value).is_empty();
    let by_name: BTreeMap<String, String> = variables.iter().cloned().collect();
    let unused = if variables.iter().any(is_own) { None } else { unused_endpoint(&by_name) };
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

    fn remarks_of(pairs: &[(&str, &str)]) -> Vec<String> {
        let variables: Vec<_> =
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        remarks(&variables, &["RS_REGISTRY_CONFIG".to_owned()])
    }

    #[test]
    fn a_misspelt_variable_is_named_with_the_nearest() {
        for (name, meant) in [
            ("RS_REGISTRY_LEASE_TICK", "did you mean RS_REGISTRY_LEASE_TICK_MS?"),
            ("RS_REGISTRY_CONFIG_FILE", "did you mean RS_REGISTRY_CONFIG?"),
            ("rs_registry_node_id", "did you mean RS_REGISTRY_NODE_ID?"),
            ("RS_REGISTRY_HTTP_PORT", "there is no such setting"),
        ] {
            let remarks = remarks_of(&[(name, "1"), ("RS_REGISTRY_NODE_ID", "1"), ("PATH", "/bin")]);
            assert_eq!(remarks.len(), 1, "{remarks:?}");
            assert!(remarks[0].contains(name) && remarks[0].contains(meant), "{remarks:?}");
        }
    }

    #[test]
    fn what_kubernetes_sets_for_services_is_no_mistake() {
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
        assert_eq!(remarks_of(&links), Vec::<String>::new());
    }
}
