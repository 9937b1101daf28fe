//! Decides at startup whether `initial_registry` is the source that the data directory started with.
//!
//! A new data directory records its source, or that it has none. An ordinary restart finds the same source. Any other
//! source must be imported or stop the node, because the operator expects the node to serve it.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, anyhow, bail, ensure};
use rs_registry_client_cli::import::InitialRegistry;
use rs_registry_core::registry::{InitialImport, Registry};
use rs_registry_core::view::usage_of;
use rs_registry_support::runtime::WallClock;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::state_machine::StateMachine;
use crate::storage::atomic_file;

const FILE_NAME: &str = "initial-registry";

#[derive(Debug, Default, Serialize, Deserialize)]
struct SourceRecord {
    /// The path, or the URL without credentials.
    name: Option<String>,
    /// Only for a file that was readable.
    sha256: Option<String>,
}

impl SourceRecord {
    /// Returns `None` for a directory from a backup or from an older version.
    fn read(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(FILE_NAME);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => {
                result.with_context(|| format!("cannot read {}; remove initial_registry", path.display()))
            }
        }
    }
}

/// What the startup check hands to the importer.
#[derive(Debug, Default)]
pub struct InitialSource {
    /// The contents of a file. A pipe can be read only once.
    pub(super) loaded: Option<anyhow::Result<InitialRegistry>>,
    /// The source is new, and the node appears to have been started only as a trial.
    pub(super) follows_trial: bool,
    record: SourceRecord,
}

impl InitialSource {
    /// Fails if the node would serve its existing data instead of a new source.
    pub(super) async fn check(
        config: &Config,
        machine: &StateMachine,
        has_data: bool,
    ) -> anyhow::Result<Self> {
        let Some(setting) = config.initial_registry.as_deref() else {
            let source = Self::default();
            if !has_data {
                source.remember(&config.data_dir)?;
            }
            return Ok(source);
        };
        let mut source = Self::identify(setting).await;
        if !has_data || machine.with_registry(Registry::initial_import) == InitialImport::Pending {
            source.remember(&config.data_dir)?;
            return Ok(source);
        }

        let is_trial = is_alone(config) && machine.with_registry(is_unused);
        let previous = SourceRecord::read(&config.data_dir)?;
        let is_new = match &previous {
            Some(previous) => source.differs_from(previous, setting),
            None if is_trial => source.record.sha256.is_some(),
            None => source.has_registration_after(machine.with_registry(Registry::now_ms)),
        };
        if is_new {
            source.loaded = source.loaded.transpose().context("cannot read initial_registry")?.map(Ok);
            source.follows_trial = true;
            return if is_trial { Ok(source) } else { Err(used_directory(&config.data_dir)) };
        }
        if previous.is_none() || source.record.sha256.is_none() {
            tracing::warn!(
                "ignoring initial_registry; serving the existing data directory. Move that aside to import again"
            );
        }
        if previous.is_none() {
            source.remember(&config.data_dir)?;
        }
        Ok(source)
    }

    /// The part of [`Self::check`] that needs no stored state, such as for a running node. Returns warnings.
    pub(super) async fn check_record(config: &Config) -> anyhow::Result<Vec<String>> {
        let Some(setting) = config.initial_registry.as_deref() else { return Ok(Vec::new()) };
        let Some(previous) = SourceRecord::read(&config.data_dir)? else { return Ok(Vec::new()) };
        let mut source = Self::identify(setting).await;
        if !source.differs_from(&previous, setting) {
            return Ok(Vec::new());
        }
        ensure!(is_alone(config) && previous.name.is_none(), used_directory(&config.data_dir));
        let mut warnings = source.import_warnings(config).await?;
        warnings.push(
            "initial_registry is new, so the next start fails unless this node's registry is empty"
                .to_owned(),
        );
        Ok(warnings)
    }

