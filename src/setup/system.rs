//! The machine or directory tree that `install` changes, and the steps that it takes there.

use std::fmt;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};

use super::files::{FileOwner, read_optional, replace};

pub(super) const SERVICE: &str = "rs-registry";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    Root,
    /// Root writes it, and the service reads it.
    ServiceGroup,
    Service,
}

/// Paths are absolute, as the installed system sees them.
pub(crate) enum InstallStep {
    CreateUser,
    CreateDir { path: PathBuf, mode: u32, ownership: Ownership },
    WriteFile { path: PathBuf, contents: Vec<u8>, mode: u32, ownership: Ownership },
    CheckConfig { binary: PathBuf, config: PathBuf },
    Systemctl(&'static [&'static str]),
}

impl fmt::Display for InstallStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateUser => write!(f, "create the user {SERVICE}"),
            Self::CreateDir { path, mode, .. } => write!(f, "create {} ({mode:o})", path.display()),
            Self::WriteFile { path, mode, .. } => write!(f, "write {} ({mode:o})", path.display()),
            Self::CheckConfig { config, .. } => write!(f, "check {}", config.display()),
            Self::Systemctl(arguments) => write!(f, "systemctl {}", arguments.join(" ")),
        }
    }
}

pub(crate) struct TargetSystem {
    /// `None` for the running system.
    root: Option<PathBuf>,
}

impl TargetSystem {
    pub(crate) fn new(root: Option<&Path>) -> anyhow::Result<Self> {
        Ok(Self { root: root.map(std::path::absolute).transpose()? })
    }

    pub(crate) fn is_running_system(&self) -> bool {
        self.root.is_none()
    }

    pub(crate) fn is_privileged(&self) -> bool {
        rustix::process::geteuid().is_root()
    }

    /// The test of `sd_booted`.
    pub(super) fn runs_systemd(&self) -> bool {
        self.is_running_system() && Path::new("/run/systemd/system").exists()
    }

    /// Where this process finds one of the installed system's paths.
    pub(super) fn locate(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.as_deref().unwrap_or(Path::new("/")).join(path.strip_prefix("/").unwrap_or(path))
    }

    pub(super) fn service_user(&self) -> anyhow::Result<Option<FileOwner>> {
        let users = read_optional(&self.locate("/etc/passwd"))?.unwrap_or_default();
        for line in users.lines() {
            if let [SERVICE, _, user, group, ..] = line.split(':').collect::<Vec<_>>()[..] {
                return Ok(Some(FileOwner { user: user.parse()?, group: group.parse()? }));
            }
        }
        Ok(None)
    }

    pub(crate) fn execute(&self, step: &InstallStep) -> anyhow::Result<()> {
        match step {
            InstallStep::CreateUser => self.create_user(),
            InstallStep::CreateDir { path, mode, ownership } => {
                let path = self.locate(path);
                create_public_dirs(&path)?;
                if let Some(FileOwner { user, group }) = self.owner(*ownership)? {
                    chown(&path, Some(user), Some(group))?;
                }
                Ok(fs::set_permissions(&path, Permissions::from_mode(*mode))?)
            }
            InstallStep::WriteFile { path, contents, mode, ownership } => {
                let path = self.locate(path);
                create_public_dirs(path.parent().unwrap_or(&path))?;
                Ok(replace(&path, contents, *mode, self.owner(*ownership)?)?)
            }
            InstallStep::CheckConfig { binary, config } => {
                // As the service: with its permissions, and without the operator's variables.
                let mut command = Command::new(binary);
                command.args(["config", "check", "--config"]).arg(config).env_clear().current_dir("/");
                if let Some(FileOwner { user, group }) = self.owner(Ownership::Service)? {
                    command.uid(user).gid(group);
                }
                // Its warnings matter even if it succeeds.
                let status = command.stdout(Stdio::null()).status()?;
                ensure!(status.success(), "correct the errors above, and run this again");
                Ok(())
            }
            InstallStep::Systemctl(arguments) => run(Command::new("systemctl").args(*arguments)),
        }
    }

    /// `None` leaves the file to the current user.
    pub(super) fn owner(&self, ownership: Ownership) -> anyhow::Result<Option<FileOwner>> {
        if ownership == Ownership::Root || !self.is_privileged() {
            return Ok(None);
        }
        let service = self.service_user()?;
        let service = service
            .with_context(|| format!("/etc/passwd has no user {SERVICE}; create it as a local user"))?;
        Ok(Some(if ownership == Ownership::Service { service } else { FileOwner { user: 0, ..service } }))
    }

    fn create_user(&self) -> anyhow::Result<()> {
        let root = self.root.as_ref().map(|root| format!("--root={}", root.display()));
        match run(Command::new("systemd-sysusers").args(&root).arg("rs-registry.conf")) {
            Err(error)
                if error
                    .downcast_ref::<std::io::Error>()
                    .is_some_and(|error| error.kind() == ErrorKind::NotFound) =>
            {
                let options =
                    ["--system", "--user-group", "--home-dir=/var/lib/rs-registry", "--shell=/bin/false"];
                run(Command::new("useradd").args(&root).args(options).arg(SERVICE)).with_context(|| {
                    format!("create the system user and group {SERVICE} yourself, and run this again")
                })
            }
            result => result,
        }
    }
}

/// Like `create_dir_all`, but regardless of the umask, because the service must be able to enter them.
fn create_public_dirs(dir: &Path) -> std::io::Result<()> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    for dir in missing.into_iter().rev() {
        fs::create_dir(dir)?;
        fs::set_permissions(dir, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output =
        command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    if !output.status.success() {
        bail!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    }
    Ok(())
}
