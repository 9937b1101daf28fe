//! Nodes track which clients read the registry and the last change delivered to each.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Response, run_err, run_ok, until};
use serde_json::{Value, json};

use crate::drain::{drain, register};

const IO_TIMEOUT: Duration = Duration::from_secs(20);

/// Fetches the full registry with this cookie (empty on the first call) and returns the updated cookie.
fn fetch(addr: SocketAddr, cookie: &str) -> String {
    let request = Request::get("/eureka/apps").accept_json().header("User-Agent", "test");
    let request = if cookie.is_empty() { request } else { request.header("Cookie", cookie) };
    let response = request.expect(addr);
    assert_eq!(response.status, 200);
    let set_cookie = response.header("Set-Cookie").and_then(|set_cookie| set_cookie.split(';').next());
    set_cookie.unwrap_or(cookie).to_owned()
}

fn readers(addr: SocketAddr, query: &str) -> Vec<Value> {
    let response = Request::get(&format!("/api/readers{query}")).expect(addr);
    assert_eq!(response.status, 200, "{}", response.text());
    response.value()["readers"].as_array().expect("readers").clone()
}

/// A client with a cookie jar.
struct JarClient {
    user_agent: &'static str,
    cookie: String,
}

impl JarClient {
    fn new(user_agent: &'static str) -> Self {
        Self { user_agent, cookie: "other=1".to_owned() }
    }

    fn get(&mut self, page: &str, addr: SocketAddr) -> Response {
        let request =
            Request::get(&format!("/eureka/{page}")).accept_json().header("User-Agent", self.user_agent);
        let mut connection = Connection::open(addr, IO_TIMEOUT).expect("connect");
        connection.send(&request.header("Cookie", &self.cookie).bytes(addr)).expect("send");
        let response = connection.receive("GET").expect("response");
        // A node records a delivery after the last byte, and before it serves the connection's next request.
        connection.send(&Request::get("/livez").bytes(addr)).expect("send");
        connection.receive("GET").expect("response");
        if let Some(cookie) = response.header("Set-Cookie").and_then(|header| header.split(';').next()) {
            self.cookie = cookie.to_owned();
        }
        response
    }
}

#[test]
fn delta_does_not_credit_a_reader_whose_cache_is_from_another_cluster() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let instance = register(addr);
    let mut client = JarClient::new("test");
    until("the cluster has an ID", || {
        client.get("apps", addr);
        if client.cookie.ends_with(".0") { Err(client.cookie.clone()) } else { Ok(()) }
    });
    client.cookie = format!("{}.1", client.cookie.rsplit_once('.').unwrap().0);
    Request::put(&format!("{}/status?value=OUT_OF_SERVICE", instance.path())).expect_eventually(addr, 200);

    let response = client.get("apps/delta", addr);
    assert_eq!(response.header("ETag"), None);
    let behind = format!("?behind={}", response.header("X-Registry-Index").expect("an index"));
    assert_eq!(readers(addr, &behind).len(), 1);
    client.get("apps", addr);
    until("the full fetch counts", || match readers(addr, &behind) {
        behind if behind.is_empty() => Ok(()),
        behind => Err(format!("{behind:?}")),
    });
}

