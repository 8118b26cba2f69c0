//! The oblivious pseudorandom function of RFC 9497: base mode, with the suite ristretto255-SHA512.

use cresset_interop::matching::EncodedGroupElement;
use curve25519_dalek::ristretto::{CompressedRistretto, RistrettoPoint};
use curve25519_dalek::scalar::Scalar;
use curve25519_dalek::traits::IsIdentity;
use sha2::{Digest, Sha512};
use zeroize::Zeroizing;

/// `contextString` (section 3.1).
const CONTEXT: &[u8] = b"OPRFV1-\x00-ristretto255-SHA512";

/// The OPRF output.
pub type Output = [u8; 64];

/// An input: at most 65,535 bytes.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    bytes: &'a [u8],
    length: [u8; 2],
}

/// The secret key of the answering hub.
pub struct OprfKey(Zeroizing<Scalar>);

/// The querying hub's secret blinding factor for one input.
pub struct Blind(Zeroizing<Scalar>);

impl<'a> Input<'a> {
    /// Returns `None` if the input is too long.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        Some(Self { bytes, length: u16::try_from(bytes.len()).ok()?.to_be_bytes() })
    }

    /// `HashToGroup`. Finding an input that maps to the identity is infeasible.
    fn hash_to_group(self) -> RistrettoPoint {
        RistrettoPoint::from_uniform_bytes(&expand_message(&[self.bytes], b"HashToGroup-"))
    }

    /// The last step of `Evaluate` and `Finalize`.
    fn hash_to_output(self, point: RistrettoPoint) -> Output {
        let element = point.compress().to_bytes();
        sha512(&[&self.length, self.bytes, &[0, 32], &element, b"Finalize"])
    }
}

impl OprfKey {
    /// `DeriveKeyPair`, without the public key.
    pub fn derive(seed: &[u8; 32], info: Input<'_>) -> Self {
        Self(derive_scalar(seed, info))
    }

    pub(crate) fn from_seed(seed: &[u8; 32]) -> Self {
        Self::derive(seed, Input { bytes: &[], length: [0; 2] })
    }

    /// Computes the output directly from an unblinded input (`Evaluate` in RFC 9497).
    pub fn evaluate(&self, input: Input<'_>) -> Output {
        input.hash_to_output(input.hash_to_group() * *self.0)
    }

    /// `BlindEvaluate`; `None` if the element is invalid.
    pub fn blind_evaluate(&self, blinded: &EncodedGroupElement) -> Option<EncodedGroupElement> {
        Some((decode_element(blinded)? * *self.0).compress().to_bytes())
    }
}

impl Blind {
    /// A scalar as the RFC serialises it; `None` if it is zero or not canonical.
    pub fn from_bytes(bytes: [u8; 32]) -> Option<Self> {
        let scalar: Option<Scalar> = Scalar::from_canonical_bytes(bytes).into();
        scalar.filter(|scalar| *scalar != Scalar::ZERO).map(|scalar| Self(Zeroizing::new(scalar)))
    }

    /// Derives the blinding factor for one position of a query, so that only one random seed has to be stored.
    pub(crate) fn from_seed(seed: &[u8; 32], position: usize) -> Self {
        Self(derive_scalar(seed, Input { bytes: &(position as u64).to_be_bytes(), length: [0, 8] }))
    }

    /// Blinds an input, to hide it from the answering hub (`Blind` in RFC 9497).
    pub fn blind(&self, input: Input<'_>) -> EncodedGroupElement {
        (input.hash_to_group() * *self.0).compress().to_bytes()
    }

    /// Unblinds the response and computes the output (`Finalize` in RFC 9497); `None` if the element is invalid.
    pub fn finalize(&self, input: Input<'_>, evaluated: &EncodedGroupElement) -> Option<Output> {
        Some(input.hash_to_output(decode_element(evaluated)? * self.0.invert()))
    }
}

/// Whether this is the canonical encoding of an element other than the identity.
pub fn is_valid(element: &EncodedGroupElement) -> bool {
    decode_element(element).is_some()
}

/// `DeserializeElement`.
fn decode_element(element: &EncodedGroupElement) -> Option<RistrettoPoint> {
    CompressedRistretto(*element).decompress().filter(|point| !point.is_identity())
}

fn derive_scalar(seed: &[u8; 32], info: Input<'_>) -> Zeroizing<Scalar> {
    let candidate = |counter: u8| {
        let wide = Zeroizing::new(expand_message(&[seed, &info.length, info.bytes, &[counter]], b"DeriveKeyPair"));
        Scalar::from_bytes_mod_order_wide(&wide)
    };
    let scalar = (0..=u8::MAX).map(candidate).find(|scalar| *scalar != Scalar::ZERO);
    Zeroizing::new(scalar.expect("256 consecutive zero hashes are infeasible"))
}

/// `expand_message_xmd` of RFC 9380 for 64 bytes, which is one block. The tag is `purpose` followed by the context.
fn expand_message(message: &[&[u8]], purpose: &[u8]) -> [u8; 64] {
    let tag_length = [(purpose.len() + CONTEXT.len()) as u8];
    let before: &[&[u8]] = &[&[0; 128]];
    let after: &[&[u8]] = &[&[0, 64, 0], purpose, CONTEXT, &tag_length];
    let first = sha512(&[before, message, after].concat());
    sha512(&[&first, &[1], purpose, CONTEXT, &tag_length])
}

fn sha512(parts: &[&[u8]]) -> [u8; 64] {
    let mut hash = Sha512::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize().into()
}
