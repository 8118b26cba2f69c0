//! Named feeds: lists whose editions replace each other (`protocol-spec/15-files.md`).
//!
//! The importer writes an edition as a MISP event that begins with a [`FeedHeader`]. Only the hub knows the secret and the owner,
//! so it replaces that header with the feed's UUID in a second step, [`ListDocument::into_answered_edition`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use super::intake::IntakeError;
use crate::values::uuids::{chain_parts, uuid_from_digest};
use crate::values::warning::Fingerprint;

pub use crate::values::dates::FEED_TAG;

/// The format in which editions are published.
pub const EDITION_MEDIA_TYPE: &str = crate::formats::misp::MISP_MEDIA_TYPE;

/// How many columns a feed keeps from one edition to the next.
pub const FEED_COLUMNS_MAX: usize = 256;

/// How the importer writes the tag that holds a list or a row until a reviewer gives it a label.
const HELD_TAG: &str = r#"{"name":"tlp:unreadable"}"#;
const NAME_BYTES_MAX: usize = 64;
/// `#` sorts before letters, so the header stays in front when an edit sorts the event's keys.
const EDITION_START: &[u8] = br##"{"Event":{"#feed":"##;

/// The publisher's options for an edition.
#[derive(Clone, Debug)]
pub struct FeedOptions {
    pub(crate) name: String,
    pub(crate) pap: Option<Pap>,
    pub(crate) earlier_columns: Vec<FeedColumn>,
    pub(crate) may_be_empty: bool,
}

impl FeedOptions {
    /// Parses the feed's name, and the PAP for a list that states none. Letter case does not matter.
    ///
    /// # Errors
    /// An invalid name or PAP.
    pub fn parse(name: &str, pap: Option<&str>) -> Result<Self, IntakeError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            let cause = format!("invalid feed name: expected 1 to {NAME_BYTES_MAX} of a-z, 0-9, `-`, `_` and `.`");
            return Err(IntakeError::new(cause, "use a name such as `phishing-domains`"));
        }
        let parse_pap = |text: &str| {
            let label = format!("PAP:{}", text.to_uppercase().trim_start_matches("PAP:"));
            Pap::ALL.into_iter().find(|pap| pap.label() == label).ok_or_else(|| {
                IntakeError::new("invalid PAP: expected clear, green, amber or red", "`green` allows blocking")
            })
        };
        Ok(Self {
            name: name.to_ascii_lowercase(),
            pap: pap.map(parse_pap).transpose()?,
            earlier_columns: Vec::new(),
            may_be_empty: false,
        })
    }

    /// Reads the list with the columns of earlier editions. A list without values is then imported too, so the caller
    /// must compare it with the last edition.
    #[must_use]
    pub fn with_earlier_columns(self, earlier_columns: Vec<FeedColumn>) -> Self {
        Self { earlier_columns, may_be_empty: true, ..self }
    }

    /// The UUID that [`ListDocument::into_answered_edition`] gives this feed.
    pub fn derive_uuid(&self, secret: &[u8; 32], owner: Option<ObjectUuid>) -> ObjectUuid {
        derive_feed_uuid(secret, owner, &self.name)
    }
}

/// What a column meant in an edition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedColumn {
    /// Its header in lower case, or its number if it has none.
    pub name: String,
    /// The meaning, by its `--column` name.
    pub meaning: String,
    /// What it does to a row.
    pub effect: ColumnEffect,
    /// Whether the publisher has set the meaning.
    pub is_chosen: bool,
    /// Whether the meaning comes from a configuration, and so applies only while that states it.
    pub is_configured: bool,
}

/// What a column does to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ColumnEffect {
    Indicators,
    /// It has the values of an abuse report, which may be victims'.
    ReportedHosts,
    /// It can keep the row from being shared or blocked.
    Restricts,
    /// It describes the row, or is not used.
    Describes,
}

