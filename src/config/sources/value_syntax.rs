//! Parses human-friendly values such as `5s`, `1MiB`, `yes`, `JSON` and `localhost:8761` from any source. A
//! setting's syntax is derived from its type and the unit suffix of its name.

use std::any::TypeId;
use std::borrow::Cow;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bytesize::ByteSize;
use clap::Arg;
use clap::builder::BoolishValueParser;
use figment::value::Value;
use rs_registry_support::input::{self, PathParser, SecretParser, unquoted};
use rs_registry_support::logging::log_filter;
use rs_registry_support::runtime::millis;

use crate::config::{EurekaPeers, InitialCluster, Webhooks};

/// The syntax that a setting's value must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueSyntax {
    Bool,
    /// One of a fixed set of case-insensitive keywords.
    Keyword,
    /// A whole number of this unit, or a quantity that names its own.
    Number(Unit),
    Path,
    /// A listen address. Holds the conventional port, which error messages suggest.
    Socket(u16),
    LogFilter,
    /// Eureka peers, whose URLs may contain passwords.
    EurekaPeers,
    /// Webhooks, whose URLs may contain secrets.
    Webhooks,
    /// Cluster members and their addresses.
    Members,
    /// Parsed by the setting's own type.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Milliseconds,
    Seconds,
    Bytes,
    Percent,
    Count,
}

/// Matches clap's `BoolishValueParser`.
const TRUE_VALUES: [&str; 6] = ["true", "yes", "on", "1", "y", "t"];
const FALSE_VALUES: [&str; 6] = ["false", "no", "off", "0", "n", "f"];

impl ValueSyntax {
    pub(crate) fn of(setting: &Arg) -> Self {
        let kind = setting.get_value_parser().type_id();
        let is = |other: TypeId| kind == other;
        let name = setting.get_id().as_str();
        if is(TypeId::of::<bool>()) {
            Self::Bool
        } else if is(TypeId::of::<PathBuf>()) {
            Self::Path
        } else if is(TypeId::of::<SocketAddr>()) {
            Self::Socket(match name {
                "dns_addr" => 8600,
                "peer_listen_addr" => 9761,
                _ => 8761,
            })
        } else if is(TypeId::of::<EurekaPeers>()) {
            Self::EurekaPeers
        } else if is(TypeId::of::<Webhooks>()) {
            Self::Webhooks
        } else if is(TypeId::of::<InitialCluster>()) {
            Self::Members
        } else if [TypeId::of::<u64>(), TypeId::of::<u32>(), TypeId::of::<usize>()].into_iter().any(is) {
            Self::Number(match name.rsplit('_').next() {
                Some("ms") => Unit::Milliseconds,
                Some("ttl") => Unit::Seconds,
                Some("bytes") => Unit::Bytes,
                Some("percent") => Unit::Percent,
                _ => Unit::Count,
            })
        } else if !setting.get_possible_values().is_empty() {
            Self::Keyword
        } else if name == "log_filter" {
            Self::LogFilter
        } else {
            Self::Other
        }
    }

    /// Converts a value to the canonical string that the setting's type parses. The error message describes
    /// the expected syntax.
    pub(crate) fn normalize<'t>(&self, raw: &'t str) -> Result<Cow<'t, str>, String> {
        let text = unquoted(raw);
        match self {
            Self::Bool => parse_bool(text).map(Cow::Borrowed),
            Self::Keyword => Ok(text.to_ascii_lowercase().into()),
            Self::Number(unit) => unit.parse(text).map(|number| number.to_string().into()),
            Self::Path => {
                let path = input::expand_path(Path::new(raw)).map_err(|error| error.to_string())?;
                let text = path.into_os_string().into_string();
                text.map(Cow::Owned).map_err(|path| format!("{} is not valid UTF-8", path.display()))
            }
            Self::Socket(port) => socket(text, *port).map(|socket| socket.to_string().into()),
            Self::LogFilter => log_filter(text).map(Cow::Owned),
            Self::EurekaPeers | Self::Webhooks | Self::Members | Self::Other => Ok(text.into()),
        }
    }

    /// Normalizes a figment value. An invalid value is returned unchanged so that the error can quote it.
    pub(crate) fn normalize_value(&self, raw: Value) -> Value {
        let joined = match (&raw, self) {
            (Value::Array(_, parts), Self::LogFilter) => {
                parts.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|parts| parts.join(","))
            }
            _ => raw.as_str().map(str::to_owned),
        };
        match joined.as_deref().map(|text| self.normalize(text)) {
            Some(Ok(text)) => Value::from(&*text),
            _ => raw,
        }
    }

    /// Installs a value parser for this syntax on `flag`.
    pub(crate) fn configure_flag(self, flag: Arg) -> Arg {
        match self {
            Self::Bool => flag.value_parser(BoolishValueParser::new()),
            Self::Keyword => flag.ignore_case(true),
            Self::Path => flag.value_parser(PathParser),
            Self::EurekaPeers => flag.value_parser(SecretParser::<EurekaPeers>::new()),
            Self::Webhooks => flag.value_parser(SecretParser::<Webhooks>::new()),
            Self::Members | Self::Other => flag,
            _ => flag.value_parser(move |text: &str| self.normalize(text).map(Cow::into_owned)),
        }
    }
}

