//! Computes the messages that bring a receiver up to date with the alerts.
//!
//! A receiver can accept a message without that being recorded: its response is lost, the leader changes, or
//! the alert ends first. An alert's first message is therefore recorded as unconfirmed *before* it is sent,
//! and that is withdrawn if the receiver certainly did not get it. When in doubt, the ending is sent.

use std::cell::LazyCell;
use std::cmp::Ordering;
use std::collections::HashSet;

use rs_registry_core::registry::{AlertEvent, AlertRecord, AlertTransition, AlertUpdate, Severity};

use crate::alerting::Evaluation;

/// A message, and the updates to its alert's record that track the delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingMessage {
    pub event: AlertEvent,
    /// When the transition was recorded. With the key, it identifies the message across retries and leaders.
    pub at_ms: i64,
    /// Apply before sending. `None` unless this is the receiver's first message about the alert.
    pub attempt: Option<AlertUpdate>,
    /// Undoes `attempt`. Apply if the receiver rejected the message or could not be reached.
    pub withdrawal: Option<AlertUpdate>,
    /// Apply after a 2xx response.
    pub acknowledgment: AlertUpdate,
}

/// Returns at most one message per alert key, the most severe first.
pub(crate) fn pending(evaluation: &Evaluation, receiver: &str) -> Vec<PendingMessage> {
    let firing = LazyCell::new(|| {
        let alerts = evaluation.alerts().map(|it| &it.alert).filter(|it| it.severity > Severity::Info);
        alerts.map(|it| it.key.as_str()).collect::<HashSet<_>>()
    });
    // Records lag behind the conditions, so hold back a message that is no longer true.
    let is_true = |PendingMessage { event, .. }: &PendingMessage| match event.transition {
        AlertTransition::Resolved | AlertTransition::Dropped => !firing.contains(&*event.key),
        _ => evaluation.is_announceable(&event.key),
    };
    let messages = evaluation.records().filter_map(|(key, record)| difference(key, record, receiver));
    let mut messages: Vec<_> = messages.filter(is_true).collect();
    messages.sort_by_key(|it| (std::cmp::Reverse(it.event.notification.severity), it.at_ms));
    messages
}

/// Returns the message that brings the receiver up to date with the record.
fn difference(key: &str, record: &AlertRecord, receiver: &str) -> Option<PendingMessage> {
    let received = record.deliveries.get(receiver).copied();
    let (transition, notification, at_ms) = if let Some(ending) = &record.ending {
        received?;
        let transition =
            if ending.is_resolved { AlertTransition::Resolved } else { AlertTransition::Dropped };
        (transition, &ending.notification, ending.at_ms)
    } else {
        let notification = record.notification.as_ref()?;
        let is_info = notification.severity == Severity::Info;
        if received == record.delivery(true) || (is_info && received.is_none()) {
            return None;
        }
        let confirmed = received.filter(|it| it.is_confirmed);
        let transition = match confirmed.map(|it| notification.severity.cmp(&it.severity)) {
            None if !is_info => AlertTransition::Started,
            None | Some(Ordering::Less) => AlertTransition::Downgraded,
            Some(Ordering::Equal) if record.is_downgraded => AlertTransition::Downgraded,
            Some(_) => AlertTransition::Escalated,
        };
        (transition, notification, record.notified_ms)
    };
    let update = |delivery| AlertUpdate::SetDelivery { receiver: receiver.to_owned(), delivery };
    Some(PendingMessage {
        event: AlertEvent { key: key.into(), transition, notification: notification.clone() },
        at_ms,
        attempt: received.is_none().then(|| update(record.delivery(false))),
        withdrawal: received.is_none().then(|| update(None)),
        acknowledgment: update(record.delivery(true)),
    })
}

#[cfg(test)]
mod tests {
    use rs_registry_core::cluster::StorageFormat;
    use rs_registry_core::registry::AlertTransition::{Downgraded, Dropped, Escalated, Resolved, Started};
    use rs_registry_core::registry::{Notification, Registry};

    use super::*;

    const RECEIVER: &str = "webhook a";

    struct Fixture(Registry);

    impl Fixture {
        fn new(format: StorageFormat) -> Self {
            let mut registry = Registry::default();
            registry.raise_format(format);
            Self(registry)
        }

