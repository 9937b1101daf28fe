//! The text that `init` prints: what it did, and the commands that deploy its files.

use std::path::Path;

use rs_registry_support::ownership::shell_word;

use crate::setup::init::{ENV_FILE, InitOutcome, InitRequest, Operation, PROPERTIES_FILE};
use crate::setup::{
    AUTH_FILE, CA_FILE, CERT_FILE, CONFIG_FILE, Deployment, HostName, KEY_FILE, PasswordStep, RotationStep,
    service_url_property,
};

pub(super) fn next_steps(request: &InitRequest, outcome: &InitOutcome) -> String {
    let mut paragraphs = vec![summary(request, outcome)];
    if !outcome.updated_files.is_empty() {
        let files: Vec<String> = outcome.updated_files.iter().map(|file| shell_word(file)).collect();
        paragraphs[0] += &format!("\nUpdated {}.", files.join(", "));
    }
    match &outcome.deployment {
        Deployment::InPlace => paragraphs.push(serve_commands(&request.out, &outcome.hosts)),
        Deployment::Systemd => paragraphs.push(install_commands(&outcome.hosts)),
        Deployment::Compose => paragraphs.push(compose_command(&request.out)),
        Deployment::Kubernetes { service, namespace } => {
            paragraphs.push(secret_commands(&request.out.join(service.as_str()), namespace));
        }
    }
    paragraphs.extend(restart_before_promotion(outcome));
    // The chart's notes have the checks and the client settings for its pods.
    if !matches!(outcome.deployment, Deployment::Kubernetes { .. }) {
        paragraphs.push(cluster_commands(outcome));
        if outcome.operation == Operation::Create {
            paragraphs.extend(dashboard(outcome));
        }
        if outcome.operation != Operation::Renew {
            paragraphs.push(spring_properties(outcome));
        }
    }
    if outcome.operation == Operation::Create && outcome.deployment == Deployment::Compose {
        paragraphs
            .push("On the Compose network, use node1:8761, node2:8761 and node3:8761 instead.".to_owned());
    }
    let changes_trust = matches!(request.rotation, Some(RotationStep::Add | RotationStep::RemoveOld));
    if outcome.operation == Operation::Create || changes_trust {
        let has_two_cas = request.rotation == Some(RotationStep::Add);
        paragraphs.push(jvm_trust(&outcome.operator_dir.join(CA_FILE), has_two_cas));
    }
    if outcome.operation == Operation::Create || request.probe_networks.is_some() {
        paragraphs.push(probes(request, outcome));
    }
    paragraphs.join("\n\n") + "\n"
}

fn summary(request: &InitRequest, outcome: &InitOutcome) -> String {
    let hosts = list(&outcome.hosts);
    let ca_file = shell_word(&outcome.operator_dir.join(CA_FILE));
    match request.password_step {
        Some(PasswordStep::Add) => {
            return "Added new passwords. Deploy them, and give them to every client before --remove-old-passwords.\n\
                    The nodes log \"previous password used\" for clients that still send an old one."
                .to_owned();
        }
        Some(PasswordStep::RemoveOld) => {
            return "Removed the old passwords. They work until you deploy the files.".to_owned();
        }
        None => {}
    }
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
        (None, Operation::Renew) if outcome.certified_hosts.is_empty() => {
            "Renewed no certificate.".to_owned()
        }
        (None, Operation::Renew) => format!(
            "Renewed the certificates of {} until {}.",
            list(&outcome.certified_hosts),
            httpdate::fmt_http_date(outcome.valid_until)
        ),
        (None, _) => format!("Updated the member lists. The nodes are now: {hosts}."),
    }
}

fn list(hosts: &[HostName]) -> String {
    hosts.iter().map(HostName::as_str).collect::<Vec<_>>().join(", ")
}

fn serve_commands(out: &Path, hosts: &[HostName]) -> String {
    let mut text = "Start each node that is not running, in its own terminal:\n".to_owned();
    for host in hosts {
        let config = out.join(host.as_str()).join(CONFIG_FILE);
        text += &format!("\n  rs-registry serve --config {}", shell_word(&config));
    }
    text
}

fn install_commands(hosts: &[HostName]) -> String {
    let mut text = "Copy each directory and this binary to its machine, and run there:\n".to_owned();
    for host in hosts {
        text += &format!("\n  sudo ./rs-registry install {host}/");
    }
    text
}

fn restart_before_promotion(outcome: &InitOutcome) -> Option<String> {
    let host = outcome.previously_single_host.as_ref()?;
    let step = format!("Restart {host}, so that it reads its new member list before you promote a node");
    match outcome.deployment {
        Deployment::InPlace => Some(format!("{step}.")),
        Deployment::Systemd => Some(format!("{step}. Run there:\n\n  sudo systemctl restart rs-registry")),
        // These two do not read the generated configurations.
        Deployment::Compose | Deployment::Kubernetes { .. } => None,
    }
}

