//! The writes for one instance, expressed as replication batch items.

use std::sync::Arc;

use rs_registry_core::eureka::{BatchAction, OutgoingItem};
use rs_registry_core::registry::{Key, Status};

use super::listed::Listed;

/// The steps for one instance. They must be sent in the same batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    pub key: Key,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Register(Arc<Listed>),
    SetStatus(Status),
    /// Removes the override and sets this status.
    RemoveStatus(Status),
    Renew(Arc<Listed>),
    Cancel,
}

impl Task {
    /// Registers an instance as listed. `local_override` is its current override in this cluster.
    pub fn register(key: Key, listed: &Arc<Listed>, overridden_here: Option<Status>) -> Self {
        let mut steps = Vec::new();
        let overridden = listed.overridden();
        // A registration does not change an existing override.
        if overridden_here.is_some() && overridden_here != overridden {
            steps.push(Step::RemoveStatus(listed.status()));
        }
        steps.push(Step::Register(listed.clone()));
        if let Some(overridden) = overridden {
            steps.push(Step::SetStatus(overridden));
            // Register again: a client-reported DOWN or STARTING takes precedence over the override.
            if listed.status() != overridden {
                steps.push(Step::Register(listed.clone()));
            }
        }
        Self { key, steps }
    }

    pub fn renew(key: Key, listed: &Arc<Listed>) -> Self {
        Self { key, steps: vec![Step::Renew(listed.clone())] }
    }

    pub fn cancel(key: Key) -> Self {
        Self { key, steps: vec![Step::Cancel] }
    }

    pub fn items(&self) -> Vec<OutgoingItem<'_>> {
        self.steps.iter().map(|step| self.item(step)).collect()
    }

    fn item<'t>(&'t self, step: &'t Step) -> OutgoingItem<'t> {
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
            Step::Register(listed) => OutgoingItem {
                last_dirty_ms: Some(listed.registration.last_dirty_ms),
                instance: Some(&listed.registration),
                ..plain(BatchAction::Register, Some(listed.status()))
            },
            Step::Renew(listed) => OutgoingItem {
                last_dirty_ms: Some(listed.registration.last_dirty_ms),
                overridden_status: listed.overridden(),
                ..plain(BatchAction::Heartbeat, Some(listed.status()))
            },
            Step::SetStatus(status) => plain(BatchAction::StatusUpdate, Some(*status)),
            Step::RemoveStatus(status) => plain(BatchAction::DeleteStatusOverride, Some(*status)),
            Step::Cancel => plain(BatchAction::Cancel, None),
        }
    }
}
