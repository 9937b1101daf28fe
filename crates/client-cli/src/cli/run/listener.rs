//! Determines whether the command or another process is listening on the command's port, and on which addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Both are tried, because some servers listen on only one.
pub(crate) const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// A hung process with a full backlog still owns its port, so a connect timeout counts as in use.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The process listening on a local port. If there are several, earlier variants take precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux reports the owner"))]
enum PortOwner {
    /// The command or one of its descendants.
    Command,
    /// A process started by another `rs-registry`.
    OtherCommand(ProcessInfo),
    /// Ownership is unknown: a container runtime may have started the process on behalf of the command, or
    /// the process is not visible to us.
    Unknown(Option<ProcessInfo>),
    /// No listener in this network namespace.
    NoListener,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ProcessInfo {
    id: i32,
    name: String,
}

/// A port that the command may listen on.
#[derive(Debug, Clone, Copy)]
struct WatchedPort {
    number: u16,
    /// Whether it was in use before the command started.
    was_taken: bool,
}

/// The command's port, and the health check's port if it differs.
#[derive(Debug, Clone)]
pub(crate) struct CommandPorts {
    command: WatchedPort,
    check: Option<WatchedPort>,
}

impl CommandPorts {
    /// Records which ports are already in use. Call before starting the command.
    pub(crate) async fn before_start(command: u16, check: u16) -> Self {
        let port = async |number| {
            let refused = timeout(CONNECT_TIMEOUT, connect(number)).await.is_ok_and(|result| result.is_err());
            WatchedPort { number, was_taken: !refused }
        };
        let check = if check == command { None } else { Some(port(check).await) };
        Self { command: port(command).await, check }
    }

    /// Describes the conflict if the command's port was in use before it started.
    pub(crate) async fn initial_conflict(&self) -> Option<String> {
        if !self.command.was_taken {
            return None;
        }
        let number = self.command.number;
        match spawn_blocking(move || listener(number)).await.unwrap_or(PortOwner::Unknown(None)) {
            // The command inherits the socket from this process.
            PortOwner::Command => None,
            other => Some(self.command.conflict_message(&other)),
        }
    }

    /// Verifies that the command, not another process, passed the check. Inspects the command's port, or the
    /// check's port if nothing listens on the former. The error names the process that responded instead.
    pub(crate) async fn verify_owner(&self) -> Result<(), String> {
        let ports = self.clone();
        // Scans the open file descriptors of all processes.
        spawn_blocking(move || ports.verify_owner_blocking()).await.unwrap_or(Ok(()))
    }

    fn verify_owner_blocking(&self) -> Result<(), String> {
        let mut listeners = [Some(self.command), self.check].into_iter().flatten();
        let found = listeners.find_map(|port| match listener(port.number) {
            PortOwner::NoListener => None,
            listener => Some((port, listener)),
        });
        // With no local listener, the response came from another network namespace.
        let (port, listener) = found.unwrap_or((self.command, PortOwner::Unknown(None)));
        match listener {
            PortOwner::Command => Ok(()),
            PortOwner::Unknown(_) if !port.was_taken => Ok(()),
            other => Err(port.conflict_message(&other)),
        }
    }
}

impl WatchedPort {
    fn conflict_message(self, listener: &PortOwner) -> String {
        let process = match listener {
            PortOwner::OtherCommand(process) | PortOwner::Unknown(Some(process)) => {
                format!("process {} ({})", process.id, process.name)
            }
            _ => "another process".to_owned(),
        };
        format!(
            "port {} is taken by {process}; the command will be registered once it listens on that port",
            self.number
        )
    }
}

/// Succeeds if either loopback address accepts a connection on `port`.
pub(crate) async fn connect(port: u16) -> Result<(), String> {
    let mut last = Ok(());
    for ip in LOOPBACK {
        match TcpStream::connect((ip, port)).await {
            Ok(_) => return Ok(()),
            // Keep the IPv4 error, which is more useful on hosts without IPv6.
            Err(error) => last = last.and(Err(format!("cannot connect to port {port}: {error}"))),
        }
    }
    last
}

/// The addresses on which any process listens on `port`. Empty if they are unknown.
pub(crate) async fn listen_addresses(port: u16) -> Vec<IpAddr> {
    spawn_blocking(move || listen_addresses_blocking(port)).await.unwrap_or_default()
}

#[cfg(not(target_os = "linux"))]
fn listen_addresses_blocking(_port: u16) -> Vec<IpAddr> {
    Vec::new()
}

#[cfg(target_os = "linux")]
fn listen_addresses_blocking(port: u16) -> Vec<IpAddr> {
    let sockets = proc::listening_sockets(port).unwrap_or_default();
    // Java binds IPv4 addresses in their IPv6 form.
    sockets.iter().map(|socket| socket.local_address.ip().to_canonical()).collect()
}

#[cfg(not(target_os = "linux"))]
fn listener(_port: u16) -> PortOwner {
    PortOwner::Unknown(None)
}

#[cfg(target_os = "linux")]
fn listener(port: u16) -> PortOwner {
    proc::listener(port).unwrap_or(PortOwner::Unknown(None))
}

#[cfg(target_os = "linux")]
mod proc {
    use std::collections::{HashMap, HashSet};
    use std::iter::successors;

