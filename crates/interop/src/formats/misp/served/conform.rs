//! Makes a served event conform to MISP's format, whatever its publisher wrote.
//!
//! Clients load a search result as a whole, so one invalid element would fail the entire result. A value with the wrong JSON type
//! is converted. Any other invalid value is replaced, and kept under [`ORIGINAL`] in its element.

#[cfg(test)]
mod tests;

use FieldRule::{Flag, Integer, List, One, Required, Text, Timestamp};
use serde_json::{Value, json};

use super::fields::{Fields, TITLE_MISSING, is_true, members_mut, parse_integer, text_field, to_fields};
use crate::formats::misp::types::{default_category, is_category};
use crate::values::timestamps;

/// Field of an element that holds its replaced values by key.
pub const ORIGINAL: &str = "x_original";

pub(super) fn repair_event_for_clients(event: &mut Fields) {
    let timestamp = event.get("timestamp").and_then(timestamps::parse_event_time).unwrap_or_default();
    repair_element(event, RecordSchema::Event, timestamp);
    // Deleting an object deletes its attributes, as in MISP. Every reader then has one flag to look at.
    for object in members_mut(event, "Object").filter(|object| is_true(object.get("deleted"))) {
        members_mut(object, "Attribute").for_each(|attribute| drop(attribute.insert("deleted".into(), true.into())));
    }
}

/// Normalises `Tag` to a list of objects with a `name`, unwrapping `{"Tag": ..}` and wrapping bare strings.
pub(super) fn normalise_tag_list(element: &mut Fields) {
    for tag in element.get_mut("Tag").and_then(Value::as_array_mut).into_iter().flatten() {
        if tag.is_string() {
            *tag = json!({ "name": tag.take() });
        } else if let Some(inner) = tag.get_mut("Tag").filter(|inner| inner.is_object()).map(Value::take) {
            // In this form, the `local` flag is on the wrapper.
            let is_local = is_true(tag.get("local"));
            *tag = inner;
            if is_local && let Some(tag) = tag.as_object_mut() {
                tag.insert("local".into(), true.into());
            }
        }
    }
    repair_list(element, "Tag", RecordSchema::Tag, 0);
}

/// Repairs an element. Returns `false` if a required field has no default. `timestamp` is the event's.
fn repair_element(element: &mut Fields, kind: RecordSchema, timestamp: u64) -> bool {
    let reserved: Vec<String> = element.keys().filter(|key| kind.is_reserved(key)).cloned().collect();
    for key in &reserved {
        replace_field_recording_original(element, key, None);
    }

    // Repair each field by its rule, descending into nested records.
    let mut is_usable = true;
    for (key, rule) in kind.rules() {
        is_usable &= repair_member_by_rule(element, key, *rule, timestamp);
    }

    // Some rules concern several fields together.
    match kind {
        RecordSchema::Attribute => repair_type_and_category(element),
        // A relation needs its cluster's UUID as its source.
        RecordSchema::Cluster if element.get("uuid").is_none_or(|uuid| uuid == "") => {
            replace_field_recording_original(element, "GalaxyClusterRelation", None);
        }
        RecordSchema::RelatedEvent => is_usable &= element.contains_key("Event"),
        _ => {}
    }
    is_usable
}

/// Repairs one field, list or nested record. Returns whether the element stays usable.
fn repair_member_by_rule(element: &mut Fields, key: &str, rule: FieldRule, timestamp: u64) -> bool {
    match rule {
        List(RecordSchema::Tag) => normalise_tag_list(element),
        List(member_kind) => repair_list(element, key, member_kind, timestamp),
        One(inner_kind) => match element.get_mut(key) {
            None => {}
            Some(Value::Object(inner)) => return repair_element(inner, inner_kind, timestamp),
            Some(_) => replace_field_recording_original(element, key, None),
        },
        rule => return repair_field(element, key, rule, timestamp),
    }
    true
}

fn repair_list(element: &mut Fields, key: &str, kind: RecordSchema, timestamp: u64) {
    let Some(list) = element.get_mut(key) else { return };
    let Value::Array(members) = list else { return replace_field_recording_original(element, key, Some(json!([]))) };
    let is_unusable =
        |member: &mut Value| !member.as_object_mut().is_some_and(|member| repair_element(member, kind, timestamp));
    let unusable: Vec<Value> = members.extract_if(.., is_unusable).collect();
    if !unusable.is_empty() {
        record_original_value(element, key, unusable.into());
    }
}

