//! Self-preservation: leases that are kept beyond their duration, because so many fell silent together
//! that the fault is likelier to be the network's than theirs.
//!
//! This file has only the replicated record of what is in force, which every node can show. The leader's lessor
//! decides when it begins and ends, because only the leader knows the deadlines.

use std::fmt;

use super::state_hash::self_preservation_hash;
use super::{AppName, Change, Key, LaneApp, LaneName, Outcome, Registration, Registry};

/// The leases that self-preservation keeps.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// All leases except those in lanes and those of other sites.
    Cluster,
    /// The leases that another cluster replicates into this lane.
    Site(LaneName),
    Application(AppName),
}

impl Scope {
    /// The cluster or site that a lease counts toward. `None` for a lease that its own client renews in a lane: developers'
    /// laptops go offline together every evening.
    pub fn enclosing(app: &AppName, registration: &Registration) -> Option<Self> {
        match LaneApp::of(app, &registration.instance) {
            None => Some(Scope::Cluster),
            Some(_) if registration.lease.owner.is_client() => None,
            Some(LaneApp { lane, .. }) => Some(Scope::Site(lane)),
        }
    }

    pub fn contains(&self, app: &AppName, registration: &Registration) -> bool {
        match self {
            Scope::Application(own) => own == app,
            _ => Self::enclosing(app, registration).as_ref() == Some(self),
        }
    }

    pub fn site(&self) -> Option<&LaneName> {
        if let Scope::Site(site) = self { Some(site) } else { None }
    }

    pub fn application(&self) -> Option<&AppName> {
        match self {
            Scope::Cluster | Scope::Site(_) => None,
            Scope::Application(app) => Some(app),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Cluster => f.write_str("the cluster"),
            Scope::Site(site) => write!(f, "site {site}"),
            Scope::Application(app) => write!(f, "application {app}"),
        }
    }
}

/// The number of silent leases in a scope: those that expired or are about to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Silence {
    pub silent: u32,
    pub leases: u32,
}

/// Self-preservation in force in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelfPreservation {
    /// Epoch milliseconds of the log's clock.
    pub since_ms: i64,
    /// The figures that the leader last recorded.
    pub silence: Silence,
}

impl Registry {
    /// The self-preservation in force, in the order of the scopes.
    pub fn self_preservation(&self) -> impl Iterator<Item = (&Scope, &SelfPreservation)> {
        self.self_preservation.iter()
    }

    /// The leases of a scope whose duration is over at `now_ms`, epoch milliseconds. This is an estimate for display:
    /// the leader counts from its own clock and from the beginning of its term.
    pub fn overdue(&self, scope: &Scope, now_ms: i64) -> impl Iterator<Item = Key> {
        let of_scope = |app: &AppName| scope.application().is_none_or(|of| of == app);
        let applications = self.instances.applications().filter(move |(app, _)| of_scope(app));
        applications.flat_map(move |(app, instances)| {
            let overdue = instances.filter(move |(_, entry)| {
                let registration = &entry.registration;
                let is_past = |ms: u64| registration.lease.renewed_ms.saturating_add_unsigned(ms) < now_ms;
                // The first test spares most leases the decoding that the others need.
                is_past(registration.lease.duration_ms)
                    && is_past(registration.lease_terms().effective_ms())
                    && scope.contains(app, registration)
            });
            overdue.map(|(id, _)| Key::new(app.clone(), id.clone()))
        })
    }

    /// Begins self-preservation in a scope, updates its figures, or ends it (`None`).
    pub fn set_self_preservation(
        &mut self,
        scope: Scope,
        silence: Option<Silence>,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let before = self.self_preservation.get(&scope).copied();
        let unknown = scope.application().is_some_and(|app| !self.instances.has_application(app));
        let after = silence.filter(|_| !unknown).map(|silence| SelfPreservation {
            since_ms: before.map_or(self.now_ms, |before| before.since_ms),
            silence,
        });
        if before.is_none() && after.is_none() {
            return Outcome::NotFound;
        }
        self.put_self_preservation(scope.clone(), after);
        changes.push(Change::SelfPreservation { scope, in_force: after });
        Outcome::Done
    }

    pub(super) fn put_self_preservation(&mut self, scope: Scope, after: Option<SelfPreservation>) {
        if let Some(before) = self.self_preservation.remove(&scope) {
            self.hash.remove(self_preservation_hash(&scope, &before));
        }
        if let Some(after) = after {
            self.hash.add(self_preservation_hash(&scope, &after));
            self.self_preservation.insert(scope, after);
        }
    }
}
