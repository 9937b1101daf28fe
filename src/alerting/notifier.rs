//! Reconciles the replicated alert records with the evaluation, on the leader. Each round compares the two afresh, so
//! a lost update or a leader change only delays a transition.

use std::collections::{BTreeSet, HashMap};
use std::mem::{Discriminant, discriminant, take};

use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    APPLICATION_LABEL, AlertRecord, AlertUpdate, AppHistory, Notification, Severity,
};

use super::alert::{Alert, AlertKind, Inhibition, scope};
use super::availability::availability_key;
use super::cluster::NODE_LABEL;
use super::evaluation::{ActiveAlert, Evaluation, Tally};
use super::recovery::recovery_summary;

/// How long a condition must persist before notifying. Warnings wait longer, to outlast a graceful shutdown.
const CRITICAL_DELAY_MS: i64 = 5_000;
const WARNING_DELAY_MS: i64 = 15_000;
/// How long a recovery must persist before notifying, because a crash-looping instance is briefly UP.
pub(super) const RECOVERY_DELAY_MS: i64 = 30_000;
/// How long a node may be unreachable or not ready before notifying, to outlast its restart.
const NODE_RESTART_DELAY_MS: i64 = 120_000;
/// An alert that fires again within this time of a recovery must recover for as long.
const FLAPPING_WINDOW_MS: i64 = 300_000;
/// Excess updates are deferred to the next round, so that a burst of alerts does not starve heartbeats.
const MAX_UPDATES_PER_ROUND: usize = 500;

#[derive(Debug, Default)]
pub(crate) struct Notifier {
    /// The time since which each update has been continuously pending.
    pending_since_ms: HashMap<(String, Discriminant<AlertUpdate>), i64>,
    /// The fewest healthy instances that this leader has seen during each availability alert above `info`.
    min_healthy: HashMap<String, usize>,
    /// The tally with the fewest failed instances since each wide alert stopped firing.
    best_tallies: HashMap<String, Tally>,
    /// The recorded alerts, as this leader first saw their current notification.
    announcements: HashMap<String, Announcement>,
    /// When each alert ended or was downgraded, within [`FLAPPING_WINDOW_MS`].
    recovered_ms: HashMap<String, i64>,
}

#[derive(Debug, Clone, Copy)]
struct Announcement {
    notified_ms: i64,
    severity: Severity,
    healthy: usize,
    is_flapping: bool,
}

impl Notifier {
    /// Returns the commands that clear the applications that have become jobs.
    pub(crate) fn clear_new_jobs(evaluation: &Evaluation) -> Vec<Command> {
        let jobs = evaluation.state.applications.keys().filter(|app| evaluation.has_become_job(app));
        jobs.take(MAX_UPDATES_PER_ROUND).map(|app| Command::ClearApplication { app: app.clone() }).collect()
    }

    /// Restarts the delay of a wide alert's ending while instances keep returning, because its record defers the
    /// alerts of those that have yet to. Each restart needs fewer failed instances than ever before, so the alert does end.
    fn postpone_wide_endings(&mut self, updates: &[(String, AlertUpdate)], evaluation: &Evaluation) {
        let previous = take(&mut self.best_tallies);
        for (key, update) in updates.iter().filter(|(_, update)| matches!(update, AlertUpdate::End { .. })) {
            let wide = evaluation.notification(key).filter(|last| last.application().is_none());
            let Some(scope) = wide.and_then(scope) else { continue };
            let tally = evaluation.instances.tally(scope);
            let best = previous.get(key).copied().unwrap_or(tally);
            let has_fewer_failures = tally.failed < best.failed;
            if has_fewer_failures && tally.healthy > best.healthy {
                self.pending_since_ms.remove(&(key.clone(), discriminant(update)));
            }
            self.best_tallies.insert(key.clone(), if has_fewer_failures { tally } else { best });
        }
    }

