//! TLS with hot-reloaded certificate and key files.
//!
//! A reload affects only new connections, except that the client CA is checked with each request. If the new files are
//! invalid, the previous certificates stay in use.

mod clients;
mod defect;
mod diagnosis;
mod fields;
pub mod issuing;
mod own_certificate;
mod peers;
mod pem;
mod replacement;
mod trust;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use clients::{ClientCa, VerifiedCertificate};
pub use diagnosis::{
    RemoteSide, describe_certificate_error, describe_handshake_error, is_plaintext_peer, is_tls,
    log_if_certificate_rejected, log_if_client_certificate_unusable, sniff, tls_error,
};
use own_certificate::{ReloadGate, chain_expiry, verify_as_server};
pub use own_certificate::{expired_certificates, warn_before_expiry};
pub use peers::{PeerTls, PeerTlsConfigs, PeerTlsFiles, load_peer_tls};
pub use pem::CertKeyFiles;
use pem::certificates;
pub use replacement::ReplacementMonitor;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
pub(crate) use trust::CaVerifier;

use crate::input::{FileWatcher, Watched};
use crate::metrics::Metrics;

/// Why a certificate or key failed to load. Each message is a single line that includes the fix.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{file} has no certificate in PEM format: {reason}")]
    NoCertificate { file: String, reason: String },
    #[error("{file} has no private key in PEM format: {reason}")]
    NoKey { file: String, reason: String },
    #[error(
        "{file} has a private key with a passphrase, which is not supported; decrypt it with: \
         openssl pkey -in {file} -out NEW.key"
    )]
    EncryptedKey { file: String },
    #[error(
        "{cert_file} has the certificate for {key_file} at position {position}; put it first, with each \
         certificate followed by its issuer"
    )]
    ChainOrder { cert_file: String, key_file: String, position: usize },
    #[error(
        "{file} has an X.509 version 1 certificate, which is not supported; issue it with an extension such as \
         subjectAltName, for example with openssl x509 -req -extfile"
    )]
    Version1 { file: String },
    #[error("{cert_file} and {key_file} do not match: {reason}")]
    KeyMismatch { cert_file: String, key_file: String, reason: String },
}

/// The client port's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientTlsFiles {
    pub pair: CertKeyFiles,
    pub client_ca_file: Option<PathBuf>,
    /// Must trust none of the client CAs.
    pub peer_ca_file: Option<PathBuf>,
}

#[derive(Debug)]
pub struct ClientTlsConfigs {
    pub server: Arc<ServerConfig>,
    /// `None` if the node requests no client certificates.
    pub client_ca: Option<Arc<ClientCa>>,
    chain: Vec<CertificateDer<'static>>,
    cert_file: PathBuf,
}

/// The hot-reloadable TLS configuration for client connections.
pub type ClientTls = Watched<ClientTlsConfigs>;

/// Loads the certificate chain, key and client CA. Run the returned watcher to reload them when they change.
pub fn load_client_tls(
    ClientTlsFiles { pair, client_ca_file, peer_ca_file }: ClientTlsFiles,
    metrics: Arc<Metrics>,
) -> anyhow::Result<(ClientTls, FileWatcher<ClientTlsConfigs>)> {
    let ca_files: Vec<PathBuf> = [client_ca_file, peer_ca_file].into_iter().map_while(|file| file).collect();
    let watched = [&[pair.cert_file.clone(), pair.key_file.clone()], &ca_files[..]].concat();
    let gate = ReloadGate::new("tls_cert_file", metrics.clone());
    FileWatcher::new("client port certificates", watched, move |contents| {
        let [certs, key, cas @ ..] = contents else {
            anyhow::bail!("expected a certificate file and a key file")
        };
        let cas: Vec<(&Path, &[u8])> =
            ca_files.iter().zip(cas).map(|(file, pem)| (&**file, &**pem)).collect();
        if let [clients, peers] = cas[..] {
            clients::check_separate_from_peers(clients, peers)?;
        }
        let client_ca =
            cas.first().map(|(file, pem)| ClientCa::parse(file, pem).map(Arc::new)).transpose()?;
        let server = Arc::new(server_config(&pair, certs, key, client_ca.clone())?);
        let certs = certificates(&pair.cert_file, certs)?;
        let problem = verify_as_server(&certs).err().map(|error| {
            let problem = describe_certificate_error(&error)
                .unwrap_or_else(|| "is not valid for serverAuth: replace it".to_owned());
            format!(
                "clients will reject this node's certificate in {}: it {problem}",
                pair.cert_file.display()
            )
        });
        gate.admit(problem)?;
        let expires_at = chain_expiry(&certs);
        metrics.certificates.set("clients", pair.expiry(expires_at));
        Ok(ClientTlsConfigs { server, client_ca, chain: certs, cert_file: pair.cert_file.clone() })
    })
}

fn server_config(
    files: &CertKeyFiles,
    certs: &[u8],
    key: &[u8],
    client_ca: Option<Arc<ClientCa>>,
) -> anyhow::Result<ServerConfig> {
    let pair = files.parse(certs, key)?;
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()?;
    let has_client_ca = client_ca.is_some();
    let builder = match client_ca {
        Some(client_ca) => builder.with_client_cert_verifier(client_ca),
        None => builder.with_no_client_auth(),
    };
    let mut config =
        builder.with_single_cert(pair.certs, pair.key).map_err(|error| files.mismatch(&error))?;
    if has_client_ca {
        // A resumed session keeps its old certificate, even after the client has renewed it.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    // ALPN follows server preference, so only HTTP/2-only clients, such as gRPC, negotiate HTTP/2.
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Ok(config)
}

/// The cryptography of every TLS connection.
#[expect(deprecated, reason = "the post-quantum provider needs aws-lc, which the static build does not have")]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::TestCa;

    use super::*;

    fn test_files() -> CertKeyFiles {
        CertKeyFiles { cert_file: "cert.pem".into(), key_file: "key.pem".into() }
    }

    #[test]
    fn rejects_mismatched_certificate_and_key() {
        let authority = TestCa::new();
        let (one, other) = (authority.issue("localhost"), authority.issue("localhost"));
        let files = test_files();
        assert!(server_config(&files, one.cert.as_bytes(), one.key.as_bytes(), None).is_ok());
        let error = server_config(&files, one.cert.as_bytes(), other.key.as_bytes(), None).unwrap_err();
        assert!(error.to_string().starts_with("cert.pem and key.pem do not match"), "{error}");
    }

    #[test]
    fn error_names_missing_certificate_or_key() {
        let issued = TestCa::new().issue("localhost");
        let files = test_files();
        let error = server_config(&files, b"", issued.key.as_bytes(), None).unwrap_err();
        assert!(error.to_string().starts_with("cert.pem has no certificate"), "{error}");
        let error = server_config(&files, issued.cert.as_bytes(), b"", None).unwrap_err();
        assert!(error.to_string().starts_with("key.pem has no private key"), "{error}");
    }
}
