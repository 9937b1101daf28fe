//! A night in the life of the application `ORDERS`, for tests of the event history.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::{Document, Request, until};

/// What `story` returns after [`play`].
pub const STORY: [&str; 8] = [
    "registered orders-1 1.0",
    "registered orders-2 2.0",
    "cancelled orders-1",
    "registered orders-3 2.0",
    "expired orders-3",
    "taken_out orders-2 memory leak",
    "alert_action silenced database upgrade",
    "put_back orders-2",
];

/// Plays a deployment, a crash, an override with a reason and a silence. Returns once the node has stored the events.
pub fn play(addr: SocketAddr) {
    let instance = |number: u8, version: &str, lease_secs| {
        let document = Document::new("ORDERS", &format!("orders-{number}")).lease_secs(lease_secs);
        document.set("ipAddr", json!(format!("10.7.0.{number}"))).set("metadata", json!({"version": version}))
    };
    let (old, new) = (instance(1, "1.0", 3600), instance(2, "2.0", 3600));
    old.register().expect_eventually(addr, 204);
    new.register().expect_eventually(addr, 204);
    old.cancel().expect_eventually(addr, 200);
    let crashing = instance(3, "2.0", 1);
    crashing.register().expect_eventually(addr, 204);
    until("the lease expires", || {
        (crashing.read().expect(addr).status == 404).then_some(()).ok_or(String::new())
    });
    let status = format!("{}/status", new.path());
    Request::put(&format!("{status}?value=OUT_OF_SERVICE&until=removed&reason=memory+leak"))
        .expect_eventually(addr, 200);
    let silence = json!({"key": "all ORDERS", "duration": "2h", "reason": "database upgrade"});
    Request::post("/api/alerts/silence").json(silence.to_string()).expect_eventually(addr, 204);
    Request::delete(&status).expect_eventually(addr, 200);
    wait_for_story(addr);
}

pub fn wait_for_story(addr: SocketAddr) {
    until("the node has the story", || {
        let story = story(addr);
        (story == STORY).then_some(()).ok_or_else(|| format!("{story:#?}"))
    });
}

/// The events of `ORDERS` in log order, one line for each.
fn story(addr: SocketAddr) -> Vec<String> {
    let events = |query: &str| {
        let list = Request::get(&format!("/api/changes?app=ORDERS&{query}")).expect(addr).value();
        list["changes"].as_array().cloned().unwrap_or_default()
    };
    // A row can group several instances, so each is requested separately.
    let queries = ["id=orders-1", "id=orders-2", "id=orders-3", "kind=alert_action"];
    let mut rows: Vec<Value> = queries.into_iter().flat_map(events).collect();
    // A lease of one second may expire before the leader marks it.
    rows.retain(|row| row["kind"] != "overdue");
    rows.sort_by_key(|row| row["seq"].as_u64());
    let line = |row: &Value| {
        let parts = [&row["kind"], &row["ids"][0], &row["version"], &row["action"], &row["reason"]];
        parts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    };
    rows.iter().map(line).collect()
}
