//! Causes of a failed verification that rustls reports as something else, or only as a code.

use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

/// The DER-encoded OIDs of SHA-1 with RSA, in two variants, and with ECDSA.
const SHA1_ALGORITHMS: [&[u8]; 3] = [
    &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5],
    &[6, 5, 0x2b, 0x0e, 3, 2, 0x1d],
    &[6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1],
];

/// Each message follows "the certificate", includes the fix, and quotes nothing from the certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum CertificateDefect {
    #[error(
        "has {host} only in its CN, which is ignored; reissue it with that host as a subject alternative name"
    )]
    NameOnlyInCn { host: String },
    #[error("has a SHA-1 signature in its chain, which is insecure; reissue that certificate with SHA-256")]
    Sha1,
    #[error("is self-signed and is not in the CA file; add it there, or use a certificate from a trusted CA")]
    UnlistedSelfSigned,
    #[error(
        "was issued by a certificate that is not a CA; use an issuer with CA:true, and with keyCertSign if it has a \
         key usage"
    )]
    IssuerIsNotCa,
    #[error("is marked as a CA; reissue it with basicConstraints=CA:false")]
    MarkedAsCa,
    #[error(
        "is X.509 version 1, which is not supported; reissue it with an extension such as subjectAltName, for \
         example with openssl x509 -req -extfile"
    )]
    Version1,
}

impl CertificateDefect {
    pub(super) fn of(error: &Error) -> Option<Self> {
        let Error::InvalidCertificate(cause) = error else { return None };
        match cause {
            CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => {
                is_sha1(signature_algorithm_id).then_some(Self::Sha1)
            }
            CertificateError::Other(OtherError(other)) => match other.downcast_ref() {
                Some(webpki::Error::CaUsedAsEndEntity) => Some(Self::MarkedAsCa),
                Some(webpki::Error::EndEntityUsedAsCa) => Some(Self::IssuerIsNotCa),
                Some(webpki::Error::UnsupportedCertVersion) => Some(Self::Version1),
                _ => other.downcast_ref().cloned(),
            },
            _ => None,
        }
    }
}

impl From<CertificateDefect> for Error {
    fn from(defect: CertificateDefect) -> Self {
        CertificateError::Other(OtherError(Arc::new(defect))).into()
    }
}

/// `algorithm` is the contents of an `AlgorithmIdentifier`.
pub(super) fn is_sha1(algorithm: &[u8]) -> bool {
    SHA1_ALGORITHMS.iter().any(|oid| algorithm.starts_with(oid))
}
