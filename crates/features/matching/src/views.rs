//! What the service takes and returns. Times are POSIX seconds, and identifiers hyphenated UUIDs.

use cresset_alerts::HubName;
use cresset_hub::states;
use serde::{Deserialize, Serialize};

/// A question to other hubs. It has no `Debug`, so that it cannot be logged.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AskForm {
    /// In any spelling.
    pub values: Vec<String>,
    /// Why, for the own hub's list.
    pub reason: String,
    /// Hubs by country, domain or id; by default all that take part.
    pub to: Vec<String>,
}

/// A value of a query that one hub is to be shown.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RevealForm {
    /// In any spelling.
    pub value: String,
    /// A hub that has it, by country, domain or id.
    pub to: String,
    /// The question to that hub.
    pub text: String,
}

states! {
    /// What the answers say about a value, or about all values of a query.
    Verdict {
        /// A hub has it.
        Match = "match",
        /// Every hub that was asked has answered, and none has it.
        NoMatch = "no-match",
        /// No hub is known to have it, but some have not answered.
        Unknown = "unknown",
    }
}

states! {
    /// What one hub has said.
    HolderState {
        /// It has at least one of the values.
        Match = "match",
        /// It has none of them.
        NoMatch = "no-match",
        /// It may still answer.
        Waiting = "waiting",
        /// It will not answer.
        Refused = "refused",
        /// It could not be asked, stayed silent, or gave an answer that is of no use.
        Unknown = "unknown",
    }
}

states! {
    /// What became of another hub's query.
    ReceivedState {
        /// It waits for a person's approval.
        Waiting = "waiting",
        /// It is decided, and the reply is not sent yet.
        Sending = "sending",
        /// It was answered.
        Answered = "answered",
        /// It was refused.
        Refused = "refused",
        /// No reply was sent.
        Unanswered = "unanswered",
    }
}

/// An own query with its results.
#[derive(Clone, Serialize, Deserialize)]
pub struct QueryView {
    /// Its UUID.
    pub id: String,
    /// When it was sent.
    pub at: u64,
    /// Who asked.
    pub by: String,
    /// Why.
    pub reason: String,
    /// Its elements, padding included: what it costs of each quota.
    pub size: usize,
    /// About all values together.
    pub verdict: Verdict,
    /// The distinct values, in the order in which they were given.
    pub values: Vec<ValueView>,
    /// The hubs that were to be asked.
    pub hubs: Vec<HolderView>,
    /// The values that were shown to a hub.
    pub revealed: Vec<Revealed>,
}

/// One asked value.
#[derive(Clone, Serialize, Deserialize)]
pub struct ValueView {
    /// In its canonical spelling.
    pub value: String,
    /// What it was read as, in words.
    pub kind: String,
    /// What the answers say.
    pub verdict: Verdict,
    /// The hubs that have it.
    pub hubs: Vec<HubName>,
}

/// One hub's part in a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HolderView {
    /// The hub.
    pub hub: HubName,
    /// What it has said.
    pub state: HolderState,
    /// How many of the values it has.
    pub matches: usize,
    /// Of a refusal: `quota`, `declined`, `no-offer`, `invalid` or `other`.
    pub cause: Option<String>,
    /// Why there is no result, in words.
    pub detail: Option<String>,
    /// When the offer was made that the result is about; while the hub is waited for, its newest one.
    pub offer_at: Option<u64>,
}

/// A value that was shown to a hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct Revealed {
    /// In its canonical spelling.
    pub value: String,
    /// The hub.
    pub to: HubName,
    /// The object that holds it.
    pub object: String,
    /// The last request about that object; answers refer to it.
    pub request: Option<String>,
}

/// The state of private matching at this hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct Overview {
    /// Whether the roster gives this hub the role.
    pub takes_part: bool,
    /// Whether it is configured to make offers.
    pub offers: bool,
    /// Its current offer.
    pub offer: Option<OwnOffer>,
    /// The other hubs that take part.
    pub hubs: Vec<PeerOffer>,
    /// Own queries, newest first.
    pub queries: Vec<QuerySummary>,
    /// Other hubs' queries: those that wait for a person, then the newest.
    pub received: Vec<ReceivedQuery>,
    /// Values that other hubs have revealed, with a request that is not answered.
    pub revealed: Vec<RevealedHere>,
}

/// This hub's offer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OwnOffer {
    /// Its UUID.
    pub id: String,
    /// When it was made.
    pub at: u64,
    /// The values in it, with their parts.
    pub values: usize,
    /// Indicators of matchable objects that their own markings keep out of it. What policy hides from the account is not counted.
    pub held_back: usize,
    /// Whether older values did not fit.
    pub is_cut: bool,
    /// The hubs that got it.
    pub recipients: Vec<HubName>,
}

/// Another hub that takes part.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerOffer {
    /// The hub.
    pub hub: HubName,
    /// Its newest offer, unless that has expired.
    pub offer: Option<OfferTerms>,
}

/// What an offer says besides its tags.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OfferTerms {
    /// When it was made.
    pub at: u64,
    /// Its tags, padding included.
    pub size: usize,
    /// The hub's ordinary quota.
    pub per_day: u64,
    /// Whether a person approves each query.
    pub needs_approval: bool,
}

/// An own query in a list.
#[derive(Clone, Serialize, Deserialize)]
pub struct QuerySummary {
    /// Its UUID.
    pub id: String,
    /// When it was sent.
    pub at: u64,
    /// Who asked.
    pub by: String,
    /// Why.
    pub reason: String,
    /// How many values it has.
    pub values: usize,
    /// About all of them together.
    pub verdict: Verdict,
}

/// Another hub's query: all that a holder knows of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceivedQuery {
    /// Its UUID.
    pub id: String,
    /// The asker.
    pub from: HubName,
    /// When it arrived.
    pub at: u64,
    /// Its elements, padding included.
    pub size: usize,
    /// What became of it.
    pub state: ReceivedState,
    /// The cause of a refusal, or why no reply was sent.
    pub detail: Option<String>,
    /// Who approved or refused it.
    pub by: Option<String>,
}

/// A value that another hub has revealed to this one.
#[derive(Clone, Serialize, Deserialize)]
pub struct RevealedHere {
    /// The request to answer.
    pub request: String,
    /// The hub that asks.
    pub from: HubName,
    /// When it arrived.
    pub at: u64,
    /// Its question.
    pub text: String,
    /// What this hub has.
    pub holding: Holding,
}

/// What this hub has about a revealed value.
#[derive(Clone, Serialize, Deserialize)]
pub struct Holding {
    /// The value.
    pub value: String,
    /// Own objects with it that the reader sees.
    pub objects: Vec<OwnObject>,
    /// Whether there are more.
    pub more: bool,
}

/// An object of this hub.
#[derive(Clone, Serialize, Deserialize)]
pub struct OwnObject {
    /// Its UUID.
    pub uuid: String,
    /// Its title; empty if it has none that the reader sees.
    pub title: String,
}
