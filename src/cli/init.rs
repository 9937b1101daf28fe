//! `init`: creates and maintains the files of a secure cluster, and prints what to do with them.

mod next_steps;

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use serde_json::json;

use self::next_steps::next_steps;
use super::output::OutputArgs;
use super::print_to_stderr;
use crate::config::{ProbeNetwork, check_cluster_name};
use crate::setup::init::{InitRequest, Operation, init};
use crate::setup::kubernetes::{SecretsRequest, update_secrets};
use crate::setup::{HostName, NodeNames, PasswordStep, RotationStep, parse_certificate_name};

const MEMBERSHIP: &str = "Membership changes";
const PASSWORDS: &str = "Password change, in this order";
const ROTATION: &str = "CA rotation, in this order";
/// The arguments that do not apply to Kubernetes Secrets.
const HOST_ARGS: [&str; 6] = ["hosts", "renew", "add", "replace", "rename", "remove"];

/// Create the CA, certificates, users and configurations of a secure cluster
///
/// Writes one directory for each host, and one for the operator. Install a host's directory with rs-registry install,
/// or run it in place with rs-registry serve --config.
///
/// Keep all of them: a later run renews the certificates, or changes the members. It keeps keys, passwords and your
/// edits, and never contacts the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// Host names or IP addresses by which clients and peers reach the nodes [default: all existing nodes]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,

    /// Directory that holds the cluster's directories
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,

    /// Another name for the certificates, such as a load balancer's; renewals keep it
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_certificate_name)]
    san: Vec<String>,

    /// Cluster name; change it only for a restore [default: rs-registry]
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,

    /// Also probe instances in these networks, such as private,100.64.0.0/10; none turns probes off [default for a new cluster: private]
    #[arg(long, value_name = "NETWORKS")]
    probe_networks: Option<String>,

    #[command(flatten)]
    output: OutputArgs,

    /// Renew the certificates, as a run without other options does
    #[arg(long, group = "operation")]
    renew: bool,

    /// Add the hosts as new nodes, which join the running cluster
    #[arg(long, help_heading = MEMBERSHIP, group = "operation", requires = "hosts")]
    add: bool,

    /// Replace this lost node with the host, under a new ID
    #[arg(long, help_heading = MEMBERSHIP, group = "operation", requires = "hosts", value_name = "OLD_HOST")]
    replace: Option<HostName>,

    /// Give this node the host as its new name, to correct a typo or move it
    #[arg(long, help_heading = MEMBERSHIP, group = "operation", requires = "hosts", value_name = "OLD_HOST")]
    rename: Option<HostName>,

    /// Remove the hosts from the configurations of a cluster that has bootstrapped
    #[arg(long, help_heading = MEMBERSHIP, group = "operation", requires = "hosts")]
    remove: bool,

    /// Trust a new CA in addition to the current one
    #[arg(long, help_heading = ROTATION, group = "operation")]
    add_ca: bool,

    /// Give the nodes new keys, with certificates from the new CA
    #[arg(long, help_heading = ROTATION, group = "operation")]
    switch_ca: bool,

    /// Stop trusting the old CA, and delete its key
    #[arg(long, help_heading = ROTATION, group = "operation")]
    remove_old_ca: bool,

    /// Give admin and apps new passwords, and keep accepting the old ones
    #[arg(long, help_heading = PASSWORDS, group = "operation")]
    add_passwords: bool,

    /// Stop accepting the old passwords
    #[arg(long, help_heading = PASSWORDS, group = "operation")]
    remove_old_passwords: bool,

    /// Use the host syntax and the layout of deploy/certificates.sh
    #[arg(long, hide = true)]
    script_layout: bool,

    /// For the Helm chart's Jobs: create or renew the Secrets PREFIX-ca and PREFIX-tls, for the names in --san
    #[arg(long, hide = true, value_name = "PREFIX", requires = "san", conflicts_with_all = HOST_ARGS)]
    tls_secrets: Option<String>,

    /// For the Helm chart's Jobs: create or check the Secrets PREFIX-passwords and PREFIX-users
    #[arg(long, hide = true, value_name = "PREFIX", conflicts_with_all = HOST_ARGS)]
    user_secrets: Option<String>,
}

