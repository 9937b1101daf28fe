//! Values loaded from files and hot-reloaded when any of the files changes.
//!
//! Using a value never touches a file. If a reload fails or hangs, it is reported and the previous value stays
//! active. Each watcher reads on its own detached threads, so a hung mount affects neither the runtime, nor other
//! watchers, nor shutdown. Pipes and devices are read only once, because reading consumes them.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::subscriber::NoSubscriber;

use super::file::{MAX_FILE_BYTES, read_file_and_type, read_limited, spawn_reader, timeout_error};
use super::text::escape_unprintable;
use crate::runtime::{blocking, lock};

/// Poll interval. Changes are detected by content rather than mtime: Kubernetes updates secrets by swapping a
/// symlink, and the new file's mtime may be older.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A read that takes longer is reported and retried, with exponential backoff.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_STALL_BACKOFF: Duration = Duration::from_secs(3600);
/// Limits the threads that one watcher can lose to reads that never return.
const MAX_READER_THREADS: usize = 16;

/// Process-wide, because watchers are also created deep inside HTTP clients and the auth file.
static FAILURES: Mutex<Vec<Weak<ReloadFailure>>> = Mutex::new(Vec::new());

#[derive(Debug)]
pub struct ReloadFailure {
    pub files: String,
    pub message: String,
}

/// The watchers of this process whose files cannot be loaded at present.
pub fn reload_failures() -> Vec<Arc<ReloadFailure>> {
    lock(&FAILURES).iter().filter_map(Weak::upgrade).collect()
}

/// A shared handle to the most recently loaded value.
#[derive(Debug)]
pub struct Watched<T>(Arc<ArcSwap<T>>);

