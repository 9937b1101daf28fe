//! Continuously polls every node and checks that no live instance is missing, expired or re-registered.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_testkit::{ClientResponse, FailoverClient, Request};
use serde_json::Value;
use tokio::time::sleep;

use super::recorder::{TrialRecorder, ViolationKind};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Registration timestamps by instance ID.
pub type RegistrationTimes = BTreeMap<String, u64>;

/// Spawns one reader per node on the current runtime.
pub fn start(addrs: &[SocketAddr], registered: &Arc<RegistrationTimes>, recorder: &Arc<TrialRecorder>) {
    for addr in addrs {
        let checker = RegistryChecker {
            addr: *addr,
            client: FailoverClient::new(REQUEST_TIMEOUT),
            registered: registered.clone(),
            recorder: recorder.clone(),
        };
        tokio::spawn(checker.run());
    }
}

/// Parses an `/eureka/apps` response body and returns the instances whose ID matches `filter`.
pub fn registered(body: &[u8], filter: impl Fn(&str) -> bool) -> Result<RegistrationTimes, String> {
    let body: Value = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let mut registered = RegistrationTimes::new();
    for instance in instances(&body) {
        let id = instance["instanceId"].as_str().ok_or("an instance without an id")?;
        let registered_ms = instance["leaseInfo"]["registrationTimestamp"].as_u64().ok_or("no timestamp")?;
        if filter(id) {
            registered.insert(id.to_owned(), registered_ms);
        }
    }
    Ok(registered)
}

fn instances(body: &Value) -> impl Iterator<Item = &Value> {
    let apps = body["applications"]["application"].as_array().into_iter().flatten();
    apps.flat_map(|app| app["instance"].as_array().into_iter().flatten())
}

struct RegistryChecker {
    addr: SocketAddr,
    client: FailoverClient,
    registered: Arc<RegistrationTimes>,
    recorder: Arc<TrialRecorder>,
}

impl RegistryChecker {
    async fn run(self) {
        let (mut full_etag, mut delta_etag) = (None, None);
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(response) = self.read("/eureka/apps", &mut full_etag).await {
                self.check_full_registry(&response.body);
            }
            if let Some(response) = self.read("/eureka/apps/delta", &mut delta_etag).await {
                self.check_delta(&response.body);
            }
        }
    }

    /// Sends a conditional GET. Returns `None` if the node is unreachable or the resource is unchanged.
    async fn read(&self, path: &str, etag: &mut Option<String>) -> Option<ClientResponse> {
        let mut request = Request::get(path).accept_json();
        if let Some(etag) = etag {
            request = request.header("If-None-Match", etag);
        }
        let response = self.client.send(self.addr, &request).await.ok()?;
        self.recorder.record_read();
        match response.status {
            304 => return None,
            503 if self.recorder.stale_node.get() == Some(&self.addr) => return None,
            200 => *etag = response.header("etag").map(str::to_owned),
            status => self.report_violation(&format!("GET {path} returned {status}")),
        }
        Some(response)
    }

    fn check_full_registry(&self, body: &[u8]) {
        match registered(body, |id| self.registered.contains_key(id)) {
            Err(error) => self.report_violation(&error),
            Ok(actual) => {
                for (id, first) in self.registered.iter() {
                    match actual.get(id) {
                        Some(registered_ms) if registered_ms == first => {}
                        Some(_) => self.report_violation(&format!("{id} was lost and re-registered")),
                        None => self.report_violation(&format!("{id} is missing")),
                    }
                }
            }
        }
    }

    fn check_delta(&self, body: &[u8]) {
        let body: Value = match serde_json::from_slice(body) {
            Ok(body) => body,
            Err(error) => return self.report_violation(&error.to_string()),
        };
        let deleted = instances(&body).filter(|instance| instance["actionType"] == "DELETED");
        let ids: BTreeSet<&str> = deleted.filter_map(|instance| instance["instanceId"].as_str()).collect();
        for id in ids.into_iter().filter(|id| self.registered.contains_key(*id)) {
            self.report_violation(&format!("the delta reports {id} as deleted"));
        }
    }

    fn report_violation(&self, description: &str) {
        self.recorder.record_violation(ViolationKind::Read, &format!("{}: {description}", self.addr));
    }
}
