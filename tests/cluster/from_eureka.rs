//! `rs-registry config from-eureka`. Every password in the inputs contains `hunter2`.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use rs_registry_testkit::run_ok;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/spring");
const PASSWORD: &str = "hunter2";

fn run(dir: &Path, arguments: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rs-registry"));
    command.current_dir(dir).env_clear().envs(variables.iter().copied());
    let output = command
        .args(["config", "from-eureka"])
        .args(arguments.split(' '))
        .output()
        .expect("the command runs");
    for stream in [&output.stdout, &output.stderr] {
        let text = String::from_utf8_lossy(stream);
        assert!(!text.contains(PASSWORD), "a password was printed:\n{text}");
        assert!(!text.contains(|c: char| (c.is_control() && c != '\n') || c == '\u{202e}'), "{text:?}");
    }
    output
}

/// Output that `config check` has accepted.
struct Translation {
    text: String,
    settings: toml::Table,
    stderr: String,
}

impl Translation {
    fn new(output: Output) -> Self {
        let stderr = String::from_utf8(output.stderr).expect("UTF-8");
        assert!(output.status.success(), "{stderr}");
        let text = String::from_utf8(output.stdout).expect("UTF-8");
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, &text).expect("a written file");
        run_ok(&["config", "check", "--settings-only", "--config", &file.path().display().to_string()]);
        Self { settings: text.parse().expect("TOML"), text, stderr }
    }

    fn of_fixture(arguments: &str) -> Self {
        Self::new(run(Path::new(FIXTURES), arguments, &[]))
    }

    fn of_yaml(yaml: &str) -> Self {
        Self::new(run_on("application.yml", yaml.as_bytes()))
    }

    #[track_caller]
    fn assert_has(&self, expected: &str) {
        for (key, value) in expected.parse::<toml::Table>().expect("TOML") {
            assert_eq!(self.settings.get(&key), Some(&value), "{key} in\n{}", self.text);
        }
    }

    #[track_caller]
    fn assert_lacks(&self, key: &str) {
        assert!(!self.settings.contains_key(key), "{key} in\n{}", self.text);
    }

    /// The keys that are listed as not carried over, each with a reason.
    fn unused_keys(&self) -> Vec<&str> {
        let lines = self.text.lines().skip_while(|line| *line != "# Not carried over:").skip(1);
        lines.map(|line| line.trim_start_matches("# ").split_once(": ").expect("a reason").0).collect()
    }
}

fn run_on(name: &str, content: &[u8]) -> Output {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join(name), content).expect("a written file");
    run(dir.path(), name, &[])
}

fn failure(output: Output) -> String {
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    String::from_utf8(output.stderr).expect("UTF-8")
}

#[test]
fn a_standalone_jhipster_registry_becomes_one_node_and_every_other_key_has_a_reason() {
    let node = Translation::of_fixture("jhipster/application.yml");
    node.assert_has(
        "node_id = 1\ninitial_cluster = '1=127.0.0.1:9761'\nhttp_addr = '0.0.0.0:8761'\n\
         self_preservation = false\nauth_file = '/etc/rs-registry/auth.toml'\ninsecure = true",
    );
    assert!(node.text.contains("#   name = \"operator\"\n"), "{}", node.text);
    assert!(node.stderr.contains("none of the profiles peer1, peer2, tls is active"), "{}", node.stderr);
    let expected = [
        "eureka.client.register-with-eureka",
        "eureka.dashboard.path",
        "eureka.instance.instanceId",
        "eureka.instance.lease-expiration-duration-in-seconds",
        "eureka.instance.lease-renewal-interval-in-seconds",
        "jhipster.security.authentication.jwt.secret",
        "management.endpoints.web.base-path",
        "management.endpoints.web.exposure.include",
        "spring.application.name",
        "spring.cloud.config.server.git.uri",
        "spring.profiles.active",
        "spring.profiles.group.site-a",
        "spring.security.user.password",
        "spring.security.user.roles",
    ];
    assert_eq!(node.unused_keys(), expected);
}

#[test]
fn two_peers_agree_on_a_cluster_with_a_third_voter() {
    let members = "initial_cluster = '1=registry-1:9761,2=registry-2:9762,3=third-node.invalid:9761'";
    for (options, id, port) in [("site-a", 1, 8761), ("peer2", 2, 8762), ("peer2 --node-id 3", 3, 8761)] {
        let node = Translation::of_fixture(&format!("jhipster/application.yml --profile {options}"));
        node.assert_has(&format!("{members}\nnode_id = {id}\nhttp_addr = '0.0.0.0:{port}'"));
        node.assert_has("peer_tls_ca_file = '/etc/rs-registry/ca.pem'");
        node.assert_lacks("eureka_peer");
        assert!(node.stderr.contains("two voters tolerate no failure"), "{}", node.stderr);
    }
}

