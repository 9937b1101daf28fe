//! Decides which alert transitions the leader writes to the log, from where they reach the webhooks.

use std::collections::{BTreeSet, HashMap};
use std::mem::{Discriminant, discriminant};

use rs_registry_core::registry::{AlertRecord, AlertUpdate, Notification, Severity};

use super::alert::{AlertKind, Visibility};
use super::availability::availability_key;
use super::cluster::NODE_LABEL;
use super::evaluation::{ActiveAlert, Evaluation};
use super::failure_domains::is_outage_key;

/// A condition must last this long to be announced. A warning waits longer, to sit out a graceful shutdown.
const CRITICAL_DELAY_MS: i64 = 5_000;
const WARNING_DELAY_MS: i64 = 15_000;
/// An improvement must last this long, because a crash loop is briefly UP.
const RECOVERY_DELAY_MS: i64 = 30_000;
/// The rest follow in the next round, so that a burst of alerts does not crowd out heartbeats.
const MAX_UPDATES_PER_ROUND: usize = 500;

#[derive(Debug, Default)]
pub(crate) struct Notifier {
    /// Since when each update has been called for without interruption.
    pending_since_ms: HashMap<(String, Discriminant<AlertUpdate>), i64>,
}

impl Notifier {
    /// Returns the updates that are due, by alert key.
    pub(crate) fn plan(&mut self, evaluation: &Evaluation) -> Vec<(String, AlertUpdate)> {
        let now_ms = evaluation.now_ms;
        let previous = std::mem::take(&mut self.pending_since_ms);
        // Endings come first: they make room if the store is full.
        let changes = evaluation
            .all
            .iter()
            .filter_map(|alert| Some((alert.alert.key.clone(), change(alert, evaluation)?)));
        let mut updates: Vec<_> = endings(evaluation).into_iter().chain(changes).collect();
        updates.retain(|(key, update)| {
            let id = (key.clone(), discriminant(update));
            let since_ms = previous.get(&id).map_or(now_ms, |since_ms| now_ms.min(*since_ms));
            self.pending_since_ms.insert(id, since_ms);
            now_ms - since_ms >= delay_ms(update)
        });
        updates.truncate(MAX_UPDATES_PER_ROUND);
        updates
    }
}

fn delay_ms(update: &AlertUpdate) -> i64 {
    match update {
        AlertUpdate::Fire(it) if it.severity == Severity::Critical => CRITICAL_DELAY_MS,
        AlertUpdate::Fire(_) => WARNING_DELAY_MS,
        AlertUpdate::ExpireSilence => 0,
        _ => RECOVERY_DELAY_MS,
    }
}

/// How a firing alert differs from what was last announced.
fn change(active: &ActiveAlert, evaluation: &Evaluation) -> Option<AlertUpdate> {
    let alert = &active.alert;
    if active.silence.is_some() || alert.visibility != Visibility::Normal {
        return None;
    }
    let announced = |key: &str| evaluation.record(key)?.notification.as_ref();
    let notification = || Box::new(alert.notification(active.since_ms));
    let Some(last) = announced(&alert.key) else {
        let is_announced = alert.legacy_key.as_deref().and_then(announced).is_some();
        return (alert.severity > Severity::Info && !is_announced).then(|| AlertUpdate::Fire(notification()));
    };
    let became_outage = alert.kind == AlertKind::Outage
        && alert.severity == Severity::Warning
        && last.kind != alert.kind.as_str();
    if alert.severity > last.severity || (alert.severity == last.severity && became_outage) {
        return Some(AlertUpdate::Fire(notification()));
    }
    (alert.severity < last.severity && !is_uncertain(last, evaluation))
        .then(|| AlertUpdate::Downgrade(notification()))
}

/// The updates for records whose alert has ended or whose silence has run out.
fn endings(evaluation: &Evaluation) -> Vec<(String, AlertUpdate)> {
    let keys = evaluation.all.iter().flat_map(|it| [Some(&it.alert.key), it.alert.legacy_key.as_ref()]);
    let firing: BTreeSet<&str> = keys.flatten().map(String::as_str).collect();
    let ending = |key: &str, record: &AlertRecord| {
        if record.silence.is_some() && record.active_silence(evaluation.now_ms).is_none() {
            return Some(AlertUpdate::ExpireSilence);
        }
        match &record.notification {
            _ if firing.contains(key) => None,
            Some(last) if is_uncertain(last, evaluation) => None,
            Some(last) => Some(AlertUpdate::End { resolution: resolution(key, last, evaluation) }),
            None => record.acknowledgment.as_ref().map(|_| AlertUpdate::End { resolution: None }),
        }
    };
    evaluation
        .state
        .alerts
        .iter()
        .filter_map(|(key, record)| Some((key.to_string(), ending(key, record)?)))
        .collect()
}

/// Whether this node cannot tell at the moment if the condition still holds.
fn is_uncertain(last: &Notification, evaluation: &Evaluation) -> bool {
    let unconfirmed = &evaluation.instances.unconfirmed;
    match (last.labels.get(NODE_LABEL), last.application()) {
        (Some(node), _) => node.parse().is_ok_and(|id| evaluation.unreachable_nodes.contains(&id)),
        (None, Some(app)) => unconfirmed.contains(app),
        (None, None) => !unconfirmed.is_empty(),
    }
}

/// The summary of the recovery. `None` if the alert ended without one: it aged out, or an operator cleared it.
fn resolution(key: &str, last: &Notification, evaluation: &Evaluation) -> Option<String> {
    let report = &evaluation.instances;
    if let Some(app) = last.application() {
        let (up, total) = report.serving.get(app)?;
        if key == availability_key(app) {
            let is_cleared = last.kind == AlertKind::BelowMinimum.as_str()
                && evaluation
                    .state
                    .applications
                    .get(app)
                    .is_some_and(|history| history.cleared_ms >= last.since_ms);
            return (!is_cleared).then(|| format!("{app} has {up} of {total} instances UP"));
        }
    }
    let is_still_down = (is_outage_key(key) && !report.recovered_domains.contains(key))
        || (last.kind == AlertKind::HeartbeatsLost.as_str() && report.serving.is_empty());
    (!is_still_down).then(|| last.summary.clone())
}
