//! Tracks the log index delivered to a watcher, so that drains can wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::changes::InstanceFilter;
use crate::http::state::AppState;
use crate::http::watch::reading::ReaderIdentity;
use crate::readers::{Interest, SubscriberGuard};

/// A shared handle. The watcher counts as disconnected once all clones are dropped.
#[derive(Clone)]
pub(crate) struct WatchProgress(Arc<WatchProgressInner>);

struct WatchProgressInner {
    /// hyper has taken all events up to this log index, but may still be buffering them.
    taken: AtomicU64,
    /// The socket has accepted all events up to this log index.
    sent: Arc<AtomicU64>,
    _subscription: Option<SubscriberGuard>,
}

impl WatchProgress {
    pub(crate) fn begin(
        state: &AppState,
        identity: Option<&ReaderIdentity>,
        filter: &InstanceFilter,
        index: u64,
    ) -> Self {
        let mark_sent = Arc::new(AtomicU64::new(index));
        let subscription = identity.map(|identity| {
            let (mark_sent, changes, filter) =
                (mark_sent.clone(), state.state_machine.changes().clone(), filter.clone());
            let interest = interest(&filter);
            // Changes that do not match the filter count as delivered.
            state.readers.subscribe(&identity.requester(), interest, move || {
                let complete = changes.up_to_date_index(mark_sent.load(Ordering::Relaxed), &filter);
                mark_sent.fetch_max(complete, Ordering::Relaxed).max(complete)
            })
        });
        Self(Arc::new(WatchProgressInner {
            taken: AtomicU64::new(index),
            sent: mark_sent,
            _subscription: subscription,
        }))
    }

    /// Records that hyper has taken all events up to this log index.
    pub(crate) fn mark_taken(&self, index: u64) {
        self.0.taken.store(index, Ordering::Relaxed);
    }

    /// The log index up to which hyper has taken all events.
    pub(crate) fn pending(&self) -> u64 {
        self.0.taken.load(Ordering::Relaxed)
    }

    /// Records that the socket has accepted all events up to this log index.
    pub(crate) fn mark_sent(&self, index: u64) {
        self.0.sent.fetch_max(index, Ordering::Relaxed);
    }
}

#[cfg(test)]
impl WatchProgress {
    /// Progress that is not registered as a reader, so no drain waits for it.
    pub(crate) fn untracked() -> Self {
        Self(Arc::new(WatchProgressInner {
            taken: AtomicU64::new(0),
            sent: Arc::default(),
            _subscription: None,
        }))
    }

    pub(crate) fn sent_index(&self) -> u64 {
        self.0.sent.load(Ordering::Relaxed)
    }
}

fn interest(filter: &InstanceFilter) -> Interest<'static> {
    let names: Vec<&str> = filter.apps().iter().map(|app| app.as_str()).collect();
    match (&names[..], filter.vips()) {
        ([], [vip]) => Interest::Vip(vip.clone().into()),
        ([], _) => Interest::Everything,
        (names, _) => Interest::Applications(names.join("+").into()),
    }
}
