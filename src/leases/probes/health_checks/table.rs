//! The instances that have asked for health checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, ProbeMark};
use rs_registry_core::view::{AppView, View};
use tokio::time::Instant;

use super::check::HealthCheck;
use super::url::HealthUrl;

/// When more checks are due than the rate allows, urgent ones overtake those that have waited less than this.
const URGENT_HEAD_START: Duration = Duration::from_secs(30);
/// Keeps a check from being started twice. Its result sets the real time.
const IN_FLIGHT_DELAY: Duration = Duration::from_secs(10);

pub(super) type ApplicationChecks = BTreeMap<InstanceId, HealthCheck>;

#[derive(Debug, Default)]
pub(in crate::leases::probes) struct HealthChecks {
    /// A change replaces an application's view, so its address identifies the version.
    versions: BTreeMap<AppName, Weak<AppView>>,
    /// Omits the applications without a check.
    pub(super) applications: BTreeMap<AppName, ApplicationChecks>,
    /// The instances that have a health check's mark, but no longer ask for one.
    pub(super) orphaned_marks: BTreeMap<AppName, Vec<InstanceId>>,
}

impl HealthChecks {
    pub(in crate::leases::probes) fn remove_missing_applications(&mut self, view: &View) {
        self.versions.retain(|name, _| view.application(name).is_some());
        self.applications.retain(|name, _| view.application(name).is_some());
        self.orphaned_marks.retain(|name, _| view.application(name).is_some());
    }

    /// `was_passed` looks up a baseline of the previous process.
    pub(in crate::leases::probes) fn refresh(
        &mut self,
        app: &Arc<AppView>,
        was_passed: impl Fn(&InstanceId, &HealthUrl) -> bool,
    ) {
        if self.versions.get(app.name()).is_some_and(|version| version.as_ptr() == Arc::as_ptr(app)) {
            return;
        }
        self.versions.insert(app.name().clone(), Arc::downgrade(app));
        let mut previous = self.applications.remove(app.name()).unwrap_or_default();
        self.orphaned_marks.remove(app.name());
        let mut checks = ApplicationChecks::new();
        for (id, instance) in app.instances() {
            let registration = instance.registration();
            let document = &registration.instance;
            if !document.wants_health_check() {
                if registration.lease.mark.is_some_and(ProbeMark::is_from_health_check) {
                    self.orphaned_marks.entry(app.name().clone()).or_default().push(id.clone());
                }
                continue;
            }
            let mut check = match previous.remove(id) {
                Some(check) => check.update(document),
                None => HealthCheck::new(document.clone()),
            };
            if check.baseline.is_none() {
                check.baseline = check.urls.iter().flatten().position(|url| was_passed(id, url));
            }
            check.mark = registration.lease.mark;
            checks.insert(id.clone(), check);
        }
        if !checks.is_empty() {
            self.applications.insert(app.name().clone(), checks);
        }
    }

    pub(super) fn get_mut(&mut self, key: &InstanceKey) -> Option<&mut HealthCheck> {
        self.applications.get_mut(&key.app)?.get_mut(&key.id)
    }

    /// Up to `limit` checks to start now. A follower only needs baselines.
    pub(super) fn take_due(&mut self, is_leader: bool, limit: usize) -> Vec<InstanceKey> {
        let now = Instant::now();
        let mut due = Vec::new();
        for (app, checks) in &mut self.applications {
            for (id, check) in checks {
                if !is_leader && check.baseline.is_some() {
                    check.forget_streak();
                } else if check.due_at <= now && check.urls.is_ok() {
                    let delay = if check.is_urgent() { Duration::ZERO } else { URGENT_HEAD_START };
                    due.push((check.due_at + delay, app, id, check));
                }
            }
        }
        if due.len() > limit {
            due.select_nth_unstable_by_key(limit, |(rank, ..)| *rank);
            due.truncate(limit);
        }
        let mut keys = Vec::with_capacity(due.len());
        for (_, app, id, check) in due {
            check.due_at = now + IN_FLIGHT_DELAY;
            keys.push(InstanceKey::new(app.clone(), id.clone()));
        }
        keys
    }

    pub(in crate::leases::probes) fn baselines(&self) -> Vec<(InstanceKey, HealthUrl)> {
        let mut baselines = Vec::new();
        for (app, checks) in &self.applications {
            for (id, check) in checks.iter().filter(|(_, check)| check.baseline.is_some()) {
                let key = InstanceKey::new(app.clone(), id.clone());
                baselines.extend(check.next_url().map(|(_, url)| (key, url.clone())));
            }
        }
        baselines
    }
}
