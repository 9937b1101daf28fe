//! The commands that select a whole release, and the guard of an application's last instances.

use std::net::SocketAddr;
use std::thread;

use rs_registry_testkit::{Cluster, Document, Request, run, run_err, run_ok, until};
use serde_json::{Value, json};

use crate::drain::{drain, status};

fn register(addr: SocketAddr, app: &str, id: &str, metadata: Value) -> Document {
    let document = Document::new(app, id).lease_secs(600).set("metadata", metadata);
    document.register().expect_eventually(addr, 204);
    document
}

fn words<'a>(line: &'a str, urls: &'a str) -> Vec<&'a str> {
    line.split(' ').chain([urls]).collect()
}

#[test]
fn of_two_simultaneous_switches_one_is_rejected_whole() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    for round in 0..10 {
        let app = format!("APP{round}");
        for id in ["a", "b", "c", "d"] {
            register(addrs[0], &app, id, json!({}));
        }
        let group = |ids: [&str; 2]| ids.map(|id| json!({"app": app, "id": id}));
        let drains = json!({"instances": group(["a", "b"]), "settle": "0s"});
        let statuses = json!({"instances": group(["c", "d"]), "status": "OUT_OF_SERVICE"});
        let send = |route: &str, body: &Value, addr| {
            Request::post(&format!("/api/{route}?keep_minimum=yes"))
                .json(body.to_string())
                .expect(addr)
                .status
        };
        let outcome = thread::scope(|scope| {
            let first = scope.spawn(|| send("drains", &drains, addrs[1]));
            let second = send("statuses", &statuses, addrs[2]);
            (first.join().unwrap(), second)
        });
        assert!(matches!(outcome, (200, 409) | (409, 204)), "{outcome:?}");
        let listing =
            Request::get(&format!("/eureka/apps/{app}?consistency=linearizable")).expect(addrs[0]).text();
        assert_eq!(listing.matches("<status>UP<").count(), 2, "{listing}");
    }
}

#[test]
fn min_instances_binds_operators_but_not_a_process_that_drains_itself() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    let [a, b, c] =
        ["a", "b", "c"].map(|id| register(addr, "ORDERS", id, json!({"min-instances": "2", "name": id})));
    run_ok(&words("drain ORDERS a --settle=0s --reason=upgrade", &urls));
    assert_eq!(status(&a, addr), "OUT_OF_SERVICE");
    assert!(run_ok(&words("describe ORDERS a", &urls)).contains("(upgrade)"));
    for line in ["drain ORDERS b", "drain ORDERS b --dry-run", "put-status --match name=b down"] {
        let error = run_err(&words(line, &urls));
        assert!(error.contains("ORDERS with 1 healthy, below its min-instances of 2"), "{error}");
    }
    let take_out = Request::put(&format!("{}/status?value=DOWN&until=removed&keep_minimum=yes", b.path()));
    assert_eq!(take_out.expect(addr).status, 409);
    assert_eq!(status(&b, addr), "UP");

    run_ok(&words("put-status ORDERS --match name=b down --force", &urls));
    assert_eq!(status(&b, addr), "DOWN");
    assert_eq!(drain(&c, "&settle=0s").expect(addr).status, 200);
}

#[test]
fn one_selector_lists_awaits_and_rolls_back_a_version() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    let command = |line: &str| run_ok(&words(line, &urls));
    let failure = |line: &str| run_err(&words(line, &urls));
    assert!(failure("wait ORDERS --timeout=0s").contains("it is not registered"));
    let blue: Vec<Document> = (0..25)
        .map(|number| register(addr, "ORDERS", &format!("blue-{number}"), json!({"version": "1"})))
        .collect();
    thread::scope(|scope| {
        let waiting = scope.spawn(|| command("wait ORDERS --match version=2"));
        let error = failure("wait ORDERS --match version=2 --timeout=1s");
        assert!(error.contains("0 healthy of 1 required, 25 not matching"), "{error}");
        assert!(!waiting.is_finished());
        register(addr, "ORDERS", "green", json!({"version": "2"}));
    });

    let table = command("get ORDERS --match version=2");
    assert!(table.contains("version\n") && table.ends_with("  2\n") && !table.contains("blue"), "{table}");
    let mut expected = Request::get("/eureka/apps").accept_json().expect(addr).value();
    let instances = expected["applications"]["application"][0]["instance"].as_array_mut().unwrap();
    instances.retain(|instance| instance["instanceId"] == "green");
    instances[0]["healthy"] = json!(true);
    let printed = run(&words("get --match version=2 -o json", &urls)).stdout;
    assert_eq!(serde_json::from_slice::<Value>(&printed).unwrap(), expected);

    command("drain ORDERS --match version=1 --settle=0s");
    assert!(failure("wait ORDERS --match version=1 --timeout=0s").contains("25 OUT_OF_SERVICE"));
    assert!(failure("put-status ORDERS --match version=2 out-of-service").contains("--force"));
    assert!(command("put-status ORDERS --match version=1 remove").contains("for 25 instances"));
    command("wait ORDERS --match version=1 --healthy=25 --timeout=0s");
    until("the history names every instance", || {
        let events = command("get changes --kind=put_back --since=00:00");
        let is_named = |document: &Document| events.split_whitespace().any(|word| word == document.id);
        if blue.iter().all(is_named) { Ok(()) } else { Err(events) }
    });
}

#[test]
fn describe_shows_a_return_and_a_metadata_change() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    let document = register(addr, "ORDERS", "a", json!({"version": "1"}));
    assert_eq!(Request::delete(&document.path()).expect(addr).status, 200);
    register(addr, "ORDERS", "a", json!({"version": "1"}));
    register(addr, "ORDERS", "a", json!({"version": "2"}));
    until("the events are listed", || {
        let text = run_ok(&words("describe ORDERS a", &urls));
        let events: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once("Z  ")?.1)).collect();
        let is_complete =
            events == ["version: 1 -> 2", "registered", "deregistered"] && text.contains("Version:");
        if is_complete { Ok(()) } else { Err(text) }
    });
}
