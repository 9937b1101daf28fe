//! Creates or updates the directories of a cluster's nodes and of its operator.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rs_registry_support::tls::issuing::{certificate_hosts, generate_key};

use super::authority::Authority;
use super::files::{FileChanges, read_optional};
use super::members::{Membership, existing_hosts, load_config};
use super::operator::{OPERATOR_DIR, cli_variables, prepare_users};
use super::{
    AUTH_FILE, CA_FILE, CERT_FILE, Deployment, HostName, KEY_FILE, LOCAL_NAMES, NodeNames, RotationStep,
};

pub(crate) const ENV_FILE: &str = "env";

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Operation {
    Create,
    Renew,
    Add,
    Remove,
    Replace(HostName),
    Rename(HostName),
}

pub(crate) struct InitRequest {
    pub out: PathBuf,
    /// `None` creates a cluster, or renews the certificates of an existing one.
    pub operation: Option<Operation>,
    pub rotation: Option<RotationStep>,
    pub nodes: Vec<NodeNames>,
    pub extra_names: Vec<String>,
    pub cluster_name: Option<String>,
    /// Behave as `certificates.sh` always has: keep the operator's files in `out` itself, write the paths of an
    /// installed node, and add unknown hosts.
    pub is_script: bool,
}

pub(crate) struct InitOutcome {
    pub operation: Operation,
    pub operator_dir: PathBuf,
    pub hosts: Vec<HostName>,
    pub deployment: Deployment,
    pub client_addrs: Vec<String>,
    /// The nodes that joined, left or moved.
    pub affected_ids: Vec<u64>,
    pub warnings: Vec<String>,
}

pub(crate) fn init(request: &InitRequest) -> anyhow::Result<InitOutcome> {
    let existing = existing_hosts(&request.out)?;
    let mut run = InitRun {
        request,
        operation: choose_operation(request, &existing)?,
        operator_dir: operator_dir(request, &existing)?,
        existing,
        changes: FileChanges::default(),
        affected_ids: Vec::new(),
        warnings: Vec::new(),
    };
    if run.operation == Operation::Create {
        run.warnings.extend(check_founders(request)?);
    }
    let authority = Authority::prepare(&run.operator_dir, request.rotation, &mut run.changes)?;
    let auth_file = prepare_users(&run.operator_dir, &mut run.changes)?;
    let membership = run.change_membership()?;
    let hosts = membership.as_ref().map_or_else(|| run.existing.clone(), Membership::hosts);
    for host in &hosts {
        run.prepare_node(host, &authority, &auth_file)?;
    }
    if let Some(membership) = membership {
        membership.write(&mut run.changes);
    }
    let InitRun { operation, operator_dir, changes, affected_ids, warnings, .. } = run;
    changes.apply()?;

    let has_script_layout = request.is_script || operator_dir == request.out;
    let deployment = Deployment::detect(&request.out, &hosts, has_script_layout)?;
    let client_addrs = deployment
        .published_addrs()
        .unwrap_or_else(|| hosts.iter().map(|host| client_addr(&request.out, host)).collect());
    let mut variables = FileChanges::default();
    variables.write(operator_dir.join(ENV_FILE), cli_variables(&operator_dir, &client_addrs)?);
    variables.apply()?;
    Ok(InitOutcome { operation, operator_dir, hosts, deployment, client_addrs, affected_ids, warnings })
}

fn client_addr(out: &Path, host: &HostName) -> String {
    load_config(&out.join(host.as_str()))
        .map_or_else(|_| host.client_addr(), |config| host.with_port(config.http_addr.port()))
}

