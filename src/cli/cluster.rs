//! `cluster`: shows the members of a running cluster, and changes them.

mod eureka_servers;
mod health;
mod look;
mod reasons;
mod status;

use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use self::health::{relies_on_leader, unhealthy};
use self::look::Look;
use self::reasons::reasons;
use super::admin_client::AdminClient;
use super::node_id::node_id;
use super::nodes::NodesArgs;
use super::{print, print_to_stderr};
use crate::config::HostPort;
use crate::input::whole_number;
use crate::raft::{NodeId, voter_count_warning};

/// Shows the members of a running cluster, adds and removes members, and transfers leadership
///
/// It can ask any node, which forwards changes to the leader. The leader refuses changes that would lose the quorum.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    #[command(subcommand)]
    subcommand: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Shows the members, the leader and how far each member lags, or why there is no leader
    ///
    /// It asks all nodes of --urls, so give all of them.
    Status {
        /// Prints JSON: the status from the leader, or else from another node, and the answer of each URL
        #[arg(long)]
        json: bool,
        /// Exits with 3 if there is no leader; without this, with 0 as soon as a node answers
        #[arg(long)]
        exit_code: bool,
    },
    /// Adds a node that was started with --join as a learner, which gets all data and serves reads but does not vote
    AddLearner {
        /// Id of the node, and the address at which the other nodes reach it
        #[arg(value_name = "ID=HOST:PORT", value_parser = new_member)]
        member: (NodeId, HostPort),
    },
    /// Makes a learner a voter, once it has caught up
    Promote {
        /// Id of the learner
        #[arg(value_name = "ID", value_parser = node_id)]
        node_id: NodeId,
    },
    /// Sets the address at which the other nodes reach a member, after it was started with a new one
    SetAddress {
        /// Id of the member, and its new address
        #[arg(value_name = "ID=HOST:PORT", value_parser = new_member)]
        member: (NodeId, HostPort),
    },
    /// Removes a member for good; its id must never be used again
    ///
    /// If there is no such member, nothing is to be done, and the exit code is 0 too: so it can be run again after an answer
    /// was lost.
    Remove {
        /// Id of the member
        #[arg(value_name = "ID", value_parser = node_id)]
        node_id: NodeId,
    },
    /// Makes another voter the leader
    ///
    /// With an ID, exits with 1 if a different node wins the election.
    TransferLeader {
        /// Id of the new leader [default: the voter that lags least]
        #[arg(value_name = "ID", value_parser = node_id)]
        to: Option<NodeId>,
    },
    /// Waits until there is a leader, and all members follow it and have caught up
    ///
    /// It asks each member, at its URL or through another node that reaches it.
    WaitHealthy {
        /// Fails with exit code 1 after this many seconds
        #[arg(long, value_name = "SECS", default_value_t = 60, value_parser = whole_number::<u32>(0..=1_000_000_000))]
        timeout_secs: u32,
    },
}

/// The result of a command that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// There is no leader, and the exit code has to say so.
    NoLeader,
}

/// Up to a second passes until the leader notices that a member has stopped.
const LEADER_NOTICE_TIME: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// # Errors
/// If no node answers, or the leader refuses the change.
pub fn run(args: ClusterArgs) -> anyhow::Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the client")?;
    runtime.block_on(act(&args.nodes.client()?, args.subcommand))
}

