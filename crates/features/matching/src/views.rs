//! Request and response types. Times are POSIX seconds, and identifiers are hyphenated UUIDs.

use cresset_alerts::HubName;
use cresset_hub::states;
use serde::{Deserialize, Serialize};

/// A request to query other hubs. It does not implement `Debug`, so that the values cannot be logged.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MatchQueryForm {
    /// The values to query. They are normalised.
    pub values: Vec<String>,
    /// The reason for the query, which is only stored locally.
    pub reason: String,
    /// Hubs by country, domain or id; by default all that take part.
    pub to: Vec<String>,
}

/// A request to reveal a queried value to one hub.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RevealForm {
    /// The value to reveal. It is normalised.
    pub value: String,
    /// A hub that has the value, by country, domain or id.
    pub to: String,
    /// The question to that hub.
    pub text: String,
}

states! {
    /// The combined result of all hubs for one value or a whole query.
    Verdict {
        /// At least one hub has the value.
        Match = "match",
        /// Every queried hub has answered, and none has the value.
        NoMatch = "no-match",
        /// No match so far, but some hubs have not answered.
        Unknown = "unknown",
    }
}

states! {
    /// One hub's result for a query.
    HolderState {
        /// The hub has at least one of the values.
        Match = "match",
        /// The hub has none of the values.
        NoMatch = "no-match",
        /// The hub may still answer.
        Waiting = "waiting",
        /// The hub refused the query.
        Refused = "refused",
        /// The hub could not be queried, did not answer, or sent an unusable answer.
        Unknown = "unknown",
    }
}

states! {
    /// The state of a query received from another hub.
    ReceivedState {
        /// The query awaits manual approval.
        Waiting = "waiting",
        /// The query is decided, but the reply is not yet sent.
        Sending = "sending",
        /// An answer was sent.
        Answered = "answered",
        /// A refusal was sent.
        Refused = "refused",
        /// No reply was sent.
        Unanswered = "unanswered",
    }
}

/// A sent query with its results.
#[derive(Clone, Serialize, Deserialize)]
pub struct QueryView {
    /// The query's UUID.
    pub id: String,
    /// When it was sent.
    pub at: u64,
    /// Who asked.
    pub by: String,
    pub reason: String,
    /// The number of elements including padding, which is charged to the quota at each hub.
    pub size: usize,
    /// The combined result for all values.
    pub verdict: Verdict,
    /// The distinct values, in the order in which they were given.
    pub values: Vec<ValueView>,
    /// The result from each addressed hub.
    pub hubs: Vec<HolderView>,
    /// The values that were revealed to a hub.
    pub revealed: Vec<RevealedValue>,
}

/// The result for one queried value.
#[derive(Clone, Serialize, Deserialize)]
pub struct ValueView {
    /// The value in canonical form.
    pub value: String,
    /// The name of the detected type.
    pub kind: String,
    /// The combined result of all hubs.
    pub verdict: Verdict,
    pub hubs: Vec<HubName>,
}

/// One hub's result for a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HolderView {
    pub hub: HubName,
    /// The hub's result.
    pub state: HolderState,
    /// The number of matching values.
    pub matches: usize,
    /// The cause of a refusal: `quota`, `declined`, `no-offer`, `invalid` or `other`.
    pub cause: Option<String>,
    /// A readable explanation if there is no result.
    pub detail: Option<String>,
    /// The creation time of the offer that the result is based on, or of the hub's newest offer while waiting.
    pub offer_at: Option<u64>,
}

/// A value that was revealed to a hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct RevealedValue {
    /// The value in canonical form.
    pub value: String,
    pub to: HubName,
    /// The object that contains the value.
    pub object: String,
    /// The last request about that object; answers refer to it.
    pub request: Option<String>,
}

/// The state of private matching at this hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct MatchingOverview {
    /// Whether this hub has the roster role `matching`.
    pub takes_part: bool,
    /// Whether it is configured to make offers.
    pub offers: bool,
    /// This hub's current offer.
    pub offer: Option<OwnOffer>,
    /// The other hubs that take part.
    pub hubs: Vec<PeerOffer>,
    /// Sent queries, newest first.
    pub queries: Vec<QuerySummary>,
    /// Received queries: first those that await approval, then newest first.
    pub received: Vec<ReceivedQuery>,
    /// Values revealed by other hubs whose requests are still unanswered.
    pub revealed: Vec<IncomingReveal>,
}

/// This hub's offer: the keyed hashes of its matchable values, which it sends to other hubs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OwnOffer {
    /// The offer's UUID.
    pub id: String,
    /// When it was made.
    pub at: u64,
    /// The number of offered values, including parts such as the host of a URL.
    pub values: usize,
    /// The number of indicators excluded by their markings, not counting those that policy hides from the account.
    pub held_back: usize,
    /// Whether older values were left out because the offer reached its size limit.
    pub is_cut: bool,
    /// The hubs that received the offer.
    pub recipients: Vec<HubName>,
}

/// Another hub that takes part.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerOffer {
    pub hub: HubName,
    /// The hub's newest offer, unless it has expired.
    pub offer: Option<OfferMetadata>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OfferMetadata {
    /// When it was made.
    pub at: u64,
    /// The number of hashed values, including padding.
    pub size: usize,
    /// The hub's default daily quota.
    pub per_day: u64,
    /// Whether a person approves each query.
    pub needs_approval: bool,
}

/// A summary of a sent query.
#[derive(Clone, Serialize, Deserialize)]
pub struct QuerySummary {
    /// The query's UUID.
    pub id: String,
    /// When it was sent.
    pub at: u64,
    /// Who asked.
    pub by: String,
    pub reason: String,
    /// The number of values.
    pub values: usize,
    /// The combined result for all values.
    pub verdict: Verdict,
}

/// A query from another hub. The answering hub learns nothing beyond these fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceivedQuery {
    /// The query's UUID.
    pub id: String,
    /// The querying hub.
    pub from: HubName,
    /// When it arrived.
    pub at: u64,
    /// The number of elements, including padding.
    pub size: usize,
    /// The processing state.
    pub state: ReceivedState,
    /// The cause of a refusal, or why no reply was sent.
    pub detail: Option<String>,
    /// Who approved or refused it.
    pub by: Option<String>,
}

/// A value that another hub has revealed to this one.
#[derive(Clone, Serialize, Deserialize)]
pub struct IncomingReveal {
    /// The request to answer.
    pub request: String,
    /// The hub that asks.
    pub from: HubName,
    /// When it arrived.
    pub at: u64,
    /// The other hub's question.
    pub text: String,
    /// The value and the local objects that contain it.
    pub holding: LocalMatches,
}

/// This hub's objects that contain a revealed value.
#[derive(Clone, Serialize, Deserialize)]
pub struct LocalMatches {
    pub value: String,
    /// The matching objects that the reader may see.
    pub objects: Vec<OwnObject>,
    /// Whether the list is truncated.
    pub more: bool,
}

/// An object of this hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct OwnObject {
    pub uuid: String,
    /// The title, or empty if the reader sees none.
    pub title: String,
}
