//! An issuer's public keys, and the signature algorithms. jsonwebtoken's own backends would add a second cryptography
//! library, so it verifies through ring. There is deliberately no HMAC.

use anyhow::{Context, ensure};
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// A token without a key ID is tried with every key.
const MAX_KEYS: usize = 100;

#[derive(Debug)]
pub(in crate::auth) struct KeySet {
    usable: Vec<(Jwk, DecodingKey)>,
    /// The ID of each other key, and why it was skipped.
    skipped: Vec<(Option<String>, &'static str)>,
}

/// The error completes the sentence "the key was skipped because …".
fn parse_key(key: Value) -> Result<(Jwk, DecodingKey), &'static str> {
    const UNSUPPORTED: &str = "it is malformed, or not an RSA, P-256, P-384 or Ed25519 key";
    if key["crv"] == "P-521" {
        return Err(UNSUPPORTED);
    }
    let jwk: Jwk = serde_json::from_value(key).map_err(|_| UNSUPPORTED)?;
    let key = DecodingKey::from_jwk(&jwk).map_err(|_| UNSUPPORTED)?;
    let is_for_signatures = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature))
        && jwk
            .common
            .key_operations
            .as_ref()
            .is_none_or(|operations| operations.contains(&KeyOperations::Verify));
    match key.kind() {
        _ if key.family() == AlgorithmFamily::Hmac => Err("it is a shared secret"),
        _ if !is_for_signatures => Err("its use or key_ops excludes signatures"),
        DecodingKeyKind::RsaModulusExponent { n, .. } if n.len() < 2048 / 8 => {
            Err("it has fewer than 2,048 bits")
        }
        _ => Ok((jwk, key)),
    }
}

impl KeySet {
    /// Parses a JWKS document, and skips the keys that cannot verify signatures. The result may have no usable key,
    /// because that is how an issuer revokes its last one.
    pub(in crate::auth) fn parse(json: &str) -> anyhow::Result<Self> {
        const MALFORMED: &str = "not a JWKS document with a list of keys";
        // This fails only if it is already installed.
        PROVIDER.install_default().ok();
        // The parser's error could quote a private key.
        let document: Value = serde_json::from_str(json).ok().context(MALFORMED)?;
        let entries = document["keys"].as_array().context(MALFORMED)?;
        ensure!(entries.is_empty() || entries.iter().any(|key| key["kty"].is_string()), MALFORMED);
        let mut keys = Self { usable: Vec::new(), skipped: Vec::new() };
        for key in entries {
            match parse_key(key.clone()) {
                Ok(usable) => keys.usable.push(usable),
                Err(reason) => keys.skipped.push((key["kid"].as_str().map(str::to_owned), reason)),
            }
        }
        ensure!(keys.usable.len() <= MAX_KEYS, "expected at most {MAX_KEYS} signing keys");
        Ok(keys)
    }

    /// Fails if no token can be valid.
    pub(in crate::auth) fn check_usable(&self) -> anyhow::Result<()> {
        let skipped = self.skipped.first().map(|(_, reason)| format!("; a key was skipped because {reason}"));
        ensure!(
            !self.usable.is_empty(),
            "the key set has no usable key, which revokes all earlier ones; publish an RSA, EC or Ed25519 signing key{}",
            skipped.unwrap_or_default()
        );
        Ok(())
    }

    /// Why the key that a token names was skipped, if it was.
    pub(super) fn skip_reason(&self, header: &Header) -> Option<&'static str> {
        self.skipped.iter().find(|(id, _)| *id == header.kid).map(|(_, reason)| *reason)
    }

    /// The keys that may have signed a token. A key that names its algorithm is used with no other.
    pub(super) fn candidates(&self, header: &Header) -> Vec<&DecodingKey> {
        let fits = |(jwk, key): &&(Jwk, DecodingKey)| {
            key.family() == header.alg.family()
                && jwk
                    .common
                    .key_algorithm
                    .is_none_or(|own| Algorithm::try_from(own).is_ok_and(|it| it == header.alg))
                && header
                    .kid
                    .as_ref()
                    .zip(jwk.common.key_id.as_ref())
                    .is_none_or(|(wanted, own)| wanted == own)
        };
        self.usable.iter().filter(fits).map(|(_, key)| key).collect()
    }
}

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let result = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &algorithms::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &algorithms::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &algorithms::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &algorithms::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &algorithms::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &algorithms::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(signature::Error::new()),
                };
                // Some Java providers publish the modulus with a sign byte.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(parameters, message, signature)
            }
            DecodingKeyKind::SecretOrDer(key) => {
                let algorithm: &dyn algorithms::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &algorithms::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &algorithms::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &algorithms::ED25519,
                    _ => return Err(signature::Error::new()),
                };
                UnparsedPublicKey::new(algorithm, key).verify(message, signature)
            }
        };
        result.map_err(|_| signature::Error::new())
    }
}
