//! Private matching messages and their JSON encoding.

use std::ops::RangeInclusive;

use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{HandlingRules, Marking, MarkingError, Tlp};
use data_encoding::HEXLOWER;

/// The purpose that a marking must state before a hub offers the marked values for private matching.
pub const MATCHABLE_PURPOSE: &str = "private-matching";
/// Seconds after which every holder destroys a message.
pub const LIFETIME_S: u64 = 2 * SECONDS_PER_DAY;
/// The numbers of elements that a query or an answer can have.
pub const QUERY_SIZES: [usize; 3] = [16, 128, 1_024];
/// Minimum number of tags in an offer, and the number packed into each JSON string.
pub const TAGS_MIN: usize = 1_024;
/// Maximum number of tags in an offer.
pub const TAGS_MAX: usize = 1 << 20;
/// Bytes that the UUID of an answer or a refusal shares with that of its query.
const SHARED_BYTES: usize = 8;

/// An encoded ristretto255 element. It must be validated before use.
pub type EncodedGroupElement = [u8; 32];

/// A private matching message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MatchMessage {
    pub id: ObjectUuid,
    /// When it was written, by its sender's clock.
    pub at: UnixSeconds,
    /// The content.
    pub body: MatchBody,
}

/// The four kinds of message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MatchBody {
    /// Keyed hashes (tags) of a hub's values, against which other hubs can match. Only that hub knows the key.
    Offer {
        /// The default daily quota of elements for each querying hub.
        per_day: u64,
        /// Whether a person approves each query.
        needs_approval: bool,
        /// The sorted tags. Their number is a power of two from [`TAGS_MIN`] to [`TAGS_MAX`].
        tags: Vec<u64>,
    },
    /// Blinded values.
    Query {
        /// The blinded elements. Their number is one of [`QUERY_SIZES`].
        elements: Vec<EncodedGroupElement>,
    },
    /// A query's elements, evaluated with an offer's key.
    Answer {
        query: ObjectUuid,
        offer: ObjectUuid,
        /// The evaluated elements, in query order.
        elements: Vec<EncodedGroupElement>,
    },
    /// Why a query gets no answer.
    Refusal {
        query: ObjectUuid,
        /// The reason for refusing.
        cause: MatchRejectionReason,
    },
}

cresset_protocol::states! {
    /// Why a hub refuses a query.
    #[non_exhaustive]
    MatchRejectionReason {
        /// The asker has used up its quota for the day.
        Quota = "quota",
        /// An operator declined the query.
        Declined = "declined",
        /// The hub makes no offer to the asker.
        NoOffer = "no-offer",
        /// The query contains an invalid group element.
        Invalid = "invalid",
        /// A cause that this release does not know.
        Other = "other",
    }
}

impl MatchRejectionReason {
    /// Looks up a cause by name; unknown names give `Other`.
    pub fn from_name(name: &str) -> Self {
        let known = [Self::Quota, Self::Declined, Self::NoOffer, Self::Invalid];
        known.into_iter().find(|cause| cause.name() == name).unwrap_or(Self::Other)
    }
}

impl MatchBody {
    /// `offer`, `query`, `answer` or `refusal`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Offer { .. } => "offer",
            Self::Query { .. } => "query",
            Self::Answer { .. } => "answer",
            Self::Refusal { .. } => "refusal",
        }
    }
}

/// The UUIDs that answers to a query and refusals of it may have.
pub fn answer_ids(query: &ObjectUuid) -> RangeInclusive<ObjectUuid> {
    let ending_in = |byte: u8| {
        let mut id = *query;
        id.0.iter_mut().skip(SHARED_BYTES).for_each(|last| *last = byte);
        id
    };
    ending_in(0)..=ending_in(u8::MAX)
}

impl MatchMessage {
    /// Creates a message. It is validated only when its document is parsed.
    pub const fn new(id: ObjectUuid, at: UnixSeconds, body: MatchBody) -> Self {
        Self { id, at, body }
    }

    /// Serialises the message.
    pub fn to_json(&self) -> Vec<u8> {
        let mut text = format!(r#"{{"id":"{}","kind":"{}","at":{}"#, self.id.hyphenated(), self.body.kind(), self.at.0);
        match &self.body {
            MatchBody::Offer { per_day, needs_approval, tags } => {
                text += &format!(r#","per_day":{per_day},"needs_approval":{needs_approval}"#);
                text.reserve_exact(tags.len() * 2 * size_of::<u64>() + tags.len() / 64 + 64);
                let packed = |tags: &[u64]| Vec::from_iter(tags.iter().flat_map(|tag| tag.to_be_bytes()));
                push_hex_list(&mut text, "tags", tags.chunks(TAGS_MIN).map(packed));
            }
            MatchBody::Query { elements } => push_hex_list(&mut text, "elements", elements),
            MatchBody::Answer { query, offer, elements } => {
                text += &format!(r#","query":"{}","offer":"{}""#, query.hyphenated(), offer.hyphenated());
                push_hex_list(&mut text, "elements", elements);
            }
            MatchBody::Refusal { query, cause } => {
                text += &format!(r#","query":"{}","cause":"{}""#, query.hyphenated(), cause.name());
            }
        }
        text.push('}');
        text.into_bytes()
    }

    /// The only valid marking for this message.
    pub(super) fn build_required_marking(&self) -> Result<Marking, MarkingError> {
        Marking::stated(HandlingRules {
            purposes: [format!("match-{}", self.body.kind())].into(),
            destroy_by: Some(UnixSeconds(self.at.0.saturating_add(LIFETIME_S))),
            ..HandlingRules::new(Tlp::AmberStrict)
        })
    }

    /// Returns what is wrong with a message of private matching, or `None` if it is well-formed. In that protocol,
    /// a hub learns whether another knows a value without revealing the value. One hub offers keyed hashes of its
    /// values (`tags`), and the other sends a query of blinded values (`elements`), which is answered or refused.
    pub(super) fn first_validation_error(&self) -> Option<&'static str> {
        match &self.body {
            // Only a few sizes are allowed, here and for queries, so a message does not show its exact number of
            // values.
            MatchBody::Offer { tags, .. }
                if !tags.len().is_power_of_two() || !(TAGS_MIN..=TAGS_MAX).contains(&tags.len()) =>
            {
                Some("the number of `tags` is not a power of two from 1,024 to 1,048,576")
            }

            // Searching unsorted tags would miss matches.
            MatchBody::Offer { tags, .. } if !tags.is_sorted() => Some("`tags` are not sorted"),

            MatchBody::Query { elements } | MatchBody::Answer { elements, .. }
                if !QUERY_SIZES.contains(&elements.len()) =>
            {
                Some("the number of `elements` is not 16, 128 or 1,024")
            }

            // A reply's id shares a prefix with its query's, so all replies to a query lie in one range of ids.
            MatchBody::Answer { query, .. } | MatchBody::Refusal { query, .. }
                if !answer_ids(query).contains(&self.id) =>
            {
                Some("`id` must start with the same bytes as `query`")
            }
            _ => None,
        }
    }
}

fn push_hex_list(text: &mut String, key: &str, members: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    text.extend([",\"", key, "\":["]);
    for (number, member) in members.into_iter().enumerate() {
        text.push_str(if number == 0 { "\"" } else { ",\"" });
        HEXLOWER.encode_append(member.as_ref(), text);
        text.push('"');
    }
    text.push(']');
}