impl<T> Clone for Watched<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Watched<T> {
    pub fn current(&self) -> Arc<T> {
        self.0.load_full()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read {}", file.display())]
pub struct FileReadError {
    pub file: PathBuf,
    pub source: io::Error,
}

type FileContents = Vec<Vec<u8>>;
type LoadFn<T> = dyn Fn(&[Vec<u8>]) -> anyhow::Result<T> + Send + Sync;

struct SourceFile {
    path: PathBuf,
    max_bytes: u64,
    /// The contents of a pipe or device. `None` for a regular file.
    consumed: Option<Vec<u8>>,
}

impl SourceFile {
    fn read(&self) -> Result<Vec<u8>, FileReadError> {
        let contents = self.consumed.clone().map_or_else(|| read_limited(&self.path, self.max_bytes), Ok);
        contents.map_err(|source| FileReadError { file: self.path.clone(), source })
    }
}

/// Decides whether a value that loaded may replace the working one. A rejection is reported and retried like any other
/// failed reload.
pub trait ReloadCheck<T> {
    /// If this succeeds, `candidate` becomes the working value.
    fn admit(&mut self, working: &T, candidate: &Arc<T>) -> impl Future<Output = anyhow::Result<()>> + Send;
}

struct AdmitAll;

impl<T> ReloadCheck<T> for AdmitAll {
    fn admit(&mut self, _: &T, _: &Arc<T>) -> impl Future<Output = anyhow::Result<()>> + Send {
        std::future::ready(Ok(()))
    }
}

/// Polls the files and updates the [`Watched`] value.
pub struct FileWatcher<T> {
    name: &'static str,
    files: Arc<[SourceFile]>,
    load: Arc<LoadFn<T>>,
    /// The most recently read contents, even if they failed to load.
    last_read: FileContents,
    /// Whether the last read failed or stalled. Only the first failure in a row is reported.
    is_unreadable: bool,
    failure: Option<Arc<ReloadFailure>>,
    reader_threads: Arc<Semaphore>,
    current: Watched<T>,
}

impl<T: Send + Sync + 'static> FileWatcher<T> {
    /// Performs the initial load, which must succeed. `load` receives the contents in the order of `files`, and
    /// its errors must not quote them. `name` describes the value in log messages.
    pub fn new(
        name: &'static str,
        files: Vec<PathBuf>,
        load: impl Fn(&[Vec<u8>]) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<(Watched<T>, Self)> {
        Self::with_limit(name, files, MAX_FILE_BYTES, load)
    }

    fn with_limit(
        name: &'static str,
        paths: Vec<PathBuf>,
        max_bytes: u64,
        load: impl Fn(&[Vec<u8>]) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<(Watched<T>, Self)> {
        let (mut files, mut last_read) = (Vec::new(), Vec::new());
        for path in paths {
            let (contents, is_regular) = read_file_and_type(&path, max_bytes)
                .map_err(|source| FileReadError { file: path.clone(), source })?;
            files.push(SourceFile { path, max_bytes, consumed: (!is_regular).then(|| contents.clone()) });
            last_read.push(contents);
        }
        let current = Watched(Arc::new(ArcSwap::from_pointee(load(&last_read)?)));
        let watcher = Self {
            name,
            files: files.into(),
            load: Arc::new(load),
            last_read,
            is_unreadable: false,
            failure: None,
            reader_threads: Arc::new(Semaphore::new(MAX_READER_THREADS)),
            current: current.clone(),
        };
        Ok((current, watcher))
    }

    /// Reloads the value whenever a file changes. Runs until dropped.
    pub async fn run(self) {
        self.run_with(AdmitAll).await;
    }

    /// Like [`Self::run`], but each new value must pass `check`.
    pub async fn run_with(mut self, mut check: impl ReloadCheck<T>) {
        loop {
            sleep(POLL_INTERVAL).await;
            self.poll(&mut check).await;
        }
    }

    async fn poll(&mut self, check: &mut impl ReloadCheck<T>) {
        match self.read().await {
            // Also load unchanged files after a failure, which may have depended on the time or on another file.
            Ok(contents) if self.failure.is_some() || contents != self.last_read => {
                self.reload(contents, check).await
            }
            Ok(_) => {}
            Err(error) => self.report_unreadable(&error),
        }
    }

    /// Returns the result of the first read that completes. A stalled read is not enough to wait for: it never
    /// returns if its mount is replaced.
    async fn read(&mut self) -> anyhow::Result<FileContents> {
        let (result_tx, mut result_rx) = mpsc::channel(1);
        let mut backoff = STALL_TIMEOUT;
        loop {
            if let Ok(permit) = self.reader_threads.clone().try_acquire_owned() {
                let (files, result_tx) = (self.files.clone(), result_tx.clone());
                spawn_reader(move || {
                    let result: Result<FileContents, _> = files.iter().map(SourceFile::read).collect();
                    drop(permit);
                    drop(result_tx.try_send(result));
                })?;
            }
            if let Ok(Some(result)) = timeout(backoff, result_rx.recv()).await {
                return Ok(result?);
            }
            self.report_unreadable(&timeout_error(STALL_TIMEOUT).into());
            backoff = (backoff * 2).min(MAX_STALL_BACKOFF);
        }
    }

    async fn load_checked(
        &self,
        contents: FileContents,
        check: &mut impl ReloadCheck<T>,
    ) -> anyhow::Result<Arc<T>> {
        let load = self.load.clone();
        let candidate = Arc::new(blocking(move || load(&contents)).await??);
        check.admit(&self.current.current(), &candidate).await?;
        Ok(candidate)
    }

    async fn reload(&mut self, contents: FileContents, check: &mut impl ReloadCheck<T>) {
        let is_retry = !self.is_unreadable && contents == self.last_read;
        self.is_unreadable = false;
        self.last_read = contents.clone();
        match self.load_checked(contents, check).await {
            Ok(value) => {
                self.current.0.store(value);
                self.failure = None;
                let files = self.file_names();
                tracing::info!(target: "rs_registry::input::watched_file", %files, "reloaded {}", self.name);
                print_if_not_logging(&format!("reloaded {} {files}", self.name));
            }
            Err(_) if is_retry => {}
            Err(error) => self.report(&error),
        }
    }

    fn report_unreadable(&mut self, error: &anyhow::Error) {
        if !std::mem::replace(&mut self.is_unreadable, true) {
            self.report(error);
        }
    }

    fn report(&mut self, error: &anyhow::Error) {
        let files = self.file_names();
        tracing::error!(
            target: "rs_registry::input::watched_file",
            %files,
            "failed to reload {}: {error:#}; keeping the previous version until the files are fixed",
            self.name
        );
        let message =
            format!("failed to reload {} {files}: {error:#}; keeping the previous version", self.name);
        print_if_not_logging(&message);
        let failure = self.failure.insert(Arc::new(ReloadFailure { files, message }));
        let mut failures = lock(&FAILURES);
        failures.retain(|other| other.strong_count() > 0);
        failures.push(Arc::downgrade(failure));
    }

    fn file_names(&self) -> String {
        let names: Vec<String> = self.files.iter().map(|file| file.path.display().to_string()).collect();
        names.join(", ")
    }
}

/// Commands such as `run` have no log, and report on stderr instead.
fn print_if_not_logging(line: &str) {
    if tracing::dispatcher::get_default(tracing::Dispatch::is::<NoSubscriber>) {
        let _ = writeln!(io::stderr(), "rs-registry: {}", escape_unprintable(line));
    }
}

/// A [`Watched`] value that runs its own watcher, until the last clone is dropped. The watcher starts as soon as
/// the value is created or used within a runtime.
pub struct Reloading<T> {
    value: Watched<T>,
    task: Arc<Mutex<WatcherTask<T>>>,
}

struct WatcherTask<T> {
    unstarted: Option<FileWatcher<T>>,
    /// Aborts the watcher on drop.
    running: JoinSet<()>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    /// Like [`FileWatcher::new`], with a size limit for each file.
    pub fn new(
        name: &'static str,
        files: Vec<PathBuf>,
        max_bytes: u64,
        load: impl Fn(&[Vec<u8>]) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let (value, watcher) = FileWatcher::with_limit(name, files, max_bytes, load)?;
        let can_change = watcher.files.iter().any(|file| file.consumed.is_none());
        Ok(Self::with_watcher(value, can_change.then_some(watcher)))
    }

    /// A value that does not come from a file.
    pub fn fixed(value: T) -> Self {
        Self::with_watcher(Watched(Arc::new(ArcSwap::from_pointee(value))), None)
    }

    fn with_watcher(value: Watched<T>, unstarted: Option<FileWatcher<T>>) -> Self {
        let task = Arc::new(Mutex::new(WatcherTask { unstarted, running: JoinSet::new() }));
        let reloading = Self { value, task };
        reloading.start_watcher();
        reloading
    }

    pub fn current(&self) -> Arc<T> {
        self.start_watcher();
        self.value.current()
    }

    fn start_watcher(&self) {
        let mut task = lock(&self.task);
        if let Some(watcher) = task.unstarted.take_if(|_| Handle::try_current().is_ok()) {
            task.running.spawn(watcher.run());
        }
    }
}

impl<T> Clone for Reloading<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), task: self.task.clone() }
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.value.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::fd::AsRawFd;
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;

