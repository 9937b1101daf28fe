//! Upgrades the cluster's storage format, on the leader.
//!
//! A new cluster and the data of old releases have a format that is only replayed. The leader's first command raises it
//! to the newest format that every member supports. If a member does not respond, it uses the oldest written format,
//! which admission has checked. The same entry assigns the cluster ID, and begins the import of an initial registry.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::registry::InitialImport;

use crate::context::NodeContext;
use crate::propose::Submission;
use crate::raft::{Consensus, new_cluster_id};
use crate::state_machine::StateMachine;

/// How often the leader polls the members for their supported formats.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a new leader checks whether it has applied all committed entries.
const APPLIED_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Upgrades the format as members are upgraded. Returns once the cluster has reached this node's highest one.
pub(super) async fn upgrade_format(node: Arc<NodeContext>) {
    let highest = node.config.highest_format();
    let mut current_format = node.state_machine.watch_format();
    tokio::select! {
        _ = current_format.wait_for(|format| *format >= highest).map(drop) => {}
        () = node.consensus.while_leading(|| upgrade_while_leading(&node, highest)) => {}
    }
}

async fn upgrade_while_leading(node: &NodeContext, highest: StorageFormat) {
    let NodeContext { consensus, state_machine: machine, peers, proposer, .. } = node;
    while !consensus.caught_up() {
        tokio::time::sleep(APPLIED_CHECK_INTERVAL).await;
    }
    loop {
        let others = consensus.status().nodes.into_keys().filter(|id| *id != consensus.node_id());
        let common = newest_common_format(peers.newest_formats_of(others).await, highest);
        let oldest = StorageFormat::OLDEST_WRITTEN;
        let target = common.map_or(oldest, |common| common.max(oldest));
        if target > machine.format() {
            tracing::info!(format = target.number(), "upgrading the storage format");
            let commands = upgrade_commands(consensus, machine, target);
            if let Err(error) = proposer.propose(Submission::Leader(&commands)).await {
                tracing::info!(%error, "storage format upgrade failed; will retry");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn upgrade_commands(consensus: &Consensus, machine: &StateMachine, target: StorageFormat) -> Vec<Command> {
    let mut commands = vec![Command::RaiseFormat { to: target }];
    if consensus.identity().id().is_none() {
        commands.push(Command::SetClusterId { id: new_cluster_id(), replaces: None });
    }
    if machine.import_gate().must_begin() {
        commands.push(Command::AdvanceInitialImport { to: InitialImport::Pending });
    }
    commands
}

/// The newest format, up to `highest`, that all members support. `None` if a member is unreachable, since it
/// may come back with an older version.
fn newest_common_format(
    supported: impl IntoIterator<Item = Option<StorageFormat>>,
    highest: StorageFormat,
) -> Option<StorageFormat> {
    supported.into_iter().try_fold(highest, |lowest, supported| Some(lowest.min(supported?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_requires_support_from_every_member() {
        let [ten, eleven] = [10, 11].map(StorageFormat::from_stored);
        assert_eq!(newest_common_format([Some(ten), Some(eleven)], eleven), Some(ten));
        assert_eq!(newest_common_format([Some(eleven), Some(eleven)], ten), Some(ten));
        assert_eq!(newest_common_format([], ten), Some(ten));
        assert_eq!(newest_common_format([Some(ten), None], ten), None);
    }
}