async fn act(client: &AdminClient, subcommand: Subcommands) -> anyhow::Result<Outcome> {
    let done = match subcommand {
        Subcommands::Status { json, exit_code } => {
            let has_leader = show(client, json).await?;
            return Ok(if has_leader || !exit_code { Outcome::Done } else { Outcome::NoLeader });
        }
        Subcommands::WaitHealthy { timeout_secs } => {
            wait_healthy(client, Duration::from_secs(timeout_secs.into())).await
        }
        Subcommands::AddLearner { member: (node_id, peer_addr) } => {
            let body = json!({"node_id": node_id, "peer_addr": peer_addr.to_string()});
            change(client, Method::POST, "/api/cluster/members", Some(body)).await
        }
        Subcommands::Promote { node_id } => {
            let path = format!("/api/cluster/members/{node_id}/promote");
            change_voters(client, Method::POST, &path, Some(json!({}))).await
        }
        Subcommands::SetAddress { member: (node_id, peer_addr) } => {
            let path = format!("/api/cluster/members/{node_id}/address");
            change(client, Method::POST, &path, Some(json!({"peer_addr": peer_addr.to_string()}))).await
        }
        Subcommands::Remove { node_id } => {
            change_voters(client, Method::DELETE, &format!("/api/cluster/members/{node_id}"), None).await
        }
        Subcommands::TransferLeader { to } => {
            let body = to.map_or(json!({}), |to| json!({"to": to}));
            change(client, Method::POST, "/api/cluster/transfer-leader", Some(body)).await
        }
    };
    done.map(|()| Outcome::Done)
}

async fn change(client: &AdminClient, method: Method, path: &str, body: Option<Value>) -> anyhow::Result<()> {
    let answer = client.ask(method, path, body.as_ref()).await?.good()?;
    let done = answer["done"].as_str().context(
        "the server responded with 200 but did not confirm the change; check that --urls points to rs-registry nodes",
    )?;
    print(&format!("{done}\n"))
}

async fn change_voters(
    client: &AdminClient,
    method: Method,
    path: &str,
    body: Option<Value>,
) -> anyhow::Result<()> {
    change(client, method, path, body).await?;
    // The change is committed, so a failed status request must not fail the command.
    if let Ok(look) = Look::at(client).await {
        warn_about_voter_count(&look);
    }
    Ok(())
}

fn warn_about_voter_count(look: &Look) {
    if let Some(warning) = voter_count_warning(look.status.voters.len()) {
        print_to_stderr(&format!("warning: {warning}"));
    }
}

/// Shows the status, and returns whether there is a leader.
async fn show(client: &AdminClient, json: bool) -> anyhow::Result<bool> {
    let look = Look::at(client).await?;
    let (status, reasons) = (look.status.to_string(), reasons(&look));
    if json {
        print(&format!("{:#}\n", look.json()))?;
    } else if reasons.is_empty() {
        print(&format!("{status}\n"))?;
    } else {
        print(&format!("{}\n{reasons}", status.trim_end()))?;
    }
    warn_about_voter_count(&look);
    Ok(look.status.leader_id.is_some())
}

async fn wait_healthy(client: &AdminClient, patience: Duration) -> anyhow::Result<()> {
    let start = Instant::now();
    let deadline = start + patience;
    let mut last_reason = String::new();
    let mut committed = None;
    loop {
        let look = tokio::time::timeout_at(deadline, Look::at(client)).await;
        let reason = match look {
            Ok(Ok(look)) => {
                // Only the first index counts: under load, a healthy member always lacks the newest entries.
                committed = committed.or_else(|| look.committed_index());
                match unhealthy(&look, committed.unwrap_or(0)) {
                    None if relies_on_leader(&look) && start.elapsed() < LEADER_NOTICE_TIME => {
                        "some members can only be judged by the leader, which may not have noticed yet that one has stopped"
                            .to_owned()
                    }
                    None => return print(&format!("healthy: {}\n", look.status.summary())),
                    Some(reason) => reason,
                }
            }
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) if last_reason.is_empty() => "no node answered".to_owned(),
            Err(_) => last_reason.clone(),
        };
        if Instant::now() >= deadline {
            anyhow::bail!("not healthy after {} s: {reason}", patience.as_secs());
        }
        if reason != last_reason {
            print_to_stderr(&format!("waiting: {reason}"));
            last_reason = reason;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn new_member(text: &str) -> Result<(NodeId, HostPort), String> {
    let (id, addr) = text.split_once('=').ok_or("write ID=HOST:PORT, such as 4=node4.internal:9761")?;
    Ok((node_id(id)?, addr.parse().map_err(|error| format!("{error}"))?))
}