    fn number(contents: &[Vec<u8>]) -> anyhow::Result<u32> {
        Ok(std::str::from_utf8(&contents[0])?.parse()?)
    }

    fn watch_number() -> (TempDir, PathBuf, Watched<u32>, FileWatcher<u32>) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        fs::write(&file, "1").unwrap();
        let (watched, watcher) = FileWatcher::new("numbers", vec![file.clone()], number).unwrap();
        (dir, file, watched, watcher)
    }

    #[tokio::test]
    async fn invalid_contents_keep_previous_value() {
        let (_dir, file, watched, mut watcher) = watch_number();
        for (contents, expected) in [("two", 1), ("3", 3)] {
            fs::write(&file, contents).unwrap();
            watcher.poll(&mut AdmitAll).await;
            assert_eq!(*watched.current(), expected);
        }
    }

    #[tokio::test]
    async fn reloads_after_file_reappears() {
        let (_dir, file, watched, mut watcher) = watch_number();
        fs::remove_file(&file).unwrap();
        watcher.poll(&mut AdmitAll).await;
        assert_eq!(*watched.current(), 1);
        fs::write(&file, "2").unwrap();
        watcher.poll(&mut AdmitAll).await;
        assert_eq!(*watched.current(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reads_use_a_bounded_number_of_threads() {
        let (_dir, file, watched, mut watcher) = watch_number();
        fs::remove_file(&file).unwrap();
        assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
        assert!(timeout(100 * MAX_STALL_BACKOFF, watcher.poll(&mut AdmitAll)).await.is_err());
        assert!(watcher.is_unreadable);
        // Each reader thread holds a reference to the files.
        assert_eq!(Arc::strong_count(&watcher.files), 1 + MAX_READER_THREADS);
        assert_eq!(*watched.current(), 1);
    }

    #[tokio::test]
    async fn pipe_is_read_only_once() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"7").unwrap();
        drop(writer);
        let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        let (_, mut watcher) = FileWatcher::new("numbers", vec![path], number).unwrap();
        assert_eq!(watcher.read().await.unwrap(), [b"7"]);
    }

    #[test]
    fn initial_load_must_succeed() {
        let missing = PathBuf::from("/no/such/file");
        let error = FileWatcher::new("numbers", vec![missing], number).err().unwrap();
        assert!(error.to_string().contains("/no/such/file"), "{error:#}");
    }
}
