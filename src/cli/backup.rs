//! `backup` and `restore`: save a running cluster's state to a file, verify it, and create a data directory
//! from it.

mod prune;

use std::fs::File;
use std::io::{self, Cursor, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use rs_registry_client_cli::cli::admin_client::MAX_BACKUP_BYTES;
use rs_registry_client_cli::cli::cluster::node_id;
use rs_registry_support::dir_lock::sync_dir;
use rs_registry_support::input::escape_unprintable;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::{load_node_config, print_to_stderr};
use crate::alerting::plural;
use crate::config::{Config, ConfigFlags, InitialCluster, check_cluster_name, process_env_vars};
use crate::node::{self, RestoreTarget};
use crate::storage::{Backup, read_backup};

/// Back up the registry of a running cluster to a file, for use with restore
///
/// Any node can produce the backup while it continues to serve requests. The backup includes every write
/// acknowledged before it started. Restrict access to the file as you would to the registry.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Output file, created only once the backup is complete; - writes to stdout
    ///
    /// With -, the backup is verified in a temporary file before any of it is written, and the summary goes to stderr.
    #[arg(long, value_name = "FILE", required = true)]
    out: Option<PathBuf>,

    /// Overwrite an existing file
    #[arg(long)]
    force: bool,

    /// linearizable includes every acknowledged write; local uses one node's state and needs no quorum
    #[arg(long, value_enum, default_value = "linearizable")]
    consistency: Consistency,

    #[command(flatten)]
    output: OutputArgs,

    #[command(subcommand)]
    subcommand: Option<BackupCommand>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Consistency {
    Linearizable,
    Local,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Verify a backup's integrity and print a summary
    Verify {
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    Prune(prune::PruneArgs),
}

/// The end of the year 9999, the latest time that an HTTP date can represent.
const MAX_TIMESTAMP_MS: u64 = 253_402_300_799_999;

/// The file name that selects stdout.
const STDIO: &str = "-";

/// Takes, verifies or prunes backups.
pub(crate) fn run(args: BackupArgs) -> anyhow::Result<()> {
    match (&args.subcommand, &args.out) {
        (Some(BackupCommand::Verify { file }), _) => {
            let backup = read(file)?;
            args.output.print(&summarize(file, &backup), &summary_json(file, &backup))
        }
        (Some(BackupCommand::Prune(prune_args)), _) => prune::run(prune_args, args.output),
        (None, Some(out)) if out.as_os_str() == STDIO => write_to_stdout(&args),
        (None, Some(out)) => take_backup(&args, out),
        (None, None) => bail!("--out FILE is required"),
    }
}

/// Reads and verifies a backup.
pub(super) fn read(file: &Path) -> anyhow::Result<Backup> {
    read_backup(open(file)?).with_context(|| format!("{}", file.display()))
}

fn open(file: &Path) -> anyhow::Result<File> {
    let cannot_open = || format!("cannot open {}", file.display());
    // Check first, because opening a pipe blocks until it has a writer.
    let metadata = file.metadata().with_context(cannot_open)?;
    if !metadata.is_file() {
        bail!("{} is not a regular file; save the backup to a file first", file.display());
    }
    if metadata.len() > MAX_BACKUP_BYTES {
        bail!(
            "{} exceeds the limit of {} GiB; check that this is the right file",
            file.display(),
            MAX_BACKUP_BYTES >> 30
        );
    }
    File::open(file).with_context(cannot_open)
}

fn take_backup(args: &BackupArgs, out: &Path) -> anyhow::Result<()> {
    let exists = || format!("{} already exists; pass --force to overwrite it", out.display());
    if !args.force && out.try_exists().with_context(|| format!("cannot access {}", out.display()))? {
        bail!(exists());
    }
    let dir = out.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Temporary files are readable only by their owner.
    let temp_file = NamedTempFile::with_prefix_in(".backup-", dir)
        .with_context(|| format!("cannot write to {}", dir.display()))?;
    let (_, from) = download(args, || {
        let mut file = temp_file.as_file();
        file.rewind().and_then(|()| file.set_len(0)).map(|()| file)
    })?;
    temp_file.as_file().sync_all().with_context(|| format!("cannot write to {}", dir.display()))?;
    let backup = read_backup(temp_file.as_file()).with_context(|| format!("the backup from {from}"))?;
    let persisted = if args.force { temp_file.persist(out) } else { temp_file.persist_noclobber(out) };
    persisted.map_err(|error| match error.error.kind() {
        io::ErrorKind::AlreadyExists => anyhow::anyhow!(exists()),
        _ => anyhow::Error::new(error.error).context(format!("cannot write {}", out.display())),
    })?;
    sync_dir(dir).with_context(|| format!("cannot write to {}", dir.display()))?;
    let (text, json) = describe_download(args, out, &backup, &from);
    args.output.print(&text, &json)
}

/// Downloads the whole backup first. That allows a retry on another node, and keeps a partial or corrupt backup from
/// reaching a pipeline that ignores this command's exit code.
fn write_to_stdout(args: &BackupArgs) -> anyhow::Result<()> {
    if io::stdout().is_terminal() {
        bail!(
            "cannot write a binary backup to a terminal; redirect stdout, or pass --out FILE. With kubectl exec or docker, omit -t"
        );
    }
    if tempfile::tempfile().is_ok() {
        copy_to_stdout(args, tempfile::tempfile)
    } else {
        // A container may have no writable directory.
        copy_to_stdout(args, || Ok(Cursor::new(Vec::new())))
    }
}

fn copy_to_stdout<S: Read + Write + Seek>(
    args: &BackupArgs,
    empty_spool: fn() -> io::Result<S>,
) -> anyhow::Result<()> {
    let (mut spool, from) = download(args, empty_spool)?;
    let backup = read_backup(&mut spool).with_context(|| format!("the backup from {from}"))?;
    // Unlike for other output, a closed pipe is an error.
    write_durably(io::stdout(), spool).context("cannot write the whole backup to standard output")?;
    let (text, json) = describe_download(args, Path::new(STDIO), &backup, &from);
    if args.output.is_json() {
        // The backup is complete, even if its summary cannot be written.
        let _ = writeln!(io::stderr(), "{}", escape_unprintable(&json.to_string()));
    } else {
        text.lines().for_each(print_to_stderr);
    }
    Ok(())
}

fn write_durably(out: impl AsFd, mut spool: impl Read + Seek) -> io::Result<()> {
    let mut file = File::from(out.as_fd().try_clone_to_owned()?);
    spool.rewind()?;
    io::copy(&mut spool, &mut file)?;
    // Some file systems report a full disk only when the data is synced.
    if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
}

/// Returns the writer that received the backup, and the HOST:PORT of the node that sent it.
fn download<W: Write>(
    args: &BackupArgs,
    empty_writer: impl FnMut() -> io::Result<W>,
) -> anyhow::Result<(W, String)> {
    let client = args.nodes.client()?;
    let runtime = rs_registry_client_cli::cli::runtime()?;
    let bar = bar();
    let path = match args.consistency {
        Consistency::Linearizable => "/api/backup",
        Consistency::Local => "/api/backup?consistency=local",
    };
    let downloaded =
        runtime.block_on(client.download(path, empty_writer, |bytes| bar.set_position(bytes)))?;
    bar.finish_and_clear();
    Ok(downloaded)
}

/// The summary of a new backup, as text and as JSON.
fn describe_download(args: &BackupArgs, out: &Path, backup: &Backup, from: &str) -> (String, Value) {
    let is_local = args.consistency == Consistency::Local;
    let mut text = summarize(out, backup);
    if is_local {
        text += &format!(
            "contains only the local state of {from}; the cluster may have acknowledged more writes\n"
        );
    }
    let mut json = summary_json(out, backup);
    json["consistency"] = json!(if is_local { "local" } else { "linearizable" });
    (text, json)
}

fn bar() -> ProgressBar {
    const DRAWS_PER_SECOND: u8 = 5;
    let style = ProgressStyle::with_template("{spinner} {bytes} at {bytes_per_sec}");
    // The total size is not known in advance.
    ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND))
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_finish(ProgressFinish::AndClear)
}

