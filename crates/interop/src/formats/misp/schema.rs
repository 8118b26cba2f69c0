//! The fields of MISP's event format. A field that is not listed here never leaves the hub.
//!
//! The lists follow the tables of MISP 2.5 (`db_schema.json`) and what `Event::fetchEvent` and PyMISP add to them.

/// The type of a JSON object in an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MispModel {
    Event,
    Attribute,
    Object,
    Reference,
    Tag,
    Galaxy,
    Cluster,
    ClusterElement,
    ClusterRelation,
    Report,
    Proposal,
    /// A note, opinion or relationship.
    AnalystData,
    /// The wrapper around the copy of a relationship's target.
    RelatedObject,
    Key,
    Organisation,
    ThreatLevel,
    SharingGroup,
    GroupMember,
    Server,
    /// Correlations and sightings, which never leave the hub as part of an event.
    Local,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MispFieldKind {
    /// A string, number, boolean or null.
    Scalar,
    /// Any JSON value: the format leaves its structure open.
    Open,
    /// An object, or a list of objects, that is part of the element.
    Record(MispModel),
    /// A copy of another element, which may state its own distribution.
    Copy(MispModel),
    /// Data that a server adds for its own users.
    Local,
}

impl MispModel {
    pub(super) fn from_list_key(key: &str) -> Option<Self> {
        Some(match key {
            "Attribute" => Self::Attribute,
            "Object" => Self::Object,
            "Tag" | "EventTag" | "AttributeTag" | "GalaxyClusterRelationTag" => Self::Tag,
            "Galaxy" => Self::Galaxy,
            "GalaxyCluster" => Self::Cluster,
            "GalaxyClusterRelation" => Self::ClusterRelation,
            "EventReport" => Self::Report,
            "ObjectReference" => Self::Reference,
            "ShadowAttribute" => Self::Proposal,
            "Note" | "Opinion" | "Relationship" => Self::AnalystData,
            "CryptographicKey" => Self::Key,
            "Sighting" | "RelatedEvent" => Self::Local,
            _ => return None,
        })
    }

