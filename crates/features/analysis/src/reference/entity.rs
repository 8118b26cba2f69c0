//! An actor, piece of malware, campaign or technique, with what all catalogues say about it.

use std::collections::BTreeSet;

use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The source of an alias that an operator has added.
pub(super) const OPERATOR: &str = "operator";
const GROUP: &str = "group";

/// Something that reports are about, under all its names.
#[derive(Clone, Debug)]
pub struct Entity {
    /// Its kind and preferred name.
    pub topic: Topic,
    /// Its ATT&CK id.
    pub id: Option<String>,
    /// The ATT&CK ids that it has replaced.
    pub former_ids: BTreeSet<String>,
    /// Its other names.
    pub aliases: Vec<EntityAlias>,
    /// The beginning of the first catalogue's description.
    pub description: String,
    /// The catalogues that describe it.
    pub sources: Vec<String>,
    /// The part of ATT&CK that a technique belongs to.
    pub domain: Option<String>,
    /// The short names of a technique's tactics.
    pub tactics: Vec<String>,
    /// The catalogues that say what it uses.
    pub uses_from: Vec<String>,
    pub(super) uuids: BTreeSet<ObjectUuid>,
    /// Positions in the catalogue.
    pub(super) uses: BTreeSet<usize>,
}

/// Another name of an entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntityAlias {
    /// The name.
    pub name: String,
    /// The catalogues that give it, or `operator`.
    pub sources: Vec<String>,
    /// The other entities that it can mean. If there are any, reports with this name are not counted for this entity.
    pub also_means: Vec<String>,
}

/// A column of an ATT&CK matrix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Tactic {
    /// The part of ATT&CK, such as `enterprise-attack`.
    pub domain: String,
    /// Its short name, such as `initial-access`.
    pub id: String,
    /// Its name.
    pub name: String,
}

/// An operator's decision about an alias. It outlasts every import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AliasDecision {
    /// The entity, as `KIND:NAME`.
    pub topic: String,
    /// The other name.
    pub alias: String,
    /// Whether the name was added or rejected.
    pub added: bool,
}

impl Entity {
    pub(super) fn new(topic: Topic, id: Option<String>) -> Self {
        Self {
            topic,
            id,
            former_ids: BTreeSet::new(),
            aliases: Vec::new(),
            description: String::new(),
            sources: Vec::new(),
            domain: None,
            tactics: Vec::new(),
            uses_from: Vec::new(),
            uuids: BTreeSet::new(),
            uses: BTreeSet::new(),
        }
    }

    /// Whether a catalogue knows it by this UUID.
    pub fn has_uuid(&self, uuid: &ObjectUuid) -> bool {
        self.uuids.contains(uuid)
    }

    /// Whether one of its aliases has this identity key.
    pub(super) fn has_alias(&self, key: &str) -> bool {
        self.aliases.iter().any(|alias| name_identity_key(self.topic.kind, &alias.name).as_deref() == Some(key))
    }

    /// Its preferred name, its ids, and the aliases that mean nothing else.
    pub(super) fn unambiguous_names(&self) -> impl Iterator<Item = &str> {
        let aliases = self.aliases.iter().filter(|alias| alias.also_means.is_empty()).map(|alias| &alias.name);
        std::iter::once(&self.topic.name).chain(&self.id).chain(&self.former_ids).chain(aliases).map(String::as_str)
    }
}

/// Writes a topic as `KIND:NAME`, the form that requests take.
pub fn format_topic(topic: &Topic) -> String {
    format!("{}:{}", topic.kind.name(), topic.name)
}

/// The key under which names count as equal: a topic's key, for an actor without a trailing "Group".
pub(super) fn topic_identity_key(topic: &Topic) -> &str {
    let has_name = |rest: &&str| topic.kind == TopicKind::Actor && !rest.ends_with(':');
    topic.key().strip_suffix(GROUP).filter(has_name).unwrap_or(topic.key())
}

pub(super) fn name_identity_key(kind: TopicKind, name: &str) -> Option<String> {
    Topic::new(kind, name).map(|topic| topic_identity_key(&topic).to_owned())
}

/// The topics with the [`topic_identity_key`] of this one.
pub(super) fn list_topic_variants(topic: Topic) -> impl Iterator<Item = Topic> {
    let other = match topic_identity_key(&topic) {
        _ if topic.kind != TopicKind::Actor => None,
        bare if bare == topic.key() => Topic::new(topic.kind, &format!("{} {GROUP}", topic.name)),
        bare => Topic::parse(bare),
    };
    std::iter::once(topic).chain(other)
}
