//! Tracks which parts of the data directory are currently unwritable. Each failure is logged once with a
//! suggested fix, and is exposed to health checks and metrics.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rs_registry_support::runtime::lock;
use tokio::sync::watch;

/// Parts of the data directory that can fail independently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskPart {
    /// The Raft log. Without it the node cannot acknowledge anything and is unavailable until restarted.
    Log,
    /// Snapshots. Writes are retried until they succeed.
    Snapshot,
    /// The state store, which can be rebuilt from the log.
    State,
    /// All files, because file descriptors are exhausted. Recovers automatically.
    Files,
}

impl DiskPart {
    pub const ALL: [DiskPart; 4] = [DiskPart::Log, DiskPart::Snapshot, DiskPart::State, DiskPart::Files];

    pub fn as_str(self) -> &'static str {
        match self {
            DiskPart::Log => "log",
            DiskPart::Snapshot => "snapshot",
            DiskPart::State => "state",
            DiskPart::Files => "files",
        }
    }
}

#[derive(Debug)]
pub struct DiskFailure {
    reason: String,
    is_transient: bool,
}

/// The active disk failures, shared between clones.
#[derive(Debug, Clone, Default)]
pub struct DiskFailures {
    active: Arc<watch::Sender<BTreeMap<DiskPart, DiskFailure>>>,
    /// When the write to the log that is in flight began.
    log_write_started_at: Arc<Mutex<Option<Instant>>>,
}

impl DiskFailures {
    /// Runs a write to the log, so that [`Self::log_write_age`] reveals if it hangs.
    pub fn time_log_write<T>(&self, write: impl FnOnce() -> T) -> T {
        *lock(&self.log_write_started_at) = Some(Instant::now());
        let result = write();
        *lock(&self.log_write_started_at) = None;
        result
    }

    pub fn log_write_age(&self) -> Duration {
        lock(&self.log_write_started_at).map_or(Duration::ZERO, |started_at| started_at.elapsed())
    }

    /// Records and logs a write failure for `part` in `dir`. Does nothing if `part` is already failing.
    pub fn report(&self, part: DiskPart, dir: &Path, error: &io::Error) {
        let reason = message(part, dir, error);
        let is_new = self.active.send_if_modified(|failures| {
            let is_new = !failures.contains_key(&part);
            failures.entry(part).or_insert_with(|| DiskFailure {
                reason: reason.clone(),
                is_transient: is_transient(part, error),
            });
            is_new
        });
        if is_new {
            tracing::error!(part = part.as_str(), "{reason}");
        }
    }

    /// Records that `part` was written successfully.
    pub fn clear(&self, part: DiskPart) {
        if self.active.send_if_modified(|failures| failures.remove(&part).is_some()) {
            let recovery_message =
                if part == DiskPart::Files { "files can be opened again" } else { "disk writes recovered" };
            tracing::info!(part = part.as_str(), "{recovery_message}");
        }
    }

    /// The failure message for `part`, or `None` if it is healthy.
    pub fn reason(&self, part: DiskPart) -> Option<String> {
        self.active.borrow().get(&part).map(|failure| failure.reason.clone())
    }

    /// Whether `part` is failing for lack of a resource, so that the disk needs no repair.
    pub fn is_transient(&self, part: DiskPart) -> bool {
        self.active.borrow().get(&part).is_some_and(|failure| failure.is_transient)
    }

    /// Subscribes to changes in the set of failures.
    pub fn watch(&self) -> watch::Receiver<BTreeMap<DiskPart, DiskFailure>> {
        self.active.subscribe()
    }
}

fn message(part: DiskPart, dir: &Path, error: &io::Error) -> String {
    let dir = dir.display();
    let hint = fix_hint(error);
    match part {
        DiskPart::Log if is_disk_full(error) => {
            format!(
                "the log cannot be written: {error} ({dir}); {hint}, then this node recovers automatically"
            )
        }
        DiskPart::Log => {
            format!("the log cannot be written: {error} ({dir}); {hint}, then restart this node")
        }
        DiskPart::Snapshot => format!(
            "no snapshot can be written: {error} ({dir}); {hint}, then it is retried automatically; until then \
             the log cannot be compacted"
        ),
        DiskPart::State => {
            let next_step = if is_transient(part, error) {
                "this node recovers automatically"
            } else {
                "restart this node"
            };
            format!(
                "the state cannot be written: {error} ({dir}); {hint}, then {next_step}; no data is lost, but the next \
                 start replays more of the log"
            )
        }
        DiskPart::Files => format!(
            "no file can be opened: {error} ({dir}); {hint}, then the node recovers automatically; until then no \
             snapshots are written and the log cannot be compacted"
        ),
    }
}

fn is_transient(part: DiskPart, error: &io::Error) -> bool {
    // sled creates a file for each large page, and cannot always resume if that fails.
    is_disk_full(error) || (part == DiskPart::State && FdExhaustion::from_error(error).is_some())
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}

