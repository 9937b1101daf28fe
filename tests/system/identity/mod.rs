//! Single sign-on and JWT bearer tokens against a real OpenID provider (`oidc-provider`), with headless Chromium.
//!
//! These tests are ignored by default; `tests/system/identity/run.sh` installs both and runs them. Each test runs a script
//! from `browser/`, which hosts the provider and a load balancer, and appends its issuer to the auth file. The
//! script controls the nodes by printing `start` (all nodes), `restart INDEX` or `kill INDEX`, and waits for a line
//! in reply.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use rs_registry_testkit::test_ca::{HOST, TestCa};
use rs_registry_testkit::{ChildProcess, Cluster, TestDir, free_addr, free_addr_at, users};
use serde_json::{Value, json};

/// Browsers treat this as a different site than the dashboard, so `SameSite` applies as it does in production.
const PROVIDER_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const BASE_PATH: &str = "/registry";
/// The election timeouts are long, so that Chromium's CPU-heavy startup does not trigger a leader change.
const NODE_FLAGS: [&str; 6] =
    ["--http-base-path", BASE_PATH, "--election-timeout-min-ms", "3000", "--election-timeout-max-ms", "5000"];

fn run_script(script: &str, node_count: u64) {
    let dir = TestDir::temporary();
    let (auth_file, ca_file, ca) = (dir.path().join("auth.toml"), dir.path().join("ca.pem"), TestCa::new());
    users::write_auth_file(&auth_file, users::PASSWORD);
    fs::write(&ca_file, ca.pem()).expect("write CA certificate");
    let mut cluster = Cluster::configure_in(dir, node_count, |specs| {
        for spec in specs {
            spec.extra_flags = NODE_FLAGS.map(str::to_owned).to_vec();
            users::enable_auth(spec, &auth_file);
        }
    });

    let listener = |host: &str, port: u16| {
        let issued = ca.issue(host);
        json!({"host": host, "port": port, "cert": issued.cert, "key": issued.key})
    };
    let nodes = cluster.nodes.iter().map(|node| json!({"addr": node.spec.http, "log": node.spec.log_file}));
    let params = json!({
        "nodes": nodes.collect::<Value>(),
        "basePath": BASE_PATH,
        "binary": *rs_registry_testkit::SERVER,
        "manual": concat!(
            include_str!("../../../docs/operate/jwt.md"),
            include_str!("../../../docs/operate/single-sign-on.md"),
        ),
        "sparePorts": [free_addr().port(), free_addr().port()],
        "authFile": auth_file,
        "caFile": ca_file,
        "password": users::PASSWORD,
        "provider": listener(&PROVIDER_HOST.to_string(), free_addr_at(PROVIDER_HOST).port()),
        "proxy": listener(HOST, free_addr().port()),
    });

    let work_dir = rs_registry_testkit::repository_root().join("target/identity");
    let log_file = cluster.scratch("script.log");
    let child = Command::new("node")
        .arg(script)
        .current_dir(work_dir)
        .env("PARAMS", params.to_string())
        .env("NODE_EXTRA_CA_CERTS", &ca_file)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(fs::File::create(&log_file).expect("create log file"))
        .spawn()
        .expect("cannot run node; use tests/system/identity/run.sh");
    let mut process = ChildProcess { child, log_file };
    serve_commands(&mut process, &mut cluster);
    let status = process.child.wait().expect("wait for the script");
    assert!(status.success(), "{script}: {status}");
}

/// Executes the script's commands until it exits.
fn serve_commands(process: &mut ChildProcess, cluster: &mut Cluster) {
    let mut replies = process.child.stdin.take().expect("piped stdin");
    let commands = BufReader::new(process.child.stdout.take().expect("piped stdout"));
    let parse_index = |index: &str| index.parse::<usize>().expect("node index");
    for command in commands.lines().map_while(Result::ok) {
        match command.split_once(' ') {
            None if command == "start" => cluster.start_nodes(),
            Some(("restart", index)) => cluster.nodes[parse_index(index)].restart(),
            Some(("kill", index)) => cluster.nodes[parse_index(index)].kill(),
            _ => panic!("unknown command {command:?}"),
        }
        writeln!(replies, "done").expect("reply to the script");
    }
}

#[test]
#[ignore = "needs Chromium and an OpenID provider: tests/system/identity/run.sh"]
fn a_confidential_client_signs_in_through_a_load_balancer() {
    run_script("load_balancer.js", 3);
}

#[test]
#[ignore = "needs Chromium and an OpenID provider: tests/system/identity/run.sh"]
fn sign_in_rejects_invalid_input_and_explains_why() {
    run_script("rejections.js", 1);
}

#[test]
#[ignore = "needs Chromium and an OpenID provider: tests/system/identity/run.sh"]
fn an_expired_session_is_renewed() {
    run_script("renewal.js", 1);
}

#[test]
#[ignore = "needs Chromium and an OpenID provider: tests/system/identity/run.sh"]
fn an_anonymous_viewer_can_sign_in() {
    run_script("anonymous.js", 1);
}

#[test]
#[ignore = "needs an OpenID provider: tests/system/identity/run.sh"]
fn access_tokens_work_across_a_key_rotation() {
    run_script("access_tokens.js", 1);
}

#[test]
#[ignore = "needs Chromium and an OpenID provider: tests/system/identity/run.sh"]
fn tokens_sessions_and_passwords_survive_a_provider_outage() {
    run_script("outage.js", 1);
}

#[test]
#[ignore = "needs Chromium, nginx and an OpenID provider: tests/system/identity/run.sh"]
fn sign_in_and_streams_pass_a_default_nginx() {
    run_script("nginx.js", 3);
}

#[test]
#[ignore = "needs Chromium and Keycloak: tests/system/identity/run.sh"]
fn the_keycloak_recipe_works() {
    run_script("keycloak.js", 1);
}

#[test]
#[ignore = "needs a Kubernetes API server: tests/system/identity/run.sh"]
fn the_kubernetes_recipe_works() {
    run_script("kubernetes.js", 1);
}
