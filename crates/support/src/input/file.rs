//! Reads small files with limits on size and time, so that a wrong path or a hung mount is an error rather than
//! a crash or a freeze. The limits also apply to devices and pipes, which report no size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::ownership::explain_denial;

/// The limit for configuration, auth, certificate, key and CA files. A system CA bundle has about 200 KiB.
pub const MAX_FILE_BYTES: u64 = 4 << 20;
/// The limit for files that hold a password, a token or signing secrets.
pub const MAX_SECRET_FILE_BYTES: u64 = 64 << 10;
/// Leaves time for a password manager that prompts before it writes to a pipe.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads a whole file. Blocks for up to a minute, so use it only during startup.
pub fn read_file(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    with_timeout(READ_TIMEOUT, move || read_limited(&path, max_bytes))
}

/// Like [`read_file`], and also returns whether it is a regular file, which can be read again.
pub(super) fn read_file_and_type(path: &Path, max_bytes: u64) -> io::Result<(Vec<u8>, bool)> {
    let path = path.to_owned();
    with_timeout(READ_TIMEOUT, move || Ok((read_limited(&path, max_bytes)?, path.is_file())))
}

/// Reads a whole file. Blocks indefinitely on a hung mount.
pub(super) fn read_limited(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path).map_err(|error| explain_denial(error, path))?;
    let mut contents = Vec::new();
    if file.take(max_bytes + 1).read_to_end(&mut contents)? as u64 > max_bytes {
        let limit = match max_bytes >> 20 {
            0 => format!("{} KiB", max_bytes >> 10),
            mebibytes => format!("{mebibytes} MiB"),
        };
        let message = format!("it exceeds the limit of {limit}; check that this is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(contents)
}

/// Runs `read` on a detached thread. A blocked read cannot be canceled, and on the blocking pool it would
/// occupy a shared thread and delay the runtime's shutdown.
pub(super) fn spawn_reader(read: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("file-reader".to_owned()).spawn(read).map(drop)
}

pub(super) fn timeout_error(timeout: Duration) -> io::Error {
    let message =
        format!("the read did not complete within {timeout:?}; check for a hung mount or an idle pipe");
    io::Error::new(io::ErrorKind::TimedOut, message)
}

fn with_timeout<T: Send + 'static>(
    timeout: Duration,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (result_tx, result_rx) = mpsc::sync_channel(1);
    spawn_reader(move || drop(result_tx.send(read())))?;
    result_rx.recv_timeout(timeout).map_err(|_| timeout_error(timeout))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_limit_is_inclusive_and_applies_to_devices() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1024).unwrap();
        assert_eq!(read_file(file.path(), 1024).unwrap().len(), 1024);
        file.as_file().set_len(1025).unwrap();
        for path in [file.path(), Path::new("/dev/zero")] {
            let error = read_file(path, 1024).unwrap_err().to_string();
            assert!(error.starts_with("it exceeds the limit of 1 KiB"), "{error}");
        }
    }

    #[test]
    fn blocked_read_times_out() {
        let (mut reader, _writer) = io::pipe().unwrap();
        let error = with_timeout(Duration::from_millis(10), move || reader.read(&mut [0])).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
