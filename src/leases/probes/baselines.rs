//! Keeps the targets up to date, and probes each one until it has a baseline. Every node does this.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use rs_registry_support::runtime::{lock, run_blocking};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::{Prober, SCAN_INTERVAL, baseline_file};

/// New instances wait for the current batch, so a batch of unreachable ones must not take long.
const BATCH_SIZE: usize = 250;
/// The whole file is rewritten, so each entry delays the next write.
const WRITE_DELAY_PER_BASELINE: Duration = Duration::from_micros(200);

impl Prober {
    /// Runs until dropped.
    pub(super) async fn maintain_targets(&self) {
        loop {
            // Followers observe the sizes too, to know those from before a jump when they become the leader.
            self.machine.with_registry(|registry| self.time(registry));
            self.refresh_targets().await;
            sleep(SCAN_INTERVAL).await;
        }
    }

    async fn refresh_targets(&self) {
        let is_caught_up = self.consensus.caught_up();
        let status = self.consensus.status();
        let is_cluster_local = lock(&self.sources).is_cluster_local(&status);
        let view = self.machine.view();
        let stored = {
            let mut targets = lock(&self.targets);
            targets.set_cluster_local(is_cluster_local);
            targets.remove_missing_applications(&view);
            targets.stored_baselines.clone()
        };
        lock(&self.health_checks).remove_missing_applications(&view);
        for app in view.shared_applications() {
            let has_changed = lock(&self.targets).refresh(app);
            lock(&self.health_checks).refresh(app, |id, url| {
                stored
                    .as_ref()
                    .is_some_and(|stored| stored.contains(&baseline_file::hash(app.name(), id, url)))
            });
            if has_changed {
                yield_now().await;
            }
        }
        if is_caught_up {
            lock(&self.targets).stored_baselines = None;
        }
        let coverage = self.coverage();
        let gauges = &self.machine.metrics().probes;
        gauges.with_baseline.set(coverage.covered as i64);
        gauges.without_baseline.set((coverage.unreachable + coverage.not_attempted) as i64);
        gauges.excluded.set((coverage.outside_networks + coverage.without_address + coverage.jobs) as i64);
    }

    /// Runs until dropped.
    pub(super) async fn collect_baselines(&self) {
        let connector = &self.baseline_connector;
        // Out of phase with the refresh, so that a new target does not wait for a whole interval.
        sleep(SCAN_INTERVAL / 10).await;
        loop {
            let next_scan = sleep(SCAN_INTERVAL);
            if self.has_capacity().await {
                let due = lock(&self.targets).due_for_baseline(BATCH_SIZE);
                let attempt = |(key, target)| async move {
                    self.probe_if_permitted(connector, &key, target).await;
                };
                stream::iter(due).for_each_concurrent(connector.connections, attempt).await;
            }
            next_scan.await;
        }
    }

    /// Runs until dropped.
    pub(super) async fn store_baselines(&self) {
        loop {
            sleep(SCAN_INTERVAL).await;
            let Some(baselines) = lock(&self.targets).take_unstored_baselines() else { continue };
            let urls = lock(&self.health_checks).baselines();
            let delay = WRITE_DELAY_PER_BASELINE * (baselines.len() + urls.len()) as u32;
            let data_dir = self.data_dir.clone();
            let write = move || {
                let hashes =
                    baselines.iter().map(|(key, address)| baseline_file::hash(&key.app, &key.id, *address));
                let url_hashes = urls.iter().map(|(key, url)| baseline_file::hash(&key.app, &key.id, url));
                baseline_file::write(&data_dir, hashes.chain(url_hashes))
            };
            if let Err(error) = run_blocking(write).await {
                tracing::debug!(%error, "cannot store the baselines of probes; will retry");
                lock(&self.targets).has_unstored_baselines = true;
            }
            sleep(delay).await;
        }
    }
}
