//! The migration procedure, with the addresses of the translated servers filled in.

use super::cluster::eureka_url;
use super::key_reader::{KeyReader, abbreviate};
use super::security::Security;
use super::topology::{EurekaServers, Topology};

/// An unused region bypasses Eureka's response cache.
const UNCACHED_APPS: &str = "apps?regions=uncached-$(date +%s)";

/// An annotation is enough to give the process another role, so the steps always mention them.
const OTHER_ROLES: &str =
    "     If Eureka is also a config server, a gateway or Spring Boot Admin, move that elsewhere first.";

pub(crate) fn check_other_roles(keys: &mut KeyReader<'_>) {
    const PREFIXES: [&str; 5] =
        ["spring.cloud.config.server.", "jhipster.", "zuul.", "spring.cloud.gateway.", "spring.boot.admin."];
    let names = keys.enabled_keys(|key| {
        PREFIXES.iter().any(|prefix| key.starts_with(prefix)) && !key.starts_with("spring.boot.admin.client.")
    });
    if !names.is_empty() {
        keys.assume(
            &format!("the server can be stopped, although it has another role ({})", abbreviate(&names)),
            "first run that config server, gateway or Spring Boot Admin on another port, and move its clients",
        );
    }
}

pub(crate) fn in_place(
    topology: &Topology,
    servers: &EurekaServers,
    security: &Security,
    base_path: &str,
) -> Vec<String> {
    let url = eureka_url(&servers.all[servers.translated], security, base_path);
    // With a user in the URL, curl would send an empty password. With --user, it prompts for one.
    let source = match url.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.split_once('@')?)))
    {
        Some((scheme, (_, location))) => {
            format!("--user {} \"{scheme}://{location}/{UNCACHED_APPS}\"", security.default_user())
        }
        None => format!("\"{url}/{UNCACHED_APPS}\""),
    };
    let (stop, start) = if topology.nodes.len() == 1 {
        ("Stop the Eureka server, and disable its service.", "Start the node")
    } else {
        ("Copy apps.json to every node, and stop and disable all Eureka servers.", "Start every node")
    };
    vec![
        "Save this configuration as node.toml, then follow docs/install/migrate-in-place.md:".to_owned(),
        format!("  1. Save the registry: curl -f -H 'Accept: application/json' -o apps.json {source}"),
        "     Continue only if that succeeds. After a 403, or with remote regions, omit ?regions=."
            .to_owned(),
        format!("  2. {stop}"),
        OTHER_ROLES.to_owned(),
        format!("  3. {start}: rs-registry serve --config node.toml --initial-registry apps.json"),
        "     Run it as an enabled service, or a reboot undoes the switch.".to_owned(),
    ]
}

pub(crate) fn side_by_side(
    topology: &Topology,
    servers: &EurekaServers,
    security: &Security,
    base_path: &str,
) -> Vec<String> {
    let url = |server| eureka_url(server, security, base_path).replacen('@', ":PASSWORD@", 1);
    let from: Vec<String> = servers.all.iter().map(url).collect();
    let scheme = if security.uses_tls() { "https" } else { "http" };
    let to: Vec<String> = topology
        .nodes
        .iter()
        .map(|node| format!("{scheme}://{}:{}{base_path}", node.host, node.http_port))
        .collect();
    let (from, to) = (quote(&from.join(",")), quote(&to.join(",")));
    // Other users can see command-line arguments.
    let mut import = if security.requires_auth() {
        format!("RS_REGISTRY_FROM_URLS={from} rs-registry import --follow --to {to}")
    } else {
        format!("rs-registry import --follow --from {from} --to {to}")
    };
    if security.may_require_auth() {
        import.push_str(" --token-file TOKEN_FILE");
    }
    vec![
        "Save this configuration as node.toml, then follow docs/install/migrate-side-by-side.md:".to_owned(),
        "  1. Start every node: rs-registry serve --config node.toml".to_owned(),
        format!("  2. Keep copying from Eureka, which needs no change or restart: {import}"),
        "  3. Drain and move the clients. Then stop the import and Eureka, and remove the eureka_peer tables."
            .to_owned(),
        OTHER_ROLES.to_owned(),
    ]
}

/// A shell would expand the brackets of an IPv6 address. Parsed URLs contain no other special characters.
fn quote(urls: &str) -> String {
    if urls.contains('[') { format!("'{urls}'") } else { urls.to_owned() }
}
