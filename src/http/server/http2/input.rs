//! Tracks whether a connection's input has taken effect, for the abandoned-write rule.
//!
//! The kernel reports a closed connection even behind unread data. A stream reset is only found by reading and
//! decoding everything before it, so a write has to wait while such input exists.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Context;
use std::time::{Duration, SystemTime};

use rs_registry_support::runtime::lock;
use rs_registry_support::stream::{PollIo, StreamHook};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::propose::{ClientConnection, ClientSocket};

/// Input that is newer than this does not delay a write, or a busy connection could never write. A reset that
/// recent is like one that arrives during the commit.
const MAX_INPUT_LAG: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct InputTracker(Arc<TrackedSocket>);

#[derive(Debug)]
struct TrackedSocket {
    socket: ClientConnection,
    state: Mutex<InputState>,
}

#[derive(Debug, Clone, Copy)]
struct InputState {
    phase: InputPhase,
    /// All input before this time has taken effect. Wall clock time, because the monotonic clock can stop while
    /// a VM is paused.
    processed_at: SystemTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InputPhase {
    /// TLS or the HTTP/2 codec may hold frames.
    Reading,
    /// The codec has asked for more, so it has decoded every complete frame.
    Decoded,
    /// The streams have also been polled.
    Processed,
}

impl InputTracker {
    pub(super) fn new(socket: ClientConnection) -> Self {
        let state = InputState { phase: InputPhase::Reading, processed_at: SystemTime::UNIX_EPOCH };
        Self(Arc::new(TrackedSocket { socket, state: Mutex::new(state) }))
    }

    pub(super) fn connection(&self) -> ClientConnection {
        ClientConnection::new(&self.0)
    }

    /// Records that every stream has seen the frames decoded so far.
    pub(super) fn on_streams_polled(&self) {
        let mut state = lock(&self.0.state);
        if state.phase == InputPhase::Decoded {
            state.phase = InputPhase::Processed;
            // Read first, in case the process freezes right after the check.
            let now = SystemTime::now();
            if !self.0.socket.has_unread_input() {
                state.processed_at = now;
            }
        }
    }
}

impl ClientSocket for TrackedSocket {
    fn is_closed(&self) -> bool {
        self.socket.is_disconnected()
    }

    fn enable_keepalive(&self) {
        self.socket.enable_keepalive();
    }

    fn may_have_pending_reset(&self) -> bool {
        // Holding the lock keeps a read from starting between the checks.
        let state = lock(&self.state);
        let is_recent = state.processed_at.elapsed().is_ok_and(|lag| lag < MAX_INPUT_LAG);
        !is_recent && (state.phase != InputPhase::Processed || self.socket.has_unread_input())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamHook<S> for InputTracker {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        lock(&self.0.state).phase = InputPhase::Reading;
        let result = stream.poll_read(cx, buf);
        if result.is_pending() {
            lock(&self.0.state).phase = InputPhase::Decoded;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rs_registry_support::stream::HookedStream;
    use rs_registry_testkit::wait_for_loopback;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::http::server::client_stream::ClientStream;

    #[tokio::test]
    async fn old_input_may_hide_a_reset_until_the_streams_have_seen_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let stream = ClientStream::new(listener.accept().await.unwrap().0);
        let tracker = InputTracker::new(stream.connection());
        let mut stream = HookedStream { stream, hook: tracker.clone() };
        let is_pending_after_freeze = || {
            lock(&tracker.0.state).processed_at -= MAX_INPUT_LAG;
            tracker.0.may_have_pending_reset()
        };
        assert!(stream.read_u8().now_or_never().is_none());
        tracker.on_streams_polled();
        assert!(!is_pending_after_freeze());

        client.write_u8(1).await.unwrap();
        wait_for_loopback(|| tracker.0.socket.has_unread_input());
        assert!(is_pending_after_freeze(), "in the kernel");
        stream.read_u8().await.unwrap();
        tracker.on_streams_polled();
        assert!(is_pending_after_freeze(), "in the codec");
        assert!(stream.read_u8().now_or_never().is_none());
        assert!(is_pending_after_freeze(), "not seen by the streams");
        tracker.on_streams_polled();
        assert!(!is_pending_after_freeze());
    }
}
