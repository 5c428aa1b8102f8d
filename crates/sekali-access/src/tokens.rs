//! Generates the secrets of access tokens and console sessions. Only their hashes are stored.

use std::time::Duration;

use ring::rand::{SecureRandom as _, SystemRandom};
use sekali_model::reason::Role;
use sha2::{Digest as _, Sha256};

use crate::{AddToken, SecretHash};

/// No secret could be generated.
#[derive(Debug, thiserror::Error)]
#[error("the system's random number generator failed")]
pub struct RandomError;

/// Generates a token. Returns the transaction that stores its hash, and its secret.
pub fn new_token(
    name: &str,
    role: Role,
    good_for: Option<Duration>,
) -> Result<(AddToken, String), RandomError> {
    let secret = new_secret()?;
    let secret_hash = secret_hash(&secret);
    let id = hex::encode(&secret_hash[..6]);
    let add = AddToken {
        id,
        name: name.to_owned(),
        role,
        reads_bodies: false,
        secret_hash,
        good_for,
    };
    Ok((add, secret))
}

/// Generates a secret with 256 random bits.
pub fn new_secret() -> Result<String, RandomError> {
    let mut bytes = [0; 32];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| RandomError)?;
    Ok(format!("sek_{}", hex::encode(bytes)))
}

/// Returns the hash under which a secret is stored.
pub fn secret_hash(secret: &str) -> SecretHash {
    Sha256::digest(secret).into()
}
