//! A node without cluster settings: its defaults, the errors of `config check`, and growing it into a cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, thread};

use rs_registry_testkit::test_ca::{CertFiles, TestCa};
use rs_registry_testkit::{
    Document, Request, SERVER, ServerProcess, StopOnDrop, TestDir, applications, free_addr, run, run_err,
    run_ok, until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

/// Runs `serve` in `dir`, with these `RS_REGISTRY_*` variables and no inherited ones.
fn serve(dir: &Path, variables: &[(&str, String)]) -> ServerProcess {
    fs::create_dir_all(dir).expect("create directory");
    let mut command = Command::new(&*SERVER);
    command.arg("serve").current_dir(dir).env_clear();
    command.envs(variables.iter().map(|(name, value)| (format!("RS_REGISTRY_{name}"), value)));
    let (_, http) = variables.iter().find(|(name, _)| name.ends_with("HTTP_ADDR")).expect("an address");
    ServerProcess::spawn(&mut command, http.parse().expect("a socket address"), dir.join("log"))
}

fn serve_with_defaults(dir: &Path, http: SocketAddr) -> ServerProcess {
    serve(dir, &[("HTTP_ADDR", http.to_string())])
}

fn wait_ready(node: &mut ServerProcess, http: SocketAddr) {
    node.process.wait_ready(http, "/readyz", Duration::from_secs(60)).expect("node is ready");
}

/// Waits for the process to exit with `code`, and returns its log.
fn wait_exit(mut node: ServerProcess, code: i32) -> String {
    let status =
        until("the node exits", || node.process.child.try_wait().expect("poll").ok_or("running".to_owned()));
    assert_eq!(status.code(), Some(code));
    fs::read_to_string(&node.process.log_file).expect("read log")
}

#[test]
fn default_node_persists_its_registry_and_logs_where() {
    let dir = TestDir::temporary();
    let http = free_addr();
    let mut node = serve_with_defaults(dir.path(), http);
    wait_ready(&mut node, http);
    let instance = Document::new("ORDERS", "orders-1");
    assert_eq!(instance.register().expect(http).status, 204);
    let data_dir = dir.path().canonicalize().unwrap().join("rs-registry-data");
    until("the locations are logged", || {
        let log = fs::read_to_string(&node.process.log_file).unwrap();
        let parts = [data_dir.display().to_string(), format!("http://{http}/")];
        log.lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(()).ok_or(log)
    });

    drop(node);
    let http = free_addr();
    let mut node = serve_with_defaults(dir.path(), http);
    wait_ready(&mut node, http);
    assert_eq!(instance.renew().expect(http).status, 200);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn default_node_listens_only_for_clients_and_adds_no_member() {
    let dir = TestDir::temporary();
    let http = free_addr();
    let mut node = serve_with_defaults(dir.path(), http);
    wait_ready(&mut node, http);
    assert_eq!(listening_ports(node.process.child.id()), [http.port()]);
    let error = run_err(&["cluster", "add-learner", "2=127.0.0.1:1", &format!("--urls=http://{http}")]);
    assert!(error.contains("no cluster settings"), "{error}");
}

fn listening_ports(pid: u32) -> Vec<u16> {
    const LISTEN: &str = "0A";
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let targets: Vec<_> = descriptors.filter_map(|entry| fs::read_link(entry.unwrap().path()).ok()).collect();
    let mut ports = Vec::new();
    for line in fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap().lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if fields[3] == LISTEN && targets.contains(&format!("socket:[{}]", fields[9]).into()) {
            let (_, port) = fields[1].split_once(':').unwrap();
            ports.push(u16::from_str_radix(port, 16).unwrap());
        }
    }
    ports
}

#[test]
fn default_node_is_restored_without_settings() {
    let dir = TestDir::temporary();
    let http = free_addr();
    let mut node = serve_with_defaults(&dir.path().join("old"), http);
    wait_ready(&mut node, http);
    let instance = Document::new("ORDERS", "orders-1").lease_secs(600);
    assert_eq!(instance.register().expect(http).status, 204);
    let backup = dir.path().join("registry.backup").display().to_string();
    run_ok(&["backup", "--out", &backup, &format!("--urls=http://{http}")]);
    drop(node);

    let mut restore = Command::new(&*SERVER);
    restore.args(["restore", "--in", &backup, "--same-name"]).current_dir(dir.path()).env_clear();
    let output = restore.output().expect("run restore");
    assert!(output.status.success(), "{output:?}");
    let mut node = serve_with_defaults(dir.path(), http);
    wait_ready(&mut node, http);
    assert_eq!(instance.renew().expect(http).status, 200);
}

#[test]
fn partly_configured_member_does_not_bootstrap() {
    let dir = TestDir::temporary();
    let log =
        wait_exit(serve(dir.path(), &[("NODE_ID", "2".into()), ("HTTP_ADDR", free_addr().to_string())]), 1);
    for key in ["data_dir", "peer_addr", "initial_cluster"] {
        assert!(log.contains(&format!("{key} is not set")), "{log}");
    }
    assert!(!dir.path().join("rs-registry-data").exists());
}

#[test]
fn public_default_node_names_the_variable_and_tls() {
    let dir = TestDir::temporary();
    let http = format!("0.0.0.0:{}", free_addr().port());
    let log = wait_exit(serve(dir.path(), &[("DEFAULT_HTTP_ADDR", http)]), 1);
    assert!(log.contains("RS_REGISTRY_INSECURE=true") && log.contains("tls_cert_file"), "{log}");
}

#[test]
fn config_check_rejects_placeholders_and_unprotected_listeners() {
    let dir = TestDir::temporary();
    let (http, peer) = (free_addr(), free_addr());
    let (port, peer_port) = (http.port(), peer.port());
    let member = format!("--node-id=1 --peer-addr={peer} --initial-cluster=1={peer}");
    for (settings, expected) in [
        (format!("--http-addr={http} {member},3=third-node.invalid:9761"), &["third-node.invalid"][..]),
        (format!("--http-addr={http} --eureka-peer=http://u:p@eureka.invalid/eureka"), &["eureka.invalid"]),
        (format!("--http-addr=0.0.0.0:{port}"), &["tls_cert_file", "RS_REGISTRY_INSECURE=true"]),
        (
            format!("--http-addr=0.0.0.0:{port} {member} --peer-listen-addr=0.0.0.0:{peer_port}"),
            &["auth_file", "peer_tls_ca_file"],
        ),
        (
            format!("--http-addr={http} {member} --auth-file=auth.toml"),
            &["regardless of auth_file", "insecure"],
        ),
    ] {
        for mode in ["", "--settings-only"] {
            let line = format!("config check --data-dir={} {settings} {mode}", dir.path().display());
            let error = run_err(&line.split_whitespace().collect::<Vec<_>>());
            assert!(expected.iter().all(|part| error.contains(part)), "{line}: {error}");
        }
    }
    run_ok(&["config", "check", "--settings-only", "--http-addr=0.0.0.0:8761", "--insecure"]);
}

#[test]
fn config_check_hides_the_password_in_initial_registry() {
    let dir = TestDir::temporary();
    let file = dir.path().join("node.toml");
    for value in [
        "'http://u:hunter2@eureka:8761/eureka'",
        "'u:hunter2@eureka:8761/eureka'",
        "'http://eureka/eureka?token=hunter2'",
        "['u:hunter2@eureka']",
        "{ url = 'http://u:hunter2@eureka' }",
    ] {
        fs::write(&file, format!("initial_registry = {value}")).unwrap();
        let output = run(&["config", "check", "--settings-only", "--config", file.to_str().unwrap()]);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("(hidden)") && !text.contains("hunter2"), "{text}");
    }
}

