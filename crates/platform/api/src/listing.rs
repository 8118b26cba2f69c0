//! Why a value is in the block lists, or is not.

use serde::{Deserialize, Serialize};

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