#[test]
fn every_node_lists_lagging_readers() {
    let mut cluster = Cluster::start(3);
    cluster.wait_converged();
    let addrs = cluster.addrs();
    let document = Document::new("BILLING", "b-1").set("ipAddr", json!("127.0.0.1"));
    assert_eq!(document.register().expect(addrs[0]).status, 204);
    let cookie = fetch(addrs[0], "");
    let cookie = fetch(addrs[0], &cookie);
    assert!(cookie.starts_with("rs-registry="), "{cookie}");

    let down = Request::put(&format!("{}/status?value=OUT_OF_SERVICE", document.path()));
    let response = down.expect(addrs[1]);
    assert_eq!(response.status, 200);
    let views = cluster.wait_converged();
    let index = views[0].applied_index.expect("applied index");
    for addr in &addrs {
        let behind = readers(*addr, &format!("?behind={index}"));
        assert_eq!(behind.len(), 1, "{behind:?}");
        assert_eq!((&behind[0]["name"], &behind[0]["node_id"]), (&json!("BILLING (127.0.0.1)"), &json!(1)));
    }

    fetch(addrs[0], &cookie);
    for addr in &addrs {
        // The client receives the last byte slightly before the node records the delivery.
        until("no reader is behind", || match readers(*addr, &format!("?behind={index}")) {
            behind if behind.is_empty() => Ok(()),
            behind => Err(format!("{behind:?}")),
        });
        let all = readers(*addr, "");
        assert_eq!(all.len(), 1, "{all:?}");
        assert_eq!(all[0]["reads_everything"], true);
    }
    let output = run_ok(&["get", "readers", "--urls", &format!("http://{}", addrs[2])]);
    assert!(output.contains("BILLING (127.0.0.1)  everything"), "{output}");
}

#[test]
fn readers_can_be_filtered_by_application() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("ORDERS", "o-1").register().expect(addr).status, 204);
    let matching = until("the reader's interval is known", || {
        let read = Request::get("/eureka/apps/orders").header("User-Agent", "gateway");
        assert_eq!(read.expect(addr).status, 200);
        std::thread::sleep(Duration::from_secs(1));
        match readers(addr, "?name=Orders") {
            matching if matching.is_empty() => Err(String::new()),
            matching => Ok(matching),
        }
    });
    assert_eq!(matching.len(), 1, "{matching:?}");
    assert_eq!(
        (&matching[0]["agent"], &matching[0]["applications"]),
        (&json!("gateway"), &json!(["ORDERS"]))
    );
    assert!(readers(addr, "?name=OTHER").is_empty());
    assert_eq!(Request::get("/api/readers?app=ORDERS").expect(addr).status, 400);
}

#[test]
fn get_readers_lists_the_callers_that_a_drain_waits_for() {
    let mut cluster = Cluster::start(3);
    cluster.wait_converged();
    let addrs = cluster.addrs();
    let orders = register(addrs[0]);
    for app in ["CART", "GATEWAY"] {
        let neighbor = Document::new(app, "1").set("ipAddr", json!("127.0.0.1"));
        assert_eq!(neighbor.register().expect(addrs[0]).status, 204);
    }
    cluster.wait_converged();
    for (agent, path) in [
        ("full", "apps"),
        ("delta", "apps/delta"),
        ("named", "apps/ORDERS"),
        ("vip", "vips/x"),
        ("other", "apps/CART"),
    ] {
        let read = Request::get(&format!("/eureka/{path}")).header("User-Agent", agent);
        let response = read.expect(addrs[0]);
        let cookie =
            response.header("Set-Cookie").and_then(|cookie| cookie.split(';').next()).expect("a cookie");
        // Each client is known to two nodes.
        for addr in &addrs[..2] {
            read.clone().header("Cookie", cookie).expect(*addr);
        }
    }
    let agents = |readers: &Value| {
        let agents = readers.as_array().expect("readers").iter().map(|reader| reader["agent"].to_string());
        let mut agents: Vec<String> = agents.map(|agent| agent.replace('"', "")).collect();
        agents.sort();
        agents
    };
    let url = format!("http://{}", addrs[2]);
    let listed: Value =
        run_ok(&["get", "readers", "orders", "--json", "--urls", &url]).parse().expect("JSON");
    assert_eq!(agents(&listed["readers"]), ["delta", "full", "named", "vip"]);
    assert_eq!(listed["total"], 4);
    assert_eq!(listed["readers"][0]["name"], "127.0.0.1 (delta)");

    let response = drain(&orders, "&timeout=100ms&settle=0s").expect(addrs[2]).value();
    assert_eq!(agents(&response["behind"]), agents(&listed["readers"]), "{response}");
    let progress = run_err(&["drain", "ORDERS", "o-1", "--timeout", "1s", "--urls", &url]);
    assert!(progress.contains("waiting for 4 callers at 127.0.0.1. "), "{progress}");
}