    fn observe_records(&mut self, evaluation: &Evaluation) {
        let now_ms = evaluation.now_ms;
        let previous = take(&mut self.announcements);
        self.recovered_ms.retain(|_, at_ms| now_ms - *at_ms < FLAPPING_WINDOW_MS);
        for (key, earlier) in &previous {
            if evaluation.notification(key).is_none_or(|last| last.severity < earlier.severity) {
                self.recovered_ms.insert(key.clone(), now_ms);
            }
        }
        for (key, record) in evaluation.records() {
            let Some(last) = &record.notification else { continue };
            let earlier = previous.get(key).copied();
            let has_recurred =
                self.recovered_ms.contains_key(key) || earlier.is_some_and(|earlier| earlier.is_flapping);
            // Its record defers the alerts of all applications, so keeping it open would hide their outages.
            let must_end_promptly = last.kind == AlertKind::HeartbeatsLost.as_str();
            let unchanged = earlier.filter(|earlier| earlier.notified_ms == record.notified_ms);
            let tally = scope(last).map(|scope| evaluation.instances.tally(scope)).unwrap_or_default();
            let announcement = unchanged.unwrap_or_else(|| Announcement {
                notified_ms: record.notified_ms,
                severity: last.severity,
                healthy: tally.healthy + tally.recently_marked,
                is_flapping: has_recurred && !record.is_downgraded && !must_end_promptly,
            });
            self.announcements.insert(key.to_owned(), announcement);
        }
    }

    /// Whether at least half of the instances that were healthy at the last notification have failed since.
    fn has_halved(&self, alert: &Alert) -> bool {
        let Some(announced) = self.announcements.get(&alert.key) else { return false };
        alert.survivors.is_some_and(|survivors| 2 * survivors <= announced.healthy)
    }

    fn delay_ms(&self, key: &str, update: &AlertUpdate) -> i64 {
        match update {
            AlertUpdate::Fire(alert) if alert.severity == Severity::Critical => CRITICAL_DELAY_MS,
            AlertUpdate::Fire(alert) => match AlertKind::from_name(&alert.kind) {
                Some(AlertKind::NodeUnreachable | AlertKind::NodeNotReady) => NODE_RESTART_DELAY_MS,
                _ => WARNING_DELAY_MS,
            },
            AlertUpdate::ExpireSilence => 0,
            _ if self.announcements.get(key).is_some_and(|last| last.is_flapping) => FLAPPING_WINDOW_MS,
            _ => RECOVERY_DELAY_MS,
        }
    }

    /// Returns the updates that are due, by alert key.
    pub(crate) fn plan(&mut self, evaluation: &Evaluation) -> Vec<(String, AlertUpdate)> {
        self.observe_records(evaluation);
        let firing: BTreeSet<&str> = evaluation.all.iter().flat_map(|it| it.alert.keys()).collect();
        let mut previous = take(&mut self.min_healthy);
        for alert in evaluation.all.iter().map(|it| &it.alert).filter(|it| it.severity > Severity::Info) {
            let Some(tally) = scope(&alert.notification(0)).map(|it| evaluation.instances.tally(it)) else {
                continue;
            };
            // What recovered before the alert was announced does not resolve it.
            let is_recorded = alert.keys().any(|key| evaluation.notification(key).is_some());
            let earlier = previous.get(&alert.key).filter(|_| is_recorded);
            let min = earlier.map_or(tally.healthy, |min| tally.healthy.min(*min));
            self.min_healthy.extend(alert.keys().map(|key| (key.to_owned(), min)));
        }
        previous
            .retain(|key, _| !self.min_healthy.contains_key(key) && evaluation.notification(key).is_some());
        self.min_healthy.extend(previous);
        // Process ended alerts first, to free capacity if the store is full.
        let endings = evaluation.records().flat_map(|(key, record)| {
            let is_expired = record.has_expired_silence(evaluation.now_ms);
            let ending = self.ending(key, record, firing.contains(key), evaluation);
            is_expired
                .then_some(AlertUpdate::ExpireSilence)
                .into_iter()
                .chain(ending)
                .map(|it| (key.to_owned(), it))
        });
        let changes = evaluation.alerts().filter_map(|active| {
            let update = change(active, self.has_halved(&active.alert), evaluation)?;
            Some((active.alert.key.clone(), update))
        });
        let mut updates: Vec<_> = endings.chain(changes).collect();
        self.postpone_wide_endings(&updates, evaluation);
        let (now_ms, previous) = (evaluation.now_ms, take(&mut self.pending_since_ms));
        updates.retain(|(key, update)| {
            let id = (key.clone(), discriminant(update));
            let since_ms = previous.get(&id).map_or(now_ms, |since_ms| now_ms.min(*since_ms));
            self.pending_since_ms.insert(id, since_ms);
            now_ms - since_ms >= self.delay_ms(key, update)
        });
        updates.truncate(MAX_UPDATES_PER_ROUND);
        updates
    }

