//! Derives the set of Eureka servers from one server's configuration, and the Raft cluster that replaces them.
//!
//! Translating each server's configuration separately must yield the same `initial_cluster`, so node ids and Raft
//! ports depend only on the sorted set of addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use rs_registry_core::registry::MAX_EUREKA_PEERS;
use rs_registry_support::http_client::ServerUrl;

use super::key_reader::{KeyReader, Sourced, parse_bool, parse_name};

const SPRING_DEFAULT_PORT: u16 = 8080;
const SPRING_DEFAULT_REGION: &str = "us-east-1";
const DEFAULT_ZONE: [&str; 2] = ["eureka.client.service-url.defaultZone", "eureka.serviceUrl.default"];
const FIRST_RAFT_PORT: u16 = 9761;
/// Placeholders use a reserved TLD, so an unedited file cannot reach an unrelated host.
pub(crate) const UNKNOWN_HOST: &str = "this-server.invalid";
pub(crate) const THIRD_NODE_HOST: &str = "third-node.invalid";
pub(crate) const SET_MY_URL: &str =
    "set EUREKA_SERVER_MY_URL to the URL by which the other servers reach this one, and rerun";

#[derive(Debug, thiserror::Error)]
pub(crate) enum TopologyError {
    #[error("--node-id {id} is out of range; the cluster has nodes 1 to {count}")]
    NodeId { id: usize, count: usize },
    #[error(
        "{0} appears twice among --nodes and the Eureka servers; give each node its own HOST or HOST:PORT"
    )]
    AddressInUse(String),
    #[error(
        "found {0} servers, but at most {MAX_EUREKA_PEERS} are supported; shorten the service URLs or --nodes"
    )]
    TooManyServers(usize),
}

/// `HOST` or `HOST:HTTP_PORT` of a new node.
#[derive(Debug, Clone)]
pub(crate) struct NodeAddress {
    host: String,
    http_port: Option<u16>,
}

impl FromStr for NodeAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let url = parse(&format!("http://{}", text.trim())).filter(|_| !text.contains(['/', '@']));
        let url = url.ok_or("expected HOST or HOST:PORT")?;
        Ok(Self { host: url.host(), http_port: url.explicit_port() })
    }
}

pub(crate) struct EurekaServer {
    pub host: String,
    pub port: u16,
    /// `None` for the translated server if it does not list itself.
    pub url: Option<ServiceUrl>,
}

pub(crate) struct EurekaServers {
    /// Sorted by address. Includes the translated server.
    pub all: Vec<EurekaServer>,
    /// Index of the server whose configuration is being translated.
    pub translated: usize,
    /// Whether the files do not show which of `all` is the translated server, or whether it is among them.
    /// `translated` is then only a server with the right port.
    pub is_unidentified: bool,
    pub source_keys: Vec<String>,
}

/// The addresses by which the translated server may appear in service URLs.
struct OwnAddresses {
    my_url: Option<ServiceUrl>,
    has_hostname: bool,
    /// In order of preference. Excludes `localhost` and its addresses, which identify no server.
    hosts: Vec<String>,
}

/// Returns a setting's value, and records its key.
fn take_value<T>(setting: Option<Sourced<T>>, source_keys: &mut Vec<String>) -> Option<T> {
    let setting = setting?;
    source_keys.push(setting.key);
    Some(setting.value)
}

impl OwnAddresses {
    fn read(keys: &mut KeyReader<'_>, urls: &[ServiceUrl], source_keys: &mut Vec<String>) -> Self {
        let hostname = keys.take(&["eureka.instance.hostname"], parse_host);
        let hostname = take_value(hostname, source_keys);
        let mut listed_hosts: Vec<String> = urls.iter().map(ServiceUrl::host).collect();
        listed_hosts.retain(|host| !is_localhost(host));

        // Other keys are read only if they can matter, because an unresolved placeholder in them raises a TODO.
        let mut hosts = Vec::new();
        if listed_hosts.iter().any(|host| ip(host).is_some()) {
            let ip_address = keys.take(&["eureka.instance.ip-address"], parse_host);
            hosts.extend(take_value(ip_address, source_keys));
            hosts.extend(keys.peek("server.address", parse_host));
        }
        let mut my_url = None;
        if !listed_hosts.is_empty() {
            let parse_url = |text: &str| parse(text).ok_or("expected a URL such as http://HOST:8761/eureka/");
            my_url = take_value(keys.take(&["eureka.server.my-url"], parse_url), source_keys);
        }
        if let Some(url) = &my_url {
            hosts.insert(0, url.host());
        }

        let has_hostname = hostname.as_deref().is_some_and(|host| !is_localhost(host));
        hosts.extend(hostname);
        hosts.retain(|host| !is_localhost(host));
        Self { my_url, has_hostname, hosts }
    }

