//! Enforces `max_registry_bytes`.
//!
//! The node that receives a write checks it before proposing it, so applying the log never depends on the setting, and
//! stored data of any size opens. A write that does not grow [`Usage::total`] always passes. A node also counts the writes
//! that it has in flight, but not those of other nodes, so the quota can be exceeded by that much.
//!
//! Every node stores every write, so each enforces the smallest quota that it knows of in its cluster.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, EncodedInstance, InstanceKey};
use rs_registry_core::view::{Usage, View};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use crate::state_machine::StateMachine;

/// An application may grow to this multiple of the space that stays free. One alone therefore stops at four fifths of
/// the quota, and every smaller one can still grow.
const MAX_SHARE_OF_FREE: u64 = 4;
/// This fraction of the quota is closed to new applications, in case a client invents names. Known instances may exceed
/// the quota by as much.
const MARGIN_DIVISOR: u64 = 20;
const WARNING_PERCENT: u64 = 80;
/// Finding the largest application takes a scan, which a client must not cause with every retry.
const MAX_REPORT_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct RegistryQuota {
    own_max_bytes: u64,
    limit: Mutex<QuotaLimit>,
    in_flight: Mutex<ReservedBytes>,
    last_report: Mutex<Option<(Instant, UsageReport)>>,
}

#[derive(Debug, Clone, Copy)]
struct QuotaLimit {
    max_bytes: u64,
    /// The node that has this setting, unless it is this one.
    peer: Option<u64>,
}

#[derive(Debug, Default)]
struct ReservedBytes {
    total: u64,
    by_app: BTreeMap<AppName, u64>,
}

/// The space of a write that is in flight. Drop it once the write is applied or has failed.
#[derive(Debug)]
pub(crate) struct Reservation<'q> {
    quota: &'q RegistryQuota,
    app: AppName,
    bytes: u64,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "no room for this write: {0}. Stop the faulty client and run `rs-registry delete APP --all`, or give the nodes \
     more memory"
)]
pub struct QuotaExceeded(UsageReport);

#[derive(Debug, Clone)]
pub(crate) struct UsageReport {
    usage: Usage,
    limit: QuotaLimit,
    largest: Option<(AppName, Usage)>,
}

/// What a write adds, which determines how much room it must leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GrowthKind {
    NewApplication,
    /// A new instance, or more metadata.
    KnownApplication,
    /// Rejecting it would leave callers with the instance's old address or status.
    Reregistration,
}

impl GrowthKind {
    /// Both usages include the write.
    fn fits(self, total_usage: Usage, app_usage: Usage, max_bytes: u64) -> bool {
        let margin = max_bytes / MARGIN_DIVISOR;
        let used = total_usage.charged();
        let for_others = app_usage.charged() / MAX_SHARE_OF_FREE;
        match self {
            Self::NewApplication => used + for_others.max(margin) <= max_bytes,
            Self::KnownApplication => used + for_others <= max_bytes,
            Self::Reregistration => used + for_others <= max_bytes + margin,
        }
    }
}

impl RegistryQuota {
    pub(crate) fn new(max_bytes: u64) -> Self {
        Self {
            own_max_bytes: max_bytes,
            limit: Mutex::new(QuotaLimit { max_bytes, peer: None }),
            in_flight: Mutex::default(),
            last_report: Mutex::default(),
        }
    }

    /// Replaces what this node knows of the other members' quotas, by node ID.
    pub(crate) fn set_peer_quotas(&self, quotas: impl IntoIterator<Item = (u64, u64)>) {
        let mut limit = QuotaLimit { max_bytes: self.own_max_bytes, peer: None };
        for (peer, max_bytes) in quotas {
            if max_bytes < limit.max_bytes {
                limit = QuotaLimit { max_bytes, peer: Some(peer) };
            }
        }
        *lock(&self.limit) = limit;
    }

    /// The quota that this node enforces.
    pub(crate) fn max_bytes(&self) -> u64 {
        lock(&self.limit).max_bytes
    }

