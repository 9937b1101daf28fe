//! Tracks the log index that each client has acknowledged. Drains wait on this index.

use std::sync::{Arc, Mutex, MutexGuard};

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::scope::Scope;
use super::service::{Asker, Shared};
use crate::changes::Listener;
use crate::readers::{Following, Interest, Requester};
use crate::state_machine::StateMachine;

/// An xDS client's subscription to the changes in its scope.
pub struct Follower {
    listener: Listener,
    progress: Arc<Progress>,
    following: Following,
    refuses: Option<(Interest<'static>, u64)>,
}

struct Progress {
    state_machine: StateMachine,
    known: Mutex<Known>,
}

struct Known {
    scope: Scope,
    /// Log index of the newest view that the client has fully acknowledged, if any.
    accepted: Option<u64>,
}

impl Follower {
    /// `agent` is the client's self-reported identity.
    pub fn new(shared: &Shared, asker: &Asker, agent: &str, scope: Scope) -> Self {
        let state_machine = shared.state_machine.clone();
        let listener = state_machine.changes().listen(&scope.topics());
        let interest = scope.interest();
        let known = Mutex::new(Known { scope, accepted: None });
        let progress = Arc::new(Progress { state_machine, known });
        let who = Requester { address: asker.address, agent, cookie: None };
        let index = progress.clone();
        let following = shared.readers.follow(&who, interest, move || index.index());
        Self { listener, progress, following, refuses: None }
    }

    /// Resubscribes to a new scope. Returns false if the scope is unchanged.
    pub fn set_scope(&mut self, scope: Scope) -> bool {
        let scope = scope.after(&self.progress.known().scope);
        if self.progress.known().scope == scope {
            return false;
        }
        self.listener = self.progress.state_machine.changes().listen(&scope.topics());
        self.following.set_interest(scope.interest());
        self.progress.known().scope = scope;
        true
    }

    /// Records the applications whose endpoints the client rejects, and the last index it accepted for them.
    pub fn refuses(&mut self, refused: Option<(Interest<'static>, u64)>) {
        if self.refuses != refused {
            self.following.set_refused(refused.clone());
            self.refuses = refused;
        }
    }

    /// Records that the client has acknowledged the view at `index`, apart from the resources it rejects.
    /// `None` means that it has acknowledged nothing yet.
    pub fn accepted(&self, index: Option<u64>) {
        self.progress.known().accepted = index;
    }

    /// See [`Listener::changed`].
    pub async fn changed(&self) -> Option<Instant> {
        self.listener.changed().await
    }
}

impl Progress {
    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    fn index(&self) -> u64 {
        let known = self.known();
        let Some(accepted) = known.accepted else { return 0 };
        // Read before the view, so that the view includes everything up to this index.
        let applied = self.state_machine.last_applied();
        let has_all = known.scope.last_change(&self.state_machine.view()) <= accepted;
        if has_all { applied.max(accepted) } else { accepted }
    }
}
