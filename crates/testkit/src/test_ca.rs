//! Generates certificates for unit and integration tests.

use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// Validity period for certificates whose expiry is irrelevant to the test.
const LONG: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

pub struct Issued {
    pub cert: String,
    pub key: String,
}

impl Authority {
    pub fn new() -> Self {
        Self::until(SystemTime::now() + LONG)
    }

    /// Creates a CA that expires at `not_after`.
    pub fn until(end: SystemTime) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = end.into();
        // OpenSSL treats a certificate as self-signed if its subject equals its issuer's.
        params.distinguished_name.push(DnType::CommonName, "test CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("generate key");
        Self(CertifiedIssuer::self_signed(params, key).expect("self-sign CA"))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn issue(&self, name: &str) -> Issued {
        self.issue_until(name, SystemTime::now() + LONG)
    }

    /// Issues a certificate that expires at `not_after`.
    pub fn issue_until(&self, name: &str, end: SystemTime) -> Issued {
        let key = KeyPair::generate().expect("generate key");
        let mut params = CertificateParams::new([name.to_owned()]).expect("valid subject name");
        params.not_after = end.into();
        let cert = params.signed_by(&key, &self.0).expect("sign certificate");
        Issued { cert: cert.pem(), key: key.serialize_pem() }
    }
}
