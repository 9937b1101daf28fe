//! Plans the installation of a node's directory as a systemd service.
//!
//! A plan never touches the data directory or a package's files, and never restarts a node. Like a package manager, it
//! keeps a configuration that was edited on the machine, which it detects from the checksums of what it wrote before.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs};

use anyhow::{Context, bail};
use rs_registry_support::dir_lock::DirError;
use rs_registry_support::input::{MAX_FILE_BYTES, read_file};
use rs_registry_support::tls::issuing::share_a_certificate;
use rs_registry_support::tls::{CertKeyFiles, PeerTlsFiles, load_peer_tls};
use toml_edit::value;
use xxhash_rust::xxh3::xxh3_64;

use super::files::{read_optional, read_text, read_toml};
use super::members::{entry_names, load_config};
pub(crate) use super::system::TargetSystem;
use super::system::{InstallStep, Ownership, SERVICE};
use super::{AUTH_FILE, CA_FILE, CERT_FILE, CONFIG_FILE, INSTALLED_CONFIG_DIR, INSTALLED_DATA_DIR, KEY_FILE};
use crate::config::{CONFIG_DIR_PREFIX, Config};
use crate::storage::marker::{self, Marker, MarkerError};

const UNIT: &str = include_str!("../../deploy/systemd/rs-registry.service");
const SYSUSERS: &str = include_str!("../../deploy/systemd/sysusers.conf");
const UNIT_PATH: &str = "/etc/systemd/system/rs-registry.service";
const SYSUSERS_PATH: &str = "/etc/sysusers.d/rs-registry.conf";
const BINARY_PATH: &str = "/usr/local/bin/rs-registry";
const PACKAGE_BINARY_PATH: &str = "/usr/bin/rs-registry";
const PACKAGE_UNIT_PATHS: [&str; 2] =
    ["/usr/lib/systemd/system/rs-registry.service", "/lib/systemd/system/rs-registry.service"];
const STATE_DIR: &str = "/var/lib/rs-registry";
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
    check_certificates(source, &config)?;
    let installed_dir = system.locate(INSTALLED_CONFIG_DIR);
    let mut installed = None;
    if read_optional(&installed_dir.join(CONFIG_FILE))?.is_some() {
        check_identity(source, &config, &installed_dir, installed.insert(load_config(&installed_dir)?))?;
    }

    let mut planner = Planner::new(system)?;
    let binary = planner.add_software()?;
    let data_dir = planner.add_node_files(source, &config)?;
    let config_path = Path::new(INSTALLED_CONFIG_DIR).join(CONFIG_FILE);
    let is_running = match &installed {
        Some(installed) if !planner.writes(&config_path) => {
            check_data(system, &installed.data_dir, installed)?
        }
        Some(installed)
            if installed.data_dir != data_dir
                && !entry_names(&system.locate(&installed.data_dir))?.is_empty() =>
        {
            bail!(
                "the new data_dir would leave this node's data behind in {}; stop the node, and move it first",
                installed.data_dir.display()
            )
        }
        _ => check_data(system, &data_dir, &config)?,
    };
    if config.data_dir != data_dir && config.data_dir.exists() {
        planner.warnings.push(format!(
            "{} is not copied: the service uses {}",
            config.data_dir.display(),
            data_dir.display()
        ));
    }
    let next_step = planner.add_start(binary, config_path, is_running);
    Ok(InstallPlan { node_id: config.node_id, steps: planner.steps, warnings: planner.warnings, next_step })
}

/// Fails before an unusable certificate replaces a working one.
fn check_certificates(source: &Path, config: &Config) -> anyhow::Result<()> {
    let pair = CertKeyFiles { cert_file: source.join(CERT_FILE), key_file: source.join(KEY_FILE) };
    let files = PeerTlsFiles { pair, ca_file: source.join(CA_FILE), client_ca_file: None };
    let (tls, _) = load_peer_tls(files, config.peer_addr.to_string(), Arc::default())?;
    if !tls.current().is_usable(config.peer_addr.as_str()) {
        bail!(
            "peers would reject {}: it is not valid now, or not for {}; check this machine's clock, or renew it with \
             `rs-registry init`",
            source.join(CERT_FILE).display(),
            config.peer_addr
        );
    }
    Ok(())
}

fn check_identity(
    source: &Path,
    config: &Config,
    installed_dir: &Path,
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
    let ca_file = installed_dir.join(CA_FILE);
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
    let data_dir = system.locate(data_dir);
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
    /// Of the editable files, as they were last installed.
    checksums: BTreeMap<PathBuf, u64>,
}

