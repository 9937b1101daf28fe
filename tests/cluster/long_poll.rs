//! Long polls with a response too large to fit in the socket buffers.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, until_within};
use serde_json::{Value, json};

use super::watch::{poll, register};

/// About 15 MB in total.
const INSTANCES: usize = 250;
const INSTANCE_BYTES: usize = 60_000;

#[test]
fn slow_client_counts_as_behind_while_others_get_newer_state() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let long = json!({"long": "x".repeat(INSTANCE_BYTES)});
    let large = |number: usize| Document::new("LARGE", &number.to_string()).set("metadata", long.clone());
    for number in 0..INSTANCES {
        assert_eq!(large(number).lease_secs(3600).register().expect(addr).status, 204);
    }
    let mut slow = TcpStream::connect(addr).expect("connect");
    let request = Request::get("/api/watch").header("Connection", "close");
    slow.write_all(&request.bytes(addr)).expect("send request");
    slow.peek(&mut [0]).expect("first response byte");

    let one = large(0).read().expect(addr);
    let index = one.header("x-registry-index").expect("index header").to_owned();
    let lagging_readers =
        || Request::get(&format!("/api/readers?behind={index}")).expect(addr).value()["total"].clone();
    assert_eq!(lagging_readers(), json!(1), "slow client should count as behind");

    register(addr, "ORDERS", "new", "UP");
    assert_eq!(large(0).cancel().expect(addr).status, 200);
    let response = poll(addr, "");
    let events = response["events"].as_array().expect("events");
    let name = |event: &Value| format!("{}/{}", event["instance"]["app"], event["instance"]["id"]);
    let names: BTreeSet<String> = events.iter().map(name).collect();
    assert_eq!((names.len(), events.len()), (INSTANCES, INSTANCES), "each instance should appear once");
    assert!(names.contains(r#""ORDERS"/"new""#) && !names.contains(r#""LARGE"/"0""#));
    let next =
        poll(addr, &format!("wait=100ms&position={}", response["position"].as_str().expect("position")));
    assert_eq!((&next["reset"], &next["events"]), (&json!(false), &json!([])), "expected no new events");

    slow.read_to_end(&mut Vec::new()).expect("read rest of response");
    // The timeout is shorter than the time after which an inactive reader is forgotten.
    until_within(Duration::from_secs(3), "the slow client has caught up", || match lagging_readers() {
        total if total == json!(0) => Ok(()),
        total => Err(format!("{total} are behind")),
    });
}