impl FeedColumn {
    /// Whether values are read from it.
    pub fn has_values(&self) -> bool {
        matches!(self.effect, ColumnEffect::Indicators | ColumnEffect::ReportedHosts)
    }
}

/// What reviewers have said about earlier editions. A list cannot carry it, so it is written into each edition.
pub trait FeedAnswers {
    /// Whom the value with this UUID and comment identifies.
    fn find_role(&self, value: &ObjectUuid, comment: &str) -> Option<IdentifierRole>;

    /// The label for a list with these [`FeedHeader::unclear_lines`].
    fn find_label(&self, unclear_lines: &BTreeSet<Fingerprint>) -> Option<Tlp>;
}

/// Whether all or part of an edition waits for a label, because of text that is not shared.
pub fn is_held_for_unclear_text(edition: &[u8]) -> bool {
    std::str::from_utf8(edition).is_ok_and(|edition| edition.contains(HELD_TAG))
}

/// An edition that [waits for its text](UnreadText::Waiting), as it would be without that text and a label from its publisher.
pub fn without_hold_for_text(edition: &[u8]) -> Vec<u8> {
    // The event's tags come before those of its values.
    String::from_utf8_lossy(edition).replacen(HELD_TAG, r#"{"name":"tlp:clear"}"#, 1).into_bytes()
}

/// The UUID and comment of each value of an edition.
pub fn list_comments(edition: &[u8]) -> Vec<(ObjectUuid, String)> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Document {
        event: Event,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Event {
        attribute: Vec<Row>,
    }
    #[derive(Deserialize)]
    struct Row {
        uuid: String,
        #[serde(default)]
        comment: String,
    }

    let Ok(Document { event }) = serde_json::from_slice(edition) else { return Vec::new() };
    let rows = event.attribute.into_iter();
    rows.filter_map(|row| Some((ObjectUuid::parse_hyphenated(&row.uuid).ok()?, row.comment))).collect()
}

/// Whether a value of an edition has stopped being valid at `now`, in POSIX seconds.
pub fn has_expired(unit: &Unit, now: u64) -> bool {
    crate::formats::indicator::find_time_by_keys(unit, &["valid_until"]).is_some_and(|end| end <= now)
}

/// What the importer tells the hub about an edition. It is not published.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FeedHeader {
    pub name: String,
    /// Whether the file is text without a line break at its end, as a cut-off download is.
    pub ends_mid_line: bool,
    /// The columns that have a header and a meaning, and those that the publisher has set.
    #[serde(default)]
    pub columns: Vec<FeedColumn>,
    /// Whether the file is JSON, whose keys come and go with its records.
    #[serde(default)]
    pub has_optional_columns: bool,
    /// The number of lines that are neither values, nor headings, nor comments.
    #[serde(default)]
    pub ignored_lines: usize,
    /// Digests of the lines that may restrict sharing. `None` if they are too many, or something else in the file may.
    #[serde(default)]
    pub unclear_lines: Option<BTreeSet<Fingerprint>>,
    /// Whether it has text that is not understood, and no other reason to wait as a whole.
    #[serde(default)]
    pub has_only_unread_text: bool,
}

/// What has become of an edition's text that is not understood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreadText {
    /// Its publisher has read it, and nothing in the edition waits for a label.
    Confirmed,
    /// The edition waits only because nobody has read it.
    Waiting,
}

/// Whether a document is an imported edition that has no UUID yet.
pub fn is_imported_edition(document: &[u8]) -> bool {
    document.starts_with(EDITION_START)
}

/// Checks a document that was imported without [`FeedOptions`]. Only the publisher may choose a feed, not the author of a file.
///
/// # Errors
/// The document has a [`FeedHeader`], so that publishing it would replace the feed that it names.
pub fn refuse_feed_header(document: &[u8]) -> Result<(), IntakeError> {
    // The hub decodes the document again, which removes a second byte order mark.
    if is_imported_edition(document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document)) {
        return Err(IntakeError::new("its field `#feed` would replace a feed of this hub", "remove that field"));
    }
    Ok(())
}

