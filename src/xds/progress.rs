//! Tracks the log index that each client has acknowledged. Drains wait on this index.

use std::sync::{Arc, Mutex, MutexGuard};

use rs_registry_support::runtime::lock;
use tokio::time::Instant;

use super::scope::WatchScope;
use super::service::{XdsCaller, XdsShared};
use crate::changes::ChangeListener;
use crate::readers::{Interest, ReadRequester, SubscriberGuard};
use crate::state_machine::StateMachine;

/// An xDS client's subscription to the changes in its scope.
pub(crate) struct XdsSubscriber {
    listener: ChangeListener,
    progress: Arc<AckProgress>,
    registration: SubscriberGuard,
    rejected: Option<(Interest<'static>, u64)>,
}

struct AckProgress {
    state_machine: StateMachine,
    state: Mutex<AckState>,
}

struct AckState {
    scope: WatchScope,
    /// Log index of the newest view that the client has fully acknowledged, if any.
    acked: Option<u64>,
}

impl XdsSubscriber {
    /// `agent` is the client's self-reported identity.
    pub(crate) fn new(shared: &XdsShared, caller: &XdsCaller, agent: &str, scope: WatchScope) -> Self {
        let state_machine = shared.state_machine.clone();
        let listener = state_machine.changes().subscribe(&scope.topics());
        let interest = scope.interest();
        let state = Mutex::new(AckState { scope, acked: None });
        let progress = Arc::new(AckProgress { state_machine, state });
        let requester = ReadRequester { address: caller.address, agent, cookie: None };
        let index = progress.clone();
        let registration = shared.readers.subscribe(&requester, interest, move || index.index());
        Self { listener, progress, registration, rejected: None }
    }

    /// Resubscribes to a new scope. Returns false if the scope is unchanged.
    pub(crate) fn set_scope(&mut self, scope: WatchScope) -> bool {
        let scope = scope.inherit_from(&self.progress.state().scope);
        if self.progress.state().scope == scope {
            return false;
        }
        self.listener = self.progress.state_machine.changes().subscribe(&scope.topics());
        self.registration.set_interest(scope.interest());
        self.progress.state().scope = scope;
        true
    }

    /// Records the applications whose endpoints the client rejects, and the last index it accepted for them.
    pub(crate) fn rejected(&mut self, rejected: Option<(Interest<'static>, u64)>) {
        if self.rejected != rejected {
            self.registration.set_rejected(rejected.clone());
            self.rejected = rejected;
        }
    }

    /// Records that the client has acknowledged the view at `index`, apart from the resources it rejects.
    /// `None` means that it has acknowledged nothing yet.
    pub(crate) fn set_acked(&self, index: Option<u64>) {
        self.progress.state().acked = index;
    }

    /// See [`ChangeListener::changed`].
    pub(crate) async fn changed(&self) -> Option<Instant> {
        self.listener.changed().await
    }
}

impl AckProgress {
    fn state(&self) -> MutexGuard<'_, AckState> {
        lock(&self.state)
    }

    fn index(&self) -> u64 {
        let state = self.state();
        let Some(acked) = state.acked else { return 0 };
        // Read before the view, so that the view includes everything up to this index.
        let applied = self.state_machine.last_applied();
        let is_up_to_date = state.scope.last_change(&self.state_machine.view()) <= acked;
        if is_up_to_date { applied.max(acked) } else { acked }
    }
}
