//! Alerts end to end: the API, the CLI, metrics, webhooks and permissions.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use rs_registry_testkit::users::{PASSWORD, bearer, enable_auth, hash_secret};
use rs_registry_testkit::webhook::{WebhookReceiver, read_request};
use rs_registry_testkit::{
    Cluster, Document, Request, SERVER, TestDir, run, run_err, run_ok, until, until_within,
};
use serde_json::{Value, json};

fn register(addr: SocketAddr, app: &str, id: u8, status: &str) {
    let document =
        Document::new(app, &format!("i-{id}")).set("ipAddr", json!(format!("10.1.{}.{id}", app.len())));
    let document = document.set("status", json!(status)).lease_secs(600);
    document.register().expect_eventually(addr, 204);
    // After a failure, only a heartbeat makes it healthy.
    document.renew().expect_eventually(addr, 200);
}

fn until_alert(addr: SocketAddr, key: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    until(key, || {
        let list = Request::get("/api/alerts").expect(addr).value();
        let alert = list["alerts"].as_array().into_iter().flatten().find(|alert| alert["key"] == key);
        let alert = alert.cloned().unwrap_or_default();
        if is_expected(&alert) { Ok(alert) } else { Err(list.to_string()) }
    })
}

fn cluster_with_config(size: u64, config: &str) -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), size, |_| {});
    let path = cluster.scratch("config.toml");
    fs::write(&path, config).unwrap();
    for node in &mut cluster.nodes {
        node.spec.extra_flags = vec!["--config".to_owned(), path.display().to_string()];
    }
    cluster.start_nodes();
    cluster
}

#[test]
fn acknowledgments_and_silences_are_replicated_and_survive_a_restart() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let urls = format!("--urls=http://{}", addrs[1]);
    // An election on a busy machine briefly raises alerts of its own, so select the application.
    let exit_code = || run(&["get", "alerts", "ORDERS", "--exit-code", &urls]).status.code();
    register(addrs[1], "ORDERS", 1, "UP");
    assert_eq!(exit_code(), Some(0));
    // Unlike DOWN, this cannot be a graceful shutdown, so it is critical immediately.
    register(addrs[0], "ORDERS", 1, "STARTING");
    until_alert(addrs[1], "application ORDERS", |alert| alert["severity"] == "critical");
    assert_eq!(exit_code(), Some(4));
    let series =
        "rs_registry_alerts{kind=\"outage\",severity=\"critical\",application=\"ORDERS\",subject=\"\"} 1";
    let has_series = || Request::get("/metrics").expect(addrs[1]).text().contains(series);
    until("the metric has the alert", || has_series().then_some(()).ok_or(String::new()));

    assert!(run_err(&["alert", "ack", "BILLING", "--who", "Ann", &urls]).contains("no alert has the key"));
    let without_reason = json!({"key": "application ORDERS", "duration": "2h"}).to_string();
    assert_eq!(Request::post("/api/alerts/silence").json(without_reason).expect(addrs[0]).status, 400);
    run_ok(&["alert", "ack", "orders", "--who", "Ann", &urls]);
    run_ok(&["alert", "silence", "ORDERS", "--for", "2h", "--reason", "migration", &urls]);
    assert_eq!((exit_code(), has_series()), (Some(0), false));

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_nodes();
    for addr in &addrs {
        until_alert(*addr, "application ORDERS", |it| {
            it["acknowledgment"]["who"] == "Ann" && it["silence"]["reason"] == "migration"
        });
    }
    let text = run_ok(&["get", "alerts", "ORDERS", &urls]);
    assert!(
        text.contains("CRITICAL  ORDERS has no healthy instances") && text.contains("Acknowledged by Ann"),
        "{text}"
    );
    run_ok(&["alert", "unsilence", "ORDERS", &urls]);
    assert_eq!(exit_code(), Some(4));
    cluster.assert_states_equal();
}

