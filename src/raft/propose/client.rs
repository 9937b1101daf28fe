//! Detects whether the client that sent a write is still connected.
//!
//! A client that timed out closes its connection and may since have sent a newer write to another node. A
//! node that was frozen in the meantime still has the stale request in a socket or queue and must drop it.

use std::fmt::Debug;
use std::sync::{Arc, Weak};

pub trait ClientSocket: Debug + Send + Sync {
    /// Whether the client has closed the connection. A half-close is indistinguishable from a full close.
    fn is_closed(&self) -> bool;
}

/// The connection that a write arrived on. The default value has none and is used for internal writes.
#[derive(Debug, Clone, Default)]
pub struct ClientConnection(Option<Weak<dyn ClientSocket>>);

impl ClientConnection {
    pub fn new<S: ClientSocket + 'static>(socket: &Arc<S>) -> Self {
        let socket = Arc::downgrade(socket);
        Self(Some(socket))
    }

    /// Whether the client has disconnected. If so, its write must be dropped unless it is already in flight.
    pub fn is_disconnected(&self) -> bool {
        self.0.as_ref().is_some_and(|socket| socket.upgrade().is_none_or(|socket| socket.is_closed()))
    }
}
