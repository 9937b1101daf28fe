//! The CLI with client certificates and JWTs, and its diagnosis of credentials that a node does not accept.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use rs_registry_testkit::test_ca::{CertFiles, IssuedCert, TestCa, tls_client_config};
use rs_registry_testkit::test_issuer::TestIssuer;
use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Document, Request, SERVER, TestDir, free_addr, until};
use serde_json::{Value, json};

use crate::import::fake::{FakeImportServer, instance, raw_response};
use crate::run::{CONTROL_FILE_ENV, service};

/// A node that accepts passwords, client certificates and JWTs. Commands run in `dir`, so file names are relative.
struct Fixture {
    cluster: Cluster,
    client_ca: TestCa,
    issuer: TestIssuer,
    /// A second issuer, whose keys the node cannot fetch.
    failing_provider: FakeImportServer,
    dir: TestDir,
}

impl Fixture {
    fn start() -> Self {
        let dir = TestDir::temporary();
        let (ca, client_ca, issuer) = (TestCa::new(), TestCa::new(), TestIssuer::new("https://sso.example"));
        let failing_provider = FakeImportServer::start(|_| raw_response(503, "", ""));
        let path = |name: &str| dir.path().join(name);
        fs::write(path("ca.pem"), ca.pem()).expect("write CA");
        fs::write(path("clients-ca.pem"), client_ca.pem()).expect("write CA");
        write_auth_file(&path("auth.toml"), PASSWORD);
        let identities = format!(
            "[[certificate]]\nmatch = 'ops.example'\nrole = 'admin'\n\
             [[certificate]]\nmatch = 'orders.example'\nrole = 'write'\napplications = ['ORDERS']\n\
             {}[[issuer]]\nurl = '{}'\naudience = 'rs-registry'\n\
             [[issuer.grant]]\nclaim = 'sub'\nvalue = '*'\nrole = 'read'\n",
            issuer.auth_entry(dir.path()),
            failing_provider.url(),
        );
        let users = fs::read_to_string(path("auth.toml")).expect("read auth file");
        fs::write(path("auth.toml"), users + &identities).expect("write auth file");
        let files = CertFiles::issue(&ca, dir.path(), "node");
        let cluster = Cluster::start_prepared(1, |specs| {
            specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
            specs[0].extra_flags.push(format!("--tls-client-ca-file={}", path("clients-ca.pem").display()));
            specs[0].credentials.tls = Some(tls_client_config(&ca));
            enable_auth(&mut specs[0], &path("auth.toml"));
        });
        Self { cluster, client_ca, issuer, failing_provider, dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, contents: &str) {
        fs::write(self.path(name), contents).expect("write file");
    }

    fn write_certificate(&self, issued: &IssuedCert) {
        self.write("client.pem", &issued.cert);
        self.write("client.key", &issued.key);
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&*SERVER);
        command
            .current_dir(self.dir.path())
            .args(line.split_whitespace())
            .env("RS_REGISTRY_CA_FILE", "ca.pem");
        command.env("RS_REGISTRY_URLS", format!("https://{}", self.cluster.addrs()[0]));
        command
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        let output = self.command(line).output().expect("run command");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    #[track_caller]
    fn fails(&self, line: &str, expected: &[&str]) -> String {
        let output = self.command(line).output().expect("run command");
        let stderr = String::from_utf8(output.stderr).expect("UTF-8");
        assert_eq!(output.status.code(), Some(1), "{line}: {stderr}");
        assert!(
            expected.iter().all(|part| stderr.contains(part)),
            "{line}: expected {expected:?}, got {stderr}"
        );
        stderr
    }

    fn spawn_run(&self, options: &str) -> RunChild {
        self.write("control", "200 OK");
        let mut run =
            self.command(&format!("run --app orders --id i-1 --port {} {options} --", free_addr().port()));
        run.args(service()).env(CONTROL_FILE_ENV, "control").stdin(Stdio::null()).stdout(Stdio::null());
        run.stderr(File::create(self.path("run.log")).expect("create log"));
        RunChild(run.spawn().expect("spawn run"))
    }

    fn wait_for_run_log(&self, text: &str) {
        until(&format!("run logs: {text}"), || {
            let log = fs::read_to_string(self.path("run.log")).expect("read log");
            if log.contains(text) { Ok(()) } else { Err(log) }
        });
    }

    fn assert_registered(&self, path: &str) {
        let spec = &self.cluster.nodes[0].spec;
        Request::get(path).with(&spec.credentials).expect_eventually(spec.http, 200);
    }
}

struct RunChild(Child);

impl Drop for RunChild {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

const CERTIFICATE: &str = "--cert-file client.pem --key-file client.key";

#[test]
fn every_command_authenticates_with_a_client_certificate_and_explains_a_rejection() {
    let fixture = Fixture::start();
    let spec = &fixture.cluster.nodes[0].spec;
    let source = FakeImportServer::with_instances(vec![instance("IMPORTED", "i", 90)]);
    let import = format!("import --from {}", source.url());
    for command in [
        "whoami",
        "get",
        "cluster status",
        "put-status DEMO demo-1 up",
        "drain DEMO demo-1 --force --settle 0s",
        "delete DEMO demo-1",
        "backup --force --out backup",
        &import,
    ] {
        Document::new("DEMO", "demo-1").register().with(&spec.credentials).expect(spec.http);
        let line = format!("{command} {CERTIFICATE}");
        fixture.write_certificate(&TestCa::new().issue("ops.example"));
        fixture.fails(&line, &["the client certificate was rejected ("]);
        fixture.write_certificate(&fixture.client_ca.issue("ops.example"));
        fixture.succeeds(&line);
        fixture.fails(command, &["no credentials; pass a token"]);
    }
    fixture.assert_registered("/eureka/apps/IMPORTED/i");
}

#[test]
fn whoami_shows_the_identity_of_each_credential() {
    let fixture = Fixture::start();
    let expiry = SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    fixture.write_certificate(&fixture.client_ca.issue_until("orders.example", expiry));
    let mut command = fixture.command("whoami --key-file client.key");
    let output = command.env("RS_REGISTRY_CERT_FILE", "client.pem").output().expect("run whoami");
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "Name:          orders.example\nSource:        certificate\nRole:          write\n\
         Applications:  ORDERS\nExpires:       2100-01-01T00:00:00Z\n"
    );

