//! `rs-registry import`, which copies the registry of Eureka servers into a cluster.

mod cached_listings;
mod dry_run;
pub mod fake;
mod follow;
mod hostile;
mod initial_registry;
mod once;
mod ownership;

use rs_registry_testkit::{Applications, Document};
use serde_json::Value;

/// Clears the server-assigned fields so that registries from two servers can be compared.
fn without_server_fields(mut applications: Applications) -> Applications {
    for instance in applications.values_mut().flat_map(|instances| instances.values_mut()) {
        for time in
            ["registrationTimestamp", "lastRenewalTimestamp", "evictionTimestamp", "serviceUpTimestamp"]
        {
            instance["leaseInfo"][time] = Value::Null;
        }
        instance["lastUpdatedTimestamp"] = Value::Null;
        instance["actionType"] = Value::Null;
    }
    applications
}

/// Builds a document with a fixed `lastDirtyTimestamp`, so it is identical on every server.
fn document(app: &str, id: &str) -> Document {
    Document::new(app, id).set("lastDirtyTimestamp", "1700000000000".into())
}
