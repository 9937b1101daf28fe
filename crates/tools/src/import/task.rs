//! The writes for one instance, expressed as replication batch items.

use std::sync::Arc;

use rs_registry_core::eureka::{BatchAction, OutgoingItem};
use rs_registry_core::registry::{InstanceKey, Status};

use super::listed::SourceInstance;

/// The steps for one instance. They must be sent in the same batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImportTask {
    pub key: InstanceKey,
    pub steps: Vec<ImportStep>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ImportStep {
    Register(Arc<SourceInstance>),
    SetStatus(Status),
    /// Removes the override and sets this status.
    RemoveStatus(Status),
    Renew(Arc<SourceInstance>),
    Cancel,
}

impl ImportTask {
    /// Registers an instance as listed. `local_override` is its current override in this cluster.
    pub(crate) fn register(
        key: InstanceKey,
        listed: &Arc<SourceInstance>,
        local_override: Option<Status>,
    ) -> Self {
        let mut steps = Vec::new();
        let overridden = listed.overridden();
        // A registration does not change an existing override.
        if local_override.is_some() && local_override != overridden {
            steps.push(ImportStep::RemoveStatus(listed.status()));
        }
        steps.push(ImportStep::Register(listed.clone()));
        if let Some(overridden) = overridden {
            steps.push(ImportStep::SetStatus(overridden));
            // Register again: a client-reported DOWN or STARTING takes precedence over the override.
            if listed.status() != overridden {
                steps.push(ImportStep::Register(listed.clone()));
            }
        }
        Self { key, steps }
    }

    pub(crate) fn renew(key: InstanceKey, listed: &Arc<SourceInstance>) -> Self {
        Self { key, steps: vec![ImportStep::Renew(listed.clone())] }
    }

    pub(crate) fn cancel(key: InstanceKey) -> Self {
        Self { key, steps: vec![ImportStep::Cancel] }
    }

    pub(crate) fn items(&self) -> Vec<OutgoingItem<'_>> {
        self.steps.iter().map(|step| self.item(step)).collect()
    }

    fn item<'t>(&'t self, step: &'t ImportStep) -> OutgoingItem<'t> {
        let (app, id) = (self.key.app.as_str(), self.key.id.as_str());
        let plain = |action, status| OutgoingItem {
            action,
            app,
            id,
            last_dirty_ms: None,
            status,
            overridden_status: None,
            instance: None,
        };
        match step {
            ImportStep::Register(listed) => OutgoingItem {
                last_dirty_ms: Some(listed.registration.last_dirty_ms),
                instance: Some(&listed.registration),
                ..plain(BatchAction::Register, Some(listed.status()))
            },
            ImportStep::Renew(listed) => OutgoingItem {
                last_dirty_ms: Some(listed.registration.last_dirty_ms),
                overridden_status: listed.overridden(),
                ..plain(BatchAction::Heartbeat, Some(listed.status()))
            },
            ImportStep::SetStatus(status) => plain(BatchAction::StatusUpdate, Some(*status)),
            ImportStep::RemoveStatus(status) => plain(BatchAction::DeleteStatusOverride, Some(*status)),
            ImportStep::Cancel => plain(BatchAction::Cancel, None),
        }
    }
}
