use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::{ClusterEvent, Command};
use rs_registry_core::registry::{AppName, Status};
use serde_json::{Value, json};

use super::*;
use crate::dashboard::{CurrentInstances, timeline};
use crate::history::tests::{EPOCH_MS, TestNode, cancel, put_back, register, take_out};
use crate::leases::timeline::HealthClock;

/// Registers ten instances. Later, `oncall` takes three out of service, and one deregisters.
fn node() -> TestNode {
    let node = TestNode::new();
    node.apply(0, "ci", (0..10).map(|number| register("A", &number.to_string(), Status::Up, &[])));
    for number in 0..3 {
        node.apply(100_000 + number, "oncall", [take_out("A", &number.to_string(), false)]);
    }
    node.apply(200_000, "", [cancel("A", "9"), register("A", "8", Status::Up, &[])]);
    node
}

fn parse(query: &str, now_ms: i64) -> Result<ChangesQuery, QueryError> {
    ChangesQuery::parse(form_urlencoded::parse(query.as_bytes()).into_owned(), now_ms)
}

fn listed(node: &TestNode, query: &str) -> Value {
    json!(changes(
        Some(node.reader()),
        &parse(query, node.now_ms()).unwrap(),
        &node.machine.view(),
        node.now_ms()
    ))
}

/// Each row as its kind, number of instances and user.
fn summaries(node: &TestNode, query: &str) -> Vec<String> {
    let summary = |row: &Value| {
        let who = row["who"].as_str().unwrap_or("-");
        format!("{} {} {who}", row["kind"].as_str().unwrap(), row["instances"])
    };
    listed(node, query)["changes"].as_array().unwrap().iter().map(summary).collect()
}

#[test]
fn similar_changes_are_grouped_and_filtered() {
    let node = node();
    let all = ["cancelled 1 -", "taken_out 3 oncall", "registered 10 ci"];
    let until = format!("until={}", EPOCH_MS + 100_001);
    for (query, expected) in [
        ("", &all[..]),
        ("kind=gone", &all[..1]),
        ("kind=Taken-Out&kind=registered", &all[1..]),
        ("kind=registered_again", &["registered_again 1 -"]),
        ("kind=alert_ended", &[]),
        ("who=OnCall&app=a", &all[1..2]),
        ("id=2", &["taken_out 1 oncall", "registered 1 ci"]),
        ("zone=z", &[]),
        ("app=B", &[]),
        (&until, &["taken_out 2 oncall", all[2]]),
        ("since=2m&until=1m", &all[1..2]),
        ("since=2024-10-04T02:01:00+02:00", &all[..2]),
    ] {
        assert_eq!(summaries(&node, query), expected, "{query}");
    }
}

#[test]
fn causes_parameter_groups_across_applications() {
    let node = TestNode::new();
    let names = || (0..60).map(|number| (format!("A{}", number % 30), number.to_string()));
    node.apply(0, "", names().map(|(app, id)| register(&app, &id, Status::Up, &[])));
    node.apply(0, "", names().map(|(app, id)| cancel(&app, &id)));
    assert_eq!(summaries(&node, "kind=cancelled").len(), 30);
    let grouped = listed(&node, "kind=cancelled&causes=yes");
    let row = &grouped["changes"][0];
    assert_eq!(json!([grouped["changes"][1], row["app"], row["ids"]]), json!([null, null, []]));
    assert_eq!(json!([row["instances"], row["application_count"]]), json!([60, 30]));
    assert_eq!(row["applications"].as_array().map(Vec::len), Some(MAX_LISTED_NAMES));
    let row = &listed(&node, "app=A7&kind=cancelled&causes=yes")["changes"][0];
    assert_eq!(json!([row["app"], row["ids"]]), json!(["A7", ["37", "7"]]));
}

#[test]
fn events_of_deployments_are_not_grouped_across_applications() {
    let node = TestNode::new();
    let start = |app, id, version| register(app, id, Status::Up, &[("version", version)]);
    for app in ["A", "B", "C", "D"] {
        node.apply(0, "", ["1", "2", "3"].map(|id| start(app, id, "1")));
    }
    node.apply(100_000, "", [start("A", "4", "2"), cancel("A", "1")]);
    node.apply(110_000, "", [start("B", "4", "2"), cancel("B", "1")]);
    node.apply(120_000, "", [cancel("C", "1"), cancel("D", "1")]);
    for app in ["A", "B"] {
        node.expire(300_000, app, "2");
    }
    let grouping = |query: &str| -> Value {
        let rows = listed(&node, query)["changes"].as_array().unwrap().clone();
        rows.iter().map(|row| json!([row["app"], row["application_count"]])).collect()
    };
    assert_eq!(grouping("kind=cancelled&causes=yes"), json!([[null, 4]]));
    assert_eq!(grouping("kind=cancelled&causes=yes&deployments=yes"), json!([[null, 2], ["B", 1], ["A", 1]]));
    assert_eq!(grouping("kind=gone&causes=yes&deployments=yes")[0], json!([null, 2]), "the expiries");
}

