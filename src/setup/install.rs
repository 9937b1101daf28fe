//! Plans the installation of a node's directory as a systemd service.
//!
//! A plan never touches the data directory or a package's files, and never restarts a node. Like a package manager, it
//! keeps a configuration that was edited on the machine, which it detects from the checksums of what it wrote before.
//! If the new version has changed too, planning fails: keeping the file could leave a revoked password or CA valid.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, bail};
use rs_registry_support::dir_lock::DirError;
use rs_registry_support::tls::issuing::{has_generated_issuer, issuer_name, share_a_certificate};
use toml_edit::{Item, value};
use xxhash_rust::xxh3::xxh3_64;

use super::drop_in::{EMPTY_DROP_IN, drop_in, uses_privileged_port};
use super::files::{read_optional, read_optional_bytes, read_text, read_toml};
use super::members::{entry_names, load_config, load_config_file};
use super::named_files::{named_files, replace_paths, resolve};
use super::staging::{CheckedNode, check_node, parse};
pub(crate) use super::system::{InstallStep, TargetSystem};
use super::system::{Ownership, SERVICE};
use super::{
    AUTH_FILE, CA_FILE, CERT_FILE, CONFIG_FILE, INSTALLED_CONFIG_DIR, INSTALLED_DATA_DIR, KEY_FILE, STATE_DIR,
};
use crate::config::{CONFIG_DIR_PREFIX, Config};
use crate::storage::marker::{self, Marker, MarkerError};

const UNIT: &str = include_str!("../../deploy/systemd/rs-registry.service");
const SYSUSERS: &str = include_str!("../../deploy/systemd/sysusers.conf");
const UNIT_PATH: &str = "/etc/systemd/system/rs-registry.service";
const DROP_IN_PATH: &str = "/etc/systemd/system/rs-registry.service.d/10-install.conf";
const SYSUSERS_PATH: &str = "/etc/sysusers.d/rs-registry.conf";
const BINARY_PATH: &str = "/usr/local/bin/rs-registry";
const PACKAGE_BINARY_PATH: &str = "/usr/bin/rs-registry";
const PACKAGE_UNIT_PATHS: [&str; 2] =
    ["/usr/lib/systemd/system/rs-registry.service", "/lib/systemd/system/rs-registry.service"];
const CHECKSUMS_PATH: &str = "/etc/rs-registry/.installed.json";
const CONFIG_MODE: u32 = 0o640;

pub(crate) struct InstallPlan {
    pub node_id: u64,
    pub steps: Vec<InstallStep>,
    pub warnings: Vec<String>,
    /// What the operator does once the steps have succeeded.
    pub next_step: String,
}

pub(crate) fn plan(source: &Path, system: &TargetSystem) -> anyhow::Result<InstallPlan> {
    if !source.join(CONFIG_FILE).try_exists().with_context(|| format!("cannot read {}", source.display()))? {
        bail!(
            "{} has no {CONFIG_FILE}; pass the directory that `rs-registry init` wrote for this machine",
            source.display()
        );
    }
    let config = load_config(source)?;
    let config_path = Path::new(INSTALLED_CONFIG_DIR).join(CONFIG_FILE);
    let mut installed = None;
    if read_optional(&system.locate(&config_path)?)?.is_some() {
        let installed = installed.insert(load_config_file(&system.locate(&config_path)?)?);
        check_identity(source, &config, system, installed)?;
    }

    let mut planner = Planner::new(system)?;
    let binary = planner.add_software()?;
    planner.add_node_files(source)?;
    planner.check_conflicts(source)?;
    let node = check_node(&config_path, |path| planner.read_planned(path)).with_context(|| {
        format!(
            "the node would not start, so nothing was changed. Correct {}, and put each file that it names there or \
             on this machine",
            source.display()
        )
    })?;
    if let Some(installed) = installed
        && installed.data_dir != node.data_dir
        && planner.writes(&config_path)
        && !entry_names(&system.locate(&installed.data_dir)?)?.is_empty()
    {
        bail!(
            "the new data_dir would leave this node's data behind in {}; stop the node, and move it first",
            installed.data_dir.display()
        );
    }
    let is_running = check_data(system, &node.data_dir, &node.config)?;
    if config.data_dir != node.data_dir && config.data_dir.exists() {
        planner.warnings.push(format!(
            "{} is not copied: the service uses {}",
            config.data_dir.display(),
            node.data_dir.display()
        ));
    }
    let auth_path = Path::new(INSTALLED_CONFIG_DIR).join(AUTH_FILE);
    if planner.writes(&auth_path) && !node.files.contains(&auth_path) {
        planner.warnings.push(format!(
            "the users and passwords in {} have no effect, because auth_file in {} does not name that file",
            auth_path.display(),
            config_path.display()
        ));
    }
    planner.add_sandbox_exceptions(&node)?;
    planner.add_checksums()?;
    let next_step = planner.add_start(binary, config_path, &node.config, is_running);
    Ok(InstallPlan { node_id: config.node_id, steps: planner.steps, warnings: planner.warnings, next_step })
}

