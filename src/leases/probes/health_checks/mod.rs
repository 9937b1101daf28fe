//! HTTP health checks, for the instances that ask for them with the metadata `probe=http`.
//!
//! As with ports, every node checks an instance until it passes once, and from then on only the leader does. The
//! regular checks of its siblings are its witnesses. `url` limits what a registration can make a node request, `check`
//! judges the results, and `table` schedules the requests.

mod check;
mod table;
mod url;

use std::time::Duration;

pub use check::CheckResult;
use check::{Attempt, HealthCheck, Witnesses};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::StatusCode;
use rs_registry_api::instances::HealthCheckDetail;
use rs_registry_core::registry::{
    AppName, HeartbeatKind, InstanceKey, MarkUpdate, ProbeMark, Registration, Registry, Status,
};
use rs_registry_support::runtime::{self, lock, millis};
pub(super) use table::HealthChecks;
use tokio::time::{Instant, sleep};
pub use url::HealthUrl;

use super::Prober;
use crate::raft::Role;

pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(250);
const MAX_CHECKS_PER_TICK: usize = 125;
/// Spring's health includes the status that it last fetched for itself, so it responds with 503 until it has fetched
/// its return to service. A default client fetches within this time, even if it is backing off.
const STATUS_FETCH_MS: i64 = 300_000;

/// Why an instance that asked for health checks gets none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Exclusion {
    #[error("it is not UP")]
    NotUp,
    #[error("jobs and instances in lanes are never probed")]
    Unmonitored,
    #[error("its lease is renewed by a Eureka peer or an import")]
    NoClient,
    #[error("its heartbeats do not come directly from its ipAddr, or that address is never probed")]
    NotDirect,
}

impl Prober {
    /// Runs until dropped.
    pub(super) async fn run_health_checks(&self) {
        let mut requests = FuturesUnordered::new();
        let mut ticks = runtime::interval(TICK);
        loop {
            tokio::select! {
                biased;
                Some(()) = requests.next() => continue,
                _ = ticks.tick() => {}
            }
            if lock(&self.health_checks).applications.is_empty() {
                continue;
            }
            let is_leader = self.consensus.status().role == Role::Leader;
            let limit = MAX_CHECKS_PER_TICK.min(self.health_check_connections - requests.len());
            let due = lock(&self.health_checks).take_due(is_leader, limit);
            requests.extend(due.into_iter().map(|key| self.check_health(key)));
        }
    }

    async fn check_health(&self, key: InstanceKey) {
        let registration = self.machine.with_registry(|registry| registry.get(&key).cloned());
        let Some(registration) = registration else { return };
        let exclusion = self.exclusion(&key.app, &registration);
        let (url_index, url) = {
            let mut checks = lock(&self.health_checks);
            let Some(check) = checks.get_mut(&key) else { return };
            if exclusion.is_some() || check.document != registration.instance {
                return check.skip();
            }
            let Some((url_index, url)) = check.next_url() else { return check.skip() };
            (url_index, url.clone())
        };

        let started_ms = self.timeline.now_ms();
        let started_at = Instant::now();
        let result = self.connector.check_health(&url).await;
        // If this process was paused or starved meanwhile, the instance did not get its time.
        let was_paused = result == CheckResult::TimedOut && started_at.elapsed() > TIMEOUT + TIMEOUT / 4;

        let mut checks = lock(&self.health_checks);
        let Some(check) = checks.get_mut(&key) else { return };
        if check.urls.as_ref().ok().and_then(|urls| urls.get(url_index)) != Some(&url) {
            return;
        }
        let is_new_baseline = result.has_passed() && check.baseline.is_none();
        let is_excused = was_paused || may_report_old_status(check, &registration, result, started_ms);
        check.record(Attempt { url_index, result, started_at });
        if result.has_passed() {
            check.passed_ms = started_ms;
        } else if is_excused {
            check.forget_streak();
        }
        drop(checks);
        if is_new_baseline {
            lock(&self.targets).has_unstored_baselines = true;
        }
    }

    /// The only check of whether an instance may be sent a request. `probe_networks` permits none.
    fn exclusion(&self, app: &AppName, registration: &Registration) -> Option<Exclusion> {
        let lease = &registration.lease;
        let is_permitted = |address| lock(&self.targets).permits_direct(address);
        if !registration.is_monitored(app) {
            Some(Exclusion::Unmonitored)
        } else if !lease.owner.is_client() {
            Some(Exclusion::NoClient)
        } else if !lease.is_direct || !registration.instance.probe_ip().is_some_and(is_permitted) {
            Some(Exclusion::NotDirect)
        } else if registration.status != Status::Up {
            Some(Exclusion::NotUp)
        } else {
            None
        }
    }

