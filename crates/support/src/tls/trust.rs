//! Verifies server and client certificates against a CA file or the system trust store. Every port and every outgoing
//! connection uses this verifier. It differs from webpki in three ways:
//!
//! - Only a CA can issue certificates. webpki ignores the constraints of a trust anchor, so the owner of any listed
//!   certificate could issue any name.
//! - A certificate that is itself in the file is accepted, even if it is marked as a CA, as `openssl req -x509` does.
//!   The client port adds its own check, which rejects such a CA as a client's identity.
//! - A path must not lead through an excluded CA. That keeps client certificates off the peer port.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use super::defect::CertificateDefect;
use super::fields::{CertificateFields, Purpose, common_names};
use super::pem::certificates;
use crate::tls::crypto_provider;

/// Parses the names and keys in a CA file. Fails if it has no certificates or any of them is invalid. The result includes
/// certificates that are not CAs, so never verify a chain against it.
pub(super) fn parse_roots(ca_file: &Path, ca_certs: &[u8]) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(ca_file, ca_certs)? {
        let added = roots.add(authority);
        added.with_context(|| format!("{} contains an invalid CA certificate", ca_file.display()))?;
    }
    Ok(roots)
}

/// A certificate whose constraints cannot be parsed is not a CA.
fn is_ca(certificate: &CertificateDer<'_>) -> bool {
    CertificateFields::parse(certificate).and_then(|fields| fields.is_ca()).unwrap_or(false)
}

#[derive(Debug)]
pub(crate) struct CaVerifier {
    listed: Vec<CertificateDer<'static>>,
    /// One for each listed certificate, CA or not: Java presents a certificate only if the server names its issuer.
    subjects: Vec<DistinguishedName>,
    cas: Arc<RootCertStore>,
    excluded: RootCertStore,
    /// `None` if no listed certificate is a CA.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CaVerifier {
    pub(crate) fn parse(file: &Path, contents: &[u8]) -> anyhow::Result<Self> {
        parse_roots(file, contents)?;
        Ok(Self::new(certificates(file, contents)?))
    }

    /// Skips invalid certificates, which are common in a system trust store.
    pub(crate) fn from_system() -> io::Result<Self> {
        let mut store = rustls_native_certs::load_native_certs();
        store.certs.retain(|certificate| webpki::anchor_from_trusted_cert(certificate).is_ok());
        if store.certs.is_empty() {
            return Err(match store.errors.pop() {
                Some(error) => io::Error::other(error),
                None => io::Error::other("the trust store has no valid certificate"),
            });
        }
        Ok(Self::new(store.certs))
    }

    /// Every certificate must be valid as a trust anchor.
    fn new(listed: Vec<CertificateDer<'static>>) -> Self {
        let anchors = listed.iter().flat_map(webpki::anchor_from_trusted_cert);
        let subjects = anchors.map(|anchor| DistinguishedName::in_sequence(&anchor.subject)).collect();
        let mut cas = RootCertStore::empty();
        cas.add_parsable_certificates(listed.iter().filter(|certificate| is_ca(certificate)).cloned());
        let cas = Arc::new(cas);
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let clients = WebPkiClientVerifier::builder_with_provider(cas.clone(), provider).build().ok();
        Self { listed, subjects, cas, excluded: RootCertStore::empty(), clients, algorithms }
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

    pub(super) fn listed(&self) -> &[CertificateDer<'static>] {
        &self.listed
    }

    fn is_listed(&self, leaf: &CertificateDer<'_>) -> bool {
        self.listed.iter().any(|listed| listed == leaf)
    }

    pub(super) fn has_same_certificates(&self, other: &Self) -> bool {
        self.listed == other.listed && self.excluded.roots == other.excluded.roots
    }

    /// Whether the owner of `leaf` can issue certificates that this verifier accepts.
    pub(super) fn has_ca_key(&self, leaf: &CertificateDer<'_>) -> bool {
        let Ok(leaf) = webpki::anchor_from_trusted_cert(leaf) else { return false };
        self.cas.roots.iter().any(|ca| ca.subject_public_key_info == leaf.subject_public_key_info)
    }

    /// Verifies everything but the host name.
    pub(super) fn verify_server_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.is_listed(leaf) {
            return verify_listed(leaf, Purpose::Server, now);
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        let intermediates = self.allowed(intermediates);
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.cas,
            &intermediates,
            now,
            self.algorithms.all,
        )
        .map_err(|error| self.explain(error, leaf, &intermediates))
    }

