//! Fingerprints that recognise content when it is sent again in another document, with other ids, or in another format.

use std::borrow::Cow;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use cresset_protocol::object::units::Units;
use jiff::Timestamp;
use sha2::{Digest, Sha256};

use super::fields::{parse_posix_seconds, text};
use super::observable::{Observable, in_text};

/// Minimum length of fingerprinted prose. Shorter texts, such as "phishing", occur in unrelated documents.
const PROSE_BYTES_MIN: usize = 24;
/// Minimum length of fingerprinted values and names. Shorter ones recur by chance.
const VALUE_BYTES_MIN: usize = 4;
/// Entries of public catalogues, which unrelated documents share with their ids.
const CATALOGUE_TYPES: [&str; 6] =
    ["attack-pattern", "course-of-action", "location", "vulnerability", "x-mitre-data-source", "x-mitre-tactic"];

/// A property by which a unit can be recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fingerprint {
    /// One version of an element.
    Version {
        /// Its id.
        element: ObjectUuid,
        /// When it was modified, in POSIX milliseconds.
        modified: i64,
    },
    /// An element in any version.
    Element {
        /// Its id.
        element: ObjectUuid,
        /// Whether it has a [`Self::Version`] too.
        is_versioned: bool,
    },
    /// A value with the time at which it was first seen. Platforms that assign their own ids keep both.
    Observation {
        /// The value in canonical form.
        value: String,
        /// In POSIX seconds.
        first_seen: u64,
        /// Whether its element has a [`Self::Version`].
        is_versioned: bool,
    },
    /// A searchable value.
    Value {
        /// The value in canonical form.
        value: String,
        /// Whether values of its kind identify a person.
        is_personal: bool,
    },
    /// The SHA-256 of a name, a longer text or an attachment.
    Text([u8; 32]),
}

impl Fingerprint {
    /// A byte encoding that is independent of the source format.
    pub fn to_bytes(&self) -> Vec<u8> {
        let parts: &[&[u8]] = match self {
            Self::Version { element, modified } => &[b"version:", &element.0, &modified.to_be_bytes()],
            Self::Element { element, .. } => &[b"element:", &element.0],
            Self::Observation { value, first_seen, .. } => &[b"seen:", &first_seen.to_be_bytes(), value.as_bytes()],
            Self::Value { value, .. } => &[b"value:", value.as_bytes()],
            Self::Text(digest) => &[b"text:", digest],
        };
        parts.concat()
    }
}

/// Computes the fingerprints of one part (unit) of a document. With them, the hub recognises content, such as
/// something withdrawn, when it is sent again with other ids or in another format. `schema` says which role each
/// field plays. The document's title is ignored, so that renaming a file does not change the result.
pub fn in_unit(schema: &dyn Schema, unit: &Unit) -> Vec<Fingerprint> {
    // Unrelated documents share the entries of public catalogues.
    if CATALOGUE_TYPES.contains(&unit.type_name.as_str()) && unit.kind != UnitKind::Attribute {
        return Vec::new();
    }

    // Fingerprint the texts, and pick out the first value and times for the steps below.
    let mut fingerprints = Vec::new();
    let (mut value, mut modified, mut first_seen) = (None, None, None);
    for (roles, text) in texts_with_roles(schema, unit) {
        if roles.has(FieldRoles::MODIFIED) {
            modified = modified.or_else(|| parse_time_as_milliseconds(&text));
        } else if roles.has(FieldRoles::FIRST_SEEN) {
            first_seen = first_seen.or_else(|| parse_posix_seconds(&text));
        } else if roles.has(FieldRoles::VALUE) {
            value.get_or_insert(text);
        } else if !roles.has(FieldRoles::PUBLIC) || roles.has(FieldRoles::ATTACHMENT) {
            // Public knowledge does not identify a document, but other texts and attached files do.
            fingerprints.extend(fingerprint_text(roles, &text));
        }
    }

    // An element in its own right is recognised by its id and version.
    let is_versioned = modified.is_some();
    let is_own_element = unit.kind != UnitKind::Container && schema.unit_role(unit) != UnitRole::Derived;
    if is_own_element && let Some(element) = unit.uuid {
        fingerprints.extend(modified.map(|modified| Fingerprint::Version { element, modified }));
        fingerprints.push(Fingerprint::Element { element, is_versioned });
    }

    // A short or common value recurs by chance.
    let kind = schema.value_type(unit).map(|value_type| value_type.kind);
    let is_common = matches!(kind, Some(ValueKind::Generic | ValueKind::Term | ValueKind::Demographic));
    if let Some(value) = value.filter(|value| value.len() >= VALUE_BYTES_MIN && !is_common) {
        let value = Observable::parse_possibly_composite(&value).to_string();
        if let Some(first_seen) = first_seen {
            fingerprints.push(Fingerprint::Observation { value: value.clone(), first_seen, is_versioned });
        }
        fingerprints.push(Fingerprint::Value { value, is_personal: kind.is_some_and(identifies_person) });
    }
    fingerprints
}

/// The values, names and longer texts in an object's elements, which an edit of other elements leaves as they are.
pub fn of_content<'u>(schema: &'u dyn Schema, units: &'u Units) -> impl Iterator<Item = Fingerprint> + 'u {
    let elements = units.iter().filter(|unit| !matches!(unit.kind, UnitKind::Container | UnitKind::Tag));
    let fingerprints = elements.flat_map(move |unit| in_unit(schema, &unit));
    fingerprints.filter(|fingerprint| matches!(fingerprint, Fingerprint::Value { .. } | Fingerprint::Text(_)))
}

