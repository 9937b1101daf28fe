//! Names that a running node exposes: JSON fields, metrics and files on disk.

use std::net::SocketAddr;
use std::path::Path;

use rs_registry_testkit::{Cluster, Document, Request, until};
use serde_json::{Value, json};

use super::{Names, Snapshot, files_below};

const JSON_ROUTES: [&str; 19] = [
    "/actuator",
    "/actuator/health",
    "/actuator/info",
    "/api/alerts",
    "/api/applications",
    "/api/applications/ORDERS",
    "/api/changes",
    "/api/cluster",
    "/api/instances",
    "/api/instances/ORDERS/a",
    "/api/lanes",
    "/api/overrides",
    "/api/holds",
    "/api/provisional",
    "/api/prometheus",
    "/api/readers",
    "/api/troubles",
    "/eureka/apps",
    "/eureka/status",
];

fn collect_json_paths(value: &Value, path: &str, names: &mut Names) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().for_each(|(key, value)| collect_json_paths(value, &format!("{path}.{key}"), names));
        }
        Value::Array(items) => {
            items.iter().for_each(|item| collect_json_paths(item, &format!("{path}[]"), names));
        }
        _ => {}
    }
    names.insert(path.to_owned());
}

fn json_fields(addr: SocketAddr) -> Names {
    let mut names = Names::new();
    for route in JSON_ROUTES {
        let response = Request::get(route).accept_json().expect(addr);
        if response.status == 200 {
            collect_json_paths(&response.value(), &format!("{route} $"), &mut names);
        }
    }
    names
}

/// The name and type of each metric, and the label names of each sample.
fn metrics(addr: SocketAddr) -> Names {
    let text = Request::get("/metrics").expect(addr).text();
    let mut names = Names::new();
    for line in text.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            names.insert(name_and_type.to_owned());
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split("\",").filter_map(|label| label.split_once('='));
            names.extend(labels.map(|(label, _)| format!("{name}{{{label}}}")));
        }
    }
    names
}

/// The files in the data directory, except for sled's own. Each run of digits is replaced by `N`.
fn data_files(dir: &Path) -> Names {
    let pattern = |path: &Path| {
        let path = path.strip_prefix(dir).unwrap();
        let path = if path.starts_with("state") { Path::new("state/") } else { path };
        let mut characters: Vec<char> =
            path.to_string_lossy().replace(char::is_numeric, "N").chars().collect();
        characters.dedup_by(|a, b| (*a, *b) == ('N', 'N'));
        String::from_iter(characters)
    };
    files_below(dir).iter().map(|path| pattern(path)).collect()
}

/// Registers instances in enough different states to fill the optional parts of the responses.
pub(super) fn populate(addr: SocketAddr) {
    let metadata = json!({"zone": "a", "version": "1", "prometheus.scrape": "true"});
    let orders = ["a", "b", "c"].map(|id| Document::new("ORDERS", id).set("metadata", metadata.clone()));
    let down = Document::new("BILLING", "a").set("status", json!("DOWN"));
    for instance in orders.iter().chain([&Document::new("BILLING", "a"), &down]) {
        assert_eq!(instance.register().expect(addr).status, 204);
    }
    let out_of_service = format!("{}/status?value=OUT_OF_SERVICE", orders[0].path());
    assert_eq!(Request::put(&out_of_service).expect(addr).status, 200);
    assert_eq!(orders[1].renew().expect(addr).status, 200);
    assert_eq!(orders[2].cancel().expect(addr).status, 200);
}

/// Which optional names appear depends on timing, so this test does not require that all of them are recorded.
#[test]
fn json_fields_metrics_and_data_files() {
    let cluster = Cluster::start_with(1, &["--snapshot-entries", "100", "--snapshot-keep-entries", "20"]);
    let (addr, data_dir) = (cluster.addrs()[0], &cluster.nodes[0].spec.data_dir);
    // Enough log entries for a snapshot.
    for _ in 0..120 {
        assert_eq!(Document::new("ORDERS", "b").register().expect(addr).status, 204);
    }
    populate(addr);
    let sources: [(&str, &dyn Fn() -> Names); 3] = [
        ("json_fields", &|| json_fields(addr)),
        ("metrics", &|| metrics(addr)),
        ("data_files", &|| data_files(data_dir)),
    ];
    for (kind, observe) in sources {
        let snapshot = Snapshot::load(kind);
        let current = until(kind, || {
            let current = observe();
            // Only Linux has process metrics.
            let is_unavailable = |name: &str| !cfg!(target_os = "linux") && name.starts_with("process_");
            snapshot
                .check_none_removed(|name| current.contains(name) || is_unavailable(name))
                .map(|()| current)
        });
        snapshot.record(&current);
    }
}
