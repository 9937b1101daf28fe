//! TLS and audit settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::ValueEnum;
use rs_registry_support::tls::{CertKeyFiles, ClientTlsFiles, PeerTlsFiles};
use serde::Deserialize;

use super::{Config, ConfigViolation};

/// Which writes are recorded in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditLevel {
    None,
    /// All writes except renewals, which are about 100 times as frequent.
    Changes,
    All,
}

/// A listener that lacks the TLS or authentication that it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnprotectedListener {
    pub setting: &'static str,
    pub addr: String,
    /// Why it needs protection.
    pub risk: &'static str,
    /// The settings that would protect it.
    pub missing: String,
}

const REMOTE_ACCESS: &str = "is reachable from other hosts";
const AUTH_BYPASS: &str = "lets any process on this host join the cluster, regardless of auth_file";

impl Config {
    /// Returns the unprotected listeners if `insecure` allows them, and otherwise fails, naming all missing
    /// settings. `peer_listener` is `None` if `peer_addr` names another machine.
    pub fn check_listeners(
        &self,
        peer_listener: Option<SocketAddr>,
    ) -> anyhow::Result<Vec<UnprotectedListener>> {
        let listeners = [self.unprotected_client_listener(), self.unprotected_peer_listener(peer_listener)];
        let unprotected: Vec<UnprotectedListener> = listeners.into_iter().flatten().collect();
        if self.insecure || unprotected.is_empty() {
            return Ok(unprotected);
        }
        let problems = unprotected.iter().map(|UnprotectedListener { setting, addr, risk, missing }| {
            format!("{setting}: {addr} {risk}; set {missing}")
        });
        anyhow::bail!(
            "{} (see docs/operate/security.md), or set insecure (RS_REGISTRY_INSECURE=true) to allow unprotected reads \
             and writes",
            problems.collect::<Vec<_>>().join("; ")
        )
    }

    fn unprotected_client_listener(&self) -> Option<UnprotectedListener> {
        let missing = missing(&[
            ("tls_cert_file and tls_key_file", self.client_tls().is_some()),
            ("auth_file", self.auth_file.is_some()),
        ]);
        if missing.is_empty() || self.http_addr.ip().is_loopback() {
            return None;
        }
        let addr = self.http_addr.to_string();
        Some(UnprotectedListener { setting: "http_addr", addr, risk: REMOTE_ACCESS, missing })
    }

    fn unprotected_peer_listener(&self, listener: Option<SocketAddr>) -> Option<UnprotectedListener> {
        if !self.has_peer_port() || self.peer_tls().is_some() {
            return None;
        }
        let is_loopback = listener.is_some_and(|addr| addr.ip().is_loopback());
        if is_loopback && self.auth_file.is_none() {
            return None;
        }
        Some(UnprotectedListener {
            setting: "peer_addr",
            addr: listener.map_or_else(|| self.peer_addr.to_string(), |addr| addr.to_string()),
            risk: if is_loopback { AUTH_BYPASS } else { REMOTE_ACCESS },
            missing: "peer_tls_cert_file, peer_tls_key_file and peer_tls_ca_file".to_owned(),
        })
    }

    /// The files for the client port, or `None` if TLS is disabled.
    pub fn client_tls(&self) -> Option<ClientTlsFiles> {
        let (client_ca_file, peer_ca_file) = (self.tls_client_ca_file.clone(), self.peer_tls_ca_file.clone());
        Some(ClientTlsFiles {
            pair: pair_files(&self.tls_cert_file, &self.tls_key_file)?,
            client_ca_file,
            peer_ca_file,
        })
    }

    /// The certificate, key and CA for peer connections, or `None` if peer TLS is disabled.
    pub fn peer_tls(&self) -> Option<PeerTlsFiles> {
        let pair = pair_files(&self.peer_tls_cert_file, &self.peer_tls_key_file)?;
        Some(PeerTlsFiles {
            pair,
            ca_file: self.peer_tls_ca_file.clone()?,
            client_ca_file: self.tls_client_ca_file.clone(),
        })
    }

    pub(super) fn check_security(&self) -> Result<(), ConfigViolation> {
        check_all_or_none(&[("tls_cert_file", &self.tls_cert_file), ("tls_key_file", &self.tls_key_file)])?;
        if self.tls_client_ca_file.is_some() {
            check_all_or_none(&[
                ("tls_client_ca_file", &self.tls_client_ca_file),
                ("tls_cert_file", &self.tls_cert_file),
                ("auth_file", &self.auth_file),
            ])?;
        }
        check_all_or_none(&[
            ("peer_tls_cert_file", &self.peer_tls_cert_file),
            ("peer_tls_key_file", &self.peer_tls_key_file),
            ("peer_tls_ca_file", &self.peer_tls_ca_file),
        ])
    }
}

fn missing(settings: &[(&str, bool)]) -> String {
    let missing: Vec<&str> =
        settings.iter().filter(|(_, is_set)| !is_set).map(|(setting, _)| *setting).collect();
    missing.join(", and ")
}

fn check_all_or_none(settings: &[(&'static str, &Option<PathBuf>)]) -> Result<(), ConfigViolation> {
    let present = settings.iter().find(|(_, file)| file.is_some());
    let missing = settings.iter().find(|(_, file)| file.is_none());
    match (present, missing) {
        (Some((key, _)), Some((missing, _))) => Err(ConfigViolation {
            key,
            problem: format!("is set without {missing}; set all of them or none"),
        }),
        _ => Ok(()),
    }
}

fn pair_files(cert_file: &Option<PathBuf>, key_file: &Option<PathBuf>) -> Option<CertKeyFiles> {
    Some(CertKeyFiles { cert_file: cert_file.clone()?, key_file: key_file.clone()? })
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;
    use crate::config::ConfigFlags;
    use crate::config::tests::violation;

    #[test]
    fn insecure_flag_takes_an_optional_value() {
        let cluster = "--initial-cluster=1=127.0.0.1:9761";
        let required = ["serve", "--node-id=1", "--data-dir=d", "--http-addr=127.0.0.1:1", cluster];
        let insecure = |extra_args: &[&str]| {
            let line = required.iter().chain(&["--peer-addr=127.0.0.1:9761"]).chain(extra_args);
            let matches = ConfigFlags::augment_args(Command::new("serve")).try_get_matches_from(line);
            let flags = ConfigFlags::from_arg_matches(&matches.expect("valid flags")).expect("flags");
            Config::load(&flags, None, []).expect("valid config").insecure
        };
        assert!(insecure(&["--insecure"]) && insecure(&["--insecure", "true"]));
        assert!(!insecure(&["--insecure=false"]) && !insecure(&[]));
    }

    #[test]
    fn tls_files_must_be_set_together() {
        let (key, problem) = violation(|c| c.tls_cert_file = Some("cert.pem".into()));
        assert_eq!((key, problem.contains("tls_key_file")), ("tls_cert_file", true), "{problem}");
        assert_eq!(violation(|c| c.tls_key_file = Some("key.pem".into())).0, "tls_key_file");
        let (key, problem) = violation(|c| {
            c.peer_tls_cert_file = Some("cert.pem".into());
            c.peer_tls_key_file = Some("key.pem".into());
        });
        assert_eq!((key, problem.contains("peer_tls_ca_file")), ("peer_tls_cert_file", true), "{problem}");
    }
}
