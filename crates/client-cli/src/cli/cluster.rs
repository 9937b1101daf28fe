//! `cluster`: shows and changes the membership of a running cluster.

mod health;
mod status;
mod survey;

use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use hyper::Method;
use rs_registry_api::NodeId;
use rs_registry_api::cluster::{
    AddMemberRequest, MembershipChanged, PromoteMemberRequest, SetMemberAddressRequest,
    TransferLeaderRequest, voter_count_warning,
};
use rs_registry_support::input::HostPort;
use serde_json::{Value, json};
use status::reasons;
use tokio::time::{Instant, sleep};

use self::health::{first_problem, missing_member};
use self::survey::ClusterSurvey;
use super::admin_client::{AdminClient, parse};
use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::print_to_stderr;
use super::seconds::duration_in_range;

/// Show cluster status, add or remove members, and transfer leadership
///
/// Any node accepts these requests and forwards changes to the leader. The leader rejects changes that would
/// lose quorum.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    #[command(flatten)]
    output: OutputArgs,

    #[command(subcommand)]
    subcommand: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Show the members, the leader and replication lag, or why there is no leader
    ///
    /// Queries every URL in --urls, so list all nodes. JSON output has the status from the leader (or another
    /// node) and the result for each URL.
    Status {
        #[command(flatten)]
        output: OutputArgs,
        /// Exit with 3 if there is no leader; by default, exit with 0 if any node responds
        #[arg(long)]
        exit_code: bool,
    },
    /// Add a node started with --join as a learner, which replicates data and serves reads but cannot vote
    AddLearner {
        /// Node ID and peer address
        #[arg(value_name = "ID=HOST:PORT", value_parser = parse_member)]
        member: (NodeId, HostPort),
    },
    /// Promote a learner to voter once it has caught up
    Promote {
        /// Learner ID
        #[arg(value_name = "ID", value_parser = node_id)]
        node_id: NodeId,
    },
    /// Update a member's peer address after restarting it with a new one
    SetAddress {
        /// Member ID and new peer address
        #[arg(value_name = "ID=HOST:PORT", value_parser = parse_member)]
        member: (NodeId, HostPort),
    },
    /// Remove a member permanently; give new nodes an ID higher than any used before
    ///
    /// The command is idempotent: it also exits with 0 if the member does not exist, so it is safe to retry.
    Remove {
        /// Member ID
        #[arg(value_name = "ID", value_parser = node_id)]
        node_id: NodeId,
    },
    /// Transfer leadership to another voter
    ///
    /// With an ID, exits with 1 if a different node wins the election.
    TransferLeader {
        /// ID of the new leader [default: the voter with the least lag]
        #[arg(value_name = "ID", value_parser = node_id)]
        to: Option<NodeId>,
    },
    /// Wait until there is a leader and all members follow it and have caught up
    ///
    /// Queries each member, directly or through another node that can reach it.
    WaitHealthy {
        /// Exit with 1 if the cluster is not healthy after this time, such as 90s or 5m
        #[arg(
            long,
            value_name = "DURATION",
            default_value = "60s",
            value_parser = duration_in_range(0..=1_000_000_000)
        )]
        timeout: Duration,
        /// Also wait until this node has joined; can be repeated
        #[arg(long = "member", value_name = "ID", value_parser = node_id)]
        members: Vec<NodeId>,
    },
}

/// The exit code of `cluster status --exit-code` and `get nodes --exit-code` if there is no leader.
pub const EXIT_NO_LEADER: u8 = 3;

/// The result of a successful command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterCommandOutcome {
    Done,
    /// There is no leader and `--exit-code` was set.
    NoLeader,
}

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Fails if no node responds or the leader rejects the change.
pub fn run(args: ClusterArgs) -> anyhow::Result<ClusterCommandOutcome> {
    crate::cli::runtime()?.block_on(execute(&args.nodes.client()?, args.output, args.subcommand))
}

async fn execute(
    client: &AdminClient,
    output: OutputArgs,
    subcommand: ClusterCommand,
) -> anyhow::Result<ClusterCommandOutcome> {
    let done = match subcommand {
        ClusterCommand::Status { output, exit_code } => {
            let has_leader = print_status(client, output).await?;
            return Ok(if has_leader || !exit_code {
                ClusterCommandOutcome::Done
            } else {
                ClusterCommandOutcome::NoLeader
            });
        }
        ClusterCommand::WaitHealthy { timeout, members } => {
            wait_healthy(client, output, &members, timeout).await
        }
        ClusterCommand::AddLearner { member: (node_id, peer_addr) } => {
            let body = json!(AddMemberRequest { node_id, peer_addr: peer_addr.to_string() });
            change(client, output, Method::POST, "/api/cluster/members", Some(body)).await
        }
        ClusterCommand::Promote { node_id } => {
            let path = format!("/api/cluster/members/{node_id}/promote");
            change_voters(client, output, Method::POST, &path, Some(json!(PromoteMemberRequest {}))).await
        }
        ClusterCommand::SetAddress { member: (node_id, peer_addr) } => {
            let path = format!("/api/cluster/members/{node_id}/address");
            let body = json!(SetMemberAddressRequest { peer_addr: peer_addr.to_string() });
            change(client, output, Method::POST, &path, Some(body)).await
        }
        ClusterCommand::Remove { node_id } => {
            change_voters(client, output, Method::DELETE, &format!("/api/cluster/members/{node_id}"), None)
                .await
        }
        ClusterCommand::TransferLeader { to } => {
            let body = json!(TransferLeaderRequest { to });
            change(client, output, Method::POST, "/api/cluster/transfer-leader", Some(body)).await
        }
    };
    done.map(|()| ClusterCommandOutcome::Done)
}

