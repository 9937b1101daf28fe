//! Signs requests according to <https://www.standardwebhooks.com>, so that receivers can use its libraries.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;

/// Shorter secrets could be brute-forced.
const MIN_SECRET_BYTES: usize = 16;
const MAX_SECRETS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error("not valid base64; generate one with: echo whsec_$(openssl rand -base64 32)")]
    NotBase64,
    #[error(
        "shorter than {MIN_SECRET_BYTES} bytes; generate one with: echo whsec_$(openssl rand -base64 32)"
    )]
    TooShort,
    #[error(
        "more than {MAX_SECRETS} secrets in the file; keep the new one and, during rotation, the old one"
    )]
    TooMany,
}

/// The signing keys. Two keys allow rotating the secret one receiver at a time.
pub(crate) struct SigningSecrets(Vec<SigningSecret>);

struct SigningSecret(hmac::Key);

/// Parses one secret per line.
impl FromStr for SigningSecrets {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let secrets = lines.map(str::parse).collect::<Result<Vec<SigningSecret>, _>>()?;
        match secrets.len() {
            0 => Err(SecretError::TooShort),
            1..=MAX_SECRETS => Ok(Self(secrets)),
            _ => Err(SecretError::TooMany),
        }
    }
}

impl SigningSecrets {
    /// Returns the `webhook-signature` header value. A receiver accepts the request if any signature
    /// verifies.
    pub(crate) fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let signatures: Vec<String> = self.0.iter().map(|secret| secret.sign(id, timestamp, body)).collect();
        signatures.join(" ")
    }
}

impl FromStr for SigningSecret {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let text = text.trim();
        let encoded = text.strip_prefix("whsec_").unwrap_or(text);
        let bytes = BASE64_STANDARD.decode(encoded).map_err(|_| SecretError::NotBase64)?;
        if bytes.len() < MIN_SECRET_BYTES {
            return Err(SecretError::TooShort);
        }
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, &bytes)))
    }
}

impl SigningSecret {
    fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let mut signing = hmac::Context::with_key(&self.0);
        signing.update(format!("{id}.{timestamp}.").as_bytes());
        signing.update(body);
        format!("v1,{}", BASE64_STANDARD.encode(signing.sign()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test vector from the Standard Webhooks reference libraries.
    #[test]
    fn signature_matches_standard_webhooks_test_vector() {
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n";
        let signatures = |text: &str| {
            let secrets: SigningSecrets = text.parse().expect("secrets");
            secrets.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#)
        };
        let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(signatures(secret), expected);
        let both = signatures(&format!("whsec_{}\r\n\n{secret}", "QUJD".repeat(8)));
        assert_eq!(both.split(' ').map(|it| it.starts_with("v1,")).collect::<Vec<_>>(), [true; 2]);
        assert!(both.ends_with(&format!(" {expected}")));
    }

    #[test]
    fn invalid_secret_is_rejected() {
        let parse_error = |text: &str| text.parse::<SigningSecrets>().err();
        assert_eq!(parse_error("secret!"), Some(SecretError::NotBase64));
        assert_eq!([parse_error("whsec_c2VjcmV0"), parse_error("\n")], [Some(SecretError::TooShort); 2]);
        assert_eq!(parse_error(&format!("{}\n", "QUJD".repeat(8)).repeat(3)), Some(SecretError::TooMany));
    }
}