fn parse_bool(text: &str) -> Result<&'static str, String> {
    let is_in = |words: &[&str]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    match (is_in(&TRUE_VALUES), is_in(&FALSE_VALUES)) {
        (true, _) => Ok("true"),
        (_, true) => Ok("false"),
        _ => Err(format!("invalid boolean {text:?}: use true or false")),
    }
}

impl Unit {
    fn parse(self, text: &str) -> Result<u64, String> {
        let number = text.replace('_', "").parse().ok().or_else(|| self.convert(text));
        number.ok_or_else(|| match self {
            Self::Milliseconds => format!("invalid duration {text:?}: use 2000, 2000ms or 2s (also m, h, d)"),
            Self::Seconds => format!("invalid duration {text:?}: use whole seconds, 5 or 5s (also m, h, d)"),
            Self::Bytes => format!("invalid size {text:?}: use 1048576 or 1MiB (also KiB, GiB, kB, MB, GB)"),
            Self::Percent | Self::Count => format!("{text:?} is not a non-negative integer"),
        })
    }

    fn convert(self, quantity: &str) -> Option<u64> {
        match self {
            Self::Milliseconds => input::parse_duration(quantity).ok().map(millis),
            Self::Seconds => {
                let duration = input::parse_duration(quantity).ok()?;
                (duration.subsec_nanos() == 0).then_some(duration.as_secs())
            }
            Self::Bytes => quantity.parse::<ByteSize>().ok().map(|size| size.as_u64()),
            Self::Percent => quantity.strip_suffix('%')?.trim_end().parse().ok(),
            Self::Count => None,
        }
    }
}

/// Parses a listen address. `port` is only used as a suggestion in error messages.
fn socket(text: &str, port: u16) -> Result<SocketAddr, String> {
    let local = text.get(..LOCALHOST.len()).filter(|host| host.eq_ignore_ascii_case(LOCALHOST));
    let numeric = local.map(|_| format!("127.0.0.1:{}", &text[LOCALHOST.len()..]));
    numeric.as_deref().unwrap_or(text).parse().map_err(|_| match text.trim_matches(['[', ']']).parse() {
        Ok(ip) => format!("{text:?} is missing a port; use {}", SocketAddr::new(ip, port)),
        Err(_) => format!(
            "{text:?} is not IP:PORT; use 127.0.0.1:{port} for loopback only, 0.0.0.0:{port} for all \
             interfaces, or a specific local address"
        ),
    })
}

const LOCALHOST: &str = "localhost:";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sources::layer::settings;

    fn normalize_setting(key: &str, raw: &str) -> Result<String, String> {
        let settings = settings();
        let setting = settings.get_arguments().find(|setting| setting.get_id() == key).expect(key);
        ValueSyntax::of(setting).normalize(raw).map(Cow::into_owned)
    }

    #[test]
    fn accepts_human_friendly_values() {
        for (key, raw, expected) in [
            ("write_timeout_ms", "2000", "2000"),
            ("write_timeout_ms", "5s", "5000"),
            ("write_timeout_ms", "1.5 s", "1500"),
            ("self_preservation_longest_hold_ms", "5m", "300000"),
            ("max_body_bytes", "1MiB", "1048576"),
            ("snapshot_log_bytes", "0.5 GiB", "536870912"),
            ("snapshot_log_bytes", "64mb", "64000000"),
            ("snapshot_log_bytes", "64MB", "64000000"),
            ("snapshot_log_bytes", "64Mi", "67108864"),
            ("max_body_bytes", "64KiB", "65536"),
            ("self_preservation_threshold_percent", "15%", "15"),
            ("max_connections", "10_000\r", "10000"),
            ("log_format", "JSON", "json"),
            ("audit", "All", "all"),
            ("insecure", "yes", "true"),
            ("join", "Off", "false"),
            ("http_addr", "localhost:8761", "127.0.0.1:8761"),
            ("http_addr", "[::1]:8761", "[::1]:8761"),
            ("log_filter", "warning", "warn"),
            ("data_dir", "\"/no/such/dir\"", "/no/such/dir"),
            ("cluster_name", " shop ", "shop"),
        ] {
            assert_eq!(normalize_setting(key, raw).as_deref(), Ok(expected), "{key} = {raw}");
        }
    }

    #[test]
    fn errors_describe_the_expected_syntax() {
        for (key, raw, expected_hint) in [
            ("write_timeout_ms", "soon", "2000ms or 2s"),
            ("write_timeout_ms", "0.5ms", "2000ms or 2s"),
            ("write_timeout_ms", "5 parsecs", "2000ms or 2s"),
            ("max_body_bytes", "large", "1MiB"),
            ("history_retention_ms", "6M", "2000ms or 2s"),
            ("dns_ttl", "1500ms", "whole seconds"),
            ("max_connections", "-1", "not a non-negative integer"),
            ("max_connections", "99999999999999999999", "not a non-negative integer"),
            ("insecure", "maybe", "use true or false"),
            ("http_addr", "node1:8761", "0.0.0.0:8761"),
            ("http_addr", "8761", "0.0.0.0:8761"),
            ("dns_addr", "dns.internal", "0.0.0.0:8600"),
            ("dns_addr", "0.0.0.0", "missing a port; use 0.0.0.0:8600"),
            ("peer_listen_addr", "::", "missing a port; use [::]:9761"),
        ] {
            let problem = normalize_setting(key, raw).unwrap_err();
            assert!(problem.contains(expected_hint) && problem.contains(raw), "{problem}");
        }
    }
}
