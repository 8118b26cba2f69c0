//! Policy bundles: schema and policies under one digest.

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::PolicyDigest;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

/// Maximum size of an encoded bundle.
pub const BUNDLE_BYTES_MAX: usize = 1 << 20;

const BASELINE_SCHEMA: &str = include_str!("schema.cedarschema");
const BASELINE_POLICIES: &str = include_str!("baseline.cedar");

cresset_protocol::states! {
    /// Which layer a bundle belongs to.
    #[derive(PartialOrd, Ord, Hash, Encode, Decode)]
    #[cbor(index_only)]
    Layer {
        /// Shipped with the program.
        #[n(0)]
        Baseline = "baseline",
        /// Agreed by the consortium; the roster contains its digest.
        #[n(1)]
        Consortium = "consortium",
        /// A hub's own national policy.
        #[n(2)]
        National = "national",
    }
}

/// A set of policies that take effect together.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PolicyBundle {
    /// A human-readable name.
    #[n(0)]
    pub name: String,
    /// Increases with each change.
    #[n(1)]
    pub version: u64,
    #[n(2)]
    pub layer: Layer,
    /// The Cedar schema that the policies were written for. Only the baseline's is enforced; in other layers it is informational.
    #[n(3)]
    pub schema: String,
    /// Cedar policies.
    #[n(4)]
    pub policies: String,
}

impl PolicyBundle {
    /// The built-in baseline policy, which other layers can only tighten.
    pub fn baseline() -> Self {
        Self::overlay("cresset-baseline", 3, Layer::Baseline, BASELINE_POLICIES)
    }

    /// Creates a bundle with the baseline's schema.
    pub fn overlay(name: &str, version: u64, layer: Layer, policies: &str) -> Self {
        Self { name: name.to_owned(), version, layer, schema: BASELINE_SCHEMA.to_owned(), policies: policies.into() }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes canonical bytes from outside.
    ///
    /// # Errors
    /// The bytes are not a canonically encoded bundle, or exceed [`BUNDLE_BYTES_MAX`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, BUNDLE_BYTES_MAX)
    }

    /// Digest under the POLICY domain.
    pub fn digest(&self) -> PolicyDigest {
        PolicyDigest(domain::POLICY.digest(&[&self.to_bytes()]))
    }

    /// SHA-256 of the schema's text.
    pub fn schema_digest(&self) -> [u8; 32] {
        Sha256::digest(self.schema.as_bytes()).into()
    }
}
