//! Translates mutual TLS and JWT validation into auth file entries.
//!
//! Spring's keys only authenticate: which clients are authorized is decided in Java code. So every entry has a
//! placeholder that matches no client until an operator replaces it.

use rs_registry_support::http_client::ServerUrl;

use super::Output;
use super::key_reader::{KeyReader, Sourced};
use super::security::parse_file;

pub(super) const JWT_PREFIX: &str = "spring.security.oauth2.resourceserver.jwt.";
const CLIENT_CA_FILE: &str = "/etc/rs-registry/clients-ca.pem";
const KEYS_FILE: &str = "/etc/rs-registry/jwks.json";
const CLIENT_AUTH: &str = "server.ssl.client-auth";

pub(super) struct ClientAuth {
    /// `need` rather than `want`.
    pub is_required: bool,
    /// The trusted certificates, if they are in a PEM file.
    ca_file: Option<Sourced<String>>,
}

impl ClientAuth {
    /// Whether the server requests client certificates. A value that cannot be resolved counts as `need`.
    pub(super) fn is_enabled(keys: &KeyReader<'_>) -> bool {
        keys.is_set(CLIENT_AUTH) && keys.peek(CLIENT_AUTH, parse_mode) != Some("none")
    }

    /// `bundle` is the server's SSL bundle, which replaces the trust settings in `server.ssl`.
    pub(super) fn read(keys: &mut KeyReader<'_>, bundle: Option<&str>) -> Option<Self> {
        let mode = keys.take(&[CLIENT_AUTH], parse_mode);
        let ca_key = bundle.map_or("server.ssl.trust-certificate".to_owned(), |name| {
            format!("spring.ssl.bundle.pem.{name}.truststore.certificate")
        });
        Self::is_enabled(keys).then(|| Self {
            is_required: mode.is_none_or(|mode| mode.value == "need"),
            ca_file: keys.take(&[&ca_key], parse_file),
        })
    }

    pub(super) fn write_entry(&self, output: &mut Output) {
        output.todo(
            "decide which client certificates get access: replace CLIENT_NAME with a URI or DNS SAN, or the CN of \
             a certificate without SANs; \"*\" admits every certificate from the CA",
        );
        if !self.is_required {
            output.todo(
                "client-auth is `want`, so some clients may have no certificate; they need a password or token",
            );
        }
        write_lines(output, &["[[certificate]]", "match = \"CLIENT_NAME\"", "role = \"write\""]);
    }

    pub(super) fn write_setting(&self, output: &mut Output) {
        output.origin([CLIENT_AUTH.to_owned()].iter().chain(self.ca_file.iter().map(|file| &file.key)));
        if self.ca_file.is_none() {
            output.todo(&format!(
                "export the CA that issues client certificates, and no other, to {CLIENT_CA_FILE}"
            ));
            output.comment(&format!(
                "  keytool -exportcert -rfc -keystore TRUSTSTORE -alias CA -file {CLIENT_CA_FILE}"
            ));
        }
        output.comment("It must not contain the CA in peer_tls_ca_file.");
        output
            .setting("tls_client_ca_file", self.ca_file.as_ref().map_or(CLIENT_CA_FILE, |file| &file.value));
    }
}

fn parse_mode(text: &str) -> Result<&'static str, &'static str> {
    let text = if text.is_empty() { "none" } else { text };
    let mode = ["need", "want", "none"].into_iter().find(|mode| text.eq_ignore_ascii_case(mode));
    mode.ok_or("expected need, want or none, so need is assumed")
}

pub(super) struct JwtIssuer {
    url: Option<String>,
    audiences: Option<Vec<String>>,
    name_claim: Option<String>,
    grant_claim: Option<String>,
    has_jwk_set_uri: bool,
    has_public_key: bool,
}

impl JwtIssuer {
    pub(super) fn read(keys: &mut KeyReader<'_>) -> Option<Self> {
        let key = |name: &str| format!("{JWT_PREFIX}{name}");
        let [has_issuer_uri, has_jwk_set_uri, has_public_key] =
            ["issuer-uri", "jwk-set-uri", "public-key-location"].map(|name| keys.is_set(&key(name)));
        (has_issuer_uri || has_jwk_set_uri || has_public_key).then(|| Self {
            url: keys.take(&[&key("issuer-uri")], parse_issuer).map(|it| it.value),
            audiences: keys
                .take(&[&key("audiences")], |list| list.split(',').map(parse_identifier).collect())
                .map(|it| it.value),
            name_claim: keys.take(&[&key("principal-claim-name")], parse_identifier).map(|it| it.value),
            grant_claim: keys.take(&[&key("authorities-claim-name")], parse_identifier).map(|it| it.value),
            has_jwk_set_uri,
            // Spring ignores the key if either URI is set.
            has_public_key: has_public_key && !has_issuer_uri && !has_jwk_set_uri,
        })
    }

    pub(super) fn write_entry(&self, output: &mut Output) {
        let url = self.url.as_deref().unwrap_or("ISSUER_URL");
        let is_loopback = |url: ServerUrl| matches!(url.host_and_port().0, "localhost" | "127.0.0.1" | "::1");
        let is_plaintext = url.starts_with("http://") && !url.parse().is_ok_and(is_loopback);
        let todos = [
            (self.url.is_none(), "replace ISSUER_URL with the tokens' `iss` claim, which nodes always check"),
            (
                self.audiences.is_none(),
                "replace AUDIENCE with the tokens' `aud` claim, which nodes always check",
            ),
            (
                self.has_public_key,
                "convert the key in public-key-location to a JWK Set, and save it as keys_file",
            ),
            (
                is_plaintext,
                "nodes fetch keys only over HTTPS; save the issuer's JWK Set as keys_file, and keep it current",
            ),
            (
                self.has_jwk_set_uri && !is_plaintext,
                "nodes find keys through the issuer's discovery document; if its jwks_uri is not your jwk-set-uri, \
                 save that JWK Set to a file, set keys_file, and keep it current",
            ),
            (
                true,
                "decide which tokens get access: replace CLAIM_VALUE; \"*\" admits every token with that claim",
            ),
        ];
        todos.iter().filter(|(applies, _)| *applies).for_each(|(_, text)| output.todo(text));

        let audiences = self.audiences.clone().unwrap_or_else(|| vec!["AUDIENCE".to_owned()]);
        write_lines(output, &["[[issuer]]", &format!("url = {url:?}"), &format!("audience = {audiences:?}")]);
        if let Some(claim) = &self.name_claim {
            write_lines(output, &[&format!("name_claim = {claim:?}")]);
        }
        if self.has_public_key || is_plaintext {
            write_lines(output, &[&format!("keys_file = {KEYS_FILE:?}")]);
        }
        let claim = format!("claim = {:?}", self.grant_claim.as_deref().unwrap_or("sub"));
        write_lines(output, &["[[issuer.grant]]", &claim, "value = \"CLAIM_VALUE\"", "role = \"write\""]);
    }
}

fn write_lines(output: &mut Output, lines: &[&str]) {
    lines.iter().for_each(|line| output.comment(&format!("  {line}")));
}

/// Returns the text unchanged, because it must equal the `iss` claim.
fn parse_issuer(text: &str) -> Result<String, &'static str> {
    let url = parse_identifier(text).ok().filter(|url| url.parse::<ServerUrl>().is_ok());
    url.ok_or("expected an http or https URL without credentials or a query")
}

/// Accepts a name or a URI without credentials, which needs no escaping in TOML.
fn parse_identifier(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_plain =
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/~".contains(c));
    is_plain.then(|| text.to_owned()).ok_or("expected letters, digits and . _ - : / ~")
}