fn count_instances(backup: &Backup) -> String {
    plural(usize::try_from(backup.header.registrations).unwrap_or(usize::MAX), "instance")
}

fn summarize(file: &Path, backup: &Backup) -> String {
    let Backup { metadata: head, header, bytes, sha256, .. } = backup;
    let applied = header.applied.unwrap_or_default();
    let id = backup.snapshot.cluster_ids.current().map(|id| format!(" (id {id})")).unwrap_or_default();
    format!(
        "{}: cluster {:?}{id}, log index {}, term {}, {}, {bytes} bytes, taken at {} by node {} (version {})\n\
         sha256 {sha256}\n",
        file.display(),
        head.cluster,
        applied.index,
        applied.term,
        count_instances(backup),
        format_time(head.taken_ms),
        head.node_id,
        head.program_version,
    )
}

fn summary_json(file: &Path, backup: &Backup) -> Value {
    let Backup { metadata: head, header, bytes, sha256, .. } = backup;
    let applied = header.applied.unwrap_or_default();
    json!({
        "file": file.to_string_lossy(),
        "cluster": head.cluster,
        "cluster_id": backup.snapshot.cluster_ids.current(),
        "log_index": applied.index,
        "term": applied.term,
        "instances": header.registrations,
        "bytes": bytes,
        "taken_ms": head.taken_ms,
        "node_id": head.node_id,
        "version": head.program_version,
        "sha256": sha256,
    })
}