    async fn identify(setting: &str) -> Self {
        let mut source = Self::default();
        source.record.name = Some(InitialRegistry::name(setting));
        if !InitialRegistry::is_url(setting) {
            let loaded = source.loaded.insert(InitialRegistry::read(setting).await);
            source.record.sha256 = loaded.as_ref().ok().and_then(|registry| registry.sha256.clone());
        }
        source
    }

    fn differs_from(&self, previous: &SourceRecord, setting: &str) -> bool {
        if self.record.sha256.is_some() {
            return previous.sha256 != self.record.sha256;
        }
        previous.name != self.record.name || Path::new(setting).is_file()
    }

    /// Takes or reads the source for an import. A stale file is no error here, because the import skips it.
    pub(super) async fn prepare(
        &mut self,
        setting: &str,
        max_registry_bytes: u64,
    ) -> anyhow::Result<InitialRegistry> {
        let loaded = match self.loaded.take() {
            Some(loaded) => loaded,
            None => InitialRegistry::read(setting).await,
        };
        let registry = loaded.context("cannot read initial_registry")?;
        let needed_bytes = usage_of(registry.instances.iter().map(|(key, instance, _)| (&key.app, instance)));
        ensure!(
            needed_bytes <= max_registry_bytes || registry.check_age().is_err(),
            "initial_registry needs {needed_bytes} bytes, but max_registry_bytes is {max_registry_bytes}; give the nodes \
             more memory, or raise that setting"
        );
        Ok(registry)
    }

    /// Fails if an import of the configured source would fail, or would skip it.
    pub(super) async fn import_warnings(&mut self, config: &Config) -> anyhow::Result<Vec<String>> {
        let Some(setting) = &config.initial_registry else { return Ok(Vec::new()) };
        let registry = self.prepare(setting, config.max_registry_bytes).await?;
        if let Err(error) = registry.check_age() {
            bail!(
                "initial_registry is stale, so a new cluster would skip it: {error}; save Eureka's registry again, or \
                 remove the setting if the migration is over"
            );
        }
        Ok(registry
            .staleness
            .iter()
            .map(|reason| format!("initial_registry may be stale: {reason}"))
            .collect())
    }

    /// Whether the file must have been saved after `log_time_ms`. Timestamps from the future prove nothing.
    fn has_registration_after(&self, log_time_ms: i64) -> bool {
        let Some(Ok(registry)) = &self.loaded else { return false };
        let since = log_time_ms + 1..=WallClock::system().epoch_ms();
        registry.instances.iter().any(|(.., last_dirty_ms)| since.contains(last_dirty_ms))
    }

    pub(super) fn remember(&self, data_dir: &Path) -> anyhow::Result<()> {
        atomic_file::replace(data_dir, FILE_NAME, &serde_json::to_vec(&self.record)?)
            .with_context(|| format!("cannot write {}", data_dir.join(FILE_NAME).display()))
    }
}

fn is_alone(config: &Config) -> bool {
    config.known_members().count() == 1 && !config.joins_existing_cluster()
}

/// Fails unless a node that has run before may import a new source. `registry` must reflect its whole log.
pub(super) fn check_trial(registry: &Registry, members: usize, data_dir: &Path) -> anyhow::Result<()> {
    let is_resuming = registry.initial_import() == InitialImport::Pending;
    ensure!(members == 1 && (is_resuming || is_unused(registry)), used_directory(data_dir));
    Ok(())
}

/// Whether an import into this registry gives exactly the imported instances and statuses.
fn is_unused(registry: &Registry) -> bool {
    registry.initial_import() == InitialImport::None
        && registry.instance_count() == 0
        && registry.operator_overrides().len() == 0
}

pub(super) fn used_directory(data_dir: &Path) -> anyhow::Error {
    let dir = data_dir.components().as_path().display().to_string().replace('\'', r"'\''");
    anyhow!(
        "initial_registry is not the source that the data directory started with. To keep the existing data, remove \
         the setting. To import it, stop all nodes, and run this on each before you start them again: \
         mv '{dir}' '{dir}.{}'",
        WallClock::system().epoch_ms() / 1000
    )
}
