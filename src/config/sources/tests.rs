//! Tests for source precedence and error messages.

use std::io::Write;

use rs_registry_support::logging::LogFormat;

use super::layer::env_var_name;
use super::*;

const BASE: [(&str, &str); 5] = [
    ("node_id", "1"),
    ("data_dir", "/data"),
    ("http_addr", "127.0.0.1:8761"),
    ("peer_addr", "node1:9761"),
    ("initial_cluster", "1=node1:9761"),
];

fn flags(extra: &[(&'static str, &'static str)]) -> ConfigFlags {
    ConfigFlags::from_pairs(BASE.into_iter().chain(extra.iter().copied()))
}

fn environment(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("create temp file");
    file.write_all(text.as_bytes()).expect("write temp file");
    file
}

fn load_error(flags: &ConfigFlags, file: Option<&Path>, variables: &[(&str, &str)]) -> String {
    let error = Config::load(flags, file, environment(variables)).expect_err("invalid config");
    let text = error.to_string();
    assert_eq!(text.lines().count(), 1, "expected a single line: {text}");
    text
}

#[test]
fn unset_settings_use_defaults() {
    let config = Config::load(&flags(&[]), None, []).expect("valid config");
    assert_eq!(config.cluster_name, "rs-registry");
    assert_eq!(config.heartbeat_interval_ms, 100);
    assert_eq!(config.snapshot_log_bytes, 64 * 1024 * 1024);
    assert_eq!(config.log_format, LogFormat::Auto);
    assert_eq!(config.http_advertise, None);
}

