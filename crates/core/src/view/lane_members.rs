//! Tracks whether an application belongs to a lane.

use super::View;
use super::delta::DeltaGroup;
use crate::registry::{AppName, LaneApp, Registration};

/// Counts an application's instances that did not register through a lane. The application belongs to a lane
/// only if there are none, so that an ordinary instance is never hidden just because of its name.
#[derive(Debug, Clone)]
pub(super) struct LaneMembership {
    /// Parsed from the application name alone.
    candidate: Option<LaneApp>,
    non_lane_count: usize,
}

impl LaneMembership {
    pub(super) fn new(app: &AppName) -> Self {
        Self { candidate: LaneApp::from_qualified_name(app), non_lane_count: 0 }
    }

    pub(super) fn add(&mut self, registration: &Registration) {
        self.non_lane_count += usize::from(self.is_outside_lane(registration));
    }

    pub(super) fn remove(&mut self, registration: &Registration) {
        self.non_lane_count -= usize::from(self.is_outside_lane(registration));
    }

    fn is_outside_lane(&self, registration: &Registration) -> bool {
        self.candidate.as_ref().is_some_and(|candidate| !candidate.contains(&registration.instance))
    }

    pub(super) fn lane(&self) -> Option<&LaneApp> {
        self.candidate.as_ref().filter(|_| self.non_lane_count == 0)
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

    pub(super) fn is_lane_group(&self, group: &DeltaGroup) -> bool {
        // Fast path: most names are not lane-qualified, which avoids the lookup.
        group.lane_members().candidate.is_some() && self.lane_of(group.app()).is_some()
    }
}
