//! Signal handling while the wrapped command runs.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

use crate::cli::signals::StopSignals;

/// Signals that commands commonly use to reload configuration, reopen logs or dump threads.
const PASSED_ON: [(fn() -> SignalKind, Signal); 5] = [
    (SignalKind::hangup, Signal::HUP),
    (SignalKind::quit, Signal::QUIT),
    (SignalKind::user_defined1, Signal::USR1),
    (SignalKind::user_defined2, Signal::USR2),
    (SignalKind::window_change, Signal::WINCH),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// At least one child process has exited.
    ChildEnded,
    /// The wrapper received the named stop signal.
    Stop(&'static str),
    /// A signal to forward to the command.
    PassOn(Signal),
}

pub struct Signals {
    child_ended: unix::Signal,
    stop: StopSignals,
    passed_on: Vec<(unix::Signal, Signal)>,
}

impl Signals {
    /// Installs the handlers. Call before starting the command, or its exit could be missed.
    pub fn listen() -> io::Result<Self> {
        let passed_on = PASSED_ON.iter().map(|(kind, passed)| Ok((signal(kind())?, *passed)));
        Ok(Self {
            child_ended: signal(SignalKind::child())?,
            stop: StopSignals::listen()?,
            passed_on: passed_on.collect::<io::Result<_>>()?,
        })
    }

    pub async fn next(&mut self) -> Received {
        let passed_on = &mut self.passed_on;
        let pass_on = poll_fn(|context| {
            let mut received = passed_on
                .iter_mut()
                .filter_map(|(stream, passed)| stream.poll_recv(context).is_ready().then_some(*passed));
            received.next().map_or(Poll::Pending, Poll::Ready)
        });
        tokio::select! {
            _ = self.child_ended.recv() => Received::ChildEnded,
            name = self.stop.next() => Received::Stop(name),
            passed = pass_on => Received::PassOn(passed),
        }
    }
}
