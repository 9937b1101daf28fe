//! Tests for configuration validation.

use std::path::Path;

use rs_registry_core::cluster::StorageFormatRange;

use super::*;

pub(crate) fn required_flags() -> [(&'static str, &'static str); 5] {
    [
        ("node_id", "2"),
        ("data_dir", "/data"),
        ("http_addr", "127.0.0.1:8762"),
        ("peer_addr", "127.0.0.1:9762"),
        ("initial_cluster", "1=127.0.0.1:9761,2=127.0.0.1:9762"),
    ]
}

pub(crate) fn config() -> Config {
    Config::load(&ConfigFlags::from_pairs(required_flags()), None, []).expect("valid config")
}

pub(super) fn violation(change: impl FnOnce(&mut Config)) -> (&'static str, String) {
    let mut config = config();
    change(&mut config);
    let violation = config.validate().expect_err("invalid config");
    (violation.key, violation.problem)
}

#[test]
fn initial_cluster_must_list_this_node_at_peer_addr() {
    let (key, problem) = violation(|c| c.node_id = 3);
    assert_eq!(key, "initial_cluster");
    assert!(problem.contains("add 3=127.0.0.1:9762"), "{problem}");

    let (key, problem) = violation(|c| c.peer_addr = "127.0.0.1:9999".parse().expect("valid address"));
    assert_eq!(key, "initial_cluster");
    assert!(problem.contains("127.0.0.1:9762") && problem.contains("127.0.0.1:9999"), "{problem}");
}

#[test]
fn replaces_conflicts_with_initial_cluster_and_join() {
    assert_eq!(violation(|c| c.replaces = Some(1)).0, "replaces");
    let mut config = config();
    config.replaces = Some(3);
    assert_eq!(config.validate(), Ok(()));
    let conflicting = Config { join: true, ..config.clone() };
    assert_eq!(conflicting.validate().expect_err("conflicting join modes").key, "join");
    let conflicting = Config { auto_join: true, ..config };
    assert_eq!(conflicting.validate().expect_err("conflicting join modes").key, "auto_join");
}

#[test]
fn http_and_peer_addresses_must_differ() {
    let (key, _) = violation(|c| c.http_addr = "127.0.0.1:9762".parse().expect("valid address"));
    assert_eq!(key, "peer_addr");
}

#[test]
fn election_timeout_must_cover_three_heartbeats() {
    let (key, problem) = violation(|c| c.heartbeat_interval_ms = 101);
    assert_eq!(key, "election_timeout_min_ms");
    assert!(problem.contains("below 151"), "{problem}");
    let mut boundary = config();
    boundary.heartbeat_interval_ms = 100;
    assert_eq!(boundary.validate(), Ok(()));
    assert_eq!(violation(|c| c.election_timeout_max_ms = 150).0, "election_timeout_max_ms");
}

#[test]
fn rejects_out_of_range_numbers() {
    assert_eq!(
        violation(|c| c.max_connections = 0),
        ("max_connections", "0 is out of range; must be 1 to 1000000".into())
    );
    assert_eq!(violation(|c| c.lease_tick_ms = 251).0, "lease_tick_ms");
    assert_eq!(violation(|c| c.heartbeat_interval_ms = u64::MAX).0, "heartbeat_interval_ms");
}

#[test]
fn rejects_invalid_cluster_names() {
    for name in ["", "two words", "a\nb", &"x".repeat(65)] {
        assert_eq!(violation(|c| c.cluster_name = name.into()).0, "cluster_name", "{name:?}");
    }
}

#[test]
fn wildcard_address_is_not_advertised() {
    let mut config = config();
    assert_eq!(config.advertised_http_addr().as_str(), "127.0.0.1:8762");
    config.http_addr = "0.0.0.0:8762".parse().expect("valid address");
    config.peer_addr = "node2.internal:9762".parse().expect("valid address");
    assert_eq!(config.advertised_http_addr().as_str(), "node2.internal:8762");
    config.http_advertise = Some("registry.example:80".parse().expect("valid address"));
    assert_eq!(config.advertised_http_addr().as_str(), "registry.example:80");
}

#[test]
fn highest_format_is_capped_by_max_format_and_binary() {
    let highest = |max_format| {
        let config =
            Config { max_format, formats: StorageFormatRange::SUPPORTED.with_next_format(), ..config() };
        config.highest_format().number()
    };
    let next = StorageFormatRange::SUPPORTED.with_next_format().newest().number();
    assert_eq!([None, Some(10), Some(99)].map(highest), [next, 10, next]);
    assert_eq!(violation(|c| c.max_format = Some(9)).0, "max_format");
}

#[test]
fn systemd_unit_limits_match_the_example_config() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/systemd");
    let example = dir.join("node.toml");
    let config = Config::load(&ConfigFlags::default(), Some(&example), []).expect("valid example config");
    let unit = std::fs::read_to_string(dir.join("rs-registry.service")).expect("read unit file");
    let number = |key: &str| -> u64 {
        let value = unit.lines().find_map(|line| line.strip_prefix(key)).expect(key);
        value.trim_end_matches('s').parse().expect(key)
    };
    assert!(number("TimeoutStopSec=") * 1000 > config.stop_timeout_ms, "TimeoutStopSec is too short");
    assert!(number("LimitNOFILE=") > config.max_connections as u64, "LimitNOFILE is too low");
}

#[test]
fn default_worker_threads_are_half_of_the_cpus_up_to_a_limit() {
    assert_eq!([1, 2, 3, 8, 16, 192].map(super::settings::default_worker_threads), [1, 1, 2, 4, 8, 8]);
}
