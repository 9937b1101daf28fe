//! Reads certificates and keys from PEM files.
//!
//! Errors never include text from a file or the parser's own messages, which quote it. Any of these files can
//! contain a private key.

use std::path::{Path, PathBuf};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::TlsError;
use super::fields::CertificateFields;
use crate::input;
use crate::metrics::CertificateExpiry;
use crate::tls::crypto_provider;

const BEGIN: &[u8] = b"-----BEGIN ";
const DASHES: &[u8] = b"-----";
/// An END line immediately followed by a BEGIN line, with no newline between them.
const JOINED_MARKERS: &[u8] = b"----------BEGIN ";
/// The first bytes of DER and PKCS #12 files: an ASN.1 SEQUENCE with a two-byte length.
const DER_PREFIX: [u8; 2] = [0x30, 0x82];
/// The section labels that errors may name. In a corrupt file, a label can extend over the key itself.
const KNOWN_LABELS: [&str; 10] = [
    "CERTIFICATE",
    "CERTIFICATE REQUEST",
    "TRUSTED CERTIFICATE",
    "PKCS7",
    "PUBLIC KEY",
    "PRIVATE KEY",
    "EC PRIVATE KEY",
    "RSA PRIVATE KEY",
    "ENCRYPTED PRIVATE KEY",
    "OPENSSH PRIVATE KEY",
];

/// Paths to a certificate chain (leaf first) and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertKeyFiles {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
}

/// The parsed contents of [`CertKeyFiles`].
pub struct CertKeyPair {
    pub certs: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

impl CertKeyFiles {
    /// Parses the contents of both files and checks the order of the chain.
    pub fn parse(&self, certs: &[u8], key: &[u8]) -> Result<CertKeyPair, TlsError> {
        let certs = certificates(&self.cert_file, certs)?;
        if CertificateFields::parse(&certs[0]).is_ok_and(|fields| fields.is_version_1()) {
            return Err(TlsError::Version1 { file: self.cert_file.display().to_string() });
        }
        let file = self.key_file.display().to_string();
        let text = lines(key);
        if labels(&text).any(|label| label.starts_with(b"ENCRYPTED"))
            || has_line(&text, b"Proc-Type: 4,ENCRYPTED")
        {
            return Err(TlsError::EncryptedKey { file });
        }
        let key = PrivateKeyDer::from_pem_slice(&text)
            .map_err(|error| TlsError::NoKey { file, reason: reason(key, &text, &error, "PRIVATE KEY") })?;
        self.check_order(&certs, &key)?;
        Ok(CertKeyPair { certs, key })
    }

    /// Fails if the key's certificate is in the chain but not first. TLS requires the leaf to come first.
    fn check_order(
        &self,
        certs: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
    ) -> Result<(), TlsError> {
        let provider = crypto_provider();
        let matches_key = |cert: &CertificateDer<'static>| {
            CertifiedKey::from_der(vec![cert.clone()], key.clone_key(), &provider).is_ok()
        };
        match certs.iter().position(matches_key) {
            None | Some(0) => Ok(()),
            Some(index) => Err(TlsError::ChainOrder {
                cert_file: self.cert_file.display().to_string(),
                key_file: self.key_file.display().to_string(),
                position: index + 1,
            }),
        }
    }

    /// Pairs an expiry time with the certificate's path.
    pub fn expiry(&self, expires_at: Option<u64>) -> Option<CertificateExpiry> {
        Some(CertificateExpiry { expires_at: expires_at?, file: self.cert_file.display().to_string() })
    }

    /// Builds the error for a certificate and key that are individually valid but do not match.
    pub fn mismatch(&self, error: &rustls::Error) -> TlsError {
        TlsError::KeyMismatch {
            cert_file: self.cert_file.display().to_string(),
            key_file: self.key_file.display().to_string(),
            reason: error.to_string(),
        }
    }
}

/// Parses all certificates in a file. Fails if there are none or any is malformed.
pub(crate) fn certificates(file: &Path, contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = lines(contents);
    let no_certificate = |error: pem::Error| {
        let reason = reason(contents, &text, &error, "CERTIFICATE");
        TlsError::NoCertificate { file: file.display().to_string(), reason }
    };
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let parsed = parsed.map_err(no_certificate)?;
    if parsed.is_empty() {
        return Err(no_certificate(pem::Error::NoItemsFound));
    }
    Ok(parsed)
}

/// Normalizes PEM text for the parser. Strips whitespace and the BOMs that concatenating files leaves behind,
/// and splits END and BEGIN markers that share a line.
fn lines(contents: &[u8]) -> Vec<u8> {
    let text = input::decode_lossy(contents);
    let contents = text.as_bytes();
    let mut lines = Vec::with_capacity(contents.len() + 1);
    for mut line in contents.split(|byte| matches!(byte, b'\n' | b'\r')) {
        while let Some(rest) = line.strip_prefix("\u{feff}".as_bytes()) {
            line = rest;
        }
        let line = line.trim_ascii();
        let joined = line.windows(JOINED_MARKERS.len()).position(|part| part == JOINED_MARKERS);
        let (end, begin) = line.split_at(joined.map_or(0, |at| at + DASHES.len()));
        for line in [end, begin] {
            lines.extend_from_slice(line);
            lines.push(b'\n');
        }
    }
    lines
}