enum FieldRepair {
    Valid,
    /// The same meaning in MISP's spelling.
    Converted(Value),
    /// Invalid: replace it with this value, or remove it.
    Replaced(Option<Value>),
    /// Invalid and required, so the element is unusable.
    Unusable,
}

impl FieldRepair {
    fn replace_with(text: &str) -> Self {
        Self::Replaced(Some(text.into()))
    }

    /// Converts `value` to its `canonical` spelling, unless it has that already.
    fn convert_unless_canonical(value: &Value, canonical: String) -> Self {
        if value.as_str() == Some(canonical.as_str()) { Self::Valid } else { Self::Converted(canonical.into()) }
    }

    /// Accepts a string, and converts a number or a boolean to one.
    fn convert_to_text_or(value: &Value, otherwise: Self) -> Self {
        match value {
            Value::String(_) => Self::Valid,
            Value::Number(_) | Value::Bool(_) => Self::Converted(value.to_string().into()),
            _ => otherwise,
        }
    }
}

fn repair_field(element: &mut Fields, key: &str, rule: FieldRule, timestamp: u64) -> bool {
    use FieldRule::{Name, RequiredModel, Score};
    let outcome = match (element.get(key), rule) {
        (None, Text(_) | Name | Required | Score | RequiredModel) => choose_repair(&Value::Null, rule, timestamp),
        (None, _) => FieldRepair::Valid,
        (Some(value), _) => choose_repair(value, rule, timestamp),
    };

    match outcome {
        FieldRepair::Valid => {}
        FieldRepair::Converted(value) => drop(element.insert(key.to_owned(), value)),
        FieldRepair::Replaced(value) => replace_field_recording_original(element, key, value),
        FieldRepair::Unusable => return false,
    }
    true
}

/// Checks one field of a MISP event against its `rule`, so that clients can parse the event whatever its publisher
/// wrote. The `value` is `Valid`, is `Converted` to MISP's spelling, is `Replaced` (where `None` removes the
/// field), or makes its whole element `Unusable`. `timestamp` is that of the event, and stands in for unreadable
/// dates and timestamps.
fn choose_repair(value: &Value, rule: FieldRule, timestamp: u64) -> FieldRepair {
    use FieldRepair::{Converted, Replaced, Unusable, Valid};

    let text = value.as_str();
    match rule {
        // These fields may be null.
        FieldRule::OptionalText | FieldRule::Base64 | Integer | FieldRule::Seen | FieldRule::LocalTime
            if value.is_null() =>
        {
            Valid
        }

        // Values that fit their rule. A model names the kind of element that a note refers to, such as `Attribute`.
        FieldRule::NotNull if !value.is_null() => Valid,
        FieldRule::Name if text.is_some_and(is_valid_template_name) => Valid,
        FieldRule::Base64 if text.is_some_and(is_base64) => Valid,
        FieldRule::Model | FieldRule::RequiredModel if text.is_some_and(accepts_analyst_data) => Valid,
        Flag if value.is_boolean() => Valid,
        Integer if parse_integer(value).is_some() => Valid,
        FieldRule::Score if parse_integer(value).is_some_and(|score| score <= 100) => Valid,

        // Values that do not.
        FieldRule::NotNull | FieldRule::Base64 | FieldRule::Model | Integer => Replaced(None),
        FieldRule::RequiredModel | FieldRule::Score => Unusable,
        FieldRule::Name => FieldRepair::replace_with("unknown"),
        Flag => Converted(is_true(Some(value)).into()),

        // Texts. The last argument of each call is the repair to use if the value does not fit.
        Text(default) => FieldRepair::convert_to_text_or(value, FieldRepair::replace_with(default)),
        FieldRule::OptionalText => FieldRepair::convert_to_text_or(value, Replaced(Some(Value::Null))),
        Required => FieldRepair::convert_to_text_or(value, Unusable),
        FieldRule::Level { min, max, default } => match parse_integer(value) {
            Some(level) if (min..=max).contains(&level) => {
                FieldRepair::convert_unless_canonical(value, level.to_string())
            }
            _ => FieldRepair::replace_with(default),
        },

        // Times. The event's `timestamp` stands in for a required one that is unreadable.
        Timestamp => match timestamps::parse_event_time(value) {
            Some(seconds) => FieldRepair::convert_unless_canonical(value, seconds.to_string()),
            None => FieldRepair::replace_with(&timestamp.to_string()),
        },
        FieldRule::Date => match text.and_then(|text| text.get(..10)) {
            Some(day) if timestamps::is_portable_iso_8601(day) => {
                FieldRepair::convert_unless_canonical(value, day.to_owned())
            }
            _ => FieldRepair::replace_with(&timestamps::format_utc_date(timestamp)),
        },
        FieldRule::Seen if text.is_some_and(timestamps::is_portable_iso_8601) => Valid,
        FieldRule::Seen => Replaced(Some(timestamps::parse_event_time(value).map(timestamps::format_iso_time).into())),
        FieldRule::LocalTime if text.is_some_and(timestamps::is_datetime_without_offset) => Valid,
        FieldRule::LocalTime => {
            Replaced(timestamps::parse_event_time(value).map(|time| timestamps::format_without_offset(time).into()))
        }

        // Nested records are repaired field by field.
        List(_) | One(_) => Valid,
    }
}

