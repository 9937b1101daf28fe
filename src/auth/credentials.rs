//! Parses the `Authorization` header, hashes secrets with argon2id in PHC string format, and generates tokens
//! for gRPC clients.

use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{Algorithm, Argon2, Params};
use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom, SystemRandom};
use serde::Deserialize;
use serde_json::json;

/// Longer secrets are rejected without the cost of hashing them.
const MAX_SECRET_BYTES: usize = 1024;
const OPTIONAL_PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const BASE64: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::STANDARD, OPTIONAL_PADDING);
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::URL_SAFE, OPTIONAL_PADDING);

/// The supported authentication schemes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum CredentialKind {
    /// `Basic`, which is how clients send the user and password from their URL.
    User,
    /// `Bearer NAME.SECRET`, or the [JWT-shaped variant](super::grpc_token) that gRPC clients send.
    Token,
}

impl CredentialKind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Token => "token",
        }
    }
}

/// The header of a JWT-shaped token.
#[derive(Deserialize)]
struct JwtHeader {
    kid: String,
}

/// Deliberately not `Debug`: it holds a secret.
pub(super) struct Credentials {
    pub kind: CredentialKind,
    pub name: String,
    pub secret: Vec<u8>,
}

fn value_of_scheme<'h>(header: &'h [u8], prefix: &[u8]) -> Option<&'h [u8]> {
    let (scheme, value) = header.split_at_checked(prefix.len())?;
    scheme.eq_ignore_ascii_case(prefix).then(|| value.trim_ascii())
}

pub(crate) fn bearer_token(header: &[u8]) -> Option<&[u8]> {
    value_of_scheme(header, b"bearer ")
}

impl Credentials {
    /// Returns `None` if the header is malformed or uses an unsupported scheme.
    pub(super) fn parse(header: &[u8]) -> Option<Self> {
        let credentials = match value_of_scheme(header, b"basic ") {
            Some(value) => Self::split(CredentialKind::User, &BASE64.decode(value).ok()?, b':'),
            None => {
                Self::split(CredentialKind::Token, bearer_token(header)?, b'.').map(Self::resolve_jwt_name)
            }
        };
        credentials.filter(|credentials| (1..=MAX_SECRET_BYTES).contains(&credentials.secret.len()))
    }

    fn split(kind: CredentialKind, value: &[u8], separator: u8) -> Option<Self> {
        let end = value.iter().position(|byte| *byte == separator)?;
        let name = std::str::from_utf8(&value[..end]).ok()?.to_owned();
        Some(Self { kind, name, secret: value[end + 1..].to_vec() })
    }

    /// Takes the name from the JWT `kid`, if any. This is unambiguous: token names are never base64-encoded
    /// JSON.
    fn resolve_jwt_name(self) -> Self {
        let header = BASE64_URL.decode(&self.name).ok().and_then(|json| serde_json::from_slice(&json).ok());
        match header {
            Some(JwtHeader { kid }) => Self { name: kid, ..self },
            None => self,
        }
    }
}

/// Token expiry, at the end of 2099. In practice, a token is valid for as long as it is in the auth file.
const EXPIRES_AT_SECS: i64 = 4_102_444_799;
const SECRET_BYTES: usize = 32;

/// A token for gRPC clients, which only accept JWT-shaped tokens and read the expiry from them.
///
/// The JWT header carries the token name. The rest is an ordinary opaque secret: no signature is verified.
pub struct GrpcToken {
    /// The full token, as sent by the client.
    pub text: String,
    /// The part that is hashed.
    pub secret: String,
}

impl GrpcToken {
    /// Fails if the system's random number generator is unavailable.
    pub fn new(name: &str) -> Result<Self, SecretError> {
        let encoded = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
        let header = encoded(json!({"alg": "none", "kid": name, "typ": "JWT"}).to_string().as_bytes());
        let claims = encoded(json!({"exp": EXPIRES_AT_SECS}).to_string().as_bytes());
        let secret = format!("{claims}.{}", encoded(&random::<SECRET_BYTES>()?));
        Ok(Self { text: format!("{header}.{secret}"), secret })
    }
}

/// Upper bounds on hash cost. Above these, a few requests could tie up a node.
const MAX_MEMORY_KIB: u32 = 256 * 1024;
const MAX_ROUNDS: u32 = 16;
const SALT_BYTES: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("the secret is empty; pass it on standard input, or with --file or --env")]
    Empty,
    #[error("the system random number generator is unavailable")]
    RngUnavailable,
    #[error("not an argon2id hash in PHC format; generate one with `rs-registry hash`: {0}")]
    InvalidHash(String),
    #[error(
        "hash is too expensive to verify: the limits are {MAX_MEMORY_KIB} KiB and {MAX_ROUNDS} rounds; \
         generate one with `rs-registry hash`"
    )]
    TooExpensive,
    #[error("hashing failed: {0}")]
    Hashing(String),
}

