//! The identity provider's public keys (RFC 7517), each with the algorithms that it may sign with.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde_json::Value;

const KEYS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct KeySet(Vec<JwtVerificationKey>);

pub(super) struct JwtVerificationKey {
    name: Option<String>,
    pub(super) algorithms: &'static [Algorithm],
    pub(super) key: DecodingKey,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Value>,
}

impl KeySet {
    /// Skips keys of other types and purposes; `None` if none is left.
    pub(super) fn parse(document: &[u8]) -> Option<Self> {
        let document: JwksDocument = serde_json::from_slice(document).ok()?;
        let parse = |key: Value| JwtVerificationKey::new(&serde_json::from_value(key).ok()?);
        let keys: Vec<JwtVerificationKey> = document.keys.into_iter().take(KEYS_MAX).filter_map(parse).collect();
        (!keys.is_empty()).then_some(Self(keys))
    }

    /// The key with this id; without an id, the only key.
    pub(super) fn find(&self, name: Option<&str>) -> Option<&JwtVerificationKey> {
        match (name, self.0.as_slice()) {
            (Some(name), keys) => keys.iter().find(|key| key.name.as_deref() == Some(name)),
            (None, [only]) => Some(only),
            (None, _) => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl JwtVerificationKey {
    fn new(key: &Jwk) -> Option<Self> {
        if !matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature)) {
            return None;
        }
        let algorithms = allowed_algorithms(&key.algorithm, key.common.key_algorithm)?;
        Some(Self { name: key.common.key_id.clone(), algorithms, key: DecodingKey::from_jwk(key).ok()? })
    }
}

/// Returns the JWT signature algorithms that we accept with one of the identity provider's keys, given its type and
/// the algorithm that it states. `None` means that the key is unusable.
///
/// Asymmetric algorithms only: a shared secret would let this hub forge tokens, and would allow algorithm
/// confusion.
fn allowed_algorithms(key: &AlgorithmParameters, stated: Option<KeyAlgorithm>) -> Option<&'static [Algorithm]> {
    match (key, stated) {
        // `alg` is optional (RFC 7517 section 4.4), and an RSA key implies neither padding nor hash.
        (AlgorithmParameters::RSA(_), None) => Some(&[
            Algorithm::RS256,
            Algorithm::RS384,
            Algorithm::RS512,
            Algorithm::PS256,
            Algorithm::PS384,
            Algorithm::PS512,
        ]),

        // An RSA key that states its algorithm is held to it.
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS256)) => Some(&[Algorithm::RS256]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS384)) => Some(&[Algorithm::RS384]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS512)) => Some(&[Algorithm::RS512]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS256)) => Some(&[Algorithm::PS256]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS384)) => Some(&[Algorithm::PS384]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS512)) => Some(&[Algorithm::PS512]),

        // A curve has exactly one algorithm, and a stated one must agree with it.
        (AlgorithmParameters::EllipticCurve(key), stated) => match (&key.curve, stated) {
            (EllipticCurve::P256, None | Some(KeyAlgorithm::ES256)) => Some(&[Algorithm::ES256]),
            (EllipticCurve::P384, None | Some(KeyAlgorithm::ES384)) => Some(&[Algorithm::ES384]),
            _ => None,
        },
        (AlgorithmParameters::OctetKeyPair(_), None | Some(KeyAlgorithm::EdDSA)) => Some(&[Algorithm::EdDSA]),

        // Shared secrets, and keys whose stated algorithm is not a signature algorithm of their type.
        _ => None,
    }
}