    use procfs::ProcResult;
    use procfs::net::{TcpNetEntry, TcpState, tcp, tcp6};
    use procfs::process::{FDTarget, Stat, all_processes};

    use super::{PortOwner, ProcessInfo};

    /// Bounds the ancestor walk: `/proc` is not read atomically, so the parent links could form a cycle.
    const MAX_ANCESTORS: usize = 1000;

    pub(crate) fn listener(port: u16) -> ProcResult<PortOwner> {
        let sockets: HashSet<u64> = listening_sockets(port)?.iter().map(|socket| socket.inode).collect();
        if sockets.is_empty() {
            return Ok(PortOwner::NoListener);
        }
        let (mut processes, mut holders) = (HashMap::new(), Vec::new());
        for process in all_processes()?.flatten() {
            let Ok(stat) = process.stat() else { continue };
            let is_socket = |target| matches!(target, FDTarget::Socket(inode) if sockets.contains(&inode));
            // Fails with a permission error for other users' processes.
            let files = process.fd().into_iter().flatten().flatten();
            if files.map(|file| file.target).any(is_socket) {
                holders.push(stat.pid);
            }
            processes.insert(stat.pid, stat);
        }
        Ok(classify_owner(&holders, &processes))
    }

    pub(super) fn listening_sockets(port: u16) -> ProcResult<Vec<TcpNetEntry>> {
        // The tcp6 file is missing if IPv6 is disabled.
        let entries = tcp()?.into_iter().chain(tcp6().unwrap_or_default());
        let listening =
            entries.filter(|entry| entry.state == TcpState::Listen && entry.local_address.port() == port);
        Ok(listening.collect())
    }

    fn classify_owner(holders: &[i32], processes: &HashMap<i32, Stat>) -> PortOwner {
        let own = processes.get(&(std::process::id() as i32));
        let listener = |holder: &i32| {
            let ancestry = successors(processes.get(holder), |process| processes.get(&process.ppid));
            let ancestry: Vec<&Stat> = ancestry.take(MAX_ANCESTORS).collect();
            let process =
                ancestry.first().map(|holder| ProcessInfo { id: holder.pid, name: holder.comm.clone() });
            let any_ancestor = |is_same: fn(&Stat, &Stat) -> bool| {
                own.is_some_and(|own| ancestry.iter().any(|process| is_same(process, own)))
            };
            match process {
                // The command is this process's only child.
                _ if any_ancestor(|process, own| process.pid == own.pid) => PortOwner::Command,
                Some(process) if any_ancestor(|process, own| process.comm == own.comm) => {
                    PortOwner::OtherCommand(process)
                }
                process => PortOwner::Unknown(process),
            }
        };
        holders.iter().map(listener).min().unwrap_or(PortOwner::Unknown(None))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn inherited_socket_belongs_to_the_command() {
        for ip in LOOPBACK {
            let Ok(listener) = TcpListener::bind((ip, 0)) else { continue };
            let port = listener.local_addr().expect("an address").port();
            let ports = CommandPorts::before_start(port, port).await;
            assert_eq!((ports.initial_conflict().await, ports.verify_owner().await), (None, Ok(())));
        }
    }
}