/// Hashes a secret for the auth file.
pub fn hash(secret: &[u8]) -> Result<String, SecretError> {
    if secret.is_empty() {
        return Err(SecretError::Empty);
    }
    let hash = Argon2::default().hash_password_with_salt(secret, &random::<SALT_BYTES>()?);
    hash.map(|hash| hash.to_string()).map_err(|error| SecretError::Hashing(error.to_string()))
}

/// Returns `N` cryptographically secure random bytes.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], SecretError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| SecretError::RngUnavailable)?;
    Ok(bytes)
}

/// Checks that `phc` is an argon2id hash that [`verify`] can check at an acceptable cost.
pub(crate) fn check_hash(phc: &str) -> Result<(), SecretError> {
    let hash = PasswordHash::new(phc).map_err(|error| SecretError::InvalidHash(error.to_string()))?;
    if hash.algorithm != Algorithm::Argon2id.ident() || hash.hash.is_none() || hash.salt.is_none() {
        return Err(SecretError::InvalidHash(format!("the algorithm is {}", hash.algorithm)));
    }
    let params = Params::try_from(&hash).map_err(|error| SecretError::InvalidHash(error.to_string()))?;
    if params.m_cost() > MAX_MEMORY_KIB || params.t_cost() > MAX_ROUNDS {
        return Err(SecretError::TooExpensive);
    }
    Ok(())
}

/// Checks `secret` against a hash. Takes tens of milliseconds whether or not it matches.
pub(crate) fn verify(phc: &str, secret: &[u8]) -> bool {
    PasswordHash::new(phc).is_ok_and(|hash| Argon2::default().verify_password(secret, &hash).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::credentials::Credentials;

    fn parsed(header: &str) -> Option<(CredentialKind, String, Vec<u8>)> {
        Credentials::parse(header.as_bytes()).map(|found| (found.kind, found.name, found.secret))
    }

    #[test]
    fn parses_basic_and_bearer_with_optional_padding() {
        let user = Some((CredentialKind::User, "eve".to_owned(), b"a:b".to_vec()));
        assert_eq!(parsed("Basic ZXZlOmE6Yg=="), user);
        assert_eq!(parsed("basic  ZXZlOmE6Yg"), user);
        let token = Some((CredentialKind::Token, "ci".to_owned(), b"x.y".to_vec()));
        assert_eq!(parsed("Bearer ci.x.y"), token);
        // {"alg":"none","kid":"ci"}, and without kid.
        assert_eq!(parsed("Bearer eyJhbGciOiJub25lIiwia2lkIjoiY2kifQ.x.y"), token);
        let nameless = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0";
        let named = parsed(&format!("Bearer {nameless}.x.y")).map(|(_, name, _)| name);
        assert_eq!(named.as_deref(), Some(nameless));
    }

    #[test]
    fn rejects_invalid_headers() {
        let long = format!("Bearer ci.{}", "x".repeat(MAX_SECRET_BYTES + 1));
        for header in
            ["", "Basic", "Basic %%%", "Basic ZXZl", "Bearer secret", "Bearer ci.", "Digest a.b", &long]
        {
            assert!(parsed(header).is_none(), "{header}");
        }
    }

    #[test]
    fn token_parses_to_its_name_and_secret() {
        let token = GrpcToken::new("billing").expect("generate token");
        let sent =
            Credentials::parse(format!("Bearer {}", token.text).as_bytes()).expect("parse credentials");
        assert_eq!((sent.name.as_str(), sent.secret.as_slice()), ("billing", token.secret.as_bytes()));
        assert_ne!(GrpcToken::new("billing").expect("generate token").text, token.text);
    }

    #[test]
    fn a_hash_verifies_only_its_secret() {
        let (one, other) = (hash(b"long enough").unwrap(), hash(b"long enough").unwrap());
        assert_ne!(one, other, "hashes should be salted");
        check_hash(&one).unwrap();
        assert!(verify(&one, b"long enough") && verify(&other, b"long enough"));
        assert!(!verify(&one, b"long enougH") && !verify("", b"long enough"));
    }

    #[test]
    fn rejects_empty_secrets_and_unsupported_hashes() {
        assert!(matches!(hash(b""), Err(SecretError::Empty)));
        let argon2i = "$argon2i$v=19$m=4096,t=3,p=1$c29tZXNhbHQ$iWh06vD8Fy27wf9npn6FXWiCX4K6pW6Ue1Bnzz07Z8A";
        for phc in ["plain", "$2y$10$abcdefghijklmnopqrstuv", argon2i, "$argon2id$v=19$m=19456,t=2,p=1"] {
            assert!(matches!(check_hash(phc), Err(SecretError::InvalidHash(_))), "{phc}");
        }
        let costly = hash(b"long enough").unwrap().replace("t=2", "t=99");
        assert!(matches!(check_hash(&costly), Err(SecretError::TooExpensive)));
    }
}
