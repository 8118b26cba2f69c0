//! Messages of private matching, by which hubs compare values without revealing them (`protocol-spec/19-matching.md`).
//!
//! A message is one unit. Its marking names its kind as a purpose, and each group element is one attribute, so an auditor reads
//! kind and size class from the share alone.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::str::FromStr;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, MarkingError, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueType};
use cresset_protocol::object::view::VerifiedView;
use data_encoding::HEXLOWER;

use super::format::{
    Format, FormatCategory, ParseError, ParsedObject, RebuildError, check_media_type, new_intelligence_object,
};
use super::intake::{IntakeContext, IntakeError, NormalisedDocument};
use crate::values::json::{self, UnitSpec};

/// Media type of the messages of private matching.
pub const MATCH_MEDIA_TYPE: &str = "application/vnd.cresset.match+json";

/// Maximum document size. It exceeds the largest offer.
const DOCUMENT_BYTES_MAX: usize = 17 << 20;
/// Maximum fields in a message: enough for the longest list and the scalar fields.
const FIELDS_MAX: usize = TAGS_MAX / TAGS_MIN + 8;
const NAME: &str = "match";

/// The format of [`MatchMessage`]s. Only hubs make them.
#[derive(Clone, Copy, Debug, Default)]
pub struct MatchFormat;

impl MatchMessage {
    /// The message in a view.
    ///
    /// # Errors
    /// Fails for another format, an invalid message, or a share whose UUID, kind, size or lifetime differs from the message's.
    pub fn from_view(view: &VerifiedView) -> Result<Self, RebuildError> {
        check_media_type(view, MATCH_MEDIA_TYPE)?;
        let share = view.share();
        let units = view.units();
        let unit = match units.first() {
            Some(unit) if units.len() == 1 => unit,
            _ => return Err(RebuildError::Match("expected a single unit")),
        };
        let message = parse_message(&unit).map_err(RebuildError::Match)?;

        // The tree has twice the leaves of the unit's region, because the system leaves are padded to the same size.
        let leaves = 2 * (unit.attributes.len() as u64 + 1).next_power_of_two();
        if (share.uuid, share.version, share.padded_count) != (message.id, ObjectVersion(1), leaves) {
            return Err(RebuildError::Match("its log entry states a different UUID, version or size"));
        }
        if !message.build_required_marking().is_ok_and(|marking| marking == share.marking && marking == unit.marking) {
            return Err(RebuildError::Match("its marking does not match its kind and time"));
        }
        Ok(message)
    }
}

impl Format for MatchFormat {
    fn media_type(&self) -> &'static str {
        MATCH_MEDIA_TYPE
    }

    fn category(&self) -> FormatCategory {
        FormatCategory::Internal
    }

    /// Always fails: publishing from a file would bypass quotas and the roster's roles.
    fn normalise(&self, _: Vec<u8>, _: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        Err(IntakeError::new("messages of private matching are not published from files", "use `cresset match ask`"))
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        if native.len() > DOCUMENT_BYTES_MAX {
            return Err(ParseError::Overfull);
        }

        let invalid = |reason| ParseError::NotThisFormat { format: NAME, reason };
        let container = UnitSpec::new(UnitKind::Container, NAME, Marking::new(Tlp::AmberStrict));
        let units = json::cut(&json::parse(native)?, container, |_, _| Ok(None))?;
        let unit = units.into_iter().next().ok_or(invalid("it is empty"))?;
        let message = parse_message(&unit).map_err(invalid)?;

        let uuid = message.id;
        let marking = message.build_required_marking()?;
        let units = vec![Unit { uuid: Some(uuid), marking: marking.clone(), ..unit }].into();
        let object = new_intelligence_object(MATCH_MEDIA_TYPE, uuid, ObjectVersion(1), marking, units, native);
        Ok(vec![ParsedObject { object, warnings: Vec::new() }])
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        Ok(MatchMessage::from_view(view)?.to_json())
    }

    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        MatchMessage::from_view(view).map(drop)
    }

    fn schema(&self) -> &dyn Schema {
        &MatchSchema
    }
}

/// All fields are structural, so none is indexed or redacted.
struct MatchSchema;

impl Schema for MatchSchema {
    fn roles(&self, _: &Unit, _: &Attribute) -> FieldRoles {
        FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}

/// A unit's JSON tokens by key. Reading a field removes it, so any that remain are unknown.
#[derive(Default)]
struct MatchFields<'u> {
    scalars: BTreeMap<&'u str, &'u str>,
    lists: BTreeMap<&'u str, Vec<&'u str>>,
}

/// Parses and validates the private matching message in a unit. The error says what is wrong with it.
fn parse_message(unit: &Unit) -> Result<MatchMessage, &'static str> {
    let mut fields = MatchFields::from_unit(unit)?;
    let id = fields.take_uuid("id").ok_or("`id` is not a UUID")?;
    let at = fields.take_scalar("at").ok_or("`at` is not a time in seconds")?;
    let body = take_body(&mut fields)?;

    // Reading a field removes it, so any that remain are unknown. They could change the size class that an auditor
    // sees.
    if !fields.scalars.is_empty() || !fields.lists.is_empty() {
        return Err("it has an unknown field");
    }

    let message = MatchMessage::new(id, UnixSeconds(at), body);
    match message.first_validation_error() {
        Some(reason) => Err(reason),
        None => Ok(message),
    }
}

