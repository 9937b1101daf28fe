//! Replicated alert state: the last notification, what each webhook received, the acknowledgment and the
//! silence. The leader decides which alerts fire; see the server's `alerting` module.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::overrides::Author;
use crate::cluster::StorageFormat;

/// The label that ties an alert to an application, for permissions and routing.
pub const APPLICATION_LABEL: &str = "application";

/// Twice the number of webhooks that can be configured, so that all of them can be replaced together.
pub(super) const MAX_ALERT_RECEIVERS: usize = 16;

/// Per alert key. Further silences are rejected.
pub const MAX_SILENCES: usize = 20;

/// Ordered by importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Info,
    Warning,
    Critical,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// An alert as it is sent to webhooks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    pub kind: String,
    pub severity: Severity,
    pub labels: BTreeMap<String, String>,
    pub since_ms: i64,
    pub summary: String,
    pub description: String,
    pub next_step: String,
}

impl Notification {
    pub fn application(&self) -> Option<&str> {
        self.labels.get(APPLICATION_LABEL).map(String::as_str)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgment {
    pub who: String,
    pub since_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSilence {
    /// Empty without authentication.
    pub who: String,
    pub reason: String,
    /// Unique within its record, so it also serves as the ID.
    pub since_ms: i64,
    pub until_ms: i64,
    /// The highest severity that is silenced. `None` covers all severities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_severity: Option<Severity>,
}

/// The last notification of a firing alert that was sent to one webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AlertDelivery {
    /// The record's `notified_ms` at the time.
    pub notified_ms: i64,
    pub severity: Severity,
    /// If false, the receiver may or may not consider the alert to be firing.
    pub is_confirmed: bool,
}

/// How an alert ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertEnding {
    pub notification: Notification,
    /// If false, the alert was dropped.
    pub is_resolved: bool,
    pub at_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertRecord {
    /// The latest notification that the leader recorded. `None` unless the alert is firing.
    pub notification: Option<Notification>,
    /// When `notification` was recorded.
    pub notified_ms: i64,
    /// Whether `notification` lowered the severity. Always false before [`StorageFormat::ALERT_DELIVERIES`].
    pub is_downgraded: bool,
    /// The webhooks that received this alert but not its ending, by checkpoint key.
    pub deliveries: BTreeMap<String, AlertDelivery>,
    /// Retained until `deliveries` is empty or the alert fires again.
    pub ending: Option<AlertEnding>,
    pub acknowledgment: Option<Acknowledgment>,
    /// Oldest first. They outlive the alert, so that they also cover a recurrence.
    pub silences: Vec<AlertSilence>,
    /// Users with write access to this application may remove the silences.
    pub application: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlertUpdate {
    /// Starts or escalates the alert. From [`StorageFormat::ALERT_DELIVERIES`], an escalation clears the
    /// acknowledgment.
    Fire(Box<Notification>),
    /// Lowers the severity of a firing alert.
    Downgrade(Box<Notification>),
    /// Ends the alert and clears its acknowledgment. `resolution` summarizes the recovery; if it is `None`,
    /// the alert is dropped rather than resolved.
    End { resolution: Option<String> },
    /// `None` withdraws the acknowledgment.
    Acknowledge { who: Option<String> },
    /// Silences the alert. The silence is attributed to the command's author.
    Silence {
        duration_ms: u64,
        application: Option<String>,
        /// `None` covers all severities. Ignored before [`StorageFormat::ALERT_DELIVERIES`].
        max_severity: Option<Severity>,
    },
    /// Removes the silence with this ID, or else all. The ID is ignored before [`StorageFormat::MULTIPLE_SILENCES`].
    Unsilence { id: Option<i64> },
    /// Removes the silences that have expired.
    ExpireSilence,
    /// Records what a webhook received. `None` means that it does not consider the alert to be firing.
    /// Ignored before [`StorageFormat::ALERT_DELIVERIES`].
    SetDelivery { receiver: String, delivery: Option<AlertDelivery> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertTransition {
    Started,
    Escalated,
    Downgraded,
    Resolved,
    /// The alert aged out or was cleared before the condition recovered.
    Dropped,
}

impl AlertTransition {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Escalated => "escalated",
            Self::Downgraded => "downgraded",
            Self::Resolved => "resolved",
            Self::Dropped => "dropped",
        }
    }
}

/// A transition that webhooks are notified of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertEvent {
    pub key: Box<str>,
    pub transition: AlertTransition,
    pub notification: Notification,
}

impl AlertRecord {
    pub fn active_silences(&self, now_ms: i64) -> impl Iterator<Item = &AlertSilence> {
        self.silences.iter().filter(move |silence| now_ms < silence.until_ms)
    }

    pub fn has_expired_silence(&self, now_ms: i64) -> bool {
        self.silences.iter().any(|silence| silence.until_ms <= now_ms)
    }

    /// A silence ends no other, except the one that it merely extends.
    fn add_silence(&mut self, mut new: AlertSilence) {
        if let Some(last) = self.silences.last() {
            new.since_ms = new.since_ms.max(last.since_ms + 1);
        }
        self.silences.retain(|old| {
            let is_same =
                old.who == new.who && old.reason == new.reason && old.max_severity == new.max_severity;
            !is_same || old.until_ms > new.until_ms
        });
        self.silences.push(new);
    }

    /// The delivery of the current notification. `None` unless the alert is firing.
    pub fn delivery(&self, is_confirmed: bool) -> Option<AlertDelivery> {
        let severity = self.notification.as_ref()?.severity;
        Some(AlertDelivery { notified_ms: self.notified_ms, severity, is_confirmed })
    }

    pub fn is_empty(&self) -> bool {
        self.notification.is_none()
            && self.ending.is_none()
            && self.acknowledgment.is_none()
            && self.silences.is_empty()
    }

    /// Eviction priority: when the store is full, the lowest value is evicted first. Critical alerts rank
    /// highest, followed by acknowledged or silenced ones.
    pub(super) fn importance(&self) -> (bool, bool, Option<Severity>) {
        let severity = self.notification.as_ref().map(|it| it.severity);
        (
            severity == Some(Severity::Critical),
            self.acknowledgment.is_some() || !self.silences.is_empty(),
            severity,
        )
    }

    pub fn apply(
        &mut self,
        update: AlertUpdate,
        author: &Author,
        now_ms: i64,
        format: StorageFormat,
    ) -> Option<(AlertTransition, Notification)> {
        let has_deliveries = format >= StorageFormat::ALERT_DELIVERIES;
        let has_multiple_silences = format >= StorageFormat::MULTIPLE_SILENCES;
        match update {
            AlertUpdate::Fire(notification) => {
                let notification = *notification;
                self.notified_ms = now_ms;
                if has_deliveries
                    && self.notification.as_ref().is_some_and(|it| it.severity < notification.severity)
                {
                    self.acknowledgment = None;
                }
                self.is_downgraded = false;
                if self.ending.take().is_some() {
                    // A receiver may have accepted the ending without that being recorded yet.
                    self.deliveries.values_mut().for_each(|it| it.is_confirmed = false);
                }
                let is_new = self.notification.replace(notification.clone()).is_none();
                return Some((
                    if is_new { AlertTransition::Started } else { AlertTransition::Escalated },
                    notification,
                ));
            }
            AlertUpdate::Downgrade(lower) => {
                *self.notification.as_mut()? = (*lower).clone();
                self.notified_ms = now_ms;
                self.is_downgraded = has_deliveries;
                return Some((AlertTransition::Downgraded, *lower));
            }
            AlertUpdate::End { resolution } => {
                self.acknowledgment = None;
                let last = self.notification.take()?;
                let is_resolved = resolution.is_some();
                let (transition, notification) = match resolution {
                    Some(summary) => {
                        let (description, next_step) = Default::default();
                        (AlertTransition::Resolved, Notification { summary, description, next_step, ..last })
                    }
                    None => (AlertTransition::Dropped, last),
                };
                if !self.deliveries.is_empty() {
                    self.ending =
                        Some(AlertEnding { notification: notification.clone(), is_resolved, at_ms: now_ms });
                }
                return Some((transition, notification));
            }
            AlertUpdate::Acknowledge { who } => {
                self.acknowledgment = who.map(|who| Acknowledgment { who, since_ms: now_ms });
            }
            AlertUpdate::Silence { duration_ms, application, max_severity } => {
                let (who, reason) = (author.user.to_string(), author.reason.to_string());
                let until_ms = now_ms.saturating_add_unsigned(duration_ms);
                let max_severity = max_severity.filter(|_| has_deliveries);
                if !has_multiple_silences {
                    self.silences.clear();
                }
                self.add_silence(AlertSilence { who, reason, since_ms: now_ms, until_ms, max_severity });
                self.application = application;
            }
            AlertUpdate::Unsilence { id: Some(id) } if has_multiple_silences => {
                self.silences.retain(|silence| silence.since_ms != id)
            }
            AlertUpdate::Unsilence { .. } => self.silences.clear(),
            AlertUpdate::ExpireSilence => self.silences.retain(|silence| now_ms < silence.until_ms),
            AlertUpdate::SetDelivery { receiver, delivery } if has_deliveries => {
                self.set_delivery(receiver, delivery)
            }
            AlertUpdate::SetDelivery { .. } => {}
        }
        None
    }

    pub fn set_delivery(&mut self, receiver: String, delivery: Option<AlertDelivery>) {
        self.deliveries.remove(&receiver);
        if let Some(delivery) = delivery.filter(|_| self.notification.is_some() || self.ending.is_some()) {
            if self.deliveries.len() >= MAX_ALERT_RECEIVERS {
                // A webhook that is still configured is notified again, which evicts the next one.
                let oldest =
                    self.deliveries.iter().min_by_key(|(_, it)| it.notified_ms).map(|(key, _)| key.clone());
                self.deliveries.retain(|key, _| Some(key) != oldest.as_ref());
            }
            self.deliveries.insert(receiver, delivery);
        }
        if self.deliveries.is_empty() {
            self.ending = None;
        }
    }
}