#[test]
fn separate_incidents_are_not_merged() {
    let node = node();
    for (at_ms, id) in [(300_000, "5"), (310_000, "6"), (320_000, "6")] {
        node.apply(at_ms, "ann", [take_out("A", id, true)]);
        node.apply(at_ms + 1000, "ann", [put_back("A", id)]);
    }
    let rows = summaries(&node, "who=ann");
    assert_eq!(rows.iter().filter(|row| row.starts_with("taken_out")).count(), 2, "{rows:?}");
    assert_eq!(rows[..2], ["put_back 1 ann", "taken_out 1 ann"]);
    assert_eq!(summaries(&node, "kind=taken_out&id=6"), ["taken_out 1 ann"; 2]);
}

#[test]
fn next_cursor_returns_the_following_page() {
    let node = node();
    assert_eq!(summaries(&node, "limit=1"), ["cancelled 1 -"]);
    let next = listed(&node, "limit=1")["next"].clone();
    assert_eq!(summaries(&node, &format!("limit=1&before={next}")), ["taken_out 3 oncall"]);
    assert_eq!(listed(&node, "limit=9")["next"], Value::Null);
}

#[test]
fn invalid_parameters_are_rejected() {
    let queries = ["kind=x", "limit=0", "limit=201", "before=x", "until=x", "causes=1", "page=2"];
    for query in queries.into_iter().chain(["since=03:00", "since=1h&until=2h"]) {
        assert!(parse(query, EPOCH_MS).is_err(), "{query}");
    }
}

#[test]
fn timeline_shows_a_deployment_a_crash_and_a_rollback() {
    const MINUTE: i64 = 60_000;
    let (node, app) = (TestNode::new(), AppName::parse("A").unwrap());
    let start = |id, version| register("A", id, Status::Up, &[("version", version)]);
    node.apply(0, "", [start("a", "1"), start("b", "1")]);
    node.apply(70 * MINUTE, "", [cancel("A", "b"), start("b", "1")]);
    node.apply(80 * MINUTE, "", [start("c", "2")]);
    node.apply(81 * MINUTE, "", [cancel("A", "a")]);
    // Self-preservation holds the lease of c, which never renewed.
    node.expire(90 * MINUTE, "A", "c");
    node.apply(100 * MINUTE, "", [start("d", "1")]);
    node.apply(110 * MINUTE, "ann: leak", [take_out("A", "d", true)]);
    node.apply(120 * MINUTE, "", []);
    let now_ms = node.now_ms();
    let current = CurrentInstances::new(&app, &node.machine.view(), HealthClock::new(now_ms, None));
    let timeline = timeline(&app, now_ms - 60 * MINUTE..now_ms, &current, Some(node.reader()), now_ms);
    let minute = |at_ms: i64| (at_ms - EPOCH_MS) / MINUTE;
    let mut levels: Vec<_> = (0..)
        .map(|index| minute(timeline.from_ms + index * timeline.bucket_ms))
        .zip(timeline.buckets.iter().map(|it| it.map(|it| (it.min_healthy, it.max_registered)).unwrap()))
        .collect();
    levels.dedup_by_key(|(_, level)| *level);
    assert_eq!(
        levels,
        [(60, (2, 2)), (80, (2, 3)), (81, (1, 2)), (90, (1, 1)), (100, (2, 2)), (110, (1, 2))]
    );
    let versions: Vec<_> =
        timeline.versions.iter().map(|it| (minute(it.at_ms), it.version.as_str())).collect();
    assert_eq!(versions, [(80, "2"), (100, "1")]);
    let marks: Vec<_> = timeline.marks.iter().map(|it| (minute(it.at_ms), it.reason.as_deref())).collect();
    assert_eq!(marks, [(110, Some("leak"))]);
}

#[test]
fn timeline_has_no_data_before_the_first_event_and_without_a_quorum() {
    let node = TestNode::new();
    node.apply(0, "", [Command::RaiseFormat { to: StorageFormat::HEARTBEATS }]);
    node.apply(60_000, "", [register("A", "1", Status::Up, &[])]);
    let event = ClusterEvent::QuorumRestored { lost_ms: EPOCH_MS + 100_000 };
    node.apply(140_000, "", [Command::RecordClusterEvent { event }]);
    let now_ms = EPOCH_MS + 180_000;
    let app = AppName::parse("A").unwrap();
    let current = CurrentInstances::new(&app, &node.machine.view(), HealthClock::new(now_ms, None));
    let buckets = timeline(&app, EPOCH_MS..now_ms, &current, Some(node.reader()), now_ms).buckets;
    let healthy = [30, 80, 120, 160].map(|second| buckets[second].map(|bucket| bucket.min_healthy));
    assert_eq!(healthy, [None, Some(1), None, Some(1)]);
}

#[test]
fn collapsed_registrations_keep_a_rollback_visible() {
    let node = TestNode::new();
    for attempt in 0..200 {
        let version = if attempt < 190 { "2" } else { "1" };
        node.apply(
            attempt,
            "",
            [register("A", "1", Status::Starting, &[("version", version)]), cancel("A", "1")],
        );
    }
    let query = ChangesQuery { kinds: vec![ChangeKind::Registered], ..ChangesQuery::default() };
    let rows = json!(changes(Some(node.reader()), &query, &node.machine.view(), node.now_ms()).changes);
    let fields = |row: &Value| json!([row["version"], row["repeats"], row["initial_status"]]);
    assert_eq!(
        [fields(&rows[0]), fields(&rows[1])],
        [json!(["1", 10, "STARTING"]), json!(["2", 134, "STARTING"])]
    );
}
