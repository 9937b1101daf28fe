//! Derives deployments by replaying the event history. Nothing is stored for them.
//!
//! A deployment starts when an instance brings a new `version` to an application that runs another one. A version that
//! already runs must also displace an instance, which tells a rollback or a resumed deployment from a restart beside a
//! canary. It ends once the new version has replaced all others or they are out of service, or after [`PROGRESS_TIMEOUT_MS`] without progress.
//!
//! A replay never crosses missing or collapsed events, because instances that left there would seem to stay forever.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use rs_registry_api::changes::{Deployment, DeploymentState};
use rs_registry_core::registry::Status;
use rs_registry_core::view::{AppView, View};

use crate::history::message::{Event, EventKind};
use crate::history::{EventRange, GapCause, HistoryReader, truncate};

/// The default progress deadline of a Kubernetes Deployment.
const PROGRESS_TIMEOUT_MS: i64 = 600_000;
/// How long before the first new instance an old one may have stopped to make room for it.
const MAX_RESTART_MS: i64 = 180_000;
/// How long before its deregistration an instance may have begun to shut down.
const MAX_SHUTDOWN_MS: i64 = 60_000;
/// How far the replay extends beyond the requested period, to find where its deployments start and end.
const MARGIN_MS: i64 = 3_600_000;
/// Bounds the time and memory of one request.
const MAX_REPLAYED_EVENTS: usize = 50_000;
/// With more concurrent versions, they identify instances rather than releases.
const MAX_VERSIONS: usize = 20;

/// Returns the deployments that overlap `range`, newest first, in the state that they had at `as_of_ms`.
pub(super) fn deployments(
    history: &mut HistoryReader,
    range: EventRange<'_>,
    view: &View,
    now_ms: i64,
    as_of_ms: i64,
) -> Vec<Deployment> {
    let replayed = EventRange {
        since_ms: range.since_ms.saturating_sub(MARGIN_MS),
        until_ms: range.until_ms.saturating_add(MARGIN_MS),
        before_seq: u64::MAX,
        ..range
    };
    let mut found = Vec::new();
    for (app, periods) in read_periods(history, replayed) {
        for (index, transitions) in periods.iter().enumerate() {
            if !transitions.iter().any(Transition::is_arrival) {
                continue;
            }
            let is_current = index == 0 && replayed.until_ms >= now_ms;
            let mut replay = Replay::new(&app, transitions, view, is_current);
            let past = transitions.iter().rev().take_while(|transition| transition.at_ms <= as_of_ms);
            past.for_each(|transition| replay.apply(transition));
            let has_later = index == 0 || transitions[0].at_ms > as_of_ms;
            found.extend(replay.finish(if has_later { now_ms.min(as_of_ms) } else { i64::MAX }));
        }
    }
    found.retain(|deployment| {
        deployment.started_ms <= range.until_ms
            && (deployment.updated_ms >= range.since_ms || deployment.state == DeploymentState::InProgress)
    });
    found.sort_by_key(|deployment| Reverse(deployment.started_ms));
    found
}