#[test]
fn a_team_can_acknowledge_and_silence_only_its_own_alerts() {
    let dir = TestDir::temporary();
    let (file, hash) = (dir.path().join("auth.toml"), hash_secret(PASSWORD));
    let token =
        |name: &str| format!("[[token]]\nname = \"{name}\"\ntoken_hash = \"{hash}\"\nrole = \"write\"\n");
    fs::write(&file, format!("{}{}applications = [\"ORDERS\"]\n", token("ops"), token("team"))).unwrap();
    let cluster = Cluster::start_prepared(1, |specs| enable_auth(&mut specs[0], &file));
    let addr = cluster.addrs()[0];
    let (ops, team) = (bearer(&format!("ops.{PASSWORD}")), bearer(&format!("team.{PASSWORD}")));
    for app in ["ORDERS", "CART"] {
        assert_eq!(
            Document::new(app, "a").set("status", json!("DOWN")).register().with(&ops).expect(addr).status,
            204
        );
    }
    let shared = "duplicate_address Address 10.2.2.2:8080";
    for (who, key, status) in [
        (&team, "application ORDERS", 204),
        (&team, "application CART", 403),
        (&team, shared, 403),
        (&ops, shared, 204),
        (&ops, "unknown", 404),
    ] {
        for (path, body) in [
            ("/api/alerts/acknowledge", json!({"key": key})),
            ("/api/alerts/unacknowledge", json!({"key": key})),
            ("/api/alerts/acknowledge", json!({"key": key, "who": "ignored"})),
            ("/api/alerts/silence", json!({"key": key, "duration": "1h", "reason": "test"})),
            ("/api/alerts/unsilence", json!({"key": key})),
        ] {
            assert_eq!(
                Request::post(path).json(body.to_string()).with(who).expect(addr).status,
                status,
                "{path} {key}"
            );
        }
    }
    for (key, status) in [("all ORDERS", 204), ("all CART", 403)] {
        let body = json!({"key": key, "duration": "1h", "reason": "test"}).to_string();
        assert_eq!(Request::post("/api/alerts/silence").json(body).with(&team).expect(addr).status, status);
    }
    let body = json!({"key": "all CART", "duration": "1h", "reason": "test"}).to_string();
    assert_eq!(Request::post("/api/alerts/silence").json(body).with(&ops).expect(addr).status, 204);
    let unsilence = Request::post("/api/alerts/unsilence").json(r#"{"key": "all CART"}"#);
    assert_eq!(unsilence.with(&team).expect(addr).status, 403);
    let own = Request::get("/api/alerts?app=orders").with(&team).expect(addr).value();
    assert_eq!(own["alerts"][0]["acknowledgment"]["who"], "team");
}

#[test]
fn a_timed_override_ends_automatically() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", 1, "UP");
    let urls = format!("--urls=http://{addr}");
    let status = || Document::new("ORDERS", "i-1").read().expect(addr).value()["instance"]["status"].clone();
    run_ok(&["put-status", "ORDERS", "i-1", "out-of-service", "--for", "1h", &urls]);
    assert_eq!(status(), "OUT_OF_SERVICE");
    assert!(run_ok(&["get", "overrides", &urls]).contains("it expires in"));
    run_ok(&["put-status", "ORDERS", "i-1", "out-of-service", "--for", "1.5s", &urls]);
    until("the override expires", || if status() == "UP" { Ok(()) } else { Err(status().to_string()) });
}

#[test]
#[ignore = "slow"]
fn webhooks_hear_an_alert_start_escalate_and_resolve_across_a_leader_change() {
    let (mut cluster, alerts) = cluster_with_receiver(3);
    let leader = cluster.leader();
    let addr = cluster.addrs()[(leader + 1) % 3];
    let until_last = |expected: &str| until_last_message(&alerts, "LEDGER", expected);
    (1..=4).for_each(|id| register(addr, "LEDGER", id, if id == 1 { "DOWN" } else { "UP" }));
    until_last("Warning: LEDGER has 3 of 4 instances healthy.");
    cluster.nodes[leader].kill();
    cluster.leader();
    (2..=4).for_each(|id| register(addr, "LEDGER", id, "DOWN"));
    until_last("Now critical: LEDGER has no healthy instances. 4 DOWN. Host");
    (1..=4).for_each(|id| register(addr, "LEDGER", id, "UP"));
    until_last("Resolved: LEDGER has 4 of 4 instances healthy");
    let (head, body) = alerts.requests.lock().unwrap()[0].clone();
    assert!(head.contains("user-agent: rs-registry/"), "{head}");
    let event = &body["events"][0];
    assert_eq!(
        json!([event["event"], event["state"], event["key"]]),
        json!(["alert", "started", "application LEDGER"])
    );
}