/// The fingerprints that a cell of a list can have, whether it becomes a value or a comment.
pub fn in_cell(text: &str) -> Vec<Fingerprint> {
    let mut found = fingerprint_text(FieldRoles::PROSE, text);
    if text.len() >= VALUE_BYTES_MIN {
        let value = Observable::parse_possibly_composite(text);
        let is_personal = matches!(value, Observable::Mailbox(_));
        found.push(Fingerprint::Value { value: value.to_string(), is_personal });
    }
    found
}

/// A unit's texts, except ids, handling labels and modification times. The flag is true for the title.
pub fn details<'u>(schema: &'u dyn Schema, unit: &'u Unit) -> impl Iterator<Item = (Cow<'u, str>, bool)> {
    let bookkeeping = FieldRoles::STRUCTURE | FieldRoles::MODIFIED | FieldRoles::PUBLISHED | FieldRoles::DATE;
    texts_with_roles(schema, unit).filter_map(move |(roles, text)| {
        let is_tlp = roles.has(FieldRoles::LABEL) && text.get(..3).is_some_and(|it| it.eq_ignore_ascii_case("tlp"));
        let is_detail = !roles.has(bookkeeping | FieldRoles::REFERENCE | FieldRoles::COUNT) && !is_tlp;
        is_detail.then_some((text, roles.has(FieldRoles::TITLE)))
    })
}

/// Digests that change with any correction: one per element that has a modification time, or else one for the whole object. They
/// cover the TLP, but not ids or the version that a hub assigns.
pub fn exact(schema: &dyn Schema, units: &Units) -> Vec<[u8; 32]> {
    let mut dated_digests = Vec::new();
    let mut all_digests = Vec::new();

    for unit in units.iter() {
        let (digest, is_dated) = hash_unit(schema, &unit);
        if is_dated {
            dated_digests.push(digest);
        }
        all_digests.push(digest);
    }

    if !dated_digests.is_empty() {
        return dated_digests;
    }

    // Sort, so that the digest of the whole object does not depend on the order of its units.
    all_digests.sort_unstable();
    vec![Sha256::digest(all_digests.as_flattened()).into()]
}

/// Hashes a unit's TLP and authored fields. Also returns whether it has a modification time of its own.
fn hash_unit(schema: &dyn Schema, unit: &Unit) -> ([u8; 32], bool) {
    let mut hasher = Sha256::new().chain_update(unit.marking.tlp.label());
    let mut is_dated = false;
    for field in authored_fields(schema, unit) {
        let roles = schema.roles(unit, field);
        let is_version = unit.kind == UnitKind::Container && roles.has(FieldRoles::MODIFIED);
        if is_version || roles.has(FieldRoles::REFERENCE) {
            continue;
        }

        is_dated |= roles.has(FieldRoles::MODIFIED);
        let key = field.last_key();
        for part in [key, "\0", &field.value, "\0"] {
            hasher.update(part);
        }
    }
    (hasher.finalize().into(), is_dated)
}

fn texts_with_roles<'u>(schema: &'u dyn Schema, unit: &'u Unit) -> impl Iterator<Item = (FieldRoles, Cow<'u, str>)> {
    authored_fields(schema, unit).filter_map(move |field| Some((schema.roles(unit, field), text(field)?)))
}

/// A unit's fields without those that the hub generated: generalised values and random keys.
fn authored_fields<'u>(schema: &'u dyn Schema, unit: &'u Unit) -> impl Iterator<Item = &'u Attribute> {
    unit.attributes.iter().filter(|field| field.coarser_of().is_none() && !schema.is_random(field))
}

/// Fingerprints the email addresses in a text, and the text itself if it is distinctive.
fn fingerprint_text(roles: FieldRoles, text: &str) -> Vec<Fingerprint> {
    let is_distinct = (roles.has(FieldRoles::NAME) && text.len() >= VALUE_BYTES_MIN)
        || (roles.has(FieldRoles::PROSE | FieldRoles::BODY | FieldRoles::ATTACHMENT) && text.len() >= PROSE_BYTES_MIN);
    let mut fingerprints = Vec::new();
    if is_distinct {
        fingerprints.push(Fingerprint::Text(Sha256::digest(text).into()));
    }

    if roles.has(FieldRoles::PROSE | FieldRoles::TITLE) && text.contains('@') {
        for mailbox in in_text(text).filter(|value| matches!(value, Observable::Mailbox(_))) {
            fingerprints.push(Fingerprint::Value { value: mailbox.to_string(), is_personal: true });
        }
    }
    fingerprints
}

/// Parses a time to milliseconds, because a STIX object may be corrected within the same second.
fn parse_time_as_milliseconds(text: &str) -> Option<i64> {
    let precise = text.parse::<Timestamp>().ok().map(Timestamp::as_millisecond);
    precise.or_else(|| i64::try_from(parse_posix_seconds(text)?).ok()?.checked_mul(1_000))
}

const fn identifies_person(kind: ValueKind) -> bool {
    use ValueKind::{Account, IdentityDocument, Mailbox, Payment, PersonName, TargetMailbox, Telephone};
    matches!(kind, Mailbox | TargetMailbox | Telephone | Payment | Account | PersonName | IdentityDocument)
}
