//! Extracts the examples from `docs/clients/xds.md`, so that the tests run exactly what users copy.

use std::net::SocketAddr;
use std::path::Path;

use rs_registry_testkit::Cluster;

const MANUAL: &str = include_str!("../../../docs/clients/xds.md");
const PYTHON: &str = include_str!("python/client.py");
const GO: &str = include_str!("go/main.go");
const JAVA: &str = include_str!("java/client/Client.java");
const NODE: &str = include_str!("node/client.js");
/// The manual's DNS name that resolves to all nodes.
pub const DNS_NAME: &str = "registry.internal";

/// Returns the manual's code blocks in `language`.
fn blocks(language: &str) -> Vec<&'static str> {
    let fence = format!("\n```{language}\n");
    let sections = MANUAL.split(fence.as_str()).skip(1);
    sections.map(|rest| rest.split("```").next().unwrap_or_default()).collect()
}

/// Replaces `old`, asserting that it occurs exactly once in the example.
fn replace_once(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old} in docs/clients/xds.md");
    text.replace(old, new)
}

/// Returns the bootstrap file for a gRPC client.
pub fn bootstrap(cluster: &Cluster) -> String {
    let port = cluster.addrs()[0].port();
    replace_once(blocks("json")[0], &format!("{DNS_NAME}:8761"), &format!("{DNS_NAME}:{port}"))
}

/// Returns the bootstrap file for nodes with TLS and authentication. Their certificate is for an IP address.
pub fn secured_bootstrap(cluster: &Cluster, ca: &Path, token: &Path) -> String {
    let server = cluster.addrs()[0].to_string();
    let file = replace_once(blocks("json")[1], &format!("dns:///{DNS_NAME}:8761"), &server);
    let file = replace_once(&file, "/etc/registry-ca.pem", &ca.display().to_string());
    replace_once(&file, "/etc/xds.token", &token.display().to_string())
}

/// Returns an Envoy configuration listening on `listen`. `use_delta_xds` also adds a static cluster.
pub fn envoy(cluster: &Cluster, listen: SocketAddr, use_delta_xds: bool) -> String {
    let examples = blocks("yaml");
    let mut config = examples[0].to_owned();
    for (addr, last_octet) in cluster.addrs().into_iter().zip(1..) {
        let old = format!("{{address: 10.0.0.{last_octet}, port_value: 8761}}");
        config =
            replace_once(&config, &old, &format!("{{address: {}, port_value: {}}}", addr.ip(), addr.port()));
    }
    let listener = format!("{{address: {}, port_value: {}}}", listen.ip(), listen.port());
    config = replace_once(&config, "{address: 0.0.0.0, port_value: 8080}", &listener);
    if use_delta_xds {
        config = replace_once(&config, "api_type: GRPC ", "api_type: DELTA_GRPC ");
        config = replace_once(&config, "\n  clusters:\n", &format!("\n  clusters:\n{}", examples[2]));
        config = replace_once(&config, "route: {cluster: ORDERS}", "route: {cluster: orders}");
    }
    let routes = "              - match: {prefix: /orders/}\n";
    replace_once(&config, routes, &format!("{}{routes}", examples[1]))
}

/// Returns the configuration of an Envoy that does not use the registry as its ADS server.
pub fn envoy_without_ads(cluster: &Cluster, listen: SocketAddr) -> String {
    let config = envoy(cluster, listen, false);
    let (prefix, rest) = config.split_once("  ads_config:\n").expect("an ads_config");
    let (_, rest) =
        rest.split_once("  cds_config: {ads: {}, resource_api_version: V3}\n").expect("a cds_config");
    format!("{prefix}{}{rest}", blocks("yaml")[3])
}

/// Returns the Envoy configuration for nodes with TLS and authentication.
pub fn secured_envoy(cluster: &Cluster, listen: SocketAddr, ca: &Path, token: &str) -> String {
    let examples = blocks("yaml");
    let socket = replace_once(examples[4], "/etc/envoy/registry-ca.pem", &ca.display().to_string());
    let config = envoy(cluster, listen, false);
    let config =
        replace_once(&config, "    connect_timeout: 1s\n", &format!("    connect_timeout: 1s\n{socket}"));
    let services = "    grpc_services: [{envoy_grpc: {cluster_name: registry}}]\n";
    replace_once(&config, services, &replace_once(examples[5], "edge.SECRET", token))
}

/// Returns the configuration of an Envoy that verifies instances with the CAs in `ca`.
pub fn envoy_with_upstream_ca(cluster: &Cluster, listen: SocketAddr, ca: &Path) -> String {
    let metadata = replace_once(blocks("yaml")[6], "/etc/envoy/services-ca.pem", &ca.display().to_string());
    replace_once(&envoy(cluster, listen, false), "  cluster: edge\n", &format!("  cluster: edge\n{metadata}"))
}

/// Asserts that the test clients create their channels exactly as the manual shows.
pub fn assert_clients_match_manual() {
    for (language, source) in [("python", PYTHON), ("java", JAVA), ("js", NODE), ("go", GO)] {
        for line in blocks(language)[0].lines() {
            let line = line.trim().trim_start_matches("import ");
            assert!(source.contains(line), "{line} is missing from the {language} client");
        }
    }
}
