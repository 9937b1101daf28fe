//! Signs JWTs as an identity provider would.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ALGORITHM, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

pub const AUDIENCE: &str = "rs-registry";

/// An issuer with one ES256 key.
pub struct TestIssuer {
    pub url: String,
    pub key_id: String,
    key: EcdsaKeyPair,
}

pub fn epoch_secs() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs() as i64
}

impl TestIssuer {
    pub fn new(url: &str) -> Self {
        let random = SystemRandom::new();
        let encoded = EcdsaKeyPair::generate_pkcs8(&ALGORITHM, &random).expect("generate key");
        let key = EcdsaKeyPair::from_pkcs8(&ALGORITHM, encoded.as_ref(), &random).expect("parse key");
        Self { url: url.to_owned(), key_id: BASE64.encode(&key.public_key().as_ref()[1..9]), key }
    }

    pub fn jwks(&self) -> Value {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let (x, y) = (BASE64.encode(x), BASE64.encode(y));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.key_id, "x": x, "y": y}]})
    }

    /// Writes the keys to `dir`, and returns an `[[issuer]]` for an auth file there. The group `shop-*` may write
    /// `ORDERS`, and `admins` has the admin role.
    pub fn auth_entry(&self, dir: &Path) -> String {
        fs::write(dir.join("jwks.json"), self.jwks().to_string()).expect("write keys");
        self.auth_entry_with("keys_file = \"jwks.json\"")
    }

    /// Like [`Self::auth_entry`], with `settings` instead of the keys file.
    pub fn auth_entry_with(&self, settings: &str) -> String {
        format!(
            "[[issuer]]\nurl = \"{}\"\naudience = \"{AUDIENCE}\"\nname_claim = \"email\"\n{settings}\n\
             [[issuer.grant]]\nclaim = \"groups\"\nvalue = \"shop-*\"\nrole = \"write\"\napplications = [\"ORDERS\"]\n\
             [[issuer.grant]]\nclaim = \"groups\"\nvalue = \"admins\"\nrole = \"admin\"\n",
            self.url
        )
    }

    /// A token for `ann@example.org` in the group `shop-eu`, valid for an hour. `changes` replaces claims, and null
    /// removes one.
    pub fn token(&self, changes: Value) -> String {
        self.token_with_header(json!({}), changes)
    }

    pub fn token_with_header(&self, header_changes: Value, changes: Value) -> String {
        let encode = |mut object: Value, changes: Value| {
            let fields = object.as_object_mut().expect("an object");
            fields.extend(changes.as_object().cloned().expect("an object"));
            fields.retain(|_, value| !value.is_null());
            BASE64.encode(object.to_string())
        };
        let header = json!({"alg": "ES256", "typ": "JWT", "kid": self.key_id});
        let claims = json!({
            "iss": self.url, "aud": AUDIENCE, "sub": "u-1", "email": "ann@example.org", "groups": ["staff", "shop-eu"],
            "iat": epoch_secs(), "exp": epoch_secs() + 3600,
        });
        let message = format!("{}.{}", encode(header, header_changes), encode(claims, changes));
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).expect("sign");
        format!("{message}.{}", BASE64.encode(signature))
    }
}
