//! Tests for source precedence and error messages.

use std::io::Write;

use rs_registry_support::logging::LogFormat;

use super::setting_names::variable;
use super::*;

const BASE: [(&str, &str); 5] = [
    ("node_id", "1"),
    ("data_dir", "/data"),
    ("http_addr", "127.0.0.1:8761"),
    ("peer_addr", "node1:9761"),
    ("initial_cluster", "1=node1:9761"),
];

fn flags(more: &[(&'static str, &'static str)]) -> Flags {
    Flags::from_pairs(BASE.into_iter().chain(more.iter().copied()))
}

fn environment(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("create temp file");
    file.write_all(text.as_bytes()).expect("write temp file");
    file
}

fn error_of(flags: &Flags, file: Option<&Path>, variables: &[(&str, &str)]) -> String {
    let error = Config::load(flags, file, environment(variables)).expect_err("invalid config");
    let text = error.to_string();
    assert_eq!(text.lines().count(), 1, "expected a single line: {text}");
    text
}

#[test]
fn defaults_stand_where_nothing_is_given() {
    let config = Config::load(&flags(&[]), None, []).expect("valid config");
    assert_eq!(config.cluster_name, "rs-registry");
    assert_eq!(config.heartbeat_interval_ms, 100);
    assert_eq!(config.snapshot_log_bytes, 64 * 1024 * 1024);
    assert_eq!(config.log_format, LogFormat::Auto);
    assert_eq!(config.http_advertise, None);
}

#[test]
fn flags_win_over_environment_over_file_over_default() {
    let file = file("write_timeout_ms = 301\nmax_connections = 302\nlease_tick_ms = 103\n");
    let variables = environment(&[
        ("RS_REGISTRY_WRITE_TIMEOUT_MS", "201"),
        ("RS_REGISTRY_MAX_CONNECTIONS", "202"),
        ("RS_REGISTRY_CLUSTER_NAME", "42"),
    ]);
    let config = Config::load(&flags(&[("write_timeout_ms", "101")]), Some(file.path()), variables)
        .expect("valid config");
    assert_eq!(config.write_timeout_ms, 101);
    assert_eq!(config.max_connections, 202);
    assert_eq!(config.lease_tick_ms, 103);
    assert_eq!(config.snapshot_keep_entries, 20_000);
    assert_eq!(config.cluster_name, "42");
}

#[test]
fn a_file_alone_is_enough_and_a_cluster_may_be_a_table() {
    let file = file(
        "node_id = 2\ndata_dir = \"d\"\nhttp_addr = \"[::1]:8761\"\npeer_addr = \"b:1\"\nlog_format = \"json\"\n\
         [initial_cluster]\n1 = \"a:1\"\n2 = \"b:1\"\n",
    );
    let config = Config::load(&Flags::default(), Some(file.path()), []).expect("valid config");
    assert_eq!(config.initial_cluster.to_string(), "1=a:1,2=b:1");
    assert_eq!(config.log_format, LogFormat::Json);
}

#[test]
fn variables_that_are_no_settings_or_empty_are_left_alone() {
    let variables =
        [("RS_REGISTRY_SERVICE_HOST", "10.0.0.1"), ("RS_REGISTRY_HTTP_ADVERTISE", ""), ("PATH", "/bin")];
    let config = Config::load(&flags(&[]), None, environment(&variables)).expect("valid config");
    assert_eq!(config.http_advertise, None);
}

#[test]
fn ordinary_forms_are_the_same_in_each_source() {
    let pairs = [
        ("http_addr", "localhost:8761"),
        ("write_timeout_ms", "5s"),
        ("max_body_bytes", "2MiB"),
        ("log_format", "JSON"),
        ("insecure", "yes"),
    ];
    let text: String = pairs.iter().map(|(key, value)| format!("{key} = \"{value}\"\n")).collect();
    let file = file(&format!("\u{feff}{}", text.replace('\n', "\r\n")));
    let variables = pairs.map(|(key, value)| (variable(key), format!("{value}\r")));
    let without: Vec<_> = BASE.into_iter().filter(|(key, _)| *key != "http_addr").collect();
    let with = Flags::from_pairs(without.iter().copied().chain(pairs));
    let without = Flags::from_pairs(without);
    let read = [
        Config::load(&with, None, []),
        Config::load(&without, None, variables),
        Config::load(&without, Some(file.path()), []),
    ];
    for config in read.map(|config| config.expect("valid config")) {
        assert_eq!(config.http_addr, ([127, 0, 0, 1], 8761).into());
        assert_eq!((config.write_timeout_ms, config.max_body_bytes), (5000, 2 << 20));
        assert_eq!((config.log_format, config.insecure), (LogFormat::Json, true));
    }
}

#[test]
fn windows_line_ends_of_a_file_of_variables_are_no_part_of_values() {
    let variables = environment(&[
        ("RS_REGISTRY_DATA_DIR", "/no/such/data\r"),
        ("RS_REGISTRY_HTTP_ADVERTISE", "\r"),
        ("RS_REGISTRY_CLUSTER_NAME", "\"shop\"\r"),
    ]);
    let pairs = BASE.into_iter().filter(|(key, _)| *key != "data_dir");
    let config = Config::load(&Flags::from_pairs(pairs), None, variables).expect("valid config");
    assert_eq!(config.data_dir, Path::new("/no/such/data"));
    assert_eq!((config.http_advertise, config.cluster_name.as_str()), (None, "shop"));
}

