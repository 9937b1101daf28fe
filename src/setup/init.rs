//! Creates or updates the directories of a cluster's nodes and of its operator.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{self, Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use rs_registry_support::dir_lock::DirError;
use rs_registry_support::tls::issuing::{
    NODE_VALIDITY, certificate_hosts, generate_key, has_generated_issuer,
};

use super::authority::Authority;
use super::copies::{CHECKSUMS_FILE, NodeCopies};
use super::files::{FileChanges, read_optional, read_toml};
use super::members::{Membership, existing_hosts, load_config};
use super::named_files::named_files;
use super::operator::{OPERATOR_DIR, cli_variables, password_warnings, prepare_users, spring_properties};
use super::staging::{check_auth_file, parse};
use super::{
    AUTH_FILE, CA_FILE, CERT_FILE, CONFIG_FILE, Deployment, HostName, INSTALLED_CONFIG_DIR, KEY_FILE,
    LOCAL_NAMES, NodeNames, PasswordStep, RotationStep, STATE_DIR,
};
use crate::config::missing_prefix_warning;
use crate::storage::marker::{self, Marker, MarkerError};

pub(crate) const ENV_FILE: &str = "env";
pub(crate) const PROPERTIES_FILE: &str = "rs-registry.properties";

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
    pub password_step: Option<PasswordStep>,
    pub nodes: Vec<NodeNames>,
    pub extra_names: Vec<String>,
    pub cluster_name: Option<String>,
    /// `None` keeps the networks of an existing cluster, and gives a new one those of the template.
    pub probe_networks: Option<Vec<String>>,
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
    /// The node that was alone until this run. It must restart before any promotion, because with its old member list
    /// it would bootstrap a second cluster after a disk loss.
    pub previously_single_host: Option<HostName>,
    /// The nodes that got a new certificate.
    pub certified_hosts: Vec<HostName>,
    /// When those certificates or their CA expire.
    pub valid_until: SystemTime,
    /// The existing files that were changed, apart from the nodes' certificates.
    pub updated_files: Vec<PathBuf>,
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
        certified_hosts: Vec::new(),
        warnings: Vec::new(),
    };
    if run.operation == Operation::Create {
        run.warnings.extend(check_founders(request)?);
    }
    let authority = Authority::prepare(&run.operator_dir, request.rotation, &mut run.changes)?;
    let valid_until = run.check_validity(&authority)?;
    let auth_file = prepare_users(&run.operator_dir, request.password_step, &mut run.changes)?;
    if request.password_step.is_none() {
        run.warnings.extend(password_warnings(&run.operator_dir)?);
    }
    let membership = run.change_membership()?;
    let hosts = membership.as_ref().map_or_else(|| run.existing.clone(), Membership::hosts);
    let previously_single_host = match &run.existing[..] {
        [host] if hosts.len() > 1 => Some(host.clone()),
        _ => None,
    };
    for host in &hosts {
        run.prepare_node(host, &authority, &auth_file)?;
    }
    if let Some(membership) = membership {
        membership.write(&mut run.changes);
    }
    let InitRun { operation, operator_dir, changes, affected_ids, certified_hosts, mut warnings, .. } = run;
    let mut updated_files = changes.updated_files();
    updated_files.retain(|file| !file.ends_with(CERT_FILE) && !file.ends_with(CHECKSUMS_FILE));
    changes.apply()?;

    let has_script_layout = request.is_script || operator_dir == request.out;
    let deployment = Deployment::detect(&request.out, &hosts, has_script_layout)?;
    // Compose and the chart have their own settings.
    if matches!(deployment, Deployment::InPlace | Deployment::Systemd) {
        for host in &hosts {
            warnings.extend(config_warnings(&path::absolute(request.out.join(host.as_str()))?, host));
        }
    }
    let client_addrs = deployment
        .published_addrs()
        .unwrap_or_else(|| hosts.iter().map(|host| client_addr(&request.out, host)).collect());
    let mut client_files = FileChanges::default();
    client_files.write(operator_dir.join(ENV_FILE), cli_variables(&operator_dir, &client_addrs)?);
    // Only the chart knows the URLs of its pods.
    if !matches!(deployment, Deployment::Kubernetes { .. }) {
        client_files.write(operator_dir.join(PROPERTIES_FILE), spring_properties(&client_addrs));
    }
    client_files.apply()?;
    Ok(InitOutcome {
        operation,
        operator_dir,
        hosts,
        deployment,
        client_addrs,
        affected_ids,
        previously_single_host,
        certified_hosts,
        valid_until,
        updated_files,
        warnings,
    })
}