#[test]
fn precedence_is_flags_env_file_defaults() {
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
fn loads_from_file_only_with_cluster_table() {
    let file = file(
        "node_id = 2\ndata_dir = \"d\"\nhttp_addr = \"[::1]:8761\"\npeer_addr = \"b:1\"\nlog_format = \"json\"\n\
         [initial_cluster]\n1 = \"a:1\"\n2 = \"b:1\"\n",
    );
    let config = Config::load(&ConfigFlags::default(), Some(file.path()), []).expect("valid config");
    assert_eq!(config.initial_cluster.to_string(), "1=a:1,2=b:1");
    assert_eq!(config.log_format, LogFormat::Json);
}

#[test]
fn ignores_unknown_and_empty_env_vars() {
    let variables =
        [("RS_REGISTRY_SERVICE_HOST", "10.0.0.1"), ("RS_REGISTRY_HTTP_ADVERTISE", ""), ("PATH", "/bin")];
    let config = Config::load(&flags(&[]), None, environment(&variables)).expect("valid config");
    assert_eq!(config.http_advertise, None);
}

#[test]
fn value_syntax_is_the_same_in_every_source() {
    let pairs = [
        ("http_addr", "localhost:8761"),
        ("write_timeout_ms", "5s"),
        ("max_body_bytes", "2MiB"),
        ("log_format", "JSON"),
        ("insecure", "yes"),
    ];
    let text: String = pairs.iter().map(|(key, value)| format!("{key} = \"{value}\"\n")).collect();
    let file = file(&format!("\u{feff}{}", text.replace('\n', "\r\n")));
    let variables = pairs.map(|(key, value)| (env_var_name(key), format!("{value}\r")));
    let without: Vec<_> = BASE.into_iter().filter(|(key, _)| *key != "http_addr").collect();
    let with = ConfigFlags::from_pairs(without.iter().copied().chain(pairs));
    let without = ConfigFlags::from_pairs(without);
    let results = [
        Config::load(&with, None, []),
        Config::load(&without, None, variables),
        Config::load(&without, Some(file.path()), []),
    ];
    for config in results.map(|config| config.expect("valid config")) {
        assert_eq!(config.http_addr, ([127, 0, 0, 1], 8761).into());
        assert_eq!((config.write_timeout_ms, config.max_body_bytes), (5000, 2 << 20));
        assert_eq!((config.log_format, config.insecure), (LogFormat::Json, true));
    }
}

#[test]
fn strips_carriage_returns_from_env_vars() {
    let variables = environment(&[
        ("RS_REGISTRY_DATA_DIR", "/no/such/data\r"),
        ("RS_REGISTRY_HTTP_ADVERTISE", "\r"),
        ("RS_REGISTRY_CLUSTER_NAME", "\"shop\"\r"),
    ]);
    let pairs = BASE.into_iter().filter(|(key, _)| *key != "data_dir");
    let config = Config::load(&ConfigFlags::from_pairs(pairs), None, variables).expect("valid config");
    assert_eq!(config.data_dir, Path::new("/no/such/data"));
    assert_eq!((config.http_advertise, config.cluster_name.as_str()), (None, "shop"));
}

#[test]
fn reports_top_level_key_inside_a_table() {
    let file = file("[initial_cluster]\n1 = \"node1:9761\"\nlease_tick_ms = 100\n");
    let text = load_error(&flags(&[]), Some(file.path()), &[]);
    assert!(
        text.contains("line 3: lease_tick_ms is a top-level key but appears under [initial_cluster]"),
        "{text}"
    );
}

#[test]
fn list_settings_accept_arrays() {
    let pairs = BASE.into_iter().filter(|(key, _)| *key != "initial_cluster");
    let file = file(
        "initial_cluster = [\"1=node1:9761\", \"2=node2:9761\"]\nlog_filter = [\"warn\", \"rs_registry=info\"]\n\
         eureka_peer = [\"http://a\", \"http://b\"]\n",
    );
    let config = Config::load(&ConfigFlags::from_pairs(pairs), Some(file.path()), []).expect("valid config");
    assert_eq!(config.initial_cluster.to_string(), "1=node1:9761,2=node2:9761");
    assert_eq!(config.log_filter, "warn,rs_registry=info");
    assert_eq!(config.eureka_peer.to_string(), "http://a/eureka,http://b/eureka");
}

#[test]
fn rejects_invalid_path_and_log_filter() {
    for (key, value) in [("data_dir", "~no-such-user/data"), ("log_filter", "loud")] {
        let text = load_error(&flags(&[(key, value)]), None, &[]);
        assert!(text.starts_with("flag --") && text.contains(value), "{text}");
    }
}

#[test]
fn no_cluster_settings_make_a_single_node() {
    let config = Config::load(&ConfigFlags::default(), None, []).expect("valid config");
    assert!(config.uses_single_node_defaults && !config.insecure);
    assert_eq!((config.node_id, config.data_dir.as_path()), (1, Path::new("rs-registry-data")));
    assert_eq!(config.http_addr.to_string(), "127.0.0.1:8761");
    assert_eq!(config.initial_cluster.to_string(), "1=127.0.0.1:9761");
    assert!(!Config::load(&flags(&[]), None, []).expect("valid config").uses_single_node_defaults);

    for (key, value) in [
        ("http_addr", "0.0.0.0:8080"),
        ("http_addr", "127.0.0.1:9761"),
        ("data_dir", "/data"),
        ("insecure", "true"),
        ("initial_registry", "apps.json"),
    ] {
        let config = Config::load(&ConfigFlags::from_pairs([(key, value)]), None, []).expect("valid config");
        assert!(config.uses_single_node_defaults && !config.has_peer_port(), "{key}");
    }
}

#[test]
fn partly_configured_member_lists_every_missing_setting() {
    for (key, value) in [
        ("node_id", "1"),
        ("peer_addr", "node1:9761"),
        ("initial_cluster", "1=node1:9761"),
        ("join", "true"),
        ("auto_join", "true"),
        ("replaces", "3"),
    ] {
        let (none, file) = (ConfigFlags::default(), file(&format!("{key} = \"{value}\"")));
        for text in [
            load_error(&ConfigFlags::from_pairs([(key, value)]), None, &[]),
            load_error(&none, None, &[(&env_var_name(key), value)]),
            load_error(&none, Some(file.path()), &[]),
        ] {
            for (required, _) in BASE {
                let part =
                    format!("{required} is not set (--{}, {})", flag_name(required), env_var_name(required));
                assert_eq!(text.contains(&part), required != key, "{text}");
            }
        }
    }
}

#[test]
fn image_defaults_override_nothing() {
    let dockerfile = include_str!("../../../deploy/Dockerfile");
    let variables = dockerfile.lines().filter_map(|line| line.strip_prefix("ENV ")?.split_once('='));
    let image = environment(&variables.collect::<Vec<_>>());
    assert_eq!(env_var_warnings(&image, &[]).unwrap(), Vec::<String>::new());
    let load = |file: Option<&Path>, variables: &[(&str, &str)]| {
        let variables = image.iter().cloned().chain(environment(variables));
        let config = Config::load(&ConfigFlags::default(), file, variables).expect("valid config");
        format!("{} {} {}", config.http_addr, config.peer_addr, config.data_dir.display())
    };
    assert_eq!(load(None, &[]), "[::]:8761 127.0.0.1:9761 /data/node");
    let file = file("http_addr = \"10.0.0.1:80\"\ndata_dir = \"/mine\"\n");
    assert_eq!(load(Some(file.path()), &[]), "10.0.0.1:80 127.0.0.1:9761 /mine");
    let variables = [("RS_REGISTRY_HTTP_ADDR", "10.0.0.1:80"), ("RS_REGISTRY_DATA_DIR", "/mine")];
    assert_eq!(load(None, &variables), "10.0.0.1:80 127.0.0.1:9761 /mine");
}

#[test]
fn parse_error_names_setting_and_source() {
    let text = load_error(&flags(&[]), None, &[("RS_REGISTRY_LEASE_TICK_MS", "soon")]);
    assert!(text.starts_with("environment variable RS_REGISTRY_LEASE_TICK_MS: "), "{text}");
    assert!(text.contains("\"soon\""), "{text}");

    let text = load_error(&flags(&[("log_format", "xml")]), None, &[]);
    assert!(text.starts_with("flag --log-format: ") && text.contains("human"), "{text}");

    let file = file("write_timeout_ms = -5\n");
    let text = load_error(&flags(&[]), Some(file.path()), &[]);
    assert!(text.starts_with("write_timeout_ms in the config file /"), "{text}");
    assert!(text.contains("-5"), "{text}");
}

#[test]
fn validation_error_names_the_source() {
    let text = load_error(&flags(&[]), None, &[("RS_REGISTRY_HEARTBEAT_INTERVAL_MS", "300")]);
    assert!(text.starts_with("default of election_timeout_min_ms: 150 is below 450"), "{text}");
    let text = load_error(&flags(&[("node_id", "2")]), None, &[]);
    assert!(text.starts_with("flag --initial-cluster: 1=node1:9761 does not include this node"), "{text}");
}

#[test]
fn reports_misspelled_key_in_a_table() {
    for (table, expected) in [
        ("[[webhook]]\nurl = \"http://u:secret@a\"\nevent = \"all\"\n", "\"event\"; did you mean events?"),
        (
            "[[eureka_peer]]\nurl = \"http://u:secret@a\"\nca_files = \"f\"\n",
            "\"ca_files\"; did you mean ca_file?",
        ),
        ("[[webhook]]\nurl = \"http://u:secret@a\"\ncolour = 1\n", "\"colour\"; valid keys are url, events"),
    ] {
        let text = load_error(&flags(&[]), Some(file(table).path()), &[]);
        assert!(text.contains(expected) && !text.contains("secret@"), "{text}");
    }
    let text = load_error(&flags(&[]), Some(file("webhook = 5\n").path()), &[]);
    assert!(text.contains("[[webhook]] tables"), "{text}");
}

#[test]
fn validates_cluster_table_like_the_string_form() {
    let mut pairs = BASE.to_vec();
    pairs.retain(|(key, _)| *key != "initial_cluster");
    let file = file("initial_cluster = { 1 = \"node1:9761\", x = \"b:1\" }\n");
    let text = load_error(&ConfigFlags::from_pairs(pairs), Some(file.path()), &[]);
    assert!(text.starts_with("initial_cluster in the config file"), "{text}");
    assert!(text.contains("\"x=b:1\" is not ID=HOST:PORT"), "{text}");
}

#[test]
fn distinguishes_unknown_key_invalid_toml_and_missing_file() {
    let unknown = file("nod_id = 1\n");
    let text = load_error(&flags(&[]), Some(unknown.path()), &[]);
    assert!(text.contains("unknown key \"nod_id\"") && text.contains("did you mean node_id?"), "{text}");
    assert!(text.ends_with("did you mean node_id?"), "{text}");
    let unknown = file("colour = 1\n");
    let text = load_error(&flags(&[]), Some(unknown.path()), &[]);
    assert!(text.contains("rs-registry serve --help"), "{text}");

    let broken = file("node_id = 1\nhttp_addr = [\n");
    let text = load_error(&flags(&[]), Some(broken.path()), &[]);
    assert!(text.contains(", line 2: invalid TOML: "), "{text}");

    let text = load_error(&flags(&[]), Some(Path::new("/no/such/file.toml")), &[]);
    assert!(text.starts_with("cannot read the config file /no/such/file.toml"), "{text}");
}
