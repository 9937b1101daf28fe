//! Writes the cluster membership, and the Eureka peers of a side-by-side migration.

use std::net::SocketAddr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::Output;
use super::key_reader::KeyReader;
use super::security::Security;
use super::topology::{
    EurekaServer, EurekaServers, Node, SET_MY_URL, THIRD_NODE_HOST, Topology, UNKNOWN_HOST, is_loopback,
};

const DATA_DIR: &str = "/var/lib/rs-registry/node";
const PASSWORD_FILE: &str = "/etc/rs-registry/eureka.secret";
const USER_INFO: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');

pub(crate) fn write_members(topology: &Topology, servers: &EurekaServers, output: &mut Output) {
    let (nodes, this_node, id) = (&topology.nodes, topology.this_node(), topology.node_id);
    if topology.is_node_id_unknown {
        output.todo(&format!(
            "eureka.instance.hostname does not identify this server in its service URLs, so node_id and peer_addr \
             are not set; {SET_MY_URL}, or rerun with --node-id N if initial_cluster lists every server"
        ));
    } else if !topology.is_standalone() {
        output.setting("node_id", i64::try_from(id).unwrap_or(i64::MAX));
    }
    let may_share_machine = nodes.iter().any(|node| node.http_port != this_node.http_port)
        || (nodes.len() > 1 && topology.is_all_loopback());
    output
        .setting("data_dir", if may_share_machine { format!("{DATA_DIR}{id}") } else { DATA_DIR.to_owned() });
    output.blank_line();

    if topology.is_in_place {
        output.origin(&servers.source_keys);
        output.comment("Each Eureka server becomes a node at the same address, so clients keep their URLs.");
        output.comment(
            "To run the nodes next to the Eureka servers and migrate without downtime, rerun with --nodes.",
        );
    }
    if nodes.len() == 1 {
        output.comment("A single node tolerates no failure. For high availability, run three.");
    } else if nodes.len().is_multiple_of(2) {
        output.comment("Use an odd number of voters: an even number adds no fault tolerance.");
    }
    if nodes.iter().any(|node| node.host == THIRD_NODE_HOST) {
        output.todo(&format!(
            "two voters tolerate no failure, so a third was added; replace {THIRD_NODE_HOST} with its host, \
             and rerun with --node-id 3 for its file"
        ));
    } else if topology.has_added_voter {
        output.todo(
            "two voters tolerate no failure, so a third was added on this machine; rerun with --node-id 3 for its \
             file",
        );
    }
    if let Some(node) = nodes.iter().find(|node| is_loopback(&node.host)).filter(|_| !topology.is_local()) {
        output.todo(&format!("replace {} with an address that every node can reach", node.host));
    }
    let is_local_port =
        |server: &EurekaServer| is_loopback(&server.host) && server.port == this_node.http_port;
    if !topology.is_in_place && is_loopback(&this_node.host) && servers.all.iter().any(is_local_port) {
        output.todo(&format!(
            "unless server.address is set, Eureka holds port {} on every local address; rerun with \
             --nodes HOST:PORT,… to use another port",
            this_node.http_port
        ));
    }
    if nodes.iter().any(|node| node.host == UNKNOWN_HOST) {
        output.todo("this server's host name is unknown; set EUREKA_INSTANCE_HOSTNAME and rerun");
    }
    if topology.is_standalone() {
        return;
    }
    let address = |node: &Node| format!("{}:{}", node.host, node.raft_port);
    let members: Vec<String> =
        nodes.iter().zip(1..).map(|(node, id)| format!("{id}={}", address(node))).collect();
    output.setting("initial_cluster", members.join(","));
    if !topology.is_node_id_unknown {
        output.setting("peer_addr", address(this_node));
    }
    output.setting("peer_listen_addr", SocketAddr::new(topology.raft_ip(), this_node.raft_port).to_string());
}

/// Must be written last: TOML allows no top-level keys after a table.
pub(crate) fn write_eureka_peers(
    topology: &Topology,
    servers: &EurekaServers,
    security: &Security,
    base_path: &str,
    keys: &mut KeyReader<'_>,
    output: &mut Output,
) {
    output.blank_line();
    if let Some(timeout) = keys.take(&["eureka.server.peer-node-read-timeout-ms"], replication_timeout_ms) {
        output.comment(&format!("From {}: respond before the Eureka servers time out", timeout.key));
        output.setting("replication_timeout_ms", timeout.value);
        output.blank_line();
    }
    output.origin(&servers.source_keys);
    output.comment("Remove the eureka_peer tables once the Eureka servers are stopped.");
    if servers.is_unidentified {
        output.todo(&format!(
            "eureka.instance.hostname does not identify this server in its service URLs; if it is missing below, \
             {SET_MY_URL}"
        ));
    }
    if security.requires_auth() {
        output.todo(&format!("save the password of the Eureka servers in {PASSWORD_FILE}"));
    } else if security.may_require_auth() {
        output.todo(
            "if the Eureka servers require basic auth, add USER@ to each url below and set its password_file; \
             nodes cannot obtain OAuth2 tokens",
        );
    }
    for server in &servers.all {
        if (is_loopback(&server.host) && !topology.is_all_loopback()) || server.host == UNKNOWN_HOST {
            output.todo(&format!(
                "replace {}:{} with an address that every node can reach",
                server.host, server.port
            ));
        }
        output.array_table("eureka_peer");
        output.setting("url", format!("{}/", eureka_url(server, security, base_path)));
        if security.requires_auth() {
            output.setting("password_file", PASSWORD_FILE);
        }
    }
}

/// The service URL of a server, with a user name but no password or trailing slash.
pub(crate) fn eureka_url(server: &EurekaServer, security: &Security, base_path: &str) -> String {
    let (is_https, authority, path) = match &server.url {
        Some(listed) if listed.host() == server.host => {
            (listed.url.is_https(), listed.url.authority().to_owned(), listed.url.path().to_owned())
        }
        _ => (security.uses_tls(), format!("{}:{}", server.host, server.port), format!("{base_path}/eureka")),
    };
    let user = server.url.as_ref().and_then(|url| url.user.as_deref()).unwrap_or(security.default_user());
    let user_info = if security.requires_auth() {
        format!("{}@", utf8_percent_encode(user, USER_INFO))
    } else {
        String::new()
    };
    format!("{}://{user_info}{authority}{path}", if is_https { "https" } else { "http" })
}

/// Leaves 10% of the Eureka server's read timeout, and at least 50 ms, for the network.
fn replication_timeout_ms(text: &str) -> Result<u32, &'static str> {
    let read_timeout: u32 =
        text.parse().ok().filter(|ms| *ms > 0).ok_or("expected a positive number of milliseconds")?;
    Ok(read_timeout.saturating_sub((read_timeout / 10).max(50)).clamp(10, 60_000))
}
