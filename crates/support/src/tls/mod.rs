//! TLS with hot-reloaded certificate and key files.
//!
//! A reload affects only new connections. If the new files are invalid, the previous certificates stay in
//! use.

mod client_port;
mod expiry;
mod outdated_certificate;
mod own_certificate;
mod peers;
mod pem;
mod plain_or_tls;
mod refused_certificate;

pub use client_port::{ClientTls, load_client_tls};
pub use expiry::{ended_certificates, warn_before_expiry};
pub use outdated_certificate::outdated_certificate;
pub use peers::{PeerFiles, PeerTls, PeerTlsConfigs, load_peer_tls, parse_roots};
pub use pem::PairFiles;
pub use plain_or_tls::{FirstBytes, is_tls, is_without_tls, tls_error};
pub use refused_certificate::{RemoteSide, log_if_certificate_refused};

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
    Passphrase { file: String },
    #[error(
        "{cert_file} has the certificate for {key_file} at position {place}; put it first, with each \
         certificate followed by its issuer"
    )]
    Order { cert_file: String, key_file: String, place: usize },
    #[error("{cert_file} and {key_file} do not match: {reason}")]
    Pair { cert_file: String, key_file: String, reason: String },
}