/// Splits each application's transitions into periods of complete history. Both are ordered newest first.
fn read_periods(
    history: &mut HistoryReader,
    range: EventRange<'_>,
) -> BTreeMap<String, Vec<Vec<Transition>>> {
    let mut gaps = history.gaps(range.since_ms, range.until_ms);
    // Nothing changes without a quorum.
    gaps.retain(|gap| *gap != GapCause::NoQuorum.gap(gap.from_ms, gap.to_ms));
    let mut by_app: BTreeMap<String, Vec<Vec<Transition>>> = BTreeMap::new();
    let mut events = 0;
    history.read(range, |event| {
        if let Some(transition) = Transition::new(&event) {
            let periods = by_app.entry(event.app).or_insert_with(|| vec![Vec::new()]);
            let next = periods.last().and_then(|period| period.last());
            let next_ms = next.map_or(i64::MAX, |next| next.at_ms);
            let precedes_gap = gaps.iter().any(|gap| event.at_ms < gap.to_ms && gap.to_ms <= next_ms);
            match periods.last_mut() {
                _ if event.repeats.is_some() => periods.push(Vec::new()),
                Some(period) if !precedes_gap => period.push(transition),
                _ => periods.push(vec![transition]),
            }
        }
        events += 1;
        if events < MAX_REPLAYED_EVENTS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    by_app
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct InstanceState {
    version: String,
    is_up: bool,
    is_out: bool,
}

impl InstanceState {
    fn new(version: &str, status: &str) -> Option<Self> {
        (!version.is_empty()).then(|| Self {
            version: version.to_owned(),
            is_up: status == Status::Up.as_str(),
            is_out: status == Status::OutOfService.as_str(),
        })
    }
}

/// A change of one instance. A state is `None` if the instance is not registered or has no version.
#[derive(Debug)]
struct Transition {
    at_ms: i64,
    id: String,
    before: Option<InstanceState>,
    after: Option<InstanceState>,
}

impl Transition {
    fn new(event: &Event) -> Option<Self> {
        let (before, after) = match event.kind() {
            EventKind::Registered => (None, InstanceState::new(&event.version, &event.status)),
            // A removal does not record the last status.
            EventKind::Cancelled | EventKind::Expired => {
                (InstanceState::new(&event.version, Status::Up.as_str()), None)
            }
            _ => {
                let diff = event.diff.as_ref()?;
                let field = diff.fields.iter().find(|field| field.is_metadata && field.name == "version");
                let old_version =
                    field.map_or(event.version.as_str(), |field| field.old.as_deref().unwrap_or_default());
                (
                    InstanceState::new(old_version, &diff.old_status),
                    InstanceState::new(&event.version, &diff.new_status),
                )
            }
        };
        (before != after).then(|| Self { at_ms: event.at_ms, id: event.id.clone(), before, after })
    }

    fn changes_version(&self) -> bool {
        self.before.as_ref().map(|state| &state.version) != self.after.as_ref().map(|state| &state.version)
    }

    fn is_arrival(&self) -> bool {
        self.after.is_some() && self.changes_version()
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct VersionCounts {
    registered: usize,
    up: usize,
}

#[derive(Debug)]
struct Departure {
    version: String,
    shutdown_ms: i64,
    at_ms: i64,
}

/// What may turn out to be a deployment, with the instance counts before it.
#[derive(Debug)]
struct Candidate {
    deployment: Deployment,
    new_instances: usize,
    old_instances: usize,
}

/// One application's instances and deployments at a point of the replay.
#[derive(Debug, Default)]
struct Replay<'t> {
    app: &'t str,
    /// The last state of each instance that has transitions, and since when it has had it.
    instances: HashMap<&'t str, (Option<&'t InstanceState>, i64)>,
    versions: BTreeMap<String, VersionCounts>,
    registered: usize,
    /// The registered instances that are out of service.
    out: usize,
    /// Whether the active deployment starts new instances before it stops old ones.
    has_surged: bool,
    /// The instances that have left since the last arrival, and had no replacement yet.
    departures: Vec<Departure>,
    candidate: Option<Candidate>,
    active: Option<Deployment>,
    ended: Vec<Deployment>,
}

impl<'t> Replay<'t> {
    /// Reconstructs the state before `transitions`. With `is_current`, they lead up to `view`.
    fn new(app: &'t str, transitions: &'t [Transition], view: &View, is_current: bool) -> Self {
        // The oldest transition of an instance is inserted last.
        let initial =
            transitions.iter().map(|transition| (transition.id.as_str(), (transition.before.as_ref(), 0)));
        let instances: HashMap<_, _> = initial.collect();
        let mut replay = Self { app, ..Self::default() };
        instances.values().filter_map(|(state, _)| *state).for_each(|state| replay.add(state));
        let end_ms = transitions.first().map_or(0, |newest| newest.at_ms);
        for (_, id, instance) in view.application(app).into_iter().flat_map(AppView::named_instances) {
            let registration = instance.registration();
            if instances.contains_key(id.as_str())
                || (!is_current && registration.lease.registered_ms > end_ms)
            {
                continue;
            }
            let version = truncate(&registration.instance.summary().redacted_version().unwrap_or_default());
            if let Some(state) = InstanceState::new(&version, registration.served_status().as_str()) {
                replay.add(&state);
            }
        }
        Self { instances, ..replay }
    }

    fn add(&mut self, state: &InstanceState) {
        let counts = self.versions.entry(state.version.clone()).or_default();
        counts.registered += 1;
        counts.up += usize::from(state.is_up);
        self.registered += 1;
        self.out += usize::from(state.is_out);
    }

    fn remove(&mut self, state: &InstanceState) {
        let Some(counts) = self.versions.get_mut(&state.version) else { return };
        counts.registered -= 1;
        counts.up -= usize::from(state.is_up);
        self.registered -= 1;
        self.out -= usize::from(state.is_out);
        if counts.registered == 0 {
            self.versions.remove(&state.version);
        }
    }

    fn counts(&self, version: &str) -> VersionCounts {
        self.versions.get(version).copied().unwrap_or_default()
    }

    fn apply(&mut self, transition: &'t Transition) {
        let at_ms = transition.at_ms;
        self.end_if_stalled(at_ms);
        let previous = self.instances.insert(&transition.id, (transition.after.as_ref(), at_ms));
        if let Some((Some(before), since_ms)) = previous {
            self.remove(before);
            let is_replaced = self.active.as_ref().is_some_and(|active| self.registered >= active.total);
            if transition.changes_version() && !is_replaced {
                let was_shutting_down = !before.is_up && at_ms - since_ms <= MAX_SHUTDOWN_MS;
                let shutdown_ms = if was_shutting_down { since_ms } else { at_ms };
                self.departures.push(Departure { version: before.version.clone(), shutdown_ms, at_ms });
            }
        }
        if let Some(after) = &transition.after {
            if transition.changes_version() {
                self.candidate = self.candidate_for(&after.version, at_ms);
                self.departures.clear();
            }
            self.add(after);
        }
        self.confirm_candidate();
        self.update_progress(transition);
    }

    /// Called before the arriving instance is counted.
    fn candidate_for(&mut self, version: &str, at_ms: i64) -> Option<Candidate> {
        if self.versions.len() > MAX_VERSIONS
            || self.active.as_ref().is_some_and(|active| active.to_version == version)
        {
            return None;
        }
        if let Some(candidate) = self.candidate.take()
            && candidate.deployment.to_version == version
            && self.counts(version).registered > candidate.new_instances
        {
            return Some(candidate);
        }
        let mut sizes: BTreeMap<&str, usize> =
            self.versions.iter().map(|(name, counts)| (name.as_str(), counts.registered)).collect();
        let mut started_ms = at_ms;
        for departure in self.departures.iter().filter(|departure| at_ms - departure.at_ms <= MAX_RESTART_MS)
        {
            *sizes.entry(&departure.version).or_default() += 1;
            started_ms = started_ms.min(departure.shutdown_ms);
        }
        let new_instances = sizes.remove(version).unwrap_or(0);
        let old_instances: usize = sizes.values().sum();
        let (from_version, _) = sizes.into_iter().max_by_key(|(_, size)| *size)?;
        let deployment = Deployment {
            app: self.app.to_owned(),
            from_version: from_version.to_owned(),
            to_version: version.to_owned(),
            state: DeploymentState::InProgress,
            started_ms,
            updated_ms: at_ms,
            ready: 0,
            // A deployment in progress may have added surge instances.
            total: self.active.as_ref().map_or(new_instances + old_instances, |active| active.total),
        };
        Some(Candidate { deployment, new_instances, old_instances })
    }

    fn confirm_candidate(&mut self) {
        let Some(candidate) = &self.candidate else { return };
        let new_instances = self.counts(&candidate.deployment.to_version).registered;
        let has_displaced = new_instances > candidate.new_instances
            && self.registered - new_instances < candidate.old_instances;
        if candidate.new_instances == 0 || has_displaced {
            self.end(DeploymentState::Incomplete);
            self.has_surged = false;
            self.active = self.candidate.take().map(|candidate| candidate.deployment);
        }
    }

    /// Whether this many instances of the version are `UP`, and all others are out of service.
    fn is_switched(&self, deployment: &Deployment) -> bool {
        let up = self.counts(&deployment.to_version).up;
        up >= deployment.total && up + self.out == self.registered
    }

    fn update_progress(&mut self, transition: &Transition) {
        let Some(mut active) = self.active.take() else { return self.update_last(transition) };
        let is_switched = self.is_switched(&active);
        // An old instance that restarts or fails is no progress.
        if is_switched || transition.after.as_ref().is_none_or(|after| after.version == active.to_version) {
            active.updated_ms = transition.at_ms;
        }
        active.ready = self.counts(&active.to_version).up;
        self.has_surged |= self.registered > active.total;
        active.total = active.total.max(active.ready);
        self.active = Some(active);
        if is_switched {
            self.end(DeploymentState::Complete);
        }
    }

    /// A blue-green switch can follow long after the new version has started, and a drained instance stops a little later.
    fn update_last(&mut self, transition: &Transition) {
        let Some(mut last) = self.ended.pop() else { return };
        let is_old = transition.before.as_ref().is_some_and(|before| before.version != last.to_version);
        let is_continued =
            last.state == DeploymentState::Incomplete || transition.at_ms - last.updated_ms <= MAX_RESTART_MS;
        if is_old && is_continued && self.is_switched(&last) {
            last = Deployment {
                state: DeploymentState::Complete,
                ready: last.total,
                updated_ms: transition.at_ms,
                ..last
            };
        }
        self.ended.push(last);
    }

    fn end_if_stalled(&mut self, now_ms: i64) {
        let deadline_ms = now_ms - PROGRESS_TIMEOUT_MS;
        self.candidate.take_if(|candidate| candidate.deployment.updated_ms < deadline_ms);
        if self.active.as_ref().is_some_and(|active| active.updated_ms < deadline_ms) {
            self.end_early();
        }
    }

    fn end_early(&mut self) {
        match &mut self.active {
            // The application was also scaled in.
            Some(active) if active.ready > 0 && active.ready + self.out == self.registered => {
                active.total = active.ready;
                self.end(DeploymentState::Complete);
            }
            _ => self.end(DeploymentState::Incomplete),
        }
    }

    fn end(&mut self, state: DeploymentState) {
        self.ended.extend(self.active.take().map(|active| Deployment { state, ..active }));
    }

    fn finish(mut self, now_ms: i64) -> Vec<Deployment> {
        self.end_if_stalled(now_ms);
        // Another instance may yet resume it, so only the end of a replay draws these conclusions.
        if let Some(active) = &self.active {
            let is_withdrawn = self.counts(&active.to_version).registered == 0;
            let has_restarts_ahead = !self.has_surged && now_ms - active.updated_ms <= MAX_RESTART_MS;
            if is_withdrawn || (active.ready + self.out == self.registered && !has_restarts_ahead) {
                self.end_early();
            }
        }
        self.ended.extend(self.active);
        self.ended
    }
}

#[cfg(test)]
mod tests;
