//! Model rules for the effective status and overrides.

use super::{ModelOutcome, ModelRecord, RegistryModel};
use crate::registry::{Action, InstanceKey, Origin, OverrideLifetime, Status};

impl ModelRecord {
    /// Whether only an operator can change the status.
    pub(super) fn is_pinned(&self) -> bool {
        self.override_lifetime == Some(OverrideLifetime::UntilRemoved) && self.overridden != Some(Status::Up)
    }
}

impl RegistryModel {
    pub(super) fn set_operator_override(
        &mut self,
        key: &InstanceKey,
        status: Status,
        last_dirty_ms: Option<i64>,
    ) -> ModelOutcome {
        if !self.leases.contains_key(key) && !self.operator_overrides.contains_key(key) {
            return ModelOutcome::NotFound;
        }
        self.operator_overrides.insert(key.clone(), status);
        let now_ms = self.now_ms;
        if let Some(record) = self.leases.get_mut(key) {
            record.renewed_ms = now_ms;
            self.renewed.insert(key.clone());
            record.drained = false;
            record.override_lifetime = Some(OverrideLifetime::UntilRemoved);
            if (record.status, record.overridden) != (status, Some(status)) {
                record.overridden = Some(status);
                if status == Status::Up && record.service_up_ms == 0 {
                    record.service_up_ms = now_ms;
                }
                self.set_visible_status(key, status, last_dirty_ms);
            }
        }
        ModelOutcome::Done
    }

    pub(super) fn set_status(
        &mut self,
        key: &InstanceKey,
        status: Status,
        last_dirty_ms: Option<i64>,
    ) -> ModelOutcome {
        let (now_ms, uses_status_precedence) = (self.now_ms, self.uses_status_precedence);
        let Some(record) = self.leases.get_mut(key) else { return ModelOutcome::NotFound };
        record.renewed_ms = now_ms;
        self.renewed.insert(key.clone());
        record.drained = false;
        let needs_override = status != Status::Up
            && (record.overridden != Some(status)
                || record.override_lifetime == Some(OverrideLifetime::UntilNextRegistration));
        let is_set = record.status != status || uses_status_precedence && needs_override;
        if is_set && !record.is_pinned() {
            record.override_lifetime = uses_status_precedence.then_some(OverrideLifetime::UntilProcessExit);
            if (record.status, record.overridden) == (status, Some(status)) {
                return ModelOutcome::Done;
            }
            record.overridden = Some(status);
            // Before format 5, removing an override with an explicit status does not set this timestamp.
            if status == Status::Up && record.service_up_ms == 0 {
                record.service_up_ms = now_ms;
            }
            self.set_visible_status(key, status, last_dirty_ms);
        }
        ModelOutcome::Done
    }

    pub(super) fn remove_status(
        &mut self,
        key: &InstanceKey,
        requested: Option<Status>,
        last_dirty_ms: Option<i64>,
    ) -> ModelOutcome {
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return ModelOutcome::NotFound };
        record.renewed_ms = now_ms;
        self.renewed.insert(key.clone());
        if self.uses_status_precedence {
            let by_client = record.override_lifetime == Some(OverrideLifetime::UntilNextRegistration);
            let is_client_status = by_client || record.document.overridden_status == Status::Unknown;
            let client_value = is_client_status.then_some(record.document.status).or(requested);
            if record.overridden.is_none()
                && client_value.is_none_or(|client_value| client_value == record.status)
            {
                return ModelOutcome::Done;
            }
            (record.overridden, record.override_lifetime, record.drained) = (None, None, false);
            let status = client_value.unwrap_or(Status::Unknown);
            if status == Status::Up && record.service_up_ms == 0 {
                record.service_up_ms = now_ms;
            }
            self.set_visible_status(key, status, last_dirty_ms);
            return ModelOutcome::Done;
        }
        if record.overridden.is_some() {
            record.overridden = None;
            record.drained = false;
            let mut status = requested.unwrap_or(Status::Unknown);
            if requested.is_none() && self.clients_are_authoritative {
                // Use the client's last status, unless the document came from a peer with an override.
                if record.document.overridden_status == Status::Unknown {
                    status = record.document.status;
                }
                status = record.reported.unwrap_or(status);
                if status == Status::Up && record.service_up_ms == 0 {
                    record.service_up_ms = now_ms;
                }
            }
            self.set_visible_status(key, status, last_dirty_ms);
        }
        ModelOutcome::Done
    }

    pub(super) fn finish_drain(&mut self, key: &InstanceKey) -> ModelOutcome {
        if self.operator_overrides.get(key).is_some_and(|operator_status| *operator_status != Status::Up) {
            return ModelOutcome::Protected;
        }
        let now_ms = self.now_ms;
        let Some(record) = self.leases.get_mut(key) else { return ModelOutcome::NotFound };
        if record.status != Status::OutOfService && record.overridden != Some(Status::OutOfService) {
            return ModelOutcome::NotFound;
        }
        record.renewed_ms = now_ms;
        record.drained = true;
        self.renewed.insert(key.clone());
        ModelOutcome::Done
    }

    fn set_visible_status(&mut self, key: &InstanceKey, status: Status, last_dirty_ms: Option<i64>) {
        let now_ms = self.now_ms;
        let record = self.leases.get_mut(key).unwrap();
        record.status = status;
        if let Some(incoming) = last_dirty_ms
            && incoming > record.last_dirty_ms
        {
            record.last_dirty_ms = incoming;
        }
        if let (Some(incoming), Some(client_value)) = (last_dirty_ms, record.client_dirty_ms) {
            record.client_dirty_ms = Some(incoming.max(client_value));
        }
        record.action = Action::Modified;
        record.last_updated_ms = now_ms;
        self.push_to_delta(key, None);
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