/// Gives an attribute a type and a category that MISP knows.
fn repair_type_and_category(attribute: &mut Fields) {
    let stated = text_field(attribute, "type");
    let has_category = is_category(text_field(attribute, "category"));
    let replacement = choose_replacement_type(stated, text_field(attribute, "value"));
    let category = default_category(replacement.as_deref().unwrap_or(stated));

    if let Some(type_name) = replacement {
        replace_field_recording_original(attribute, "type", Some(type_name.into()));
    }
    if !has_category {
        replace_field_recording_original(attribute, "category", category.map(Value::from));
    }
}

/// Chooses another spelling of an unusable attribute type, or else `other`. Returns `None` if `stated` is usable.
fn choose_replacement_type(stated: &str, value: &str) -> Option<String> {
    if is_usable_type(stated, value) {
        return None;
    }

    let spellings = [stated.trim().to_lowercase(), stated.trim().to_uppercase()];
    let usable = spellings.into_iter().find(|name| is_usable_type(name, value));
    Some(usable.unwrap_or_else(|| "other".to_owned()))
}

/// Whether MISP knows an attribute type, and clients can parse `value` as one.
fn is_usable_type(name: &str, value: &str) -> bool {
    default_category(name).is_some() && (name != "datetime" || timestamps::is_portable_iso_8601(value))
}

fn replace_field_recording_original(element: &mut Fields, key: &str, value: Option<Value>) {
    let original = match value {
        Some(value) => element.insert(key.to_owned(), value),
        None => element.remove(key),
    };
    if let Some(original) = original.filter(|original| !original.is_null()) {
        record_original_value(element, key, original);
    }
}

fn record_original_value(element: &mut Fields, key: &str, original: Value) {
    match element.get_mut(ORIGINAL) {
        Some(Value::Object(originals)) => drop(originals.insert(key.to_owned(), original)),
        _ => drop(element.insert(ORIGINAL.to_owned(), to_fields([(key, original)]).into())),
    }
}

/// PyMISP looks for an object's template in a directory of that name.
fn is_valid_template_name(name: &str) -> bool {
    (1..=255).contains(&name.len()) && !name.contains(['/', '\0'])
}

