//! `install`: installs a directory from `init` as a systemd service.

use std::path::PathBuf;

use anyhow::bail;
use serde_json::json;

use super::output::OutputArgs;
use super::print_to_stderr;
use crate::setup::install::{self, InstallStep, TargetSystem};

/// Install a node's directory from init as a systemd service, and start it
///
/// Checks that the node would start. Then creates the user rs-registry, copies this binary to /usr/local/bin and the
/// node's files to /etc/rs-registry, and enables the service.
///
/// Run it again to deploy new certificates, users or settings. It never changes the node's data, a package's files,
/// or a configuration that was edited on this machine, and never restarts a running node. If an edited file has also
/// changed in DIR, it fails without changing anything.
#[derive(Debug, clap::Args)]
pub(crate) struct InstallArgs {
    /// The directory that init wrote for this machine
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// Print the steps without taking them
    #[arg(long)]
    dry_run: bool,

    /// Install into this directory tree, such as a machine image, and start nothing
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,

    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) fn run(args: &InstallArgs) -> anyhow::Result<()> {
    let system = TargetSystem::new(args.root.as_deref())?;
    if system.is_running_system() && !cfg!(target_os = "linux") {
        bail!(
            "install needs Linux; run the directory in place with `rs-registry serve --config DIR/node.toml`"
        );
    }
    if system.is_running_system() && !system.is_privileged() && !args.dry_run {
        bail!("install needs root; run it with sudo, or preview it with --dry-run");
    }
    let plan = install::plan(&args.dir, &system)?;
    for warning in &plan.warnings {
        print_to_stderr(&format!("warning: {warning}"));
    }
    let announce = |step: &InstallStep| args.output.print_if_text(&format!("{step}\n"));
    if args.dry_run {
        plan.steps.iter().try_for_each(announce)?;
    } else {
        system.execute(&plan.steps, announce)?;
    }
    let summary = if args.dry_run {
        "Dry run: nothing was changed.".to_owned()
    } else {
        format!("Node {} is installed. {}", plan.node_id, plan.next_step)
    };
    let steps: Vec<String> = plan.steps.iter().map(ToString::to_string).collect();
    let json = json!({
        "node_id": plan.node_id,
        "applied": !args.dry_run,
        "steps": steps,
        "warnings": plan.warnings,
        "message": summary,
    });
    args.output.print(&format!("{summary}\n"), &json)
}