    /// Whether the server has a loopback address of its own, such as 127.0.0.2.
    fn has_loopback_alias(&self) -> bool {
        self.hosts.iter().any(|host| is_loopback(host))
    }

    fn has_host(&self, host: &str) -> bool {
        (is_localhost(host) && !self.has_loopback_alias())
            || self.hosts.iter().any(|own| is_same_host(own, host))
    }

    fn is_my_url(&self, url: &ServiceUrl) -> bool {
        self.my_url
            .as_ref()
            .is_some_and(|own| (own.host(), own.explicit_port()) == (url.host(), url.explicit_port()))
    }

    /// Without DNS, a name cannot be compared with an IP address. `my-url` is authoritative.
    fn can_rule_out(&self, host: &str) -> bool {
        self.my_url.is_some() || self.hosts.iter().any(|own| ip(own).is_some() == ip(host).is_some())
    }
}

impl EurekaServers {
    /// The translated server's own URL first.
    pub(crate) fn urls(&self) -> impl Iterator<Item = &ServiceUrl> {
        [&self.all[self.translated]].into_iter().chain(&self.all).filter_map(|server| server.url.as_ref())
    }

    pub(crate) fn read(keys: &mut KeyReader<'_>, port: Option<u16>) -> Self {
        let (urls, mut source_keys) = service_urls(keys);
        let addresses = OwnAddresses::read(keys, &urls, &mut source_keys);
        let servers = Self::identify(keys, urls, &addresses, port, source_keys);
        servers.report_assumptions(keys, &addresses);
        servers
    }

    /// The files state the topology only if a server that registers with its peers lists its own host among them.
    fn report_assumptions(&self, keys: &mut KeyReader<'_>, addresses: &OwnAddresses) {
        let own = &self.all[self.translated];
        let is_named = own.url.as_ref().is_some_and(|url| addresses.hosts.contains(&url.host()));
        if !is_named
            && !self.is_unidentified
            && own.url.as_ref().is_some_and(|url| !is_localhost(&url.host()))
        {
            keys.assume(&format!("{}:{} in the service URLs is this server", own.host, own.port), SET_MY_URL);
        }
        let is_standalone = keys.peek("eureka.client.register-with-eureka", parse_bool) == Some(false);
        let is_proxied =
            |server: &EurekaServer| server.url.as_ref().is_some_and(|url| url.explicit_port().is_none());
        let others = self.all.iter().filter(|server| (&server.host, server.port) != (&own.host, own.port));
        let others: Vec<String> = others
            .filter(|server| !is_named || is_standalone || is_proxied(server))
            .map(|server| format!("{}:{}", server.host, server.port))
            .collect();
        if !others.is_empty() {
            keys.assume(
                &format!("another Eureka server runs at {}", others.join(" and ")),
                "remove that service URL, which may be this server's public address or a leftover, and rerun",
            );
        }
    }