fn choose_operation(request: &InitRequest, existing: &[HostName]) -> anyhow::Result<Operation> {
    let out = request.out.display();
    if existing.is_empty() {
        if request.operation.is_some() || request.nodes.is_empty() {
            bail!(
                "there is no cluster in {out}; choose its directory with --out, or create one, as in \
                 `rs-registry init node1 node2 node3`"
            );
        }
        return Ok(Operation::Create);
    }
    if let Some(operation) = &request.operation {
        return Ok(operation.clone());
    }
    let listed: Vec<&HostName> = request.nodes.iter().map(|node| &node.host).collect();
    let Some(new) = listed.iter().find(|host| !existing.contains(host)) else { return Ok(Operation::Renew) };
    let omitted: Vec<&HostName> = existing.iter().filter(|host| !listed.contains(host)).collect();
    if request.is_script && (omitted.is_empty() || omitted.len() == existing.len()) {
        return Ok(Operation::Add);
    }
    let old = if let [only] = omitted[..] { only.as_str() } else { "OLD_HOST" };
    bail!(
        "{new} is not a node of the cluster in {out}, which may already be running, so nothing was changed. Run \
         `rs-registry init` with `--rename {old} {new}` to correct a name, `--replace {old} {new}` to replace a lost node, \
         or `--add {new}`. For a separate cluster, choose another directory with --out"
    )
}

/// Catches a directory among the hosts, a missing directory, and commas between hosts. The script has always accepted
/// such arguments, so it only gets a warning.
fn check_founders(request: &InitRequest) -> anyhow::Result<Option<String>> {
    let count = request.nodes.len();
    if count.is_multiple_of(2) {
        let problem = format!("{count} nodes tolerate no more failures than {}", count - 1);
        if !request.is_script {
            bail!("{problem}; list one, three or five hosts, and choose a directory with --out");
        }
        return Ok(Some(format!(
            "{problem}; {} was taken as the directory, not as a node",
            request.out.display()
        )));
    }
    if let [NodeNames { host, aliases: Some(aliases) }] = &request.nodes[..]
        && !aliases.is_empty()
    {
        return Ok(Some(format!(
            "the names after {host} are aliases of that one node; separate nodes with spaces"
        )));
    }
    Ok(None)
}

fn operator_dir(request: &InitRequest, existing: &[HostName]) -> anyhow::Result<PathBuf> {
    let nested = request.out.join(OPERATOR_DIR);
    let is_from_script = request.is_script || (!existing.is_empty() && request.out.join(CA_FILE).exists());
    let dir = if is_from_script && !nested.exists() { request.out.clone() } else { nested };
    if request.is_script {
        return Ok(dir);
    }
    if existing.is_empty() && dir.join(ENV_FILE).exists() {
        bail!(
            "{} belongs to a cluster whose node directories are missing; copy them back, or choose another directory with --out",
            dir.display()
        );
    }
    for file in [CA_FILE, AUTH_FILE].map(|name| dir.join(name)) {
        if !existing.is_empty() && !file.exists() {
            bail!(
                "{} does not exist, and a new one would not match the nodes; restore it from a copy",
                file.display()
            );
        }
    }
    Ok(dir)
}

struct InitRun<'r> {
    request: &'r InitRequest,
    operation: Operation,
    operator_dir: PathBuf,
    existing: Vec<HostName>,
    changes: FileChanges,
    affected_ids: Vec<u64>,
    warnings: Vec<String>,
}

