//! Mutual TLS between nodes. Each side only accepts certificates issued by the configured CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::outdated_certificate::outdated_certificate;
use super::own_certificate::{authority_expiry, chain_expiry, check_as_peers};
use super::pem::{PairFiles, certificates};
use crate::input::{Watched, Watcher};
use crate::metrics::{CertificateExpiry, Metrics};

/// TLS configurations for inbound and outbound peer connections.
#[derive(Debug)]
pub struct PeerTlsConfigs {
    pub accepting: Arc<ServerConfig>,
    pub connecting: Arc<ClientConfig>,
}

pub type PeerTls = Watched<PeerTlsConfigs>;

/// Paths to the node's certificate and key, and to the trusted CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerFiles {
    pub pair: PairFiles,
    pub ca_file: PathBuf,
}

/// Loads the certificate chain, key and CA. Logs an error if peers connecting to `peer_addr` would reject the
/// certificate. Run the returned watcher to reload the files when they change.
pub fn load_peer_tls(
    files: PeerFiles,
    peer_addr: String,
    metrics: Arc<Metrics>,
) -> anyhow::Result<(PeerTls, Watcher<PeerTlsConfigs>)> {
    let watched = vec![files.pair.cert_file.clone(), files.pair.key_file.clone(), files.ca_file.clone()];
    Watcher::new("peer certificates", watched, move |contents| match contents {
        [certs, key, authorities] => {
            let configs = tls_configs(&files, certs, key, authorities)?;
            check_own_certificate(&files, certs, authorities, &peer_addr, &metrics)?;
            Ok(configs)
        }
        _ => anyhow::bail!("expected a certificate file, a key file and a CA file"),
    })
}

fn tls_configs(
    files: &PeerFiles,
    certs: &[u8],
    key: &[u8],
    authorities: &[u8],
) -> anyhow::Result<PeerTlsConfigs> {
    let provider = Arc::new(ring::default_provider());
    let roots = Arc::new(parse_roots(&files.ca_file, authorities)?);
    let pair = files.pair.pair(certs, key)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
    let mut accepting = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(pair.certs.clone(), pair.key.clone_key())
        .map_err(|error| files.pair.mismatch(&error))?;
    let mut connecting = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(pair.certs, pair.key)
        .map_err(|error| files.pair.mismatch(&error))?;
    accepting.alpn_protocols = vec![b"h2".to_vec()];
    connecting.alpn_protocols = vec![b"h2".to_vec()];
    Ok(PeerTlsConfigs { accepting: Arc::new(accepting), connecting: Arc::new(connecting) })
}

/// Records expiry times, and logs an error if peers would reject this node's certificate.
fn check_own_certificate(
    files: &PeerFiles,
    certs: &[u8],
    authorities: &[u8],
    peer_addr: &str,
    metrics: &Metrics,
) -> anyhow::Result<()> {
    let certs = certificates(&files.pair.cert_file, certs)?;
    let roots = Arc::new(parse_roots(&files.ca_file, authorities)?);
    let authorities = certificates(&files.ca_file, authorities)?;
    metrics.certificates.set("peers", files.pair.expiry(chain_expiry(&certs)));
    let authority = authority_expiry(&authorities, &certs);
    let ca_file = files.ca_file.display().to_string();
    metrics.certificates.set("peers_authority", authority.map(|at| CertificateExpiry { at, file: ca_file }));

    let provider = Arc::new(ring::default_provider());
    let accepting = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider).build()?;
    if let Err(reason) = check_as_peers(&certs, &roots, &*accepting, peer_addr) {
        let advice = match outdated_certificate(&reason) {
            Some(problem) => format!("it {problem}"),
            None => format!(
                "{reason}; peers connect to this node's peer_addr, {peer_addr}: issue a certificate with that host as a \
                 subject alternative name, valid for serverAuth and clientAuth, and signed by a CA in every node's \
                 peer_tls_ca_file"
            ),
        };
        tracing::error!(target: "rs_registry::tls::peers",
            "peers will reject this node's certificate in {}: {advice}",
            files.pair.cert_file.display()
        );
    }
    Ok(())
}

/// Parses a CA file into a root store. Fails if it has no certificates or any of them is invalid.
pub fn parse_roots(ca_file: &Path, authorities: &[u8]) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(ca_file, authorities)? {
        let added = roots.add(authority);
        added.with_context(|| format!("{} contains an invalid CA certificate", ca_file.display()))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::Authority;

    use super::*;

    #[test]
    fn all_three_files_are_needed() {
        let authority = Authority::new();
        let issued = authority.issue("node");
        let pair = PairFiles { cert_file: "cert.pem".into(), key_file: "key.pem".into() };
        let files = PeerFiles { pair, ca_file: "ca.pem".into() };
        let (cert, key, ca) = (issued.cert.as_bytes(), issued.key.as_bytes(), authority.pem());
        assert!(tls_configs(&files, cert, key, ca.as_bytes()).is_ok());
        let error = tls_configs(&files, cert, key, b"").unwrap_err();
        assert!(error.to_string().starts_with("ca.pem has no certificate"), "{error}");
        let other = authority.issue("node");
        let error = tls_configs(&files, cert, other.key.as_bytes(), ca.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("do not match"), "{error}");
    }
}
