//! Searching objects by value, and by words.

use cresset_hub::publish::response::UnitLabel;
use cresset_protocol::ids::HubId;
use serde::{Deserialize, Serialize};

use crate::log::types::Anchoring;
use crate::objects::types::ObjectSummary;

/// `GET /v1/search?q=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchQuery {
    /// The value, in any spelling.
    pub q: String,
    /// At most this many objects.
    pub limit: Option<usize>,
}

/// `POST /v1/search`: many values at once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchOrder {
    /// The values, in any spelling.
    pub values: Vec<String>,
    /// At most this many objects for each.
    pub limit: Option<usize>,
}

/// What was found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchAnswer {
    /// For each value, in the order of the question.
    pub values: Vec<SoughtValue>,
    /// Whether objects are still being indexed after an upgrade, so that searches are slow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub indexing: bool,
}

/// One value, and the objects that brought it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SoughtValue {
    /// As it was asked for.
    pub value: String,
    /// What it was read as, in words.
    pub kind: String,
    /// The newest first.
    pub objects: Vec<FoundObject>,
    /// The country of each hub that published one of these objects: two hubs of one country count twice.
    #[serde(default)]
    pub reported_by: Vec<String>,
    /// Whether there may be others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}

/// An object with units that hold the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundObject {
    /// Which one, whose, and since when it is here.
    pub summary: ObjectSummary,
    /// The hub that published it: a hub can have several logs.
    #[serde(skip)]
    pub hub: Option<HubId>,
    /// Its origin if it came by transfer, such as `FI in north`. The summary then names the importing hub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// Its title.
    pub title: String,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// How firmly its leaf is anchored.
    pub anchoring: Anchoring,
    /// The units; of a crowd the first ones.
    pub units: Vec<FoundUnit>,
}

/// A unit that holds the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundUnit {
    /// The unit.
    pub unit: UnitLabel,
    /// What it says: an address in the network that was asked for, for example.
    pub value: String,
}

/// A result with what could not be searched.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchResponse {
    /// What was found.
    #[serde(flatten)]
    pub found: SearchAnswer,
    /// Stored objects that cannot be read; any of them may hold a value.
    #[serde(default)]
    pub unreadable_objects: u64,
}

/// Values of one question.
pub const VALUES_MAX: usize = 1_000;

/// `POST /v1/search/explain`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListingOrder {
    /// The values, in any spelling.
    pub values: Vec<String>,
    /// At most this many objects for each.
    pub limit: Option<usize>,
    /// Name or id of the account whose lists are meant; by default a system of the hub's own organisation.
    pub account: Option<String>,
    /// The `min_score` that the lists are requested with.
    #[serde(default)]
    pub min_score: u8,
}

/// The answer to a [`ListingOrder`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListingAnswer {
    /// For each value, in the order of the question.
    pub explanations: Vec<Explanation>,
}

/// Whether one value is listed, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Explanation {
    /// As it was asked for.
    pub value: String,
    /// Whether any report puts the value, or a network with it, into the lists.
    pub listed: bool,
    /// Why the guard keeps it out, whoever reports it.
    pub guard: Option<String>,
    /// Each indicator that has the value, or a part of it such as an address in a network.
    pub reports: Vec<ReportVerdict>,
}

/// What the lists do with one value of one indicator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportVerdict {
    /// The UUID of its object.
    pub object: String,
    /// The country of the hub that published it.
    pub country: String,
    /// The value in canonical form.
    pub value: String,
    /// Whether this report puts it into the lists.
    pub listed: bool,
    /// Its score, unless policy withholds it.
    pub score: Option<u8>,
    /// Why.
    pub reason: String,
}
