//! TLS and audit settings.

use std::path::PathBuf;

use clap::ValueEnum;
use rs_registry_support::tls::{CertKeyFiles, PeerTlsFiles};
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

impl Config {
    /// The certificate and key for the client port, or `None` if TLS is disabled.
    pub fn client_tls(&self) -> Option<CertKeyFiles> {
        pair_files(&self.tls_cert_file, &self.tls_key_file)
    }

    /// The certificate, key and CA for peer connections, or `None` if peer TLS is disabled.
    pub fn peer_tls(&self) -> Option<PeerTlsFiles> {
        let pair = pair_files(&self.peer_tls_cert_file, &self.peer_tls_key_file)?;
        Some(PeerTlsFiles { pair, ca_file: self.peer_tls_ca_file.clone()? })
    }

    pub(super) fn check_security(&self) -> Result<(), ConfigViolation> {
        check_all_or_none(&[("tls_cert_file", &self.tls_cert_file), ("tls_key_file", &self.tls_key_file)])?;
        check_all_or_none(&[
            ("peer_tls_cert_file", &self.peer_tls_cert_file),
            ("peer_tls_key_file", &self.peer_tls_key_file),
            ("peer_tls_ca_file", &self.peer_tls_ca_file),
        ])
    }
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
