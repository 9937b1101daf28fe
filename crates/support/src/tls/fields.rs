//! Reads the names, purposes and constraints of a certificate.

use std::net::IpAddr;

use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::{ASN1Result, Tag};

const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
const SUBJECT_KEY_ID: [u64; 4] = [2, 5, 29, 14];
const KEY_USAGE: [u64; 4] = [2, 5, 29, 15];
const BASIC_CONSTRAINTS: [u64; 4] = [2, 5, 29, 19];
const SUBJECT_ALT_NAME: [u64; 4] = [2, 5, 29, 17];
const AUTHORITY_KEY_ID: [u64; 4] = [2, 5, 29, 35];
const EXTENDED_KEY_USAGE: [u64; 4] = [2, 5, 29, 37];
pub(super) const SERVER_AUTH: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 3, 1];
pub(super) const CLIENT_AUTH: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 3, 2];
const DNS_NAME_TAG: u64 = 2;
const URI_TAG: u64 = 6;
const IP_ADDRESS_TAG: u64 = 7;
const KEY_ID_TAG: u64 = 0;
const EXTENSIONS_TAG: u64 = 3;
const DER_TRUE: [u8; 3] = [1, 1, 0xff];
/// In the first byte of the key usage.
const KEY_CERT_SIGN: u8 = 0b100;

/// The DER encoding of the parts of a certificate that rustls does not expose; see RFC 5280, section 4.1.
pub(super) struct CertificateFields {
    /// Without the enclosing sequence.
    pub(super) signature_algorithm: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    pub(super) subject: Vec<u8>,
    is_version_1: bool,
    extensions: Option<Vec<u8>>,
}

/// Splits a DER sequence into the encodings of its elements.
fn elements(sequence: &[u8]) -> ASN1Result<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |reader| reader.collect_sequence_of(|element| element.read_der()))
}

fn tagged(der: &[u8]) -> ASN1Result<TaggedDerValue> {
    yasna::parse_der(der, |reader| reader.read_tagged_der())
}

fn is_oid(der: &[u8], expected: &[u64]) -> bool {
    yasna::parse_der(der, |reader| reader.read_oid()).is_ok_and(|oid| oid.components() == expected)
}

/// Such a certificate has no version field, so it starts with its serial number.
pub(super) fn is_version_1(certificate: &[u8]) -> bool {
    let first = |sequence: &[u8]| elements(sequence).ok()?.into_iter().next();
    let field = first(certificate).and_then(|body| first(&body));
    field.is_some_and(|der| tagged(&der).is_ok_and(|field| field.tag() == yasna::tags::TAG_INTEGER))
}

impl CertificateFields {
    pub(super) fn parse(certificate: &[u8]) -> ASN1Result<Self> {
        let fields = elements(elements(certificate)?.first().map_or(&[], Vec::as_slice))?;
        let is_version_1 = is_version_1(certificate);
        let after_version = fields.get(usize::from(!is_version_1)..);
        let Some([_serial, algorithm, issuer, _validity, subject, _key, optional @ ..]) = after_version
        else {
            return Err(yasna::ASN1Error::new(yasna::ASN1ErrorKind::Invalid));
        };
        let extensions = optional.last().map(|der| tagged(der)).transpose()?;
        let extensions = extensions.filter(|field| field.tag() == Tag::context(EXTENSIONS_TAG));
        Ok(Self {
            signature_algorithm: tagged(algorithm)?.value().to_vec(),
            issuer: issuer.clone(),
            subject: subject.clone(),
            is_version_1,
            extensions: extensions.map(|field| field.value().to_vec()),
        })
    }

    /// The elements of an extension that is a sequence.
    fn extension(&self, oid: &[u64]) -> ASN1Result<Option<Vec<Vec<u8>>>> {
        self.extension_value(oid)?.as_deref().map(elements).transpose()
    }