#[test]
fn a_webhook_that_is_not_found_is_not_retried_and_has_its_own_status() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (host, not_found) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let count = not_found.clone();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let is_deleted = read_request(&stream).0.starts_with("post /deleted");
            count.fetch_add(usize::from(is_deleted), Ordering::Relaxed);
            let status = if is_deleted { "404 Not Found" } else { "200 OK" };
            drop(write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"));
        }
    });
    let cluster =
        cluster_with_config(1, &format!("webhook = [\"http://{host}/good\", \"http://{host}/deleted\"]"));
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", 1, "UP");
    cluster.nodes[0].wait_for_log("dropped undelivered webhook events");
    assert_eq!(not_found.load(Ordering::Relaxed), 1);
    until_alert(addr, &format!("webhook_failing http://{host} #2"), |alert| alert["severity"] == "warning");
    until_alert(addr, &format!("webhook_failing http://{host}"), Value::is_null);
}

#[test]
fn alert_for_dead_application_persists_until_cleared() {
    // Self-preservation would hold leases that expire together.
    let mut cluster = Cluster::start_with(3, &["--self-preservation", "false"]);
    let addrs = cluster.addrs();
    assert_eq!(Document::new("ORDERS", "o-1").register().expect(addrs[0]).status, 204);
    for id in ["v-1", "v-2", "v-3"] {
        assert_eq!(Document::new("VAULT", id).lease_secs(1).register().expect(addrs[0]).status, 204);
    }
    let key = "application VAULT";
    let dead = until_alert(addrs[0], key, |alert| alert["expired"] == 3);
    assert_eq!([&dead["kind"], &dead["summary"]], ["outage", "VAULT has no instances"]);
    cluster.wait_converged();

    for (who, status) in [("", 400), (" Ann ", 204)] {
        let body = json!({"key": key, "who": who}).to_string();
        assert_eq!(Request::post("/api/alerts/acknowledge").json(body).expect(addrs[1]).status, status);
    }
    let acknowledged = until_alert(addrs[2], key, |alert| alert["acknowledgment"]["who"] == "Ann");

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_nodes();
    for addr in &addrs {
        let restored = until_alert(*addr, key, |alert| alert["expired"] == 3);
        for field in ["since_ms", "acknowledgment"] {
            assert_eq!(restored[field], acknowledged[field], "{field}");
        }
    }
    let output = run_ok(&["get", "alerts", "--urls", &format!("http://{}", addrs[1])]);
    assert!(output.contains("The lease of its last instance expired") && output.contains("Ann"), "{output}");

    let clear_expired = Request::delete("/api/applications/vault/gone");
    assert_eq!(clear_expired.expect(addrs[2]).status, 204);
    for addr in &addrs {
        until_alert(*addr, key, Value::is_null);
    }
}

fn cluster_with_receiver(size: u64) -> (Cluster, WebhookReceiver) {
    let receiver = WebhookReceiver::start(0);
    let config = format!("[[webhook]]\nurl = \"http://{}\"\nevents = \"alerts\"\n", receiver.addr);
    (cluster_with_config(size, &config), receiver)
}

/// Waits until the receiver's last message about `subject` contains `expected`.
fn until_last_message(receiver: &WebhookReceiver, subject: &str, expected: &str) {
    until_within(Duration::from_secs(120), expected, || {
        let texts = receiver.texts();
        let last = texts.iter().rfind(|text| text.contains(subject));
        last.is_some_and(|text| text.contains(expected)).then_some(()).ok_or(format!("{texts:?}"))
    });
}

fn alerts_exit_code(addr: SocketAddr, app: &str) -> Option<i32> {
    run(&["get", "alerts", app, "--exit-code", &format!("--urls=http://{addr}")]).status.code()
}

