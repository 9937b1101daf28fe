//! Generates tokens for gRPC clients, which only accept JWT-shaped tokens and read the expiry from them.
//!
//! The JWT header carries the token name. The rest is an ordinary opaque secret: no signature is verified.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;

use super::password_hash::{SecretError, random};

/// The end of 2099. In practice, a token is valid for as long as it is in the auth file.
const EXPIRES_AT_SECS: i64 = 4_102_444_799;
const SECRET_BYTES: usize = 32;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::credentials::Credentials;

    #[test]
    fn token_parses_to_its_name_and_secret() {
        let token = GrpcToken::new("billing").expect("generate token");
        let sent =
            Credentials::parse(format!("Bearer {}", token.text).as_bytes()).expect("parse credentials");
        assert_eq!((sent.name.as_str(), sent.secret.as_slice()), ("billing", token.secret.as_bytes()));
        assert_ne!(GrpcToken::new("billing").expect("generate token").text, token.text);
    }
}
