//! Tracks the log index delivered to a watcher, so that drains can wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::changes::Filter;
use crate::http::state::AppState;
use crate::http::watch::reading::ReaderIdentity;
use crate::readers::{Following, Interest};

/// A shared handle. The watcher counts as disconnected once all clones are dropped.
#[derive(Clone)]
pub struct Progress(Arc<Inner>);

struct Inner {
    /// hyper has taken all events up to this log index, but may still be buffering them.
    taken: AtomicU64,
    /// The socket has accepted all events up to this log index.
    sent: Arc<AtomicU64>,
    _following: Option<Following>,
}

impl Progress {
    pub fn begin(state: &AppState, who: Option<&ReaderIdentity>, filter: &Filter, index: u64) -> Self {
        let sent = Arc::new(AtomicU64::new(index));
        let following = who.map(|who| {
            let (sent, changes, filter) =
                (sent.clone(), state.state_machine.changes().clone(), filter.clone());
            let interest = interest(&filter);
            // Changes that do not match the filter count as delivered.
            state.readers.follow(&who.requester(), interest, move || {
                let complete = changes.complete_for(sent.load(Ordering::Relaxed), &filter);
                sent.fetch_max(complete, Ordering::Relaxed).max(complete)
            })
        });
        Self(Arc::new(Inner { taken: AtomicU64::new(index), sent, _following: following }))
    }

    /// Records that hyper has taken all events up to this log index.
    pub fn taken(&self, index: u64) {
        self.0.taken.store(index, Ordering::Relaxed);
    }

    /// The log index up to which hyper has taken all events.
    pub fn pending(&self) -> u64 {
        self.0.taken.load(Ordering::Relaxed)
    }

    /// Records that the socket has accepted all events up to this log index.
    pub fn sent(&self, index: u64) {
        self.0.sent.fetch_max(index, Ordering::Relaxed);
    }
}

#[cfg(test)]
impl Progress {
    /// Progress that is not registered as a reader, so no drain waits for it.
    pub fn unfollowed() -> Self {
        Self(Arc::new(Inner { taken: AtomicU64::new(0), sent: Arc::default(), _following: None }))
    }

    pub fn sent_index(&self) -> u64 {
        self.0.sent.load(Ordering::Relaxed)
    }
}

fn interest(filter: &Filter) -> Interest<'static> {
    let names: Vec<&str> = filter.apps().iter().map(|app| app.as_str()).collect();
    match (&names[..], filter.vips()) {
        ([], [vip]) => Interest::Vip(vip.clone().into()),
        ([], _) => Interest::Everything,
        (names, _) => Interest::Applications(names.join("+").into()),
    }
}
