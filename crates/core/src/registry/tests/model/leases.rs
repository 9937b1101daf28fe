//! Model rules for lease renewal and removal.

use super::status::effective_status;
use super::{Answer, Model};
use crate::registry::{Action, Key, LeaseOwner, Origin, OverrideEnd, Status};

impl Model {
    pub(super) fn renew(
        &mut self,
        key: &Key,
        last_dirty_ms: Option<i64>,
        asked: Option<Status>,
        origin: Origin,
    ) -> Answer {
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return Answer::NotFound };
        let mut status = effective_status(record.status, record.overridden, Some(record.status), origin);
        if record.is_held() {
            status = record.status;
        } else if status == Status::Unknown {
            return Answer::NotFound;
        }
        let before = record.clone();
        record.status = status;
        record.renewed_ms = now_ms;
        record.owner = origin.into();
        record.lost_address = false;
        let mut known_ms = record.last_dirty_ms;
        if self.has_last_word && origin == Origin::Client {
            known_ms = record.client_dirty_ms.unwrap_or(known_ms);
        }
        let mut answer = Answer::Done;
        if let Some(incoming) = last_dirty_ms {
            if incoming > known_ms {
                answer = Answer::NotFound;
                if origin != Origin::Client && asked.is_some() && !record.is_held() {
                    record.drained &= asked == record.overridden;
                    if asked != record.overridden {
                        record.override_end = self.has_last_word.then_some(OverrideEnd::Process);
                    }
                    record.overridden = asked;
                }
            } else if incoming < known_ms && origin != Origin::Client {
                record.owner = before.owner;
                answer = Answer::Conflict(key.clone());
            }
        }
        self.renewed.insert(key.clone());
        // Eureka exposes this change late or never; here it enters the delta like any other.
        if (record.status, record.overridden) != (before.status, before.overridden) {
            record.action = Action::Modified;
            self.changed(key, None);
        }
        answer
    }

    pub(super) fn cancel(&mut self, key: &Key, by: LeaseOwner) -> bool {
        let Some(mut last) = self.leases.remove(key) else { return false };
        last.action = Action::Deleted;
        last.last_updated_ms = self.now_ms;
        last.evicted_ms = self.now_ms;
        last.owner = by;
        self.changed(key, Some(last));
        true
    }
}
