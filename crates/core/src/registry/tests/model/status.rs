//! Model rules for the effective status and overrides.

use super::{Answer, Model, Record};
use crate::registry::{Action, Key, Origin, OverrideEnd, Status};

impl Record {
    /// Whether only an operator can change the status.
    pub(super) fn is_held(&self) -> bool {
        self.override_end == Some(OverrideEnd::Removal) && self.overridden != Some(Status::Up)
    }
}

impl Model {
    pub(super) fn keep_override(&mut self, key: &Key, status: Status, last_dirty_ms: Option<i64>) -> Answer {
        if !self.leases.contains_key(key) && !self.kept_overrides.contains_key(key) {
            return Answer::NotFound;
        }
        self.kept_overrides.insert(key.clone(), status);
        let now_ms = self.now_ms;
        if let Some(record) = self.leases.get_mut(key) {
            record.renewed_ms = now_ms;
            self.renewed.insert(key.clone());
            record.drained = false;
            record.override_end = Some(OverrideEnd::Removal);
            if (record.status, record.overridden) != (status, Some(status)) {
                record.overridden = Some(status);
                if status == Status::Up && record.service_up_ms == 0 {
                    record.service_up_ms = now_ms;
                }
                self.show(key, status, last_dirty_ms);
            }
        }
        Answer::Done
    }

    pub(super) fn set_status(&mut self, key: &Key, status: Status, last_dirty_ms: Option<i64>) -> Answer {
        let (now_ms, has_last_word) = (self.now_ms, self.has_last_word);
        let Some(record) = self.leases.get_mut(key) else { return Answer::NotFound };
        record.renewed_ms = now_ms;
        self.renewed.insert(key.clone());
        record.drained = false;
        let is_new_word = status != Status::Up
            && (record.overridden != Some(status) || record.override_end == Some(OverrideEnd::Registration));
        let is_set = record.status != status || has_last_word && is_new_word;
        if is_set && !record.is_held() {
            record.override_end = has_last_word.then_some(OverrideEnd::Process);
            if (record.status, record.overridden) == (status, Some(status)) {
                return Answer::Done;
            }
            record.overridden = Some(status);
            // Before format 5, removing an override with an explicit status does not set this timestamp.
            if status == Status::Up && record.service_up_ms == 0 {
                record.service_up_ms = now_ms;
            }
            self.show(key, status, last_dirty_ms);
        }
        Answer::Done
    }

    pub(super) fn remove_status(
        &mut self,
        key: &Key,
        asked: Option<Status>,
        last_dirty_ms: Option<i64>,
    ) -> Answer {
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return Answer::NotFound };
        record.renewed_ms = now_ms;
        self.renewed.insert(key.clone());
        if self.has_last_word {
            let by_client = record.override_end == Some(OverrideEnd::Registration);
            let is_own = by_client || record.document.overridden_status == Status::Unknown;
            let own = is_own.then_some(record.document.status).or(asked);
            if record.overridden.is_none() && own.is_none_or(|own| own == record.status) {
                return Answer::Done;
            }
            (record.overridden, record.override_end, record.drained) = (None, None, false);
            let status = own.unwrap_or(Status::Unknown);
            if status == Status::Up && record.service_up_ms == 0 {
                record.service_up_ms = now_ms;
            }
            self.show(key, status, last_dirty_ms);
            return Answer::Done;
        }
        if record.overridden.is_some() {
            record.overridden = None;
            record.drained = false;
            let mut status = asked.unwrap_or(Status::Unknown);
            if asked.is_none() && self.trusts_clients {
                // Use the client's last status, unless the document came from a peer with an override.
                if record.document.overridden_status == Status::Unknown {
                    status = record.document.status;
                }
                status = record.reported.unwrap_or(status);
                if status == Status::Up && record.service_up_ms == 0 {
                    record.service_up_ms = now_ms;
                }
            }
            self.show(key, status, last_dirty_ms);
        }
        Answer::Done
    }

    pub(super) fn finish_drain(&mut self, key: &Key) -> Answer {
        if self.kept_overrides.get(key).is_some_and(|kept| *kept != Status::Up) {
            return Answer::KeptByOthers;
        }
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return Answer::NotFound };
        if record.status != Status::OutOfService && record.overridden != Some(Status::OutOfService) {
            return Answer::NotFound;
        }
        record.renewed_ms = now_ms;
        record.drained = true;
        self.renewed.insert(key.clone());
        Answer::Done
    }

    fn show(&mut self, key: &Key, status: Status, last_dirty_ms: Option<i64>) {
        let now_ms = self.now_ms;
        let record = self.leases.get_mut(key).unwrap();
        record.status = status;
        if let Some(incoming) = last_dirty_ms
            && incoming > record.last_dirty_ms
        {
            record.last_dirty_ms = incoming;
        }
        if let (Some(incoming), Some(own)) = (last_dirty_ms, record.client_dirty_ms) {
            record.client_dirty_ms = Some(incoming.max(own));
        }
        record.action = Action::Modified;
        record.last_updated_ms = now_ms;
        self.changed(key, None);
    }
}

/// Eureka's override rule chain, in order.
pub(super) fn effective_status(
    declared: Status,
    overridden: Option<Status>,
    existing: Option<Status>,
    origin: Origin,
) -> Status {
    // 1. DownOrStarting
    if declared != Status::Up && declared != Status::OutOfService {
        return declared;
    }
    // 2. OverrideExists
    if let Some(status) = overridden {
        return status;
    }
    // 3. LeaseExists
    if origin == Origin::Client && (existing == Some(Status::Up) || existing == Some(Status::OutOfService)) {
        return existing.unwrap();
    }
    // 4. AlwaysMatch
    declared
}
