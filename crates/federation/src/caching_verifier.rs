//! Verifies each signature once: the thousands of objects of one file have the same checkpoint in their origin proofs.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use cresset_crypto::Verifier;
use cresset_protocol::hash::sha256;
use cresset_protocol::signing::{
    MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};

/// The cache is cleared when it reaches this size.
const REMEMBERED_MAX: usize = 4_096;

/// A signature verifier that caches valid log signatures.
#[derive(Debug, Default)]
pub struct CachingVerifier(Mutex<BTreeSet<[u8; 32]>>);

impl CachingVerifier {
    /// Keys and signatures have a fixed length per algorithm, so their concatenation is unambiguous.
    fn verify_cached(
        &self,
        algorithm: u8,
        [key, signature, message]: [&[u8]; 3],
        verify: impl FnOnce() -> bool,
    ) -> bool {
        let digest = sha256(&[&[algorithm], key, signature, message]);
        let cache = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache().contains(&digest) {
            return true;
        }

        if !verify() {
            return false;
        }

        let mut cache = cache();
        if cache.len() >= REMEMBERED_MAX {
            cache.clear();
        }
        cache.insert(digest);
        true
    }
}

impl SignatureVerifier for CachingVerifier {
    fn verify_p384(&self, key: &P384PublicKey, message: &[u8], signature: &P384Signature) -> bool {
        self.verify_cached(0, [key.as_bytes(), signature.as_bytes(), message], || {
            Verifier.verify_p384(key, message, signature)
        })
    }

    fn verify_ml_dsa_65(&self, key: &MlDsa65PublicKey, message: &[u8], signature: &MlDsa65Signature) -> bool {
        let verify = || Verifier.verify_ml_dsa_65(key, message, signature);
        self.verify_cached(1, [key.as_bytes(), signature.as_bytes(), message], verify)
    }

    fn verify_ml_dsa_87(&self, key: &MlDsa87PublicKey, message: &[u8], signature: &MlDsa87Signature) -> bool {
        Verifier.verify_ml_dsa_87(key, message, signature)
    }
}
