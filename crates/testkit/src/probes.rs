//! Keeps the probes of test servers on loopback. Fixtures register made-up private addresses, which may be real hosts
//! on the developer's network, and a configuration from `init` would probe them.

use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Panics if the command starts a server that may probe beyond loopback.
pub(crate) fn assert_probes_are_confined(command: &Command) {
    let networks = unconfined_probe_networks(command);
    assert!(
        networks.is_empty(),
        "a test server must not probe {networks:?}: use a loopback range, or `init --probe-networks none`"
    );
}

/// The networks beyond loopback in a server's flags, variables and configuration file, whichever takes precedence.
pub fn unconfined_probe_networks(command: &Command) -> Vec<String> {
    if !command.get_args().any(|argument| argument == "serve" || argument == "dev") {
        return Vec::new();
    }
    let mut lists = option_values(command, "--probe-networks", "RS_REGISTRY_PROBE_NETWORKS");
    let dir = command.get_current_dir().unwrap_or(Path::new("."));
    for file in option_values(command, "--config", "RS_REGISTRY_CONFIG") {
        lists.extend(configured_list(&dir.join(file)));
    }
    let networks = lists.iter().flat_map(|list| list.split([',', ' ', '\n', '=', '[', '"', '\'']));
    networks
        .filter(|network| !matches!(*network, "" | "none") && !is_loopback(network))
        .map(str::to_owned)
        .collect()
}

fn option_values(command: &Command, flag: &str, variable: &str) -> Vec<String> {
    let arguments = command.get_args().filter_map(|argument| argument.to_str());
    let words: Vec<&str> = arguments.flat_map(|argument| argument.splitn(2, '=')).collect();
    let mut values: Vec<String> =
        words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1].to_owned()).collect();
    values.extend(match command.get_envs().find(|(name, _)| *name == variable) {
        Some((_, value)) => value.map(|value| value.to_string_lossy().into_owned()),
        None => env::var(variable).ok(),
    });
    values
}

/// The text from the key to the end of its string or array.
fn configured_list(file: &Path) -> Option<String> {
    // Reading a pipe would consume the server's input.
    if !file.is_file() {
        return None;
    }
    let text = fs::read_to_string(file).ok()?;
    let uncommented = text.lines().filter_map(|line| line.split('#').next()).collect::<Vec<_>>().join("\n");
    let (_, rest) = uncommented.split_once("probe_networks")?;
    let end = if rest.lines().next()?.contains('[') { ']' } else { '\n' };
    rest.split(end).next().map(str::to_owned)
}

fn is_loopback(network: &str) -> bool {
    let (address, prefix_len) = network.split_once('/').unwrap_or((network, "128"));
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let min_prefix_len = if address.is_ipv4() { 8 } else { 128 };
    address.is_loopback() && prefix_len.parse::<u8>().is_ok_and(|prefix_len| prefix_len >= min_prefix_len)
}
