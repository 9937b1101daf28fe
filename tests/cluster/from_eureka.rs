//! `rs-registry config from-eureka`. Every password in the inputs contains `hunter2`.

mod assumptions;

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use rs_registry_testkit::{SERVER, ServerProcess, TestDir, free_addr_at, run_err, run_ok};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/spring");
const PASSWORD: &str = "hunter2";
const NEEDS_SECURITY: &str = "on a trusted network, rerun with --insecure";
const USER: &str = "spring.security.user: {name: ops, password: hunter2}\n";

fn run(dir: &Path, arguments: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(&*SERVER);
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

/// Output that `config check` accepts once its placeholders are filled in, as its TODOs request.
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
        let settings: toml::Table = text.parse().expect("TOML");
        let mut completed = text.replace(".invalid", ".example");
        assert!(
            completed == text
                || stderr.contains("third-node.invalid")
                || stderr.contains("host name is unknown")
        );
        if settings.contains_key("initial_cluster") && !settings.contains_key("node_id") {
            assert!(stderr.contains("node_id and peer_addr are not set"), "{stderr}");
            let members = settings["initial_cluster"].as_str().expect("members");
            let first = members.split([',', '=']).nth(1).expect("a member");
            completed.insert_str(0, &format!("node_id = 1\npeer_addr = '{first}'\n"));
        }
        let check = ["config", "check", "--settings-only", "--config", file.path().to_str().expect("UTF-8")];
        if stderr.contains(NEEDS_SECURITY) {
            fs::write(&file, &completed).expect("a written file");
            let error = run_err(&check);
            assert!(error.contains("set insecure"), "{error}");
            completed.insert_str(0, &suggested_settings(&text));
        }
        fs::write(&file, completed).expect("a written file");
        run_ok(&check);
        Self { settings, text, stderr }
    }

    fn of_fixture(arguments: &str) -> Self {
        Self::new(run(Path::new(FIXTURES), arguments, &[]))
    }

    fn of_yaml(yaml: &str) -> Self {
        Self::new(run_on("application.yml", yaml.as_bytes()))
    }

    fn with_options(yaml: &str, options: &str) -> Self {
        let dir = TestDir::temporary();
        fs::write(dir.path().join("application.yml"), yaml).expect("a written file");
        Self::new(run(dir.path(), &format!("application.yml {options}"), &[]))
    }

    #[track_caller]
    fn assert_reports(&self, expected: &str) {
        assert!(self.stderr.contains(expected) && self.text.contains(expected), "{}", self.text);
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

    #[track_caller]
    fn assert_standalone(&self) {
        for key in ["node_id", "peer_addr", "peer_listen_addr", "initial_cluster", "peer_tls_ca_file"] {
            self.assert_lacks(key);
        }
    }

    /// The auth file that the comments describe.
    fn auth_file(&self) -> String {
        let lines =
            self.text.lines().skip_while(|line| !line.starts_with("# TODO: create /etc/rs-registry/auth"));
        let lines = lines.take_while(|line| !line.starts_with("auth_file"));
        lines.filter_map(|line| line.strip_prefix("#   ")).collect::<Vec<_>>().join("\n")
    }

    /// The keys that are listed as not carried over, each with a reason.
    fn unused_keys(&self) -> Vec<&str> {
        let lines = self.text.lines().skip_while(|line| *line != "# Not carried over:").skip(1);
        lines.map(|line| line.trim_start_matches("# ").split_once(": ").expect("a reason").0).collect()
    }
}

/// The settings that the comments list for securing the node.
fn suggested_settings(text: &str) -> String {
    let lines = text.lines().skip_while(|line| !line.starts_with("# To secure the node")).skip(2);
    lines.map_while(|line| line.strip_prefix("#   ")).flat_map(|line| [line, "\n"]).collect()
}

fn run_on(name: &str, content: &[u8]) -> Output {
    let dir = TestDir::temporary();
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
        "http_addr = '[::]:8761'\nself_preservation = false\nauth_file = '/etc/rs-registry/auth.toml'",
    );
    node.assert_standalone();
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
        "spring.application.name",
        "spring.cloud.config.server.git.uri",
        "spring.profiles.active",
        "spring.profiles.group.site-a",
        "spring.security.user.password",
        "spring.security.user.roles",
        "management.*",
    ];
    assert_eq!(node.unused_keys(), expected);
}

