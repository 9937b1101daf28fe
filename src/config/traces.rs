//! Tracing settings and the standard OpenTelemetry environment variables that also set them.

use std::collections::BTreeMap;

use hyper::Uri;
use rs_registry_support::input::unquoted;

use super::{Config, ConfigViolation};

const INVALID_ENDPOINT: &str = "is not http://HOST:PORT of an OTLP/gRPC collector";
/// The default port of OTLP/HTTP, which is not supported.
const OTLP_HTTP_PORT: u16 = 4318;

/// A setting taken from an `OTEL_*` environment variable.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OtelSetting<'v> {
    pub key: &'static str,
    pub variable: &'static str,
    pub value: &'v str,
}

/// Reads settings from the `OTEL_*` variables. They are often shared by all processes on a host or cluster,
/// so unsupported values are ignored rather than rejected.
pub(super) fn otel_settings(variables: &BTreeMap<String, String>) -> Vec<OtelSetting<'_>> {
    let name = first_set_var(variables, &["OTEL_SERVICE_NAME"]);
    let name = name.map(|(variable, value)| OtelSetting { key: "otlp_service_name", variable, value });
    let endpoint = endpoint(variables).filter(|(_, value)| unsupported_reason(variables, value).is_none());
    let endpoint = endpoint.map(|(variable, value)| OtelSetting { key: "otlp_endpoint", variable, value });
    name.into_iter().chain(endpoint).collect()
}

/// Returns a warning if the variables specify an endpoint that is ignored.
pub(super) fn ignored_endpoint_warning(variables: &BTreeMap<String, String>) -> Option<String> {
    let (variable, value) = endpoint(variables)?;
    let problem = unsupported_reason(variables, value)?;
    Some(format!(
        "ignoring environment variable {variable}: it {problem}; set otlp_endpoint to a supported endpoint"
    ))
}

/// The traces-specific variable takes precedence over the generic one.
fn endpoint(variables: &BTreeMap<String, String>) -> Option<(&'static str, &str)> {
    let is_disabled = first_set_var(variables, &["OTEL_SDK_DISABLED"])
        .is_some_and(|(_, value)| value.eq_ignore_ascii_case("true"));
    let uses_otlp = first_set_var(variables, &["OTEL_TRACES_EXPORTER"])
        .is_none_or(|(_, exporters)| exporters.contains("otlp"));
    let names = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];
    first_set_var(variables, &names).filter(|_| uses_otlp && !is_disabled)
}

fn unsupported_reason(variables: &BTreeMap<String, String>, endpoint: &str) -> Option<String> {
    let names = ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"];
    let uri = endpoint.parse().ok().filter(is_valid_endpoint);
    match (uri, first_set_var(variables, &names)) {
        (_, Some((variable, protocol))) if protocol != "grpc" => {
            Some(format!("uses {protocol} according to {variable}, but only grpc is supported"))
        }
        (None, _) => Some(INVALID_ENDPOINT.to_owned()),
        (Some(uri), None) if uri.port_u16() == Some(OTLP_HTTP_PORT) => {
            Some(format!("uses port {OTLP_HTTP_PORT}, which is for OTLP/HTTP, but only gRPC is supported"))
        }
        _ => None,
    }
}

/// Returns the first of `names` that is set and not empty.
fn first_set_var<'v>(
    variables: &'v BTreeMap<String, String>,
    names: &[&'static str],
) -> Option<(&'static str, &'v str)> {
    let mut values = names.iter().filter_map(|name| Some((*name, unquoted(variables.get(*name)?))));
    values.find(|(_, value)| !value.is_empty())
}

impl Config {
    pub(super) fn check_traces(&self) -> Result<(), ConfigViolation> {
        if self.otlp_service_name.is_empty() {
            return Err(ConfigViolation { key: "otlp_service_name", problem: "is empty".to_owned() });
        }
        let Some(endpoint) = &self.otlp_endpoint else {
            return Ok(());
        };
        if endpoint.parse().is_ok_and(|uri| is_valid_endpoint(&uri)) {
            return Ok(());
        }
        // Do not quote the value: it may contain a password.
        Err(ConfigViolation { key: "otlp_endpoint", problem: INVALID_ENDPOINT.to_owned() })
    }
}

fn is_valid_endpoint(uri: &Uri) -> bool {
    let has_user = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
    let is_root = uri.path() == "/" && uri.query().is_none();
    uri.scheme_str() == Some("http") && uri.port_u16().is_some() && !has_user && is_root
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigFlags;
    use crate::config::tests::{config, required_flags, violation};

    fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn explicit_settings_override_otel_env_vars() {
        let all = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:4317"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:4317/"),
            ("OTEL_SERVICE_NAME", "registry"),
        ];
        let load = |flags: &[(&'static str, &'static str)], pairs: &[(&str, &str)]| {
            let flags = ConfigFlags::from_pairs(required_flags().into_iter().chain(flags.iter().copied()));
            let config = Config::load(&flags, None, variables(pairs)).expect("valid config");
            (config.otlp_endpoint, config.otlp_service_name)
        };
        let expected = |endpoint: &str, name: &str| (Some(endpoint.to_owned()), name.to_owned());
        assert_eq!(load(&[], &all), expected("http://traces:4317/", "registry"));
        assert_eq!(load(&[], &all[..1]), expected("http://all:4317", "rs-registry"));
        let explicit = [("otlp_endpoint", "http://own:4317"), ("otlp_service_name", "own")];
        assert_eq!(load(&explicit, &all), expected("http://own:4317", "own"));
        assert_eq!(load(&[], &[all[0], ("OTEL_SDK_DISABLED", "true")]).0, None);
        assert_eq!(load(&[], &[all[0], ("OTEL_TRACES_EXPORTER", "none")]).0, None);
    }

    #[test]
    fn unsupported_otel_endpoint_is_ignored_with_a_warning() {
        let name = "OTEL_EXPORTER_OTLP_ENDPOINT";
        for (pairs, expected) in [
            (&[(name, "https://u:secret@all:4317")][..], "is not http://HOST:PORT"),
            (&[(name, "http://all:4318")], "uses port 4318"),
            (&[(name, "http://all:4317"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")], "only grpc"),
        ] {
            let variables = variables(pairs);
            assert_eq!(otel_settings(&variables), []);
            let warning = ignored_endpoint_warning(&variables).expect("warning");
            assert!(
                warning.contains(expected) && warning.contains(name) && !warning.contains("secret"),
                "{warning}"
            );
        }
        assert_eq!(ignored_endpoint_warning(&variables(&[(name, "http://all:4317")])), None);
    }

    #[test]
    fn otlp_endpoint_must_be_plain_http_with_a_port() {
        for endpoint in [
            "",
            "collector",
            "collector:4317",
            "http://collector",
            "https://collector:4317",
            "http://user:secret@collector:4317",
            "http://collector:4317/v1/traces",
        ] {
            let (key, problem) = violation(|c| c.otlp_endpoint = Some(endpoint.into()));
            assert_eq!(key, "otlp_endpoint");
            assert!(problem.contains("http://HOST:PORT") && !problem.contains("secret"), "{problem}");
        }
        let mut config = config();
        config.otlp_endpoint = Some("http://127.0.0.1:4317".into());
        assert_eq!(config.validate(), Ok(()));
    }
}
