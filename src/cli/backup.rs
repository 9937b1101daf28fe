//! `backup` and `restore`: save a running cluster's state to a file, verify it, and create a data directory
//! from it.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail};
use clap::{Args, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use rs_registry_support::dir_lock::sync_dir;
use rs_registry_tools::cli::admin_client::MAX_BACKUP_BYTES;
use rs_registry_tools::cli::cluster::node_id;
use tempfile::NamedTempFile;

use super::nodes::NodesArgs;
use super::print;
use crate::config::{InitialCluster, check_cluster_name};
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

    /// Output file; created only once the backup is complete
    #[arg(long, value_name = "FILE", required = true)]
    out: Option<PathBuf>,

    /// Overwrite an existing file
    #[arg(long)]
    force: bool,

    /// linearizable includes every acknowledged write; local uses one node's state and needs no quorum
    #[arg(long, value_enum, default_value = "linearizable")]
    consistency: Consistency,

    #[command(subcommand)]
    subcommand: Option<BackupCommand>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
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
}

/// The end of the year 9999, the latest time that an HTTP date can represent.
const MAX_TIMESTAMP_MS: u64 = 253_402_300_799_999;

/// Takes or verifies a backup.
pub(crate) fn run(args: BackupArgs) -> anyhow::Result<()> {
    match (&args.subcommand, &args.out) {
        (Some(BackupCommand::Verify { file }), _) => print(&summarize(file, &read(file)?)),
        (None, Some(out)) => take_backup(&args, out),
        (None, None) => bail!("--out FILE is required"),
    }
}

/// Reads and verifies a backup.
pub(super) fn read(file: &Path) -> anyhow::Result<Backup> {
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
    let opened = File::open(file).with_context(cannot_open)?;
    read_backup(&opened).with_context(|| format!("{}", file.display()))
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
    let client = args.nodes.client()?;
    let runtime = rs_registry_tools::cli::runtime()?;
    let bar = bar();
    let path = match args.consistency {
        Consistency::Linearizable => "/api/backup",
        Consistency::Local => "/api/backup?consistency=local",
    };
    let download = client.download(path, temp_file.as_file(), |bytes| bar.set_position(bytes));
    let from = runtime.block_on(download)?;
    bar.finish_and_clear();
    temp_file.as_file().sync_all().with_context(|| format!("cannot write to {}", dir.display()))?;
    let backup = read_backup(temp_file.as_file()).with_context(|| format!("the backup from {from}"))?;
    let persisted = if args.force { temp_file.persist(out) } else { temp_file.persist_noclobber(out) };
    persisted.map_err(|error| match error.error.kind() {
        io::ErrorKind::AlreadyExists => anyhow::anyhow!(exists()),
        _ => anyhow::Error::new(error.error).context(format!("cannot write {}", out.display())),
    })?;
    sync_dir(dir).with_context(|| format!("cannot write to {}", dir.display()))?;
    let caveat = match args.consistency {
        Consistency::Linearizable => String::new(),
        Consistency::Local => format!(
            "contains only the local state of {from}; the cluster may have acknowledged more writes\n"
        ),
    };
    print(&format!("{}{caveat}", summarize(out, &backup)))
}

fn bar() -> ProgressBar {
    const DRAWS_PER_SECOND: u8 = 5;
    let style = ProgressStyle::with_template("{spinner} {bytes} at {bytes_per_sec}");
    // The total size is not known in advance.
    ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND))
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_finish(ProgressFinish::AndClear)
}

fn summarize(file: &Path, backup: &Backup) -> String {
    let Backup { metadata: head, header, bytes, sha256, .. } = backup;
    let applied = header.applied.unwrap_or_default();
    format!(
        "{}: cluster {:?}, log index {}, term {}, {} instances, {bytes} bytes, taken at {} by node {} (version {})\n\
         sha256 {sha256}\n",
        file.display(),
        head.cluster,
        applied.index,
        applied.term,
        header.registrations,
        format_time(head.taken_ms),
        head.node_id,
        head.program_version,
    )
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
pub(crate) struct RestoreArgs {
    /// Backup file
    #[arg(long = "in", value_name = "FILE")]
    file: PathBuf,

    /// Data directory to create; must be empty or not exist
    #[arg(long, value_name = "DIR", env = "RS_REGISTRY_DATA_DIR")]
    data_dir: PathBuf,

    /// This node's ID in the new cluster
    #[arg(long, value_name = "ID", env = "RS_REGISTRY_NODE_ID", value_parser = node_id)]
    node_id: u64,

    /// All members of the new cluster, including this node: ID=HOST:PORT,...
    #[arg(long, value_name = "ID=HOST:PORT,...", env = "RS_REGISTRY_INITIAL_CLUSTER")]
    initial_cluster: InitialCluster,

    /// Name of the new cluster; must differ from the old name so that old nodes cannot join
    #[arg(
        long,
        value_name = "NAME",
        env = "RS_REGISTRY_CLUSTER_NAME",
        required_unless_present = "same_name"
    )]
    cluster_name: Option<String>,

    /// Reuse the old cluster's name; no node of the old cluster may ever run again
    #[arg(long)]
    same_name: bool,
}

/// On failure, the data directory is either unchanged, or left in a state that `serve` rejects and the next
/// `restore` overwrites.
pub(crate) fn restore(args: RestoreArgs) -> anyhow::Result<()> {
    let name_check = args.cluster_name.as_deref().map_or(Ok(()), check_cluster_name);
    if let Err(problem) = name_check {
        bail!("--cluster-name: {problem}");
    }
    if !args.initial_cluster.contains_key(&args.node_id) {
        bail!(
            "--initial-cluster {} does not include node {}; add it with its address",
            args.initial_cluster,
            args.node_id
        );
    }
    let backup = read(&args.file)?;
    let cluster_name = resolve_cluster_name(&args, &backup)?;
    let members = args.initial_cluster.iter().map(|(id, addr)| (*id, addr.to_string())).collect();
    let target = RestoreTarget { data_dir: args.data_dir, node_id: args.node_id, cluster_name, members };
    let start_log_id = rs_registry_tools::cli::runtime()?.block_on(node::restore(&target, &backup))?;
    print(&format!(
        "{}: restored node {} of cluster {:?} ({} voters, {} instances) at log index {}\n\
         from {}, sha256 {}\n\
         restore the other nodes in {} from the same file, then start all nodes with rs-registry serve --cluster-name {}\n",
        target.data_dir.display(),
        target.node_id,
        target.cluster_name,
        target.members.len(),
        backup.header.registrations,
        start_log_id.index,
        args.file.display(),
        backup.sha256,
        args.initial_cluster,
        target.cluster_name,
    ))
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
             --cluster-name, or pass --same-name if no old node will ever run again"
        ),
        Some(new) => Ok(new.to_owned()),
        None => Ok(old.to_owned()),
    }
}