fn has_critical_series(addr: SocketAddr, app: &str) -> bool {
    let labels = format!("severity=\"critical\",application=\"{app}\"");
    Request::get("/metrics").expect(addr).text().contains(&labels)
}

#[test]
fn commands_report_that_a_silence_covers_only_a_warning() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    (1..=4).for_each(|id| register(addr, "ORDERS", id, if id == 4 { "DOWN" } else { "UP" }));
    until_alert(addr, "application ORDERS", |alert| alert["severity"] == "warning");
    let output = run_ok(&["alert", "silence", "ORDERS", "--for", "7d", "--reason", "new disk", &urls]);
    assert_eq!(output, "application ORDERS: silenced for 7d; covers warning and below\n");
    until_alert(addr, "application ORDERS", |alert| alert["silence"]["max_severity"] == "warning");
    assert_eq!(alerts_exit_code(addr, "ORDERS"), Some(0));

    (1..=3).for_each(|id| register(addr, "ORDERS", id, "STARTING"));
    until_alert(addr, "application ORDERS", |alert| alert["severity"] == "critical");
    assert_eq!(alerts_exit_code(addr, "ORDERS"), Some(4));
    let text = run_ok(&["get", "alerts", "ORDERS", &urls]);
    assert!(text.contains("new disk (covers warning and below)"), "{text}");
}

#[test]
fn a_silence_in_advance_covers_an_outage_and_is_listed() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    register(addr, "ORDERS", 1, "UP");
    let output = run_ok(&["alert", "silence", "orders", "--for", "2h", "--reason", "migration", &urls]);
    assert_eq!(output, "application ORDERS: silenced for 2h; covers all alerts of ORDERS\n");
    let silence = &Request::get("/api/alerts").expect(addr).value()["silences"][0];
    assert_eq!(json!([silence["key"], silence["max_severity"]]), json!(["all ORDERS", null]));
    let text = run_ok(&["get", "alerts", &urls]);
    assert!(text.contains("migration (covers all alerts of ORDERS)"), "{text}");

    register(addr, "ORDERS", 1, "STARTING");
    until_alert(addr, "application ORDERS", |it| {
        it["severity"] == "critical" && it["silence"]["reason"] == "migration"
    });
    assert_eq!((alerts_exit_code(addr, "ORDERS"), has_critical_series(addr, "ORDERS")), (Some(0), false));
    // Both this silence and the first must end.
    run_ok(&["alert", "silence", "ORDERS", "--for", "1h", "--reason", "outage", &urls]);
    run_ok(&["alert", "unsilence", "ORDERS", &urls]);
    assert_eq!(alerts_exit_code(addr, "ORDERS"), Some(4));
    assert_eq!(Request::get("/api/alerts").expect(addr).value()["silences"], json!([]));
}

#[test]
fn silences_end_independently_and_an_info_key_covers_no_outage() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    register(addr, "ORDERS", 1, "UP");
    run_ok(&["put-status", "ORDERS", "i-1", "OUT_OF_SERVICE", &urls]);
    until_alert(addr, "application ORDERS", |alert| alert["severity"] == "info");
    let silence = |key, duration, reason| {
        run_ok(&["alert", "silence", key, "--for", duration, "--reason", reason, &urls])
    };
    assert!(silence("application ORDERS", "1h", "card").contains("covers info and below"));
    for (duration, reason) in [("1d", "window"), ("15m", "colleague"), ("7d", "window")] {
        silence("all ORDERS", duration, reason);
    }
    let listed = |field: &str| -> Vec<Value> {
        let list = Request::get("/api/alerts").expect(addr).value();
        list["silences"].as_array().unwrap().iter().map(|silence| silence[field].clone()).collect()
    };
    assert_eq!(listed("reason"), ["colleague", "window", "card"]);
    let id = listed("id")[0].to_string();
    let unsilence = ["alert", "unsilence", "all ORDERS", "--id", &id, &urls];
    run_ok(&unsilence);
    assert!(run_err(&unsilence).contains("has ended"));
    assert_eq!(listed("reason"), ["window", "card"]);
}