/// The Compose files are beside `out`.
fn compose_command(out: &Path) -> String {
    let deploy_dir = if out.ends_with("secrets") { out.with_file_name("") } else { out.join("..") };
    format!(
        "Start the nodes, unless they are running, in which case they reload their files:\n\n  \
         docker compose -f {} -f {} up --build --wait",
        shell_word(&deploy_dir.join("compose.yaml")),
        shell_word(&deploy_dir.join("compose.tls.yaml"))
    )
}

fn secret_commands(node_dir: &Path, namespace: &str) -> String {
    let [ca, cert, key, auth] =
        [CA_FILE, CERT_FILE, KEY_FILE, AUTH_FILE].map(|name| shell_word(&node_dir.join(name)));
    let create = format!("kubectl create secret generic --namespace {namespace} --dry-run=client -o yaml");
    format!(
        "Create or update the Secrets:\n\n  \
         {create} registry-tls --type=kubernetes.io/tls \\\n    \
         --from-file=ca.crt={ca} \\\n    \
         --from-file=tls.crt={cert} \\\n    \
         --from-file=tls.key={key} | kubectl apply -f - &&\n  \
         {create} registry-users \\\n    \
         --from-file={auth} | kubectl apply -f -\n\n\
         Running pods reload them. For a new cluster, install the chart with these values; it prints the client \
         settings:\n\n  \
         --set tls.clientSecret=registry-tls --set tls.peerSecret=registry-tls --set auth.secret=registry-users"
    )
}

fn cluster_commands(outcome: &InitOutcome) -> String {
    let mut commands = vec![format!(". {}", shell_word(&outcome.operator_dir.join(ENV_FILE)))];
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
    // Compose needs no binary on the host, and has already waited for the nodes.
    let introduction = match outcome.deployment {
        Deployment::Compose => "If rs-registry is installed on this machine, connect it to the cluster",
        _ => "Then, on this machine",
    };
    format!("{introduction}:\n\n  {}", commands.join(" &&\n  "))
}

fn dashboard(outcome: &InitOutcome) -> Option<String> {
    Some(format!(
        "Open the dashboard at https://{}/, and sign in as admin with the password in {}.\n\
         Your browser shows a warning until it trusts {}.",
        outcome.client_addrs.first()?,
        shell_word(&outcome.operator_dir.join("admin.password")),
        shell_word(&outcome.operator_dir.join(CA_FILE)),
    ))
}

fn spring_properties(outcome: &InitOutcome) -> String {
    format!(
        "For Spring clients, set REGISTRY_PASSWORD to the contents of {}, and copy\n\
         {} into application.properties. It has the recommended properties, and:\n\n  {}\n\n\
         To keep calls from failing when an instance crashes, see \"Retries\" in docs/clients/clients.md.",
        shell_word(&outcome.operator_dir.join("apps.password")),
        shell_word(&outcome.operator_dir.join(PROPERTIES_FILE)),
        service_url_property(&outcome.client_addrs)
    )
}

fn probes(request: &InitRequest, outcome: &InitOutcome) -> String {
    let networks = match (&outcome.deployment, request.probe_networks.as_deref()) {
        // These two do not read the generated configurations.
        (Deployment::Compose, _) => {
            return "The nodes probe instances, and hide those that have crashed (docs/operate/probes.md)."
                .to_owned();
        }
        (Deployment::Kubernetes { .. }, _) => {
            return "The chart's value probeNetworks configures probes (docs/install/kubernetes.md#probes)."
                .to_owned();
        }
        (_, Some(networks)) => networks.join(", "),
        (_, None) => "private".to_owned(),
    };
    let state = if networks == "none" {
        "Probes are off, so a crashed instance stays listed until its lease expires.".to_owned()
    } else {
        format!(
            "The nodes probe instances, and hide those that have crashed. Behind a proxy, that covers these networks: {networks}."
        )
    };
    let advice = match outcome.operation {
        Operation::Create => {
            "To change that, run init again with --probe-networks NETWORKS or none (docs/operate/probes.md)."
        }
        _ => "To apply that, deploy the files and restart the nodes one at a time.",
    };
    format!("{state}\n{advice}")
}

/// `keytool` imports one certificate at a time, and `cp` would keep the mode of a read-only `cacerts`.
fn jvm_trust(ca_file: &Path, has_two_cas: bool) -> String {
    const IMPORT: &str =
        "keytool -importcert -noprompt -keystore trust.jks -storepass changeit -alias rs-registry";
    let ca_file = shell_word(ca_file);
    let import = if has_two_cas {
        format!(
            r"awk -v add='{IMPORT}-' \
    '/-BEGIN/ {{cmd = add NR}} /-BEGIN/,/-END/ {{print | cmd}} /-END/ && close(cmd) {{exit 1}}' {ca_file}"
        )
    } else {
        format!("{IMPORT} -file {ca_file}")
    };
    format!(
        r#"To make a JVM trust the CA, in addition to the public ones:

  cat "$(java -XshowSettings:properties -version 2>&1 | sed -n 's/^ *java.home = //p')/lib/security/cacerts" > trust.jks &&
  {import} &&
  java -Djavax.net.ssl.trustStore=trust.jks -Djavax.net.ssl.trustStorePassword=changeit -jar app.jar"#
    )
}
