//! Translates a Eureka server's Spring configuration into the configuration file of one rs-registry node.
//!
//! The output never contains a password: a value is printed only after it has been parsed as a port, host, path or
//! user name, and keys that are not carried over are listed without their values. Whatever the files do not state is
//! reported as an [assumption](crate::spring::assumption).

mod cluster;
mod identities;
mod key_reader;
mod security;
mod steps;
mod topology;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;

use key_reader::parse_bool;
use rs_registry_support::input::printable;

use self::key_reader::{KeyReader, Sourced};
use self::security::Security;
use self::topology::{EurekaServers, Topology};
pub(crate) use self::topology::{NodeAddress, TopologyError};
use crate::spring::LoadedConfig;

pub(crate) struct Options<'a> {
    /// The new nodes. If empty, each Eureka server is replaced by a node at the same address.
    pub nodes: &'a [NodeAddress],
    /// Defaults to the node that replaces the translated server, or to the first of `nodes`.
    pub node_id: Option<usize>,
    /// Whether the operator accepts listeners without TLS or authentication.
    pub allows_insecure: bool,
    /// Validates `http_base_path` with the same rules as the server.
    pub is_valid_base_path: fn(&str) -> bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TranslateError {
    #[error(
        "found no eureka.*, server.* or spring.* keys; pass the Eureka server's application.yml or \
         .properties"
    )]
    NotSpringConfig,
    #[error(transparent)]
    Topology(#[from] TopologyError),
}

/// Fails if the input is not a Spring configuration, or `options` do not describe a usable cluster.
pub(crate) fn translate(config: &LoadedConfig, options: &Options<'_>) -> Result<Output, TranslateError> {
    let is_spring_key =
        |key: &str| ["eureka.", "server.", "spring."].iter().any(|prefix| key.starts_with(prefix));
    if config.skipped_documents.is_empty()
        && !config.environment.properties().any(|(key, _)| is_spring_key(key))
    {
        return Err(TranslateError::NotSpringConfig);
    }
    let mut keys = KeyReader::new(&config.environment);
    let port = keys.take(&["server.port", "eureka.port"], |text| {
        text.parse::<NonZeroU16>().map(u16::from).map_err(|_| "expected a port from 1 to 65535")
    });
    let base_path = keys.take(&["server.servlet.context-path", "server.context-path"], |text| {
        let reason =
            "http_base_path allows only a-z A-Z 0-9 . _ ~ - and none of the node's own paths, such as /api";
        (options.is_valid_base_path)(text).then(|| text.trim_matches('/').to_owned()).ok_or(reason)
    });
    let base_path =
        base_path.filter(|path| !path.value.is_empty()).map(|path| path.map(|path| format!("/{path}")));
    let servers = EurekaServers::read(&mut keys, port.as_ref().map(|port| port.value));
    let base_path = with_path_of_url(base_path, &mut keys, &servers, options);
    let topology = Topology::new(&servers, options.nodes, options.node_id)?;
    let security = Security::read(&mut keys, &servers);

    let mut body = Output::default();
    cluster::write_members(&topology, &servers, &mut body);
    body.blank_line();
    // The bind address belongs to the translated server's host, so it does not apply to any other node.
    let address =
        topology.replaces_translated_server.then(|| keys.take(&["server.address"], parse_ip)).flatten();
    match &port {
        Some(port) => body.origin(address.iter().map(|address| &address.key).chain([&port.key])),
        None => {
            body.todo("server.port is not set or not usable; check that clients use the port in http_addr")
        }
    }
    let ip = address.map_or(topology.http_ip(), |address| address.value);
    // Java serves both families on 0.0.0.0.
    let ip = if ip.is_unspecified() { std::net::Ipv6Addr::UNSPECIFIED.into() } else { ip };
    body.setting("http_addr", SocketAddr::new(ip, topology.this_node().http_port).to_string());
    if let Some(path) = &base_path {
        body.origin([&path.key]);
        body.setting("http_base_path", path.value.as_str());
    }
    write(&mut keys, &mut body);
    write_probes(&security, &mut body);
    security.write(ip.is_loopback(), options.allows_insecure, &topology, &mut body);
    let base_path = base_path.as_ref().map_or("", |path| &path.value);
    let steps = if topology.is_in_place {
        steps::in_place(&topology, &servers, &security, base_path)
    } else {
        cluster::write_eureka_peers(&topology, &servers, &security, base_path, &mut keys, &mut body);
        steps::side_by_side(&topology, &servers, &security, base_path)
    };

    keys.check_unread_variables();
    steps::check_other_roles(&mut keys);

    let mut output = header(config, &keys);
    steps.iter().for_each(|step| output.comment(step));
    output.steps = steps;
    output.blank_line();
    output.append(body);
    let mut unused = keys.unused();
    unused.extend(config.skipped_documents.iter().cloned());
    if !unused.is_empty() {
        output.blank_line();
        output.comment("Not carried over:");
        unused.iter().for_each(|line| output.comment(line));
    }
    Ok(output)
}

