//! Signal handling while the wrapped command runs.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

use crate::cli::signals::StopSignals;

/// Signals that commands commonly use to reload configuration, reopen logs or dump threads.
const FORWARDED_SIGNALS: [(fn() -> SignalKind, Signal); 5] = [
    (SignalKind::hangup, Signal::HUP),
    (SignalKind::quit, Signal::QUIT),
    (SignalKind::user_defined1, Signal::USR1),
    (SignalKind::user_defined2, Signal::USR2),
    (SignalKind::window_change, Signal::WINCH),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalEvent {
    /// At least one child process has exited.
    ChildExited,
    /// The wrapper received the named stop signal.
    Stop(&'static str),
    /// A signal to forward to the command.
    Forward(Signal),
}

pub(crate) struct SupervisorSignals {
    child_exited: unix::Signal,
    stop: StopSignals,
    forwarded: Vec<(unix::Signal, Signal)>,
}

impl SupervisorSignals {
    /// Installs the handlers. Call before starting the command, or its exit could be missed.
    pub(crate) fn listen() -> io::Result<Self> {
        let forwarded =
            FORWARDED_SIGNALS.iter().map(|(kind, child_signal)| Ok((signal(kind())?, *child_signal)));
        Ok(Self {
            child_exited: signal(SignalKind::child())?,
            stop: StopSignals::listen()?,
            forwarded: forwarded.collect::<io::Result<_>>()?,
        })
    }

    pub(crate) async fn next(&mut self) -> SignalEvent {
        let forwarded = &mut self.forwarded;
        let forward = poll_fn(|context| {
            let mut received = forwarded.iter_mut().filter_map(|(stream, child_signal)| {
                stream.poll_recv(context).is_ready().then_some(*child_signal)
            });
            received.next().map_or(Poll::Pending, Poll::Ready)
        });
        tokio::select! {
            _ = self.child_exited.recv() => SignalEvent::ChildExited,
            name = self.stop.next() => SignalEvent::Stop(name),
            child_signal = forward => SignalEvent::Forward(child_signal),
        }
    }
}