/// Formats a backup's timestamp, clamped because the node's clock may have been arbitrarily wrong.
fn format_time(epoch_ms: i64) -> String {
    let since_epoch = Duration::from_millis(u64::try_from(epoch_ms).unwrap_or(0).min(MAX_TIMESTAMP_MS));
    httpdate::fmt_http_date(UNIX_EPOCH + since_epoch)
}

/// Create the data directory for one node of a new cluster from a backup
///
/// Run this once per node, with the same file, cluster name and initial cluster. Then start the nodes with
/// rs-registry serve and the same settings. The new cluster can have any size, node IDs and addresses.
#[derive(Debug, Args)]
#[command(
    group = any_of("members", &["initial_cluster", "config"]),
    group = any_of("identity", &["node_id", "config"]),
    group = any_of("directory", &["data_dir", "config"]),
    group = any_of("name", &["cluster_name", "same_name", "config"])
)]
pub(crate) struct RestoreArgs {
    /// Backup file
    #[arg(long = "in", value_name = "FILE")]
    file: PathBuf,

    /// The node's configuration file, which supplies the next four options; every member that it lists becomes a voter
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Data directory to create; must be empty or not exist
    #[arg(long, value_name = "DIR", env = "RS_REGISTRY_DATA_DIR")]
    data_dir: Option<PathBuf>,

    /// This node's ID in the new cluster
    #[arg(long, value_name = "ID", env = "RS_REGISTRY_NODE_ID", value_parser = node_id, requires = "members")]
    node_id: Option<u64>,

    /// All members of the new cluster, including this node: ID=HOST:PORT,...
    #[arg(
        long,
        value_name = "ID=HOST:PORT,...",
        env = "RS_REGISTRY_INITIAL_CLUSTER",
        requires_all = ["identity", "directory", "name"]
    )]
    initial_cluster: Option<InitialCluster>,

    /// Name of the new cluster; must differ from the old name so that old nodes cannot join
    #[arg(long, value_name = "NAME", env = "RS_REGISTRY_CLUSTER_NAME")]
    cluster_name: Option<String>,

    /// Reuse the old cluster's name; no node of the old cluster may ever run again
    #[arg(long)]
    same_name: bool,

    #[command(flatten)]
    output: OutputArgs,
}