    fn extension_value(&self, oid: &[u64]) -> ASN1Result<Option<Vec<u8>>> {
        for extension in self.extensions.as_deref().map(elements).transpose()?.unwrap_or_default() {
            if let [id, .., value] = &elements(&extension)?[..]
                && is_oid(id, oid)
            {
                return Ok(Some(tagged(value)?.value().to_vec()));
            }
        }
        Ok(None)
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    /// Whether the certificate may issue others. Version 1 has no extensions, so every root of that version may.
    pub(super) fn is_ca(&self) -> ASN1Result<bool> {
        if self.is_version_1 {
            return Ok(self.is_self_issued());
        }
        let constraints = self.extension(&BASIC_CONSTRAINTS)?.unwrap_or_default();
        if constraints.first().is_none_or(|flag| *flag != DER_TRUE) {
            return Ok(false);
        }
        let Some(usage) = self.extension_value(&KEY_USAGE)? else { return Ok(true) };
        // A bit string starts with the number of its unused bits.
        Ok(tagged(&usage)?.value().get(1).is_some_and(|bits| bits & KEY_CERT_SIGN != 0))
    }

    pub(super) fn allows(&self, purpose: &[u64]) -> ASN1Result<bool> {
        let purposes = self.extension(&EXTENDED_KEY_USAGE)?;
        Ok(purposes.is_none_or(|purposes| purposes.iter().any(|der| is_oid(der, purpose))))
    }

    pub(super) fn key_id(&self) -> ASN1Result<Option<Vec<u8>>> {
        let Some(id) = self.extension_value(&SUBJECT_KEY_ID)? else { return Ok(None) };
        Ok(Some(tagged(&id)?.value().to_vec()))
    }

    /// Distinguishes issuers that have the same name.
    pub(super) fn issuer_key_id(&self) -> ASN1Result<Option<Vec<u8>>> {
        for element in self.extension(&AUTHORITY_KEY_ID)?.unwrap_or_default() {
            let element = tagged(&element)?;
            if element.tag() == Tag::context(KEY_ID_TAG) {
                return Ok(Some(element.value().to_vec()));
            }
        }
        if self.is_self_issued() { self.key_id() } else { Ok(None) }
    }

    /// The DNS and IP address SANs, in lowercase.
    pub(super) fn hosts(&self) -> ASN1Result<Vec<String>> {
        let mut hosts = Vec::new();
        for name in self.extension(&SUBJECT_ALT_NAME)?.unwrap_or_default() {
            let name = tagged(&name)?;
            match name.tag().tag_number {
                DNS_NAME_TAG => hosts.extend(text(&name).map(|host| host.to_ascii_lowercase())),
                IP_ADDRESS_TAG => hosts.extend(ip_address(name.value()).map(|ip| ip.to_string())),
                _ => {}
            }
        }
        Ok(hosts)
    }

    /// The URI and DNS SANs, the latter in lowercase; or else the CNs.
    pub(super) fn names(&self) -> ASN1Result<Vec<String>> {
        let mut alternatives = Vec::new();
        for name in self.extension(&SUBJECT_ALT_NAME)?.unwrap_or_default() {
            let name = tagged(&name)?;
            match name.tag().tag_number {
                DNS_NAME_TAG => alternatives.push(plain_text(&name).map(|name| name.to_ascii_lowercase())),
                URI_TAG => alternatives.push(text(&name).filter(|name| name.contains(':'))),
                _ => {}
            }
        }
        if !alternatives.is_empty() {
            return Ok(alternatives.into_iter().flatten().collect());
        }
        common_names(&self.subject)
    }
}

/// The type and value of each attribute, in order.
pub(super) fn attributes(distinguished_name: &[u8]) -> ASN1Result<Vec<(ObjectIdentifier, TaggedDerValue)>> {
    let mut attributes = Vec::new();
    for part in elements(distinguished_name)? {
        for attribute in
            yasna::parse_ber(&part, |reader| reader.collect_set_of(|element| element.read_der()))?
        {
            if let [id, value] = &elements(&attribute)?[..] {
                attributes.push((yasna::parse_der(id, |reader| reader.read_oid())?, tagged(value)?));
            }
        }
    }
    Ok(attributes)
}

pub(super) fn common_names(distinguished_name: &[u8]) -> ASN1Result<Vec<String>> {
    let mut names = Vec::new();
    for (id, value) in attributes(distinguished_name)? {
        if id.components() == &COMMON_NAME {
            names.extend(plain_text(&value));
        }
    }
    Ok(names)
}

fn text(value: &TaggedDerValue) -> Option<String> {
    String::from_utf8(value.value().to_vec()).ok()
}

/// Only a URI may look like one, so that no other name matches a URI pattern.
fn plain_text(value: &TaggedDerValue) -> Option<String> {
    text(value).filter(|name| !name.contains("://"))
}

fn ip_address(octets: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(octets) {
        return Some(v4.into());
    }
    <[u8; 16]>::try_from(octets).ok().map(IpAddr::from)
}
