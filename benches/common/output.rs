//! The output directory for results and server data.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rs_registry_testkit::TestDir;

/// The directory `target/NAME`.
pub struct OutputDir {
    name: &'static str,
    path: PathBuf,
}

impl OutputDir {
    pub fn new(name: &'static str) -> anyhow::Result<Self> {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().context("no Cargo target directory")?;
        let path = target.join(name);
        fs::create_dir_all(&path).with_context(|| path.display().to_string())?;
        Ok(Self { name, path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates an empty data directory. Avoids the temp directory, which may be a tmpfs where syncs are free.
    pub fn data_dir(&self, server: &str) -> TestDir {
        TestDir::retained_on_failure(self.name, &format!("data-{server}"))
    }

    pub fn write(&self, file: &str, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
        let path = self.path.join(file);
        fs::write(&path, content).with_context(|| path.display().to_string())
    }
}
