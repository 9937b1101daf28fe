//! `dev`: runs a local development cluster with one process per node.

mod child;
mod directory;
mod monitor;
mod output;
mod ports;
mod restart;
mod status;
mod table;

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, bail};
use rs_registry_support::input::integer_in_range;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::child::{NodeProcess, StopRequest, SupervisorExit};
use self::directory::ClusterDir;
use self::monitor::ClusterMonitor;
use self::output::Console;
use self::ports::NodePlan;
use self::status::StatusClient;
use crate::cli::signals::StopSignals;

/// Run a local development cluster with one process per node
#[derive(Debug, clap::Args)]
pub struct DevArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = integer_in_range::<u16>(1..=9))]
    nodes: u16,

    /// HTTP port of node 1; the other nodes use consecutive ports
    #[arg(long, value_name = "PORT", default_value_t = 8761, value_parser = integer_in_range::<u16>(1..=u16::MAX))]
    http_port: u16,

    /// Peer port of node 1; the other nodes use consecutive ports
    #[arg(long, value_name = "PORT", default_value_t = 9761, value_parser = integer_in_range::<u16>(1..=u16::MAX))]
    peer_port: u16,

    /// Bind address for the HTTP ports; use 0.0.0.0 in a container with published ports, which exposes them
    /// to any host that can reach this machine
    #[arg(long, value_name = "IP", default_value_t = ports::LOCALHOST, value_parser = ports::parse_listen)]
    listen: IpAddr,

    /// Data directory, preserved between runs
    #[arg(long, value_name = "DIR", default_value = "rs-registry-dev", conflicts_with = "ephemeral")]
    data_dir: PathBuf,

    /// Use a temporary data directory that is removed on exit
    #[arg(long)]
    ephemeral: bool,
}

/// Runs until a signal has stopped all nodes. Ports and directories are checked before any node starts.
pub fn run(args: DevArgs) -> anyhow::Result<()> {
    let plans = ports::plan(args.nodes, args.listen, args.http_port, args.peer_port)?;
    ports::check_free(&plans)?;
    let executable = std::env::current_exe().context("cannot locate the current executable")?;
    let directory = if args.ephemeral {
        ClusterDir::ephemeral()?
    } else {
        ClusterDir::persistent(&args.data_dir, args.nodes, args.peer_port)?
    };
    let console = Console::new();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    console.log(&format!(
        "starting {} node{}, state {}; Ctrl-C stops",
        plans.len(),
        if plans.len() == 1 { "" } else { "s" },
        directory.describe()
    ));
    if let Some(warning) = ports::exposure_warning(&plans) {
        console.log(&warning);
    }
    let outcome = runtime.block_on(supervise(executable, plans, &directory, console));
    // A cleanup error takes precedence, so that the user learns of a leftover directory.
    directory.close().and(outcome)
}

async fn supervise(
    executable: PathBuf,
    plans: Vec<NodePlan>,
    directory: &ClusterDir,
    console: Console,
) -> anyhow::Result<()> {
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let (stop, stopping) = watch::channel(StopRequest::No);
    let mut processes = JoinSet::new();
    let mut pids = Vec::new();
    for plan in &plans {
        let (pid, pid_rx) = watch::channel(None);
        pids.push(pid_rx);
        let command = child::command(&executable, plan, &plans, &directory.node_dir(plan.id));
        processes.spawn(NodeProcess::new(plan.id, command, console.clone(), pid, stopping.clone()).run());
    }
    // Created after spawning the nodes so that it does not delay their startup.
    let client = StatusClient::new().context("cannot create the node status client")?;
    let mut monitor = JoinSet::new();
    monitor.spawn(ClusterMonitor::new(plans, pids, client, console.clone()).run());

    let mut exits = Vec::new();
    loop {
        tokio::select! {
            signal = signals.next() => {
                monitor.abort_all();
                stop.send_modify(|stop| *stop = escalate_stop(*stop, signal, &console));
            }
            joined = processes.join_next() => match joined {
                Some(joined) => exits.push(joined.context("node supervisor task failed")?),
                None => break,
            },
        }
    }
    if *stop.borrow() == StopRequest::No && exits.iter().all(|exits| *exits == SupervisorExit::GaveUp) {
        bail!("no node is left running");
    }
    console.log("all nodes have stopped");
    Ok(())
}

fn escalate_stop(stop: StopRequest, signal: &str, console: &Console) -> StopRequest {
    if stop == StopRequest::No {
        console.log(&format!("{signal}: stopping the nodes; a second signal kills them"));
        StopRequest::Gracefully
    } else {
        console.log(&format!("{signal}: killing the nodes"));
        StopRequest::Immediately
    }
}
