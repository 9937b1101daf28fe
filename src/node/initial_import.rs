//! Imports `initial_registry` into a new cluster.
//!
//! The first leader begins the import (see `format_upgrade`). Any node that has the setting can then write the
//! instances and finish it: the leader immediately, and a follower once the import has stalled. The commands
//! are idempotent, so resuming after a crash or leader change only means writing the missing instances. The
//! source is required only to bootstrap or to resume, so a restarted, rebuilt or joining node does not need it.
//!
//! The setting often outlives the migration, and then applies again after a loss of all disks. The import of a stale
//! file therefore finishes without writing any instance.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use rs_registry_client_cli::import::{InitialRegistry, StaleFileError};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{EncodedInstance, InitialImport, InstanceKey, Registry};
use rs_registry_support::metrics::WarningKind;
use tokio::time::{Instant, sleep};

use super::initial_source::{InitialSource, check_trial, used_directory};
use crate::context::NodeContext;
use crate::propose::Submission;
use crate::raft::Leader;

/// Limits of one log entry, which must commit well within the write timeout.
const MAX_BATCH_INSTANCES: usize = 500;
const MAX_BATCH_BYTES: usize = 512 << 10;
/// A follower takes over an import that has made no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct InitialImporter {
    source: String,
    checked: InitialSource,
    node: Arc<NodeContext>,
}

impl InitialImporter {
    /// Returns `None` without the setting. Call before the node serves clients or peers.
    pub(super) fn new(node: &Arc<NodeContext>, checked: InitialSource) -> Option<Self> {
        let NodeContext { config, state_machine: machine, .. } = &**node;
        let source = config.initial_registry.clone()?;
        if !config.joins_existing_cluster() {
            machine.import_gate().expect_import();
        }
        machine.import_gate().set_beginning(checked.follows_trial);
        Some(Self { source, checked, node: node.clone() })
    }

    /// Reads the source. Call before bootstrapping, so that a failure leaves no cluster behind.
    pub(super) async fn prepare(&mut self) -> anyhow::Result<()> {
        let registry = self.checked.prepare(&self.source, self.node.config.max_registry_bytes).await?;
        self.checked.loaded = Some(Ok(registry));
        Ok(())
    }

    /// Begins the import on a single node that has run before. Only its whole log shows that it is unused.
    async fn begin_after_trial(&mut self) -> anyhow::Result<()> {
        self.prepare().await?;
        ensure!(self.node.consensus.status().nodes.len() == 1, used_directory(&self.node.config.data_dir));
        self.wait_for_turn().await;
        while self.node.state_machine.format() < StorageFormat::OLDEST_WRITTEN {
            sleep(POLL_INTERVAL).await;
        }
        let members = self.node.consensus.status().nodes.len();
        self.node
            .state_machine
            .with_registry(|registry| check_trial(registry, members, &self.node.config.data_dir))?;
        if self.node.state_machine.with_registry(Registry::initial_import) != InitialImport::Pending {
            self.commit(&[Command::AdvanceInitialImport { to: InitialImport::Pending }]).await;
        }
        self.checked.remember(&self.node.config.data_dir)?;
        self.node.state_machine.import_gate().set_beginning(false);
        Ok(())
    }

