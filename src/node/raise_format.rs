//! Upgrades the cluster's storage format, on the leader, once every member supports a newer one. The cluster
//! ID is assigned along with the first format that can store it.

use std::time::Duration;

use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;

use crate::raft::propose::Proposer;
use crate::raft::{Consensus, Peers, new_cluster_id};
use crate::state_machine::StateMachine;

/// How often the leader polls the members for their supported formats.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a new leader checks whether it has applied all committed entries.
const APPLIED_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Upgrades the format as members are upgraded. Returns once the cluster has reached `highest`.
pub async fn raise_format(
    consensus: &Consensus,
    machine: &StateMachine,
    peers: &Peers,
    proposer: &Proposer,
    highest: StorageFormat,
) {
    let mut written = machine.format_raised();
    let raising = || raise_while_leading(consensus, machine, peers, proposer, highest);
    tokio::select! {
        _ = written.wait_for(|format| *format >= highest) => {}
        () = consensus.while_leading(raising) => {}
    }
}

async fn raise_while_leading(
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
    let is_new = machine.with_registry(|registry| registry.sequence() == 0);
    loop {
        let members = consensus.status().nodes;
        let others = members.into_keys().filter(|id| *id != consensus.node_id());
        let read = peers.newest_formats_of(others).await;
        let to = read_by_all(read.into_values(), highest, is_new);
        if let Some(to) = to.filter(|to| *to > machine.format()) {
            tracing::info!(format = to.number(), "all members support a newer storage format; upgrading");
            if let Err(error) = proposer.propose_all_as_leader(&raise(consensus, to)).await {
                tracing::info!(%error, "storage format upgrade failed; will retry");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn raise(consensus: &Consensus, to: StorageFormat) -> Vec<Command> {
    let has_id = consensus.identity().id().is_some();
    let id = (to >= StorageFormat::WITH_CLUSTER_ID && !has_id)
        .then(|| Command::SetClusterId { id: new_cluster_id(), replaces: None });
    [Command::RaiseFormat { to }].into_iter().chain(id).collect()
}

/// The newest format, up to `highest`, that all members support. `None` if a member is unreachable, since it
/// may come back with an older version. Unreachable members are ignored in a new cluster.
fn read_by_all(
    read: impl IntoIterator<Item = Option<StorageFormat>>,
    highest: StorageFormat,
    is_new: bool,
) -> Option<StorageFormat> {
    read.into_iter().try_fold(highest, |least, read| match read {
        Some(read) => Some(least.min(read)),
        None => is_new.then_some(least),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_raised_when_every_member_reads_it() {
        let [one, two, three] = [1, 2, 3].map(StorageFormat::from_stored);
        assert_eq!(read_by_all([Some(two), Some(three)], three, false), Some(two));
        assert_eq!(read_by_all([Some(three), Some(three)], two, false), Some(two));
        assert_eq!(read_by_all([], two, false), Some(two));
        assert_eq!(read_by_all([Some(two), None], two, false), None);
        assert_eq!(read_by_all([Some(two), None], two, true), Some(two));
        assert_eq!(read_by_all([Some(one), None], two, true), Some(one));
    }
}