#[test]
fn a_silence_after_taking_an_application_out_of_service_covers_its_outage() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    register(addr, "ORDERS", 1, "UP");
    run_ok(&["put-status", "ORDERS", "i-1", "OUT_OF_SERVICE", &urls]);
    until_alert(addr, "application ORDERS", |alert| alert["severity"] == "info");
    run_ok(&["alert", "silence", "ORDERS", "--for", "1h", "--reason", "maintenance", &urls]);
    register(addr, "ORDERS", 2, "DOWN");
    let outage = until_alert(addr, "application ORDERS", |alert| alert["severity"] == "critical");
    assert_eq!(outage["silence"]["reason"], "maintenance");
}

#[test]
fn a_name_does_not_silence_everything_while_another_alert_fires() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", 1, "UP");
    Document::new("ORDERS", "no-port")
        .set("port", json!({"$": 8080, "@enabled": "false"}))
        .register()
        .expect_eventually(addr, 204);
    let error = run_err(&[
        "alert",
        "silence",
        "ORDERS",
        "--for=1h",
        "--reason=test",
        &format!("--urls=http://{addr}"),
    ]);
    assert!(error.contains("has another firing alert") && error.contains("\"all ORDERS\""), "{error}");
}

#[test]
fn an_unknown_name_is_an_error_in_every_alert_command() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    register(addr, "ORDERS", 1, "UP");
    for (command, expected) in [
        ("get alerts ODERS", "did you mean ORDERS?"),
        ("get alerts ODERS --exit-code", "did you mean ORDERS?"),
        ("alert clear ODERS", "did you mean ORDERS?"),
        ("alert silence ODERS --for=1h --reason=test", "application ODERS not found"),
        ("alert unsilence ODERS", "no alert has the key"),
        ("alert ack ODERS", "no alert has the key"),
        ("alert unack ODERS", "no alert has the key"),
    ] {
        let output = run(&command.split(' ').chain([urls.as_str()]).collect::<Vec<_>>());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && error.contains(expected), "{command}: {output:?}");
    }
    assert_eq!(alerts_exit_code(addr, "orders"), Some(0));
}

#[test]
fn alert_actions_are_audited_and_need_no_user_variable() {
    let cluster = Cluster::start_with(1, &["--log-format", "json"]);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    register(addr, "ORDERS", 1, "DOWN");
    let ack = Command::new(&*SERVER).env_clear().args(["alert", "ack", "ORDERS", &urls]).output().unwrap();
    assert!(ack.status.success(), "{ack:?}");
    run_ok(&["alert", "unack", "ORDERS", &urls]);
    run_ok(&["alert", "silence", "ORDERS", "--for=1h", "--reason=migration", &urls]);
    run_ok(&["alert", "unsilence", "ORDERS", &urls]);
    run_ok(&["alert", "clear", "ORDERS", &urls]);
    let node = &cluster.nodes[0];
    node.wait_for_log("\"what\":\"clear\"");
    node.wait_for_log("alert state changed");
    let lines: Vec<Value> = node.log().lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let select = |message: &str, fields: &[&str]| -> Value {
        let matching = lines.iter().filter(|line| line["message"] == message);
        matching.map(|line| fields.iter().map(|field| line[*field].clone()).collect::<Value>()).collect()
    };
    let (key, user) = ("application ORDERS", format!("uid {}", rustix::process::getuid().as_raw()));
    assert_eq!(
        select(
            "write",
            &["what", "alert", "app", "acknowledged_by", "duration_ms", "max_severity", "reason"]
        ),
        json!([
            ["register", null, "ORDERS", null, null, null, null],
            ["acknowledge", key, null, user, null, null, null],
            ["unacknowledge", key, null, null, null, null, null],
            ["silence", key, "ORDERS", null, 3_600_000, "critical", "migration"],
            ["unsilence", key, null, null, null, null, null],
            ["clear", null, "ORDERS", null, null, null, null],
        ])
    );
    assert_eq!(
        select("alert state changed", &["key", "state", "severity"]),
        json!([[key, "started", "critical"]])
    );
}