    fn identify(
        keys: &mut KeyReader<'_>,
        urls: Vec<ServiceUrl>,
        addresses: &OwnAddresses,
        port: Option<u16>,
        source_keys: Vec<String>,
    ) -> Self {
        let listed_port = || {
            let own = addresses.my_url.iter().chain(&urls).filter(|url| addresses.has_host(&url.host()));
            own.filter_map(ServiceUrl::explicit_port).next()
        };
        let port = port.or_else(listed_port).unwrap_or(SPRING_DEFAULT_PORT);
        if addresses.my_url.as_ref().and_then(ServiceUrl::explicit_port).is_some_and(|own| own != port) {
            keys.warnings.push(
                "eureka.server.my-url and server.port have different ports; check that initial_cluster is \
                 identical in all files"
                    .to_owned(),
            );
        }

        // A URL without a port goes through a proxy; assume the server behind it listens on the same port as this one.
        let server = |url: ServiceUrl| EurekaServer {
            host: url.host(),
            port: url.explicit_port().filter(|_| !addresses.is_my_url(&url)).unwrap_or(port),
            url: Some(url),
        };
        let (mut own, mut all): (Vec<_>, Vec<_>) = urls
            .into_iter()
            .map(server)
            .partition(|server| server.port == port && addresses.has_host(&server.host));
        all.sort_by(|a, b| (&a.host, a.port).cmp(&(&b.host, b.port)));
        all.dedup_by(|a, b| a.host == b.host && a.port == b.port);
        own.sort_by_key(|server| is_localhost(&server.host));
        let own = own.into_iter().next();

        // If it may be listed, assume that every server is configured with the same full list.
        let may_be_own = |server: &EurekaServer| server.port == port && !addresses.can_rule_out(&server.host);
        if own.is_none()
            && let Some(translated) = all.iter().position(may_be_own)
        {
            let is_unidentified =
                addresses.has_hostname || all.iter().filter(|it| may_be_own(it)).count() > 1;
            return Self { all, translated, is_unidentified, source_keys };
        }
        let is_local = all.iter().all(|server| is_loopback(&server.host));
        let local_peer = all
            .first()
            .filter(|peer| is_local && is_localhost(&peer.host) && !addresses.has_loopback_alias());
        let listed_host = own.as_ref().map(|server| &server.host);
        let listed_host = listed_host.filter(|host| !is_localhost(host) || (is_local && !all.is_empty()));
        let known_host = local_peer.map(|peer| &peer.host).or(listed_host);
        if known_host.is_none()
            && !addresses.hosts.is_empty()
            && !all.is_empty()
            && !all.iter().any(|peer| addresses.can_rule_out(&peer.host))
        {
            keys.warnings.push(format!(
                "eureka.instance.hostname and the service URLs mix names and IP addresses; {SET_MY_URL}"
            ));
        }
        let fallback = if all.is_empty() { "localhost" } else { UNKNOWN_HOST };
        let host = known_host.or(addresses.hosts.first()).map_or(fallback, String::as_str).to_owned();
        let translated = all.partition_point(|server| (&server.host, server.port) < (&host, port));
        all.insert(translated, EurekaServer { host, port, url: own.and_then(|server| server.url) });
        Self { all, translated, is_unidentified: false, source_keys }
    }
}

/// The URLs of all zones in the server's region, and the keys they came from.
fn service_urls(keys: &mut KeyReader<'_>) -> (Vec<ServiceUrl>, Vec<String>) {
    let region = keys.take(&["eureka.client.region"], parse_name);
    let region_name = region.as_ref().map_or(SPRING_DEFAULT_REGION, |region| &region.value);
    let zones = keys.take(&[&format!("eureka.client.availability-zones.{region_name}")], |text| {
        text.split(',').map(|zone| parse_name(zone.trim())).collect::<Result<BTreeSet<_>, _>>()
    });
    let mut source_keys = Vec::from_iter(region.map(|region| region.key));
    source_keys.extend(zones.iter().map(|zones| zones.key.clone()));
    let zone_keys =
        zones.iter().flat_map(|zones| &zones.value).map(|zone| format!("eureka.client.service-url.{zone}"));
    let (listed, unlisted): (Vec<String>, Vec<String>) = zone_keys.partition(|key| keys.is_set(key));
    let mut lists: Vec<_> = listed.iter().filter_map(|key| keys.take(&[key], parse_list)).collect();
    // As in Spring, a zone without URLs of its own falls back to the default zone.
    if listed.is_empty() || !unlisted.is_empty() {
        lists.extend(keys.take(&DEFAULT_ZONE, parse_list));
    }
    source_keys.extend(lists.iter().map(|list| list.key.clone()));
    (lists.into_iter().flat_map(|list| list.value).collect(), source_keys)
}

/// Also matches a short name with its fully qualified form, as in a Kubernetes `StatefulSet`.
fn is_same_host(a: &str, b: &str) -> bool {
    let extends = |long: &str, short: &str| {
        long.parse::<IpAddr>().is_err() && long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'))
    };
    a == b || extends(a, b) || extends(b, a)
}

pub(crate) struct Node {
    pub host: String,
    pub http_port: u16,
    pub raft_port: u16,
}

pub(crate) struct Topology {
    /// A node's id is its index plus one.
    pub nodes: Vec<Node>,
    pub node_id: usize,
    /// Whether the nodes take over the addresses of the Eureka servers.
    pub is_in_place: bool,
    /// If so, `node_id` is only a node with the right ports, and must not be written.
    pub is_node_id_unknown: bool,
    pub has_added_voter: bool,
    pub replaces_translated_server: bool,
}