/// Suggests how the operator can fix `error`.
pub fn fix_hint(error: &io::Error) -> &'static str {
    if let Some(out_of_files) = FdExhaustion::from_error(error) {
        return out_of_files.fix_hint();
    }
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free up disk space",
        ErrorKind::FileTooLarge => "raise the file size limit",
        ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied => "make it writable",
        _ => "repair the disk",
    }
}

/// Delay between attempts while file descriptors are exhausted.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

const ENFILE: i32 = rustix::io::Errno::NFILE.raw_os_error();
const EMFILE: i32 = rustix::io::Errno::MFILE.raw_os_error();

/// Which open file limit was reached.
///
/// Unlike a disk failure, "Too many open files" is transient: it clears when a connection or file is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FdExhaustion {
    Process,
    System,
}

impl FdExhaustion {
    /// Returns `None` unless `error` is `EMFILE` or `ENFILE`.
    pub fn from_error(error: &io::Error) -> Option<Self> {
        match error.raw_os_error()? {
            EMFILE => Some(Self::Process),
            ENFILE => Some(Self::System),
            _ => None,
        }
    }

    /// Suggests how the operator can fix the condition.
    pub fn fix_hint(self) -> &'static str {
        match self {
            Self::Process => {
                "raise the process's open file limit (LimitNOFILE, ulimit -Hn) or close connections"
            }
            Self::System => "raise the system's open file limit (sysctl fs.file-max)",
        }
    }
}

/// Retries `attempt` for as long as it fails with file descriptor exhaustion. Use this where an error would
/// take the node out of the cluster until it is restarted. Drop the future to cancel.
pub async fn retry_on_fd_exhaustion<T, F>(mut attempt: impl FnMut() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        match attempt().await {
            Err(error) if FdExhaustion::from_error(&error).is_some() => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENOSPC: i32 = 28;
    const EIO: i32 = 5;

    #[test]
    fn message_includes_error_path_and_fix() {
        let error = io::Error::from_raw_os_error(ENOSPC);
        assert_eq!(
            message(DiskPart::Log, Path::new("/data/log"), &error),
            "the log cannot be written: No space left on device (os error 28) (/data/log); free up disk space, \
             then this node recovers automatically"
        );
        let error = io::Error::from_raw_os_error(EIO);
        let io_message = message(DiskPart::Log, Path::new("/data/log"), &error);
        assert!(
            io_message.contains("Input/output error (os error 5) (/data/log); repair the disk, then"),
            "{io_message}"
        );
        let error = io::Error::from(ErrorKind::ReadOnlyFilesystem);
        for part in DiskPart::ALL {
            let text = message(part, Path::new("/data/it"), &error);
            assert!(text.contains("(/data/it); make it writable, then"), "{text}");
        }
    }

    #[test]
    fn fd_exhaustion_is_not_reported_as_a_disk_fault() {
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;
        for (code, expected) in [(ENFILE, "fs.file-max"), (EMFILE, "LimitNOFILE")] {
            for part in DiskPart::ALL {
                let text = message(part, Path::new("/data/it"), &io::Error::from_raw_os_error(code));
                assert!(text.contains(expected) && !text.contains("repair the disk"), "{text}");
                assert_eq!(text.contains("restart this node"), part == DiskPart::Log, "{text}");
            }
        }
    }

    #[test]
    fn first_failure_is_retained_until_cleared() {
        let failures = DiskFailures::default();
        let mut receiver = failures.watch();
        assert_eq!(failures.reason(DiskPart::State), None);
        for error in [ENOSPC, EIO] {
            failures.report(DiskPart::State, Path::new("s"), &io::Error::from_raw_os_error(error));
            assert!(failures.reason(DiskPart::State).is_some_and(|text| text.contains("os error 28")));
            assert_eq!(receiver.has_changed().unwrap(), error == ENOSPC);
            receiver.mark_unchanged();
        }
        assert_eq!(failures.reason(DiskPart::Log), None);
        failures.clear(DiskPart::Log);
        assert!(!receiver.has_changed().unwrap());
        failures.clear(DiskPart::State);
        assert!(receiver.has_changed().unwrap());
        assert_eq!(failures.reason(DiskPart::State), None);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_only_on_fd_exhaustion() {
        let mut errnos = vec![EMFILE, ENFILE, EMFILE];
        let opened = retry_on_fd_exhaustion(|| {
            let errno = errnos.pop();
            async move { errno.map_or(Ok("opened"), |code| Err(io::Error::from_raw_os_error(code))) }
        });
        assert_eq!(opened.await.unwrap(), "opened");
        let mut attempts = 0;
        let denied = retry_on_fd_exhaustion(|| {
            attempts += 1;
            async { Err::<(), _>(io::ErrorKind::PermissionDenied.into()) }
        });
        assert_eq!(denied.await.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(attempts, 1);
    }
}