/// Reports what a node's configuration lacks. These are not errors: a file may exist only on the node's machine, and a
/// new node has no directory to put it in before this run.
fn config_warnings(dir: &Path, host: &HostName) -> Vec<String> {
    let mut warnings = Vec::new();
    let config_path = dir.join(CONFIG_FILE);
    // Loading the membership has reported an invalid file.
    let Ok(mut config) = read_toml(&config_path) else { return warnings };
    // Only the first start reads it.
    config.remove("initial_registry");
    for file in BTreeSet::from_iter(named_files(&config, dir)) {
        let local =
            file.strip_prefix(INSTALLED_CONFIG_DIR).map_or_else(|_| file.clone(), |name| dir.join(name));
        let is_on_this_machine = host.loopback_ip().is_some() && !file.starts_with(STATE_DIR);
        let is_missing = !local.exists() && (local.starts_with(dir) || is_on_this_machine);
        if is_missing {
            warnings.push(format!(
                "{} names {}, which does not exist; {host} starts only if you add that file, or its machine has it",
                config_path.display(),
                local.display()
            ));
        }
    }
    let has_certificates = read_toml(&dir.join(AUTH_FILE)).is_ok_and(|auth| auth.contains_key("certificate"));
    if has_certificates && !config.contains_key("tls_client_ca_file") {
        warnings.push(format!(
            "[[certificate]] in the auth file has no effect on {host}; set tls_client_ca_file in {}",
            config_path.display()
        ));
    }
    warnings
}

fn client_addr(out: &Path, host: &HostName) -> String {
    load_config(&out.join(host.as_str()))
        .map_or_else(|_| host.client_addr(), |config| host.with_port(config.http_addr.port()))
}

