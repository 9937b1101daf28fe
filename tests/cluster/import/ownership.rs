//! Instances that move between the two sides of a migration. A second cluster stands in for Eureka.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{
    ChildProcess, Cluster, Document, Request, SERVER, TestDir, applications, run, run_ok, until,
};
use serde_json::json;

fn process(started_ms: i64) -> Document {
    Document::new("ORDERS", "o-1").set("lastDirtyTimestamp", json!(started_ms))
}

fn from_to(source: SocketAddr, target: SocketAddr) -> [String; 2] {
    [format!("--from=http://{source}"), format!("--to=http://{target}")]
}

#[test]
fn an_override_ends_when_its_instance_restarts_on_the_cluster() {
    let sides = [Cluster::start(1), Cluster::start(1)];
    let [source, target] = sides.each_ref().map(|side| side.addrs()[0]);
    let [from, to] = from_to(source, target);
    process(1).register().expect_eventually(source, 204);
    Request::put("/eureka/apps/ORDERS/o-1/status?value=OUT_OF_SERVICE").expect_eventually(source, 200);
    run_ok(&["import", &from, &to]);
    let same = run_ok(&["import", "--compare", &from, &to]);
    for line in ["Differences: none", "OUT_OF_SERVICE on the cluster", "renew on Eureka:\n  ORDERS (1)"] {
        assert!(same.contains(line), "{same}");
    }

    process(2).register().expect_eventually(target, 204);
    assert_eq!(applications(target)["ORDERS"]["o-1"]["status"], "UP");
    let different = run(&["import", "--compare", &from, &to]);
    let text = String::from_utf8_lossy(&different.stdout);
    assert_eq!(different.status.code(), Some(1));
    assert!(
        text.contains("put-status 'ORDERS' 'o-1' remove") && text.contains("renew on Eureka: none"),
        "{text}"
    );
}

#[test]
fn an_instance_returns_to_eureka_only_with_its_own_heartbeats() {
    let sides = [Cluster::start(1), Cluster::start(1)];
    let [source, target] = sides.each_ref().map(|side| side.addrs()[0]);
    process(1).register().expect_eventually(source, 204);
    process(1).lease_secs(5).register().expect_eventually(target, 204);
    let mut command = Command::new(&*SERVER);
    command.args(["import", "--follow", "--interval=1s"]).args(from_to(source, target));
    let _import = ChildProcess::spawn(&mut command, sides[0].scratch("import.log")).unwrap();
    let has_status = |expected: u16| {
        let status = process(1).read().expect(target).status;
        if status == expected { Ok(()) } else { Err(status.to_string()) }
    };
    until("the lease expires", || has_status(404));
    // Several passes must leave it alone.
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(has_status(404), Ok(()));
    until("the import takes over", || {
        process(1).renew().expect_eventually(source, 200);
        has_status(200)
    });
}

fn wait_for_status(document: &Document, addr: SocketAddr, expected: &str) {
    until(&format!("{} is {expected} at {addr}", document.path()), || {
        let response = document.read().expect(addr);
        let matches = response.status == 200 && response.value()["instance"]["status"] == expected;
        if matches { Ok(()) } else { Err(response.text()) }
    });
}

#[test]
fn a_drain_ends_when_its_instance_restarts_on_eureka() {
    let eureka = Cluster::start(1);
    let source = eureka.addrs()[0];
    let cluster = Cluster::start_with(1, &[&format!("--eureka-peer=http://{source}/eureka/")]);
    let target = cluster.addrs()[0];
    let [running, overridden] =
        ["a", "b"].map(|id| Document::new("ORDERS", id).set("lastDirtyTimestamp", json!(1)));
    let drain = "&wait=readers&settle=0s&peer_wait=0s";
    for (document, query) in [(&running, drain), (&overridden, ""), (&process(1), drain)] {
        document.register().expect_eventually(target, 204);
        wait_for_status(document, source, "UP");
        Request::put(&format!("{}/status?value=OUT_OF_SERVICE{query}", document.path()))
            .expect_eventually(target, 200);
        wait_for_status(document, source, "OUT_OF_SERVICE");
    }
    let overridden = overridden.set("lastDirtyTimestamp", json!(2));
    overridden.register().expect_eventually(source, 204);
    process(2).register().expect_eventually(source, 204);
    wait_for_status(&process(2), source, "UP");
    wait_for_status(&running, source, "OUT_OF_SERVICE");
    wait_for_status(&overridden, source, "OUT_OF_SERVICE");
}