    /// The name in warnings.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Event => "event",
            Self::Attribute => "attribute",
            Self::Object => "object",
            Self::Reference => "reference",
            Self::Tag => "tag",
            Self::Galaxy => "galaxy",
            Self::Cluster | Self::ClusterElement | Self::ClusterRelation => "galaxy cluster",
            Self::Report => "report",
            Self::Proposal => "proposal",
            Self::AnalystData | Self::RelatedObject => "analyst data",
            Self::Key => "key",
            Self::Organisation => "organisation",
            Self::SharingGroup | Self::GroupMember | Self::Server => "sharing group",
            Self::ThreatLevel | Self::Local => "element",
        }
    }

    /// Says what MISP's format expects under the JSON `key` in this kind of record. In an event, for example,
    /// `info` is a single value and `Orgc` a nested record of an organisation. Returns `None` for lists of
    /// elements, such as an event's attributes, and for unknown keys.
    pub(super) fn field_kind(self, key: &str) -> Option<MispFieldKind> {
        if self.scalar_fields().contains(&key) || COMMON.contains(&key) {
            return Some(MispFieldKind::Scalar);
        }

        Some(match (self, key) {
            // Structures that MISP's format leaves open.
            (Self::Local, _) if Self::from_list_key(key).is_none() => MispFieldKind::Open,
            (Self::Cluster, "meta" | "authors") | (Self::Galaxy, "kill_chain_order") => MispFieldKind::Open,

            // Nested records, which are part of the element.
            (_, "Org" | "Orgc" | "Organisation") => MispFieldKind::Record(Self::Organisation),
            (Self::Event, "ThreatLevel") => MispFieldKind::Record(Self::ThreatLevel),
            (Self::Tag, "Tag") => MispFieldKind::Record(Self::Tag),
            (Self::Cluster, "GalaxyElement") => MispFieldKind::Record(Self::ClusterElement),
            (Self::Cluster, "Galaxy") => MispFieldKind::Record(Self::Galaxy),
            (Self::SharingGroup, "SharingGroupOrg" | "SharingGroupServer") => MispFieldKind::Record(Self::GroupMember),
            (Self::GroupMember, "Server") => MispFieldKind::Record(Self::Server),
            (Self::AnalystData, "related_object") => MispFieldKind::Record(Self::RelatedObject),

            // Copies of other elements, which references and relationships embed.
            (Self::RelatedObject, "Event") => MispFieldKind::Copy(Self::Event),
            (Self::Reference, "Attribute" | "Object") | (Self::RelatedObject, _) => {
                MispFieldKind::Copy(Self::from_list_key(key)?)
            }

            // What a server adds for its own users.
            (Self::ClusterRelation, "GalaxyCluster") | (Self::Proposal, "email") => MispFieldKind::Local,
            (Self::Organisation, _) if ORGANISATION_DETAILS.contains(&key) => MispFieldKind::Local,
            _ if is_server_local_field(key) || ANNOTATIONS.contains(&key) => MispFieldKind::Local,
            _ => return None,
        })
    }

    /// The keys that hold a single value in this model, apart from those that all models have.
    #[rustfmt::skip] // Tables: one name a line would hide their structure.
    const fn scalar_fields(self) -> &'static [&'static str] {
        match self {
            Self::Event => &[
                "info", "date", "published", "analysis", "threat_level_id", "attribute_count", "org_id", "orgc_id", "org", "orgc",
                "publish_timestamp", "sighting_timestamp", "first_publication", "proposal_email_lock", "locked",
                "disable_correlation", "extends_uuid", "protected",
            ],
            Self::Attribute => &[
                "type", "category", "value", "to_ids", "comment", "event_id", "object_id", "object_relation", "first_seen",
                "last_seen", "disable_correlation", "data", "encrypt", "malware_filename", "value1", "value2", "event_uuid",
                // An extension: MISP has no expiry field, and ignores this one.
                "valid_until",
            ],
            Self::Object => &[
                "name", "meta-category", "description", "template_uuid", "template_version", "event_id", "comment", "first_seen",
                "last_seen", "event_uuid",
            ],
            Self::Reference => &[
                "object_id", "object_uuid", "event_id", "source_uuid", "referenced_uuid", "referenced_id", "referenced_type",
                "relationship_type", "comment",
            ],
            Self::Tag => &[
                "name", "colour", "exportable", "org_id", "user_id", "hide_tag", "numerical_value", "is_galaxy", "is_custom_galaxy",
                "local_only", "local", "relationship_type", "inherited", "event_id", "attribute_id", "tag_id",
                "galaxy_cluster_relation_id",
            ],
            Self::Galaxy => &[
                "name", "type", "description", "version", "icon", "namespace", "enabled", "local_only", "default", "org_id",
                "orgc_id", "created", "modified",
            ],
            Self::Cluster => &[
                "collection_uuid", "type", "value", "tag_name", "description", "galaxy_id", "source", "version", "org_id", "orgc_id",
                "default", "locked", "extends_uuid", "extends_version", "published", "tag_id", "event_tag_id", "attribute_tag_id",
                "local", "relationship_type",
            ],
            Self::ClusterElement => &["galaxy_cluster_id", "key", "value"],
            Self::ClusterRelation => &[
                "galaxy_cluster_id", "galaxy_cluster_uuid", "referenced_galaxy_cluster_id", "referenced_galaxy_cluster_uuid",
                "referenced_galaxy_cluster_type", "default",
            ],
            Self::Report => &["event_id", "name", "content", "event_uuid"],
            Self::Proposal => &[
                "type", "category", "value", "to_ids", "comment", "old_id", "old_uuid", "event_id", "event_uuid", "org_id", "org_uuid",
                "event_org_id", "proposal_to_delete", "disable_correlation", "first_seen", "last_seen", "data", "value1", "value2",
            ],
            Self::AnalystData => &[
                "object_uuid", "object_type", "authors", "org_uuid", "orgc_uuid", "created", "modified", "locked", "note", "language",
                "opinion", "comment", "relationship_type", "related_object_uuid", "related_object_type", "note_type",
                "note_type_name", "_canEdit",
            ],
            Self::Key => &["type", "parent_id", "parent_type", "key_data", "revoked", "fingerprint"],
            Self::Organisation => &["name", "local"],
            Self::ThreatLevel => &["name"],
            Self::SharingGroup => &[
                "name", "releasability", "description", "organisation_uuid", "org_id", "sync_user_id", "active", "created",
                "modified", "local", "roaming",
            ],
            Self::GroupMember => &["org_id", "extend", "server_id", "all_orgs"],
            Self::Server => &["name", "url"],
            Self::RelatedObject | Self::Local => &[],
        }
    }
}

/// Identity, version and distribution, which mean the same in every model.
const COMMON: [&str; 7] =
    ["uuid", "id", "timestamp", "deleted", "distribution", "sharing_group_id", "sharing_group_uuid"];

/// Columns of an organisation that MISP leaves out of events.
const ORGANISATION_DETAILS: [&str; 10] = [
    "date_created",
    "date_modified",
    "description",
    "type",
    "nationality",
    "sector",
    "created_by",
    "contacts",
    "restricted_to_domain",
    "landingpage",
];

/// Fields that a server computes or looks up for the requesting user.
const ANNOTATIONS: [&str; 15] = [
    "user_id",
    "User",
    "warnings",
    "decay_score",
    "event_scores",
    "validationIssue",
    "correlation_exclusion",
    "over_correlation",
    "Sightingdb",
    "FeedCount",
    "FeedHit",
    "RelatedTags",
    "RelatedShadowAttribute",
    "RelationshipInbound",
    "TargetingClusterRelation",
];

/// The address of the user who created the event.
pub(super) const CREATOR_EMAIL: &str = "event_creator_email";

/// Fields that MISP shows to its own users and to no other server: the creator's address, correlations with their titles, hits in
/// feeds and servers, and who saw a value where ([`crate::sightings`] travel separately).
pub(super) fn is_server_local_field(key: &str) -> bool {
    matches!(
        key,
        CREATOR_EMAIL | "RelatedEvent" | "RelatedAttribute" | "Feed" | "Server" | "extensionEvents" | "Sighting"
    )
}