    /// Replaces the error for an untrusted chain with its cause, where webpki reports only a symptom.
    fn explain(
        &self,
        error: Error,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Error {
        use CertificateError::{BadSignature, UnknownIssuer};
        let defect = CertificateDefect::of(&error);
        let is_untrusted = matches!(error, Error::InvalidCertificate(UnknownIssuer | BadSignature));
        if !is_untrusted && defect != Some(CertificateDefect::MarkedAsCa) {
            return defect.map_or(error, Error::from);
        }
        if CertificateFields::parse(leaf).is_ok_and(|fields| fields.is_self_issued()) {
            return CertificateDefect::UnlistedSelfSigned.into();
        }
        let last = intermediates.last().unwrap_or(leaf);
        if self.has_listed_non_ca_issuer(leaf) || self.has_listed_non_ca_issuer(last) {
            return CertificateDefect::IssuerIsNotCa.into();
        }
        error
    }

    fn has_listed_non_ca_issuer(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(fields) = CertificateFields::parse(certificate) else { return false };
        let mut listed = self.subjects.iter().zip(&self.listed);
        listed.any(|(subject, listed)| subject.as_ref() == fields.issuer().as_raw() && !is_ca(listed))
    }
}

/// A listed certificate needs no issuer, so only its validity period and purpose are checked.
fn verify_listed(leaf: &CertificateDer<'_>, purpose: Purpose, now: UnixTime) -> Result<(), Error> {
    use CertificateError::{InvalidPurposeContext, UnknownIssuer};
    let parsed = ParsedCertificate::try_from(leaf)?;
    // webpki reports each of the ignored errors only after it has checked the validity period.
    match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], now, &[]) {
        Err(Error::InvalidCertificate(UnknownIssuer | InvalidPurposeContext { .. })) => {}
        Err(error) if CertificateDefect::of(&error) == Some(CertificateDefect::MarkedAsCa) => {}
        result => result?,
    }
    check_purpose(leaf, purpose)
}

fn contains_host(names: &[String], host: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

fn check_purpose(leaf: &CertificateDer<'_>, purpose: Purpose) -> Result<(), Error> {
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
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_server_chain(leaf, intermediates, now)?;
        let Err(mismatch) = verify_server_name(&ParsedCertificate::try_from(leaf)?, name) else {
            return Ok(ServerCertVerified::assertion());
        };
        let Ok(fields) = CertificateFields::parse(leaf) else { return Err(mismatch) };
        let host = name.to_str();
        // By default, keytool and openssl put the host name only in the CN.
        if self.is_listed(leaf) && contains_host(&fields.names().unwrap_or_default(), &host) {
            return Ok(ServerCertVerified::assertion());
        }
        if contains_host(&common_names(fields.subject()), &host) {
            return Err(CertificateDefect::NameOnlyInCn { host: host.into_owned() }.into());
        }
        Err(mismatch)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for CaVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_listed(leaf) {
            return verify_listed(leaf, Purpose::Client, now).map(|()| ClientCertVerified::assertion());
        }
        let intermediates = self.allowed(intermediates);
        let result = match &self.clients {
            Some(clients) => clients.verify_client_cert(leaf, &intermediates, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        result.map_err(|error| self.explain(error, leaf, &intermediates))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd,
    };
    use rs_registry_testkit::test_ca::{CaMarking, TestCa};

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
    fn listed_non_ca_is_accepted_within_its_validity_and_purpose() {
        type Change = fn(&mut CertificateParams);
        let cases: [(Change, _); 4] = [
            (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], [false, true]),
            (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], [true, false]),
            (|params| params.not_before = date_time_ymd(3000, 1, 1), [false, false]),
            (
                |params| {
                    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                    params.not_after = date_time_ymd(2001, 1, 1);
                },
                [false, false],
            ),
        ];
        for (index, (change, expected)) in cases.into_iter().enumerate() {
            let pem = self_signed(&["node1"], |params| {
                params.is_ca = IsCa::ExplicitNoCa;
                change(params);
            });
            assert_eq!(accepts(&verifier(&pem), &pem), expected, "case {index}");
        }
    }

    #[test]
    fn only_a_ca_can_issue_certificates() {
        for marking in CaMarking::ALL {
            let listed = TestCa::self_signed("node1", marking);
            let middle = listed.intermediate();
            let expected = [marking == CaMarking::True; 2];
            for file in [listed.pem(), listed.pem() + &TestCa::new().pem()] {
                let verifier = verifier(&file);
                let hints = ClientCertVerifier::root_hint_subjects(&verifier);
                assert_eq!(hints.len(), file.matches("BEGIN").count());
                assert_eq!(accepts(&verifier, &listed.pem()), [true, true], "{marking:?}");
                for chain in [
                    listed.issue("node1").cert,
                    listed.issue("node1").cert + &listed.pem(),
                    middle.issue("node1").cert + &middle.pem(),
                ] {
                    assert_eq!(accepts(&verifier, &chain), expected, "{marking:?}");
                }
            }
        }
    }

    #[test]
    fn version_1_certificate_is_a_ca_only_if_it_is_a_root() {
        let root = TestCa::new();
        let issued = root.intermediate();
        for (listed, expected) in [(&root, true), (&issued, false)] {
            let verifier = verifier(&root.reissue_as_version_1(&listed.pem()));
            assert_eq!(accepts(&verifier, &listed.issue("node1").cert), [expected; 2]);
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
