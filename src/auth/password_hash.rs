//! Hashes secrets with argon2id, in PHC string format.

use argon2::password_hash::{PasswordHash, PasswordHasher, PasswordVerifier, SaltString};
use argon2::{Algorithm, Argon2, Params};
use ring::rand::{SecureRandom, SystemRandom};

/// Upper bounds on hash cost. Above these, a few requests could tie up a node.
const MAX_MEMORY_KIB: u32 = 256 * 1024;
const MAX_ROUNDS: u32 = 16;
const SALT_BYTES: usize = 16;
const MIN_SECRET_BYTES: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("a secret must have at least {MIN_SECRET_BYTES} bytes")]
    TooShort,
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
    if secret.len() < MIN_SECRET_BYTES {
        return Err(SecretError::TooShort);
    }
    let salt = SaltString::encode_b64(&random::<SALT_BYTES>()?);
    let salt = salt.map_err(|error| SecretError::Hashing(error.to_string()))?;
    let hash = Argon2::default().hash_password(secret, &salt);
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
    let invalid_hash = |error: argon2::password_hash::Error| SecretError::InvalidHash(error.to_string());
    let hash = PasswordHash::new(phc).map_err(invalid_hash)?;
    if hash.algorithm != Algorithm::Argon2id.ident() || hash.hash.is_none() || hash.salt.is_none() {
        return Err(SecretError::InvalidHash(format!("the algorithm is {}", hash.algorithm)));
    }
    let params = Params::try_from(&hash).map_err(invalid_hash)?;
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

    #[test]
    fn a_hash_verifies_only_its_secret() {
        let (one, other) = (hash(b"long enough").unwrap(), hash(b"long enough").unwrap());
        assert_ne!(one, other, "hashes should be salted");
        check_hash(&one).unwrap();
        assert!(verify(&one, b"long enough") && verify(&other, b"long enough"));
        assert!(!verify(&one, b"long enougH") && !verify("", b"long enough"));
    }

    #[test]
    fn rejects_short_secrets_and_unsupported_hashes() {
        assert!(matches!(hash(b"short"), Err(SecretError::TooShort)));
        let argon2i = "$argon2i$v=19$m=4096,t=3,p=1$c29tZXNhbHQ$iWh06vD8Fy27wf9npn6FXWiCX4K6pW6Ue1Bnzz07Z8A";
        for phc in ["plain", "$2y$10$abcdefghijklmnopqrstuv", argon2i, "$argon2id$v=19$m=19456,t=2,p=1"] {
            assert!(matches!(check_hash(phc), Err(SecretError::InvalidHash(_))), "{phc}");
        }
        let costly = hash(b"long enough").unwrap().replace("t=2", "t=99");
        assert!(matches!(check_hash(&costly), Err(SecretError::TooExpensive)));
    }
}
