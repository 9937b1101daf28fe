//! Runs work on a low-priority thread.

use std::panic::resume_unwind;
use std::{io, thread};

/// At this `nice` value the thread gets about a tenth of a contended CPU.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Runs `work` on a low-priority thread and waits for it. Do not hold a contended lock across this call.
/// Fails without running `work` if the thread cannot be spawned.
pub fn low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, || {
            lower_priority();
            work()
        })?;
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// On Linux, priority is per thread. An already lower priority is left unchanged.
#[cfg(target_os = "linux")]
fn lower_priority() {
    if rustix::process::getpriority_process(None).is_ok_and(|niceness| niceness >= NICENESS) {
        return;
    }
    if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
        tracing::debug!(%error, "failed to lower thread priority");
    }
}

/// A no-op: on other systems the call would lower the priority of the whole process.
#[cfg(not(target_os = "linux"))]
fn lower_priority() {}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn caller_priority_is_unchanged() {
        let niceness = || rustix::process::getpriority_process(None).expect("get priority");
        let before = niceness();
        assert_eq!(low_priority(niceness).expect("spawn thread"), NICENESS.max(before));
        assert_eq!(niceness(), before);
    }

    #[test]
    #[should_panic(expected = "tried to serialize")]
    fn propagates_panics() {
        drop(low_priority(|| panic!("tried to serialize")));
    }
}
