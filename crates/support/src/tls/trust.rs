//! Verifies server and client certificates against a CA file. It differs from webpki in two ways:
//!
//! - A certificate that is itself in the file is accepted, even if it is marked as a CA, as `openssl req -x509` does.
//! - A path must not lead through an excluded CA. That keeps client certificates off the peer port.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use super::fields::{CLIENT_AUTH, CertificateFields, SERVER_AUTH};
use super::pem::certificates;

/// Parses a CA file into a root store. Fails if it has no certificates or any of them is invalid.
pub fn parse_roots(ca_file: &Path, ca_certs: &[u8]) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(ca_file, ca_certs)? {
        let added = roots.add(authority);
        added.with_context(|| format!("{} contains an invalid CA certificate", ca_file.display()))?;
    }
    Ok(roots)
}

#[derive(Debug)]
pub(crate) struct CaVerifier {
    listed: Vec<CertificateDer<'static>>,
    excluded: RootCertStore,
    servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl CaVerifier {
    pub(crate) fn parse(file: &Path, contents: &[u8]) -> anyhow::Result<Self> {
        let roots = Arc::new(parse_roots(file, contents)?);
        let provider = Arc::new(ring::default_provider());
        Ok(Self {
            listed: certificates(file, contents)?,
            excluded: RootCertStore::empty(),
            servers: WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?,
            clients: WebPkiClientVerifier::builder_with_provider(roots, provider).build()?,
        })
    }

    pub(super) fn excluding(self, excluded: RootCertStore) -> Self {
        Self { excluded, ..self }
    }

    /// Compares keys, because a CA can have several certificates.
    fn allowed<'c>(&self, intermediates: &[CertificateDer<'c>]) -> Vec<CertificateDer<'c>> {
        let is_allowed = |certificate: &&CertificateDer<'c>| {
            webpki::anchor_from_trusted_cert(certificate).is_ok_and(|ca| {
                self.excluded
                    .roots
                    .iter()
                    .all(|excluded| excluded.subject_public_key_info != ca.subject_public_key_info)
            })
        };
        intermediates.iter().filter(is_allowed).cloned().collect()
    }

    fn is_listed(&self, leaf: &CertificateDer<'_>) -> bool {
        self.listed.iter().any(|listed| listed == leaf)
    }
}

/// webpki reports this after it has checked the validity period, and before the key usage.
fn is_ca_as_leaf(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

fn is_name_mismatch(error: &Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}

fn check_purpose(leaf: &CertificateDer<'_>, purpose: &[u64]) -> Result<(), Error> {
    match CertificateFields::parse(leaf).and_then(|fields| fields.allows(purpose)) {
        Ok(true) => Ok(()),
        Ok(false) => Err(CertificateError::InvalidPurpose.into()),
        Err(_) => Err(CertificateError::BadEncoding.into()),
    }
}

impl ServerCertVerifier for CaVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.servers.verify_server_cert(leaf, &self.allowed(intermediates), name, ocsp_response, now) {
            Err(error) if self.is_listed(leaf) && (is_ca_as_leaf(&error) || is_name_mismatch(&error)) => {}
            result => return result,
        }
        check_purpose(leaf, &SERVER_AUTH)?;
        // By default, keytool and openssl put the host name only in the CN.
        let names = CertificateFields::parse(leaf).and_then(|fields| fields.names()).unwrap_or_default();
        if !names.iter().any(|own| own.eq_ignore_ascii_case(&name.to_str())) {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.servers.supported_verify_schemes()
    }
}

impl ClientCertVerifier for CaVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.clients.verify_client_cert(leaf, &self.allowed(intermediates), now) {
            Err(error) if self.is_listed(leaf) && is_ca_as_leaf(&error) => {
                check_purpose(leaf, &CLIENT_AUTH).map(|()| ClientCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd,
    };
    use rs_registry_testkit::test_ca::TestCa;

    use super::*;

    fn verifier(pem: &str) -> CaVerifier {
        CaVerifier::parse(Path::new("ca.pem"), pem.as_bytes()).unwrap()
    }

    /// Whether the chain is accepted from the server `node1`, and from a client.
    fn accepts(verifier: &CaVerifier, chain: &str) -> [bool; 2] {
        let chain = certificates(Path::new("chain.pem"), chain.as_bytes()).unwrap();
        let name = ServerName::try_from("node1").unwrap();
        [
            verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).is_ok(),
            verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).is_ok(),
        ]
    }

    fn self_signed(sans: &[&str], change: impl FnOnce(&mut CertificateParams)) -> String {
        let mut params =
            CertificateParams::new(sans.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.distinguished_name.push(DnType::CommonName, "node1");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    #[test]
    fn listed_certificate_is_accepted_within_its_validity_purpose_and_names() {
        let server_only = vec![ExtendedKeyUsagePurpose::ServerAuth];
        for (case, pem, expected) in [
            ("openssl", self_signed(&[], |_| {}), [true, true]),
            ("keytool", self_signed(&[], |params| params.is_ca = IsCa::NoCa), [true, true]),
            ("only an IP SAN", self_signed(&["10.0.0.1"], |_| {}), [true, true]),
            ("another host", self_signed(&["node2"], |_| {}), [false, true]),
            (
                "server only",
                self_signed(&[], |params| params.extended_key_usages = server_only),
                [true, false],
            ),
            (
                "expired",
                self_signed(&[], |params| params.not_after = date_time_ymd(2001, 1, 1)),
                [false, false],
            ),
        ] {
            assert_eq!(accepts(&verifier(&pem), &pem), expected, "{case}");
            assert_eq!(accepts(&verifier(&self_signed(&[], |_| {})), &pem), [false, false], "{case}");
        }
    }

    #[test]
    fn no_path_leads_through_an_excluded_ca() {
        let root = TestCa::new();
        let middle = root.intermediate();
        let clients = middle.intermediate();
        let client_chain = clients.issue("node1").cert + &clients.pem() + &middle.pem();
        assert_eq!(accepts(&verifier(&root.pem()), &client_chain), [true, true]);

        let excluded = parse_roots(Path::new("clients.pem"), clients.pem().as_bytes()).unwrap();
        let peers = verifier(&root.pem()).excluding(excluded);
        assert_eq!(accepts(&peers, &client_chain), [false, false]);
        assert_eq!(accepts(&peers, &(middle.issue("node1").cert + &middle.pem())), [true, true]);
    }
}