impl InitArgs {
    fn rotation_step(&self) -> Option<RotationStep> {
        let steps = [
            self.add_ca.then_some(RotationStep::Add),
            self.switch_ca.then_some(RotationStep::Switch),
            self.remove_old_ca.then_some(RotationStep::RemoveOld),
        ];
        steps.into_iter().flatten().next()
    }

    fn password_step(&self) -> Option<PasswordStep> {
        let steps = [
            self.add_passwords.then_some(PasswordStep::Add),
            self.remove_old_passwords.then_some(PasswordStep::RemoveOld),
        ];
        steps.into_iter().flatten().next()
    }

    fn request(&self) -> anyhow::Result<InitRequest> {
        let mut nodes = Vec::new();
        for text in &self.hosts {
            let names = if self.script_layout {
                NodeNames::parse_list(text)
            } else {
                text.parse::<HostName>().map(NodeNames::from)
            };
            nodes.push(names.with_context(|| format!("invalid host {text:?}"))?);
        }
        if (self.replace.is_some() || self.rename.is_some()) && nodes.len() > 1 {
            bail!("--replace and --rename take one old and one new host, as in `--replace node3 node4`");
        }
        if let Some(name) = &self.cluster_name {
            check_cluster_name(name).map_err(|problem| anyhow!("--cluster-name: {problem}"))?;
        }
        let operations = [
            self.renew.then_some(Operation::Renew),
            self.add.then_some(Operation::Add),
            self.remove.then_some(Operation::Remove),
            self.replace.clone().map(Operation::Replace),
            self.rename.clone().map(Operation::Rename),
        ];
        Ok(InitRequest {
            out: self.out.clone(),
            operation: operations.into_iter().flatten().next(),
            rotation: self.rotation_step(),
            password_step: self.password_step(),
            nodes,
            extra_names: self.san.clone(),
            cluster_name: self.cluster_name.clone(),
            probe_networks: self.probe_networks.as_deref().map(parse_probe_networks).transpose()?,
            is_script: self.script_layout,
        })
    }
}

/// Validates the networks, and keeps their spelling for the configuration files.
fn parse_probe_networks(list: &str) -> anyhow::Result<Vec<String>> {
    if list.trim().eq_ignore_ascii_case("none") {
        return Ok(vec!["none".to_owned()]);
    }
    let mut networks = Vec::new();
    for network in list.split(',').map(str::trim) {
        let parsed = network.parse::<ProbeNetwork>().context("invalid --probe-networks")?;
        anyhow::ensure!(
            parsed != ProbeNetwork::None,
            "invalid network \"none\" in a list: use it alone to turn probes off"
        );
        networks.push(network.to_owned());
    }
    Ok(networks)
}

fn run_in_pod(args: &InitArgs) -> anyhow::Result<()> {
    let request = SecretsRequest {
        tls_prefix: args.tls_secrets.as_deref(),
        users_prefix: args.user_secrets.as_deref(),
        certificate_names: &args.san,
        rotation: args.rotation_step(),
        password_step: args.password_step(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let written = runtime.block_on(update_secrets(&request))?;
    let text = match &written[..] {
        [] => "The Secrets are up to date.\n".to_owned(),
        names => format!("Wrote these Secrets: {}.\n", names.join(", ")),
    };
    args.output.print(&text, &json!({ "written_secrets": written }))
}

pub(crate) fn run(args: &InitArgs) -> anyhow::Result<()> {
    if args.tls_secrets.is_some() || args.user_secrets.is_some() {
        return run_in_pod(args);
    }
    let request = args.request()?;
    let outcome = init(&request)?;
    for warning in &outcome.warnings {
        print_to_stderr(&format!("warning: {warning}"));
    }
    let next_steps = next_steps(&request, &outcome);
    let json = json!({
        "operator_dir": outcome.operator_dir.to_string_lossy(),
        "hosts": outcome.hosts.iter().map(HostName::as_str).collect::<Vec<_>>(),
        "affected_node_ids": outcome.affected_ids,
        "updated_files": outcome.updated_files.iter().map(|file| file.to_string_lossy()).collect::<Vec<_>>(),
        "warnings": outcome.warnings,
        "next_steps": next_steps,
    });
    args.output.print(&next_steps, &json)
}