#[test]
fn a_setting_below_a_table_is_told_to_move() {
    let file = file("[initial_cluster]\n1 = \"node1:9761\"\nlease_tick_ms = 100\n");
    let text = error_of(&flags(&[]), Some(file.path()), &[]);
    assert!(
        text.contains("line 3: lease_tick_ms is a top-level key but appears under [initial_cluster]"),
        "{text}"
    );
}

#[test]
fn lists_may_be_written_as_such() {
    let pairs = BASE.into_iter().filter(|(key, _)| *key != "initial_cluster");
    let file = file(
        "initial_cluster = [\"1=node1:9761\", \"2=node2:9761\"]\nlog_filter = [\"warn\", \"rs_registry=info\"]\n\
         eureka_peer = [\"http://a\", \"http://b\"]\n",
    );
    let config = Config::load(&Flags::from_pairs(pairs), Some(file.path()), []).expect("valid config");
    assert_eq!(config.initial_cluster.to_string(), "1=node1:9761,2=node2:9761");
    assert_eq!(config.log_filter, "warn,rs_registry=info");
    assert_eq!(config.eureka_peer.to_string(), "http://a/eureka,http://b/eureka");
}

#[test]
fn a_path_or_filter_that_cannot_be_meant_is_refused() {
    for (key, value) in [("data_dir", "~nobody-of-this-name/data"), ("log_filter", "loud")] {
        let text = error_of(&flags(&[(key, value)]), None, &[]);
        assert!(text.starts_with("flag --") && text.contains(value), "{text}");
    }
}

#[test]
fn a_missing_setting_is_named_in_all_its_forms() {
    let text = error_of(&Flags::default(), None, &[]);
    for part in ["node_id is not set", "--node-id", "RS_REGISTRY_NODE_ID"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_bad_value_names_its_setting_and_origin() {
    let text = error_of(&flags(&[]), None, &[("RS_REGISTRY_LEASE_TICK_MS", "soon")]);
    assert!(text.starts_with("environment variable RS_REGISTRY_LEASE_TICK_MS: "), "{text}");
    assert!(text.contains("\"soon\""), "{text}");

    let text = error_of(&flags(&[("log_format", "xml")]), None, &[]);
    assert!(text.starts_with("flag --log-format: ") && text.contains("human"), "{text}");

    let file = file("write_timeout_ms = -5\n");
    let text = error_of(&flags(&[]), Some(file.path()), &[]);
    assert!(text.starts_with("write_timeout_ms in the config file /"), "{text}");
    assert!(text.contains("-5"), "{text}");
}

#[test]
fn a_violation_names_the_origin_of_the_value() {
    let text = error_of(&flags(&[]), None, &[("RS_REGISTRY_HEARTBEAT_INTERVAL_MS", "300")]);
    assert!(text.starts_with("default of election_timeout_min_ms: 150 is below 450"), "{text}");
    let text = error_of(&flags(&[("node_id", "2")]), None, &[]);
    assert!(text.starts_with("flag --initial-cluster: 1=node1:9761 does not include this node"), "{text}");
}

#[test]
fn a_misspelt_key_in_a_table_is_named() {
    for (table, meant) in [
        ("[[webhook]]\nurl = \"http://u:secret@a\"\nevent = \"all\"\n", "\"event\"; did you mean events?"),
        (
            "[[eureka_peer]]\nurl = \"http://u:secret@a\"\nca_files = \"f\"\n",
            "\"ca_files\"; did you mean ca_file?",
        ),
        ("[[webhook]]\nurl = \"http://u:secret@a\"\ncolour = 1\n", "\"colour\"; valid keys are url, events"),
    ] {
        let text = error_of(&flags(&[]), Some(file(table).path()), &[]);
        assert!(text.contains(meant) && !text.contains("secret@"), "{text}");
    }
    let text = error_of(&flags(&[]), Some(file("webhook = 5\n").path()), &[]);
    assert!(text.contains("[[webhook]] tables"), "{text}");
}

#[test]
fn the_cluster_of_a_table_is_checked_like_the_text() {
    let mut pairs = BASE.to_vec();
    pairs.retain(|(key, _)| *key != "initial_cluster");
    let file = file("initial_cluster = { 1 = \"node1:9761\", x = \"b:1\" }\n");
    let text = error_of(&Flags::from_pairs(pairs), Some(file.path()), &[]);
    assert!(text.starts_with("initial_cluster in the config file"), "{text}");
    assert!(text.contains("\"x=b:1\" is not ID=HOST:PORT"), "{text}");
}

#[test]
fn an_unknown_key_a_bad_file_and_no_file_are_told_apart() {
    let unknown = file("nod_id = 1\n");
    let text = error_of(&flags(&[]), Some(unknown.path()), &[]);
    assert!(text.contains("unknown key \"nod_id\"") && text.contains("did you mean node_id?"), "{text}");
    assert!(text.ends_with("did you mean node_id?"), "{text}");
    let unknown = file("colour = 1\n");
    let text = error_of(&flags(&[]), Some(unknown.path()), &[]);
    assert!(text.contains("rs-registry serve --help"), "{text}");

    let broken = file("node_id = 1\nhttp_addr = [\n");
    let text = error_of(&flags(&[]), Some(broken.path()), &[]);
    assert!(text.contains(", line 2: invalid TOML: "), "{text}");

    let text = error_of(&flags(&[]), Some(Path::new("/no/such/file.toml")), &[]);
    assert!(text.starts_with("cannot read the config file /no/such/file.toml"), "{text}");
}
