//! The rosters of `vectors/rosters.json`, and a verifier that lets mutated statements reach the rules behind their signatures.

#![allow(dead_code, reason = "each target uses a part")]

use std::sync::LazyLock;

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::signing::{
    MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};
use serde_json::Value;

use crate::vectors;

pub static VECTOR: LazyLock<Value> = LazyLock::new(|| vectors::parse(include_str!("../../vectors/rosters.json")));
pub static CONSORTIUM: LazyLock<ConsortiumId> =
    LazyLock::new(|| VECTOR["consortium_id"].as_str().expect("a string").parse().expect("an id"));
pub static NOW: LazyLock<UnixSeconds> = LazyLock::new(|| UnixSeconds(VECTOR["time"].as_u64().expect("a time")));

pub fn read_roster(name: &str) -> SignedRoster {
    let bytes = vectors::decode_hex(&VECTOR["rosters"][name]["signed_roster"]);
    codec::decode(&bytes, ROSTER_BYTES_MAX).expect("a signed roster")
}

pub fn found_chain() -> RosterChain {
    RosterChain::found(&CONSORTIUM, &read_roster("founding"), &LenientVerifier).expect("the vector verifies")
}

/// Accepts every signature that does not begin with two zeros, so the input decides which ones are valid.
pub struct LenientVerifier;

impl SignatureVerifier for LenientVerifier {
    fn verify_p384(&self, _: &P384PublicKey, _: &[u8], signature: &P384Signature) -> bool {
        is_accepted(signature.as_bytes())
    }

    fn verify_ml_dsa_65(&self, _: &MlDsa65PublicKey, _: &[u8], signature: &MlDsa65Signature) -> bool {
        is_accepted(signature.as_bytes())
    }

    fn verify_ml_dsa_87(&self, _: &MlDsa87PublicKey, _: &[u8], signature: &MlDsa87Signature) -> bool {
        is_accepted(signature.as_bytes())
    }
}

fn is_accepted(signature: &[u8]) -> bool {
    !signature.starts_with(&[0, 0])
}
