//! Collects what a log entry did while the state machine applies it. This is on the write path, so it only clones
//! references: documents are decoded later, on the history's thread.

use std::sync::Arc;

use foldhash::HashMap;
use rs_registry_core::command::{ClusterEvent, Command};
use rs_registry_core::encoding::message::Membership;
use rs_registry_core::registry::{
    AlertRecord, AlertUpdate, AppName, Author, Change, ChangeCause, CommandOutcome, Registration, Registry,
};

use crate::changes::InstanceCounts;

#[derive(Debug)]
pub(crate) enum Occurrence {
    Change(Change),
    AlertAction(Box<AlertAction>),
    Cleared(AppName),
    Cluster(ClusterEvent),
    /// A new term, in a storage format that cannot name its leader.
    Election,
    Members(Box<Membership>),
}

#[derive(Debug)]
pub(crate) struct AlertAction {
    pub key: Box<str>,
    pub update: AlertUpdate,
    /// As it was before the action.
    pub record: Option<Arc<AlertRecord>>,
}

#[derive(Debug, Default)]
pub(crate) struct Capture {
    pub(super) occurrences: Vec<(Occurrence, Option<Arc<Author>>)>,
    /// For each application whose instances changed, the counts after the entry.
    pub(super) counts: HashMap<AppName, InstanceCounts>,
    /// The approximate memory that this retains.
    pub(super) bytes: usize,
}

impl Capture {
    /// Describes a command that leaves no trace in its changes. Call it before the command is applied.
    pub(crate) fn intent(command: &Command, registry: &Registry) -> Option<Occurrence> {
        match command {
            Command::UpdateAlert {
                key,
                update:
                    update @ (AlertUpdate::Acknowledge { .. }
                    | AlertUpdate::Silence { .. }
                    | AlertUpdate::Unsilence { .. }
                    | AlertUpdate::ExpireSilence),
            } => {
                let record = registry.stored_health().alerts.get(&**key).cloned();
                let action = AlertAction { key: key.clone(), update: update.clone(), record };
                Some(Occurrence::AlertAction(action.into()))
            }
            Command::ClearApplication { app } => Some(Occurrence::Cleared(app.clone())),
            Command::RecordClusterEvent { event } => Some(Occurrence::Cluster(*event)),
            _ => None,
        }
    }

    pub(crate) fn add_command(
        &mut self,
        intent: Option<Occurrence>,
        outcome: &CommandOutcome,
        changes: &[Change],
        author: &Author,
    ) {
        let has_put = || changes.iter().any(|change| matches!(change, Change::Put { .. }));
        let is_event = |change: &&Change| match change {
            Change::Put { cause, .. } => *cause != ChangeCause::AddressLost,
            Change::Renewed { cause, .. } => *cause == ChangeCause::DrainFinished,
            Change::Removed { .. }
            | Change::Liveness { .. }
            | Change::SelfPreservation { .. }
            | Change::Alert(Some(_)) => true,
            // If the instance is registered, its own change describes the override.
            Change::OperatorOverrideChanged { .. } => !has_put(),
            _ => false,
        };
        let intent = intent.filter(|_| *outcome == CommandOutcome::Done);
        let mut shared_author = None;
        for occurrence in changes.iter().filter(is_event).cloned().map(Occurrence::Change).chain(intent) {
            if shared_author.is_none() && !author.is_unknown() {
                self.bytes += author.user.len() + author.reason.len();
                shared_author = Some(Arc::new(author.clone()));
            }
            self.push(occurrence, shared_author.clone());
        }
    }

    pub(crate) fn add_election(&mut self) {
        self.push(Occurrence::Election, None);
    }

    /// Skips joint configurations, which are a step between two memberships.
    pub(crate) fn add_membership(&mut self, membership: &Membership) {
        if membership.voters.len() == 1 {
            self.push(Occurrence::Members(membership.clone().into()), None);
        }
    }

    /// Call this once the whole entry is applied.
    pub(crate) fn count_instances(&mut self, count: impl Fn(&AppName) -> InstanceCounts) {
        for (occurrence, _) in &self.occurrences {
            if let Occurrence::Change(
                Change::Put { key, .. } | Change::Removed { key, .. } | Change::Liveness { key, .. },
            ) = occurrence
            {
                self.counts.entry(key.app.clone()).or_insert_with_key(&count);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.occurrences.is_empty()
    }

    fn push(&mut self, occurrence: Occurrence, author: Option<Arc<Author>>) {
        let size = |it: &Registration| size_of::<Registration>() + it.instance.bytes().len();
        self.bytes += size_of::<Occurrence>()
            + match &occurrence {
                Occurrence::Change(Change::Put { registration, previous, .. }) => {
                    size(registration) + previous.as_deref().map_or(0, size)
                }
                Occurrence::Change(Change::Removed { previous, .. } | Change::Liveness { previous, .. }) => {
                    size(previous)
                }
                _ => size_of::<AlertRecord>(),
            };
        self.occurrences.push((occurrence, author));
    }
}
