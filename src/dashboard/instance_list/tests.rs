use rs_registry_core::eureka::{RequestFormat, decode_document};
use rs_registry_core::registry::{Instance, InstanceKey, Metadata, Origin, Registry};
use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};
use serde_json::{Value, json};

use super::query::MAX_TEXT_BYTES;
use super::*;

/// Builds a view by decoding real registration documents.
fn view() -> View {
    let mut registry = Registry::default();
    for (app, id, zone, status) in [
        ("ORDERS", "o-1", "eu-1", "UP"),
        ("ORDERS", "o-2", "eu-2", "DOWN"),
        ("BILLING", "b-1", "eu-1", "UP"),
        ("BILLING", "b-2", "", "UP"),
    ] {
        let document = json!({"instance": {
            "instanceId": id, "hostName": format!("{id}.Example.org"), "app": app, "ipAddr": "10.0.0.1",
            "status": status, "metadata": {"zone": zone, "build": format!("7-{id}"), "password": "hunter2", "team": "ŻÓŁW"},
            "dataCenterInfo": {
                "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn",
            },
        }});
        let decoded = decode_document(RequestFormat::Json, document.to_string().as_bytes());
        let accepted = decoded.unwrap().into_registration(app).unwrap();
        let key = InstanceKey::new(
            rs_registry_core::registry::AppName::parse(app).unwrap(),
            InstanceId::parse(id).unwrap(),
        );
        registry.register(key, accepted.instance.into(), None, Origin::Client, &mut Vec::new());
    }
    View::from_registry(&registry, 7)
}

fn listed(query: &str) -> Value {
    listed_at(query, HealthClock::new(99, None))
}

fn listed_at(query: &str, clock: HealthClock) -> Value {
    let parameters = form_urlencoded::parse(query.as_bytes()).into_owned();
    let query = InstanceQuery::parse(parameters).unwrap();
    serde_json::to_value(list_instances(&view(), &query, clock)).unwrap()
}

