//! `recover`: rewrites the membership in a stopped node's data directory.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use rs_registry_core::cluster::StorageFormatRange;
use serde_json::{Value, json};

use super::load_node_config;
use super::output::OutputArgs;
use crate::config::{Config, InitialCluster};
use crate::node::{RecoveryPlan, StoppedNode};
use crate::peers::AddressChange;
use crate::raft::NodeId;

/// Recover a cluster that permanently lost quorum, or whose addresses have all changed
///
/// Modifies the data directory of a stopped node. Without --yes, only shows what would change and what may be
/// lost. If a majority is still running, use `rs-registry cluster` instead.
///
/// After losing a majority, run this on one surviving node, with only that node in --members. If only the
/// addresses changed, stop all nodes and run this on each, with all voters in --members.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The stopped node's configuration file, in place of --data-dir and --members; that node becomes the only member
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// With --config, keep all voters, and give them the addresses in that file
    #[arg(long, requires = "config", conflicts_with = "members")]
    new_addresses: bool,

    /// Data directory of the stopped node
    #[arg(long, value_name = "DIR", env = "RS_REGISTRY_DATA_DIR", required_unless_present = "config")]
    data_dir: Option<PathBuf>,

    /// New members and their peer addresses: ID=HOST:PORT,...
    #[arg(long, value_name = "ID=HOST:PORT,...", required_unless_present = "config")]
    members: Option<InitialCluster>,

    /// Apply the change instead of previewing it
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the recovery plan, and applies it if `--yes` is set.
pub(crate) fn run(args: RecoverArgs) -> anyhow::Result<()> {
    rs_registry_client_cli::cli::runtime()?.block_on(recover(args))
}

async fn recover(args: RecoverArgs) -> anyhow::Result<()> {
    let config = args.config.as_deref().map(load_node_config).transpose()?;
    let data_dir = args.data_dir.as_ref().or(config.as_ref().map(|config| &config.data_dir));
    let node =
        StoppedNode::open(data_dir.context("pass --config or --data-dir")?, StorageFormatRange::SUPPORTED)
            .await?;
    let new_members = match (args.members, &config) {
        (Some(members), _) => members,
        (None, Some(config)) => members_from_config(config, &node, args.new_addresses)?,
        (None, None) => bail!("pass --config or --members"),
    };
    let members = new_members.iter().map(|(id, addr)| (*id, addr.to_string())).collect();
    let node_id = node.marker.node_id;
    let recovery = RecoveryPlan::plan(node_id, &node.on_disk, &members)
        .map_err(|reason| anyhow!("--members: {reason}"))?;
    args.output.print_if_text(&format!("{}\n{}", describe_node(&node), describe_plan(&node, &recovery)))?;
    let plan = plan_json(&node, &recovery);
    if !args.yes {
        args.output.print_if_json(&json!({"applied": false, "plan": plan}))?;
        bail!("nothing was changed; run it again with --yes to make this change");
    }
    let copy = node.recover(&recovery).await?;
    let next_steps = next_steps(node_id, &recovery, &new_members);
    let old_data_dir = copy.as_ref().map(|copy| copy.to_string_lossy());
    let json = json!({"applied": true, "plan": plan, "old_data_dir": old_data_dir, "next_steps": next_steps});
    let backup_notice = copy.map_or_else(String::new, |copy| {
        format!(
            "The old data is kept in {}. To roll back, start the node with that as its data_dir. Remove it once the \
             cluster is healthy.\n",
            copy.display()
        )
    });
    args.output.print(&format!("\nDone. {backup_notice}{next_steps}\n"), &json)
}

