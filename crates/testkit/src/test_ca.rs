//! A test CA, certificate files for nodes, and TLS configuration for test clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    SanType,
};
use rustls::client::WantsClientCert;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

/// Validity period for certificates whose expiry is irrelevant to the test.
const DEFAULT_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

pub struct IssuedCert {
    pub cert: String,
    pub key: String,
}

impl IssuedCert {
    /// Builds a client configuration that presents this certificate and trusts `server_ca`.
    pub fn client_config(&self, server_ca: &TestCa) -> Arc<ClientConfig> {
        let chain =
            CertificateDer::pem_slice_iter(self.cert.as_bytes()).map(|it| it.expect("parse certificate"));
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).expect("parse key");
        let config = client_config_builder(&server_ca.pem()).with_client_auth_cert(chain.collect(), key);
        Arc::new(config.expect("key matches certificate"))
    }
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

    /// Creates a CA that this one has issued.
    pub fn intermediate(&self) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "intermediate test CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("generate key");
        Self(CertifiedIssuer::signed_by(params, key, &self.0).expect("sign CA"))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn issue(&self, name: &str) -> IssuedCert {
        self.issue_until(name, SystemTime::now() + DEFAULT_VALIDITY)
    }

    /// Issues a certificate that expires at `not_after`.
    pub fn issue_until(&self, name: &str, not_after: SystemTime) -> IssuedCert {
        self.issue_with(CertificateParams::new([name.to_owned()]).expect("valid subject name"), not_after)
    }

    /// Issues a certificate that lacks the `clientAuth` key usage.
    pub fn issue_server_only(&self, name: &str) -> IssuedCert {
        let mut params = CertificateParams::new([name.to_owned()]).expect("valid subject name");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.issue_with(params, SystemTime::now() + DEFAULT_VALIDITY)
    }

    /// Issues a client certificate with a CN, and with URI or DNS SANs.
    pub fn issue_client(
        &self,
        common_name: &str,
        names: &[&str],
        not_after: Option<SystemTime>,
    ) -> IssuedCert {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, common_name);
        let name = |name: &&str| {
            let text = (*name).try_into().expect("an ASCII name");
            if name.contains("://") { SanType::URI(text) } else { SanType::DnsName(text) }
        };
        params.subject_alt_names = names.iter().map(name).collect();
        self.issue_with(params, not_after.unwrap_or(SystemTime::now() + DEFAULT_VALIDITY))
    }

    fn issue_with(&self, mut params: CertificateParams, not_after: SystemTime) -> IssuedCert {
        let key = KeyPair::generate().expect("generate key");
        params.not_after = not_after.into();
        let cert = params.signed_by(&key, &self.0).expect("sign certificate");
        IssuedCert { cert: cert.pem(), key: key.serialize_pem() }
    }
}

/// The host that all nodes listen on.
pub const HOST: &str = "127.0.0.1";

/// A certificate and its key on disk.
pub struct CertFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl CertFiles {
    /// Issues a certificate for [`HOST`] and writes it to `dir`.
    pub fn issue(ca: &TestCa, dir: &Path, name: &str) -> Self {
        let files =
            Self { cert: dir.join(format!("{name}-cert.pem")), key: dir.join(format!("{name}-key.pem")) };
        files.reissue(ca);
        files
    }

    /// Replaces the files with a newly issued certificate and key.
    pub fn reissue(&self, ca: &TestCa) {
        let issue = ca.issue(HOST);
        fs::write(&self.cert, issue.cert).expect("write certificate");
        fs::write(&self.key, issue.key).expect("write key");
    }

    /// Returns the server flags that point to these files.
    pub fn flags(&self, cert_flag: &str, key_flag: &str) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        vec![cert_flag.to_owned(), path(&self.cert), key_flag.to_owned(), path(&self.key)]
    }

    /// Builds a client configuration that presents this certificate and trusts `ca`.
    pub fn mtls_client_config(&self, ca: &TestCa) -> Arc<ClientConfig> {
        let read = |file| fs::read_to_string(file).expect("read certificate or key");
        IssuedCert { cert: read(&self.cert), key: read(&self.key) }.client_config(ca)
    }
}

/// Builds a client configuration that trusts `ca` and presents no certificate.
pub fn tls_client_config(ca: &TestCa) -> Arc<ClientConfig> {
    Arc::new(client_config_builder(&ca.pem()).with_no_client_auth())
}

/// Builds a client configuration that trusts every certificate in `ca_file`.
pub fn tls_client_config_from(ca_file: &Path) -> Arc<ClientConfig> {
    let pem = fs::read_to_string(ca_file).expect("read CA file");
    Arc::new(client_config_builder(&pem).with_no_client_auth())
}

fn client_config_builder(ca_pem: &str) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let mut roots = RootCertStore::empty();
    for cert in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        roots.add(cert.expect("parse CA certificate")).expect("add CA certificate");
    }
    ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("supported TLS versions")
        .with_root_certificates(roots)
}
