//! Recognizes how the directories of `init` are deployed, which decides the next steps and the CLI's URLs.

use std::path::{self, Path};

use rs_registry_support::tls::issuing::certificate_hosts;

use super::files::read_optional;
use super::{CERT_FILE, HostName};

/// The directory that `deploy/compose.tls.yaml` mounts.
const COMPOSE_DIR: &str = "deploy/secrets";
/// The services of `deploy/compose.yaml`, and the addresses at which it publishes them.
const COMPOSE_SERVICES: [(&str, &str); 3] =
    [("node1", "localhost:8761"), ("node2", "localhost:8762"), ("node3", "localhost:8763")];

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Deployment {
    /// All nodes are on this machine, and run from their directories.
    InPlace,
    /// Each directory is installed on its own machine.
    Systemd,
    /// The project's Compose files mount the directories.
    Compose,
    /// One certificate covers all pods of a release of the Helm chart.
    Kubernetes { service: HostName, namespace: String },
}

impl Deployment {
    /// Only the layout of `certificates.sh` is used for containers, and it has the paths of an installed node.
    pub(super) fn detect(out: &Path, hosts: &[HostName], has_script_layout: bool) -> anyhow::Result<Self> {
        if !has_script_layout {
            let is_local = hosts.iter().all(|host| host.loopback_ip().is_some());
            return Ok(if is_local { Self::InPlace } else { Self::Systemd });
        }
        let has_compose_hosts = hosts.iter().map(HostName::as_str).eq(COMPOSE_SERVICES.map(|(name, _)| name));
        if has_compose_hosts && path::absolute(out)?.ends_with(COMPOSE_DIR) {
            return Ok(Self::Compose);
        }
        for host in hosts {
            if let Some(namespace) = chart_namespace(out, host)? {
                return Ok(Self::Kubernetes { service: host.clone(), namespace });
            }
        }
        Ok(Self::Systemd)
    }

    /// Where this machine reaches the nodes, if not at their host names.
    pub(super) fn published_addrs(&self) -> Option<Vec<String>> {
        (*self == Self::Compose).then(|| COMPOSE_SERVICES.map(|(_, addr)| addr.to_owned()).to_vec())
    }
}

/// The namespace in which the host's certificate covers the chart's pods, which are `*.SERVICE-peers.NAMESPACE`.
fn chart_namespace(out: &Path, service: &HostName) -> anyhow::Result<Option<String>> {
    let file = out.join(service.as_str()).join(CERT_FILE);
    let Some(cert) = read_optional(&file)? else { return Ok(None) };
    let prefix = format!("*.{service}-peers.");
    let names = certificate_hosts(&file, cert.as_bytes())?;
    let namespace = names.iter().find_map(|name| name.strip_prefix(&prefix)?.split('.').next());
    Ok(namespace.map(str::to_owned))
}
