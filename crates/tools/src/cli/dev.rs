//! `dev`: runs a local development cluster with one process per node.

mod board;
mod child;
mod directory;
mod output;
mod ports;
mod restart;
mod status;
mod table;

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, bail};
use rs_registry_support::input::whole_number;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::board::Board;
use self::child::{Ended, NodeProcess, Stop};
use self::directory::ClusterDir;
use self::output::Console;
use self::ports::NodePlan;
use self::status::StatusClient;
use crate::cli::signals::StopSignals;

/// Run a local development cluster with one process per node
#[derive(Debug, clap::Args)]
pub struct DevArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = whole_number::<u16>(1..=9))]
    nodes: u16,

    /// HTTP port of node 1; the other nodes use consecutive ports
    #[arg(long, value_name = "PORT", default_value_t = 8761, value_parser = whole_number::<u16>(1..=u16::MAX))]
    http_port: u16,

    /// Peer port of node 1; the other nodes use consecutive ports
    #[arg(long, value_name = "PORT", default_value_t = 9761, value_parser = whole_number::<u16>(1..=u16::MAX))]
    peer_port: u16,

    /// Bind address for the HTTP ports; use 0.0.0.0 in a container with published ports, which exposes them
    /// to any host that can reach this machine
    #[arg(long, value_name = "IP", default_value_t = ports::THIS_MACHINE, value_parser = ports::parse_listen)]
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
    let program = std::env::current_exe().context("cannot locate the current executable")?;
    let directory = if args.ephemeral {
        ClusterDir::ephemeral()?
    } else {
        ClusterDir::kept(&args.data_dir, args.nodes, args.peer_port)?
    };
    let console = Console::new();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    console.say(&format!(
        "starting {} node{}, state {}; Ctrl-C stops",
        plans.len(),
        if plans.len() == 1 { "" } else { "s" },
        directory.describe()
    ));
    if let Some(warning) = ports::open_to_everybody(&plans) {
        console.say(&warning);
    }
    let outcome = runtime.block_on(supervise(program, plans, &directory, console));
    // A cleanup error takes precedence, so that the user learns of a leftover directory.
    directory.close().and(outcome)
}

async fn supervise(
    program: PathBuf,
    plans: Vec<NodePlan>,
    directory: &ClusterDir,
    console: Console,
) -> anyhow::Result<()> {
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let (stop, stopping) = watch::channel(Stop::No);
    let mut processes = JoinSet::new();
    let mut pids = Vec::new();
    for plan in &plans {
        let (pid, pid_seen) = watch::channel(None);
        pids.push(pid_seen);
        let command = child::command(&program, plan, &plans, &directory.of_node(plan.id));
        processes.spawn(NodeProcess::new(plan.id, command, console.clone(), pid, stopping.clone()).run());
    }
    // Created after spawning the nodes so that it does not delay their startup.
    let client = StatusClient::new().context("cannot create the node status client")?;
    let mut board = JoinSet::new();
    board.spawn(Board::new(plans, pids, client, console.clone()).run());

    let mut ended = Vec::new();
    loop {
        tokio::select! {
            signal = signals.next() => {
                board.abort_all();
                stop.send_modify(|stop| *stop = ask_to_stop(*stop, signal, &console));
            }
            joined = processes.join_next() => match joined {
                Some(joined) => ended.push(joined.context("node supervisor task failed")?),
                None => break,
            },
        }
    }
    if *stop.borrow() == Stop::No && ended.iter().all(|ended| *ended == Ended::GaveUp) {
        bail!("no node is left running");
    }
    console.say("all nodes have stopped");
    Ok(())
}

fn ask_to_stop(stop: Stop, signal: &str, console: &Console) -> Stop {
    if stop == Stop::No {
        console.say(&format!("{signal}: stopping the nodes; a second signal kills them"));
        Stop::Gracefully
    } else {
        console.say(&format!("{signal}: killing the nodes"));
        Stop::AtOnce
    }
}