/// The path of a WAR is its file name, so it appears only in the service URLs.
fn with_path_of_url(
    stated: Option<Sourced<String>>,
    keys: &mut KeyReader<'_>,
    servers: &EurekaServers,
    options: &Options<'_>,
) -> Option<Sourced<String>> {
    let Some(path) = servers.urls().next().map(|listed| listed.url.path()) else { return stated };
    let prefix = path.strip_suffix("/v2").unwrap_or(path).strip_suffix("/eureka");
    if prefix == Some("") || stated.as_ref().is_some_and(|stated| prefix == Some(&stated.value)) {
        return stated;
    }
    let Some(prefix) = prefix.filter(|prefix| stated.is_none() && (options.is_valid_base_path)(prefix))
    else {
        keys.assume(
            &format!("no client uses the path {path:?} of the service URL"),
            "rewrite it to /eureka in a proxy",
        );
        return stated;
    };
    keys.assume(
        &format!("the server runs under {prefix}, as its service URL suggests"),
        "remove http_base_path",
    );
    Some(Sourced { key: "the service URL".to_owned(), value: prefix.to_owned() })
}

fn parse_ip(text: &str) -> Result<IpAddr, &'static str> {
    if text.eq_ignore_ascii_case("localhost") {
        return Ok(Ipv4Addr::LOCALHOST.into());
    }
    text.trim_matches(['[', ']']).parse().map_err(|_| "http_addr needs an IP address")
}

fn header(config: &LoadedConfig, keys: &KeyReader<'_>) -> Output {
    let mut output = Output::default();
    output.comment("Generated by `rs-registry config from-eureka`. Resolve every TODO, then run `rs-registry config check`.");
    let files: Vec<String> = config.files.iter().map(|path| path.display().to_string()).collect();
    for (label, names) in [
        ("Files", files),
        ("Active profiles", config.active_profiles.clone()),
        ("Environment variables used", keys.variables.iter().cloned().collect()),
        ("Unset placeholders, default used", keys.defaulted.iter().cloned().collect()),
    ] {
        if !names.is_empty() {
            output.comment(&format!("{label}: {}", names.join(", ")));
        }
    }
    config.warnings.iter().chain(&keys.warnings).for_each(|warning| output.todo(warning));
    keys.unsupported().for_each(|warning| output.todo(&warning));
    output.blank_line();
    output
}

pub(crate) fn write(keys: &mut KeyReader<'_>, output: &mut Output) {
    output.blank_line();
    output.comment(
        "As in Eureka, a renewed lease lasts twice its duration. Without this line, a crashed instance",
    );
    output.comment("is removed in half the time, but so is one that only pauses.");
    output.setting("double_leases", true);
    let aliases = ["eureka.server.enable-self-preservation", "eureka.enableSelfPreservation"];
    if let Some(enabled) = keys.take(&aliases, parse_bool) {
        output.origin([&enabled.key]);
        output.setting("self_preservation", enabled.value);
    }
    let aliases = ["eureka.server.renewal-percent-threshold", "eureka.renewalPercentThreshold"];
    if let Some(percent) = keys.take(&aliases, overdue_percent) {
        output.comment(&format!("From {}, inverted: the tolerated share of expiring leases", percent.key));
        output.setting("self_preservation_threshold_percent", percent.value);
    }
}

/// Without authentication, any client could make the nodes connect to an address by registering it.
fn write_probes(security: &Security, output: &mut Output) {
    if security.may_require_auth() {
        output.comment("Also detect the crashes of instances behind a proxy. See docs/operate/probes.md.");
        output.setting("probe_networks", vec!["private"]);
    }
}

/// Converts Eureka's renewal threshold to the nearest supported percentage of overdue instances.
fn overdue_percent(text: &str) -> Result<u8, &'static str> {
    let fraction = text.parse::<f64>().ok().filter(|fraction| (0.0..=1.0).contains(fraction));
    let percent = (1.0 - fraction.ok_or("expected a fraction from 0 to 1, such as 0.85")?) * 100.0;
    Ok((1..99).find(|candidate| percent < f64::from(*candidate) + 0.5).unwrap_or(99))
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    pub toml: String,
    /// Remaining manual steps. Each item is also a `TODO` comment in the text.
    pub todos: Vec<String>,
    /// The lines of the migration procedure, which is also a comment in the text.
    pub steps: Vec<String>,
}

impl Output {
    fn setting(&mut self, key: &str, value: impl Into<toml::Value>) {
        self.line(&format!("{key} = {}", value.into()));
    }

    /// A line break in a file name must not end the comment.
    fn comment(&mut self, text: &str) {
        self.line(&format!("# {}", printable(text)));
    }

    /// Names the Spring keys that the next setting comes from.
    fn origin<'a>(&mut self, keys: impl IntoIterator<Item = &'a String>) {
        let keys: Vec<&str> = keys.into_iter().map(String::as_str).collect();
        if !keys.is_empty() {
            self.comment(&format!("From {}", keys.join(", ")));
        }
    }

    fn todo(&mut self, text: &str) {
        self.comment(&format!("TODO: {text}"));
        self.todos.push(printable(text));
    }

    fn array_table(&mut self, name: &str) {
        self.line(&format!("[[{name}]]"));
    }

    fn blank_line(&mut self) {
        if !self.toml.ends_with("\n\n") {
            self.line("");
        }
    }

    fn append(&mut self, other: Self) {
        self.toml.push_str(&other.toml);
        self.todos.extend(other.todos);
    }

    fn line(&mut self, line: &str) {
        self.toml.push_str(line);
        self.toml.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threshold_is_inverted_and_clamped() {
        for (text, percent) in [("0.85", 15), (".49", 51), ("0.9", 10), ("1", 1), ("0", 99)] {
            assert_eq!(overdue_percent(text), Ok(percent), "{text}");
        }
        assert!(overdue_percent("85").is_err() && overdue_percent("NaN").is_err());
    }
}
