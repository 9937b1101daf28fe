//! The size and versions of the cluster in a [`super::trial::Trial`] and in [`super::contended`].
//!
//! - `CHAOS_NODES` is the number of voters, three by default.
//! - `CHAOS_LEADER=released` or `current` mixes this version with `RELEASED_BINARY`, and names the one that leads
//!   before each fault. The versions alternate, so replacing that leader needs votes from both.

use rs_registry_testkit::{Cluster, NodeBinary, NodeSpec, Request, env_value, until};
use serde_json::json;

pub fn node_count() -> u64 {
    let count = env_value("CHAOS_NODES").unwrap_or(3);
    assert!(count >= 3, "invalid CHAOS_NODES={count}: use 3 or more");
    count
}

/// The leader's version and the other one, in a mixed cluster.
fn mixed_versions() -> Option<[NodeBinary; 2]> {
    match env_value::<String>("CHAOS_LEADER")?.as_str() {
        "released" => Some([NodeBinary::Released, NodeBinary::Current]),
        "current" => Some([NodeBinary::Current, NodeBinary::Released]),
        other => panic!("invalid CHAOS_LEADER={other}: use released or current"),
    }
}

pub fn assign_versions(specs: &mut [NodeSpec]) {
    let Some(versions) = mixed_versions() else { return };
    for (spec, version) in specs.iter_mut().zip(versions.into_iter().cycle()) {
        spec.binary = version;
    }
}

/// In a mixed cluster, transfers leadership back to the selected version.
pub fn restore_leader_version(cluster: &mut Cluster) {
    let Some([version, _]) = mixed_versions() else { return };
    let body = json!({"to": cluster.nodes[0].spec.id}).to_string();
    let transfer = Request::post("/api/cluster/transfer-leader").json(body);
    until(&format!("the {version:?} version leads"), || {
        let index = cluster.leader();
        let leader = &cluster.nodes[index].spec;
        if leader.binary == version {
            return Ok(());
        }
        Err(transfer.expect(leader.http).text())
    });
}