fn members_from_config(
    config: &Config,
    node: &StoppedNode,
    keeps_voters: bool,
) -> anyhow::Result<InitialCluster> {
    if config.node_id != node.marker.node_id {
        bail!(
            "the configuration is for node {}, but the data is node {}'s; pass that node's file to --config",
            config.node_id,
            node.marker.node_id
        );
    }
    if !keeps_voters {
        return Ok(InitialCluster::new([(config.node_id, config.peer_addr.clone())])?);
    }
    let listed = config.known_members().filter(|(id, _)| node.on_disk.members.contains_key(id));
    let members = InitialCluster::new(listed.map(|(id, addr)| (*id, addr.clone())))?;
    // With only this node left, the plan would be to remove the others.
    if let Some(id) = node.on_disk.voters.iter().find(|id| !members.contains_key(id)) {
        bail!(
            "the configuration has no address for node {id}, which is a voter; add it to additional_members"
        );
    }
    Ok(members)
}

fn plan_json(node: &StoppedNode, recovery: &RecoveryPlan) -> Value {
    let kind = match recovery {
        RecoveryPlan::SingleMember { .. } => "single_member",
        RecoveryPlan::ChangeAddresses(_) => "change_addresses",
    };
    json!({
        "kind": kind,
        "description": describe_plan(node, recovery).trim_end(),
        "node_id": node.marker.node_id,
        "cluster": node.marker.cluster_id,
        "last_log_term": node.on_disk.term,
        "last_log_index": node.on_disk.index,
        "members": node.on_disk.members,
        "voters": node.on_disk.voters,
    })
}

fn describe_node(node: &StoppedNode) -> String {
    let on_disk = &node.on_disk;
    let members: Vec<String> = on_disk
        .members
        .iter()
        .map(|(id, addr)| {
            format!("{id}={addr}{}", if on_disk.voters.contains(id) { "" } else { " (learner)" })
        })
        .collect();
    format!(
        "Node {} of cluster {:?}: its log ends at term {}, index {}, with the members {}.\n",
        node.marker.node_id,
        node.marker.cluster_id,
        on_disk.term,
        on_disk.index,
        members.join(", ")
    )
}

fn describe_plan(node: &StoppedNode, recovery: &RecoveryPlan) -> String {
    match recovery {
        RecoveryPlan::SingleMember { peer_addr } => format!(
            "Node {} at {peer_addr} becomes the only member, and continues with the entries in its log.\n\
             Writes that the lost nodes acknowledged and that are not in this log are lost. If several nodes survive, run \
             this without --yes on each of them, and recover the one with the highest last log term, using the highest \
             index to break ties.\n\
             Never start another node of this cluster with its old data. This node will reject it because the cluster gets a \
             new ID, but several such nodes could revive the old cluster, and a format 1 cluster has no ID.\n",
            node.marker.node_id
        ),
        RecoveryPlan::ChangeAddresses(moved) => format!(
            "The voters are unchanged, and nothing is lost. After it restarts, this node will connect to \
             {}.\n",
            describe_moves(moved)
        ),
    }
}

fn describe_moves(moved: &BTreeMap<NodeId, AddressChange>) -> String {
    let describe_moves =
        moved.iter().map(|(id, AddressChange { from, to })| format!("node {id} at {to} instead of {from}"));
    describe_moves.collect::<Vec<_>>().join(", ")
}

/// Without `--join`, a node that lists only itself would bootstrap a second cluster after losing its disk.
fn next_steps(node_id: NodeId, recovery: &RecoveryPlan, members: &InitialCluster) -> String {
    match recovery {
        RecoveryPlan::SingleMember { peer_addr } => format!(
            "Start this node with rs-registry serve --join --peer-addr {peer_addr} \
             --initial-cluster {node_id}={peer_addr}. Keep --join, and remove any replaces setting. Then add other nodes, \
             each with an empty data directory: start it with --join, and use `rs-registry cluster add-learner` and \
             `promote`. Finally, list them in this node's --initial-cluster, so that it finds them after a disk loss."
        ),
        RecoveryPlan::ChangeAddresses(_) => format!(
            "Do the same on every other node. Then start them all with rs-registry serve, each with its new --peer-addr, \
             --join in place of any replaces setting, and --initial-cluster {members}."
        ),
    }
}
