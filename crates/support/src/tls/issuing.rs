//! Creates keys, CAs and node certificates, all in PEM.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use rustls::sign::CertifiedKey;

use super::fields::{CertificateFields, common_names};
use super::own_certificate::chain_expiry;
use super::pem::certificates;
use super::{CertKeyFiles, TlsError};
use crate::tls::crypto_provider;

const DAY_SECS: u64 = 86_400;
const CA_VALIDITY: Duration = Duration::from_secs(3650 * DAY_SECS);
pub const NODE_VALIDITY: Duration = Duration::from_secs(365 * DAY_SECS);
/// A new certificate must be valid on a machine whose clock is behind.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);
const CA_NAME_PREFIX: &str = "rs-registry CA";
const NODE_COMMON_NAME: &str = "rs-registry";

#[derive(Debug, thiserror::Error)]
pub enum IssuingError {
    #[error(transparent)]
    File(#[from] TlsError),
    #[error("the certificate is malformed")]
    Malformed(#[from] x509_parser::error::X509Error),
    #[error("the key is not an unencrypted PKCS #8 key; convert it with `openssl pkey`")]
    UnsupportedKey(#[source] rcgen::Error),
    #[error(
        "the CA's name has a repeated attribute or a legacy encoding; issue the certificates with that CA's tools"
    )]
    UnsupportedName,
    #[error("cannot create a certificate")]
    Signing(#[from] rcgen::Error),
}

/// An ECDSA P-256 key. Envoy rejects other curves by default, and their handshakes cost more CPU.
pub fn generate_key() -> Result<String, IssuingError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

pub fn create_ca(key: &str) -> Result<String, IssuingError> {
    // Some clients find an issuer by its name alone, so the CAs of a rotation need different names.
    let name = format!("{CA_NAME_PREFIX} {:08x}", rand::random::<u32>());
    let mut params = certificate_params(&name, Vec::new(), CA_VALIDITY)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Strict clients, such as Python 3.13, reject a CA without a key usage.
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(&parse_key(key)?)?.pem())
}

/// The DNS names and IP addresses of the first certificate in a file.
pub fn certificate_hosts(file: &Path, contents: &[u8]) -> Result<Vec<String>, IssuingError> {
    Ok(CertificateFields::parse(&certificates(file, contents)?[0])?.hosts()?)
}

/// When the first of the certificates in a file expires, in seconds since the epoch.
pub fn certificate_expiry(file: &Path, contents: &[u8]) -> Result<u64, IssuingError> {
    Ok(chain_expiry(&certificates(file, contents)?).unwrap_or(0))
}

/// Whether a certificate is from a CA that [`create_ca`] made, judging by the issuer's name.
pub fn has_generated_issuer(file: &Path, contents: &[u8]) -> Result<bool, IssuingError> {
    let certificates = certificates(file, contents)?;
    let fields = CertificateFields::parse(&certificates[0])?;
    Ok(common_names(fields.issuer()).iter().any(|name| name.starts_with(CA_NAME_PREFIX)))
}

/// The DER encoding of the issuer's name in the first certificate of a file.
pub fn issuer_name(file: &Path, contents: &[u8]) -> Result<Vec<u8>, IssuingError> {
    Ok(CertificateFields::parse(&certificates(file, contents)?[0])?.issuer().as_raw().to_vec())
}

/// Whether two versions of a CA file have a certificate in common.
pub fn share_a_certificate(file: &Path, first: &[u8], second: &[u8]) -> Result<bool, TlsError> {
    let first = certificates(file, first)?;
    Ok(certificates(file, second)?.iter().any(|certificate| first.contains(certificate)))
}

pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    subject: Vec<u8>,
    expires_at: u64,
}

impl CertificateAuthority {
    /// The key must belong to the first certificate.
    pub fn parse(files: &CertKeyFiles, certs: &[u8], key: &[u8]) -> Result<Self, IssuingError> {
        let pair = files.parse(certs, key)?;
        let fields = CertificateFields::parse(&pair.certs[0])?;
        let subject = fields.subject().as_raw().to_vec();
        let expires_at = fields.expiry();
        let signing_key = KeyPair::try_from(&pair.key).map_err(IssuingError::UnsupportedKey)?;
        let issuer = Issuer::from_ca_cert_der(&pair.certs[0], signing_key)
            .map_err(|_| IssuingError::UnsupportedName)?;
        CertifiedKey::from_der(pair.certs, pair.key, &crypto_provider())
            .map_err(|error| files.mismatch(&error))?;
        Ok(Self { issuer, subject, expires_at })
    }

    /// In seconds since the epoch. The certificates that it has issued stop working then too.
    pub fn expires_at(&self) -> u64 {
        self.expires_at
    }

    /// Judges by the issuer's name.
    pub fn has_issued(&self, file: &Path, contents: &[u8]) -> Result<bool, IssuingError> {
        Ok(issuer_name(file, contents)? == self.subject)
    }

    /// Issues a certificate for both ends of a connection.
    pub fn issue(&self, key: &str, hosts: Vec<String>) -> Result<String, IssuingError> {
        let mut params = certificate_params(NODE_COMMON_NAME, hosts, NODE_VALIDITY)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&parse_key(key)?, &self.issuer)?;
        // Verifiers compare the names byte by byte.
        if CertificateFields::parse(certificate.der())?.issuer().as_raw() != self.subject {
            return Err(IssuingError::UnsupportedName);
        }
        Ok(certificate.pem())
    }
}

fn parse_key(pem: &str) -> Result<KeyPair, IssuingError> {
    KeyPair::from_pem(pem).map_err(IssuingError::UnsupportedKey)
}

fn certificate_params(
    name: &str,
    hosts: Vec<String>,
    validity: Duration,
) -> Result<CertificateParams, IssuingError> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // The default is derived from the key, which a renewal keeps.
    params.serial_number = Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()));
    params.not_before = now - MAX_CLOCK_SKEW;
    params.not_after = now + validity;
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_keys_use_the_curve_that_envoy_accepts() {
        let key = parse_key(&generate_key().unwrap()).unwrap();
        assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}