async fn change(
    client: &AdminClient,
    output: OutputArgs,
    method: Method,
    path: &str,
    body: Option<Value>,
) -> anyhow::Result<()> {
    let response = client.request(method, path, body.as_ref()).await?.into_body()?;
    let MembershipChanged { done } = parse(&response).ok().context(
        "the server responded with 200 but did not confirm the change; check that --urls points to \
         rs-registry nodes",
    )?;
    output.print(&format!("{done}\n"), &response)
}

async fn change_voters(
    client: &AdminClient,
    output: OutputArgs,
    method: Method,
    path: &str,
    body: Option<Value>,
) -> anyhow::Result<()> {
    change(client, output, method, path, body).await?;
    // The change is committed, so a failed status request must not fail the command.
    if let Ok(survey) = ClusterSurvey::collect(client).await {
        warn_about_voter_count(&survey);
    }
    Ok(())
}

fn warn_about_voter_count(survey: &ClusterSurvey) {
    if let Some(warning) = voter_count_warning(survey.status.voters.len()) {
        print_to_stderr(&format!("warning: {warning}"));
    }
}

/// Prints the status and returns whether there is a leader.
pub(super) async fn print_status(client: &AdminClient, output: OutputArgs) -> anyhow::Result<bool> {
    let survey = ClusterSurvey::collect(client).await?;
    let (status, reasons) = (status::text(&survey.status), reasons(&survey));
    let status = if reasons.is_empty() { status.as_str() } else { status.trim_end() };
    output.print(&format!("{status}\n{reasons}"), &survey.json())?;
    warn_about_voter_count(&survey);
    Ok(survey.status.leader_id.is_some())
}

async fn wait_healthy(
    client: &AdminClient,
    output: OutputArgs,
    members: &[NodeId],
    timeout: Duration,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    let mut last_reason = String::new();
    let mut committed = None;
    loop {
        let survey = tokio::time::timeout_at(deadline, ClusterSurvey::collect(client)).await;
        let reason = match survey {
            Ok(Ok(survey)) => {
                // Pin the first commit index seen: under load, even a healthy member lags behind the latest.
                committed = committed.or_else(|| survey.committed_index());
                match first_problem(&survey, committed.unwrap_or(0))
                    .or_else(|| missing_member(&survey, members))
                {
                    None => {
                        let summary = status::summary(&survey.status);
                        let json = json!({"healthy": true, "message": summary, "status": survey.json()});
                        return output.print(&format!("healthy: {summary}\n"), &json);
                    }
                    Some(reason) => reason,
                }
            }
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) if last_reason.is_empty() => "no node responded".to_owned(),
            Err(_) => last_reason.clone(),
        };
        if Instant::now() >= deadline {
            output.print_if_json(&json!({"healthy": false, "message": reason}))?;
            anyhow::bail!("not healthy after {} s: {reason}", timeout.as_secs_f64());
        }
        if reason != last_reason {
            print_to_stderr(&format!("waiting: {reason}"));
            last_reason = reason;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn parse_member(text: &str) -> Result<(NodeId, HostPort), String> {
    let (id, addr) = text.split_once('=').ok_or("expected ID=HOST:PORT, such as 4=node4.internal:9761")?;
    Ok((node_id(id)?, addr.parse().map_err(|error| format!("{error}"))?))
}

/// Parses a positive integer. The error suggests the ID that was probably intended.
pub fn node_id(text: &str) -> Result<NodeId, String> {
    let text = text.trim();
    let is_id = |id: &NodeId| *id > 0;
    if let Some(id) = text.parse().ok().filter(is_id) {
        return Ok(id);
    }
    let number = text.trim_start_matches(|character: char| !character.is_ascii_digit());
    Err(match number.parse().ok().filter(is_id) {
        Some(id) if !text.starts_with('-') => {
            format!("a node ID is just a number; did you mean {id}?")
        }
        _ => "a node ID is a positive integer, as shown by rs-registry cluster status".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_name_suggests_its_id() {
        assert_eq!(node_id(" 4 "), Ok(4));
        for text in ["node4", "node-4", "n4"] {
            assert!(node_id(text).is_err_and(|error| error.ends_with("did you mean 4?")), "{text}");
        }
        for text in ["", "0", "-1", "one", "node0", "node4b"] {
            assert!(node_id(text).is_err_and(|error| error.contains("positive integer")), "{text}");
        }
    }
}
