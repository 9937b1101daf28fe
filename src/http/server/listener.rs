//! Accepts client connections up to a limit, and detects an overflow of the accept queue.
//!
//! The kernel silently drops connection attempts while that queue is full. Their clients cannot renew, although the
//! load shedder may have nothing to shed. No portable call returns the length of the queue, so the listener measures
//! it by emptying it. That takes slots and file descriptors, so a lasting lack of either counts as an overflow too.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_support::logging::LogThrottle;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};

/// The capacity of the accept queue, as in `TcpListener::bind`. Load shedding cannot see the time spent there, so with
/// a longer queue, an overloaded node would perform handshakes for clients that have already timed out.
pub(crate) const LISTEN_BACKLOG: u32 = 128;
/// Emptying a full queue doubles the number of waiting clients, so it is not repeated for this long. That also lets a
/// single burst pass, whose clients retransmit after a second.
const FULL_QUEUE_RECHECK_DELAY: Duration = Duration::from_secs(2);
/// The queue overflows if it is found full twice within this time.
const OVERFLOW_WINDOW: Duration = Duration::from_secs(8);
/// The queue also overflows if the listener cannot empty it for this long. Clients time out after 2 s or more.
const MAX_BLOCKED_TIME: Duration = Duration::from_secs(1);
/// Backoff after an `accept` error, which usually means that file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// One in N connection slots has keep-alive disabled.
const SINGLE_REQUEST_SLOT_RATIO: usize = 8;
/// Minimum interval between warnings about the connection limit or `accept` errors.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A client connection and the permit for its slot.
pub(super) struct AcceptedConnection {
    pub stream: TcpStream,
    pub from: SocketAddr,
    /// Whether keep-alive is disabled.
    pub is_single_request: bool,
    pub _permit: OwnedSemaphorePermit,
}