impl Topology {
    pub(crate) fn new(
        servers: &EurekaServers,
        new_nodes: &[NodeAddress],
        node_id: Option<usize>,
    ) -> Result<Self, TopologyError> {
        let count = servers.all.len().max(new_nodes.len());
        if count > MAX_EUREKA_PEERS {
            return Err(TopologyError::TooManyServers(count));
        }
        let is_in_place = new_nodes.is_empty();
        let mut addresses: Vec<(&str, u16)> =
            servers.all.iter().map(|server| (server.host.as_str(), server.port)).collect();
        if !is_in_place {
            let mut used: BTreeSet<(&str, u16)> = addresses.drain(..).collect();
            let default_port = servers.all[servers.translated].port;
            addresses.extend(
                new_nodes.iter().map(|node| (node.host.as_str(), node.http_port.unwrap_or(default_port))),
            );
            if let Some((host, port)) = addresses.iter().find(|address| !used.insert(**address)) {
                return Err(TopologyError::AddressInUse(format!("{host}:{port}")));
            }
        }
        // Two voters tolerate no failure, so they would be less available than the two servers they replace.
        let has_added_voter = addresses.len() == 2;
        if let [(first_host, first_port), (second_host, second_port)] = addresses[..] {
            // Another machine could not reach loopback addresses, so a local pair gets a local third voter.
            let is_free = |port: &u16| servers.all.iter().all(|server| server.port != *port);
            let local_port = (first_port.max(second_port)..=u16::MAX).skip(1).find(is_free);
            let local_port = local_port.filter(|_| is_loopback(first_host) && is_loopback(second_host));
            addresses.push(local_port.map_or((THIRD_NODE_HOST, first_port), |port| (first_host, port)));
        }
        // Distinct HTTP ports suggest a shared machine, even under different host names, so Raft ports differ too.
        let http_ports: BTreeSet<u16> = addresses.iter().map(|(_, port)| *port).collect();
        let raft_port = |http_port: u16| {
            let mut free = (FIRST_RAFT_PORT..u16::MAX).filter(|port| !http_ports.contains(port));
            free.nth(http_ports.range(..http_port).count()).unwrap_or(FIRST_RAFT_PORT)
        };
        let node = |(host, http_port): (&str, u16)| Node {
            host: host.to_owned(),
            http_port,
            raft_port: raft_port(http_port),
        };
        let nodes: Vec<Node> = addresses.iter().copied().map(node).collect();
        let id = node_id.unwrap_or(if is_in_place { servers.translated + 1 } else { 1 });
        if !(1..=nodes.len()).contains(&id) {
            return Err(TopologyError::NodeId { id, count: nodes.len() });
        }
        Ok(Self {
            has_added_voter,
            nodes,
            node_id: id,
            is_in_place,
            is_node_id_unknown: is_in_place && servers.is_unidentified && node_id.is_none(),
            replaces_translated_server: is_in_place && id == servers.translated + 1,
        })
    }

    pub(crate) fn this_node(&self) -> &Node {
        &self.nodes[self.node_id - 1]
    }

    /// Whether the node is known to be the only one. It then gets no cluster settings, and so opens no peer port.
    pub(crate) fn is_standalone(&self) -> bool {
        self.nodes.len() == 1 && !self.is_node_id_unknown
    }

    /// Whether Raft traffic stays on one machine.
    pub(crate) fn is_local(&self) -> bool {
        self.nodes.len() == 1 || self.is_all_loopback()
    }

    pub(crate) fn is_all_loopback(&self) -> bool {
        self.nodes.iter().all(|node| is_loopback(&node.host))
    }

    /// The address to listen on for clients, unless `server.address` sets one.
    pub(crate) fn http_ip(&self) -> IpAddr {
        // Eureka listens on all addresses even if its URLs say `localhost`, and its clients may rely on that.
        let replaces_localhost = self.is_in_place && self.nodes.iter().all(|node| is_localhost(&node.host));
        if self.is_all_loopback() && !replaces_localhost {
            self.loopback_ip()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        }
    }

    pub(crate) fn raft_ip(&self) -> IpAddr {
        if self.is_local() { self.loopback_ip() } else { Ipv6Addr::UNSPECIFIED.into() }
    }

    fn loopback_ip(&self) -> IpAddr {
        ip(&self.this_node().host).filter(IpAddr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST.into())
    }
}

const SCHEMES: [&str; 2] = ["http://", "https://"];
const MAX_HOST_BYTES: usize = 253;

#[derive(Debug, Clone)]
pub(crate) struct ServiceUrl {
    /// Without credentials.
    pub url: ServerUrl,
    pub has_credentials: bool,
    /// `None` if there are no credentials, or the user name is unknown.
    pub user: Option<String>,
}

