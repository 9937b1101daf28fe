//! `serve`: runs one node until a signal stops it.

use std::env;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use rs_registry_client_cli::cli::StopSignals;
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::logging;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::cli::cli_env_vars;
use crate::config::{Config, ConfigFlags, env_var_warnings, process_env_vars};
use crate::node::{self, NodeExit};

/// Run a cluster node
///
/// Without cluster settings, runs a single persistent node on 127.0.0.1:8761, with its data in
/// ./rs-registry-data. A cluster member needs --node-id, --data-dir, --http-addr, --peer-addr and
/// --initial-cluster.
///
/// Every setting can also be set as an environment variable (RS_REGISTRY_NODE_ID for --node-id) or as a key
/// in the config file (node_id). Flags override environment variables, which override the file. Durations and
/// sizes accept units: 5s, 1MiB.
#[derive(Debug, clap::Args)]
pub(crate) struct ServeArgs {
    /// TOML configuration file
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_CONFIG")]
    pub(super) config: Option<PathBuf>,

    #[command(flatten)]
    pub(super) settings: ConfigFlags,

    /// Stop when standard input is closed, so that the node does not outlive its parent process
    #[arg(long, hide = true)]
    stop_on_stdin_eof: bool,
}

/// How long blocked threads, such as a DNS lookup, may delay the exit after shutdown.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the node until it has shut down gracefully.
pub(crate) fn run(args: ServeArgs, formats: StorageFormatRange) -> anyhow::Result<()> {
    let variables = process_env_vars()?;
    let remarks = env_var_warnings(&variables, &cli_env_vars())?;
    let config = Config { formats, ..Config::load(&args.settings, args.config.as_deref(), variables)? };
    logging::init(config.log_format, &config.log_filter)?;
    remarks.iter().chain(&config.source_warnings).for_each(|remark| tracing::warn!("{remark}"));

    let mut runtime = match config.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = runtime.worker_threads(config.threads).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    // If a panic dropped the runtime, it would wait indefinitely for blocked threads.
    let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(serve(config, args.stop_on_stdin_eof))));
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    match outcome.unwrap_or_else(|panic| resume_unwind(panic))? {
        NodeExit::Stop => Ok(()),
        NodeExit::Restart => {
            restart().context("cannot restart after the disk was full; start this node again")
        }
    }
}

/// Runs the same command again under the same process ID, so that no supervisor is needed. Returns only on failure.
fn restart() -> io::Result<()> {
    logging::flush();
    // If the file was replaced, Linux reports a path that does not exist, but still has the running version.
    let binary =
        env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let mut arguments = env::args_os();
    Err(Command::new(binary).arg0(arguments.next().unwrap_or_default()).args(arguments).exec())
}

async fn serve(config: Config, stop_on_stdin_eof: bool) -> anyhow::Result<NodeExit> {
    let signals = StopSignals::listen().context("cannot listen for signals")?;
    let (stdin_eof_tx, stdin_eof_rx) = oneshot::channel();
    if stop_on_stdin_eof {
        watch_stdin(stdin_eof_tx).context("cannot watch standard input")?;
    }
    let (stop, stopped) = oneshot::channel();
    // Use a separate task so that a second signal is handled even while the node blocks its thread.
    let mut watcher = JoinSet::new();
    watcher.spawn(watch(signals, stdin_eof_rx, stop).boxed());
    let exit = node::run(config, async {
        // This fails only if the watcher has exited, in which case the node should stop too.
        let _ = stopped.await;
    })
    .await;
    // After a second signal, the watcher is flushing the log on another worker. Its exit code must win.
    watcher.shutdown().await;
    exit
}

/// Starts a graceful shutdown on the first signal or on stdin EOF, and exits on the next signal.
async fn watch(mut signals: StopSignals, stdin_eof_rx: oneshot::Receiver<()>, stop: oneshot::Sender<()>) {
    let cause = tokio::select! {
        signal = signals.next() => signal,
        Ok(()) = stdin_eof_rx => "end of standard input",
    };
    tracing::info!(cause, "stopping");
    let _ = stop.send(());
    let signal = signals.next().await;
    logging::print_to_stderr(&format!("{signal} while stopping: exiting immediately"));
    logging::flush();
    std::process::exit(1);
}

/// Notifies `eof_tx` when stdin closes. Uses a dedicated thread because a stdin read cannot be canceled and
/// would block runtime shutdown.
fn watch_stdin(eof_tx: oneshot::Sender<()>) -> io::Result<()> {
    let wait = move || {
        let mut buffer = [0; 256];
        let mut stdin = io::stdin().lock();
        loop {
            match stdin.read(&mut buffer) {
                Ok(read) if read > 0 => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                _ => break,
            }
        }
        let _ = eof_tx.send(());
    };
    std::thread::Builder::new().name("stdin".into()).spawn(wait).map(drop)
}