fn ids(query: &str) -> Vec<String> {
    let listed = listed(query);
    let rows = listed["instances"].as_array().unwrap();
    rows.iter().map(|row| row["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn instances_are_searched_filtered_sorted_and_paged() {
    for (query, expected) in [
        ("", &["b-1", "b-2", "o-1", "o-2"][..]),
        ("q=ord", &["o-1", "o-2"]),
        ("q=EXAMPLE+b-2", &["b-2"]),
        ("q=nothing", &[]),
        ("app=orders", &["o-1", "o-2"]),
        ("q=EU-1", &["b-1", "o-1"]),
        ("q=7-o", &["o-1", "o-2"]),
        ("q=Build%3D7-o+zone%3Deu-2", &["o-2"]),
        ("q=status%3Ddown", &["o-2"]),
        ("q=status%3DUp+app%3Dord", &["o-1"]),
        ("q=status%3Dout-of", &[]),
        ("q=host%3Do-1.ex", &["o-1"]),
        ("q=host%3D10.0+app%3Dbilling", &["b-1", "b-2"]),
        ("status=DOWN", &["o-2"]),
        ("status=DOWN,OUT_OF_SERVICE&status=STARTING", &["o-2"]),
        ("status=SILENT", &[]),
        ("meta.build=7-b-2", &["b-2"]),
        ("meta.build=7", &[]),
        ("version=", &["b-1", "b-2", "o-1", "o-2"]),
        ("overridden=yes", &[]),
        ("overridden=no&app=billing", &["b-1", "b-2"]),
        ("zone=eu-1", &["b-1", "o-1"]),
        ("zone=", &["b-2"]),
        ("host=O-1.example.org", &["o-1"]),
        ("host=10.0.0.1&app=billing", &["b-1", "b-2"]),
        ("host=10.0.0", &[]),
        ("sort=zone", &["b-2", "b-1", "o-1", "o-2"]),
        ("sort=application&order=desc", &["o-1", "o-2", "b-1", "b-2"]),
        ("sort=host&order=desc&offset=1&limit=2", &["o-1", "b-2"]),
        ("sort=status&limit=1", &["o-2"]),
        ("offset=4", &[]),
    ] {
        assert_eq!(ids(query), expected, "{query}");
    }
}

#[test]
fn search_sees_metadata_as_it_is_displayed() {
    for (query, matches) in [
        ("q=hunter", 0),
        ("q=password%3Dh", 0),
        ("meta.password=hunter2", 0),
        ("q=***", 4),
        ("q=password%3D*", 4),
        ("meta.password=******", 4),
        ("q=żół", 4),
        ("q=TEAM%3Dżó", 4),
    ] {
        assert_eq!(ids(query).len(), matches, "{query}");
    }
}

#[test]
fn page_includes_totals_and_facet_counts() {
    let listed = listed("q=o-&limit=1");
    assert_eq!(
        (&listed["total"], &listed["matched"], &listed["view_index"]),
        (&json!(4), &json!(2), &json!(7))
    );
    assert_eq!(listed["zones"], json!([["eu-1", 2], ["eu-2", 1]]));
    assert_eq!(listed["applications"], json!({"ORDERS": {"instances": 2, "up": 1}}));
    assert_eq!((&listed["statuses"]["UP"], &listed["statuses"]["DOWN"]), (&json!(3), &json!(1)));
}

#[test]
fn status_counts_match_filter_results() {
    let clock = HealthClock::new(80_000, Some(0));
    for (status, number) in [("UP", 0), ("SILENT", 3), ("DOWN", 1), ("OUT_OF_SERVICE", 0)] {
        let listed = listed_at(&format!("status={status}"), clock);
        assert_eq!(
            (&listed["statuses"][status], &listed["matched"]),
            (&json!(number), &json!(number)),
            "{status}"
        );
    }
}

#[test]
fn completed_drains_are_flagged() {
    let mut registry = Registry::default();
    let keys = ["1", "2"].map(|id| key_of("A", id));
    for key in &keys {
        let instance = plain_registration(key).instance;
        registry.register(key.clone(), instance, None, Origin::Client, &mut Vec::new());
        registry.set_status(key, Status::OutOfService, None, false, Origin::Client, &mut Vec::new());
    }
    registry.finish_drain(&keys[0], &mut Vec::new());
    let view = View::from_registry(&registry, 1);
    let listed = list_instances(&view, &InstanceQuery::default(), HealthClock::new(99, None));
    assert_eq!(listed.instances.iter().map(|row| row.drained).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn invalid_parameters_are_rejected() {
    for query in [
        "limit=0",
        "limit=201",
        "limit=x",
        "offset=-1",
        "sort=colour",
        "order=up",
        "status=up",
        "page=2",
        "meta.=1",
        "overridden=1",
        "lanes=1",
    ] {
        let parameters = form_urlencoded::parse(query.as_bytes()).into_owned();
        assert!(InstanceQuery::parse(parameters).is_err(), "{query}");
    }
    let long = [("q".to_owned(), "x".repeat(MAX_TEXT_BYTES + 1))];
    assert!(InstanceQuery::parse(long).is_err());
}

#[test]
fn zones_beyond_the_limit_are_counted() {
    let mut registry = Registry::default();
    for number in 0..MAX_ZONES + 3 {
        let key = key_of("A", &number.to_string());
        let metadata = Metadata::from_pairs([("zone", key.id.as_str())]);
        let instance = Instance { metadata, ..plain_instance(&key) };
        registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
    }
    let view = View::from_registry(&registry, 1);
    let listed = list_instances(&view, &InstanceQuery::default(), HealthClock::new(99, None));
    assert_eq!((listed.zones.len(), listed.more_zones), (MAX_ZONES, 3));
}

#[test]
fn text_columns_sort_naturally_and_addresses_numerically() {
    let mut registry = Registry::default();
    for (app, id, ip, number) in [
        ("APP-10", "i-1", "db.internal", 9),
        ("APP-2", "i-10", "10.0.0.9", 10),
        ("APP-2", "i-2", "fd00::a", 100),
        ("APP-2", "i-9", "10.0.0.10", 10),
        ("APP-2", "i-30", "fd00::10", 2),
    ] {
        let document = json!({"instance": {
            "instanceId": id, "hostName": format!("host-{number}"), "app": app, "ipAddr": ip, "status": "UP",
            "metadata": {"zone": format!("zone-{number}"), "version": format!("1.{number}.0")},
            "dataCenterInfo": {
                "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn",
            },
        }});
        let decoded = decode_document(RequestFormat::Json, document.to_string().as_bytes());
        let accepted = decoded.unwrap().into_registration(app).unwrap();
        registry.register(key_of(app, id), accepted.instance.into(), None, Origin::Client, &mut Vec::new());
    }
    let view = View::from_registry(&registry, 1);
    for (query, expected) in [
        ("", ["i-2", "i-9", "i-10", "i-30", "i-1"]),
        ("sort=status", ["i-2", "i-9", "i-10", "i-30", "i-1"]),
        ("sort=instance", ["i-1", "i-2", "i-9", "i-10", "i-30"]),
        ("sort=host", ["i-30", "i-1", "i-9", "i-10", "i-2"]),
        ("sort=zone", ["i-30", "i-1", "i-9", "i-10", "i-2"]),
        ("sort=version&order=desc", ["i-2", "i-9", "i-10", "i-1", "i-30"]),
        ("sort=address", ["i-10", "i-9", "i-2", "i-30", "i-1"]),
    ] {
        let parsed = InstanceQuery::parse(form_urlencoded::parse(query.as_bytes()).into_owned()).unwrap();
        let page = list_instances(&view, &parsed, HealthClock::new(99, None));
        assert_eq!(page.instances.iter().map(|row| &*row.id).collect::<Vec<_>>(), expected, "{query}");
    }
}
