//! Random bytes from aws-lc's generator.

use thiserror::Error;
use zeroize::Zeroizing;

/// Fresh random bytes: identifiers, salts, nonces.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], RandomnessError> {
    let mut out = [0; N];
    fill(&mut out)?;
    Ok(out)
}

/// Fresh random bytes that are zeroized on drop.
pub fn random_secret<const N: usize>() -> Result<Zeroizing<[u8; N]>, RandomnessError> {
    let mut out = Zeroizing::new([0; N]);
    fill(out.as_mut_slice())?;
    Ok(out)
}

/// Copies a secret into zeroizing memory. Returns `None` unless it is `N` bytes long.
pub(crate) fn copy_secret<const N: usize>(bytes: &[u8]) -> Option<Zeroizing<[u8; N]>> {
    if bytes.len() != N {
        return None;
    }
    let mut secret = Zeroizing::new([0; N]);
    secret.copy_from_slice(bytes);
    Some(secret)
}

pub(crate) fn fill(out: &mut [u8]) -> Result<(), RandomnessError> {
    aws_lc_rs::rand::fill(out).map_err(|_| RandomnessError)
}

/// The random generator failed; nothing may be encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the random generator failed")]
pub struct RandomnessError;
