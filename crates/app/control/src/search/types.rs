//! Searching objects by value, and by words.

use cresset_analysis::ObservedPeriod;
use cresset_hub::publish::response::UnitLabel;
use cresset_protocol::ids::HubId;
use serde::{Deserialize, Serialize};

use crate::log::types::Anchoring;
use crate::objects::types::ObjectSummary;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchQuery {
    /// The value, in any notation.
    pub q: String,
    /// At most this many objects.
    pub limit: Option<usize>,
}

/// Many values at once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ValueSearchRequest {
    /// The values, in any notation.
    pub values: Vec<String>,
    /// Maximum number of objects per value.
    pub limit: Option<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueSearchResults {
    /// One result per value, in request order.
    pub values: Vec<ValueSearchResult>,
    /// Whether objects are still being indexed after an upgrade, so that searches are slow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub indexing: bool,
}

/// A searched value and the objects that contain it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueSearchResult {
    /// The value as given in the request.
    pub value: String,
    /// The detected type of the value.
    pub kind: String,
    /// The newest first.
    pub objects: Vec<FoundObject>,
    /// The country of each hub that published one of these objects: two hubs of one country count twice.
    #[serde(default)]
    pub reported_by: Vec<String>,
    /// The number of independent sources among those hubs' objects. Only if one value is searched, several hubs have it,
    /// and the objects are not very large.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<usize>,
    /// Whether more objects may match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}

/// An object with units that hold the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundObject {
    /// The object's metadata.
    pub summary: ObjectSummary,
    /// The hub that published it: a hub can have several logs.
    #[serde(skip)]
    pub hub: Option<HubId>,
    /// For an object from another consortium: its origin, as `COUNTRY in PARTNER`. The summary names the importing hub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    pub title: String,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// The author's date, in POSIX seconds. Never later than its arrival.
    #[serde(default)]
    pub reported_at: u64,
    /// Whether `reported_at` is the arrival, because the date is missing or in the future.
    #[serde(default)]
    pub undated: bool,
    /// When the activity was seen, if the object says so.
    pub observed: Option<ObservedPeriod>,
    /// Whether the object's log leaf is signed, and witnessed by other hubs.
    pub anchoring: Anchoring,
    /// The matching units, up to a limit.
    pub units: Vec<FoundUnit>,
}

/// A unit that holds the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundUnit {
    pub unit: UnitLabel,
    /// The unit's own value, such as an address inside the searched network.
    pub value: String,
}

/// Search results, with the number of objects that could not be searched.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchResponse {
    #[serde(flatten)]
    pub found: ValueSearchResults,
    /// Stored objects that cannot be read; any of them may hold a value.
    #[serde(default)]
    pub unreadable_objects: u64,
}

/// Maximum number of values per request.
pub const VALUES_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockListExplainRequest {
    /// The values, in any notation.
    pub values: Vec<String>,
    /// Maximum number of objects per value.
    pub limit: Option<usize>,
    /// Name or id of the account whose lists are meant; by default a system of the hub's own organisation.
    pub account: Option<String>,
    /// The `min_score` that the lists are requested with.
    pub min_score: Option<u8>,
}

/// The response to a [`BlockListExplainRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockListExplainResponse {
    /// One explanation per value, in request order.
    pub explanations: Vec<BlockListExplanation>,
}

/// Whether one value is listed, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockListExplanation {
    /// The value as given in the request.
    pub value: String,
    /// Whether the lists block the value, as a look-up says.
    pub listed: bool,
    /// The entry that blocks it, if that is not the value itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    /// Why the allowlist of benign values excludes it, regardless of reports.
    pub guard: Option<String>,
    /// Each indicator that has the value, or a part of it such as an address in a network.
    pub reports: Vec<ReportVerdict>,
}

/// The block-list decision for one value of one indicator.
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
    /// The reason for the decision.
    pub reason: String,
}