impl ServiceUrl {
    /// Normalized by [`parse_host`].
    pub(crate) fn host(&self) -> String {
        parse_host(self.url.host_and_port().0).unwrap_or_default()
    }

    pub(crate) fn explicit_port(&self) -> Option<u16> {
        let port = self.url.host_and_port().1;
        self.url.authority().ends_with(&format!(":{port}")).then_some(port)
    }
}

/// Parses a comma-separated list. A URL starts only at a scheme, because an unescaped password may contain commas.
pub(crate) fn parse_list(text: &str) -> Result<Vec<ServiceUrl>, &'static str> {
    let is_separator = |c: char| c == ',' || c.is_whitespace();
    let starts_url = |at: &usize| SCHEMES.iter().any(|scheme| text[*at..].starts_with(scheme));
    let after_separators = text.match_indices(is_separator).map(|(at, separator)| at + separator.len());
    let bounds: Vec<usize> =
        [0].into_iter().chain(after_separators.filter(starts_url)).chain([text.len()]).collect();
    let items = bounds.windows(2).map(|pair| text[pair[0]..pair[1]].trim_matches(is_separator));
    let urls: Option<Vec<ServiceUrl>> = items.filter(|item| !item.is_empty()).map(parse).collect();
    urls.ok_or("expected comma-separated URLs such as http://HOST:8761/eureka/")
}

pub(crate) fn parse(text: &str) -> Option<ServiceUrl> {
    let (scheme, rest) = SCHEMES.iter().find_map(|scheme| Some((scheme, text.strip_prefix(scheme)?)))?;
    // Split at the last `@`: an unescaped password may contain `@`, `/` or `#`.
    let (credentials, location) =
        rest.rsplit_once('@').map_or((None, rest), |(left, right)| (Some(left), right));
    if rest.contains("://")
        || !location.bytes().all(|b| b.is_ascii_alphanumeric() || b"._~-:/[]%+".contains(&b))
    {
        return None;
    }
    // Credentials without a colon may be a token, so they are not treated as a user name.
    let user = credentials.and_then(|credentials| credentials.split_once(':'));
    let user = user.and_then(|(user, _)| parse_name(&percent_decode_str(user).decode_utf8_lossy()).ok());
    let url = ServiceUrl {
        url: format!("{scheme}{location}").parse().ok()?,
        has_credentials: credentials.is_some(),
        user: user.filter(|user| !user.is_empty()),
    };
    (!url.host().is_empty()).then_some(url)
}

/// Returns a host in lowercase, and in brackets if it is an IPv6 address. A wildcard address becomes `localhost`.
fn parse_host(text: &str) -> Result<String, &'static str> {
    match ip(text) {
        Some(ip) if ip.is_unspecified() => return Ok("localhost".to_owned()),
        Some(IpAddr::V6(ip)) => return Ok(format!("[{ip}]")),
        _ => {}
    }
    let is_host = (1..=MAX_HOST_BYTES).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    is_host.then(|| text.to_ascii_lowercase()).ok_or("expected a host name or an IP address")
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip(host).is_some_and(|ip| ip.is_loopback())
}

/// Unlike [`is_loopback`], excludes addresses such as 127.0.0.2, which distinguish the servers on one machine.
fn is_localhost(host: &str) -> bool {
    matches!(host, "localhost" | "127.0.0.1" | "[::1]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unescaped_password_is_fully_stripped() {
        for password in ["1234,5678", "p@ss", "12/34", "p#s?s", "a b", "a:b", "\u{fffc}"] {
            let urls =
                parse_list(&format!("http://u:{password}@a:1/eureka/ ,\nhttps://u:{password}@[::1]/eureka,"))
                    .unwrap();
            let urls: Vec<_> = urls.iter().map(|url| (url.url.to_string(), url.user.as_deref())).collect();
            let expected =
                ["http://a:1/eureka", "https://[::1]/eureka"].map(|url| (url.to_owned(), Some("u")));
            assert_eq!(urls, expected, "{password}");
        }
        assert_eq!(parse("http://token@a").unwrap().user, None);
    }

    #[test]
    fn a_malformed_entry_rejects_the_whole_list() {
        for list in [
            "a:8761/eureka",
            "http://a/eureka,b/eureka",
            "http://a;http://u:p@b",
            "http://\u{fffc}:1",
            "http://a?password=x",
        ] {
            assert!(parse_list(list).is_err(), "{list}");
        }
    }
}
