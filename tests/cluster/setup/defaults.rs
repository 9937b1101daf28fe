//! The probes and the Spring properties that `init` sets up. No test here starts a node.

use std::fs;
use std::process::Command;

use rs_registry_testkit::{SERVER, repository_root, unconfined_probe_networks};

use super::Workspace;

fn probe_networks(workspace: &Workspace, host: &str) -> Option<Vec<String>> {
    let mut config: toml::Table = workspace.read(&format!("{host}/node.toml")).parse().unwrap();
    config.remove("probe_networks").map(|networks| networks.try_into().unwrap())
}

#[test]
fn new_cluster_probes_private_networks_by_default() {
    for (option, expected, message) in [
        ("", vec!["private"], "networks: private."),
        ("--probe-networks none", vec!["none"], "Probes are off"),
        (
            "--probe-networks private,100.64.0.0/10",
            vec!["private", "100.64.0.0/10"],
            "private, 100.64.0.0/10.",
        ),
        ("--probe-networks 10.0.0.0", vec!["10.0.0.0"], "as in 10.0.0.0/8"),
    ] {
        let workspace = Workspace::new();
        let printed = workspace.ok(&format!("$RS_REGISTRY init a {option}"));
        assert!(printed.contains(message), "{printed}");
        workspace.ok("$RS_REGISTRY init --add b");
        for host in ["a", "b"] {
            assert_eq!(probe_networks(&workspace, host).unwrap(), expected, "{option}");
        }
    }
}

#[test]
fn existing_cluster_gets_probes_only_on_request() {
    let workspace = Workspace::with_cluster();
    workspace.ok("sed -i.old /^probe_networks/d ?/node.toml");
    let printed =
        workspace.ok("$RS_REGISTRY init a b c; $RS_REGISTRY init --add d; $RS_REGISTRY init --replace c e");
    assert!(!printed.contains("probe"), "{printed}");
    for host in ["a", "b", "d", "e"] {
        assert_eq!(probe_networks(&workspace, host), None);
    }
    for invalid in ["10.0.0/8", "none,private", "''"] {
        workspace
            .assert_rejected(&format!("$RS_REGISTRY init --probe-networks {invalid}"), "invalid network");
    }
    assert!(workspace.ok("$RS_REGISTRY init --probe-networks private").contains("restart the nodes"));
    for host in ["a", "b", "d", "e"] {
        assert_eq!(probe_networks(&workspace, host).unwrap(), ["private"]);
    }
}

#[test]
fn existing_cluster_keeps_settings_that_repeat_a_default() {
    let workspace = Workspace::with_cluster();
    let settings = "provisional_changes = true\nbootstrap_requires_all = true\n";
    for file in ["a/node.toml", "b/node.toml", "c/node.toml"] {
        fs::write(workspace.path(file), settings.to_owned() + &workspace.read(file)).unwrap();
    }
    workspace.ok("$RS_REGISTRY init; $RS_REGISTRY init --add d");
    for file in ["a/node.toml", "d/node.toml"] {
        assert!(workspace.read(file).starts_with(settings), "{file}");
        workspace.ok(&format!("$RS_REGISTRY config check --settings-only --config {file}"));
    }
}

#[test]
fn network_without_a_prefix_length_gets_a_warning() {
    let workspace = Workspace::new();
    fs::write(workspace.path("node.toml"), "probe_networks = ['private', '10.0.0.0']").unwrap();
    for (options, example) in [
        ("--config node.toml", Some("10.0.0.0/8")),
        ("--probe-networks private,fd12::", Some("fd12::/64")),
        ("--refused-networks 172.17.0.0", Some("172.17.0.0/16")),
        ("--dns-zone-networks a=10.1.2.0", Some("10.1.2.0/24")),
        ("--probe-networks private,10.0.0.0/8,10.0.0.0/32,10.0.0.1,fd12::1", None),
    ] {
        let printed = workspace.ok(&format!("$RS_REGISTRY config check --settings-only {options}"));
        let suggested = printed.lines().find_map(|line| line.split("prefix length, as in ").nth(1));
        assert_eq!(suggested, example, "{printed}");
    }
}

#[test]
fn harness_detects_probes_beyond_loopback() {
    let workspace = Workspace::with_cluster();
    workspace.ok("$RS_REGISTRY init --out local a --probe-networks 127.0.0.0/8,::1");
    for (option, variable, expected) in [
        ("--config a/node.toml", "", "private"),
        ("--config local/a/node.toml", "127.0.0.1", ""),
        ("--config local/a/node.toml", "10.0.0.0/8", "10.0.0.0/8"),
        ("--probe-networks=127.0.0.1,127.0.0.0/1", "", "127.0.0.0/1"),
    ] {
        let mut command = Command::new(&*SERVER);
        command.arg("serve").args(option.split(' ')).current_dir(workspace.path("."));
        command.env("RS_REGISTRY_PROBE_NETWORKS", variable);
        assert_eq!(unconfined_probe_networks(&command).join(","), expected, "{option}");
    }
}

#[test]
fn spring_properties_have_current_urls_and_match_the_manual() {
    let workspace = Workspace::with_cluster();
    workspace.ok("$RS_REGISTRY init --replace c d");
    let properties = workspace.read("operator/rs-registry.properties");
    let urls = ["a", "b", "d"].map(|host| format!("https://apps:${{REGISTRY_PASSWORD}}@{host}:8761/eureka/"));
    let url_line = format!("\neureka.client.service-url.defaultZone={}\n", urls.join(","));
    let (_, recommended) = properties.split_once(&url_line).expect("the URLs");

    let page = fs::read_to_string(repository_root().join("docs/clients/clients.md")).unwrap();
    let block = format!("```properties\n{recommended}```");
    assert!(page.contains(&block), "the manual differs from the chart's spring.properties");
}