    /// Returns once the cluster needs no import. Fails if this node must resume one and cannot read the source.
    pub(super) async fn run(mut self) -> anyhow::Result<()> {
        if self.checked.follows_trial {
            self.begin_after_trial().await?;
        }
        let loaded = self.checked.loaded.take();
        let gate = self.node.state_machine.import_gate();
        gate.wait_until_decided().await;
        if self.node.state_machine.with_registry(Registry::initial_import) == InitialImport::None {
            tracing::warn!("ignoring initial_registry; the cluster bootstrapped without it");
            return Ok(());
        }
        let is_stale = matches!(&loaded, Some(Ok(registry)) if registry.check_age().is_err());
        let import = async {
            self.wait_for_turn().await;
            let registry =
                self.read(loaded).await.context("cannot read initial_registry to finish its import")?;
            match registry.check_age() {
                Ok(()) => self.write(&registry).await,
                Err(error) => self.report_skipped(&error),
            }
            self.commit(&[Command::AdvanceInitialImport { to: InitialImport::Done }]).await;
            anyhow::Ok(())
        };
        let was_pending = gate.awaits_import();
        tokio::select! {
            biased;
            () = gate.wait_until_open() => {}
            result = import => result?,
        }
        if was_pending && !is_stale {
            let instances = self.node.state_machine.with_registry(Registry::instance_count);
            tracing::info!(instances, "initial registry imported");
        }
        Ok(())
    }

    async fn read(&self, loaded: Option<anyhow::Result<InitialRegistry>>) -> anyhow::Result<InitialRegistry> {
        match loaded {
            Some(result) => result,
            None => InitialRegistry::read(&self.source).await,
        }
    }

    /// Waits until this node is the leader or the import has stalled. It must have caught up first: the rest of
    /// the log may finish the import.
    async fn wait_for_turn(&self) {
        let (mut count, mut changed_at) = (0, Instant::now());
        loop {
            let current = self.node.state_machine.with_registry(Registry::instance_count);
            let consensus = &self.node.consensus;
            if !consensus.knows_leader() || !consensus.caught_up() || consensus.is_lagging() {
                changed_at = Instant::now();
            } else if consensus.leader() == Leader::ThisNode {
                return;
            } else if current != count {
                (count, changed_at) = (current, Instant::now());
            } else if changed_at.elapsed() >= STALL_TIMEOUT {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn write(&self, registry: &InitialRegistry) {
        if let Some(first) = &registry.first_skipped {
            tracing::warn!(count = registry.skipped, first, "skipping invalid instances in initial_registry");
        }
        if let Some(reason) = &registry.staleness {
            tracing::warn!(reason, "initial_registry may be stale");
        }
        if registry.instances.is_empty() {
            tracing::warn!("initial_registry lists no instances");
        }
        tracing::info!(instances = registry.instances.len(), "importing the initial registry");
        let mut remaining = registry.instances.as_slice();
        while !remaining.is_empty() {
            let (batch, rest) = remaining.split_at(batch_len(remaining));
            remaining = rest;
            let commands: Vec<Command> = self.node.state_machine.with_registry(|current| {
                let missing = batch.iter().filter(|(key, ..)| current.get(key).is_none()).cloned();
                missing
                    .map(|(key, instance, last_dirty_ms)| Command::ImportInstance {
                        key,
                        instance,
                        last_dirty_ms,
                    })
                    .collect()
            });
            self.commit(&commands).await;
        }
    }

    /// The alert lasts until this node restarts.
    fn report_skipped(&self, error: &StaleFileError) {
        tracing::warn!(%error, "skipping stale initial_registry");
        let text = format!("initial_registry was not imported: {error}");
        self.node.state_machine.metrics().warnings.set(
            WarningKind::InitialRegistry,
            "initial_registry",
            Some(text),
        );
    }

    async fn commit(&self, commands: &[Command]) {
        while let Err(error) = self.node.proposer.propose(Submission::InitialImport(commands)).await {
            tracing::debug!(%error, commands = commands.len(), "initial registry write failed; will retry");
            sleep(RETRY_DELAY).await;
        }
    }
}

/// The number of leading instances that fit in one log entry; at least one.
fn batch_len(instances: &[(InstanceKey, EncodedInstance, i64)]) -> usize {
    let mut bytes = 0;
    let fitting = instances.iter().take(MAX_BATCH_INSTANCES).take_while(|(_, instance, _)| {
        bytes += instance.bytes().len();
        bytes <= MAX_BATCH_BYTES
    });
    fitting.count().max(1)
}
