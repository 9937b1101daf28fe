//! Client certificates on the client port.
//!
//! The handshake only proves that the client holds the certificate's key. The chain is verified when a request relies
//! on it, so that a changed CA applies to open connections, a bad certificate does not lock out a password user, and
//! the client can be told why it was rejected.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::bail;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::defect::CertificateDefect;
use super::fields::CertificateFields;
use super::own_certificate::{chain_expiry, describe_expired};
use super::pem::certificates;
use super::trust::{CaVerifier, parse_roots};
use crate::input::printable;
use crate::logging::DistinctLogThrottle;
use crate::runtime::lock;

const CA_WARNING_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_LOGGED_NAME_CHARS: usize = 256;
const TRUSTED_CA_PROBLEM: &str = "has the key of a CA in tls_client_ca_file, so its owner can issue any identity; \
    reissue it with basicConstraints=CA:false, and remove the CA certificate from that file";

static CA_WARNING_THROTTLE: Mutex<DistinctLogThrottle> =
    Mutex::new(DistinctLogThrottle::new(CA_WARNING_INTERVAL));

/// The CAs of `tls_client_ca_file`.
#[derive(Debug)]
pub struct ClientCa(CaVerifier);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedCertificate {
    /// The URI and DNS SANs, the latter in lowercase; or the CNs of a certificate without either.
    pub names: Vec<String>,
    /// Seconds since the Unix epoch.
    pub expires_at: Option<u64>,
}

impl ClientCa {
    pub(super) fn parse(file: &Path, contents: &[u8]) -> anyhow::Result<Self> {
        CaVerifier::parse(file, contents).map(Self)
    }

    /// Logs a warning if the client holds the key of a trusted CA, even if its requests use a password instead. Call it after
    /// the handshake has proven that.
    pub fn warn_if_ca(&self, leaf: &CertificateDer<'_>, from: SocketAddr) {
        if !self.0.has_ca_key(leaf) {
            return;
        }
        let names = CertificateFields::parse(leaf).and_then(|fields| fields.names()).unwrap_or_default();
        let names: String = printable(&names.join(", ")).chars().take(MAX_LOGGED_NAME_CHARS).collect();
        if let Some(suppressed) = lock(&CA_WARNING_THROTTLE).try_acquire(&names) {
            tracing::warn!(
                target: "rs_registry::tls::clients",
                %from, names, suppressed,
                "client certificate is a trusted CA, so its owner can issue any identity; reissue it with \
                 basicConstraints=CA:false, and replace it in tls_client_ca_file"
            );
        }
    }

    /// The error completes the sentence "the client certificate …".
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<VerifiedCertificate, String> {
        let (leaf, intermediates) = chain.split_first().ok_or("is missing")?;
        // A listed CA looks the same whether it belongs to the operator or to a client. Only its use as a client's own
        // certificate shows the difference.
        if self.0.has_ca_key(leaf) {
            return Err(TRUSTED_CA_PROBLEM.to_owned());
        }
        let now = UnixTime::now();
        self.0.verify_client_cert(leaf, intermediates, now).map_err(describe)?;
        let names = CertificateFields::parse(leaf).and_then(|fields| fields.names());
        let names = names.map_err(|_| "has names that cannot be parsed")?;
        // A certificate that has expired is not part of the verified path, so the client sent it needlessly.
        let expiries = chain.chunks(1).filter_map(chain_expiry);
        Ok(VerifiedCertificate { names, expires_at: expiries.filter(|secs| *secs >= now.as_secs()).min() })
    }
}

fn describe(error: Error) -> String {
    use CertificateError as Problem;
    if let Some(defect) = CertificateDefect::of(&error) {
        return defect.to_string();
    }
    match error {
        Error::InvalidCertificate(Problem::ExpiredContext { not_after, .. }) => {
            describe_expired(Duration::from_secs(not_after.as_secs())) + "; renew it"
        }
        Error::InvalidCertificate(Problem::NotValidYetContext { .. }) => {
            "is not valid yet; check the clocks".to_owned()
        }
        Error::InvalidCertificate(Problem::UnknownIssuer | Problem::BadSignature) => {
            "is not from a CA in tls_client_ca_file; add its CA, or send its intermediates".to_owned()
        }
        Error::InvalidCertificate(Problem::InvalidPurpose | Problem::InvalidPurposeContext { .. }) => {
            "does not allow client authentication; issue it with the clientAuth key usage".to_owned()
        }
        other => format!("is invalid: {other}"),
    }
}

/// Requests a certificate, and accepts any or none. See the module's description.
impl ClientCertVerifier for ClientCa {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Fails if the peer port would accept the certificates of a client CA: that is a peer CA, or was issued by one.
pub(super) fn check_separate_from_peers(
    clients: (&Path, &[u8]),
    peers: (&Path, &[u8]),
) -> anyhow::Result<()> {
    let peer_roots = parse_roots(peers.0, peers.1)?;
    let verifier = ClientCa::parse(peers.0, peers.1)?;
    let client_roots = parse_roots(clients.0, clients.1)?;
    let has_same_key = client_roots.roots.iter().any(|client| {
        peer_roots.roots.iter().any(|peer| peer.subject_public_key_info == client.subject_public_key_info)
    });
    // Names suffice for a CA that is not self-signed. A self-signed one may merely have the same name.
    let is_issued_by_peers = |ca: &CertificateDer<'_>| {
        CertificateFields::parse(ca).is_ok_and(|fields| {
            let issuer = fields.issuer().as_raw();
            !fields.is_self_issued()
                && verifier.root_hint_subjects().iter().any(|peer| peer.as_ref() == issuer)
        })
    };
    if has_same_key || certificates(clients.0, clients.1)?.iter().any(is_issued_by_peers) {
        bail!(
            "tls_client_ca_file {} has a CA that peer_tls_ca_file {} also trusts, so every client certificate would \
             grant full access through the peer port; use a dedicated CA for peers",
            clients.0.display(),
            peers.0.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::TestCa;

    use super::*;

    #[test]
    fn a_client_ca_must_not_be_trusted_by_peers() {
        let (peers, other) = (TestCa::new(), TestCa::new());
        let check = |clients: String| {
            check_separate_from_peers(
                (Path::new("c"), clients.as_bytes()),
                (Path::new("p"), peers.pem().as_bytes()),
            )
        };
        assert!(check(other.pem()).is_ok());
        assert!(check(other.pem() + &peers.pem()).is_err());
        assert!(check(peers.intermediate().pem()).is_err());
    }
}
