//! A cluster reports bad reloads, unusable certificates and settings that differ between nodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use rs_registry_testkit::test_ca::{HOST, IssuedCert, TestCa, tls_client_config};
use rs_registry_testkit::test_issuer::TestIssuer;
use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, write_auth_file};
use rs_registry_testkit::{
    Cluster, Credentials, Document, MetricSamples, NodeSpec, Request, StopOnDrop, TestDir, run_err, run_ok,
    until,
};
use serde_json::{Value, json};

/// The directory with a node's certificates and auth file. Each file is named after its flag.
pub(super) fn files_dir(spec: &NodeSpec) -> PathBuf {
    spec.data_dir.with_extension("files")
}

pub(super) fn add_file(spec: &mut NodeSpec, flag: &str, contents: &str) {
    let file = files_dir(spec).join(flag);
    fs::create_dir_all(files_dir(spec)).unwrap();
    fs::write(&file, contents).unwrap();
    spec.extra_flags.push(format!("--{flag}={}", file.display()));
}

pub(super) fn add_peer_tls(spec: &mut NodeSpec, ca: &TestCa, issued: &IssuedCert) {
    add_file(spec, "peer-tls-cert-file", &issued.cert);
    add_file(spec, "peer-tls-key-file", &issued.key);
    add_file(spec, "peer-tls-ca-file", &ca.pem());
}

/// Waits until the alerts of this kind, as JSON text, satisfy `is_expected`.
pub(super) fn until_alerts(spec: &NodeSpec, kind: &str, condition: &str, is_expected: impl Fn(&str) -> bool) {
    until(condition, || {
        let list = Request::get("/api/alerts").with(&spec.credentials).expect(spec.http).value();
        let alerts = list["alerts"].as_array().unwrap().iter().filter(|alert| alert["kind"] == kind);
        let text = alerts.cloned().collect::<Value>().to_string();
        if is_expected(&text) { Ok(()) } else { Err(text) }
    });
}

/// Files and their new contents; `None` deletes a file. The alert must name the first one.
type Replacement = Vec<(String, Option<String>)>;

/// The bad replacements for each group of files that is reloaded together.
fn bad_replacements(ca: &TestCa, dir: &Path) -> [Vec<Replacement>; 3] {
    let file = |name: &str, contents: String| vec![(name.to_owned(), Some(contents))];
    let pair = |prefix: &str, issued: IssuedCert| {
        [file(&format!("{prefix}-cert-file"), issued.cert), file(&format!("{prefix}-key-file"), issued.key)]
            .concat()
    };
    let unusable = |name: &str| {
        let text = fs::read_to_string(dir.join(name)).unwrap();
        vec![vec![(name.to_owned(), None)], file(name, String::new()), file(name, text[..60].to_owned())]
    };
    let bad_pairs = |prefix: &str| {
        let key_file = format!("{prefix}-key-file");
        let mut replacements = [unusable(&format!("{prefix}-cert-file")), unusable(&key_file)].concat();
        replacements.push(file(&key_file, ca.issue(HOST).key));
        replacements.push(pair(prefix, ca.issue_until(HOST, SystemTime::now() - Duration::from_secs(60))));
        replacements
    };
    let mut peer = [bad_pairs("peer-tls"), unusable("peer-tls-ca-file")].concat();
    peer.push(pair("peer-tls", ca.issue_server_only(HOST)));
    peer.push(pair("peer-tls", ca.issue("other.example")));
    peer.push(pair("peer-tls", TestCa::new().issue(HOST)));
    peer.push(file("peer-tls-ca-file", TestCa::new().pem()));
    let mut client = [bad_pairs("tls"), unusable("tls-client-ca-file")].concat();
    client.push(file("tls-client-ca-file", ca.pem()));
    [peer, client, [unusable("auth-file"), unusable("jwks.json")].concat()]
}

fn replace_and_repair(spec: &NodeSpec, observer: &NodeSpec, replacement: &Replacement) {
    let dir = files_dir(spec);
    let mut originals = Vec::new();
    for (name, contents) in replacement {
        let file = dir.join(name);
        originals.push((file.clone(), fs::read(&file).unwrap()));
        contents.as_ref().map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
    }
    let named = originals[0].0.display().to_string();
    until_alerts(observer, "invalid_file", &format!("{replacement:?} alerts"), |text| text.contains(&named));
    let check = [&["config".to_owned(), "check".to_owned()], &spec.arguments()[1..]].concat();
    let problems = run_err(&check);
    assert!(problems.contains(dir.to_str().unwrap()), "{replacement:?}: {problems}");

    for (file, contents) in originals {
        fs::write(file, contents).unwrap();
    }
    until_alerts(observer, "invalid_file", "the alert ends", |text| !text.contains(dir.to_str().unwrap()));
}

