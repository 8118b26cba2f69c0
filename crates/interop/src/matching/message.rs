//! What a message says, and how it is written.

use std::ops::RangeInclusive;

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::{Handling, Marking, MarkingError, Tlp};
use data_encoding::HEXLOWER;

/// The purpose that lets a hub's own values into its offer.
pub const MATCHABLE_PURPOSE: &str = "private-matching";
/// Seconds after which every holder destroys a message.
pub const LIFETIME_S: u64 = 2 * 86_400;
/// The numbers of elements that a query or an answer can have.
pub const QUERY_SIZES: [usize; 3] = [16, 128, 1_024];
/// Tags of the smallest offer, and of each of the strings that tags are packed into.
pub const TAGS_MIN: usize = 1_024;
/// Tags of the largest offer.
pub const TAGS_MAX: usize = 1 << 20;
/// Bytes that the UUID of an answer or a refusal shares with that of its query.
const SHARED_BYTES: usize = 8;

/// The encoding of an element of ristretto255. Whoever computes with it checks that it is one.
pub type Element = [u8; 32];

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MatchMessage {
    /// Its UUID.
    pub id: ObjectUuid,
    /// When it was written, by its sender's clock.
    pub at: UnixSeconds,
    /// What it says.
    pub body: Body,
}

/// The four kinds of message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// What a hub holds, under a key that only it knows.
    Offer {
        /// Elements that it answers for each hub in a day, unless it has agreed otherwise with that hub.
        per_day: u64,
        /// Whether a person approves each query.
        needs_approval: bool,
        /// Ascending. Their number is a power of two from [`TAGS_MIN`] to [`TAGS_MAX`].
        tags: Vec<u64>,
    },
    /// Blinded values.
    Query {
        /// As many as one of [`QUERY_SIZES`].
        elements: Vec<Element>,
    },
    /// The elements of a query under the key of an offer.
    Answer {
        /// The query.
        query: ObjectUuid,
        /// The offer.
        offer: ObjectUuid,
        /// In the order of the query.
        elements: Vec<Element>,
    },
    /// Why a query gets no answer.
    Refusal {
        /// The query.
        query: ObjectUuid,
        /// Why.
        cause: Cause,
    },
}

/// Why a hub refuses a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The asker has used up its quota for the day.
    Quota,
    /// A person said no.
    Declined,
    /// The hub makes no offer to the asker.
    NoOffer,
    /// The query has something that is no element of the group.
    Invalid,
    /// A cause that this release does not know.
    Other,
}

impl Cause {
    /// Its name in a message.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Quota => "quota",
            Self::Declined => "declined",
            Self::NoOffer => "no-offer",
            Self::Invalid => "invalid",
            Self::Other => "other",
        }
    }

    /// The cause with a name.
    pub fn from_name(name: &str) -> Self {
        let known = [Self::Quota, Self::Declined, Self::NoOffer, Self::Invalid];
        known.into_iter().find(|cause| cause.name() == name).unwrap_or(Self::Other)
    }
}

impl Body {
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
    /// A message. It is checked when its document is parsed.
    pub const fn new(id: ObjectUuid, at: UnixSeconds, body: Body) -> Self {
        Self { id, at, body }
    }

    /// Its document.
    pub fn to_json(&self) -> Vec<u8> {
        let mut text = format!(r#"{{"id":"{}","kind":"{}","at":{}"#, self.id.hyphenated(), self.body.kind(), self.at.0);
        match &self.body {
            Body::Offer { per_day, needs_approval, tags } => {
                text += &format!(r#","per_day":{per_day},"needs_approval":{needs_approval}"#);
                text.reserve_exact(tags.len() * 2 * size_of::<u64>() + tags.len() / 64 + 64);
                let packed = |tags: &[u64]| Vec::from_iter(tags.iter().flat_map(|tag| tag.to_be_bytes()));
                push_list(&mut text, "tags", tags.chunks(TAGS_MIN).map(packed));
            }
            Body::Query { elements } => push_list(&mut text, "elements", elements),
            Body::Answer { query, offer, elements } => {
                text += &format!(r#","query":"{}","offer":"{}""#, query.hyphenated(), offer.hyphenated());
                push_list(&mut text, "elements", elements);
            }
            Body::Refusal { query, cause } => {
                text += &format!(r#","query":"{}","cause":"{}""#, query.hyphenated(), cause.name());
            }
        }
        text.push('}');
        text.into_bytes()
    }

    /// The one marking that it may have.
    pub(super) fn marking(&self) -> Result<Marking, MarkingError> {
        Marking::stated(Handling {
            purposes: [format!("match-{}", self.body.kind())].into(),
            destroy_by: Some(UnixSeconds(self.at.0.saturating_add(LIFETIME_S))),
            ..Handling::new(Tlp::AmberStrict)
        })
    }

    /// The first rule of its kind that it breaks.
    pub(super) fn fault(&self) -> Option<&'static str> {
        match &self.body {
            Body::Offer { tags, .. }
                if !tags.len().is_power_of_two() || !(TAGS_MIN..=TAGS_MAX).contains(&tags.len()) =>
            {
                Some("the number of `tags` is not a power of two from 1,024 to 1,048,576")
            }
            // A search in them would miss tags.
            Body::Offer { tags, .. } if !tags.is_sorted() => Some("`tags` do not ascend"),
            Body::Query { elements } | Body::Answer { elements, .. } if !QUERY_SIZES.contains(&elements.len()) => {
                Some("the number of `elements` is not 16, 128 or 1,024")
            }
            Body::Answer { query, .. } | Body::Refusal { query, .. } if !answer_ids(query).contains(&self.id) => {
                Some("`id` does not begin like `query`")
            }
            _ => None,
        }
    }
}

fn push_list(text: &mut String, key: &str, members: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    text.extend([",\"", key, "\":["]);
    for (number, member) in members.into_iter().enumerate() {
        text.push_str(if number == 0 { "\"" } else { ",\"" });
        HEXLOWER.encode_append(member.as_ref(), text);
        text.push('"');
    }
    text.push(']');
}
