//! `init`: creates and maintains the files of a secure cluster, and prints what to do with them.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use serde_json::json;

use super::output::OutputArgs;
use super::print_to_stderr;
use crate::config::check_cluster_name;
use crate::setup::init::{ENV_FILE, InitOutcome, InitRequest, Operation, init};
use crate::setup::{
    CA_FILE, CONFIG_FILE, HostName, NodeNames, RotationStep, parse_certificate_name, shell_word,
};

const MEMBERSHIP: &str = "Membership changes";
const ROTATION: &str = "CA rotation, in this order";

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

    #[command(flatten)]
    output: OutputArgs,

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

    /// Use the host syntax and the layout of deploy/certificates.sh
    #[arg(long, hide = true)]
    script_layout: bool,
}

impl InitArgs {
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
            self.add.then_some(Operation::Add),
            self.remove.then_some(Operation::Remove),
            self.replace.clone().map(Operation::Replace),
            self.rename.clone().map(Operation::Rename),
        ];
        let steps = [
            self.add_ca.then_some(RotationStep::Add),
            self.switch_ca.then_some(RotationStep::Switch),
            self.remove_old_ca.then_some(RotationStep::RemoveOld),
        ];
        Ok(InitRequest {
            out: self.out.clone(),
            operation: operations.into_iter().flatten().next(),
            rotation: steps.into_iter().flatten().next(),
            nodes,
            extra_names: self.san.clone(),
            cluster_name: self.cluster_name.clone(),
            is_script: self.script_layout,
        })
    }
}

pub(crate) fn run(args: &InitArgs) -> anyhow::Result<()> {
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
        "warnings": outcome.warnings,
        "next_steps": next_steps,
    });
    args.output.print(&next_steps, &json)
}

fn next_steps(request: &InitRequest, outcome: &InitOutcome) -> String {
    let operator_dir = &outcome.operator_dir;
    let mut paragraphs = vec![summary(request, outcome), deployment(request, outcome)];
    let mut commands = vec![format!(". {}", shell_word(&operator_dir.join(ENV_FILE)))];
    for id in &outcome.affected_ids {
        if outcome.operation == Operation::Remove {
            commands.push(format!("rs-registry cluster remove {id}"));
            continue;
        }
        commands.push(format!("rs-registry cluster wait-healthy --member {id}"));
        if outcome.operation == Operation::Add {
            commands.push(format!("rs-registry cluster promote {id}"));
        }
    }
    if outcome.affected_ids.is_empty() {
        commands.push("rs-registry cluster wait-healthy".to_owned());
    }
    paragraphs.push(format!("Then, on this machine:\n\n  {}", commands.join(" &&\n  ")));
    if outcome.operation != Operation::Renew {
        paragraphs.push(spring_properties(outcome));
    }
    if outcome.operation == Operation::Create {
        paragraphs.push(jvm_trust(&operator_dir.join(CA_FILE)));
    }
    paragraphs.join("\n\n") + "\n"
}

fn summary(request: &InitRequest, outcome: &InitOutcome) -> String {
    let hosts = outcome.hosts.iter().map(HostName::as_str).collect::<Vec<_>>().join(", ");
    let ca_file = shell_word(&outcome.operator_dir.join(CA_FILE));
    match (request.rotation, &outcome.operation) {
        (Some(RotationStep::Add), _) => {
            format!("Added a CA. Every node and client must trust {ca_file} before --switch-ca.")
        }
        (Some(RotationStep::Switch), _) => {
            "Issued certificates from the new CA. Deploy them before --remove-old-ca.".to_owned()
        }
        (Some(RotationStep::RemoveOld), _) => {
            format!("Removed the old CA. Give {ca_file} to the clients again.")
        }
        (None, Operation::Create) => format!(
            "Created a {}-node cluster: {hosts}.\nKeep these directories. {} has the passwords and the CA's key.",
            outcome.hosts.len(),
            shell_word(&outcome.operator_dir)
        ),
        (None, Operation::Renew) => "Renewed the certificates for one year.".to_owned(),
        (None, _) => format!("Updated the member lists. The nodes are now: {hosts}."),
    }
}

fn deployment(request: &InitRequest, outcome: &InitOutcome) -> String {
    let is_local = !request.is_script && outcome.hosts.iter().all(|host| host.loopback_ip().is_some());
    let mut text = if is_local {
        "Start each node that is not running, in its own terminal:\n".to_owned()
    } else {
        "Copy each directory and this binary to its machine, and run there:\n".to_owned()
    };
    for host in &outcome.hosts {
        if is_local {
            let config = request.out.join(host.as_str()).join(CONFIG_FILE);
            text += &format!("\n  rs-registry serve --config {}", shell_word(&config));
        } else {
            text += &format!("\n  sudo ./rs-registry install {host}/");
        }
    }
    text
}

fn spring_properties(outcome: &InitOutcome) -> String {
    let urls: Vec<String> = outcome
        .client_addrs
        .iter()
        .map(|addr| format!("https://apps:${{REGISTRY_PASSWORD}}@{addr}/eureka/"))
        .collect();
    format!(
        "For Spring clients, set REGISTRY_PASSWORD to the contents of {}, and:\n\n  eureka.client.service-url.defaultZone={}",
        shell_word(&outcome.operator_dir.join("apps.password")),
        urls.join(",")
    )
}

fn jvm_trust(ca_file: &Path) -> String {
    format!(
        "To make a JVM trust the CA, in addition to the public ones:\n\n  \
         cp \"$JAVA_HOME/lib/security/cacerts\" trust.jks &&\n  \
         keytool -importcert -noprompt -alias rs-registry -file {} -keystore trust.jks -storepass changeit &&\n  \
         java -Djavax.net.ssl.trustStore=trust.jks -Djavax.net.ssl.trustStorePassword=changeit -jar app.jar",
        shell_word(ca_file)
    )
}