fn any_of(name: &'static str, options: &[&'static str]) -> ArgGroup {
    ArgGroup::new(name).args(options).multiple(true)
}

/// On failure, the data directory is either unchanged, or left in a state that `serve` rejects and the next
/// `restore` overwrites.
pub(crate) fn restore(mut args: RestoreArgs) -> anyhow::Result<()> {
    let config = match &args.config {
        Some(file) => Some(load_node_config(file)?),
        // The same defaults as for `serve` without settings.
        None if args.initial_cluster.is_none() => {
            Some(Config::load(&ConfigFlags::default(), None, process_env_vars()?)?)
        }
        None => None,
    };
    if let Some(config) = config {
        let members = config.known_members().map(|(id, addr)| (*id, addr.clone()));
        args.initial_cluster.get_or_insert(InitialCluster::new(members)?);
        args.node_id.get_or_insert(config.node_id);
        args.data_dir.get_or_insert(config.data_dir);
        args.cluster_name.get_or_insert(config.cluster_name);
    }
    let data_dir = args.data_dir.take().context("pass --config or --data-dir")?;
    let node_id = args.node_id.context("pass --config or --node-id")?;
    let initial_cluster = args.initial_cluster.take().context("pass --config or --initial-cluster")?;
    let name_check = args.cluster_name.as_deref().map_or(Ok(()), check_cluster_name);
    if let Err(problem) = name_check {
        bail!("--cluster-name: {problem}");
    }
    if !initial_cluster.contains_key(&node_id) {
        bail!(
            "--initial-cluster {} does not include node {}; add it with its address",
            initial_cluster,
            node_id
        );
    }
    let backup = read(&args.file)?;
    let cluster_name = resolve_cluster_name(&args, &backup)?;
    let members = initial_cluster.iter().map(|(id, addr)| (*id, addr.to_string())).collect();
    let target = RestoreTarget { data_dir, node_id, cluster_name, members };
    let start_log_id = rs_registry_client_cli::cli::runtime()?.block_on(node::restore(&target, &backup))?;
    let json = json!({
        "data_dir": target.data_dir.to_string_lossy(),
        "node_id": target.node_id,
        "cluster": target.cluster_name,
        "members": target.members,
        "log_index": start_log_id.index,
        "backup": summary_json(&args.file, &backup),
    });
    let next_step = match target.members.len() {
        1 => "start the node".to_owned(),
        _ => format!("restore the other nodes in {initial_cluster} from the same file, then start all nodes"),
    };
    let text = format!(
        "{}: restored node {} of cluster {:?} ({}, {}) at log index {}\n\
         from {}, sha256 {}\n\
         {next_step} with rs-registry serve --cluster-name {}\n",
        target.data_dir.display(),
        target.node_id,
        target.cluster_name,
        plural(target.members.len(), "voter"),
        count_instances(&backup),
        start_log_id.index,
        args.file.display(),
        backup.sha256,
        target.cluster_name,
    );
    args.output.print(&text, &json)
}

fn resolve_cluster_name(args: &RestoreArgs, backup: &Backup) -> anyhow::Result<String> {
    let old = backup.metadata.cluster.as_str();
    match args.cluster_name.as_deref() {
        Some(new) if args.same_name && new != old => {
            bail!(
                "--same-name is set, but the backup is of {old:?} and --cluster-name is {new:?}; omit one \
                 of the two flags"
            )
        }
        Some(new) if !args.same_name && new == old => bail!(
            "the backup is of a cluster that is also named {old:?}, so an old node could join the new cluster; use a different \
             --cluster-name or cluster_name, or pass --same-name if no old node will ever run again"
        ),
        Some(new) => Ok(new.to_owned()),
        None => Ok(old.to_owned()),
    }
}