    /// Reserves the space that a command needs, if any.
    pub(crate) fn reserve(
        &self,
        machine: &StateMachine,
        command: &Command,
    ) -> Result<Option<Reservation<'_>>, QuotaExceeded> {
        let result = match command {
            Command::Register { key, instance, .. } => {
                self.reserve_registration(&machine.view(), key, instance, || {
                    machine.with_registry(|registry| Some(registry.delta().deleted(key)?.instance.clone()))
                })
            }
            Command::PutMetadata { key, pairs } => {
                let view = machine.view();
                let Some(current) = registered_document(&view, key) else { return Ok(None) };
                let updated = current.with_metadata(&current.decode().metadata.merged(pairs));
                let bytes = view.usage_growth(&key.app, &updated, Some(current));
                self.reserve_bytes(&view, &key.app, bytes, GrowthKind::KnownApplication)
            }
            _ => return Ok(None),
        };
        if result.is_err() {
            machine.metrics().quota_rejections.inc();
        }
        result
    }

    /// `removed_document` looks the instance up in the delta. That locks the state, so it is a last resort.
    fn reserve_registration(
        &self,
        view: &View,
        key: &InstanceKey,
        instance: &EncodedInstance,
        removed_document: impl FnOnce() -> Option<EncodedInstance>,
    ) -> Result<Option<Reservation<'_>>, QuotaExceeded> {
        let app = &key.app;
        let current = registered_document(view, key);
        let kind = match current {
            Some(current) if current == instance => return Ok(None),
            Some(_) => GrowthKind::Reregistration,
            None if view.application_usage(app).total() > 0 => GrowthKind::KnownApplication,
            None => GrowthKind::NewApplication,
        };
        let result = self.reserve_bytes(view, app, view.usage_growth(app, instance, current), kind);
        if result.is_err()
            && let Some(removed) = removed_document()
        {
            let bytes = view.usage_growth(app, instance, Some(&removed));
            return self.reserve_bytes(view, app, bytes, GrowthKind::Reregistration);
        }
        result
    }

    fn reserve_bytes(
        &self,
        view: &View,
        app: &AppName,
        bytes: u64,
        kind: GrowthKind,
    ) -> Result<Option<Reservation<'_>>, QuotaExceeded> {
        if bytes == 0 {
            return Ok(None);
        }
        let max_bytes = self.max_bytes();
        let mut total_usage = view.usage();
        let mut app_usage = view.application_usage(app);
        let mut in_flight = lock(&self.in_flight);
        total_usage.registered += in_flight.total + bytes;
        app_usage.registered += in_flight.by_app.get(app).unwrap_or(&0) + bytes;
        if !kind.fits(total_usage, app_usage, max_bytes) {
            drop(in_flight);
            return Err(QuotaExceeded(self.recent_report(view)));
        }
        in_flight.total += bytes;
        *in_flight.by_app.entry(app.clone()).or_default() += bytes;
        Ok(Some(Reservation { quota: self, app: app.clone(), bytes }))
    }

    fn recent_report(&self, view: &View) -> UsageReport {
        let cached = lock(&self.last_report).clone();
        if let Some((created_at, report)) = cached
            && created_at.elapsed() < MAX_REPORT_AGE
        {
            return report;
        }
        let report = self.report(view);
        *lock(&self.last_report) = Some((Instant::now(), report.clone()));
        report
    }

    fn report(&self, view: &View) -> UsageReport {
        let limit = *lock(&self.limit);
        let largest = view.largest_application().map(|(app, usage)| (app.clone(), usage));
        UsageReport { usage: view.usage(), limit, largest }
    }

    /// Describes the usage once the largest application is near the point at which its writes are rejected.
    pub(crate) fn warning(&self, view: &View) -> Option<UsageReport> {
        let threshold = self.max_bytes() / 100 * WARNING_PERCENT;
        let used = view.usage().charged();
        // Skips the scan if no application can be that large.
        if used + used / MAX_SHARE_OF_FREE < threshold {
            return None;
        }
        let report = self.report(view);
        let largest_bytes = report.largest.as_ref().map_or(0, |(_, usage)| usage.charged());
        (used + largest_bytes / MAX_SHARE_OF_FREE >= threshold).then_some(report)
    }
}

/// The text omits the current usage, because a joining node logs each new text.
#[derive(Debug, thiserror::Error)]
#[error(
    "its max_registry_bytes, {:.1} MiB, would become the quota of the whole cluster, and leaves no room for new \
     registrations. Give it as much memory as the other nodes, or raise that setting to {:.1} MiB",
    mebibytes(*quota),
    mebibytes(*enforced)
)]
pub(crate) struct QuotaTooSmall {
    quota: u64,
    enforced: u64,
}

/// Checks that a new member's `quota` does not make the cluster reject writes that the `enforced` one allows.
///
/// A quota within the margin of the enforced one always passes, so that a full cluster can replace a node: the default
/// depends on the machine's memory, which differs slightly between machines of one type.
pub(crate) fn check_new_member_quota(view: &View, enforced: u64, quota: u64) -> Result<(), QuotaTooSmall> {
    let is_similar = quota >= enforced - enforced / MARGIN_DIVISOR;
    let largest = view.largest_application().map(|(_, usage)| usage).unwrap_or_default();
    if is_similar || GrowthKind::NewApplication.fits(view.usage(), largest, quota) {
        return Ok(());
    }
    Err(QuotaTooSmall { quota, enforced })
}

fn registered_document<'v>(view: &'v View, key: &InstanceKey) -> Option<&'v EncodedInstance> {
    Some(&view.application(&key.app)?.instance(key.id.as_str())?.registration().instance)
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut in_flight = lock(&self.quota.in_flight);
        in_flight.total -= self.bytes;
        match in_flight.by_app.get_mut(&self.app) {
            Some(bytes) if *bytes > self.bytes => *bytes -= self.bytes,
            _ => drop(in_flight.by_app.remove(&self.app)),
        }
    }
}

impl fmt::Display for UsageReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let used = mebibytes(self.usage.charged());
        let max = mebibytes(self.limit.max_bytes);
        let owner = self.limit.peer.map(|peer| format!(" of node {peer}")).unwrap_or_default();
        write!(f, "the registry uses {used:.1} of {max:.1} MiB (max_registry_bytes{owner})")?;
        if let Some((app, usage)) = &self.largest {
            write!(f, "; the largest application is {app}, with {:.1} MiB", mebibytes(usage.charged()))?;
        }
        let removed = mebibytes(self.usage.charged() - self.usage.registered);
        if removed >= 0.1 {
            write!(f, "; removed instances will free {removed:.1} MiB within 3 minutes")?;
        }
        Ok(())
    }
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
