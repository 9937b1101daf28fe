//! A test CA, certificate files for nodes, and TLS configuration for test clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SigningKey,
};
use rustls::client::WantsClientCert;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

/// Validity period for certificates whose expiry is irrelevant to the test.
const DEFAULT_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// The `basicConstraints` of a self-signed certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CaMarking {
    True,
    TrueWithoutKeyCertSign,
    False,
    Absent,
}

impl CaMarking {
    pub const ALL: [Self; 4] = [Self::True, Self::TrueWithoutKeyCertSign, Self::False, Self::Absent];
}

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
        let key = ring::sign::any_supported_type(&key).expect("supported key");
        // Unlike `with_client_auth_cert`, this also presents a certificate that rustls cannot parse.
        let resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.collect(), key)));
        Arc::new(client_config_builder(&server_ca.pem()).with_client_cert_resolver(resolver))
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
        let key = generate_key();
        Self(CertifiedIssuer::self_signed(params, key).expect("self-sign CA"))
    }

    /// Creates a self-signed certificate for `name`. It signs others, whether or not `marking` allows that.
    pub fn self_signed(name: &str, marking: CaMarking) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).expect("valid subject name");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = match marking {
            CaMarking::True | CaMarking::TrueWithoutKeyCertSign => IsCa::Ca(BasicConstraints::Unconstrained),
            CaMarking::False => IsCa::ExplicitNoCa,
            CaMarking::Absent => IsCa::NoCa,
        };
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if marking != CaMarking::TrueWithoutKeyCertSign {
            params.key_usages.push(KeyUsagePurpose::KeyCertSign);
        }
        let key = generate_key();
        Self(CertifiedIssuer::self_signed(params, key).expect("self-sign certificate"))
    }

    pub fn own_cert(&self) -> IssuedCert {
        IssuedCert { cert: self.pem(), key: self.0.key().serialize_pem() }
    }

    /// Removes the version and the extensions from a certificate of this CA.
    pub fn reissue_as_version_1(&self, pem: &str) -> String {
        let fields = signed_fields(pem);
        self.sign_fields(&fields[1..7], &fields[2])
    }

    /// Only relabels the signature, because ring can neither create nor verify such a one.
    pub fn reissue_as_sha1(&self, pem: &str) -> String {
        const ECDSA_WITH_SHA1: [u8; 11] = [0x30, 9, 6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1];
        let mut fields = signed_fields(pem);
        fields[2] = ECDSA_WITH_SHA1.to_vec();
        self.sign_fields(&fields, &ECDSA_WITH_SHA1)
    }

    fn sign_fields(&self, fields: &[Vec<u8>], algorithm: &[u8]) -> String {
        let body = der_sequence(fields);
        let signature = self.0.key().sign(&body).expect("sign certificate");
        let signature =
            yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
        let encoded = BASE64_STANDARD.encode(der_sequence(&[body, algorithm.to_vec(), signature]));
        format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n")
    }

    /// Creates a CA that this one has issued.
    pub fn intermediate(&self) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "intermediate test CA");
        params.use_authority_key_identifier_extension = true;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = generate_key();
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
        let key = generate_key();
        params.not_after = not_after.into();
        params.use_authority_key_identifier_extension = true;
        let cert = params.signed_by(&key, &self.0).expect("sign certificate");
        IssuedCert { cert: cert.pem(), key: key.serialize_pem() }
    }
}

/// The fields of `TBSCertificate` in RFC 5280, section 4.1.
fn signed_fields(pem: &str) -> Vec<Vec<u8>> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).expect("parse certificate");
    der_elements(&der_elements(&certificate)[0])
}

fn der_elements(sequence: &[u8]) -> Vec<Vec<u8>> {
    let elements =
        yasna::parse_der(sequence, |reader| reader.collect_sequence_of(|element| element.read_der()));
    elements.expect("a DER sequence")
}

fn der_sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|sequence| {
            for element in elements {
                sequence.next().write_der(element);
            }
        });
    })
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

#[expect(deprecated, reason = "the same provider as the server")]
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

/// The same kind of key as `init` creates.
fn generate_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("generate key")
}
