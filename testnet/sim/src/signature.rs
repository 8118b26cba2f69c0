//! Signatures of the simulation: a hash keyed with the public key, so that a thousand hubs cost no lattice arithmetic.
//! Nobody in the simulation computes another hub's signature.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::signing::{
    LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey,
    P384Signature, SignatureVerifier,
};
use sha2::{Digest, Sha256};

#[derive(Clone, Copy, Debug)]
pub(super) struct KeyedHash;

/// Key pair of a simulated log.
pub(super) fn derive_simulated_log_keys(hub: u64) -> LogKeys {
    let p384: [u8; 97] = hash_to_length(&[&hub.to_be_bytes(), b"p384"]);
    let ml_dsa_65: [u8; 1952] = hash_to_length(&[&hub.to_be_bytes(), b"ml-dsa-65"]);
    LogKeys { p384: p384.into(), ml_dsa_65: ml_dsa_65.into() }
}

/// Signs as the holder of the keys.
pub(super) fn sign_checkpoint(keys: &LogKeys, checkpoint: Checkpoint, timestamp: UnixSeconds) -> SignedCheckpoint {
    let message = checkpoint.bytes_to_sign(timestamp);
    let p384: [u8; 96] = hash_to_length(&[keys.p384.as_bytes(), message.as_bytes()]);
    let ml_dsa_65: [u8; 3309] = hash_to_length(&[keys.ml_dsa_65.as_bytes(), message.as_bytes()]);
    let signatures = LogSignatures { p384: p384.into(), ml_dsa_65: ml_dsa_65.into() };
    SignedCheckpoint { checkpoint, timestamp, signatures }
}

impl SignatureVerifier for KeyedHash {
    fn verify_p384(&self, key: &P384PublicKey, message: &[u8], signature: &P384Signature) -> bool {
        hash_to_length::<96>(&[key.as_bytes(), message]) == signature.as_bytes()
    }

    fn verify_ml_dsa_65(&self, key: &MlDsa65PublicKey, message: &[u8], signature: &MlDsa65Signature) -> bool {
        hash_to_length::<3309>(&[key.as_bytes(), message]) == signature.as_bytes()
    }

    fn verify_ml_dsa_87(&self, key: &MlDsa87PublicKey, message: &[u8], signature: &MlDsa87Signature) -> bool {
        hash_to_length::<4627>(&[key.as_bytes(), message]) == signature.as_bytes()
    }
}

/// One digest, repeated to the length of the real thing: sizes on the simulated wire stay true.
fn hash_to_length<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    let digest = hash.finalize();
    let mut out = [0; N];
    for (byte, value) in out.iter_mut().zip(digest.iter().cycle()) {
        *byte = *value;
    }
    out
}