    /// Must run while this node is the leader; runs until dropped.
    pub(super) async fn mark_failed_health_checks(&self) {
        loop {
            sleep(2 * TICK).await;
            let mut updates = Vec::new();
            let mut applications = Vec::new();
            {
                let checks = lock(&self.health_checks);
                for (app, ids) in &checks.orphaned_marks {
                    let keys = ids.iter().map(|id| InstanceKey::new(app.clone(), id.clone()));
                    updates.extend(keys.map(|key| MarkUpdate { key, renew_seq: 0, mark: None }));
                }
                for (app, checks) in &checks.applications {
                    if checks.values().any(HealthCheck::needs_judgment) {
                        applications.push(app.clone());
                    }
                }
            }
            for app in applications {
                updates.extend(self.machine.with_registry(|registry| self.judge(registry, &app)));
            }
            self.set_marks(updates).await;
        }
    }

    /// The changes that bring an application's marks in line with its health checks.
    fn judge(&self, registry: &Registry, app: &AppName) -> Vec<MarkUpdate> {
        let total = self.application_size(registry, app, self.time(registry));
        let listed: Vec<_> = registry
            .instances_of(app)
            .map(|(id, registration)| (id, registration, self.exclusion(app, registration)))
            .collect();
        let mut table = lock(&self.health_checks);
        let Some(checks) = table.applications.get_mut(app) else { return Vec::new() };
        for (id, registration, _) in &listed {
            if let Some(check) = checks.get_mut(*id) {
                check.mark = registration.lease.mark;
            }
        }
        let serving = listed.iter().filter(|(.., exclusion)| exclusion.is_none());
        let witnesses = Witnesses::of(serving.filter_map(|(id, ..)| checks.get(*id)), total);

        let mut updates = Vec::new();
        for (id, registration, exclusion) in listed {
            let Some(check) = checks.get(id) else { continue };
            if check.mark.is_some() && !check.has_own_mark() {
                continue;
            }
            let mark = match exclusion {
                // A drained instance fails every check, so it stays hidden until it is back and passes.
                Some(Exclusion::NotUp) => check.mark.filter(|mark| mark.hides()),
                None if check.urls.is_ok() => check.justified_mark(&witnesses),
                _ => None,
            };
            if mark != check.mark {
                let key = InstanceKey::new(app.clone(), id.clone());
                updates.push(MarkUpdate { key, renew_seq: registration.lease.renew_seq, mark });
            }
        }
        updates
    }

    /// What this node's health checks have found. `None` if the instance has not asked for them.
    pub(crate) fn health_check_detail(&self, key: &InstanceKey, now_ms: i64) -> Option<HealthCheckDetail> {
        let registration = self.machine.with_registry(|registry| registry.get(key).cloned())?;
        let exclusion = self.exclusion(&key.app, &registration);
        let mut checks = lock(&self.health_checks);
        let check = checks.get_mut(key)?;
        let mut detail =
            HealthCheckDetail { node_id: self.consensus.node_id(), ..HealthCheckDetail::default() };
        detail.has_baseline = check.baseline.is_some();
        if let (Ok(urls), Some(last)) = (&check.urls, check.last) {
            detail.url = Some(urls[last.url_index].to_string());
            detail.result = Some(last.result.to_string());
            detail.at_ms = Some(now_ms.saturating_sub_unsigned(millis(last.started_at.elapsed())));
        }
        detail.note = match (&check.urls, exclusion) {
            (Err(error), _) => Some(format!("not checked: {error}")),
            (_, Some(exclusion)) => Some(format!("not checked: {exclusion}")),
            _ => explain_failure(check, registration.lease.mark).map(str::to_owned),
        };
        Some(detail)
    }
}

/// Whether a 503 may only repeat a status that the instance no longer has.
fn may_report_old_status(
    check: &HealthCheck,
    registration: &Registration,
    result: CheckResult,
    now_ms: i64,
) -> bool {
    let changed_ms = registration.last_updated_ms;
    // Some clients renew by registering, which changes nothing.
    let is_repetition =
        registration.lease.heartbeat.is_some_and(|last| last.kind == HeartbeatKind::Repetition);
    result == CheckResult::Status(StatusCode::SERVICE_UNAVAILABLE)
        && check.baseline.is_some()
        && check.failures() == 0
        && !registration.lease.mark.is_some_and(ProbeMark::is_from_health_check)
        && !is_repetition
        && check.passed_ms <= changed_ms
        && now_ms - changed_ms < STATUS_FETCH_MS
}

/// Why a failure has not hidden the instance.
fn explain_failure(check: &HealthCheck, mark: Option<ProbeMark>) -> Option<&'static str> {
    let result = check.last.map(|last| last.result).filter(|result| !result.has_passed())?;
    let needs_login = matches!(result, CheckResult::Status(status)
        if status.is_redirection() || status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN);
    match mark {
        Some(ProbeMark::CheckFailedWidely) => {
            Some("it stays UP, because fewer than half of its application pass")
        }
        Some(_) => None,
        None if check.baseline.is_some() => {
            Some("unconfirmed: too few failures, or too few other instances pass")
        }
        None if needs_login => {
            Some("the URL needs a login or redirects; permit anonymous requests, or failures cannot hide it")
        }
        None => Some("until one passes, failures cannot hide it"),
    }
}
