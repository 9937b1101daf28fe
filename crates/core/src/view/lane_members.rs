//! Tracks whether an application belongs to a lane.

use super::View;
use super::delta::DeltaGroup;
use crate::registry::{AppName, LaneApp, Registration};

/// Counts an application's instances that did not register through a lane. The application belongs to a lane
/// only if there are none, so that an ordinary instance is never hidden just because of its name.
#[derive(Debug, Clone)]
pub(super) struct LaneMembers {
    /// Parsed from the application name alone.
    named: Option<LaneApp>,
    others: usize,
}

impl LaneMembers {
    pub(super) fn of(app: &AppName) -> Self {
        Self { named: LaneApp::named(app), others: 0 }
    }

    pub(super) fn add(&mut self, registration: &Registration) {
        self.others += usize::from(self.is_other(registration));
    }

    pub(super) fn remove(&mut self, registration: &Registration) {
        self.others -= usize::from(self.is_other(registration));
    }

    fn is_other(&self, registration: &Registration) -> bool {
        self.named.as_ref().is_some_and(|named| !named.has(&registration.instance))
    }

    pub(super) fn lane(&self) -> Option<&LaneApp> {
        self.named.as_ref().filter(|_| self.others == 0)
    }
}

impl View {
    /// The application's lane and unqualified name. `None` if it is unknown or not in a lane.
    pub fn lane_of(&self, app: &AppName) -> Option<&LaneApp> {
        match self.apps.get(app) {
            Some(app) => app.lane(),
            None => self.delta.group(app)?.lane_members().lane(),
        }
    }

    pub(super) fn is_of_lane(&self, group: &DeltaGroup) -> bool {
        // Fast path: most names are not lane-qualified, which avoids the lookup.
        group.lane_members().named.is_some() && self.lane_of(group.app()).is_some()
    }
}