#[test]
fn new_nodes_replicate_to_every_eureka_server() {
    let node =
        Translation::of_fixture("jhipster/application.yml --profile peer1,tls --nodes a,b,c --node-id 2");
    node.assert_has(
        "node_id = 2\ninitial_cluster = '1=a:9761,2=b:9761,3=c:9761'\nreplication_timeout_ms = 900\n\
         tls_key_file = '/etc/rs-registry/server.key'\n\
         [[eureka_peer]]\nurl = 'https://operator@registry-1:8761/eureka/'\npassword_file = '/etc/rs-registry/eureka.secret'\n\
         [[eureka_peer]]\nurl = 'http://operator@registry-2:8762/eureka/'\npassword_file = '/etc/rs-registry/eureka.secret'",
    );
    node.assert_lacks("insecure");
    assert!(node.stderr.contains("client certificates are not verified"), "{}", node.stderr);
}

#[test]
fn files_from_a_config_server_are_layered() {
    let alone = Translation::of_fixture("regards/application.properties");
    assert!(alone.stderr.contains("the config server is not queried"), "{}", alone.stderr);
    let files = "regards/application.properties regards/rs-registry.properties";
    let node = Translation::of_fixture(files);
    node.assert_has(
        "http_addr = '0.0.0.0:9032'\nhttp_base_path = '/discovery'\ninitial_cluster = '1=127.0.0.1:9761'\n\
         self_preservation_threshold_percent = 51",
    );
    node.assert_lacks("self_preservation");
    node.assert_lacks("auth_file");
    Translation::of_fixture(&format!("{files} --profile dev")).assert_has("self_preservation = false");
    Translation::of_fixture(&format!("{files} --profile dev,ci")).assert_lacks("self_preservation");
}

#[test]
fn each_profile_of_a_peer_aware_file_becomes_one_node_of_the_same_cluster() {
    for (profile, id) in [("east", 1), ("north", 2), ("west", 3)] {
        let node = Translation::of_fixture(&format!("peer-aware/application.yml --profile {profile}"));
        node.assert_has(&format!("node_id = {id}\ninitial_cluster = '1=east:9761,2=north:9761,3=west:9761'"));
    }
    assert!(Translation::of_fixture("peer-aware/application.yml").stderr.contains("rerun with --node-id"));
}

#[test]
fn environment_variables_fill_placeholders_and_override_keys() {
    let variables = [
        ("SPRING_PROFILES_ACTIVE", "west"),
        ("EUREKA_HTTP_PORT", "7000"),
        ("SERVER_SERVLET_CONTEXT_PATH", "/registry"),
    ];
    let node = Translation::new(run(Path::new(FIXTURES), "peer-aware/application.yml", &variables));
    node.assert_has("node_id = 3\nhttp_addr = '0.0.0.0:7000'\nhttp_base_path = '/registry'");
}