fn choose_operation(request: &InitRequest, existing: &[HostName]) -> anyhow::Result<Operation> {
    let out = request.out.display();
    if existing.is_empty() {
        if request.operation.is_some() || request.password_step.is_some() || request.nodes.is_empty() {
            bail!(
                "there is no cluster in {out}; choose its directory with --out, or create one, as in \
                 `rs-registry init node1 node2 node3`"
            );
        }
        return Ok(Operation::Create);
    }
    if let Some(operation) = request.operation.as_ref().filter(|operation| **operation != Operation::Renew) {
        return Ok(operation.clone());
    }
    let listed: Vec<&HostName> = request.nodes.iter().map(|node| &node.host).collect();
    let Some(new) = listed.iter().find(|host| !existing.contains(host)) else { return Ok(Operation::Renew) };
    let omitted: Vec<&HostName> = existing.iter().filter(|host| !listed.contains(host)).collect();
    if request.is_script
        && request.operation.is_none()
        && (omitted.is_empty() || omitted.len() == existing.len())
    {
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
    certified_hosts: Vec<HostName>,
    warnings: Vec<String>,
}

impl InitRun<'_> {
    /// Returns when a new certificate stops working.
    fn check_validity(&mut self, authority: &Authority) -> anyhow::Result<SystemTime> {
        let now = SystemTime::now();
        let ca_expiry = UNIX_EPOCH.checked_add(Duration::from_secs(authority.signer.expires_at()));
        let Some(ca_expiry) = ca_expiry.filter(|expiry| *expiry < now + NODE_VALIDITY) else {
            return Ok(now + NODE_VALIDITY);
        };
        // Adding a CA is the remedy.
        if self.request.rotation.is_none() {
            let date = httpdate::fmt_http_date(ca_expiry);
            let remedy = "replace it with --add-ca, as docs/operate/security.md#rotate-the-ca describes";
            if ca_expiry <= now {
                bail!("the CA expired on {date}, so nothing was changed; {remedy}");
            }
            self.warnings.push(format!("the CA expires on {date}, and every certificate with it; {remedy}"));
        }
        Ok(ca_expiry)
    }

    /// A node rejects data with another cluster's name, so a new name is only for a restore.
    fn check_cluster_name(&mut self, name: &str) -> anyhow::Result<()> {
        let mut previous_name = None;
        for host in &self.existing {
            let config = load_config(&self.request.out.join(host.as_str()))?;
            if config.cluster_name == name {
                continue;
            }
            let marker = Marker::new(&config.cluster_name, config.node_id);
            if config.data_dir.starts_with(&self.request.out)
                && let Err(MarkerError::Dir(DirError::InUse { .. })) =
                    marker::check_available(&config.data_dir, &marker, config.formats)
            {
                bail!(
                    "{host} is running in the cluster {:?}, which cannot be renamed, so nothing was changed. Pass \
                     --cluster-name only for a restore, after stopping the nodes",
                    config.cluster_name
                );
            }
            previous_name = Some(config.cluster_name);
        }
        if let Some(previous) = previous_name {
            self.warnings.push(format!(
                "the cluster name is now {name:?}. A node that has data of {previous:?} will not start, and `install` \
                 rejects it, until you restore a backup there. To undo this, pass --cluster-name {previous}"
            ));
        }
        Ok(())
    }

    /// `None` if the configurations stay as they are.
    fn change_membership(&mut self) -> anyhow::Result<Option<Membership>> {
        let InitRequest { out, nodes, cluster_name, probe_networks, is_script, .. } = self.request;
        let hosts: Vec<HostName> = nodes.iter().map(|node| node.host.clone()).collect();
        let membership = match self.operation {
            Operation::Create => Membership::bootstrap(out, &hosts, !is_script),
            _ => Membership::load(out),
        };
        let mut membership = match membership {
            // Certificates expire whether or not the lists are in order.
            Err(error)
                if self.operation == Operation::Renew
                    && cluster_name.is_none()
                    && probe_networks.is_none() =>
            {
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
            self.check_cluster_name(name)?;
            membership.set_cluster_name(name);
        }
        if let Some(networks) = probe_networks {
            self.warnings.extend(networks.iter().filter_map(|network| missing_prefix_warning(network)));
            membership.set_probe_networks(networks);
        }
        Ok(Some(membership))
    }

    fn prepare_node(
        &mut self,
        host: &HostName,
        authority: &Authority,
        auth_file: &str,
    ) -> anyhow::Result<()> {
        let InitRequest { out, nodes, rotation, password_step, .. } = self.request;
        let listed = nodes.iter().find(|node| node.host == *host);
        // A change of the CA or the passwords includes every node.
        if listed.is_none() && !nodes.is_empty() && rotation.is_none() && password_step.is_none() {
            return Ok(());
        }
        if host.as_str().contains('_') {
            self.warnings.push(format!(
                "Java clients cannot send a user and password to {host}, because it has an underscore; give them \
                 another name, which --san adds to the certificates"
            ));
        }
        let previous_host = match &self.operation {
            Operation::Rename(old) if listed.is_some() => {
                self.existing.iter().find(|host| *host == old).unwrap_or(old).clone()
            }
            _ => host.clone(),
        };
        // The reason for a replacement may be a leaked key.
        let is_replacement = self.operation == Operation::Replace(host.clone());
        let mut copies = NodeCopies::load((!is_replacement).then(|| out.join(previous_host.as_str())))?;
        if has_foreign_certificate(&copies, authority)? {
            self.warnings.push(format!(
                "kept {}, which is from another CA, with its key and CA file; renew it there, or delete it to get one \
                 from this cluster's CA",
                copies.path(CERT_FILE).display()
            ));
        } else {
            self.prepare_certificate(host, &previous_host, authority, &mut copies)?;
        }
        self.prepare_auth_file(host, auth_file, &mut copies)?;
        copies.write_checksums(&out.join(host.as_str()), &mut self.changes)?;
        self.warnings.append(&mut copies.warnings);
        Ok(())
    }

    fn prepare_certificate(
        &mut self,
        host: &HostName,
        previous_host: &HostName,
        authority: &Authority,
        copies: &mut NodeCopies,
    ) -> anyhow::Result<()> {
        let key = match copies.read(KEY_FILE)? {
            // The reason for a rotation may be a leaked key.
            Some(key) if self.request.rotation != Some(RotationStep::Switch) => key,
            _ => generate_key()?,
        };
        let listed = self.request.nodes.iter().find(|node| node.host == *host);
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
            .with_context(|| format!("cannot issue a certificate for {}", copies.path(KEY_FILE).display()))?;
        let dir = self.request.out.join(host.as_str());
        copies.record(CERT_FILE, &cert);
        self.changes
            .write(dir.join(CA_FILE), copies.update(&self.operator_dir, CA_FILE, &authority.trusted)?);
        self.changes.write(dir.join(KEY_FILE), key);
        self.changes.write(dir.join(CERT_FILE), cert);
        self.certified_hosts.push(host.clone());
        Ok(())
    }

    /// Copies the operator's auth file, and the files beside it that it names.
    fn prepare_auth_file(
        &mut self,
        host: &HostName,
        original: &str,
        copies: &mut NodeCopies,
    ) -> anyhow::Result<()> {
        let dir = self.request.out.join(host.as_str());
        let contents = copies.update(&self.operator_dir, AUTH_FILE, original)?;
        let source =
            if contents == original { self.operator_dir.join(AUTH_FILE) } else { copies.path(AUTH_FILE) };
        let source = path::absolute(source)?;
        let source_dir = source.parent().unwrap_or(&source);

        let mut available = BTreeMap::new();
        let named = parse(contents.as_bytes()).map(|document| named_files(&document, source_dir));
        for file in named.unwrap_or_default() {
            // Any other path is one of the node's machine.
            let is_beside = [source_dir, Path::new(INSTALLED_CONFIG_DIR)].map(Some).contains(&file.parent());
            let (true, Some(name)) = (is_beside, file.file_name().and_then(OsStr::to_str)) else { continue };
            if let Some(contents) = self.prepare_named_file(host, name, copies)? {
                available.insert(file, contents.into_bytes());
            }
        }
        check_auth_file(&source, &contents, |file| Ok(available.get(file).cloned()))
            .with_context(|| format!("{host} would not start, so nothing was changed"))?;
        self.changes.write(dir.join(AUTH_FILE), contents);
        Ok(())
    }

    /// Returns the node's copy of a file that the auth file names, unless it is only on the node's machine.
    fn prepare_named_file(
        &mut self,
        host: &HostName,
        name: &str,
        copies: &mut NodeCopies,
    ) -> anyhow::Result<Option<String>> {
        // The CA file has been copied, and the CA's key must never be.
        let original =
            if name.starts_with("ca.") { None } else { read_optional(&self.operator_dir.join(name))? };
        if let Some(original) = original {
            let contents = copies.update(&self.operator_dir, name, &original)?;
            self.changes.write(self.request.out.join(host.as_str()).join(name), &contents);
            return Ok(Some(contents));
        }
        let copy = copies.read(name)?;
        if copy.is_none() {
            let missing = self.operator_dir.join(name);
            let problem = format!("the auth file names {}, which does not exist", missing.display());
            if host.loopback_ip().is_some() {
                bail!("{problem}, so nothing was changed");
            }
            self.warnings.push(format!("{problem}; {host} starts only if its machine has that file"));
        }
        Ok(copy)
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
}

fn has_foreign_certificate(copies: &NodeCopies, authority: &Authority) -> anyhow::Result<bool> {
    let Some(cert) = copies.read(CERT_FILE)? else { return Ok(false) };
    let file = copies.path(CERT_FILE);
    let is_own = copies.is_recorded(CERT_FILE, &cert)
        || has_generated_issuer(&file, cert.as_bytes())?
        || authority.signer.has_issued(&file, cert.as_bytes())?;
    Ok(!is_own)
}
