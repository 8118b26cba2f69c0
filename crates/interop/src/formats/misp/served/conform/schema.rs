//! The fields that MISP clients parse in each kind of element, and their valid values.

use FieldRule::{Flag, Integer, List, One, Required, Text, Timestamp};

use crate::formats::misp::served::fields::TITLE_MISSING;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordSchema {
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
pub(super) enum FieldRule {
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
    pub(super) fn rules(self) -> impl Iterator<Item = (&'static str, &'static FieldRule)> {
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
    pub(super) fn is_reserved(self, key: &str) -> bool {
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
pub(super) const RESERVED: [&str; 26] = [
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
pub(super) fn accepts_analyst_data(name: &str) -> bool {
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