#[test]
fn encodings_and_line_endings_do_not_change_the_result() {
    for fixture in
        ["jhipster/application.yml", "regards/rs-registry.properties", "peer-aware/application.yml"]
    {
        let text = fs::read_to_string(Path::new(FIXTURES).join(fixture)).expect("a fixture");
        let name = fixture.split_once('/').expect("a directory").1;
        let expected = Translation::new(run_on(name, text.as_bytes()));
        let windows = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{windows}");
        for (encoding, bytes) in [
            ("UTF-8 with BOM", marked.clone().into_bytes()),
            ("UTF-16LE with BOM", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
            ("UTF-16BE", windows.encode_utf16().flat_map(u16::to_be_bytes).collect()),
            ("ISO-8859-1", windows.chars().map(|c| u8::try_from(c).expect("Latin-1")).collect()),
            ("CR", text.replace('\n', "\r").into_bytes()),
        ] {
            assert_eq!(String::from_utf8_lossy(&run_on(name, &bytes).stdout), expected.text, "{encoding}");
        }
        assert_eq!(Translation::new(run_on("config.txt", text.as_bytes())).settings, expected.settings);
    }
}

#[test]
fn a_server_is_recognized_in_its_own_service_urls() {
    for (hostname, urls, expected) in [
        (
            "eureka-1",
            "http://eureka-0.svc:8761/eureka,http://eureka-1.svc:8761/eureka,http://eureka-2.svc:8761/eureka",
            "node_id = 2\npeer_addr = 'eureka-1.svc:9761'",
        ),
        ("localhost", "http://discovery:8761/eureka", "initial_cluster = '1=127.0.0.1:9761'"),
        (
            "peer1",
            "http://localhost:8760/eureka,http://localhost:9761/eureka",
            "node_id = 2\ninitial_cluster = '1=localhost:9762,2=localhost:9763,3=localhost:9764'",
        ),
        (
            "'fd00::1'",
            "http://[fd00::2]:8761/eureka,http://[fd00::3]:8761/eureka",
            "peer_addr = '[fd00::1]:9761'\npeer_listen_addr = '[::]:9761'",
        ),
    ] {
        let yaml = format!(
            "server.port: 8761\neureka.instance.hostname: {hostname}\neureka.client.service-url.defaultZone: {urls}"
        );
        Translation::of_yaml(&yaml).assert_has(expected);
    }
}

#[test]
fn only_the_zones_of_the_region_are_peers() {
    let node = Translation::of_yaml(
        "eureka:\n  instance.hostname: a\n  client:\n    region: eu\n    availability-zones.eu: z1, z2\n    service-url:\n      \
         z1: http://b/eureka\n      z2: http://c/eureka\n      z3: http://d/eureka\n",
    );
    node.assert_has("initial_cluster = '1=a:9761,2=b:9761,3=c:9761'\nhttp_addr = '0.0.0.0:8080'");
    assert_eq!(node.unused_keys(), ["eureka.client.service-url.z3"]);
}

#[test]
fn pem_files_are_reused_unless_tls_is_disabled() {
    let direct = "server.ssl: {certificate: 'file:/tls/a.crt', certificate-private-key: /tls/a.key}\n";
    let bundle = "server.ssl.bundle: web\nspring.ssl.bundle.pem.web.keystore: {certificate: /tls/a.crt, privateKey: 'file:///tls/a.key'}";
    for yaml in [direct, bundle] {
        Translation::of_yaml(yaml).assert_has("tls_cert_file = '/tls/a.crt'\ntls_key_file = '/tls/a.key'");
    }
    Translation::of_yaml(&format!("{direct}server.ssl.enabled: false")).assert_lacks("tls_cert_file");
}

#[test]
fn unusable_values_are_reported_without_being_printed() {
    let node = Translation::of_yaml(
        r#"
server:
  port: ${PORT}
  servlet.context-path: /api/hunter2
  ssl:
    certificate-private-key: "-----BEGIN PRIVATE KEY-----\nhunter2"
    certificate: classpath:hunter2.crt
spring.security.user: {name: "${spring.security.user.password}", password: hunter2}
eureka:
  instance.hostname: ${DB_PASSWORD:hunter2}
  client.service-url.defaultZone: admin:hunter2@peer/eureka
  server.enable-self-preservation: hunter2
typos: {password:hunter2, secret: {hunter2}, "\e[2J\n\u202e": x}
hunter2:
"#,
    );
    for warning in [
        "server.port was not carried over: cannot resolve PORT",
        "server.servlet.context-path was not carried over",
        "server.ssl.certificate-private-key was not carried over",
        "spring.security.user.name was not carried over",
        "eureka.client.service-url.defaultZone was not carried over",
        "eureka.server.enable-self-preservation was not carried over: expected true or false",
    ] {
        assert!(node.stderr.contains(warning), "{}", node.stderr);
    }
    node.assert_has("auth_file = '/etc/rs-registry/auth.toml'\ntls_key_file = '/etc/rs-registry/server.key'");
    assert_eq!(node.unused_keys().len(), 13, "{}", node.text);
    Translation::new(run_on("a\ninsecure=\u{1b}\u{202e}.yml", b"server.address: localhost"))
        .assert_lacks("insecure");
}

#[test]
fn bad_input_fails_with_the_cause() {
    for (content, expected) in [
        (&b"server:\n  port: 1\n password: hunter2"[..], "\"application.yml\": line 3: invalid YAML"),
        (b"", "found no eureka.*, server.* or spring.* keys"),
        (b"PK\x03\x04\x14\0\0\0", "extract application.yml from a JAR"),
        (&vec![b'#'; 1024 * 1024 + 1], "exceeds the limit of 1 MiB"),
        (b"spring.profiles: a & b | c", "line 1: invalid profile expression"),
    ] {
        let error = failure(run_on("application.yml", content));
        assert!(error.contains(expected), "{error}");
    }
    for (options, expected) in [
        ("--profile eats", "available profiles: east, north, west"),
        ("--node-id 4", "the cluster has nodes 1 to 3"),
        ("--nodes a,b,east", "east:8761 appears twice"),
    ] {
        let error = failure(run(Path::new(FIXTURES), &format!("peer-aware/application.yml {options}"), &[]));
        assert!(error.contains(expected), "{error}");
    }
}
