//! The machine or directory tree that `install` changes, and the steps that it takes there.

use std::fmt;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};

use super::files::{FileOwner, read_optional, replace};

pub(super) const SERVICE: &str = "rs-registry";
/// Linux's limit for one path.
const MAX_LINKS: u32 = 40;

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
    CheckConfig { binary: PathBuf, config: PathBuf, binds_privileged_port: bool },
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
    pub(super) fn locate(&self, path: impl AsRef<Path>) -> anyhow::Result<PathBuf> {
        let path = Path::new("/").join(path);
        let Some(root) = &self.root else { return Ok(path) };
        let mut located = root.clone();
        let mut remaining_links = MAX_LINKS;
        follow_in_root(root, &mut located, &path, &mut remaining_links)
            .with_context(|| format!("cannot resolve {} in {}", path.display(), root.display()))?;
        Ok(located)
    }

    pub(super) fn has_file(&self, path: &str) -> bool {
        self.locate(path).is_ok_and(|located| located.exists())
    }

    pub(super) fn service_user(&self) -> anyhow::Result<Option<FileOwner>> {
        let users = read_optional(&self.locate("/etc/passwd")?)?.unwrap_or_default();
        for line in users.lines() {
            if let [SERVICE, _, user, group, ..] = line.split(':').collect::<Vec<_>>()[..] {
                return Ok(Some(FileOwner { user: user.parse()?, group: group.parse()? }));
            }
        }
        Ok(None)
    }

    /// Takes the steps, and calls `announce` before each. If one fails before systemd is involved, puts the previous
    /// files back: the last check needs them in place, with their owners.
    pub(crate) fn execute(
        &self,
        steps: &[InstallStep],
        announce: impl Fn(&InstallStep) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut replaced = Vec::new();
        for step in steps {
            let result = announce(step).and_then(|()| self.execute_step(step, &mut replaced));
            let Err(error) = result else { continue };
            let outcome = if replaced.is_empty() { "" } else { ", so the previous files were put back" };
            for file in replaced.iter().rev() {
                file.restore().with_context(|| {
                    format!("step \"{step}\" failed: {error:#}; cannot put {} back", file.path.display())
                })?;
            }
            return Err(error.context(format!("step \"{step}\" failed{outcome}")));
        }
        Ok(())
    }

    fn execute_step(&self, step: &InstallStep, replaced: &mut Vec<ReplacedFile>) -> anyhow::Result<()> {
        match step {
            InstallStep::CreateUser => self.create_user(),
            InstallStep::CreateDir { path, mode, ownership } => {
                let path = self.locate(path)?;
                create_public_dirs(&path)?;
                if let Some(FileOwner { user, group }) = self.owner(*ownership)? {
                    chown(&path, Some(user), Some(group))?;
                }
                Ok(fs::set_permissions(&path, Permissions::from_mode(*mode))?)
            }
            InstallStep::WriteFile { path, contents, mode, ownership } => {
                let path = self.locate(path)?;
                create_public_dirs(path.parent().unwrap_or(&path))?;
                let previous = ReplacedFile::save(&path)?;
                replace(&path, contents, *mode, self.owner(*ownership)?)?;
                replaced.push(previous);
                Ok(())
            }
            InstallStep::CheckConfig { binary, config, binds_privileged_port } => {
                // Without the operator's variables. Its warnings matter even if it succeeds.
                let mut command = self.command_as_service(binary, *binds_privileged_port)?;
                command.args(["config", "check", "--config"]).arg(config).env_clear().current_dir("/");
                let status = command.stdout(Stdio::null()).status()?;
                ensure!(status.success(), "correct the errors above, and run this again");
                Ok(())
            }
            InstallStep::Systemctl(arguments) => {
                replaced.clear();
                run(Command::new("systemctl").args(*arguments)).map(drop)
            }
        }
    }

    /// Runs `binary` with the service's user, groups and capabilities.
    fn command_as_service(&self, binary: &Path, binds_privileged_port: bool) -> anyhow::Result<Command> {
        let mut command = Command::new(binary);
        let Some(FileOwner { user, group }) = self.owner(Ownership::Service)? else { return Ok(command) };
        // BusyBox's has too few options.
        if run(Command::new("setpriv").arg("--version")).is_err() {
            command.uid(user).gid(group);
            return Ok(command);
        }
        let mut groups = run(Command::new("id").args(["-G", SERVICE]))?;
        if self.runs_systemd() {
            groups += &run(Command::new("systemctl").args([
                "show",
                "--property=SupplementaryGroups",
                "--value",
                SERVICE,
            ]))?;
        }
        let groups = Vec::from_iter(groups.split_whitespace()).join(",");
        let mut command = Command::new("setpriv");
        command.args([format!("--reuid={user}"), format!("--regid={group}"), format!("--groups={groups}")]);
        if binds_privileged_port {
            command.args(["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service"]);
        }
        command.arg(binary);
        Ok(command)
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
                run(Command::new("useradd").args(&root).args(options).arg(SERVICE)).map(drop).with_context(
                    || format!("create the system user and group {SERVICE} yourself, and run this again"),
                )
            }
            result => result.map(drop),
        }
    }
}

/// A file as it was before a step replaced it.
struct ReplacedFile {
    path: PathBuf,
    /// `None` if it did not exist.
    previous: Option<(Vec<u8>, fs::Metadata)>,
}

impl ReplacedFile {
    fn save(path: &Path) -> std::io::Result<Self> {
        let previous = if path.exists() { Some((fs::read(path)?, path.metadata()?)) } else { None };
        Ok(Self { path: path.to_owned(), previous })
    }

    fn restore(&self) -> std::io::Result<()> {
        let Some((contents, metadata)) = &self.previous else { return fs::remove_file(&self.path) };
        let owner = FileOwner { user: metadata.uid(), group: metadata.gid() };
        replace(&self.path, contents, metadata.mode() & 0o777, Some(owner))
    }
}

/// Appends `path` to `located`, and resolves its links as a process whose root directory is `root` would.
fn follow_in_root(
    root: &Path,
    located: &mut PathBuf,
    path: &Path,
    remaining_links: &mut u32,
) -> anyhow::Result<()> {
    for component in path.components() {
        match component {
            Component::RootDir => root.clone_into(located),
            Component::ParentDir if located != root => {
                located.pop();
            }
            Component::Normal(name) => match fs::read_link(located.join(name)) {
                Ok(target) => {
                    *remaining_links = remaining_links.checked_sub(1).context("its links form a loop")?;
                    follow_in_root(root, located, &target, remaining_links)?;
                }
                Err(_) => located.push(name),
            },
            _ => {}
        }
    }
    Ok(())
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

/// Returns the standard output.
fn run(command: &mut Command) -> anyhow::Result<String> {
    let output =
        command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    if !output.status.success() {
        bail!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
