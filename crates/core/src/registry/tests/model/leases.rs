//! Model rules for lease renewal and removal.

use super::status::effective_status;
use super::{ModelOutcome, RegistryModel};
use crate::registry::{Action, InstanceKey, LeaseOwner, Origin, OverrideLifetime, Status};

impl RegistryModel {
    pub(super) fn renew(
        &mut self,
        key: &InstanceKey,
        last_dirty_ms: Option<i64>,
        requested_override: Option<Status>,
        origin: Origin,
    ) -> ModelOutcome {
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return ModelOutcome::NotFound };
        let mut status = effective_status(record.status, record.overridden, Some(record.status), origin);
        if record.is_pinned() {
            status = record.status;
        } else if status == Status::Unknown {
            return ModelOutcome::NotFound;
        }
        let before = record.clone();
        record.status = status;
        record.renewed_ms = now_ms;
        record.owner = origin.into();
        record.lost_address = false;
        let mut stored_ms = record.last_dirty_ms;
        if self.uses_status_precedence && origin == Origin::Client {
            stored_ms = record.client_dirty_ms.unwrap_or(stored_ms);
        }
        let mut outcome = ModelOutcome::Done;
        if let Some(incoming) = last_dirty_ms {
            if incoming > stored_ms {
                outcome = ModelOutcome::NotFound;
                if origin != Origin::Client && requested_override.is_some() && !record.is_pinned() {
                    record.drained &= requested_override == record.overridden;
                    if requested_override != record.overridden {
                        record.override_lifetime =
                            self.uses_status_precedence.then_some(OverrideLifetime::UntilProcessExit);
                    }
                    record.overridden = requested_override;
                }
            } else if incoming < stored_ms && origin != Origin::Client {
                record.owner = before.owner;
                outcome = ModelOutcome::Conflict(key.clone());
            }
        }
        self.renewed.insert(key.clone());
        // Eureka exposes this change late or never; here it enters the delta like any other.
        if (record.status, record.overridden) != (before.status, before.overridden) {
            record.action = Action::Modified;
            self.push_to_delta(key, None);
        }
        outcome
    }

    pub(super) fn cancel(&mut self, key: &InstanceKey, owner: LeaseOwner) -> bool {
        let Some(mut last) = self.leases.remove(key) else { return false };
        last.action = Action::Deleted;
        last.last_updated_ms = self.now_ms;
        last.evicted_ms = self.now_ms;
        last.owner = owner;
        self.push_to_delta(key, Some(last));
        true
    }
}