#[test]
#[ignore = "waits for 66 reloads"]
fn bad_reloads_alert_and_fail_no_heartbeat() {
    let ca = TestCa::new();
    let client_ca = TestCa::new();
    let issuer = TestIssuer::new("https://sso.example");
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |_| {});
    write_auth_file(&cluster.scratch("users"), PASSWORD);
    let rules = fs::read_to_string(cluster.scratch("users")).unwrap()
        + "[[certificate]]\nmatch = '*'\nrole = 'write'\n";
    let tls = Some(tls_client_config(&ca));
    for spec in cluster.nodes.iter_mut().map(|node| &mut node.spec) {
        let issued = ca.issue(HOST);
        add_peer_tls(spec, &ca, &issued);
        add_file(spec, "tls-cert-file", &issued.cert);
        add_file(spec, "tls-key-file", &issued.key);
        add_file(spec, "tls-client-ca-file", &client_ca.pem());
        add_file(spec, "auth-file", &(rules.clone() + &issuer.auth_entry(&files_dir(spec))));
        spec.credentials = Credentials { tls: tls.clone(), ..basic("admin", PASSWORD) };
    }
    cluster.start_nodes();
    let specs: Vec<NodeSpec> = cluster.nodes.iter().map(|node| node.spec.clone()).collect();
    let clients = [
        specs[0].credentials.clone(),
        Credentials { tls, ..bearer(&issuer.token(json!({}))) },
        Credentials { authorization: None, tls: Some(client_ca.issue("orders").client_config(&ca)) },
    ];
    let document = Document::new("ORDERS", "o-1");
    document.register().with(&clients[0]).expect_eventually(specs[0].http, 204);

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for spec in &specs {
                    for client in &clients {
                        assert_eq!(document.renew().with(client).expect(spec.http).status, 200);
                    }
                }
                thread::sleep(Duration::from_millis(200));
            }
        });
        // Each node takes one group.
        thread::scope(|scope| {
            for (index, group) in bad_replacements(&ca, &files_dir(&specs[0])).into_iter().enumerate() {
                let spec = &specs[index];
                let observer = &specs[(index + 1) % 3];
                scope.spawn(move || group.iter().for_each(|bad| replace_and_repair(spec, observer, bad)));
            }
        });
    });
}

#[test]
fn a_node_that_cannot_call_its_leader_is_not_ready() {
    let ca = TestCa::new();
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| add_peer_tls(spec, &ca, &ca.issue(HOST)));
    });
    let leader = cluster.leader();
    let urls = format!("--urls=http://{}", cluster.addrs()[leader]);
    let node = &mut cluster.nodes[(leader + 1) % 3];
    node.kill();
    node.spec.extra_flags.clear();
    add_peer_tls(&mut node.spec, &ca, &ca.issue_server_only(HOST));
    node.start();
    node.wait_unready("cannot forward writes");
    let problem = run_err(&["cluster", "wait-healthy", "--timeout=3s", &urls]);
    assert!(problem.contains(&format!("node {}", node.spec.id)) && !problem.contains("recover"), "{problem}");

    add_peer_tls(&mut node.spec, &ca, &ca.issue(HOST));
    run_ok(&["cluster", "wait-healthy", &urls]);
    assert_eq!(Document::new("ORDERS", "o-1").register().expect(node.spec.http).status, 204);
}

#[test]
fn drift_names_the_node_and_the_setting() {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |_| {});
    let auth_file = cluster.scratch("auth.toml");
    write_auth_file(&auth_file, PASSWORD);
    cluster.nodes[..2].iter_mut().for_each(|node| enable_auth(&mut node.spec, &auth_file));
    cluster.nodes[2].spec.extra_flags.push("--lease-holds=false".to_owned());
    cluster.start_nodes();
    let observer = cluster.nodes[0].spec.clone();
    let drift = "3 differs from node 1 in lease_holds";
    until_alerts(&observer, "config_drift", "both differences are reported", |text| {
        [drift, "Node 3 has no auth_file", "\"critical\""].iter().all(|part| text.contains(part))
    });
    let unprotected = cluster.addrs()[2];
    assert_eq!(
        MetricSamples::scrape(unprotected).value("rs_registry_config_drift{setting=\"lease_holds\"}"),
        1.0
    );
    let status = run_ok(&["cluster", "status", &format!("--urls=http://{unprotected}")]);
    assert!(status.contains(drift), "{status}");

    enable_auth(&mut cluster.nodes[2].spec, &auth_file);
    cluster.nodes[2].restart();
    until_alerts(&observer, "config_drift", "a recent difference pages no one", |text| {
        text.contains(drift) && !text.contains("\"critical\"") && !text.contains("\"warning\"")
    });
    cluster.nodes[2].spec.extra_flags.remove(0);
    cluster.nodes[2].restart();
    until_alerts(&observer, "config_drift", "the alert ends", |text| text == "[]");
}

#[test]
fn drift_covers_guarantees_but_not_local_ones() {
    let cluster = Cluster::start_prepared(3, |specs| {
        let flags =
            ["--provisional-changes=false", "--bootstrap-requires-all=false", "--max-connections=500"];
        specs[..2].iter_mut().for_each(|spec| spec.extra_flags = flags.map(str::to_owned).into());
    });
    until_alerts(&cluster.nodes[0].spec, "config_drift", "both differences are reported", |text| {
        assert!(!text.contains("max_connections"), "{text}");
        let settings = ["provisional_changes", "bootstrap_requires_all"];
        settings.iter().all(|setting| text.contains(&format!("3 differs from node 1 in {setting}")))
    });
}