/// The MISP event that the importer made of a list.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListDocument<'a> {
    #[serde(rename = "Event", borrow)]
    event: ListEvent<'a>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ListEvent<'a> {
    #[serde(rename = "#feed")]
    header: Option<FeedHeader>,
    #[serde(borrow)]
    info: &'a RawValue,
    published: bool,
    #[serde(rename = "Tag", default)]
    tags: Vec<serde_json::Value>,
    #[serde(rename = "Attribute", borrow)]
    attributes: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
struct ListAttribute<'a> {
    #[serde(rename = "type", borrow)]
    type_name: Cow<'a, str>,
    #[serde(borrow)]
    value: Cow<'a, str>,
    #[serde(default, borrow)]
    comment: Cow<'a, str>,
}

/// An edition with its UUIDs.
#[derive(Debug)]
pub struct Edition {
    /// The name, and how the file ended.
    pub header: FeedHeader,
    /// The UUID of all editions of the feed.
    pub uuid: ObjectUuid,
    /// The MISP event, without a version.
    pub document: Vec<u8>,
    pub values: HashSet<ObjectUuid>,
    /// The number of values that were excluded.
    pub excluded: usize,
    /// Whether the list as a whole has a TLP tag.
    pub has_label: bool,
    /// The strictest valid one of those tags.
    pub label: Option<Tlp>,
    /// `None` without such text, if an earlier answer covers it, or if something else needs an answer too.
    pub unread_text: Option<UnreadText>,
}

impl<'a> ListDocument<'a> {
    /// Returns `None` for any other document, at its first field that a list does not have.
    pub fn parse(document: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(document).ok()
    }

    /// The UUID that [`Self::into_answered_edition`] gives this feed.
    pub fn derive_uuid(&self, secret: &[u8; 32], owner: Option<ObjectUuid>) -> Option<ObjectUuid> {
        Some(derive_feed_uuid(secret, owner, &self.event.header.as_ref()?.name))
    }

    /// Turns an imported list into an edition of a feed: a MISP event that replaces the previous one. Its UUIDs are derived with
    /// `secret`, each attribute whose value or comment `is_excluded` is left out, and reviewers' `answers` become tags. `owner`
    /// is the publishing organisation, or `None` for the hub's operators. Returns `None` if the list was not imported as an
    /// edition, or an attribute is malformed.
    pub fn into_answered_edition(
        self,
        secret: &[u8; 32],
        owner: Option<ObjectUuid>,
        is_excluded: &dyn Fn(&str) -> bool,
        answers: Option<&dyn FeedAnswers>,
    ) -> Option<Edition> {
        let ListEvent { header, info, published, mut tags, attributes } = self.event;
        let header = header?;

        // The same owner and name always give the same UUID, so each edition replaces the one before.
        let uuid = derive_feed_uuid(secret, owner, &header.name);

        // Likewise, a value keeps its UUID in all editions.
        let members = assign_stable_attribute_uuids(&attributes, secret, uuid, is_excluded, answers)?;
        let values = members.keys().copied().collect();
        let excluded = attributes.len() - members.len();

        // A tag tells recipients that the event is a feed.
        let names = || tags.iter().filter_map(|tag| tag.get("name")?.as_str());
        let has_label = names().any(|name| name.strip_prefix("tlp:").is_some_and(|rest| !rest.starts_with("ex:")));
        let label = names().filter_map(Tlp::from_user_input).max();
        tags.push(serde_json::json!({ "name": FEED_TAG }));
        let tags = serde_json::Value::from(tags);

        // Write the JSON by hand, so that the attributes are copied as they are.
        let mut document = format!(
            r#"{{"Event":{{"uuid":"{}","info":{info},"published":{published},"Tag":{tags},"Attribute":["#,
            uuid.hyphenated()
        );
        for (position, (id, fields)) in members.iter().enumerate() {
            let separator = if position == 0 { "" } else { "," };
            document.extend([separator, "{\"uuid\":\"", id.hyphenated().as_str(), "\",", fields.as_ref()]);
        }
        document.push_str("]}}");

        // No value or comment can look like the tag, because its quotation marks would be escaped.
        let answer = answers.and_then(|answers| answers.find_label(header.unclear_lines.as_ref()?));
        if let Some(label) = answer {
            document =
                document.replace(HELD_TAG, &serde_json::json!({ "name": label.label().to_lowercase() }).to_string());
        }

        let unread_text = if !header.has_only_unread_text || answer.is_some() {
            None
        } else if tags.to_string().contains(HELD_TAG) {
            Some(UnreadText::Waiting)
        } else {
            (!document.contains(HELD_TAG)).then_some(UnreadText::Confirmed)
        };

        Some(Edition { header, uuid, document: document.into_bytes(), values, excluded, has_label, label, unread_text })
    }
}