/// Iterates over the section labels in a PEM file, such as `CERTIFICATE`.
fn labels(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text.split(|byte| *byte == b'\n');
    lines.filter_map(|line| line.strip_prefix(BEGIN)?.strip_suffix(DASHES))
}

fn has_line(text: &[u8], expected: &[u8]) -> bool {
    text.split(|byte| *byte == b'\n').any(|line| line == expected)
}

/// Explains why the expected section is missing, mentioning what the file contains instead where possible.
fn reason(contents: &[u8], text: &[u8], error: &pem::Error, expected: &str) -> String {
    if contents.starts_with(&DER_PREFIX) {
        return "it is binary; convert it to PEM with openssl x509, pkey or pkcs12".to_owned();
    }
    if contents.trim_ascii().is_empty() {
        return "it is empty".to_owned();
    }
    if text.split(|byte| *byte == b'\n').any(has_text_after_begin_marker) {
        return "its line breaks are missing or escaped; restore them, and quote any shell variable that holds \
                the contents"
            .to_owned();
    }
    let problem = match error {
        pem::Error::NoItemsFound => {
            let missing = format!("no BEGIN {expected} line found");
            let known = |label: &[u8]| KNOWN_LABELS.into_iter().find(|known| known.as_bytes() == label);
            return match labels(text).find_map(known) {
                Some(label) => {
                    format!("{missing}; it has a {label} instead, so check whether the files are swapped")
                }
                None => missing,
            };
        }
        pem::Error::MissingSectionEnd { .. } => "an END line is missing or malformed",
        pem::Error::IllegalSectionStart { .. } => "a BEGIN line is malformed",
        pem::Error::Base64Decode(_) => "a section is not valid base64",
        _ => "it is malformed",
    };
    format!("{problem}; copy the file again")
}

fn has_text_after_begin_marker(line: &[u8]) -> bool {
    let find = |text: &[u8], part: &[u8]| text.windows(part.len()).position(|window| window == part);
    let Some(label) = find(line, BEGIN).map(|at| &line[at + BEGIN.len()..]) else { return false };
    find(label, DASHES).is_some_and(|at| label[at..].iter().any(|byte| *byte != b'-'))
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::TestCa;

    use super::*;

    const BOM: &str = "\u{feff}";

    fn count(contents: &[u8]) -> usize {
        certificates(Path::new("ca.pem"), contents).expect("certificates").len()
    }

    fn files() -> CertKeyFiles {
        CertKeyFiles { cert_file: "cert.pem".into(), key_file: "node.key".into() }
    }

    #[test]
    fn parses_all_certificates_in_any_encoding() {
        let (one, other) = (TestCa::new().pem(), TestCa::new().pem());
        let both = format!("{one}{other}");
        let utf16: Vec<u8> = format!("{BOM}{both}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(count(&utf16), 2);
        for saved in [
            both.clone(),
            both.replace('\n', "\r\n"),
            format!("{BOM}{one}{BOM}{other}"),
            format!("{}{other}", one.trim_end()),
            format!("# one\n{one}# the other\n{other}"),
            both.lines().map(|line| format!("    {line}\n")).collect(),
        ] {
            assert_eq!(count(saved.as_bytes()), 2, "{saved:?}");
        }
        assert_eq!(count(&[b"# Jos\xe9\n", both.as_bytes()].concat()), 2);
    }

    #[test]
    fn error_describes_actual_file_contents() {
        let issued = TestCa::new().issue("node");
        let (cert, key) = (issued.cert.as_bytes(), issued.key.as_bytes());
        assert!(files().parse(cert, &[BOM.as_bytes(), key].concat()).is_ok());
        let (spaces, escaped) = (issued.key.replace('\n', " "), issued.key.replace('\n', "\\n"));
        let error = |cert, key| files().parse(cert, key).err().expect("parsing should fail").to_string();
        for (text, part) in [
            (error(key, cert), "cert.pem has no certificate in PEM format: no BEGIN"),
            (error(key, cert), "it has a PRIVATE KEY"),
            (error(cert, cert), "node.key has no private key in PEM format"),
            (error(cert, cert), "it has a CERTIFICATE"),
            (error(cert, b""), "it is empty"),
            (error(cert, spaces.as_bytes()), "its line breaks are missing or escaped"),
            (error(cert, escaped.as_bytes()), "its line breaks are missing or escaped"),
            (error(cert, &key[..80]), "an END line is missing"),
            (error(cert, &[0x30, 0x82, 1, 0]), "it is binary"),
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn encrypted_key_has_a_specific_error() {
        let cert = TestCa::new().issue("node").cert;
        for key in [
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n\
             -----END RSA PRIVATE KEY-----\n",
        ] {
            let error = files()
                .parse(cert.as_bytes(), key.as_bytes())
                .err()
                .expect("parsing should fail")
                .to_string();
            assert!(error.starts_with("node.key has a private key with a passphrase"), "{error}");
        }
    }

    #[test]
    fn leaf_certificate_must_come_first() {
        let authority = TestCa::new();
        let issued = authority.issue("node");
        let parse = |certs: String| files().parse(certs.as_bytes(), issued.key.as_bytes()).map(drop);
        assert!(parse(format!("{}{}", issued.cert, authority.pem())).is_ok());
        let error = parse(format!("{}{}", authority.pem(), issued.cert)).unwrap_err().to_string();
        assert!(error.starts_with("cert.pem has the certificate for node.key at position 2"), "{error}");
    }
}