    /// Returns the update for a record whose alert has ended.
    fn ending(
        &self,
        key: &str,
        record: &AlertRecord,
        is_firing: bool,
        evaluation: &Evaluation,
    ) -> Option<AlertUpdate> {
        match &record.notification {
            _ if is_firing => None,
            Some(last) if is_uncertain(last, evaluation) => None,
            Some(last) => Some(AlertUpdate::End { resolution: self.resolution(key, last, evaluation) }),
            None => record.acknowledgment.as_ref().map(|_| AlertUpdate::End { resolution: None }),
        }
    }

    /// Returns the recovery summary, or `None` if there is no evidence of a recovery.
    fn resolution(&self, key: &str, last: &Notification, evaluation: &Evaluation) -> Option<String> {
        let Some(scope) = scope(last).or(last.application().map(|app| (APPLICATION_LABEL, app))) else {
            return Some(recovery_summary(last));
        };
        let (tally, kind) = (evaluation.instances.tally(scope), AlertKind::from_name(&last.kind));
        // A leader that never saw the alert fire knows its worst point only if it was an outage.
        let is_partial = kind.is_some_and(|it| it.is_availability_alert() && it != AlertKind::Outage);
        let min_healthy = self.min_healthy.get(key).copied().or((!is_partial).then_some(0))?;
        let is_cleared = kind == Some(AlertKind::BelowMinimum)
            && evaluation.state.applications.get(scope.1).is_some_and(|it| it.cleared_ms >= last.since_ms);
        // Self-preservation also ends when it releases dead leases, while unrelated instances may have started.
        let mut histories = evaluation
            .state
            .applications
            .iter()
            .filter(|(app, _)| last.application().is_none_or(|own| own == app.as_str()));
        let has_expired = |it: &AppHistory| it.expired.back().is_some_and(|it| it.at_ms > last.since_ms);
        let was_released = kind == Some(AlertKind::SelfPreservation)
            && (tally.overdue > 0 || histories.any(|(_, it)| has_expired(it)));
        (tally.healthy > min_healthy && !is_cleared && !was_released).then(|| match scope {
            (_, app) if key == availability_key(app) => {
                format!("{app} has {} of {} instances healthy", tally.healthy, tally.registered)
            }
            _ => recovery_summary(last),
        })
    }
}

/// Returns the update to propose if a firing alert differs from its record.
fn change(active: &ActiveAlert, has_halved: bool, evaluation: &Evaluation) -> Option<AlertUpdate> {
    let alert = &active.alert;
    let last = evaluation.notification(&alert.key);
    let is_worse = match last {
        Some(last) if last.severity != alert.severity => last.severity < alert.severity,
        Some(_) if has_halved => true,
        Some(last) => {
            alert.kind == AlertKind::Outage
                && alert.severity == Severity::Warning
                && last.kind != alert.kind.as_str()
        }
        None => alert.keys().all(|key| evaluation.notification(key).is_none()),
    };
    // A quorum loss could only be committed once it is over, so `quorum` announces it.
    let can_fire = active.needs_attention()
        && active.inhibition == Inhibition::None
        && alert.kind != AlertKind::QuorumLost;
    let update = match last {
        Some(last) if last.severity > alert.severity => AlertUpdate::Downgrade,
        _ if is_worse && can_fire => AlertUpdate::Fire,
        _ => return None,
    };
    let notification = Box::new(alert.notification(active.since_ms));
    (is_worse || !is_uncertain(&notification, evaluation)).then(|| update(notification))
}

/// Whether this node currently lacks the information to determine if the condition holds.
fn is_uncertain(alert: &Notification, evaluation: &Evaluation) -> bool {
    let node = alert.labels.get(NODE_LABEL).and_then(|id| id.parse().ok());
    node.is_some_and(|id| evaluation.unreachable_nodes.contains(&id))
        || scope(alert).is_some_and(|it| evaluation.instances.tally(it).is_unconfirmed)
}