/// Follows "Grow a single node into three" in docs/operate/membership.md.
#[test]
fn default_node_grows_into_three_under_heartbeats() {
    const INSTANCES: usize = 10;
    let dir = TestDir::temporary();
    let http = free_addr();
    let https = [http, free_addr(), free_addr()];
    let listeners = [free_addr(), free_addr(), free_addr()];
    let peers = listeners.map(|addr| format!("localhost:{}", addr.port()));
    let node_dir = |id: usize| dir.path().join(id.to_string());
    let start_member = |id: usize| {
        let variables = [
            ("NODE_ID", id.to_string()),
            ("PEER_ADDR", peers[id - 1].clone()),
            ("PEER_LISTEN_ADDR", listeners[id - 1].to_string()),
            ("HTTP_ADDR", https[id - 1].to_string()),
            ("DATA_DIR", "rs-registry-data".to_owned()),
            ("INITIAL_CLUSTER", format!("1={},2={},3={}", peers[0], peers[1], peers[2])),
            ("AUTO_JOIN", "true".to_owned()),
            // Leaves the new membership only in the log when node 1 is killed.
            ("STATE_FLUSH_INTERVAL_MS", "60s".to_owned()),
        ];
        serve(&node_dir(id), &variables)
    };
    let urls = format!("--urls=http://{http}");
    let cluster = |arguments: &[&str]| run_ok(&[&["cluster", &urls], arguments].concat());

    let mut single = serve_with_defaults(&node_dir(1), http);
    wait_ready(&mut single, http);
    let instances: Vec<_> = (0..INSTANCES).map(|n| Document::new("ORDERS", &format!("i-{n}"))).collect();
    instances.iter().for_each(|instance| assert_eq!(instance.register().expect(http).status, 204));

    let (stop, renewals, restarting) = (AtomicBool::new(false), AtomicU64::new(0), Mutex::new(()));
    let await_renewals = || {
        let target = renewals.load(Ordering::Relaxed) + INSTANCES as u64;
        until("every instance renews", || {
            (renewals.load(Ordering::Relaxed) >= target).then_some(()).ok_or("too few renewals".to_owned())
        });
    };
    let [first, _second, _third] = thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        // Like the clients of a single node, this one knows one URL and never retries.
        scope.spawn(|| {
            for instance in instances.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
                let guard = restarting.lock().unwrap();
                let response = instance.renew().expect(http);
                drop(guard);
                assert_eq!(response.status, 200, "{}", response.text());
                renewals.fetch_add(1, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(10));
            }
        });
        await_renewals();
        // No process can respond while the only node restarts, so heartbeats pause for this step alone.
        let guard = restarting.lock().unwrap();
        kill_process(Pid::from_child(&single.process.child), Signal::TERM).unwrap();
        wait_exit(single, 0);
        let mut nodes = [1, 2, 3].map(start_member);
        wait_ready(&mut nodes[0], http);
        drop(guard);
        cluster(&["wait-healthy", "--member=2", "--member=3"]);
        cluster(&["promote", "2"]);
        cluster(&["promote", "3"]);
        await_renewals();
        nodes
    });
    until("node 3 knows the new members and the new address of node 1", || {
        let status = Request::get("/api/cluster").expect(https[2]).value();
        let is_grown = status["voters"] == json!([1, 2, 3]) && status["nodes"]["1"]["peer_addr"] == peers[0];
        is_grown.then_some(()).ok_or(status.to_string())
    });

    let status = Request::get("/api/cluster").expect(http).text();
    assert!(!status.contains("duplicate node ID"), "node 1 counted its own probe: {status}");

    drop(first);
    for addr in &https[1..] {
        assert_eq!(instances[0].renew().retry_until(*addr, &[200, 404]).status, 200);
        assert_eq!(applications(*addr)["ORDERS"].len(), INSTANCES);
    }

    let log = wait_exit(serve_with_defaults(&node_dir(1), http), 1);
    assert!(log.contains(&format!("belongs to a cluster with the members 1={},2=", peers[0])), "{log}");
    wait_ready(&mut start_member(1), http);
}

