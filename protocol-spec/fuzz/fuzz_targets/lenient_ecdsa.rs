//! Stands in for ECDSA, so that mutated certificates and revocation lists reach the rules behind their signatures.

use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};

pub const ALGORITHMS: &[&dyn SignatureVerificationAlgorithm] = &[&LenientEcdsa];

/// Accepts every signature that begins like a DER sequence.
#[derive(Debug)]
struct LenientEcdsa;

impl SignatureVerificationAlgorithm for LenientEcdsa {
    fn verify_signature(&self, _key: &[u8], _message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        if signature.starts_with(&[0x30]) { Ok(()) } else { Err(InvalidSignature) }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P384
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_SHA384
    }
}