#[test]
fn a_late_deregistration_spares_the_successor_on_eureka() {
    let eureka = Cluster::start(1);
    let source = eureka.addrs()[0];
    let mut cluster = Cluster::start(1);
    let target = cluster.addrs()[0];
    let stopped = Document::new("ORDERS", "stopped").set("lastDirtyTimestamp", json!(1));
    for (document, on_eureka) in [(&process(1), &process(2)), (&stopped, &stopped)] {
        document.register().expect_eventually(target, 204);
        document.cancel().expect_eventually(target, 200);
        on_eureka.register().expect_eventually(source, 204);
    }
    cluster.nodes[0].spec.extra_flags = vec![format!("--eureka-peer=http://{source}/eureka/")];
    cluster.nodes[0].restart();
    until("the other deregistration arrives", || {
        let status = stopped.read().expect(source).status;
        if status == 404 { Ok(()) } else { Err(status.to_string()) }
    });
    assert_eq!(process(2).read().expect(source).status, 200);
}

#[test]
fn both_directions_authenticate_with_a_certificate_or_a_token() {
    let ca = TestCa::new();
    let mut eureka = Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let dir = eureka.scratch("");
    let files = CertFiles::issue(&ca, &dir, "any");
    let [ca_file, token_file, auth_file] = ["ca.pem", "token", "auth.toml"].map(|name| dir.join(name));
    fs::write(&ca_file, ca.pem()).unwrap();
    fs::write(&token_file, format!("ci.{PASSWORD}\n")).unwrap();
    write_auth_file(&auth_file, PASSWORD);
    fs::write(
        &auth_file,
        fs::read_to_string(&auth_file).unwrap() + "[[certificate]]\nmatch = '*'\nrole = 'write'\n",
    )
    .unwrap();
    let spec = &mut eureka.nodes[0].spec;
    spec.extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
    spec.extra_flags.push(format!("--tls-client-ca-file={}", ca_file.display()));
    spec.credentials.tls = Some(tls_client_config(&ca));
    enable_auth(spec, &auth_file);
    eureka.start_nodes();
    let spec = &eureka.nodes[0].spec;

    for credentials in [vec![("token", &token_file)], vec![("cert", &files.cert), ("key", &files.key)]] {
        let document = Document::new("ORDERS", credentials[0].0);
        let mut config = format!("[[eureka_peer]]\nurl = 'https://{}'\n", spec.http);
        let mut import = vec!["import".to_owned(), format!("--from=https://{}", spec.http)];
        for (name, file) in credentials.into_iter().chain([("ca", &ca_file)]) {
            config += &format!("{name}_file = '{}'\n", file.display());
            import.push(format!("--from-{name}-file={}", file.display()));
        }
        fs::write(dir.join("node.toml"), config).unwrap();
        let cluster = Cluster::start_with(1, &["--config", dir.join("node.toml").to_str().unwrap()]);
        document.register().expect_eventually(cluster.addrs()[0], 204);
        until("the instance is replicated", || {
            let status = document.read().with(&spec.credentials).expect(spec.http).status;
            if status == 200 { Ok(()) } else { Err(status.to_string()) }
        });
        import.push(format!("--to=http://{}", cluster.addrs()[0]));
        assert!(run_ok(&import).contains("1 unchanged"));
    }
}