#[test]
fn the_ipv6_wildcard_serves_every_family_of_the_host() {
    let mut cluster = rs_registry_testkit::Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let node = &mut cluster.nodes[0];
    let ipv4 = node.spec.http;
    node.spec.http.set_ip("::".parse().unwrap());
    node.spec.extra_flags.push("--insecure".to_owned());
    node.start();
    node.spec.http = ipv4;
    node.wait_ready();
    Document::new("ORDERS", "o-1").register().expect_eventually(ipv4, 204);
    node.wait_for_log("\"from\":\"127.0.0.1:");
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    assert_eq!(std::net::TcpStream::connect(("::1", ipv4.port())).is_ok(), has_ipv6);
}

/// Runs `health` in `dir` with only these variables, and returns its stderr if it fails.
fn health(dir: &Path, flags: &[&str], variables: &[(&str, &str)]) -> Result<(), String> {
    let mut command = Command::new(&*SERVER);
    command.arg("health").args(flags).current_dir(dir).env_clear().envs(variables.iter().copied());
    let output = command.output().expect("run health");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn health_uses_the_variables_of_the_node_unless_it_has_urls() {
    let dir = TestDir::temporary();
    let http = free_addr();
    let mut node = serve_with_defaults(dir.path(), http);
    wait_ready(&mut node, http);
    let addr = http.to_string();
    let setting = ("RS_REGISTRY_HTTP_ADDR", addr.as_str());
    assert_eq!(health(dir.path(), &[], &[setting]), Ok(()));

    let unused_url = format!("http://{}", free_addr());
    assert!(health(dir.path(), &["--urls", &unused_url], &[setting]).is_err());
    assert!(health(dir.path(), &[], &[setting, ("RS_REGISTRY_URLS", unused_url.as_str())]).is_err());
    drop(node);
    assert!(health(dir.path(), &[], &[setting]).unwrap_err().contains(&addr));
}

#[test]
fn health_reads_a_config_file_with_tls_and_a_base_path() {
    let dir = TestDir::temporary();
    let http = free_addr();
    let files = CertFiles::issue(&TestCa::new(), dir.path(), "node");
    let config = format!(
        "http_addr = '{http}'\nhttp_base_path = '/registry'\ntls_cert_file = '{}'\ntls_key_file = '{}'\n",
        files.cert.display(),
        files.key.display()
    );
    fs::write(dir.path().join("node.toml"), config).unwrap();
    let node = serve(dir.path(), &[("CONFIG", "node.toml".to_owned()), ("HTTP_ADDR", http.to_string())]);
    until("the node is ready", || health(dir.path(), &[], &[("RS_REGISTRY_CONFIG", "node.toml")]));

    let url = format!("https://{http}");
    let urls = [("RS_REGISTRY_URLS", url.as_str())];
    assert!(health(dir.path(), &[], &urls).is_err(), "a URL's certificate must be verified");
    assert_eq!(health(dir.path(), &["--config", "node.toml"], &urls), Ok(()));
    assert!(health(dir.path(), &["--config", "missing.toml"], &[]).unwrap_err().contains("missing.toml"));
    // Dropping a running node would check its liveness without TLS.
    kill_process(Pid::from_child(&node.process.child), Signal::TERM).expect("send signal");
    wait_exit(node, 0);
}
