//! Values loaded from files and hot-reloaded when any of the files changes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use arc_swap::ArcSwap;

use crate::runtime::blocking;

/// Poll interval. Changes are detected by content rather than mtime: Kubernetes updates secrets by swapping a
/// symlink, and the new file's mtime may be older.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Prevents a path that mistakenly points at a device or log file from exhausting memory.
const MAX_FILE_BYTES: u64 = 4 << 20;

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

type FileContents = Vec<Vec<u8>>;
type LoadFn<T> = dyn Fn(&[Vec<u8>]) -> anyhow::Result<T> + Send + Sync;

/// Polls the files and updates the [`Watched`] value.
pub struct FileWatcher<T> {
    name: &'static str,
    files: Vec<PathBuf>,
    load: Arc<LoadFn<T>>,
    /// The most recently read contents, even if they failed to load.
    last_read: FileContents,
    current: Watched<T>,
}

impl<T: Send + Sync + 'static> FileWatcher<T> {
    /// Performs the initial load, which must succeed. `load` receives the contents in the order of `files`.
    /// `name` describes the value in log messages.
    pub fn new(
        name: &'static str,
        files: Vec<PathBuf>,
        load: impl Fn(&[Vec<u8>]) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<(Watched<T>, Self)> {
        let last_read = read_all(&files)?;
        let current = Watched(Arc::new(ArcSwap::from_pointee(load(&last_read)?)));
        Ok((current.clone(), Self { name, files, load: Arc::new(load), last_read, current }))
    }

    /// Reloads the value whenever a file changes. Runs until dropped.
    pub async fn run(mut self) {
        let mut read_failed = false;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let files = self.files.clone();
            match blocking(move || read_all(&files)).await {
                Ok(Ok(contents)) => {
                    read_failed = false;
                    self.reload(contents).await;
                }
                Ok(Err(error)) if !read_failed => {
                    read_failed = true;
                    self.log_error(&error);
                }
                Ok(Err(_)) => {}
                Err(error) => self.log_error(&error.into()),
            }
        }
    }

    async fn reload(&mut self, contents: FileContents) {
        if contents == self.last_read {
            return;
        }
        self.last_read = contents.clone();
        let load = self.load.clone();
        match blocking(move || load(&contents)).await.map_err(anyhow::Error::from).flatten() {
            Ok(value) => {
                self.current.0.store(Arc::new(value));
                tracing::info!(
                    target: "rs_registry::input::watched_file",
                    files = %self.file_names(),
                    "reloaded {}",
                    self.name
                );
            }
            Err(error) => self.log_error(&error),
        }
    }

    fn log_error(&self, error: &anyhow::Error) {
        let files = self.file_names();
        tracing::error!(
            target: "rs_registry::input::watched_file",
            %files,
            "failed to reload {}: {error:#}; keeping the previous version until the files are fixed",
            self.name
        );
    }

    fn file_names(&self) -> String {
        let names: Vec<String> = self.files.iter().map(|file| file.display().to_string()).collect();
        names.join(", ")
    }
}

fn read_all(files: &[PathBuf]) -> anyhow::Result<FileContents> {
    let read = |file: &PathBuf| read(file).with_context(|| format!("cannot read {}", file.display()));
    files.iter().map(read).collect()
}

fn read(file: &PathBuf) -> io::Result<Vec<u8>> {
    use io::Read;
    let mut contents = Vec::new();
    std::fs::File::open(file)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut contents)?;
    if contents.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("file is larger than {MAX_FILE_BYTES} bytes")));
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(contents: &[Vec<u8>]) -> anyhow::Result<u32> {
        Ok(std::str::from_utf8(&contents[0])?.parse()?)
    }

    #[tokio::test]
    async fn invalid_contents_keep_previous_value() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        std::fs::write(&file, "1").unwrap();
        let (watched, mut watcher) = FileWatcher::new("numbers", vec![file.clone()], number).unwrap();
        assert_eq!(*watched.current(), 1);
        watcher.reload(vec![b"two".to_vec()]).await;
        assert_eq!(*watched.current(), 1);
        watcher.reload(vec![b"3".to_vec()]).await;
        assert_eq!(*watched.current(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn reloads_after_file_reappears() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        std::fs::write(&file, "1").unwrap();
        let (watched, watcher) = FileWatcher::new("numbers", vec![file.clone()], number).unwrap();
        let task = tokio::spawn(watcher.run());
        std::fs::remove_file(&file).unwrap();
        tokio::time::sleep(2 * POLL_INTERVAL).await;
        assert_eq!(*watched.current(), 1);
        std::fs::write(&file, "2").unwrap();
        tokio::time::sleep(2 * POLL_INTERVAL).await;
        assert_eq!(*watched.current(), 2);
        task.abort();
    }

    #[test]
    fn initial_load_must_succeed() {
        let missing = PathBuf::from("/no/such/file");
        let error = FileWatcher::new("numbers", vec![missing], number).err().unwrap();
        assert!(error.to_string().contains("/no/such/file"), "{error:#}");
    }
}
