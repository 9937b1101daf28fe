//! Upgrades the cluster's storage format, on the leader, once every member supports a newer one. The cluster
//! ID is assigned along with the first format that can store it, and the import of an initial registry begins in
//! the same entry.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::registry::InitialImport;

use crate::raft::propose::{Proposer, Submission};
use crate::raft::{Consensus, Peers, new_cluster_id};
use crate::state_machine::StateMachine;

/// How often the leader polls the members for their supported formats.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a new leader checks whether it has applied all committed entries.
const APPLIED_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Upgrades the format as members are upgraded. Returns once the cluster has reached `highest`.
pub(crate) async fn upgrade_format(
    consensus: &Consensus,
    machine: &StateMachine,
    peers: &Peers,
    proposer: &Proposer,
    highest: StorageFormat,
) {
    let mut current_format = machine.watch_format();
    let upgrade = || upgrade_while_leading(consensus, machine, peers, proposer, highest);
    tokio::select! {
        _ = current_format.wait_for(|format| *format >= highest).map(drop) => {}
        () = consensus.while_leading(upgrade) => {}
    }
}

async fn upgrade_while_leading(
    consensus: &Consensus,
    machine: &StateMachine,
    peers: &Peers,
    proposer: &Proposer,
    highest: StorageFormat,
) {
    while !consensus.caught_up() {
        tokio::time::sleep(APPLIED_CHECK_INTERVAL).await;
    }
    // Before the first registration, an unreachable member cannot hold any data in an older format.
    let was_empty = machine.with_registry(|registry| registry.sequence() == 0);
    let descriptions = peers.descriptions().into_iter();
    let mut last_reported: BTreeMap<_, _> = descriptions.map(|(id, peer)| (id, peer.max_format)).collect();
    loop {
        let members = consensus.status().nodes;
        let others = members.into_keys().filter(|id| *id != consensus.node_id());
        let supported = peers.newest_formats_of(others).await;
        last_reported.retain(|id, _| supported.contains_key(id));
        last_reported.extend(supported.iter().filter_map(|(id, format)| Some((*id, (*format)?))));
        // A member's limit still applies after it has stopped.
        let allowed = last_reported.values().copied().fold(highest, StorageFormat::min);
        let is_new_cluster = was_empty && machine.format() == StorageFormat::FIRST;
        let target = newest_common_format(supported.into_values(), allowed, is_new_cluster);
        let begins_import = machine.import_gate().must_begin();
        // An upgrade without the import would let the cluster serve an empty registry.
        let target = target.filter(|target| !begins_import || *target >= StorageFormat::INITIAL_REGISTRY);
        if let Some(target) = target.filter(|target| *target > machine.format()) {
            tracing::info!(
                target: "rs_registry::node::raise_format",
                format = target.number(),
                "all members support a newer storage format; upgrading"
            );
            if let Err(error) = proposer
                .propose(Submission::Leader(&upgrade_commands(consensus, target, begins_import)))
                .await
            {
                tracing::info!(
                    target: "rs_registry::node::raise_format",
                    %error,
                    "storage format upgrade failed; will retry"
                );
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn upgrade_commands(consensus: &Consensus, target: StorageFormat, begins_import: bool) -> Vec<Command> {
    let has_id = consensus.identity().id().is_some();
    let id = (target >= StorageFormat::CLUSTER_IDS && !has_id)
        .then(|| Command::SetClusterId { id: new_cluster_id(), replaces: None });
    let import = begins_import.then_some(Command::AdvanceInitialImport { to: InitialImport::Pending });
    [Command::RaiseFormat { to: target }].into_iter().chain(id).chain(import).collect()
}

/// The newest format, up to `highest`, that all members support. `None` if a member is unreachable, since it
/// may come back with an older version. Unreachable members are ignored in a new cluster.
fn newest_common_format(
    supported: impl IntoIterator<Item = Option<StorageFormat>>,
    highest: StorageFormat,
    is_new_cluster: bool,
) -> Option<StorageFormat> {
    supported.into_iter().try_fold(highest, |lowest, supported| match supported {
        Some(supported) => Some(lowest.min(supported)),
        None => is_new_cluster.then_some(lowest),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_requires_support_from_every_member() {
        let [one, two, three] = [1, 2, 3].map(StorageFormat::from_stored);
        assert_eq!(newest_common_format([Some(two), Some(three)], three, false), Some(two));
        assert_eq!(newest_common_format([Some(three), Some(three)], two, false), Some(two));
        assert_eq!(newest_common_format([], two, false), Some(two));
        assert_eq!(newest_common_format([Some(two), None], two, false), None);
        assert_eq!(newest_common_format([Some(two), None], two, true), Some(two));
        assert_eq!(newest_common_format([Some(one), None], two, true), Some(one));
    }
}
