//! Certificate files for nodes and TLS configuration for test clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use crate::test_ca::Authority;

/// The host that all nodes listen on.
pub const HOST: &str = "127.0.0.1";

/// A certificate and its key on disk.
pub struct Files {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Files {
    /// Issues a certificate for [`HOST`] and writes it to `dir`.
    pub fn issued(authority: &Authority, dir: &Path, name: &str) -> Self {
        let files =
            Self { cert: dir.join(format!("{name}-cert.pem")), key: dir.join(format!("{name}-key.pem")) };
        files.issue_again(authority);
        files
    }

    /// Replaces the files with a newly issued certificate and key.
    pub fn issue_again(&self, authority: &Authority) {
        let issued = authority.issue(HOST);
        fs::write(&self.cert, issued.cert).expect("write certificate");
        fs::write(&self.key, issued.key).expect("write key");
    }

    /// Returns the server flags that point to these files.
    pub fn flags(&self, cert_flag: &str, key_flag: &str) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        vec![cert_flag.to_owned(), path(&self.cert), key_flag.to_owned(), path(&self.key)]
    }
}

impl Files {
    /// Builds a client configuration that presents this certificate and trusts `ca`.
    pub fn shown_to(&self, authority: &Authority) -> Arc<ClientConfig> {
        let cert = CertificateDer::from_pem_file(&self.cert).expect("read certificate");
        let key = PrivateKeyDer::from_pem_file(&self.key).expect("read key");
        let config = trusts(authority).with_client_auth_cert(vec![cert], key);
        Arc::new(config.expect("key matches certificate"))
    }
}

/// Builds a client configuration that trusts `ca` and presents no certificate.
pub fn trusting(authority: &Authority) -> Arc<ClientConfig> {
    Arc::new(trusts(authority).with_no_client_auth())
}

fn trusts(authority: &Authority) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let mut roots = RootCertStore::empty();
    let cert = CertificateDer::from_pem_slice(authority.pem().as_bytes()).expect("parse CA certificate");
    roots.add(cert).expect("add CA certificate");
    ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("supported TLS versions")
        .with_root_certificates(roots)
}