/// A listener that limits the number of open connections.
pub(super) struct LimitedListener {
    listener: TcpListener,
    slots: Arc<Semaphore>,
    max_connections: usize,
    /// Taken from the accept queue, and not yet returned. Oldest first.
    waiting: VecDeque<AcceptedConnection>,
    queue_full_at: Option<Instant>,
    /// When a slot or a file descriptor was first lacking, since the queue was last empty or reported to overflow.
    blocked_since: Option<Instant>,
    limit_warning: LogThrottle,
    accept_warning: LogThrottle,
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener, max_connections: usize) -> Self {
        let slots = Arc::new(Semaphore::new(max_connections));
        Self {
            listener,
            slots,
            max_connections,
            waiting: VecDeque::new(),
            queue_full_at: None,
            blocked_since: None,
            limit_warning: LogThrottle::new(LOG_INTERVAL),
            accept_warning: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Returns the oldest waiting connection. Calls `on_overflow` if the accept queue keeps filling up.
    pub(super) async fn next(&mut self, mut on_overflow: impl FnMut()) -> AcceptedConnection {
        if self.waiting.is_empty() && !self.was_full_within(FULL_QUEUE_RECHECK_DELAY) {
            let is_full = self.empty_accept_queue(&mut on_overflow);
            if is_full {
                if self.was_full_within(OVERFLOW_WINDOW) {
                    on_overflow();
                }
                self.queue_full_at = Some(Instant::now());
            }
        }
        match self.waiting.pop_front() {
            Some(connection) => connection,
            None => self.accept(&mut on_overflow).await,
        }
    }

    fn was_full_within(&self, period: Duration) -> bool {
        self.queue_full_at.is_some_and(|at| at.elapsed() < period)
    }

    /// Returns whether it was full.
    fn empty_accept_queue(&mut self, on_overflow: &mut impl FnMut()) -> bool {
        for _ in 0..LISTEN_BACKLOG {
            // An exhausted task budget would look like an empty queue.
            let Some(connection) = unconstrained(self.accept(on_overflow)).now_or_never() else {
                return false;
            };
            self.waiting.push_back(connection);
        }
        true
    }

    /// Waits for a free slot, then accepts a connection. Until then, clients queue in the kernel's backlog.
    async fn accept(&mut self, on_overflow: &mut impl FnMut()) -> AcceptedConnection {
        loop {
            let permit = self.acquire_slot(on_overflow).await;
            let accepted = match unconstrained(self.listener.accept()).now_or_never() {
                Some(accepted) => accepted,
                None => {
                    self.blocked_since = None;
                    self.listener.accept().await
                }
            };
            match accepted {
                Ok((stream, from)) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(
                            %error,
                            "cannot set TCP_NODELAY"
                        );
                    }
                    let is_single_request = self.is_single_request();
                    // A dual-stack listener reports IPv4 clients as `::ffff:10.0.0.1`.
                    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                    return AcceptedConnection { stream, from, is_single_request, _permit: permit };
                }
                Err(error) => {
                    if let Some(suppressed) = self.accept_warning.try_acquire() {
                        tracing::warn!(
                            %error,
                            suppressed,
                            "failed to accept connection; retrying"
                        );
                    }
                    self.record_blocked(on_overflow);
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    async fn acquire_slot(&mut self, on_overflow: &mut impl FnMut()) -> OwnedSemaphorePermit {
        if let Ok(permit) = self.slots.clone().try_acquire_owned() {
            return permit;
        }
        loop {
            self.record_blocked(on_overflow);
            // The semaphore is never closed.
            if let Ok(Ok(permit)) = timeout(MAX_BLOCKED_TIME, self.slots.clone().acquire_owned()).await {
                return permit;
            }
        }
    }

    /// Single waits add up: slots can become free often, and still too rarely for the clients in the queue.
    fn record_blocked(&mut self, on_overflow: &mut impl FnMut()) {
        let since = *self.blocked_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= MAX_BLOCKED_TIME {
            self.blocked_since = Some(Instant::now());
            on_overflow();
        }
    }

    /// Whether the permit just acquired is one of the single-request slots.
    fn is_single_request(&mut self) -> bool {
        let is_single_request =
            self.slots.available_permits() < self.max_connections / SINGLE_REQUEST_SLOT_RATIO;
        if is_single_request && self.limit_warning.try_acquire().is_some() {
            tracing::warn!(
                max_connections = self.max_connections,
                "connection limit almost reached; disabling keep-alive for new connections. Raise \
                 --max-connections and the open file limit, or add nodes"
            );
        }
        is_single_request
    }
}

// Linux queues one connection more than the backlog, which an idle listener takes before it measures the rest.
#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Accepts a burst of connections, and returns whether the listener reported an overflow.
    async fn burst(listener: &mut LimitedListener, connections: u32) -> bool {
        let addr = listener.listener.local_addr().unwrap();
        // A connection stays in the queue after its client has closed it.
        let connect = |_| std::net::TcpStream::connect(addr).unwrap().local_addr().unwrap();
        let clients: Vec<SocketAddr> = (0..connections).map(connect).collect();
        let mut has_overflowed = false;
        for client in clients {
            assert_eq!(listener.next(|| has_overflowed = true).await.from, client);
        }
        has_overflowed
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_queue_that_keeps_filling_up_overflows() {
        const FULL: u32 = LISTEN_BACKLOG + 1;
        const ALMOST_FULL: u32 = LISTEN_BACKLOG - 1;
        for (case, interval_secs, connections, expected) in [
            ("sustained", 1, FULL, [false, false, true, false, true]),
            ("a slow node", 7, FULL, [false, true, true, true, true]),
            ("rare bursts", 10, FULL, [false; 5]),
            ("busy", 2, ALMOST_FULL, [false; 5]),
        ] {
            let mut listener = LimitedListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 1000);
            for (round, expected) in expected.into_iter().enumerate() {
                assert_eq!(burst(&mut listener, connections).await, expected, "{case}, round {round}");
                advance(Duration::from_secs(interval_secs)).await;
            }
        }
    }

    /// Serves `clients` through one slot, each for 300 ms. Returns the number of overflows.
    async fn serve_slowly(listener: &mut LimitedListener, clients: u32) -> u32 {
        let addr = listener.listener.local_addr().unwrap();
        for _ in 0..clients {
            std::net::TcpStream::connect(addr).unwrap();
        }
        let mut overflows = 0;
        for _ in 0..clients {
            let connection = listener.next(|| overflows += 1).await;
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(300)).await;
                drop(connection);
            });
        }
        let idle = timeout(Duration::from_secs(5), listener.next(|| overflows += 1)).await;
        assert!(idle.is_err());
        overflows
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_lack_of_slots_overflows() {
        let mut listener = LimitedListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 1);
        for _ in 0..3 {
            assert_eq!(serve_slowly(&mut listener, 3).await, 0);
        }
        assert_eq!(serve_slowly(&mut listener, 10).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slots_that_never_become_free_keep_overflowing() {
        let mut listener = LimitedListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 0);
        let mut overflows = 0;
        assert!(timeout(Duration::from_millis(5500), listener.next(|| overflows += 1)).await.is_err());
        assert_eq!(overflows, 5);
    }
}
