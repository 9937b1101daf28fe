//! Webhook delivery from real nodes to a local test server.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use rs_registry_testkit::webhook::{WebhookReceiver, read_request};
use rs_registry_testkit::{Cluster, Document, TestDir, until, until_within};
use serde_json::{Value, json};

#[test]
fn events_are_delivered_in_order_across_failover() {
    let receiver = WebhookReceiver::start(1);
    let dir = TestDir::temporary();
    let (secret, config) = (dir.path().join("secret"), dir.path().join("webhooks.toml"));
    fs::write(&secret, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").expect("write secret");
    let url = format!("http://{}/hooks/T0?key=1", receiver.addr);
    let table = format!("[[webhook]]\nurl = \"{url}\"\nsecret_file = \"{}\"\n", secret.display());
    fs::write(&config, table).expect("write config");
    let mut cluster = Cluster::start_with(3, &["--config", &config.display().to_string()]);
    let leader = cluster.leader();
    let addr = cluster.addrs()[(leader + 1) % 3];
    let (one, two) =
        (Document::new("ORDERS", "a").lease_secs(3600), Document::new("ORDERS", "b").lease_secs(3600));
    assert_eq!(one.register().expect(addr).status, 204);
    assert_eq!(two.register().expect(addr).status, 204);
    let wait_for = |last: &str| {
        until("the last event is delivered", || match receiver.texts() {
            texts if texts.last().is_some_and(|text| text == last) => Ok(texts),
            texts => Err(format!("{texts:?}")),
        })
    };
    wait_for("ORDERS/b is UP");
    {
        let requests = receiver.requests.lock().expect("lock poisoned");
        let head = &requests[0].0;
        assert!(head.starts_with("post /hooks/t0?key=1 "), "{head}");
        for header in ["webhook-id: ", "webhook-timestamp: ", "webhook-signature: v1,"] {
            assert!(head.contains(header), "no {header} in {head}");
        }
    }
    cluster.nodes[leader].kill();
    one.cancel().retry_until(addr, &[200, 404]);
    assert_eq!(two.cancel().expect(addr).status, 200);
    let texts = wait_for("ORDERS has no instance left");
    let all = [
        "ORDERS/a is UP",
        "ORDERS/b is UP",
        "ORDERS/a has left",
        "ORDERS/b has left",
        "ORDERS has no instance left",
    ];
    assert_eq!(texts, all);
}

/// Chat services reject unknown fields, so the payload contains only the text.
#[test]
fn text_format_delivers_only_selected_applications() {
    let chat = WebhookReceiver::start(0);
    let dir = TestDir::temporary();
    let config = dir.path().join("webhooks.toml");
    let table = format!(
        "[[webhook]]\nurl = \"http://{}/\"\nformat = \"Text\"\napplications = [\"bill*\"]\n",
        chat.addr
    );
    fs::write(&config, table).expect("write config");
    let cluster = Cluster::start_with(1, &["--config", &config.display().to_string()]);
    for (app, id) in [("ORDERS", "a"), ("BILLING", "b")] {
        assert_eq!(Document::new(app, id).register().expect(cluster.addrs()[0]).status, 204);
    }
    let expected = json!({"text": "BILLING/b is UP"});
    until("the message is delivered", || {
        let requests = chat.requests.lock().expect("lock poisoned");
        let bodies: Vec<&Value> = requests.iter().map(|(_, body)| body).collect();
        if bodies == [&expected] { Ok(()) } else { Err(format!("{bodies:?}")) }
    });
}

/// As a status of [`AlertReceiver`]: accept the request, but never respond.
const NO_RESPONSE: u16 = 0;

/// An endpoint whose status can be changed. It always rejects events of the application `BAD`.
#[derive(Clone)]
struct AlertReceiver {
    addr: SocketAddr,
    status: Arc<AtomicU16>,
    /// Each event, with the status of its response.
    events: Arc<Mutex<Vec<(u16, Value)>>>,
}

impl AlertReceiver {
    fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let addr = listener.local_addr().expect("local address");
        let receiver = Self { addr, status: Arc::new(status.into()), events: Arc::default() };
        let Self { status, events, .. } = receiver.clone();
        thread::spawn(move || {
            let mut open_streams = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let batch = read_request(&stream).1["events"].as_array().cloned().unwrap_or_default();
                let is_bad = batch.iter().any(|event| event["app"] == "BAD");
                let status = if is_bad { 400 } else { status.load(Ordering::SeqCst) };
                events.lock().expect("lock poisoned").extend(batch.into_iter().map(|event| (status, event)));
                if status == NO_RESPONSE {
                    open_streams.push(stream);
                } else {
                    drop(write!(
                        stream,
                        "HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
                    ));
                }
            }
        });
        receiver
    }

    fn table(&self) -> String {
        format!("[[webhook]]\nurl = 'http://{}/'\nevents = 'alerts'\n", self.addr)
    }

    fn respond_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// The states of the application's events that got this status, deduplicated by ID.
    fn states(&self, app: &str, status: u16) -> Vec<String> {
        let (events, mut ids) = (self.events.lock().expect("lock poisoned"), BTreeSet::new());
        let events = events.iter().filter(|(own, event)| *own == status && event["app"] == app);
        let events = events.filter(|(_, event)| ids.insert(event["id"].to_string()));
        events.map(|(_, event)| event["state"].as_str().expect("state").to_owned()).collect()
    }

    fn wait_for(&self, app: &str, status: u16, expected: &[&str]) {
        until_within(
            Duration::from_secs(150),
            &format!("{app} has {expected:?} with status {status}"),
            || {
                let states = self.states(app, status);
                if states == expected { Ok(()) } else { Err(format!("{states:?}")) }
            },
        );
    }
}

