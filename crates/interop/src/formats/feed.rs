//! Named feeds: lists whose editions replace each other (`protocol-spec/15-files.md`).
//!
//! The importer writes an edition as a MISP event that begins with a [`FeedHeader`]. Only the hub knows the secret and the owner,
//! so it replaces that header with the feed's UUID in a second step, [`ListDocument::into_edition`].

use std::borrow::Cow;
use std::collections::HashSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Pap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::formats::intake::IntakeError;

/// The tag of every edition. It is outside the namespace `cresset:`, where earlier releases hold objects with unknown tags.
pub const FEED_TAG: &str = "cresset-feed";
/// The format in which editions are published.
pub const EDITION_MEDIA_TYPE: &str = crate::formats::misp::MISP_MEDIA_TYPE;

const NAME_BYTES_MAX: usize = 64;
/// `#` sorts before letters, so the header stays in front when an edit sorts the event's keys.
const EDITION_START: &[u8] = br##"{"Event":{"#feed":"##;

/// The publisher's options for an edition.
#[derive(Clone, Debug)]
pub struct FeedOptions {
    pub(crate) name: String,
    pub(crate) pap: Option<Pap>,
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
        Ok(Self { name: name.to_ascii_lowercase(), pap: pap.map(parse_pap).transpose()? })
    }
}

/// What the importer tells the hub about an edition. It is not published.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FeedHeader {
    /// The feed's name.
    pub name: String,
    /// Whether the file is text without a line break at its end, as a cut-off download is.
    pub ends_mid_line: bool,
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
#[non_exhaustive]
pub struct Edition {
    /// The name, and how the file ended.
    pub header: FeedHeader,
    /// The UUID of all editions of the feed.
    pub uuid: ObjectUuid,
    /// The MISP event, without a version.
    pub document: Vec<u8>,
    /// The UUIDs of its values.
    pub values: HashSet<ObjectUuid>,
    /// The number of values that were excluded.
    pub excluded: usize,
    /// Whether the list as a whole has a TLP tag.
    pub has_label: bool,
}

impl<'a> ListDocument<'a> {
    /// Returns `None` for any other document, at its first field that a list does not have.
    pub fn parse(document: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(document).ok()
    }

    /// The number of values.
    pub fn value_count(&self) -> usize {
        self.event.attributes.len()
    }

    /// Up to `count` values, evenly spaced.
    pub fn sample(&self, count: usize) -> Vec<String> {
        let step = self.value_count().div_ceil(count.max(1)).max(1);
        let sampled = self.event.attributes.iter().step_by(step);
        let parsed = sampled.filter_map(|raw| serde_json::from_str::<ListAttribute<'_>>(raw.get()).ok());
        parsed.map(|attribute| attribute.value.into_owned()).collect()
    }

    /// Turns an imported list into an edition of a feed: a MISP event that replaces the previous one, as today's
    /// block list replaces yesterday's. Its UUIDs are derived with `secret`, and each attribute whose value or
    /// comment `is_excluded` is left out. `owner` is the publishing organisation, or `None` for the hub's
    /// operators. Returns `None` if the list was not imported as an edition, or an attribute is malformed.
    pub fn into_edition(
        self,
        secret: &[u8; 32],
        owner: Option<ObjectUuid>,
        is_excluded: impl Fn(&str) -> bool,
    ) -> Option<Edition> {
        let ListEvent { header, info, published, mut tags, attributes } = self.event;
        let header = header?;

        // The same owner and name always give the same UUID, so each edition replaces the one before.
        let owner = owner.map(|owner| owner.hyphenated()).unwrap_or_default();
        let uuid = derive_keyed_uuid(secret, &[owner.as_bytes(), header.name.as_bytes()]);

        // Likewise, a value keeps its UUID in all editions. `values` has those UUIDs, and `members` adds the JSON.
        let EditionAttributes { values, members } =
            assign_stable_attribute_uuids(&attributes, secret, uuid, &is_excluded)?;
        let excluded = attributes.len() - members.len();

        // A tag tells recipients that the event is a feed.
        let has_label = has_tlp_tag(&tags);
        tags.push(serde_json::json!({ "name": FEED_TAG }));
        let tags = serde_json::Value::from(tags);

        // Write the JSON by hand, so that the attributes are copied as they are.
        let mut document = format!(
            r#"{{"Event":{{"uuid":"{}","info":{info},"published":{published},"Tag":{tags},"Attribute":["#,
            uuid.hyphenated()
        );
        append_attributes(&mut document, &members);
        document.push_str("]}}");

        Some(Edition { header, uuid, document: document.into_bytes(), values, excluded, has_label })
    }
}

/// The attributes that an edition keeps.
struct EditionAttributes<'a> {
    values: HashSet<ObjectUuid>,
    /// The UUID of each, and its JSON without the opening brace.
    members: Vec<(ObjectUuid, &'a str)>,
}

/// Gives each MISP attribute that is not excluded a UUID, derived from `secret`, the feed's `uuid`, and its type
/// and value. A feed is a list that is published again and again, and this way a value has the same UUID every
/// time. Returns the set of UUIDs and each attribute's JSON with its UUID, or `None` if an attribute is malformed.
fn assign_stable_attribute_uuids<'a>(
    attributes: &[&'a RawValue],
    secret: &[u8; 32],
    uuid: ObjectUuid,
    is_excluded: &dyn Fn(&str) -> bool,
) -> Option<EditionAttributes<'a>> {
    let mut values = HashSet::with_capacity(attributes.len());
    let mut members = Vec::with_capacity(attributes.len());
    for raw in attributes {
        let ListAttribute { type_name, value, comment } = serde_json::from_str(raw.get()).ok()?;
        if is_excluded(&value) || is_excluded(&comment) {
            continue;
        }

        let mut id = derive_keyed_uuid(secret, &[uuid.0.as_slice(), type_name.as_bytes(), value.as_bytes()]);
        // The importer can give one value twice, if it corrects the type of one of them. Each must keep its own
        // labels, so mix the position into the second UUID.
        if values.contains(&id) {
            let id_and_position = [id.0.as_slice(), members.len().to_be_bytes().as_slice()].concat();
            id = derive_keyed_uuid(secret, &[&id_and_position]);
        }
        values.insert(id);
        // Drop the opening brace, so that the UUID can be written in front of the other fields.
        members.push((id, raw.get().strip_prefix('{')?));
    }

    // Sort by UUID: in alphabetical order, the neighbours of a withheld value would give it away.
    members.sort_unstable();
    Some(EditionAttributes { values, members })
}

/// Writes comma-separated attributes, each with its UUID in front of its other fields.
fn append_attributes(document: &mut String, members: &[(ObjectUuid, &str)]) {
    for (position, (id, fields)) in members.iter().enumerate() {
        let separator = if position == 0 { "" } else { "," };
        document.extend([separator, "{\"uuid\":\"", id.hyphenated().as_str(), "\",", *fields]);
    }
}

fn has_tlp_tag(tags: &[serde_json::Value]) -> bool {
    let mut names = tags.iter().filter_map(|tag| tag.get("name")?.as_str());
    names.any(|name| name.strip_prefix("tlp:").is_some_and(|rest| !rest.starts_with("ex:")))
}

/// A version 4 UUID with which nobody who lacks the secret can confirm a guess of `parts`.
fn derive_keyed_uuid(secret: &[u8; 32], parts: &[&[u8]]) -> ObjectUuid {
    let mut hasher = Sha256::new().chain_update(secret).chain_update(b"feed\0");
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let digest = hasher.finalize();
    let bytes = digest.first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}
