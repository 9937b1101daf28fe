//! Detects file descriptor exhaustion ("Too many open files"). Unlike a disk failure it is transient, and
//! clears when a connection or file is closed.

use std::future::Future;
use std::io;
use std::time::Duration;

/// Delay between attempts while file descriptors are exhausted.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

const ENFILE: i32 = rustix::io::Errno::NFILE.raw_os_error();
const EMFILE: i32 = rustix::io::Errno::MFILE.raw_os_error();

/// Which open file limit was reached.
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