#[test]
fn two_peers_agree_on_a_cluster_with_a_third_voter() {
    let members = "initial_cluster = '1=registry-1:9761,2=registry-2:9762,3=third-node.invalid:9761'";
    for (options, id, port) in [("site-a", 1, 8761), ("peer2", 2, 8762), ("peer2 --node-id 3", 3, 8761)] {
        let node = Translation::of_fixture(&format!("jhipster/application.yml --profile {options}"));
        node.assert_has(&format!("{members}\nnode_id = {id}\nhttp_addr = '[::]:{port}'"));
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
    node.assert_reports("RS_REGISTRY_FROM_URLS=https://operator:PASSWORD@registry-1:8761/eureka,");
    node.assert_has("tls_client_ca_file = '/etc/rs-registry/clients-ca.pem'");
    node.assert_reports("import and eureka_peer send no client certificate");
}

#[test]
fn secrets_that_regards_shares_do_not_enable_authentication() {
    let secrets = "server.port: 9032\n\
                   jwt.secret: hunter2\njwt.signing-key.HS256: hunter2\naccess_token.validity_period: 3600\n\
                   regards.jpa.multitenant.tenants:\n- password: hunter2\n";
    let auth_file = "auth_file = '/etc/rs-registry/auth.toml'";
    Translation::of_yaml(secrets).assert_has(auth_file);

    let regards = format!("{secrets}regards.eureka.client.enabled: true\n");
    let node = Translation::of_yaml(&regards);
    node.assert_lacks("auth_file");
    node.assert_reports("will not start without TLS or authentication");
    for key in ["spring.security.user.password", "keycloak.realm", "registry.auth.token"] {
        Translation::of_yaml(&format!("{regards}{key}: hunter2\n")).assert_has(auth_file);
    }
}

#[test]
fn files_from_a_config_server_are_layered() {
    let alone = Translation::of_fixture("regards/application.properties");
    assert!(alone.stderr.contains("the config server is not queried"), "{}", alone.stderr);
    let files = "regards/application.properties regards/rs-registry.properties";
    let node = Translation::of_fixture(files);
    node.assert_has(
        "http_addr = '[::]:9032'\nhttp_base_path = '/discovery'\nself_preservation_threshold_percent = 51",
    );
    node.assert_lacks("self_preservation");
    node.assert_has("double_leases = true");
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
    node.assert_has("node_id = 3\nhttp_addr = '[::]:7000'\nhttp_base_path = '/registry'");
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
            ("UTF-16BE with BOM", marked.encode_utf16().flat_map(u16::to_be_bytes).collect()),
            ("ISO-8859-1", windows.chars().map(|c| u8::try_from(c).expect("Latin-1")).collect()),
            ("CR", text.replace('\n', "\r").into_bytes()),
        ] {
            assert_eq!(String::from_utf8_lossy(&run_on(name, &bytes).stdout), expected.text, "{encoding}");
        }
        assert_eq!(Translation::new(run_on("config.txt", text.as_bytes())).settings, expected.settings);
    }
}

#[test]
fn legacy_encoding_is_an_error_only_in_a_value_that_is_used() {
    let output = run_on("application.properties", b"# K\xf6ln\ninfo.city=K\xf6ln\nserver.port=8761\n");
    assert!(
        output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("UTF-8"),
        "{output:?}"
    );
    let output = run_on("application.properties", b"server.servlet.context-path=/k\xf6ln\n");
    let message = "context-path was not carried over: the value is not valid UTF-8; save the file as UTF-8";
    assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
}

