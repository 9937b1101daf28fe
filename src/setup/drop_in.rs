//! The systemd drop-in that relaxes the unit's sandbox as far as a configuration needs.

use std::path::Path;

use anyhow::ensure;

use super::STATE_DIR;
use super::staging::CheckedNode;
use crate::config::Config;

pub(super) const EMPTY_DROP_IN: &str =
    "# Written by rs-registry install, from node.toml. Put your own settings in another file.\n";
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

pub(super) fn uses_privileged_port(config: &Config) -> bool {
    let peer_port = config.peer_listen_addr.map(|addr| addr.port()).or(config.peer_addr.port().parse().ok());
    let ports = [Some(config.http_addr.port()), peer_port, config.dns_addr.map(|addr| addr.port())];
    ports.into_iter().flatten().any(|port| (1..FIRST_UNPRIVILEGED_PORT).contains(&port))
}

pub(super) fn drop_in(node: &CheckedNode) -> anyhow::Result<String> {
    let mut text = EMPTY_DROP_IN.to_owned();
    let mut service = Vec::new();
    if !node.data_dir.starts_with(STATE_DIR) {
        let data_dir = quote(&node.data_dir)?;
        text += &format!("[Unit]\nRequiresMountsFor={data_dir}\n");
        service.push(format!("ReadWritePaths={data_dir}"));
    }
    if uses_any(node, &["/home", "/root"]) {
        service.push("ProtectHome=read-only".to_owned());
    }
    if uses_any(node, &["/tmp", "/var/tmp"]) {
        service.push("PrivateTmp=no".to_owned());
    }
    if uses_privileged_port(&node.config) {
        service.push("CapabilityBoundingSet=CAP_NET_BIND_SERVICE".to_owned());
        service.push("AmbientCapabilities=CAP_NET_BIND_SERVICE".to_owned());
        // A capability in a user namespace does not apply to the machine's network.
        service.push("PrivateUsers=no".to_owned());
    }
    if !service.is_empty() {
        text += &format!("[Service]\n{}\n", service.join("\n"));
    }
    Ok(text)
}

fn uses_any(node: &CheckedNode, dirs: &[&str]) -> bool {
    let mut paths = node.files.iter().chain([&node.data_dir]);
    paths.any(|path| dirs.iter().any(|dir| path.starts_with(dir)))
}

fn quote(data_dir: &Path) -> anyhow::Result<String> {
    let text = data_dir.to_string_lossy();
    ensure!(
        !text.contains(|character: char| character.is_control() || "\"'\\".contains(character)),
        "systemd cannot use the data_dir {text:?}; choose one without quotes, backslashes or control characters"
    );
    Ok(format!("\"{}\"", text.replace('%', "%%")))
}