/// Takes the fields that depend on the message's `kind`.
fn take_body(fields: &mut MatchFields<'_>) -> Result<MatchBody, &'static str> {
    let invalid_query = "`query` is not a UUID";
    let invalid_elements = "`elements` are not 64 hexadecimal digits each";
    let body = match fields.take_text("kind") {
        Some("offer") => MatchBody::Offer {
            per_day: fields.take_scalar("per_day").ok_or("`per_day` is not a number")?,
            needs_approval: fields.take_scalar("needs_approval").ok_or("`needs_approval` is not true or false")?,
            tags: fields.take_tags().ok_or("`tags` are not 16,384 hexadecimal digits each")?,
        },
        Some("query") => MatchBody::Query { elements: fields.take_elements().ok_or(invalid_elements)? },
        Some("answer") => MatchBody::Answer {
            query: fields.take_uuid("query").ok_or(invalid_query)?,
            offer: fields.take_uuid("offer").ok_or("`offer` is not a UUID")?,
            elements: fields.take_elements().ok_or(invalid_elements)?,
        },
        Some("refusal") => MatchBody::Refusal {
            query: fields.take_uuid("query").ok_or(invalid_query)?,
            cause: MatchRejectionReason::from_name(fields.take_text("cause").ok_or("`cause` is not a string")?),
        },
        _ => return Err("`kind` is not offer, query, answer or refusal"),
    };
    Ok(body)
}

impl<'u> MatchFields<'u> {
    fn from_unit(unit: &'u Unit) -> Result<Self, &'static str> {
        if unit.kind != UnitKind::Container || unit.attributes.len() > FIELDS_MAX {
            return Err("it has too many fields, or no container");
        }

        let mut fields = Self::default();
        for field in &unit.attributes {
            let is_in_place = match field.path.as_slice() {
                [PathStep::Key(key)] => fields.scalars.insert(key.as_str(), field.value.as_str()).is_none(),
                [PathStep::Key(key), PathStep::Ordinal(ordinal)] => {
                    let list = fields.lists.entry(key.as_str()).or_default();
                    list.push(field.value.as_str());
                    list.len() - 1 == *ordinal as usize
                }
                _ => false,
            };
            if !is_in_place {
                return Err("a field is nested, repeated or out of order");
            }
        }
        Ok(fields)
    }

    fn take_text(&mut self, key: &str) -> Option<&'u str> {
        strip_quotes(self.scalars.remove(key)?)
    }

    fn take_uuid(&mut self, key: &str) -> Option<ObjectUuid> {
        ObjectUuid::parse_hyphenated(self.take_text(key)?).ok()
    }

    fn take_scalar<T: FromStr>(&mut self, key: &str) -> Option<T> {
        self.scalars.remove(key)?.parse().ok()
    }

    fn take_elements(&mut self) -> Option<Vec<EncodedGroupElement>> {
        self.lists.remove("elements")?.into_iter().map(decode_hex_token).collect()
    }

    fn take_tags(&mut self) -> Option<Vec<u64>> {
        let strings = self.lists.remove("tags")?;
        let mut tags = Vec::with_capacity(strings.len() * TAGS_MIN);
        for token in strings {
            let packed: [u8; TAGS_MIN * size_of::<u64>()] = decode_hex_token(token)?;
            tags.extend(packed.as_chunks::<8>().0.iter().map(|tag| u64::from_be_bytes(*tag)));
        }
        Some(tags)
    }
}

fn strip_quotes(token: &str) -> Option<&str> {
    token.strip_prefix('"')?.strip_suffix('"')
}

fn decode_hex_token<const N: usize>(token: &str) -> Option<[u8; N]> {
    let digits = strip_quotes(token).filter(|digits| digits.len() == 2 * N)?;
    let mut bytes = [0; N];
    HEXLOWER.decode_mut(digits.as_bytes(), &mut bytes).ok().map(|_| bytes)
}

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
    fn build_required_marking(&self) -> Result<Marking, MarkingError> {
        Marking::stated(HandlingRules {
            purposes: [format!("match-{}", self.body.kind())].into(),
            destroy_by: Some(UnixSeconds(self.at.0.saturating_add(LIFETIME_S))),
            ..HandlingRules::new(Tlp::AmberStrict)
        })
    }

    /// Returns what is wrong with a message of private matching, or `None` if it is well-formed. In that protocol,
    /// a hub learns whether another knows a value without revealing the value. One hub offers keyed hashes of its
    /// values (`tags`), and the other sends a query of blinded values (`elements`), which is answered or refused.
    fn first_validation_error(&self) -> Option<&'static str> {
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
