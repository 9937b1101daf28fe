//! Mutual TLS between nodes. Each side only accepts certificates issued by the configured CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{ClientConfig, ServerConfig};

use super::clients::check_separate_from_peers;
use super::diagnosis::describe_certificate_error;
use super::own_certificate::{ReloadGate, ca_expiry, chain_expiry, verify_as_peer};
use super::pem::{CertKeyFiles, certificates};
use super::trust::{CaVerifier, parse_roots};
use crate::input::{FileWatcher, Watched};
use crate::metrics::{CertificateExpiry, Metrics};
use crate::tls::crypto_provider;

/// TLS configurations for inbound and outbound peer connections.
#[derive(Debug)]
pub struct PeerTlsConfigs {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    chain: Vec<CertificateDer<'static>>,
    verifier: Arc<CaVerifier>,
    expiry: Option<CertificateExpiry>,
    ca_expiry: Option<CertificateExpiry>,
}

impl PeerTlsConfigs {
    /// Whether a peer with the same CA file would accept the certificate now.
    pub fn is_usable(&self, peer_addr: &str) -> bool {
        verify_as_peer(&self.chain, &self.verifier, peer_addr).is_ok()
    }

    /// Whether each version's CA file accepts the other's certificate, as in a renewal or one step of a CA rotation.
    pub fn is_compatible_with(&self, other: &Self) -> bool {
        self.trusts(&other.chain) && other.trusts(&self.chain)
    }

    pub fn has_same_certificates(&self, other: &Self) -> bool {
        self.chain == other.chain && self.verifier.has_same_certificates(&other.verifier)
    }

    pub(super) fn trusts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else { return false };
        self.verifier.verify_server_chain(leaf, intermediates, UnixTime::now()).is_ok()
    }

    /// Call this when the version becomes active, so that rejected files do not end an expiry alert.
    pub fn record_expiries(&self, metrics: &Metrics) {
        metrics.certificates.set("peers", self.expiry.clone());
        metrics.certificates.set("peers_authority", self.ca_expiry.clone());
    }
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

/// Loads the certificate chain, key and CA. A reload fails if peers connecting to `peer_addr` would reject the
/// certificate. Run the returned watcher to reload the files when they change, with a check that calls
/// [`PeerTlsConfigs::record_expiries`].
pub fn load_peer_tls(
    files: PeerTlsFiles,
    peer_addr: String,
    metrics: Arc<Metrics>,
) -> anyhow::Result<(PeerTls, FileWatcher<PeerTlsConfigs>)> {
    let mut watched = vec![files.pair.cert_file.clone(), files.pair.key_file.clone(), files.ca_file.clone()];
    watched.extend(files.client_ca_file.clone());
    let gate = ReloadGate::new("peer_tls_cert_file", metrics.clone());
    let (tls, watcher) = FileWatcher::new("peer certificates", watched, move |contents| match contents {
        [certs, key, ca_certs, client_cas @ ..] => {
            let mut verifier = CaVerifier::parse(&files.ca_file, ca_certs)?;
            if let Some((file, pem)) = files.client_ca_file.as_deref().zip(client_cas.first()) {
                check_separate_from_peers((file, pem), (&files.ca_file, ca_certs))?;
                verifier = verifier.excluding(parse_roots(file, pem)?);
            }
            let verifier = Arc::new(verifier);
            let configs = tls_configs(&files, certs, key, &verifier)?;
            check_own_certificate(&files.pair.cert_file, certs, &verifier, &peer_addr, &gate)?;
            Ok(configs)
        }
        _ => anyhow::bail!("expected a certificate file, a key file and a CA file"),
    })?;
    tls.current().record_expiries(&metrics);
    Ok((tls, watcher))
}

fn tls_configs(
    files: &PeerTlsFiles,
    certs: &[u8],
    key: &[u8],
    verifier: &Arc<CaVerifier>,
) -> anyhow::Result<PeerTlsConfigs> {
    let provider = Arc::new(crypto_provider());
    let pair = files.pair.parse(certs, key)?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.clone())
        .with_single_cert(pair.certs.clone(), pair.key.clone_key())
        .map_err(|error| files.pair.mismatch(&error))?;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_auth_cert(pair.certs.clone(), pair.key)
        .map_err(|error| files.pair.mismatch(&error))?;
    server.alpn_protocols = vec![b"h2".to_vec()];
    client.alpn_protocols = vec![b"h2".to_vec()];
    let ca_expires_at = ca_expiry(verifier.listed(), &pair.certs);
    let ca_file = files.ca_file.display().to_string();
    Ok(PeerTlsConfigs {
        server: Arc::new(server),
        client: Arc::new(client),
        verifier: verifier.clone(),
        expiry: files.pair.expiry(chain_expiry(&pair.certs)),
        ca_expiry: ca_expires_at.map(|expires_at| CertificateExpiry { expires_at, file: ca_file }),
        chain: pair.certs,
    })
}

fn check_own_certificate(
    file: &Path,
    certs: &[u8],
    verifier: &CaVerifier,
    peer_addr: &str,
    gate: &ReloadGate,
) -> anyhow::Result<()> {
    let Err(reason) = verify_as_peer(&certificates(file, certs)?, verifier, peer_addr) else {
        return gate.admit(None);
    };
    let advice = match describe_certificate_error(&reason) {
        Some(problem) => format!("it {problem}"),
        None => format!(
            "{reason}; peers connect to this node's peer_addr, {peer_addr}: issue a certificate with that host as a \
             subject alternative name, valid for serverAuth and clientAuth, and signed by a CA in every node's \
             peer_tls_ca_file"
        ),
    };
    let file = file.display();
    gate.admit(Some(format!("peers will reject this node's certificate in {file}: {advice}")))?;
    tracing::error!(target: "rs_registry::tls::peers", "peers will reject this node's certificate in {file}: {advice}");
    Ok(())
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
        let verifier = Arc::new(CaVerifier::parse(&files.ca_file, ca.as_bytes()).unwrap());
        assert!(tls_configs(&files, cert, key, &verifier).is_ok());
        let error = CaVerifier::parse(&files.ca_file, b"").unwrap_err();
        assert!(error.to_string().starts_with("ca.pem has no certificate"), "{error}");
        let other = authority.issue("node");
        let error = tls_configs(&files, cert, other.key.as_bytes(), &verifier).unwrap_err();
        assert!(error.to_string().contains("do not match"), "{error}");
    }
}