fn is_base64(text: &str) -> bool {
    let digits = text.trim_end().trim_end_matches('=');
    let padding = text.trim_end().len() - digits.len();
    let mut digits = digits.bytes().filter(|byte| !byte.is_ascii_whitespace());
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let count = digits.try_fold(0_usize, |count, byte| is_digit(byte).then_some(count + 1));
    text.is_ascii() && padding <= 2 && count.is_some_and(|count| (count + padding).is_multiple_of(4))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordSchema {
    Event,
    RelatedEvent,
    Attribute,
    Object,
    Reference,
    Report,
    Tag,
    Galaxy,
    Cluster,
    ClusterElement,
    ClusterRelation,
    Note,
    Opinion,
    Relationship,
    Key,
    /// An element with this name whose fields clients do not validate.
    Plain(&'static str),
}

/// The valid values of a field. Unless a rule says otherwise, the field may be absent.
#[derive(Clone, Copy, Debug)]
enum FieldRule {
    /// A string, with its default.
    Text(&'static str),
    OptionalText,
    /// A required string.
    Required,
    /// The name of an object template; never absent.
    Name,
    Flag,
    Integer,
    /// One of a few numbers, as text.
    Level {
        min: u64,
        max: u64,
        default: &'static str,
    },
    /// An opinion from 0 to 100; never absent.
    Score,
    /// Whole POSIX seconds, as text.
    Timestamp,
    /// `YYYY-MM-DD`.
    Date,
    /// ISO 8601 or null.
    Seen,
    /// `YYYY-MM-DD HH:MM:SS`.
    LocalTime,
    Base64,
    /// The name of a kind of element that analyst data can be about.
    Model,
    /// Like `Model`, but required.
    RequiredModel,
    NotNull,
    List(RecordSchema),
    One(RecordSchema),
}

type FieldRules = &'static [(&'static str, FieldRule)];

const ANNOTATED: FieldRules = &[
    ("Note", List(RecordSchema::Note)),
    ("Opinion", List(RecordSchema::Opinion)),
    ("Relationship", List(RecordSchema::Relationship)),
];
const STORED: FieldRules = &[
    ("id", Integer),
    ("event_id", Integer),
    ("sharing_group_id", Integer),
    ("timestamp", Timestamp),
    ("Tag", List(RecordSchema::Tag)),
    ("SharingGroup", One(RecordSchema::Plain("SharingGroup"))),
];
const OWNED: FieldRules = &[
    ("org_id", Integer),
    ("orgc_id", Integer),
    ("Org", One(RecordSchema::Plain("Organisation"))),
    ("Orgc", One(RecordSchema::Plain("Organisation"))),
];
const OBSERVED: FieldRules =
    &[("comment", Text("")), ("deleted", Flag), ("first_seen", FieldRule::Seen), ("last_seen", FieldRule::Seen)];
const ANALYST_DATA: FieldRules = &[
    ("object_type", FieldRule::Model),
    ("object_uuid", FieldRule::NotNull),
    ("created", FieldRule::LocalTime),
    ("modified", FieldRule::LocalTime),
];
/// Events and clusters have nothing to inherit a distribution from.
const OWN_DISTRIBUTION: (&str, FieldRule) = ("distribution", FieldRule::Level { min: 0, max: 4, default: "0" });

const EVENT: FieldRules = &[
    ("info", Text(TITLE_MISSING)),
    ("date", FieldRule::Date),
    ("threat_level_id", FieldRule::Level { min: 1, max: 4, default: "4" }),
    ("analysis", FieldRule::Level { min: 0, max: 2, default: "0" }),
    OWN_DISTRIBUTION,
    ("extends_uuid", FieldRule::OptionalText),
    ("publish_timestamp", Timestamp),
    ("sighting_timestamp", Timestamp),
    ("disable_correlation", Flag),
    ("proposal_email_lock", Flag),
    ("Attribute", List(RecordSchema::Attribute)),
    ("Object", List(RecordSchema::Object)),
    ("Galaxy", List(RecordSchema::Galaxy)),
    ("EventReport", List(RecordSchema::Report)),
    ("RelatedEvent", List(RecordSchema::RelatedEvent)),
    ("CryptographicKey", List(RecordSchema::Key)),
    ("ShadowAttribute", List(RecordSchema::Plain("ShadowAttribute"))),
];
const ATTRIBUTE: FieldRules = &[
    ("value", Text("")),
    ("object_relation", FieldRule::OptionalText),
    ("to_ids", Flag),
    ("disable_correlation", Flag),
    ("data", FieldRule::Base64),
    ("Galaxy", List(RecordSchema::Galaxy)),
    ("Sighting", List(RecordSchema::Plain("Sighting"))),
    ("ShadowAttribute", List(RecordSchema::Plain("ShadowAttribute"))),
];
const OBJECT: FieldRules = &[
    ("name", FieldRule::Name),
    ("meta-category", FieldRule::OptionalText),
    ("template_version", Integer),
    ("Attribute", List(RecordSchema::Attribute)),
    ("ObjectReference", List(RecordSchema::Reference)),
];
const CLUSTER: FieldRules = &[
    OWN_DISTRIBUTION,
    ("uuid", FieldRule::NotNull),
    ("Galaxy", One(RecordSchema::Galaxy)),
    ("GalaxyElement", List(RecordSchema::ClusterElement)),
    ("GalaxyClusterRelation", List(RecordSchema::ClusterRelation)),
];
const CLUSTER_RELATION: FieldRules = &[
    ("referenced_galaxy_cluster_uuid", Required),
    ("referenced_galaxy_cluster_type", Text("")),
    ("galaxy_id", Integer),
    ("tag_id", Integer),
];
const RELATIONSHIP: FieldRules = &[
    ("related_object_type", FieldRule::RequiredModel),
    ("related_object_uuid", Required),
    ("relationship_type", Text("")),
];
const KEY: FieldRules = &[
    ("parent_type", Text("Event")),
    ("key_data", Required),
    ("type", Text("pgp")),
    ("uuid", Text("")),
    ("fingerprint", Text("")),
    ("timestamp", Text("0")),
];

impl RecordSchema {
    /// Lists the fields that MISP clients parse in this kind of record, each with the rule that its value must meet
    /// before the hub serves it. For example, `Text("")` is a text that defaults to empty, a record is unusable
    /// without its `Required` fields, and `One` and `List` hold nested records.
    fn rules(self) -> impl Iterator<Item = (&'static str, &'static FieldRule)> {
        // Kinds share groups of rules: `STORED` for ids, timestamp and tags, `OWNED` for organisations, `OBSERVED` for
        // the comment and the times seen, and `ANNOTATED` for attached notes.
        let groups: &[FieldRules] = match self {
            Self::Event => &[EVENT, STORED, OWNED, ANNOTATED],
            Self::RelatedEvent => &[&[("Event", One(Self::Event))]],
            Self::Attribute => &[ATTRIBUTE, STORED, OBSERVED, ANNOTATED],
            Self::Object => &[OBJECT, STORED, OBSERVED, ANNOTATED],
            Self::Reference => &[&[("referenced_uuid", Required), ("relationship_type", Text(""))]],
            Self::Report => &[&[("name", Text("")), ("content", Text("")), ("deleted", Flag)], STORED, ANNOTATED],
            Self::Tag => &[&[("name", Required)]],

            // A galaxy is a catalogue, for example of threat actors, and clusters are its entries.
            Self::Galaxy => &[&[("GalaxyCluster", List(Self::Cluster))]],
            Self::Cluster => &[CLUSTER, STORED, OWNED, ANNOTATED],
            Self::ClusterElement => {
                &[&[("key", Required), ("value", Required), ("id", Integer), ("galaxy_cluster_id", Integer)]]
            }
            Self::ClusterRelation => &[CLUSTER_RELATION, STORED, OWNED],

            // What analysts attach to other records.
            Self::Note => &[&[("note", Text(""))], ANALYST_DATA, STORED, OWNED, ANNOTATED],
            Self::Opinion => {
                &[&[("opinion", FieldRule::Score), ("comment", Text(""))], ANALYST_DATA, STORED, OWNED, ANNOTATED]
            }
            Self::Relationship => &[RELATIONSHIP, ANALYST_DATA, STORED, OWNED, ANNOTATED],

            Self::Key => &[KEY],
            Self::Plain(_) => &[],
        };

        groups.iter().copied().flatten().map(|(key, rule)| (*key, rule))
    }

    /// Whether a client would misinterpret a field with this name. PyMISP unwraps a field named like its element, and turns every
    /// other field into a keyword argument and a property.
    fn is_reserved(self, key: &str) -> bool {
        let wrapper = match self {
            Self::Event => "Event",
            Self::Attribute => "Attribute",
            Self::Object => "Object",
            Self::Reference => "ObjectReference",
            Self::Report => "EventReport",
            Self::Tag => "Tag",
            Self::Galaxy => "Galaxy",
            Self::Cluster => "GalaxyCluster",
            Self::Key => "CryptographicKey",
            Self::Plain(name) => name,
            _ => "self",
        };
        key == wrapper || RESERVED.binary_search(&key).is_ok()
    }
}

/// Names that PyMISP uses itself, sorted for binary search.
const RESERVED: [&str; 26] = [
    "attributes",
    "cluster_elements",
    "cluster_relations",
    "clusters",
    "contained",
    "cryptographic_keys",
    "describe_types",
    "edited",
    "event_reports",
    "galaxies",
    "known_types",
    "malware_binary",
    "manifest",
    "notes",
    "objects",
    "opinions",
    "org",
    "orgc",
    "parent",
    "references",
    "related_events",
    "relationships",
    "self",
    "shadow_attributes",
    "sightings",
    "tags",
];

/// Whether analyst data can be about this kind of element.
fn accepts_analyst_data(name: &str) -> bool {
    const MODELS: [&str; 11] = [
        "Attribute",
        "Event",
        "EventReport",
        "Galaxy",
        "GalaxyCluster",
        "Note",
        "Object",
        "Opinion",
        "Organisation",
        "Relationship",
        "SharingGroup",
    ];
    MODELS.contains(&name)
}