fn check_identity(
    source: &Path,
    config: &Config,
    system: &TargetSystem,
    installed: &Config,
) -> anyhow::Result<()> {
    let remedy = format!(
        "To reuse this machine, stop the service, and move {INSTALLED_CONFIG_DIR} and {} aside",
        installed.data_dir.display()
    );
    if installed.node_id != config.node_id {
        bail!(
            "this machine is node {} ({}), but {} is for node {} ({}); nothing was changed. {remedy}",
            installed.node_id,
            installed.peer_addr,
            source.display(),
            config.node_id,
            config.peer_addr
        );
    }
    let ca_file = system.locate(Path::new(INSTALLED_CONFIG_DIR).join(CA_FILE))?;
    if let Some(trusted) = read_optional(&ca_file)?
        && !share_a_certificate(&ca_file, trusted.as_bytes(), read_text(&source.join(CA_FILE))?.as_bytes())?
    {
        bail!(
            "{} has another CA than this machine; nothing was changed. If this machine missed a CA rotation, delete {}. \
             Otherwise it belongs to another cluster. {remedy}",
            source.display(),
            ca_file.display()
        );
    }
    Ok(())
}

/// Fails if the data belongs to another node or cluster. Returns whether a node is running there.
fn check_data(system: &TargetSystem, data_dir: &Path, config: &Config) -> anyhow::Result<bool> {
    let data_dir = system.locate(data_dir)?;
    if !data_dir.exists() {
        return Ok(false);
    }
    match marker::check_available(
        &data_dir,
        &Marker::new(&config.cluster_name, config.node_id),
        config.formats,
    ) {
        Ok(()) => Ok(false),
        Err(MarkerError::Dir(DirError::InUse { .. })) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

struct Planner<'s> {
    system: &'s TargetSystem,
    steps: Vec<InstallStep>,
    warnings: Vec<String>,
    /// Of the files that an operator may edit, as they were last installed.
    checksums: BTreeMap<PathBuf, u64>,
    /// The files that have changed both on this machine and in the node's directory.
    conflicts: Vec<String>,
}

impl<'s> Planner<'s> {
    fn new(system: &'s TargetSystem) -> anyhow::Result<Self> {
        let recorded = read_optional(&system.locate(CHECKSUMS_PATH)?)?.unwrap_or_default();
        // Without checksums, every existing file counts as edited.
        let checksums = serde_json::from_str(&recorded).unwrap_or_default();
        Ok(Self { system, steps: Vec::new(), warnings: Vec::new(), checksums, conflicts: Vec::new() })
    }

    /// Plans the binary, the unit and the user. Returns the binary's path.
    fn add_software(&mut self) -> anyhow::Result<PathBuf> {
        let binary = fs::read(env::current_exe()?).context("cannot read this binary")?;
        let has_package = PACKAGE_UNIT_PATHS.iter().any(|path| self.system.has_file(path));
        let binary_path = self.add_binary(binary, has_package)?;
        // A unit in /etc would shadow the package's, and so block its upgrades.
        if !has_package {
            self.add_editable_file(UNIT_PATH.into(), UNIT.into(), 0o644, Ownership::Root)?;
        }
        if self.system.service_user()?.is_none() {
            self.add_editable_file(SYSUSERS_PATH.into(), SYSUSERS.into(), 0o644, Ownership::Root)?;
            if self.system.is_privileged() || self.system.is_running_system() {
                self.steps.push(InstallStep::CreateUser);
            } else {
                self.warnings.push("only root can create the user and set owners; run this again as root before the node starts".to_owned());
            }
        }
        Ok(binary_path.into())
    }

    /// Returns the path of the binary that the service will run. systemd prefers /usr/local/bin to /usr/bin.
    fn add_binary(&mut self, binary: Vec<u8>, has_package: bool) -> anyhow::Result<&'static str> {
        let packaged = if has_package { self.read(Path::new(PACKAGE_BINARY_PATH))? } else { None };
        match packaged {
            Some(_) if self.system.has_file(BINARY_PATH) => self.warnings.push(format!(
                "the service runs {BINARY_PATH} instead of the package's binary; delete it so that package upgrades \
                 take effect"
            )),
            Some(packaged) => {
                if packaged != binary {
                    self.warnings.push(format!(
                        "this binary was not installed: the service runs the package's {PACKAGE_BINARY_PATH}, which \
                         differs. To upgrade, install the new package"
                    ));
                }
                return Ok(PACKAGE_BINARY_PATH);
            }
            None => {}
        }
        self.add_file(BINARY_PATH.into(), binary, 0o755, Ownership::Root)?;
        Ok(BINARY_PATH)
    }

    /// Plans the configuration, and the files in `source` that it or the auth file names.
    fn add_node_files(&mut self, source: &Path) -> anyhow::Result<()> {
        self.add_dir(INSTALLED_CONFIG_DIR.into(), 0o750, Ownership::ServiceGroup);
        self.add_dir(STATE_DIR.into(), 0o700, Ownership::Service);
        let first_file = self.steps.len();
        let dir = Path::new(INSTALLED_CONFIG_DIR);
        let config_path = dir.join(CONFIG_FILE);
        let auth_path = dir.join(AUTH_FILE);

        let mut document = read_toml(&source.join(CONFIG_FILE))?;
        replace_paths(&mut document, |setting| resolve(setting, dir));
        if document
            .get("data_dir")
            .and_then(Item::as_str)
            .is_some_and(|path| path.starts_with(CONFIG_DIR_PREFIX))
        {
            document["data_dir"] = value(INSTALLED_DATA_DIR);
        }
        let auth_file = read_required(&source.join(AUTH_FILE))?;
        for (path, contents) in [(&auth_path, auth_file), (&config_path, document.to_string().into())] {
            self.add_node_file(path.clone(), contents)?;
        }
        let settings_steps = self.steps.split_off(first_file);
        let mut named = BTreeSet::new();
        for path in [&config_path, &auth_path] {
            let contents = planned_contents(&settings_steps, path).map(<[u8]>::to_vec).or(self.read(path)?);
            if let Some(document) = parse(&contents.unwrap_or_default()) {
                named.extend(named_files(&document, dir));
            }
        }

        self.add_certificates(source)?;
        for path in named {
            let Ok(name) = path.strip_prefix(dir) else { continue };
            let is_planned =
                [CA_FILE, CERT_FILE, KEY_FILE, AUTH_FILE].iter().any(|file| name == Path::new(file));
            if !is_planned
                && name.components().count() == 1
                && let Some(contents) = read_optional_bytes(&source.join(name))?
            {
                self.add_named_file(path, contents)?;
            }
        }
        // A running node reloads its auth file, so the files that it names go first.
        self.steps.extend(settings_steps);
        Ok(())
    }

    /// Keeps a certificate from another CA that was put on this machine, together with its key and CA file.
    fn add_certificates(&mut self, source: &Path) -> anyhow::Result<()> {
        let dir = Path::new(INSTALLED_CONFIG_DIR);
        let cert_path = dir.join(CERT_FILE);
        let cert = read_required(&source.join(CERT_FILE))?;
        if let Some(current) = self.read(&cert_path)?
            && !self.is_recorded(&cert_path, &current)
            && has_generated_issuer(&cert_path, &current).is_ok_and(|is_generated| !is_generated)
            && issuer_name(&cert_path, &current)? != issuer_name(&source.join(CERT_FILE), &cert)?
        {
            self.warnings.push(format!(
                "kept {}, which is from another CA, with its key and CA file; to replace them, move it aside and run \
                 this again",
                cert_path.display()
            ));
            return Ok(());
        }
        self.add_named_file(dir.join(CA_FILE), read_required(&source.join(CA_FILE))?)?;
        self.add_file(
            dir.join(KEY_FILE),
            read_required(&source.join(KEY_FILE))?,
            CONFIG_MODE,
            Ownership::ServiceGroup,
        )?;
        self.checksums.insert(cert_path.clone(), xxh3_64(&cert));
        self.add_file(cert_path, cert, CONFIG_MODE, Ownership::ServiceGroup)
    }

    fn add_named_file(&mut self, path: PathBuf, contents: Vec<u8>) -> anyhow::Result<()> {
        // Version 0.7.0 recorded no checksum of these, and replaced them each time.
        if let Some(current) = self.read(&path)? {
            self.checksums.entry(path.clone()).or_insert_with(|| xxh3_64(&current));
        }
        self.add_node_file(path, contents)
    }

    fn add_node_file(&mut self, path: PathBuf, contents: Vec<u8>) -> anyhow::Result<()> {
        if self.has_conflict(&path, &contents)? {
            self.conflicts.push(path.display().to_string());
            return Ok(());
        }
        self.add_editable_file(path, contents, CONFIG_MODE, Ownership::ServiceGroup)
    }

    /// Whether replacing the file with `contents` would lose an edit that was made on this machine.
    fn has_local_edits(&self, path: &Path, contents: &[u8]) -> anyhow::Result<bool> {
        let Some(current) = self.read(path)? else { return Ok(false) };
        Ok(current != contents
            && !self.is_recorded(path, &current)
            && !is_equivalent_toml(&current, contents))
    }

    fn has_conflict(&self, path: &Path, contents: &[u8]) -> anyhow::Result<bool> {
        Ok(self.has_local_edits(path, contents)? && !self.is_recorded(path, contents))
    }

    fn is_recorded(&self, path: &Path, contents: &[u8]) -> bool {
        self.checksums.get(path) == Some(&xxh3_64(contents))
    }

    fn check_conflicts(&self, source: &Path) -> anyhow::Result<()> {
        if self.conflicts.is_empty() {
            return Ok(());
        }
        bail!(
            "cannot update {}: both this machine's copy and the one in {} have changed, so nothing was changed. Make the \
             edits that you want to keep in the directories from `rs-registry init` (for users, in the operator's \
             {AUTH_FILE}), and run it there. Then move this machine's copy aside, and install the new directory",
            self.conflicts.join(", "),
            source.display()
        )
    }

    fn add_sandbox_exceptions(&mut self, node: &CheckedNode) -> anyhow::Result<()> {
        let has_data =
            entry_names(&self.system.locate(&node.data_dir)?)?.iter().any(|name| name != "lost+found");
        if !node.data_dir.starts_with(STATE_DIR) && !has_data {
            self.add_dir(node.data_dir.clone(), 0o700, Ownership::Service);
        }
        let drop_in = drop_in(node)?;
        if self.has_conflict(Path::new(DROP_IN_PATH), drop_in.as_bytes())? {
            bail!(
                "cannot update {DROP_IN_PATH} for this configuration: it was edited on this machine, so nothing was \
                 changed. Move your edits to another drop-in with `systemctl edit {SERVICE}`, delete the file, and run \
                 this again"
            );
        }
        if drop_in != EMPTY_DROP_IN || self.system.has_file(DROP_IN_PATH) {
            self.add_editable_file(DROP_IN_PATH.into(), drop_in.into(), 0o644, Ownership::Root)?;
        }
        Ok(())
    }

    fn add_checksums(&mut self) -> anyhow::Result<()> {
        self.add_file(
            CHECKSUMS_PATH.into(),
            serde_json::to_vec_pretty(&self.checksums)?,
            0o600,
            Ownership::Root,
        )
    }

    fn add_dir(&mut self, path: PathBuf, mode: u32, ownership: Ownership) {
        if !self.has_permissions(&path, mode, ownership) {
            self.steps.push(InstallStep::CreateDir { path, mode, ownership });
        }
    }

    /// Returns the operator's next step.
    fn add_start(&mut self, binary: PathBuf, config: PathBuf, settings: &Config, is_running: bool) -> String {
        if !self.system.is_running_system() {
            return format!("Nothing was started. On that system, run: systemctl enable --now {SERVICE}");
        }
        let needs_restart = is_running
            && [&binary, &config, Path::new(UNIT_PATH), Path::new(DROP_IN_PATH)]
                .iter()
                .any(|path| self.writes(path));
        let serve = format!("{} serve --config {}", binary.display(), config.display());
        self.steps.push(InstallStep::CheckConfig {
            binary,
            config,
            binds_privileged_port: uses_privileged_port(settings),
        });
        if !self.system.runs_systemd() {
            return format!(
                "systemd is not running, so nothing was started or restarted. Have your supervisor run this as the user \
                 {SERVICE}, with 16384 open files, and restart it after a failure:\n\n  {serve}"
            );
        }
        self.steps.push(InstallStep::Systemctl(&["daemon-reload"]));
        self.steps.push(InstallStep::Systemctl(&["enable", "--now", SERVICE]));
        if needs_restart {
            format!(
                "It reloads certificates and users automatically. A new binary or configuration takes effect at its next \
                 restart; run `systemctl restart {SERVICE}` on one node at a time."
            )
        } else {
            "It is running. Once all nodes are installed, run: rs-registry cluster wait-healthy".to_owned()
        }
    }

    fn add_editable_file(
        &mut self,
        path: PathBuf,
        contents: Vec<u8>,
        mode: u32,
        ownership: Ownership,
    ) -> anyhow::Result<()> {
        if self.has_local_edits(&path, &contents)? {
            self.warnings.push(format!(
                "kept {}, which was edited on this machine; to replace it, move it aside and run this again",
                path.display()
            ));
            return Ok(());
        }
        self.checksums.insert(path.clone(), xxh3_64(&contents));
        self.add_file(path, contents, mode, ownership)
    }

    fn add_file(
        &mut self,
        path: PathBuf,
        contents: Vec<u8>,
        mode: u32,
        ownership: Ownership,
    ) -> anyhow::Result<()> {
        if self.read(&path)?.as_ref() != Some(&contents) || !self.has_permissions(&path, mode, ownership) {
            self.steps.push(InstallStep::WriteFile { path, contents, mode, ownership });
        }
        Ok(())
    }

    fn has_permissions(&self, path: &Path, mode: u32, ownership: Ownership) -> bool {
        let Ok(Ok(metadata)) = self.system.locate(path).map(fs::metadata) else { return false };
        // This fails if the user does not exist yet.
        let Ok(owner) = self.system.owner(ownership) else { return false };
        metadata.mode() & 0o777 == mode
            && owner.is_none_or(|owner| owner.user == metadata.uid() && owner.group == metadata.gid())
    }

    fn read(&self, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
        match fs::read(self.system.locate(path)?) {
            Ok(contents) => Ok(Some(contents)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// A file as it will be once the steps have been taken.
    fn read_planned(&self, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
        match planned_contents(&self.steps, path) {
            Some(contents) => Ok(Some(contents.to_vec())),
            None => self.read(path),
        }
    }

    fn writes(&self, file: &Path) -> bool {
        planned_contents(&self.steps, file).is_some()
    }
}

/// Whether `new` has the same settings as `current`, and all of its comments. A restore, for example, sets the cluster
/// name in both copies, possibly on different lines.
fn is_equivalent_toml(current: &[u8], new: &[u8]) -> bool {
    let Ok(current) = str::from_utf8(current) else { return false };
    let Ok(new) = str::from_utf8(new) else { return false };
    let Ok(settings) = current.parse::<toml::Table>() else { return false };
    let has_comments = current.lines().filter(|line| line.contains('#')).all(|line| new.contains(line));
    has_comments && new.parse::<toml::Table>().is_ok_and(|new_settings| new_settings == settings)
}

fn planned_contents<'s>(steps: &'s [InstallStep], file: &Path) -> Option<&'s [u8]> {
    steps.iter().find_map(|step| match step {
        InstallStep::WriteFile { path, contents, .. } if path == file => Some(contents.as_slice()),
        _ => None,
    })
}

fn read_required(file: &Path) -> anyhow::Result<Vec<u8>> {
    read_optional_bytes(file)?
        .with_context(|| format!("{} does not exist; run `rs-registry init` again", file.display()))
}