fn start_with_config(size: u64, config: &str, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), size, |_| {});
    let path = cluster.scratch("config.toml");
    fs::write(&path, config).expect("write config");
    for node in &mut cluster.nodes {
        node.spec.extra_flags = vec![format!("--config={}", path.display())];
        node.spec.extra_flags.extend(flags.iter().map(ToString::to_string));
    }
    cluster.start_nodes();
    cluster
}

fn report_status(addr: SocketAddr, app: &str, status: &str) {
    let document =
        Document::new(app, app).lease_secs(3600).set("ipAddr", json!(format!("10.1.0.{}", app.len())));
    let document = document.set("status", json!(status));
    document.register().expect_eventually(addr, 204);
    document.renew().expect_eventually(addr, 200);
}

#[test]
fn receiver_converges_after_errors_without_alerts_that_ended_meanwhile() {
    let (flaky, steady, filtered) =
        (AlertReceiver::start(404), AlertReceiver::start(200), AlertReceiver::start(200));
    let config = format!("{}{}{}applications = ['CART']\n", flaky.table(), steady.table(), filtered.table());
    let cluster = start_with_config(1, &config, &[]);
    let addr = cluster.addrs()[0];
    for app in ["BAD", "CART", "ORDERS"] {
        report_status(addr, app, "DOWN");
    }
    flaky.wait_for("CART", 404, &["started"]);
    steady.wait_for("CART", 200, &["started"]);
    // From here on, `filtered` would get this alert before the resolution of its own.
    steady.wait_for("ORDERS", 200, &["started"]);
    flaky.respond_with(502);
    report_status(addr, "CART", "UP");
    steady.wait_for("CART", 200, &["started", "resolved"]);
    flaky.respond_with(200);
    flaky.wait_for("ORDERS", 200, &["started"]);
    filtered.wait_for("CART", 200, &["started", "resolved"]);
    // A receiver is brought up to date as a whole, so nothing older is pending once it has a later alert.
    report_status(addr, "LATER", "DOWN");
    flaky.wait_for("LATER", 200, &["started"]);
    steady.wait_for("LATER", 200, &["started"]);
    assert!(
        flaky.states("CART", 200).is_empty() && flaky.states("CART", 502).iter().all(|it| it == "started")
    );
    assert!(filtered.states("ORDERS", 200).is_empty());
    assert_eq!(steady.states("ORDERS", 200), ["started"]);
}

#[test]
fn new_leader_resolves_an_alert_whose_delivery_was_never_recorded() {
    let receiver = AlertReceiver::start(NO_RESPONSE);
    let mut cluster = start_with_config(3, &receiver.table(), &[]);
    let addr = cluster.addrs()[0];
    report_status(addr, "ORDERS", "DOWN");
    receiver.wait_for("ORDERS", NO_RESPONSE, &["started"]);
    receiver.respond_with(502);
    report_status(addr, "ORDERS", "UP");
    let leader = cluster.leader();
    cluster.nodes[leader].restart();
    until_within(Duration::from_secs(150), "the resolution is attempted", || {
        report_status(addr, "ORDERS", "UP");
        let states = receiver.states("ORDERS", 502);
        if states.iter().any(|it| it == "resolved") { Ok(()) } else { Err(format!("{states:?}")) }
    });
    // The ending must survive a restart of the whole cluster.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    receiver.respond_with(200);
    cluster.start_nodes();
    receiver.wait_for("ORDERS", 200, &["resolved"]);
    cluster.assert_states_equal();
}

#[test]
fn webhook_is_reached_through_a_proxy_whose_password_is_not_logged() {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("bind");
    let proxy_addr = proxy.local_addr().expect("local address");
    let config = format!(
        "[[webhook]]\nurl = 'http://hooks.invalid/'\nproxy_url = 'http://user:hunter2@{proxy_addr}'\n"
    );
    let exchange = thread::spawn(move || {
        let respond = |status: &str| {
            let mut stream = proxy.accept().expect("accept").0;
            let request = read_request(&stream);
            write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").expect("write response");
            request
        };
        respond("407 Proxy Authentication Required");
        respond("200 OK")
    });
    let cluster = start_with_config(1, &config, &[]);
    report_status(cluster.addrs()[0], "ORDERS", "UP");
    until("the event is delivered", || exchange.is_finished().then_some(()).ok_or(String::new()));
    let (head, body) = exchange.join().expect("proxy failed");
    assert!(
        head.starts_with("post http://hooks.invalid/ ") && head.contains("basic dxnlcjpodw50zxiy"),
        "{head}"
    );
    assert_eq!(body["text"], "ORDERS/ORDERS is UP");
    cluster.nodes[0].wait_for_log("407 Proxy Authentication Required");
    let log = cluster.nodes[0].log();
    assert!(!log.contains("hunter2") && !log.contains("dXNlcjpodW50ZXIy"), "{log}");
}