impl InitRun<'_> {
    /// `None` if the configurations stay as they are.
    fn change_membership(&mut self) -> anyhow::Result<Option<Membership>> {
        let InitRequest { out, nodes, cluster_name, is_script, .. } = self.request;
        let hosts: Vec<HostName> = nodes.iter().map(|node| node.host.clone()).collect();
        let membership = match self.operation {
            Operation::Create => Membership::bootstrap(out, &hosts, !is_script),
            _ => Membership::load(out),
        };
        let mut membership = match membership {
            // Certificates expire whether or not the lists are in order.
            Err(error) if self.operation == Operation::Renew && cluster_name.is_none() => {
                self.warnings.push(format!("the member lists were not updated: {error:#}"));
                return Ok(None);
            }
            result => result?,
        };
        for host in &hosts {
            let id = match &self.operation {
                Operation::Create | Operation::Renew => continue,
                Operation::Add if *is_script && self.existing.contains(host) => continue,
                Operation::Add => membership.add(host, None)?,
                Operation::Remove => membership.retire(host, &mut self.changes)?,
                Operation::Replace(old) => {
                    let old_id = membership.retire(old, &mut self.changes)?;
                    membership.add(host, Some(old_id))?
                }
                Operation::Rename(old) => membership.rename(old, host, &mut self.changes)?,
            };
            self.affected_ids.push(id);
        }
        if let Some(name) = cluster_name {
            membership.set_cluster_name(name);
        }
        Ok(Some(membership))
    }

    fn prepare_node(
        &mut self,
        host: &HostName,
        authority: &Authority,
        auth_file: &str,
    ) -> anyhow::Result<()> {
        let InitRequest { out, nodes, rotation, .. } = self.request;
        let listed = nodes.iter().find(|node| node.host == *host);
        // A rotation includes every node.
        if listed.is_none() && !nodes.is_empty() && rotation.is_none() {
            return Ok(());
        }
        let dir = out.join(host.as_str());
        let previous_host = match &self.operation {
            Operation::Rename(old) if listed.is_some() => {
                self.existing.iter().find(|host| *host == old).unwrap_or(old)
            }
            _ => host,
        };
        let previous_dir = out.join(previous_host.as_str());

        // The reason for a rotation or a replacement may be a leaked key.
        let needs_new_key =
            *rotation == Some(RotationStep::Switch) || self.operation == Operation::Replace(host.clone());
        let key = match read_optional(&previous_dir.join(KEY_FILE))? {
            Some(key) if !needs_new_key => key,
            _ => generate_key()?,
        };
        let aliases = match listed.and_then(|node| node.aliases.clone()) {
            Some(aliases) => aliases,
            None => self.current_aliases(previous_host)?,
        };
        let mut names = vec![host.as_str().to_ascii_lowercase()];
        for name in
            aliases.into_iter().chain(self.request.extra_names.clone()).chain(LOCAL_NAMES.map(str::to_owned))
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let cert = authority
            .signer
            .issue(&key, names)
            .with_context(|| format!("cannot issue the certificate of {host}"))?;
        self.changes.write(dir.join(CA_FILE), &authority.trusted);
        self.changes.write(dir.join(KEY_FILE), key);
        self.changes.write(dir.join(CERT_FILE), cert);
        let auth_file = self.node_auth_file(&previous_dir, auth_file)?;
        self.changes.write(dir.join(AUTH_FILE), auth_file);
        Ok(())
    }

    /// The other names in a node's certificate. A new node gets those that all nodes share, such as a load balancer's.
    fn current_aliases(&self, host: &HostName) -> anyhow::Result<Vec<String>> {
        let sources = if self.existing.contains(host) { std::slice::from_ref(host) } else { &self.existing };
        let mut shared: Option<Vec<String>> = None;
        for source in sources {
            let file = self.request.out.join(source.as_str()).join(CERT_FILE);
            let Some(cert) = read_optional(&file)? else { continue };
            let mut names = certificate_hosts(&file, cert.as_bytes())?;
            names.retain(|name| !name.eq_ignore_ascii_case(source.as_str()));
            names.retain(|name| shared.as_ref().is_none_or(|shared| shared.contains(name)));
            shared = Some(names);
        }
        Ok(shared.unwrap_or_default())
    }

    /// The operator's auth file, unless the node's copy was edited more recently.
    fn node_auth_file(&mut self, node_dir: &Path, original: &str) -> anyhow::Result<String> {
        let copy_path = node_dir.join(AUTH_FILE);
        let original_path = self.operator_dir.join(AUTH_FILE);
        if let Some(copy) = read_optional(&copy_path)?
            && copy != original
            && original_path.exists()
            && copy_path.metadata()?.modified()? > original_path.metadata()?.modified()?
        {
            self.warnings.push(format!(
                "kept {}, which has newer edits; make them in {} so that every node gets them",
                copy_path.display(),
                original_path.display()
            ));
            return Ok(copy);
        }
        Ok(original.to_owned())
    }
}
