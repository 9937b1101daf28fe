//! Determines whether the command or another process is listening on the command's port.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Both are tried, because some servers listen on only one.
pub const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// A hung process with a full backlog still owns its port, so a connect timeout counts as in use.
const CONNECT_PATIENCE: Duration = Duration::from_secs(1);

/// The process listening on a local port. If there are several, the first variant in this order wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Listener {
    /// The command or one of its descendants.
    Command,
    /// A process started by another `rs-registry`.
    OtherCommand(Process),
    /// Ownership is unknown: a container runtime may have started the process on behalf of the command, or
    /// the process is not visible to us.
    Unknown(Option<Process>),
    /// No listener in this network namespace.
    Nobody,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Process {
    id: i32,
    name: String,
}

/// A port that the command may listen on.
#[derive(Debug, Clone, Copy)]
struct Port {
    number: u16,
    /// Whether it was in use before the command started.
    was_taken: bool,
}

/// The command's port, and the health check's port if it differs.
#[derive(Debug, Clone)]
pub struct Ports {
    own: Port,
    of_check: Option<Port>,
}

impl Ports {
    /// Records which ports are already in use. Call before starting the command.
    pub async fn before_start(own: u16, of_check: u16) -> Self {
        let port = async |number| {
            let refused =
                timeout(CONNECT_PATIENCE, connect(number)).await.is_ok_and(|result| result.is_err());
            Port { number, was_taken: !refused }
        };
        let of_check = if of_check == own { None } else { Some(port(of_check).await) };
        Self { own: port(own).await, of_check }
    }

    /// Describes the conflict if the command's port was in use before it started.
    pub async fn taken(&self) -> Option<String> {
        if !self.own.was_taken {
            return None;
        }
        let number = self.own.number;
        match spawn_blocking(move || listener(number)).await.unwrap_or(Listener::Unknown(None)) {
            // The command inherits the socket from this process.
            Listener::Command => None,
            other => Some(self.own.taken_by(&other)),
        }
    }

    /// Verifies that it was the command that passed the check. The command's own port decides; if nothing
    /// listens there, the check's port does. The error names the process that responded instead.
    pub async fn confirm(&self) -> Result<(), String> {
        let ports = self.clone();
        // Scans the open file descriptors of all processes.
        spawn_blocking(move || ports.confirm_now()).await.unwrap_or(Ok(()))
    }

    fn confirm_now(&self) -> Result<(), String> {
        let mut listeners = [Some(self.own), self.of_check].into_iter().flatten();
        let found = listeners.find_map(|port| match listener(port.number) {
            Listener::Nobody => None,
            listener => Some((port, listener)),
        });
        // With no local listener, the response came from another network namespace.
        let (port, listener) = found.unwrap_or((self.own, Listener::Unknown(None)));
        match listener {
            Listener::Command => Ok(()),
            Listener::Unknown(_) if !port.was_taken => Ok(()),
            other => Err(port.taken_by(&other)),
        }
    }
}

impl Port {
    fn taken_by(self, listener: &Listener) -> String {
        let process = match listener {
            Listener::OtherCommand(process) | Listener::Unknown(Some(process)) => {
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
pub async fn connect(port: u16) -> Result<(), String> {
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

#[cfg(not(target_os = "linux"))]
fn listener(_port: u16) -> Listener {
    Listener::Unknown(None)
}

#[cfg(target_os = "linux")]
fn listener(port: u16) -> Listener {
    proc::listener(port).unwrap_or(Listener::Unknown(None))
}

#[cfg(target_os = "linux")]
mod proc {
    use std::collections::{HashMap, HashSet};
    use std::iter::successors;

    use procfs::ProcResult;
    use procfs::net::{TcpState, tcp, tcp6};
    use procfs::process::{FDTarget, Stat, all_processes};

    use super::{Listener, Process};

    /// Bounds the ancestor walk: `/proc` is not read atomically, so the parent links could form a cycle.
    const MAX_ANCESTORS: usize = 1000;

    pub fn listener(port: u16) -> ProcResult<Listener> {
        let sockets = listening_sockets(port)?;
        if sockets.is_empty() {
            return Ok(Listener::Nobody);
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
        Ok(who(&holders, &processes))
    }

    fn listening_sockets(port: u16) -> ProcResult<HashSet<u64>> {
        // The tcp6 file is missing if IPv6 is disabled.
        let entries = tcp()?.into_iter().chain(tcp6().unwrap_or_default());
        let listening =
            entries.filter(|entry| entry.state == TcpState::Listen && entry.local_address.port() == port);
        Ok(listening.map(|entry| entry.inode).collect())
    }

    fn who(holders: &[i32], processes: &HashMap<i32, Stat>) -> Listener {
        let own = processes.get(&(std::process::id() as i32));
        let listener = |holder: &i32| {
            let line = successors(processes.get(holder), |process| processes.get(&process.ppid));
            let line: Vec<&Stat> = line.take(MAX_ANCESTORS).collect();
            let process = line.first().map(|holder| Process { id: holder.pid, name: holder.comm.clone() });
            let has = |is_same: fn(&Stat, &Stat) -> bool| {
                own.is_some_and(|own| line.iter().any(|process| is_same(process, own)))
            };
            match process {
                // The command is this process's only child.
                _ if has(|process, own| process.pid == own.pid) => Listener::Command,
                Some(process) if has(|process, own| process.comm == own.comm) => {
                    Listener::OtherCommand(process)
                }
                process => Listener::Unknown(process),
            }
        };
        holders.iter().map(listener).min().unwrap_or(Listener::Unknown(None))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_socket_that_the_command_inherited_is_its_own() {
        for ip in LOOPBACK {
            let Ok(listener) = TcpListener::bind((ip, 0)) else { continue };
            let port = listener.local_addr().expect("an address").port();
            let ports = Ports::before_start(port, port).await;
            assert_eq!((ports.taken().await, ports.confirm().await), (None, Ok(())));
        }
    }
}
