//! A stored object with its proof, or converted to another format.

use cresset_hub::catalog::TransferOrigin;
use cresset_hub::publish::queued::QueuedRecipient;
use cresset_hub::publish::response::{LeafPosition, UnitLabel};
use cresset_interop::Formats;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::log::types::Anchoring;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conversion {
    /// A STIX bundle or a MISP event, with the labels that apply to each part.
    pub native: Value,
    /// What the conversion could not express.
    pub losses: Vec<String>,
}

/// One stored object, own or received.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectSummary {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Origin line (name) of the publisher's log.
    pub origin: String,
    /// Country of the owner.
    pub country: String,
    /// Number of the object's units (separately labelled parts) stored here.
    pub units: usize,
    /// Strictest TLP among those units.
    pub tlp: String,
    pub media_type: String,
    /// When it was stored, POSIX seconds.
    pub stored_at: u64,
    /// The log leaf that records the object's publication.
    pub leaf: LeafPosition,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectQuery {
    /// Seconds to wait for the object to arrive from another hub.
    pub wait_s: Option<u64>,
    /// This version or a newer one.
    pub version: Option<u64>,
}

/// The newest version of an object that this hub holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectResponse {
    pub summary: ObjectSummary,
    /// What an analyst reads first.
    #[serde(default)]
    pub overview: ObjectOverview,
    /// Each unit held, with its marking.
    pub units: Vec<UnitLabel>,
    /// The native document rebuilt from what this hub holds.
    pub native: serde_json::Value,
    /// Whether the object's log leaf is signed, and witnessed by other hubs.
    pub anchoring: Anchoring,
    /// Whether the leaf's inclusion in the owner's log was verified for this response.
    pub included: bool,
    /// The hubs that have not acknowledged its direct delivery from this hub.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queued: Vec<QueuedRecipient>,
    /// The objects that it is derived from. For another hub's object, only those that the owner disclosed to this hub.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub derived_from: Vec<ObjectInput>,
    /// The origin of an object imported from another consortium. The summary then names the hub that imported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transferred: Option<TransferOrigin>,
}

/// An object's title, tags and first values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ObjectOverview {
    /// The shortened title; empty if it has none.
    pub title: String,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// The first tags on the object as a whole.
    pub tags: Vec<String>,
    /// The first indicators, names and texts.
    pub values: Vec<ObjectValue>,
    /// How many more it has.
    pub more_values: usize,
}

/// An indicator, a name or a text in an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectValue {
    /// The format's name for its type, such as `ip-dst`.
    #[serde(rename = "type")]
    pub type_name: String,
    /// The shortened value.
    pub value: String,
    /// Its label.
    pub tlp: String,
    /// Its shortened comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

/// A version that an object is derived from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectInput {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
}

impl ObjectResponse {
    /// The rule file or signed file that the document wraps; empty if it is withheld.
    pub fn extract_wrapped_file(&self) -> Option<Vec<u8>> {
        Formats::default().get(&self.summary.media_type).ok()?.file_in(&self.native)
    }
}
