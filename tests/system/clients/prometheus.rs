//! Tests Prometheus service discovery. Eureka SD polls one server for all instances as XML; HTTP SD gets the
//! same targets from `/api/prometheus`.
//!
//! Eureka SD cannot use the shared scenario because it registers nothing and knows only one server. Its test
//! keeps that server running and kills the other nodes, including the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::Command;

use rs_registry_testkit::{Cluster, Document, Request, applications, until};
use serde::Deserialize;
use serde_json::Value;

use super::application::ClientProcess;
use super::client::{artifact_path, xml_escaped_key};
use super::edge_cases;

/// The labels of one target.
type Target = BTreeMap<String, String>;

const INSTANCE_LABEL_PREFIX: &str = "__meta_eureka_app_instance_";

/// Number of refreshes that prove discovery is still running.
const MIN_REFRESHES: u64 = 3;

#[derive(Debug, Deserialize)]
struct DiscoveryState {
    refreshes: u64,
    targets: Vec<Target>,
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn prometheus_survives_failover() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let [queried, other] = [(leader + 1) % 3, (leader + 2) % 3];
    let addr = cluster.nodes[queried].spec.http;
    edge_cases::register(cluster.nodes[other].spec.http);
    let config = format!("server: http://{addr}/eureka\nrefresh_interval: 1s\n");
    let mut prometheus = start(&cluster, "eureka", &config);
    wait_for_all_targets(&mut prometheus, addr);
    let problems = prometheus.query::<Vec<String>>("lint", &[&format!("http://{addr}/metrics")]);
    assert_eq!(problems, Ok(Vec::new()), "lint errors in the node's metrics");

    let orders = Document::new("ORDERS", "orders-1").lease_secs(3_600);
    assert_eq!(orders.register().expect(addr).status, 204);
    let up = wait_for_all_targets(&mut prometheus, addr);
    assert_eq!(label(&up, &orders, "status"), Some("UP".to_owned()));
    for change in ["/status?value=OUT_OF_SERVICE", "/metadata?zo:ne_1=%3Ca%3E%20%26"] {
        let changed = Request::put(&format!("{}{change}", orders.path())).expect(addr);
        assert_eq!(changed.status, 200, "{change}");
    }
    let changed = wait_for_all_targets(&mut prometheus, addr);
    assert_eq!(label(&changed, &orders, "status"), Some("OUT_OF_SERVICE".to_owned()));
    assert_eq!(label(&changed, &orders, "metadata_zo__003ane__1"), Some("<a> &".to_owned()));

    for index in [leader, other] {
        cluster.nodes[index].kill();
        assert_targets_stable(&mut prometheus, &changed);
    }
    for index in [leader, other] {
        cluster.nodes[index].start();
    }
    for index in [leader, other] {
        cluster.nodes[index].wait_ready();
    }
    edge_cases::renew(addr);
    assert_targets_stable(&mut prometheus, &changed);

    assert_eq!(orders.cancel().expect(cluster.nodes[leader].spec.http).status, 200);
    until("the target is removed", || match label(&discovered(&mut prometheus)?.1, &orders, "status") {
        None => Ok(()),
        Some(status) => Err(status),
    });
    wait_for_all_targets(&mut prometheus, addr);
    prometheus.stop();
    cluster.assert_states_equal();
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn prometheus_http_sd_finds_the_same_targets() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    edge_cases::register(addr);
    let manual = include_str!("../../../docs/clients/watch.md");
    let url =
        manual.lines().find_map(|line| line.trim().strip_prefix("- url: ")).expect("a URL in the manual");
    let url = url.replace("node1:8761", &addr.to_string());
    let mut prometheus = start(&cluster, "http", &format!("url: {url}\nrefresh_interval: 1s\n"));
    let status = format!("{INSTANCE_LABEL_PREFIX}status");
    until("Prometheus discovers the UP instances", || {
        let DiscoveryState { targets, .. } = prometheus.query("targets", &[])?;
        let without_url = |mut target: Target| {
            assert_eq!(target.remove("__meta_url").as_ref(), Some(&url));
            target
        };
        let actual: BTreeSet<Target> = targets.into_iter().map(without_url).collect();
        let expected: BTreeSet<Target> =
            expected_targets(addr).into_iter().filter(|target| target[&status] == "UP").collect();
        if actual == expected && !expected.is_empty() {
            Ok(())
        } else {
            Err(format!("{actual:?}, not {expected:?}"))
        }
    });
    prometheus.stop();
}

/// Starts the given kind of service discovery with `config`.
fn start(cluster: &Cluster, kind: &str, config: &str) -> ClientProcess {
    let mut command = Command::new(artifact_path("go/prometheus"));
    command.args([kind, config]);
    ClientProcess::start(&mut command, cluster.scratch("prometheus.log"))
}