        fn firing(severity: Severity) -> Self {
            let mut fixture = Self::new(StorageFormat::ALERT_DELIVERIES);
            fixture.apply(AlertUpdate::Fire(notification(severity)));
            fixture
        }

        fn apply(&mut self, update: AlertUpdate) {
            self.0.advance_time(self.0.now_ms() + 1000, &mut Vec::new());
            self.0.update_alert("key", update, &mut Vec::new());
        }

        fn resolve(&mut self) {
            self.apply(AlertUpdate::End { resolution: Some("recovered".to_owned()) });
        }

        fn message(&self, receiver: &str) -> Option<PendingMessage> {
            difference("key", self.0.health().alerts.get("key")?, receiver)
        }

        fn deliver(&mut self, receiver: &str) -> Option<AlertTransition> {
            let message = self.message(receiver)?;
            self.apply(message.acknowledgment);
            Some(message.event.transition)
        }
    }

    fn notification(severity: Severity) -> Box<Notification> {
        let (kind, labels, since_ms, summary, description, next_step) = Default::default();
        Box::new(Notification { kind, severity, labels, since_ms, summary, description, next_step })
    }

    #[test]
    fn each_receiver_gets_the_difference_from_what_it_acknowledged() {
        let mut alert = Fixture::firing(Severity::Warning);
        assert_eq!([alert.deliver(RECEIVER), alert.deliver(RECEIVER)], [Some(Started), None]);
        alert.apply(AlertUpdate::Fire(notification(Severity::Critical)));
        assert_eq!([alert.deliver(RECEIVER), alert.deliver("late")], [Some(Escalated), Some(Started)]);
        alert.apply(AlertUpdate::Downgrade(notification(Severity::Info)));
        assert_eq!([alert.deliver(RECEIVER), alert.deliver("never")], [Some(Downgraded), None]);
        alert.apply(AlertUpdate::End { resolution: None });
        assert_eq!(
            [RECEIVER, RECEIVER, "never", "late"].map(|it| alert.deliver(it)),
            [Some(Dropped), None, None, Some(Dropped)]
        );
        assert!(alert.0.health().alerts.is_empty());
    }

    #[test]
    fn ending_follows_an_unrecorded_first_message_unless_it_was_rejected() {
        for (is_rejected, expected) in [(false, Some(Resolved)), (true, None)] {
            let mut alert = Fixture::firing(Severity::Critical);
            let first = alert.message(RECEIVER).unwrap();
            alert.apply(first.attempt.unwrap());
            let retry = alert.message(RECEIVER).unwrap();
            assert_eq!((retry.event, retry.at_ms, retry.withdrawal), (first.event, first.at_ms, None));
            alert.resolve();
            if is_rejected {
                alert.apply(first.withdrawal.unwrap());
            }
            assert_eq!(alert.deliver(RECEIVER), expected);
            assert!(alert.0.health().alerts.is_empty());
        }
    }

    #[test]
    fn recurrence_starts_again_whether_or_not_the_ending_was_recorded() {
        for is_recorded in [false, true] {
            let mut alert = Fixture::firing(Severity::Critical);
            alert.deliver(RECEIVER);
            alert.resolve();
            let ending = alert.message(RECEIVER).unwrap();
            alert.apply(AlertUpdate::Fire(notification(Severity::Critical)));
            if is_recorded {
                alert.apply(ending.acknowledgment);
            }
            assert_eq!(alert.deliver(RECEIVER), Some(Started));
        }
    }

    #[test]
    fn alert_that_was_delivered_before_the_format_upgrade_is_resolved() {
        let mut alert = Fixture::new(StorageFormat::ALERTS);
        alert.apply(AlertUpdate::Fire(notification(Severity::Critical)));
        let now_ms = alert.0.now_ms();
        alert.0.set_peer_progress(
            [
                (RECEIVER.into(), now_ms),
                ("webhook behind".into(), now_ms - 1),
                ("http://peer".into(), now_ms),
            ]
            .into(),
        );
        alert.0.raise_format(StorageFormat::ALERT_DELIVERIES);
        assert_eq!(alert.0.snapshot().verify_hash(), Ok(()));
        assert_eq!([alert.deliver(RECEIVER), alert.deliver("webhook behind")], [None, Some(Started)]);
        alert.resolve();
        assert_eq!([alert.deliver(RECEIVER), alert.deliver("http://peer")], [Some(Resolved), None]);
    }
}