    let largest = fixture.issuer.token(json!({"padding": "x".repeat(8_700)}));
    assert!((11 * 1024..=12 * 1024).contains(&largest.len()), "{}", largest.len());
    for (token, name, source) in
        [(largest, "ann@example.org", "jwt"), (format!("ci.{PASSWORD}"), "ci", "token")]
    {
        fixture.write("token", &format!("{token}\n"));
        let json = fixture.succeeds(&format!("whoami --json --token-file token {CERTIFICATE}"));
        let identity: Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!([&identity["name"], &identity["source"], &identity["role"]], [name, source, "write"]);
    }
}

#[test]
fn each_problem_with_a_token_has_its_own_advice() {
    let fixture = Fixture::start();
    let valid = fixture.issuer.token(json!({}));
    fixture.fails("whoami --token-file absent", &["cannot read absent"]);
    for (token, expected) in [
        (String::new(), &["it is empty"][..]),
        ("opaque-hunter2".to_owned(), &["the token is malformed"]),
        (format!("Bearer {valid}"), &["the token is malformed"]),
        (format!("{valid}\n{valid}"), &["the token is malformed", "line breaks"]),
        (fixture.issuer.token(json!({"padding": "x".repeat(13_000)})), &["limit of 15 KiB"]),
        ("ci.hunter2".to_owned(), &["the token was rejected"]),
        (fixture.issuer.token(json!({"exp": 1_000_000_000})), &["the JWT was rejected (", "expired"]),
        (fixture.issuer.token(json!({"aud": "other"})), &["the JWT was rejected (", "audience"]),
        (
            fixture.issuer.token(json!({"groups": "strangers"})),
            &["valid but has no permissions", "[[issuer.grant]]"],
        ),
        (
            fixture.issuer.token(json!({"iss": fixture.failing_provider.url()})),
            &["cannot verify the credentials now"],
        ),
    ] {
        fixture.write("token", &format!("{token}\n"));
        for command in ["whoami", "drain DEMO demo-1", "backup --out backup"] {
            let stderr = fixture.fails(&format!("{command} --token-file token"), expected);
            assert!(!stderr.contains("hunter2") && !stderr.contains("eyJ"), "{stderr}");
        }
    }
}

#[test]
fn each_problem_with_a_certificate_has_its_own_advice() {
    let fixture = Fixture::start();
    let (ca, whoami) = (&fixture.client_ca, format!("whoami {CERTIFICATE}"));
    fixture.fails("whoami --cert-file client.pem", &["pass both --cert-file and --key-file"]);
    fixture.fails(&whoami, &["cannot load the client certificate: cannot read client.pem"]);
    let yesterday = SystemTime::now() - Duration::from_secs(24 * 3600);
    for (issued, expected) in [
        (IssuedCert { cert: String::new(), ..ca.issue("ops.example") }, &["client.pem", "it is empty"][..]),
        (IssuedCert { key: ca.issue("other").key, ..ca.issue("ops.example") }, &["do not match"]),
        (ca.issue_until("ops.example", yesterday), &["the client certificate was rejected (", "expired"]),
        (ca.issue("stranger.example"), &["valid but has no permissions", "[[certificate]]"]),
    ] {
        fixture.write_certificate(&issued);
        fixture.fails(&whoami, expected);
    }
}

#[test]
fn whoami_reports_a_server_that_is_not_a_node() {
    let other = FakeImportServer::start(|_| raw_response(404, "", ""));
    let output = rs_registry_testkit::run_err(&["whoami", "--urls", &other.url()]);
    assert!(output.contains("returned 404; check that --urls points to a node"), "{output}");
}

#[test]
fn run_reloads_its_client_certificate() {
    let fixture = Fixture::start();
    fixture.write_certificate(&fixture.client_ca.issue("stranger.example"));
    let _run = fixture.spawn_run(CERTIFICATE);
    fixture.wait_for_run_log("returned 403: the client certificate is valid but has no permissions");
    fixture.write_certificate(&fixture.client_ca.issue("orders.example"));
    fixture.assert_registered("/eureka/apps/ORDERS/i-1");
}

#[test]
fn run_rereads_a_projected_token() {
    let fixture = Fixture::start();
    // The kubelet writes a new directory and renames a symlink over `..data`.
    let project = |version: &str, claims: Value| {
        fs::create_dir(fixture.path(version)).expect("create directory");
        fixture.write(&format!("{version}/token"), &fixture.issuer.token(claims));
        symlink(version, fixture.path("..data_tmp")).expect("create symlink");
        fs::rename(fixture.path("..data_tmp"), fixture.path("..data")).expect("swap symlink");
    };
    project("..1", json!({"exp": 1_000_000_000}));
    symlink("..data/token", fixture.path("token")).expect("create symlink");
    let _run = fixture.spawn_run("--token-file token");
    fixture.wait_for_run_log("returned 401: the JWT was rejected");
    project("..2", json!({}));
    fixture.assert_registered("/eureka/apps/ORDERS/i-1");
}
