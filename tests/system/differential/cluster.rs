//! The cluster under test. All instances are deregistered before each sequence.

use std::collections::HashSet;

use rs_registry_testkit::{Cluster, Request, Response};
use serde_json::{Value, json};

use super::keep_alive::KeepAliveClient;
use super::target::Target;
use super::text::encode;

pub struct ClusterUnderTest {
    cluster: Cluster,
    clients: Vec<KeepAliveClient>,
    node: usize,
    stale_delta_entries: HashSet<DeltaEntryKey>,
}

/// Identifies a delta entry by application, ID, host name and update time.
#[derive(Debug, PartialEq, Eq, Hash)]
struct DeltaEntryKey([String; 4]);

/// Long timeouts, so that a busy machine does not trigger an election and a 503, which Eureka never returns.
const LONG_TIMEOUT_FLAGS: [&str; 4] = [
    "--election-timeout-min-ms=5000",
    "--election-timeout-max-ms=8000",
    "--write-timeout-ms=15000",
    "--heartbeat-interval-ms=200",
];

impl ClusterUnderTest {
    pub fn start() -> Self {
        let cluster = Cluster::start_with(3, &LONG_TIMEOUT_FLAGS);
        let clients = cluster.addrs().into_iter().map(KeepAliveClient::new).collect();
        Self { cluster, clients, node: 0, stale_delta_entries: HashSet::new() }
    }

    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// Selects a node (modulo the cluster size) and deregisters all instances.
    pub fn reset(&mut self, node: usize) {
        self.node = node % self.clients.len();
        self.client().disconnect();
        let list = self.read("/eureka/apps?consistency=linearizable");
        for instance in instances(&list) {
            let (app, id) = (encode(&text(instance, "/app")), encode(&id_of(instance)));
            let response = self.client().round_trip(&Request::delete(&format!("/eureka/apps/{app}/{id}")));
            assert_eq!(response.status, 200, "{instance}: {response:?}");
        }
        let delta = self.read("/eureka/apps/delta");
        self.stale_delta_entries = instances(&delta).map(DeltaEntryKey::of).collect();
    }

    /// The node remembers each instance's latest batched heartbeat that got a 404, unless it has no timestamp.
    pub fn forget_requested_registrations(&mut self, targets: impl Iterator<Item = Target>) {
        let heartbeats: Vec<Value> = targets
            .map(|target| json!({"action": "Heartbeat", "appName": target.app(), "id": target.id()}))
            .collect();
        let body = json!({"replicationList": heartbeats}).to_string();
        let response = self.client().round_trip(&Request::post("/eureka/peerreplication/batch/").json(body));
        assert_eq!(response.status, 200, "{response:?}");
    }

    /// Returns the connection to the current sequence's node.
    pub fn client(&mut self) -> &mut KeepAliveClient {
        &mut self.clients[self.node]
    }

    /// Removes entries left by earlier sequences from a delta.
    pub fn strip_stale_delta_entries(&self, mut delta: Value, in_xml: bool) -> Value {
        let listed = delta.pointer_mut("/applications/application").and_then(Value::as_array_mut);
        if let Some(applications) = listed {
            for application in applications.iter_mut() {
                if let Some(instances) = application["instance"].as_array_mut() {
                    instances
                        .retain(|instance| !self.stale_delta_entries.contains(&DeltaEntryKey::of(instance)));
                }
            }
            applications.retain(|application| application["instance"] != json!([]));
            // XML omits an empty list; JSON includes it.
            if applications.is_empty() && !self.stale_delta_entries.is_empty() && in_xml {
                delta["applications"].as_object_mut().map(|members| members.remove("application"));
            }
        }
        delta
    }

    fn read(&mut self, path: &str) -> Value {
        let response: Response = self.client().round_trip(&Request::get(path).accept_json());
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.value()
    }
}

impl DeltaEntryKey {
    fn of(instance: &Value) -> Self {
        // Normalize the characters that XML output replaces.
        let text = |instance, path| text(instance, path).replace(['\u{1}', '\u{ffff}'], "\u{fffd}");
        let updated_at = instance["lastUpdatedTimestamp"].as_i64().map(|millis| millis.to_string());
        Self([
            text(instance, "/app"),
            text(instance, "/instanceId"),
            text(instance, "/hostName"),
            updated_at.unwrap_or_else(|| text(instance, "/lastUpdatedTimestamp")),
        ])
    }
}

fn instances(document: &Value) -> impl Iterator<Item = &Value> {
    let applications = document["applications"]["application"].as_array().into_iter().flatten();
    applications.flat_map(|application| application["instance"].as_array().into_iter().flatten())
}

fn text(instance: &Value, path: &str) -> String {
    instance.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Returns the ID under which an instance is registered.
fn id_of(instance: &Value) -> String {
    let names = ["/instanceId", "/dataCenterInfo/metadata/instance-id", "/hostName"];
    let ids = names.into_iter().map(|name| text(instance, name));
    ids.into_iter().find(|id| !id.is_empty()).unwrap_or_else(|| panic!("the instance has no id: {instance}"))
}
