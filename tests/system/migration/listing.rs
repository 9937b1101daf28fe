//! Reads a server's registry, omitting fields that legitimately differ between servers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rs_registry_testkit::Request;
use serde_json::Value;

use super::environment::poll_slowly_until;
use super::eureka_server;

/// Fields that each server sets independently.
const SERVER_LOCAL_FIELDS: [&str; 3] =
    ["lastUpdatedTimestamp", "isCoordinatingDiscoveryServer", "actionType"];
const SERVER_LOCAL_LEASE_FIELDS: [&str; 4] =
    ["registrationTimestamp", "lastRenewalTimestamp", "evictionTimestamp", "serviceUpTimestamp"];

/// All instance documents, keyed by application and ID.
pub type Listing = BTreeMap<(String, String), Value>;

/// Fetches the registry, omitting the Eureka servers' own instances and server-local fields.
pub fn listing(addr: SocketAddr) -> Result<Listing, String> {
    let response =
        Request::get("/eureka/apps").accept_json().send(addr).map_err(|error| format!("{addr}: {error}"))?;
    if response.status != 200 {
        return Err(format!("{addr} returned {}", response.status));
    }
    let body = response.value();
    let apps = body["applications"]["application"].as_array().into_iter().flatten();
    let instances = apps.flat_map(|app| app["instance"].as_array().into_iter().flatten());
    let mut listing = Listing::new();
    for instance in instances.filter(|instance| instance["app"] != eureka_server::APP) {
        let text = |name: &str| instance[name].as_str().unwrap_or_default().to_owned();
        listing.insert((text("app"), text("instanceId")), strip_server_local_fields(instance.clone()));
    }
    Ok(listing)
}

/// Waits until the server's full registry, which Eureka caches, has `count` instances that are `UP`.
pub fn wait_for_up_instances(addr: SocketAddr, count: usize) {
    poll_slowly_until(&format!("{addr} lists {count} UP instances"), || {
        let listing = listing(addr)?;
        let is_complete =
            listing.len() == count && listing.values().all(|instance| instance["status"] == "UP");
        is_complete.then_some(()).ok_or_else(|| summary_line(addr))
    });
}

/// Returns an instance's status and overridden status.
pub fn statuses(listing: &Listing, app: &str, id: &str) -> Option<(String, String)> {
    let instance = listing.get(&(app.to_owned(), id.to_owned()))?;
    let text = |name: &str| instance[name].as_str().unwrap_or_default().to_owned();
    Some((text("status"), text("overriddenStatus")))
}

/// Describes the first difference between two listings, if any.
pub fn difference(left: &Listing, right: &Listing) -> Option<String> {
    let keys = left.keys().chain(right.keys());
    let mut differing = keys.filter(|key| left.get(key) != right.get(key));
    let (app, id) = differing.next()?;
    let key = (app.clone(), id.clone());
    let describe =
        |listing: &Listing| listing.get(&key).map_or_else(|| "nothing".to_owned(), Value::to_string);
    Some(format!("{app}/{id} differs: {} vs. {}", describe(left), describe(right)))
}

/// Summarizes the status of every instance on one line.
pub fn summary_line(addr: SocketAddr) -> String {
    match listing(addr) {
        Err(error) => error,
        Ok(listing) => {
            let describe = listing.iter().map(|((app, id), instance)| {
                format!("{app}/{id} {}", instance["status"].as_str().unwrap_or("?"))
            });
            describe.collect::<Vec<_>>().join(", ")
        }
    }
}

fn strip_server_local_fields(mut instance: Value) -> Value {
    if let Some(members) = instance.as_object_mut() {
        SERVER_LOCAL_FIELDS.iter().for_each(|name| drop(members.remove(*name)));
    }
    if let Some(lease) = instance["leaseInfo"].as_object_mut() {
        SERVER_LOCAL_LEASE_FIELDS.iter().for_each(|name| drop(lease.remove(*name)));
    }
    instance
}