/// The JSON of each attribute that is not excluded, without its opening brace, by a UUID that is the same in every
/// edition. That order hides a withheld value, which its alphabetical neighbours would give away. `None` if an
/// attribute is malformed.
fn assign_stable_attribute_uuids<'a>(
    attributes: &[&'a RawValue],
    secret: &[u8; 32],
    uuid: ObjectUuid,
    is_excluded: &dyn Fn(&str) -> bool,
    answers: Option<&dyn FeedAnswers>,
) -> Option<BTreeMap<ObjectUuid, Cow<'a, str>>> {
    let mut members = BTreeMap::new();
    for raw in attributes {
        let ListAttribute { type_name, value, comment } = serde_json::from_str(raw.get()).ok()?;
        if is_excluded(&value) || is_excluded(&comment) {
            continue;
        }

        let mut id = derive_keyed_uuid(secret, &[uuid.0.as_slice(), type_name.as_bytes(), value.as_bytes()]);
        // The importer can give one value twice, if it corrects the type of one of them. Each must keep its own
        // labels, so mix the position into the second UUID.
        if members.contains_key(&id) {
            let id_and_position = [id.0.as_slice(), members.len().to_be_bytes().as_slice()].concat();
            id = derive_keyed_uuid(secret, &[&id_and_position]);
        }
        // Drop the opening brace, so that the UUID can be written in front of the other fields.
        let fields = match answers.and_then(|answers| answers.find_role(&id, &comment)) {
            Some(role) => Cow::Owned(add_role_tag(raw, role)?.strip_prefix('{')?.to_owned()),
            None => Cow::Borrowed(raw.get().strip_prefix('{')?),
        };
        members.insert(id, fields);
    }
    Some(members)
}

fn add_role_tag(attribute: &RawValue, role: IdentifierRole) -> Option<String> {
    let mut fields: serde_json::Map<String, serde_json::Value> = serde_json::from_str(attribute.get()).ok()?;
    let tags = fields.entry("Tag").or_insert_with(|| serde_json::json!([]));
    tags.as_array_mut()?.insert(0, serde_json::json!({ "name": role.tag()? }));
    serde_json::to_string(&fields).ok()
}

fn derive_feed_uuid(secret: &[u8; 32], owner: Option<ObjectUuid>, name: &str) -> ObjectUuid {
    let owner = owner.map_or_default(|owner| owner.hyphenated());
    derive_keyed_uuid(secret, &[owner.as_bytes(), name.as_bytes()])
}

/// A version 4 UUID with which nobody who lacks the secret can confirm a guess of `parts`.
fn derive_keyed_uuid(secret: &[u8; 32], parts: &[&[u8]]) -> ObjectUuid {
    uuid_from_digest(&chain_parts(Sha256::new().chain_update(secret).chain_update(b"feed\0"), parts).finalize())
}