/// Returns the refresh count and the most recently discovered targets.
fn discovered(prometheus: &mut ClientProcess) -> Result<(u64, BTreeSet<Target>), String> {
    let DiscoveryState { refreshes, targets } = prometheus.query("targets", &[])?;
    Ok((refreshes, targets.into_iter().map(unescape_metadata).collect()))
}

/// Waits until Prometheus has discovered every instance with the correct labels, and returns the targets.
fn wait_for_all_targets(prometheus: &mut ClientProcess, addr: SocketAddr) -> BTreeSet<Target> {
    until("the discovered targets match the node's registry", || {
        let (_, actual) = discovered(prometheus)?;
        let expected = expected_targets(addr);
        if actual == expected && !expected.is_empty() {
            Ok(actual)
        } else {
            Err(format!(
                "missing: {:?}; unexpected: {:?}",
                expected.difference(&actual).collect::<Vec<_>>(),
                actual.difference(&expected).collect::<Vec<_>>(),
            ))
        }
    })
}

/// Asserts that the targets stay unchanged over several refreshes.
fn assert_targets_stable(prometheus: &mut ClientProcess, expected: &BTreeSet<Target>) {
    let mut now = || discovered(prometheus).unwrap_or_else(|error| panic!("{error}"));
    let (before, _) = now();
    until("Prometheus has refreshed several more times", || {
        let (refreshes, actual) = now();
        assert_eq!(&actual, expected, "at refresh {refreshes}, observing since refresh {before}");
        if refreshes >= before + MIN_REFRESHES { Ok(()) } else { Err(format!("{refreshes} refreshes")) }
    });
}

fn label(targets: &BTreeSet<Target>, document: &Document, name: &str) -> Option<String> {
    let target = targets.iter().find(|target| target.get("instance") == Some(&document.id))?;
    target.get(&format!("{INSTANCE_LABEL_PREFIX}{name}")).cloned()
}

/// Unescapes XML entities in metadata labels, which Prometheus leaves escaped.
fn unescape_metadata(mut target: Target) -> Target {
    for (name, value) in &mut target {
        if name.contains("_metadata_") {
            let plain = quick_xml::escape::unescape(value);
            *value = plain.unwrap_or_else(|error| panic!("{name}: {value}: {error}")).into_owned();
        }
    }
    target
}

/// Returns the targets that Prometheus should derive from a node's registry.
fn expected_targets(addr: SocketAddr) -> BTreeSet<Target> {
    let instances = |(app, instances): (String, BTreeMap<String, Value>)| {
        instances.into_values().map(move |instance| target(&app, &instance))
    };
    applications(addr).into_iter().flat_map(instances).collect()
}

fn target(app: &str, instance: &Value) -> Target {
    let address = format!("{}:{}", text(&instance["hostName"]), instance["port"]["$"]);
    let mut target = Target::from([
        ("__address__".to_owned(), address),
        ("instance".to_owned(), text(&instance["instanceId"])),
        ("__meta_eureka_app_name".to_owned(), app.to_owned()),
    ]);
    let fields = [
        ("hostname", "/hostName"),
        ("homepage_url", "/homePageUrl"),
        ("statuspage_url", "/statusPageUrl"),
        ("healthcheck_url", "/healthCheckUrl"),
        ("ip_addr", "/ipAddr"),
        ("vip_address", "/vipAddress"),
        ("secure_vip_address", "/secureVipAddress"),
        ("status", "/status"),
        ("country_id", "/countryId"),
        ("id", "/instanceId"),
        ("port", "/port/$"),
        ("port_enabled", "/port/@enabled"),
        ("secure_port", "/securePort/$"),
        ("secure_port_enabled", "/securePort/@enabled"),
        ("datacenterinfo_name", "/dataCenterInfo/name"),
    ];
    for (name, field) in fields {
        let value = instance.pointer(field).map(text).unwrap_or_default();
        target.insert(format!("{INSTANCE_LABEL_PREFIX}{name}"), value);
    }
    add_metadata(&mut target, "datacenterinfo_metadata", &instance["dataCenterInfo"]["metadata"]);
    add_metadata(&mut target, "metadata", &instance["metadata"]);
    target
}

fn add_metadata(target: &mut Target, prefix: &str, metadata: &Value) {
    for (key, value) in metadata.as_object().into_iter().flatten().filter(|(key, _)| *key != "@class") {
        let escaped = xml_escaped_key(key).replace('☃', "_.2603");
        let name = escaped.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        target.insert(format!("{INSTANCE_LABEL_PREFIX}{prefix}_{name}"), text(value));
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