#[test]
fn a_change_leaves_the_delta_after_six_proven_deliveries() {
    for (options, is_enabled, expected) in
        [("", true, 7), ("only-ORDERS/", true, 7), ("lane-a/", true, 12), ("", false, 12)]
    {
        // With provisional changes, a client that starts with the delta is sent to a full fetch.
        let flags = [&format!("--short-deltas={is_enabled}"), "--provisional-changes=false"];
        let cluster = Cluster::start_with(1, &flags);
        let addr = cluster.addrs()[0];
        Document::new("ORDERS", "o-1").register().expect_eventually(addr, 204);
        let mut connection = rs_registry_testkit::Connection::open(addr, Duration::from_secs(30)).unwrap();
        let mut cookie = "other=1".to_owned();
        let mut lists_change = |options: &str| {
            let request = Request::get(&format!("/eureka/{options}apps/delta")).header("Cookie", &cookie);
            connection.send(&request.bytes(addr)).unwrap();
            let response = connection.receive("GET").unwrap();
            cookie = response.header("Set-Cookie").unwrap().to_owned();
            assert!(response.text().contains("UP_1_"));
            response.text().contains("o-1")
        };
        // The first request has no cookie.
        assert_eq!((0..12).map(|_| usize::from(lists_change(options))).sum::<usize>(), expected, "{options}");
        assert!(lists_change("only-ORDERS+CART/"), "other options start over");
        assert!(Request::get("/eureka/apps/delta").expect(addr).text().contains("o-1"));
    }
}

#[test]
fn delta_lists_recent_changes_after_a_full_fetch() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    Document::new("ORDERS", "o-1").register().expect_eventually(addr, 204);
    let cookie = Request::get("/eureka/apps").expect(addr).header("Set-Cookie").unwrap().to_owned();
    let delta = Request::get("/eureka/apps/delta").header("Cookie", &cookie).expect(addr).text();
    assert!(delta.contains("o-1") && !delta.contains("UNKNOWN_0_"), "{delta}");
}

#[test]
fn cookie_that_a_proxy_hands_to_another_client_shortens_no_delta_and_credits_no_drain() {
    for user_agent in ["Python", "Java"] {
        let cluster = Cluster::start(1);
        let addr = cluster.addrs()[0];
        let instance = register(addr);
        let mut first = JarClient::new("Java");
        first.get("apps", addr);
        until("the first client's delta is short", || match first.get("apps/delta", addr).text() {
            delta if delta.contains(&instance.id) => Err(delta),
            _ => Ok(()),
        });

        // A client that looks the same is told apart once both have used the cookie.
        let mut second = JarClient { user_agent, cookie: first.cookie.clone() };
        if user_agent == first.user_agent {
            first.get("apps/delta", addr);
        }
        assert!(second.get("apps/delta", addr).text().contains(&instance.id), "{user_agent}");
        // Its cache is unknown, so the node asks for a full fetch.
        second.get("apps", addr);

        Request::put(&format!("{}/status?value=OUT_OF_SERVICE", instance.path()))
            .expect_eventually(addr, 200);
        let index = second.get("apps/delta", addr).header("X-Registry-Index").expect("an index").to_owned();
        until("only the first client is behind", || match &readers(addr, &format!("?behind={index}"))[..] {
            [reader] if reader["agent"] == "Java" && readers(addr, "").len() == 2 => Ok(()),
            behind => Err(format!("{behind:?}")),
        });
    }
}

#[test]
fn long_poll_is_held_even_if_the_client_never_makes_the_full_fetch_that_it_owes() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr);
    // More clients than one address is offered cookies for.
    let mut clients: Vec<JarClient> = (0..5).map(|_| JarClient::new("test")).collect();
    for client in &mut clients {
        client.get("hold-300ms/apps/delta", addr);
    }
    for _ in 0..3 {
        let started_at = Instant::now();
        assert!(clients[4].get("hold-300ms/apps/delta", addr).text().contains("UNKNOWN_0_"));
        assert!(started_at.elapsed() >= Duration::from_millis(300));
    }
}
