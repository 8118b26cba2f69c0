//! Policy bundles: schema and policies under one digest.

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::PolicyDigest;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Maximum size of an encoded bundle.
pub const BUNDLE_BYTES_MAX: usize = 1 << 20;

const BASELINE_SCHEMA: &str = include_str!("schema.cedarschema");
const BASELINE_POLICIES: &str = include_str!("baseline.cedar");

/// Which layer a bundle belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
pub enum Layer {
    /// Shipped with the program.
    #[n(0)]
    Baseline,
    /// Agreed by the consortium; the roster contains its digest.
    #[n(1)]
    Consortium,
    /// A hub's own national policy.
    #[n(2)]
    National,
}

impl Layer {
    /// The layer's name in text and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Baseline => "baseline",
            Self::Consortium => "consortium",
            Self::National => "national",
        }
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
    /// Layer.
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
