//! Tracing settings and the standard OpenTelemetry environment variables that also set them.

use std::collections::BTreeMap;

use hyper::Uri;
use rs_registry_support::input::unquoted;

use super::{Config, Violation};

const WANTED: &str = "is not http://HOST:PORT of an OTLP/gRPC collector";
/// The default port of OTLP/HTTP, which is not supported.
const HTTP_PORT: u16 = 4318;

/// A setting taken from an `OTEL_*` environment variable.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Given<'v> {
    pub key: &'static str,
    pub variable: &'static str,
    pub value: &'v str,
}

/// Reads settings from the `OTEL_*` variables. They are often shared by all processes on a host or cluster,
/// so unsupported values are ignored rather than rejected.
pub(super) fn open_telemetry(variables: &BTreeMap<String, String>) -> Vec<Given<'_>> {
    let name = first(variables, &["OTEL_SERVICE_NAME"]);
    let name = name.map(|(variable, value)| Given { key: "otlp_service_name", variable, value });
    let endpoint = endpoint(variables).filter(|(_, value)| unfit(variables, value).is_none());
    let endpoint = endpoint.map(|(variable, value)| Given { key: "otlp_endpoint", variable, value });
    name.into_iter().chain(endpoint).collect()
}

/// Returns a warning if the variables specify an endpoint that is ignored.
pub(super) fn unused_endpoint(variables: &BTreeMap<String, String>) -> Option<String> {
    let (variable, value) = endpoint(variables)?;
    let problem = unfit(variables, value)?;
    Some(format!(
        "ignoring environment variable {variable}: it {problem}; set otlp_endpoint to a supported endpoint"
    ))
}

/// The traces-specific variable takes precedence over the generic one.
fn endpoint(variables: &BTreeMap<String, String>) -> Option<(&'static str, &str)> {
    let is_disabled =
        first(variables, &["OTEL_SDK_DISABLED"]).is_some_and(|(_, is)| is.eq_ignore_ascii_case("true"));
    let is_sent = first(variables, &["OTEL_TRACES_EXPORTER"]).is_none_or(|(_, to)| to.contains("otlp"));
    let names = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];
    first(variables, &names).filter(|_| is_sent && !is_disabled)
}

fn unfit(variables: &BTreeMap<String, String>, endpoint: &str) -> Option<String> {
    let names = ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"];
    let uri = endpoint.parse().ok().filter(is_plain);
    match (uri, first(variables, &names)) {
        (_, Some((variable, protocol))) if protocol != "grpc" => {
            Some(format!("uses {protocol} according to {variable}, but only grpc is supported"))
        }
        (None, _) => Some(WANTED.to_owned()),
        (Some(uri), None) if uri.port_u16() == Some(HTTP_PORT) => {
            Some(format!("uses port {HTTP_PORT}, which is for OTLP/HTTP, but only gRPC is supported"))
        }
        _ => None,
    }
}

/// Returns the first of `names` that is set and not empty.
fn first<'v>(
    variables: &'v BTreeMap<String, String>,
    names: &[&'static str],
) -> Option<(&'static str, &'v str)> {
    let mut given = names.iter().filter_map(|name| Some((*name, unquoted(variables.get(*name)?))));
    given.find(|(_, value)| !value.is_empty())
}

impl Config {
    pub(super) fn check_traces(&self) -> Result<(), Violation> {
        if self.otlp_service_name.is_empty() {
            return Err(Violation { key: "otlp_service_name", problem: "is empty".to_owned() });
        }
        let Some(endpoint) = &self.otlp_endpoint else {
            return Ok(());
        };
        if endpoint.parse().is_ok_and(|uri| is_plain(&uri)) {
            return Ok(());
        }
        // Do not quote the value: it may contain a password.
        Err(Violation { key: "otlp_endpoint", problem: WANTED.to_owned() })
    }
}

fn is_plain(uri: &Uri) -> bool {
    let has_user = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
    let is_root = uri.path() == "/" && uri.query().is_none();
    uri.scheme_str() == Some("http") && uri.port_u16().is_some() && !has_user && is_root
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;
    use crate::config::tests::{base, config, violation};

    fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn the_variables_of_opentelemetry_count_below_the_own_settings() {
        let all = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:4317"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:4317/"),
            ("OTEL_SERVICE_NAME", "registry"),
        ];
        let of = |flags: &[(&'static str, &'static str)], pairs: &[(&str, &str)]| {
            let flags = Flags::from_pairs(base().into_iter().chain(flags.iter().copied()));
            let config = Config::load(&flags, None, variables(pairs)).expect("valid config");
            (config.otlp_endpoint, config.otlp_service_name)
        };
        let given = |endpoint: &str, name: &str| (Some(endpoint.to_owned()), name.to_owned());
        assert_eq!(of(&[], &all), given("http://traces:4317/", "registry"));
        assert_eq!(of(&[], &all[..1]), given("http://all:4317", "rs-registry"));
        let own = [("otlp_endpoint", "http://own:4317"), ("otlp_service_name", "own")];
        assert_eq!(of(&own, &all), given("http://own:4317", "own"));
        assert_eq!(of(&[], &[all[0], ("OTEL_SDK_DISABLED", "true")]).0, None);
        assert_eq!(of(&[], &[all[0], ("OTEL_TRACES_EXPORTER", "none")]).0, None);
    }

    #[test]
    fn an_endpoint_for_other_programs_is_no_error_and_is_told() {
        let name = "OTEL_EXPORTER_OTLP_ENDPOINT";
        for (pairs, told) in [
            (&[(name, "https://u:secret@all:4317")][..], "is not http://HOST:PORT"),
            (&[(name, "http://all:4318")], "uses port 4318"),
            (&[(name, "http://all:4317"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")], "only grpc"),
        ] {
            let variables = variables(pairs);
            assert_eq!(open_telemetry(&variables), []);
            let remark = unused_endpoint(&variables).expect("warning");
            assert!(remark.contains(told) && remark.contains(name) && !remark.contains("secret"), "{remark}");
        }
        assert_eq!(unused_endpoint(&variables(&[(name, "http://all:4317")])), None);
    }

    #[test]
    fn traces_go_to_a_port_without_tls() {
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
        assert_eq!(config.check(), Ok(()));
    }
}
