//! Runs a node's own startup checks on files that have not been written yet.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use rs_registry_support::input::decode;
use tempfile::TempDir;
use toml_edit::{DocumentMut, value};

use super::named_files::{named_files, replace_paths, resolve};
use crate::auth::Authenticator;
use crate::config::{Config, ConfigFlags};
use crate::node::check_files;

/// A private directory that stands for a machine's root directory.
struct StagingRoot(TempDir);

impl StagingRoot {
    fn new() -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir();
        Ok(Self(dir.context("cannot create a temporary directory; set TMPDIR to a writable one")?))
    }

    /// Leaves out `..`, which could lead outside this directory.
    fn locate(&self, path: &Path) -> PathBuf {
        let mut located = self.0.path().to_owned();
        located.extend(path.iter().filter(|part| *part != "/" && *part != ".."));
        located
    }

    fn write(&self, path: &Path, contents: &[u8]) -> anyhow::Result<()> {
        let path = self.locate(path);
        fs::create_dir_all(path.parent().unwrap_or(&path))?;
        fs::write(&path, contents).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Writes a TOML file, and those of the files that it names which `read` finds. Returns the paths of all that it names.
    fn write_with_named_files(
        &self,
        path: &Path,
        contents: &[u8],
        read: &impl Fn(&Path) -> anyhow::Result<Option<Vec<u8>>>,
    ) -> anyhow::Result<Vec<PathBuf>> {
        // The node's parser reports a syntax error without quoting a secret.
        let Some(mut document) = parse(contents) else {
            self.write(path, contents)?;
            return Ok(Vec::new());
        };
        let dir = path.parent().unwrap_or(path);
        let files = named_files(&document, dir);
        for file in &files {
            if let Some(contents) = read(file)? {
                self.write(file, &contents)?;
            }
        }
        replace_paths(&mut document, |setting| self.locate(&resolve(setting, dir)));
        self.write(path, document.to_string().as_bytes())?;
        Ok(files)
    }

    fn original_path(&self, located: &Path) -> PathBuf {
        Path::new("/").join(located.strip_prefix(self.0.path()).unwrap_or(located))
    }

    /// Makes an error name the machine's paths.
    fn describe(&self, error: &anyhow::Error) -> String {
        format!("{error:#}").replace(&*self.0.path().to_string_lossy(), "")
    }
}

pub(super) fn parse(contents: &[u8]) -> Option<DocumentMut> {
    decode(contents).ok()?.parse().ok()
}

/// A configuration whose files a node can load.
pub(super) struct CheckedNode {
    /// Its paths are not usable.
    pub config: Config,
    pub data_dir: PathBuf,
    pub files: Vec<PathBuf>,
}

/// `read` returns a file of the machine as it will be, or `None` if it will not exist.
pub(super) fn check_node(
    config_path: &Path,
    read: impl Fn(&Path) -> anyhow::Result<Option<Vec<u8>>>,
) -> anyhow::Result<CheckedNode> {
    let root = StagingRoot::new()?;
    let mut files =
        root.write_with_named_files(config_path, &read(config_path)?.unwrap_or_default(), &read)?;
    let config = Config::load(&ConfigFlags::default(), Some(&root.locate(config_path)), [])
        .map_err(|error| anyhow!(root.describe(&error.into())))?;
    if let Some(auth_file) = config.auth_file.as_deref().map(|located| root.original_path(located))
        && let Some(contents) = read(&auth_file)?
    {
        files.extend(root.write_with_named_files(&auth_file, &contents, &read)?);
    }
    config.check_listeners(config.peer_listen_addr)?;
    let problems: Vec<String> = check_files(&config).iter().map(|error| root.describe(error)).collect();
    if !problems.is_empty() {
        bail!("{}", problems.join("; "));
    }
    Ok(CheckedNode { data_dir: root.original_path(&config.data_dir), config, files })
}

/// Checks an auth file away from its machine. Skips its issuers if `read` lacks a file that they name.
pub(super) fn check_auth_file(
    path: &Path,
    contents: &str,
    read: impl Fn(&Path) -> anyhow::Result<Option<Vec<u8>>>,
) -> anyhow::Result<()> {
    let mut contents = contents.to_owned();
    if let Some(mut document) = parse(contents.as_bytes()) {
        let dir = path.parent().unwrap_or(path);
        let is_available = |file: &PathBuf| read(file).is_ok_and(|contents| contents.is_some());
        if !named_files(&document, dir).iter().all(is_available) {
            document.remove("issuer");
            // The file must still grant or deny access explicitly.
            document.entry("anonymous").or_insert(value("none"));
            contents = document.to_string();
        }
    }
    let root = StagingRoot::new()?;
    root.write_with_named_files(path, contents.as_bytes(), &read)?;
    Authenticator::from_file(root.locate(path), None).map_err(|error| anyhow!(root.describe(&error)))?;
    Ok(())
}
