//! Alert records for one webhook, held in the leader's memory while the storage format cannot store
//! deliveries and endings. A new leader derives them from the webhook's checkpoint and the change feed.

use std::collections::BTreeMap;

use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::registry::{AlertEvent, AlertRecord, AlertTransition, AlertUpdate, Author, Registry};

use crate::changes::{ChangeKind, FeedPosition};
use crate::state_machine::StateMachine;

pub(super) struct LocalRecords {
    pub records: BTreeMap<Box<str>, AlertRecord>,
    position: FeedPosition,
}

impl LocalRecords {
    pub(super) fn resume(machine: &StateMachine, receiver: &str) -> Self {
        let (format, checkpoint_ms, now_ms) =
            machine.with_registry(|it| (it.format(), it.peer_progress().get(receiver).copied(), it.now_ms()));
        let checkpoint_ms = checkpoint_ms.filter(|_| format < StorageFormat::ALERT_DELIVERIES);
        let position = machine.changes().position_at(checkpoint_ms.unwrap_or(now_ms));
        let mut local = Self { records: BTreeMap::new(), position };
        let Some(checkpoint_ms) = checkpoint_ms else { return local };
        // The previous leader may or may not have delivered what happened after the checkpoint.
        for (at_ms, event) in local.read_endings(machine).unwrap_or_default() {
            let record = local.records.entry(event.key.clone()).or_default();
            apply(record, AlertUpdate::Fire(event.notification.clone().into()), at_ms);
            record.set_delivery(receiver.to_owned(), record.delivery(false));
            end(record, event, at_ms);
        }
        local.refresh(machine, format);
        for record in local.records.values_mut().filter(|it| it.notification.is_some()) {
            record.set_delivery(receiver.to_owned(), record.delivery(record.notified_ms <= checkpoint_ms));
        }
        local
    }

    /// Follows the stored records. Once they track deliveries, retains only the alerts that ended before that.
    pub(super) fn refresh(&mut self, machine: &StateMachine, format: StorageFormat) {
        let endings = self.read_endings(machine);
        let stored = machine.with_registry(Registry::health).alerts;
        if endings.is_none() {
            let is_over = |key: &str| stored.get(key).is_none_or(|it| it.notification.is_none());
            for (_, record) in self.records.iter_mut().filter(|(key, _)| is_over(key)) {
                apply(record, AlertUpdate::End { resolution: None }, record.notified_ms);
            }
        }
        for (at_ms, event) in endings.unwrap_or_default() {
            if let Some(record) = self.records.get_mut(&event.key) {
                end(record, event, at_ms);
            }
        }
        for (key, stored) in stored.iter().filter(|(_, it)| it.notification.is_some() || it.ending.is_some())
        {
            if format >= StorageFormat::ALERT_DELIVERIES {
                self.records.remove(&**key);
            } else if let Some(notification) = &stored.notification {
                let record = self.records.entry((**key).into()).or_default();
                if record.delivery(true) != stored.delivery(true) {
                    apply(record, AlertUpdate::Fire(notification.clone().into()), stored.notified_ms);
                }
            }
        }
        self.records.retain(|_, record| !record.is_empty());
    }

    /// Returns the endings since the last call, or `None` if the feed no longer has them all.
    fn read_endings(&mut self, machine: &StateMachine) -> Option<Vec<(i64, AlertEvent)>> {
        let mut endings = Vec::new();
        while let Ok(page) = machine.changes().after(self.position, &[]) {
            self.position = page.position;
            for change in &page.changes {
                if let ChangeKind::Alert(Some(event)) = &change.kind
                    && matches!(event.transition, AlertTransition::Resolved | AlertTransition::Dropped)
                {
                    endings.push((change.at_ms, AlertEvent::clone(event)));
                }
            }
            if page.is_last {
                return Some(endings);
            }
        }
        self.position = machine.changes().start();
        None
    }
}

fn end(record: &mut AlertRecord, event: AlertEvent, at_ms: i64) {
    let resolution = (event.transition == AlertTransition::Resolved).then_some(event.notification.summary);
    apply(record, AlertUpdate::End { resolution }, at_ms);
}

pub(super) fn apply(record: &mut AlertRecord, update: AlertUpdate, at_ms: i64) {
    record.apply(update, &Author::default(), at_ms, StorageFormat::ALERT_DELIVERIES);
}