#[test]
fn a_server_is_recognized_in_its_own_service_urls() {
    for (hostname, urls, expected) in [
        (
            "eureka-1",
            "http://eureka-0.svc:8761/eureka,http://eureka-1.svc:8761/eureka,http://eureka-2.svc:8761/eureka",
            "node_id = 2\npeer_addr = 'eureka-1.svc:9761'",
        ),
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
    Translation::of_yaml(&peer_yaml("localhost", &["discovery"], "")).assert_standalone();
}

#[test]
fn only_the_zones_of_the_region_are_peers() {
    let node = Translation::of_yaml(
        "eureka:\n  instance.hostname: a\n  client:\n    region: eu\n    availability-zones.eu: z1, z2\n    service-url:\n      \
         z1: http://b/eureka\n      z2: http://c/eureka\n      z3: http://d/eureka\n",
    );
    node.assert_has("initial_cluster = '1=a:9761,2=b:9761,3=c:9761'\nhttp_addr = '[::]:8080'");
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
    assert_eq!(node.unused_keys().len(), 10, "{}", node.text);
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

/// A server on port 8761 that lists `hosts` on the same port.
fn peer_yaml(hostname: &str, hosts: &[&str], extra: &str) -> String {
    let urls: Vec<String> = hosts.iter().map(|host| format!("http://{host}:8761/eureka/")).collect();
    format!(
        "server.port: 8761\neureka.instance.hostname: {hostname}\neureka.client.service-url.defaultZone: {}\n{extra}",
        urls.join(",")
    )
}

const IPS: [&str; 3] = ["192.0.2.10", "192.0.2.11", "192.0.2.12"];

#[test]
fn a_server_listed_by_ip_address_is_counted_once() {
    for identity in [
        "eureka.instance.ip-address: 192.0.2.11",
        "eureka.server.my-url: http://u:hunter2@192.0.2.11:8761/eureka/",
        "server.address: 192.0.2.11",
    ] {
        for listed in [&IPS[..], &[IPS[0], IPS[2]]] {
            let node = Translation::of_yaml(&peer_yaml("registry-b", listed, identity));
            node.assert_has(
                "node_id = 2\ninitial_cluster = '1=192.0.2.10:9761,2=192.0.2.11:9761,3=192.0.2.12:9761'",
            );
            assert!(!node.stderr.contains("hostname"), "{}", node.stderr);
        }
    }
    let respelled = peer_yaml("'fd00::2'", &["[fd00::1]", "[FD00:0::2]", "[fd00::3]"], "");
    Translation::of_yaml(&respelled)
        .assert_has("node_id = 2\ninitial_cluster = '1=[fd00::1]:9761,2=[fd00::2]:9761,3=[fd00::3]:9761'");
}

#[test]
fn a_server_that_cannot_be_identified_gets_no_node_id() {
    for (hostname, listed) in
        [("registry-a", &IPS[..2]), ("registry-a", &IPS[..1]), (IPS[0], &["a", "b", "c"]), ("0.0.0.0", &IPS)]
    {
        let yaml = peer_yaml(hostname, listed, "");
        let node = Translation::of_yaml(&yaml);
        node.assert_lacks("node_id");
        node.assert_reports("set EUREKA_SERVER_MY_URL");
        assert!(!node.settings["initial_cluster"].to_string().contains(hostname), "{}", node.text);
        let identified = Translation::with_options(&yaml, "--node-id 1");
        if listed.len() == 1 {
            identified.assert_standalone();
        } else {
            identified.assert_has("node_id = 1");
        }

        let side_by_side = Translation::with_options(&yaml, "--nodes x,y,z");
        side_by_side.assert_reports("if it is missing below");
        assert_eq!(side_by_side.settings["eureka_peer"].as_array().map(Vec::len), Some(listed.len()));
    }
    let other_port = "server.port: 8761\neureka: {instance.hostname: a, client.service-url.defaultZone: 'http://192.0.2.11:8762'}";
    Translation::of_yaml(other_port).assert_reports("mix names and IP addresses");
}

#[test]
fn authentication_that_cannot_be_translated_does_not_become_an_open_node() {
    for key in [
        "spring.security.oauth2.client.provider.sso.issuer-uri",
        "spring.security.oauth2.resourceserver.jwt.audiences",
        "spring.security.user.roles",
        "keycloak.realm",
        "registry.login.password",
        "eureka.password",
        "app.security.users",
    ] {
        let node = Translation::of_yaml(&peer_yaml("a", &["b", "c"], &format!("{key}: hunter2")));
        node.assert_has(
            "auth_file = '/etc/rs-registry/auth.toml'\npeer_tls_ca_file = '/etc/rs-registry/ca.pem'",
        );
        node.assert_reports(&format!("authentication that cannot be translated ({key})"));
    }
    for line in
        ["spring.datasource.password: hunter2", "app.db.password: hunter2", "app.security.enabled: false"]
    {
        let node = Translation::of_yaml(&format!("server.port: 8761\n{line}"));
        node.assert_lacks("auth_file");
        node.assert_reports("the files do not show whether Java code or a proxy");
    }
}

#[test]
fn insecure_is_written_only_on_request() {
    for (security, missing) in [("", "TLS or authentication"), (USER, "TLS"), (SSL, "authentication")] {
        for peers in [&["a"][..], &["b", "c"]] {
            let yaml = peer_yaml("a", peers, security);
            let node = Translation::of_yaml(&yaml);
            node.assert_lacks("insecure");
            node.assert_reports(&format!("will not start without {missing},"));
            node.assert_reports(NEEDS_SECURITY);

            let allowed = Translation::with_options(&yaml, "--insecure");
            assert!(!allowed.stderr.contains(NEEDS_SECURITY), "{}", allowed.stderr);
            let mut expected = node.settings;
            expected.insert("insecure".to_owned(), true.into());
            assert_eq!(allowed.settings, expected);
        }
    }
    for protected in [format!("{SSL}{USER}"), "server.address: 127.0.0.1".to_owned()] {
        Translation::with_options(&protected, "--insecure").assert_lacks("insecure");
        let node = Translation::of_yaml(&protected);
        assert!(!node.stderr.contains(NEEDS_SECURITY), "{}", node.stderr);
    }
}

#[test]
fn a_node_with_an_auth_file_has_peer_tls_or_no_cluster_settings() {
    let secured = format!("server.port: 8761\n{SSL}{USER}");
    Translation::of_yaml(&secured).assert_standalone();
    Translation::with_options(&secured, "--nodes a").assert_standalone();

    let loopback = "--nodes 127.0.0.2,127.0.0.3,127.0.0.4";
    Translation::with_options(&secured, loopback).assert_has("peer_tls_ca_file = '/etc/rs-registry/ca.pem'");
    Translation::with_options("server.port: 8761", loopback).assert_lacks("peer_tls_ca_file");

    // Following the advice adds an auth file.
    for (peer, has_peer_port) in [("http://localhost:8762/eureka", true), ("", false)] {
        let yaml = format!("server.port: 8761\neureka.client.service-url.defaultZone: '{peer}'");
        let suggested = suggested_settings(&Translation::of_yaml(&yaml).text);
        assert!(suggested.contains("auth_file"), "{suggested}");
        assert_eq!(suggested.contains("peer_tls_ca_file"), has_peer_port, "{suggested}");
    }
}

const SSL: &str = "server.ssl: {certificate: /tls/a.crt, certificate-private-key: /tls/a.key}\n";
const JWT: &str = "spring.security.oauth2.resourceserver.jwt";
const BOTH_REQUIRED: &str = "required a client certificate in addition to a password or token";

#[test]
fn client_auth_becomes_a_client_ca_and_an_entry_that_admits_no_client() {
    let bundle = "server.ssl.bundle: web\nspring.ssl.bundle.pem.web.truststore.certificate: /tls/ca.crt";
    let exported = "/etc/rs-registry/clients-ca.pem";
    for (mode, trust, ca_file) in [
        ("need", "server.ssl.trust-certificate: 'file:/tls/ca.crt'", "/tls/ca.crt"),
        ("WANT", bundle, "/tls/ca.crt"),
        ("need", "server.ssl.trust-store: /tls/a.jks\nserver.ssl.trust-store-password: hunter2", exported),
        ("need", "server.ssl.bundle: web\nserver.ssl.trust-certificate: /tls/ignored.crt", exported),
        ("${UNSET}", "", exported),
    ] {
        let node = Translation::of_yaml(&format!("{SSL}server.ssl.client-auth: {mode}\n{trust}"));
        node.assert_has(&format!(
            "tls_client_ca_file = '{ca_file}'\nauth_file = '/etc/rs-registry/auth.toml'"
        ));
        node.assert_lacks("insecure");
        node.assert_reports("decide which client certificates get access");
        assert_eq!(node.auth_file(), "[[certificate]]\nmatch = \"CLIENT_NAME\"\nrole = \"write\"");
        assert_eq!(node.stderr.contains("export the CA"), ca_file == exported, "{}", node.stderr);
        assert_eq!(node.stderr.contains("client-auth is `want`"), mode == "WANT", "{}", node.stderr);
        assert!(!node.stderr.contains(BOTH_REQUIRED), "{}", node.stderr);
    }
    // The key store may come from a config server.
    Translation::of_yaml("server.ssl.client-auth: need")
        .assert_has(&format!("tls_client_ca_file = '{exported}'"));
    for off in ["server.ssl.client-auth: none", "server.ssl.client-auth: need\nserver.ssl.enabled: false"] {
        Translation::of_yaml(&format!("{SSL}{off}")).assert_lacks("tls_client_ca_file");
    }
    for other in
        ["spring.security.user.password: hunter2".to_owned(), format!("{JWT}.issuer-uri: https://sso")]
    {
        Translation::of_yaml(&format!("{SSL}server.ssl.client-auth: need\n{other}"))
            .assert_reports(BOTH_REQUIRED);
    }
}

#[test]
fn a_jwt_resource_server_becomes_an_issuer_that_admits_no_client() {
    let translate = |keys: &str| Translation::of_yaml(&format!("{SSL}{JWT}: {{{keys}}}"));
    let node = translate(
        "issuer-uri: 'https://sso.example/main/', audiences: [registry, 'api://eureka'], \
         principal-claim-name: email, authorities-claim-name: groups, public-key-location: /ignored.pem",
    );
    node.assert_has("auth_file = '/etc/rs-registry/auth.toml'");
    node.assert_reports("decide which tokens get access");
    assert!(!node.stderr.contains("cannot be translated"), "{}", node.stderr);
    let expected = "[[issuer]]\nurl = 'https://sso.example/main/'\naudience = ['registry', 'api://eureka']\n\
                    name_claim = 'email'\n[[issuer.grant]]\nclaim = 'groups'\nvalue = 'CLAIM_VALUE'\nrole = 'write'";
    assert_eq!(node.auth_file(), expected.replace('\'', "\""));

    for (keys, todo, has_keys_file) in [
        ("issuer-uri: 'https://sso'", "replace AUDIENCE", false),
        ("issuer-uri: 'https://sso', audiences: '${UNSET}'", "replace AUDIENCE", false),
        ("issuer-uri: 'https://u:hunter2@sso'", "replace ISSUER_URL", false),
        ("issuer-uri: 'https://sso', jws-algorithms: ES256", "every asymmetric algorithm", false),
        ("issuer-uri: 'http://sso:8080'", "only over HTTPS", true),
        ("jwk-set-uri: 'https://sso/keys?key=hunter2'", "is not your jwk-set-uri", false),
        ("public-key-location: 'classpath:key.pub'", "convert the key in public-key-location", true),
    ] {
        let node = translate(keys);
        node.assert_has("auth_file = '/etc/rs-registry/auth.toml'");
        node.assert_reports(todo);
        assert_eq!(node.auth_file().contains("keys_file"), has_keys_file, "{keys}");
    }
}

#[test]
fn listeners_match_the_addresses_of_the_node() {
    let standalone = |host| peer_yaml("localhost", &[host], "");
    Translation::of_yaml(&standalone("[::1]")).assert_has("http_addr = '[::]:8761'");
    Translation::of_yaml(&standalone("127.0.0.1")).assert_has("http_addr = '[::]:8761'");
    Translation::of_yaml(&peer_yaml("'fd00::1'", &["[fd00::2]", "[fd00::3]"], ""))
        .assert_has("http_addr = '[::]:8761'");
    Translation::with_options(&standalone("a"), "--nodes [fd00::1],[fd00::2],[fd00::3]")
        .assert_has("http_addr = '[::]:8761'\npeer_listen_addr = '[::]:9761'");
    let loopback = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    for (host, id) in loopback.into_iter().zip(1..) {
        Translation::of_yaml(&peer_yaml(host, &loopback, "")).assert_has(&format!(
            "node_id = {id}\nhttp_addr = '{host}:8761'\npeer_listen_addr = '{host}:9761'\n\
             data_dir = '/var/lib/rs-registry/node{id}'"
        ));
    }
    Translation::of_yaml(
        "server.port: 8761\neureka.client.service-url.defaultZone: http://localhost:8762/eureka",
    )
    .assert_has("initial_cluster = '1=localhost:9761,2=localhost:9762,3=localhost:9763'");
    Translation::with_options(&standalone("a"), "--nodes localhost,b,c")
        .assert_reports("replace localhost with an address that every node can reach");
    Translation::with_options(&standalone("localhost"), "--nodes 127.0.0.2")
        .assert_reports("Eureka holds port 8761");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs loopback addresses other than 127.0.0.1")]
fn nodes_on_loopback_addresses_form_a_cluster() {
    let dir = TestDir::temporary();
    let addrs = [2, 3, 4].map(|host| free_addr_at(Ipv4Addr::new(127, 0, 65, host)));
    let nodes = addrs.map(|addr| addr.to_string()).join(",");
    let raft_ports = addrs.map(|_| free_addr_at(Ipv4Addr::LOCALHOST).port());
    let processes = [1, 2, 3].map(|id| {
        let node = Translation::with_options("server.port: 8761", &format!("--nodes {nodes} --node-id {id}"));
        node.assert_lacks("insecure");
        // There is no Eureka server, and concurrent runs must not share ports or directories.
        let text = node.text.split("[[eureka_peer]]").next().expect("settings");
        let mut text = text.replace("/var/lib/rs-registry", &dir.path().display().to_string());
        for (default, port) in (9761..).zip(raft_ports) {
            text = text.replace(&format!(":{default}"), &format!(":{port}"));
        }
        let file = dir.path().join(format!("{id}.toml"));
        fs::write(&file, text).expect("a written file");
        let mut command = Command::new(&*SERVER);
        command.args(["serve", "--config"]).arg(&file);
        ServerProcess::spawn(&mut command, addrs[id - 1], file.with_extension("log"))
    });
    for (server, addr) in { processes }.iter_mut().zip(addrs) {
        server.process.wait_ready(addr, "/readyz", Duration::from_secs(60)).expect("a ready node");
    }
}

#[test]
fn unrelated_keys_are_summarized_in_one_line() {
    let node = Translation::of_yaml(
        "server.port: 8761\nspring.jpa: {show-sql: true, open-in-view: false}\nlogging.level.root: INFO\n\
         management.info.git.mode: full\neureka.dashboard.path: /ui",
    );
    let expected = "# Not carried over:\n# eureka.dashboard.path: the dashboard is always served at /\n\
                    # logging.*, management.*, spring.jpa.*: 4 keys unrelated to Eureka\n";
    assert!(node.text.ends_with(expected), "{}", node.text);
}

#[test]
fn private_networks_are_probed_only_with_authentication() {
    let open = Translation::of_yaml("server.port: 8761");
    open.assert_lacks("probe_networks");
    let secured = Translation::of_yaml(&format!("server.port: 8761\n{USER}"));
    secured.assert_has("probe_networks = ['private']");
}

#[test]
fn keys_that_move_an_endpoint_are_reported() {
    let node = Translation::of_yaml(
        "server.port: 8761\nmanagement.server.port: 9001\n\
         management.endpoints.web: {base-path: /admin, path-mapping.health: alive}",
    );
    let expected = [
        "management.endpoints.web.base-path",
        "management.endpoints.web.path-mapping.health",
        "management.server.port",
    ];
    assert_eq!(node.unused_keys(), expected);
    assert!(
        node.stderr.contains("management.server.port: nodes have no management listener"),
        "{}",
        node.stderr
    );
}

#[test]
fn the_migration_steps_have_the_addresses_of_the_servers() {
    let yaml = "server: {port: 8761, servlet.context-path: /r}\neureka.instance.hostname: old\n";
    let in_place = Translation::of_yaml(yaml);
    in_place
        .assert_reports("curl -f -H 'Accept: application/json' -o apps.json \"http://old:8761/r/eureka/apps?regions=uncached-$(date +%s)\"\n");
    in_place.assert_reports("rs-registry serve --config node.toml --initial-registry apps.json\n");
    Translation::of_yaml(&format!("{yaml}spring.security.user: {{name: ops, password: hunter2}}"))
        .assert_reports("-o apps.json --user ops \"http://old:8761/r/eureka/apps?regions=");

    let side_by_side = Translation::with_options(yaml, "--nodes a");
    side_by_side
        .assert_reports("rs-registry import --follow --from http://old:8761/r/eureka --to http://a:8761/r\n");
    assert!(!side_by_side.text.contains("initial-registry"), "{}", side_by_side.text);
}

#[test]
fn the_suggested_tls_settings_are_those_of_the_installation_guide() {
    let node = Translation::of_yaml(&peer_yaml("a", &["b", "c"], ""));
    assert!(node.text.contains("`rs-registry init a b c`"), "{}", node.text);
    let template = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/systemd/node.toml"))
        .expect("a template");
    let expected: Vec<&str> = template.lines().filter(|line| line.contains("_file = ")).collect();
    let suggested = node.text.lines().filter_map(|line| line.strip_prefix("#   "));
    assert_eq!(Vec::from_iter(suggested.filter(|line| line.contains("_file = "))), expected);
}
