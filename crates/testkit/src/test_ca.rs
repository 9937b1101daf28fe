//! Generates certificates for unit and integration tests.

use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// Validity period for certificates whose expiry is irrelevant to the test.
const DEFAULT_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

pub struct IssuedCert {
    pub cert: String,
    pub key: String,
}

impl Default for TestCa {
    fn default() -> Self {
        Self::new()
    }
}

impl TestCa {
    pub fn new() -> Self {
        Self::expiring_at(SystemTime::now() + DEFAULT_VALIDITY)
    }

    /// Creates a CA that expires at `not_after`.
    pub fn expiring_at(not_after: SystemTime) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = not_after.into();
        // OpenSSL treats a certificate as self-signed if its subject equals its issuer's.
        params.distinguished_name.push(DnType::CommonName, "test CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("generate key");
        Self(CertifiedIssuer::self_signed(params, key).expect("self-sign CA"))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn issue(&self, name: &str) -> IssuedCert {
        self.issue_until(name, SystemTime::now() + DEFAULT_VALIDITY)
    }

    /// Issues a certificate that expires at `not_after`.
    pub fn issue_until(&self, name: &str, not_after: SystemTime) -> IssuedCert {
        let key = KeyPair::generate().expect("generate key");
        let mut params = CertificateParams::new([name.to_owned()]).expect("valid subject name");
        params.not_after = not_after.into();
        let cert = params.signed_by(&key, &self.0).expect("sign certificate");
        IssuedCert { cert: cert.pem(), key: key.serialize_pem() }
    }
}
