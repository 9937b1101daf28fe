//! Interprets the names, purposes and constraints of a certificate, which rustls does not expose.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Tag, ToDer};
use x509_parser::prelude::{
    FromDer, GeneralName, ParsedExtension, X509Certificate, X509Error, X509Name, X509Version,
};

use super::defect::is_sha1;

/// The tags of a DNS name and a URI among subject alternative names (SANs).
const IDENTITY_TAGS: [Tag; 2] = [Tag(2), Tag(6)];

#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    Server,
    Client,
}

pub(super) struct CertificateFields<'der>(X509Certificate<'der>);

impl<'der> CertificateFields<'der> {
    pub(super) fn parse(certificate: &'der [u8]) -> Result<Self, X509Error> {
        Ok(Self(X509Certificate::from_der(certificate)?.1))
    }

    pub(super) fn issuer(&self) -> &X509Name<'der> {
        &self.0.tbs_certificate.issuer
    }

    pub(super) fn subject(&self) -> &X509Name<'der> {
        &self.0.tbs_certificate.subject
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.0.version() == X509Version::V1
    }

    /// Verifiers compare names byte by byte.
    pub(super) fn is_self_issued(&self) -> bool {
        self.issuer().as_raw() == self.subject().as_raw()
    }

    pub(super) fn is_signed_with_sha1(&self) -> bool {
        self.0.signature_algorithm.algorithm.to_der_vec().is_ok_and(|oid| is_sha1(&oid))
    }

    /// In seconds since the Unix epoch.
    pub(super) fn expiry(&self) -> u64 {
        self.0.validity().not_after.timestamp().try_into().unwrap_or(0)
    }

    /// Whether the certificate may issue others. Version 1 has no extensions, so every root of that version may.
    pub(super) fn is_ca(&self) -> Result<bool, X509Error> {
        if self.is_version_1() {
            return Ok(self.is_self_issued());
        }
        Ok(self.0.is_ca() && self.0.key_usage()?.is_none_or(|usage| usage.value.key_cert_sign()))
    }

    pub(super) fn allows(&self, purpose: Purpose) -> Result<bool, X509Error> {
        Ok(self.0.extended_key_usage()?.is_none_or(|usage| match purpose {
            Purpose::Server => usage.value.server_auth,
            Purpose::Client => usage.value.client_auth,
        }))
    }

    pub(super) fn key_id(&self) -> Option<&[u8]> {
        self.0.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        })
    }

    /// Distinguishes issuers that have the same name.
    pub(super) fn issuer_key_id(&self) -> Option<&[u8]> {
        let declared = self.0.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => Some(authority.key_identifier.as_ref()?.0),
            _ => None,
        });
        if self.is_self_issued() { declared.or_else(|| self.key_id()) } else { declared }
    }

    fn alternative_names(&self) -> Result<&[GeneralName<'der>], X509Error> {
        Ok(self.0.subject_alternative_name()?.map_or(&[], |names| &names.value.general_names))
    }

    /// The DNS and IP address SANs, in lowercase.
    pub(super) fn hosts(&self) -> Result<Vec<String>, X509Error> {
        let hosts = self.alternative_names()?.iter().filter_map(|name| match name {
            GeneralName::DNSName(host) => Some(host.to_ascii_lowercase()),
            GeneralName::IPAddress(octets) => ip_address(octets).map(|ip| ip.to_string()),
            _ => None,
        });
        Ok(hosts.collect())
    }

    /// The URI and DNS SANs, the latter in lowercase; or else the CNs. An unusable SAN still excludes the CNs.
    pub(super) fn names(&self) -> Result<Vec<String>, X509Error> {
        let mut alternatives = Vec::new();
        for name in self.alternative_names()? {
            match name {
                GeneralName::DNSName(host) => {
                    alternatives.push(is_plain(host).then(|| host.to_ascii_lowercase()))
                }
                GeneralName::URI(uri) => alternatives.push(uri.contains(':').then(|| (*uri).to_owned())),
                GeneralName::Invalid(tag, _) if IDENTITY_TAGS.contains(tag) => alternatives.push(None),
                _ => {}
            }
        }
        if alternatives.is_empty() {
            return Ok(common_names(self.subject()));
        }
        Ok(alternatives.into_iter().flatten().collect())
    }
}

pub(super) fn common_names(name: &X509Name<'_>) -> Vec<String> {
    // Unlike `as_str`, this also reads the TeletexString of older CAs.
    let names = name.iter_common_name().filter_map(|attribute| str::from_utf8(attribute.as_slice()).ok());
    names.filter(|name| is_plain(name)).map(str::to_owned).collect()
}

/// Only a URI may look like one, so that no other name matches a URI pattern.
fn is_plain(name: &str) -> bool {
    !name.contains("://")
}

fn ip_address(octets: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(octets) {
        return Some(v4.into());
    }
    <[u8; 16]>::try_from(octets).ok().map(IpAddr::from)
}
