//! The manual's CA rotation, with live clients and one certificate per node for both peers and clients.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::test_ca::tls_client_config_from;
use rs_registry_testkit::{
    ChildProcess, Cluster, Credentials, Document, Request, SERVER, StopOnDrop, TestDir, free_addr, until,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const INIT: &str = "rs-registry init";

/// Runs a line of the manual with `secrets` as its directory, and returns whether it succeeded.
fn run_init(line: &str, secrets: &Path) -> bool {
    let mut command = Command::new(&*SERVER);
    command.args(line.split_whitespace().skip(1)).arg("--out").arg(secrets);
    command.status().expect("run init").success()
}

/// Replaces a file atomically.
fn install(from: &Path, to: &Path) {
    let staged = to.with_extension("new");
    fs::copy(from, &staged).expect("copy file");
    fs::rename(&staged, to).expect("rename file");
}

fn trusting(ca_file: &Path) -> Credentials {
    Credentials { tls: Some(tls_client_config_from(ca_file)), authorization: None }
}

fn wait_for_lines(log_file: &Path, text: &str, count: usize) {
    until(&format!("{} has {text:?} {count} times", log_file.display()), || {
        let log = fs::read_to_string(log_file).unwrap_or_default();
        if log.matches(text).count() >= count { Ok(()) } else { Err(log) }
    });
}

#[test]
#[ignore = "waits for nine reloads"]
fn documented_rotation_fails_no_heartbeat() {
    let manual =
        fs::read_to_string(Path::new(ROOT).join("docs/operate/security.md")).expect("read the manual");
    let section = manual.split("\n##").find(|section| section.starts_with("# Rotate the CA"));
    let lines = section.expect("the rotation's section").lines();
    let steps: Vec<&str> = lines.filter(|line| line.trim().starts_with(&format!("{INIT} --"))).collect();
    assert_eq!(steps.len(), 3, "{steps:?}");
    let dir = TestDir::temporary();
    let (secrets, client_ca) = (dir.path().join("secrets"), dir.path().join("client-ca.pem"));
    let installed = |id: u64, name: &str| dir.path().join(format!("{id}-{name}"));
    let deploy = |id: u64| {
        for name in ["ca.pem", "node.pem", "node.key"] {
            install(&secrets.join(format!("node{id}/{name}")), &installed(id, name));
        }
    };
    assert!(run_init(&format!("{INIT} node1 node2 node3"), &secrets));
    (1..=3).for_each(deploy);
    install(&secrets.join("operator/ca.pem"), &client_ca);
    let old_trust = trusting(&client_ca);
    let mut cluster = Cluster::start_prepared(3, |specs| {
        for spec in specs {
            for (flag, name) in [
                ("--tls-cert-file", "node.pem"),
                ("--tls-key-file", "node.key"),
                ("--peer-tls-cert-file", "node.pem"),
                ("--peer-tls-key-file", "node.key"),
                ("--peer-tls-ca-file", "ca.pem"),
            ] {
                spec.extra_flags.extend([flag.to_owned(), installed(spec.id, name).display().to_string()]);
            }
            spec.credentials = old_trust.clone();
        }
    });
    let addrs = cluster.addrs();
    let urls: Vec<String> = addrs.iter().map(|addr| format!("https://{addr}")).collect();

    // Long-running clients: `run`, `import --follow`, and another cluster that replicates to this one.
    let spawn = |name: &str, arguments: String| {
        let mut command = Command::new(&*SERVER);
        command.args(arguments.split(' ')).env("RS_REGISTRY_URLS", urls.join(","));
        command.env("RS_REGISTRY_CA_FILE", &client_ca);
        ChildProcess::spawn(&mut command, dir.path().join(name)).expect("spawn command")
    };
    let config = dir.path().join("site.toml");
    fs::write(&config, format!("[[eureka_peer]]\nurls = {urls:?}\nca_file = {client_ca:?}\n"))
        .expect("write");
    let site = Cluster::start_with(1, &["--config", config.to_str().expect("UTF-8")]);
    let source = Cluster::start(1);
    let import = spawn("import", format!("import --follow --interval 1 --from http://{}", source.addrs()[0]));
    // The wrapped service is a node, which exits with its `run` process.
    let (port, peer) = (free_addr().port(), free_addr());
    let service = dir.path().join("service.sh");
    let serve = format!(
        "{} serve --stop-on-stdin-eof --log-filter off --node-id 1 --data-dir {} --http-addr 127.0.0.1:{port} \
         --peer-addr {peer} --initial-cluster 1={peer}",
        *SERVER,
        dir.path().join("service").display()
    );
    fs::write(&service, format!("while kill -0 $PPID; do sleep 1; done | {serve}\n")).expect("write");
    let run = spawn("run", format!("run --app wrapped --id w-1 --port {port} -- sh {}", service.display()));
    wait_for_lines(&run.log_file, "registered as UP", 1);

    let document = Document::new("LIVE", "i-1");
    document.register().with(&old_trust).expect_eventually(addrs[0], 204);
    let is_stopped = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_stopped);
        // Every heartbeat makes a new handshake, and does not fail over.
        scope.spawn(|| {
            for addr in addrs.iter().cycle().take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                assert_eq!(document.renew().with(&trusting(&client_ca)).expect(*addr).status, 200);
                thread::sleep(Duration::from_millis(50));
            }
        });
        assert!(!run_init(steps[1], &secrets), "switched to a CA that was not added");
        for (step, count) in steps.iter().zip(1..) {
            assert!(run_init(step, &secrets), "{step}");
            for node in &cluster.nodes {
                let reloads = ["reloaded peer certificates", "reloaded client port certificates"];
                let before = reloads.map(|text| node.log().matches(text).count());
                deploy(node.spec.id);
                for (text, before) in reloads.into_iter().zip(before) {
                    wait_for_lines(&node.spec.log_file, text, before + 1);
                }
            }
            install(&secrets.join("operator/ca.pem"), &client_ca);
            for log_file in [&run.log_file, &import.log_file, &site.nodes[0].spec.log_file] {
                wait_for_lines(log_file, "reloaded CA file", count);
            }
        }
    });
    assert_eq!(fs::read_to_string(&client_ca).expect("read").matches("BEGIN").count(), 1);
    assert!(Request::get("/readyz").with(&old_trust).send(addrs[0]).is_err(), "the old CA still works");
    let run_log = fs::read_to_string(&run.log_file).expect("read log");
    assert!(!run_log.contains("cannot update the registry"), "{run_log}");

    for node in &cluster.nodes {
        let log = node.log();
        assert!(!log.contains("would cut this node off") && !log.contains("clients may reject"), "{log}");
    }

    // A rolling restart closes every connection from before the rotation.
    let new_trust = trusting(&client_ca);
    for node in &mut cluster.nodes {
        node.spec.credentials = new_trust.clone();
        node.restart();
    }
    for (origin, app) in [(&site, "REPLICATED"), (&source, "IMPORTED")] {
        let document = Document::new(app, "i-1");
        document.register().expect_eventually(origin.addrs()[0], 204);
        until(app, || match document.read().with(&new_trust).expect(addrs[0]).status {
            200 => Ok(()),
            status => Err(status.to_string()),
        });
    }
    Document::new("WRAPPED", "w-1").cancel().with(&new_trust).retry_until(addrs[0], &[200, 404]);
    wait_for_lines(&run.log_file, "registered as UP", 2);
}
