//! Mutual TLS between nodes. Each side only accepts certificates issued by the configured CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::clients::check_separate_from_peers;
use super::diagnosis::describe_validity_error;
use super::own_certificate::{ca_expiry, chain_expiry, verify_as_peer};
use super::pem::{CertKeyFiles, certificates};
use crate::input::{FileWatcher, Watched};
use crate::metrics::{CertificateExpiry, Metrics};

/// TLS configurations for inbound and outbound peer connections.
#[derive(Debug)]
pub struct PeerTlsConfigs {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
}

pub type PeerTls = Watched<PeerTlsConfigs>;

/// Paths to the node's certificate and key, and to the trusted CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTlsFiles {
    pub pair: CertKeyFiles,
    pub ca_file: PathBuf,
    /// `ca_file` must trust none of these CAs.
    pub client_ca_file: Option<PathBuf>,
}

/// Loads the certificate chain, key and CA. Logs an error if peers connecting to `peer_addr` would reject the
/// certificate. Run the returned watcher to reload the files when they change.
pub fn load_peer_tls(
    files: PeerTlsFiles,
    peer_addr: String,
    metrics: Arc<Metrics>,
) -> anyhow::Result<(PeerTls, FileWatcher<PeerTlsConfigs>)> {
    let mut watched = vec![files.pair.cert_file.clone(), files.pair.key_file.clone(), files.ca_file.clone()];
    watched.extend(files.client_ca_file.clone());
    FileWatcher::new("peer certificates", watched, move |contents| match contents {
        [certs, key, ca_certs, client_cas @ ..] => {
            if let Some((file, pem)) = files.client_ca_file.as_deref().zip(client_cas.first()) {
                check_separate_from_peers((file, pem), (&files.ca_file, ca_certs))?;
            }
            let configs = tls_configs(&files, certs, key, ca_certs)?;
            check_own_certificate(&files, certs, ca_certs, &peer_addr, &metrics)?;
            Ok(configs)
        }
        _ => anyhow::bail!("expected a certificate file, a key file and a CA file"),
    })
}

fn tls_configs(
    files: &PeerTlsFiles,
    certs: &[u8],
    key: &[u8],
    ca_certs: &[u8],
) -> anyhow::Result<PeerTlsConfigs> {
    let provider = Arc::new(ring::default_provider());
    let roots = Arc::new(parse_roots(&files.ca_file, ca_certs)?);
    let pair = files.pair.parse(certs, key)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(pair.certs.clone(), pair.key.clone_key())
        .map_err(|error| files.pair.mismatch(&error))?;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(pair.certs, pair.key)
        .map_err(|error| files.pair.mismatch(&error))?;
    server.alpn_protocols = vec![b"h2".to_vec()];
    client.alpn_protocols = vec![b"h2".to_vec()];
    Ok(PeerTlsConfigs { server: Arc::new(server), client: Arc::new(client) })
}

/// Records expiry times, and logs an error if peers would reject this node's certificate.
fn check_own_certificate(
    files: &PeerTlsFiles,
    certs: &[u8],
    ca_certs: &[u8],
    peer_addr: &str,
    metrics: &Metrics,
) -> anyhow::Result<()> {
    let certs = certificates(&files.pair.cert_file, certs)?;
    let roots = Arc::new(parse_roots(&files.ca_file, ca_certs)?);
    let ca_certs = certificates(&files.ca_file, ca_certs)?;
    metrics.certificates.set("peers", files.pair.expiry(chain_expiry(&certs)));
    let authority = ca_expiry(&ca_certs, &certs);
    let ca_file = files.ca_file.display().to_string();
    metrics
        .certificates
        .set("peers_authority", authority.map(|expires_at| CertificateExpiry { expires_at, file: ca_file }));

    let provider = Arc::new(ring::default_provider());
    let client_verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider).build()?;
    if let Err(reason) = verify_as_peer(&certs, &roots, &*client_verifier, peer_addr) {
        let advice = match describe_validity_error(&reason) {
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
pub fn parse_roots(ca_file: &Path, ca_certs: &[u8]) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(ca_file, ca_certs)? {
        let added = roots.add(authority);
        added.with_context(|| format!("{} contains an invalid CA certificate", ca_file.display()))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::TestCa;

    use super::*;

    #[test]
    fn requires_ca_and_matching_key() {
        let authority = TestCa::new();
        let issued = authority.issue("node");
        let pair = CertKeyFiles { cert_file: "cert.pem".into(), key_file: "key.pem".into() };
        let files = PeerTlsFiles { pair, ca_file: "ca.pem".into(), client_ca_file: None };
        let (cert, key, ca) = (issued.cert.as_bytes(), issued.key.as_bytes(), authority.pem());
        assert!(tls_configs(&files, cert, key, ca.as_bytes()).is_ok());
        let error = tls_configs(&files, cert, key, b"").unwrap_err();
        assert!(error.to_string().starts_with("ca.pem has no certificate"), "{error}");
        let other = authority.issue("node");
        let error = tls_configs(&files, cert, other.key.as_bytes(), ca.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("do not match"), "{error}");
    }
}