impl<'s> Planner<'s> {
    fn new(system: &'s TargetSystem) -> anyhow::Result<Self> {
        let recorded = read_optional(&system.locate(CHECKSUMS_PATH))?.unwrap_or_default();
        // Without checksums, every existing file counts as edited.
        let checksums = serde_json::from_str(&recorded).unwrap_or_default();
        Ok(Self { system, steps: Vec::new(), warnings: Vec::new(), checksums })
    }

    /// Plans the binary, the unit and the user. Returns the binary's path.
    fn add_software(&mut self) -> anyhow::Result<PathBuf> {
        // Files in /usr/local and /etc would shadow the package's, and so block its upgrades.
        let has_packaged_binary = self.system.locate(PACKAGE_BINARY_PATH).exists();
        if !has_packaged_binary {
            let binary = fs::read(env::current_exe()?).context("cannot read this binary")?;
            self.add_file(BINARY_PATH.into(), binary, 0o755, Ownership::Root)?;
        }
        if !PACKAGE_UNIT_PATHS.iter().any(|path| self.system.locate(path).exists()) {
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
        Ok(if has_packaged_binary { PACKAGE_BINARY_PATH } else { BINARY_PATH }.into())
    }

    /// Returns the data directory in the new configuration.
    fn add_node_files(&mut self, source: &Path, config: &Config) -> anyhow::Result<PathBuf> {
        for (dir, mode, ownership) in
            [(INSTALLED_CONFIG_DIR, 0o750, Ownership::ServiceGroup), (STATE_DIR, 0o700, Ownership::Service)]
        {
            if !self.has_permissions(Path::new(dir), mode, ownership) {
                self.steps.push(InstallStep::CreateDir { path: dir.into(), mode, ownership });
            }
        }
        let mut document = read_toml(&source.join(CONFIG_FILE))?;
        let mut data_dir = config.data_dir.clone();
        let mut names = [CA_FILE, KEY_FILE, CERT_FILE, AUTH_FILE].map(str::to_owned).to_vec();
        for (key, item) in document.iter_mut() {
            let Some(name) =
                item.as_str().and_then(|text| text.strip_prefix(CONFIG_DIR_PREFIX)).map(str::to_owned)
            else {
                continue;
            };
            if key == "data_dir" {
                data_dir = INSTALLED_DATA_DIR.into();
                *item = value(INSTALLED_DATA_DIR);
                continue;
            }
            if name.contains('/') {
                bail!(
                    "{} names a file outside {}; move it there, or use an absolute path",
                    key.get(),
                    source.display()
                );
            }
            *item = value(format!("{INSTALLED_CONFIG_DIR}/{name}"));
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let dir = Path::new(INSTALLED_CONFIG_DIR);
        for name in names {
            let file = source.join(&name);
            let contents = read_file(&file, MAX_FILE_BYTES)
                .with_context(|| format!("cannot read {}", file.display()))?;
            if name == AUTH_FILE {
                self.add_editable_file(dir.join(name), contents, CONFIG_MODE, Ownership::ServiceGroup)?;
            } else {
                self.add_file(dir.join(name), contents, CONFIG_MODE, Ownership::ServiceGroup)?;
            }
        }
        self.add_editable_file(
            dir.join(CONFIG_FILE),
            document.to_string().into(),
            CONFIG_MODE,
            Ownership::ServiceGroup,
        )?;
        self.add_file(
            CHECKSUMS_PATH.into(),
            serde_json::to_vec_pretty(&self.checksums)?,
            0o600,
            Ownership::Root,
        )?;
        Ok(data_dir)
    }

    /// Returns the operator's next step.
    fn add_start(&mut self, binary: PathBuf, config: PathBuf, is_running: bool) -> String {
        if !self.system.is_running_system() {
            return format!("Nothing was started. On that system, run: systemctl enable --now {SERVICE}");
        }
        let needs_restart =
            is_running && [&binary, &config, Path::new(UNIT_PATH)].iter().any(|path| self.writes(path));
        let serve = format!("{} serve --config {}", binary.display(), config.display());
        self.steps.push(InstallStep::CheckConfig { binary, config });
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
        if let Some(current) = self.read(&path)?
            && current != contents
            && self.checksums.get(&path) != Some(&xxh3_64(&current))
        {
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
        let Ok(metadata) = self.system.locate(path).metadata() else { return false };
        // This fails if the user does not exist yet.
        let Ok(owner) = self.system.owner(ownership) else { return false };
        metadata.mode() & 0o777 == mode
            && owner.is_none_or(|owner| owner.user == metadata.uid() && owner.group == metadata.gid())
    }

    fn read(&self, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
        match fs::read(self.system.locate(path)) {
            Ok(contents) => Ok(Some(contents)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    fn writes(&self, file: &Path) -> bool {
        self.steps.iter().any(|step| matches!(step, InstallStep::WriteFile { path, .. } if path == file))
    }
}
