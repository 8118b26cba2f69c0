//! Response types for the profile of a value, tag or topic. That of an entity keeps what catalogues and reports say apart.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::text::format_count_with_noun;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::reference::{Entity, EntityAlias, ReferenceCatalogue, Tactic, format_topic};
use crate::resolve::{Blocking, IndirectMatch, ProfileVerdict};
use crate::row::{Mention, ObjectRow};

/// A summary of the visible objects that contain a value, tag or topic (the subject). Excludes TLP:RED. Times are POSIX seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Profile)]
pub struct SubjectProfile {
    /// A value in canonical form, the tag, or the topic's name.
    pub name: String,
    /// `tag`, the kind of the topic, or the type of the value in words.
    pub kind: String,
    /// The overall verdict.
    pub verdict: ProfileVerdict,
    /// The reason for the verdict, as a sentence.
    pub explanation: String,
    /// From 0 to 100; `null` unless it is a value that an object marks for detection.
    pub score: Option<u8>,
    /// The host, parent domain or other URL that the verdict is about, if that is not the value itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched: Option<IndirectMatch>,
    /// Whether the block lists have it. Only for a known value of a kind that they can have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocking: Option<Blocking>,
    /// What each listed object says about the value, by the object's UUID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub comments: BTreeMap<String, String>,
    /// The catalogues that list it as exploited, if it is a vulnerability.
    pub exploited: Vec<String>,
    /// Which objects the counts are based on.
    pub coverage: ProfileCoverage,
    /// Who or what the subject is, if it is an actor, malware, campaign or technique.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<EntityProfile>,
    /// The number of independent sources among the objects.
    #[serde(default)]
    pub sources: usize,
    /// Who reported the subject, earliest first.
    pub reporters: Vec<ReporterTally>,
    /// Objects by the day on which they were reported, the earliest first.
    pub days: Vec<DayTally>,
    /// Sightings of the value, or of any indicator in the objects of a tag or topic. This hub comes first.
    pub sightings: Vec<SightingTally>,
    /// Other topics in the same objects, under their preferred names, grouped by kind, most frequent first.
    pub seen_with_topics: Vec<Mention>,
    /// Other values in the same objects, most frequent first.
    pub seen_with_values: Vec<Mention>,
    /// The matching objects, the last to arrive first.
    pub objects: Vec<ObjectRow>,
    /// Each object and attribute on which to record a sighting of the value.
    #[serde(skip)]
    pub sighting_targets: Vec<(ObjectUuid, ObjectUuid)>,
}

/// The extent of a profile, which covers only the newest matching objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProfileCoverage {
    /// The number of objects covered.
    pub objects: usize,
    /// Whether older objects also match.
    pub more: bool,
    /// How many of the objects were scanned for co-occurring values and topics.
    pub seen_with_objects: usize,
    /// Whether the hub cannot read some of its objects.
    pub incomplete: bool,
}

/// The matching objects from one organisation and country.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReporterTally {
    /// The publishing hub's country; `null` if policy withholds it.
    pub country: Option<String>,
    /// The origin of objects imported from another consortium, such as `FI in north`. `country` is then the importing hub's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The creating organisation; `null` if it is not stated or policy withholds it.
    pub organisation: Option<String>,
    /// The number of objects.
    pub objects: usize,
    /// When the earliest object was reported.
    pub first: u64,
    /// When the latest object was reported.
    pub last: u64,
}

/// The objects of one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DayTally {
    /// The start of the day, in UTC.
    pub day: u64,
    /// The number of objects.
    pub objects: usize,
}

/// The sightings from one country's hubs, or from this hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SightingTally {
    /// The reporting hub's country; `null` if policy withholds it.
    pub country: Option<String>,
    /// Whether accounts of this hub reported them.
    pub this_hub: bool,
    /// The number of positive sightings.
    pub seen: usize,
    /// The number of false-positive sightings.
    pub false_positives: usize,
    /// The number of expiration sightings.
    pub expired: usize,
    /// The time of the latest sighting.
    pub last: u64,
}

impl SubjectProfile {
    /// Cuts each list of topics or techniques to `length`, and returns how many entries it dropped.
    pub fn truncate_lists(&mut self, length: usize) -> usize {
        let mut omitted = self.keep_most_frequent_topics(length);
        if let Some(entity) = &mut self.entity {
            omitted += truncate_and_count_dropped(&mut entity.catalogue_techniques, length);
            omitted += truncate_and_count_dropped(&mut entity.reported_techniques, length);
            omitted += truncate_and_count_dropped(&mut entity.uses, length);
            omitted += truncate_and_count_dropped(&mut entity.used_by, length);
        }
        omitted
    }

    /// Keeps the `length` most frequent co-occurring topics in their order, and returns how many it dropped.
    fn keep_most_frequent_topics(&mut self, length: usize) -> usize {
        let mut topics = Vec::from_iter(std::mem::take(&mut self.seen_with_topics).into_iter().enumerate());
        topics.sort_by_key(|(_, topic)| Reverse(topic.objects));
        let omitted = truncate_and_count_dropped(&mut topics, length);

        topics.sort_by_key(|(position, _)| *position);
        self.seen_with_topics = topics.into_iter().map(|(_, topic)| topic).collect();
        omitted
    }
}

fn truncate_and_count_dropped<T>(list: &mut Vec<T>, length: usize) -> usize {
    list.drain(length.min(list.len())..).count()
}

impl ProfileCoverage {
    /// Describes the gaps in coverage. Empty if there are none.
    pub fn describe(&self) -> String {
        let Self { objects, more, seen_with_objects, incomplete } = *self;
        let notes = [
            more.then(|| format!("Only the newest {objects} objects are counted; older objects also match.")),
            (seen_with_objects < objects).then(|| {
                format!(
                    "Related values and topics are based on {}.",
                    format_count_with_noun(seen_with_objects, "recent object")
                )
            }),
            incomplete.then(|| "Some stored objects cannot be read.".to_owned()),
        ];
        Vec::from_iter(notes.into_iter().flatten()).join(" ")
    }
}

/// Who or what the subject is. Entities are written as `KIND:NAME`, which `topic` accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntityProfile {
    /// The entity under its preferred name.
    pub topic: String,
    /// Its ATT&CK id.
    pub id: Option<String>,
    /// The ATT&CK ids that it has replaced.
    pub former_ids: Vec<String>,
    /// The catalogues that describe it. Empty if only reports know it.
    pub catalogues: Vec<String>,
    /// The beginning of a catalogue's description.
    pub description: String,
    /// Its other names.
    pub aliases: Vec<EntityAlias>,
    /// If the name is an alias of several entities, those entities. The profile then covers only reports with this very name.
    pub candidates: Vec<String>,
    /// How to load a catalogue, if none is loaded for this kind of entity.
    pub notice: Option<String>,
    /// The technique of which it is a sub-technique.
    pub parent: Option<String>,
    /// Its sub-techniques, whose reports are counted for it.
    pub sub_techniques: Vec<String>,
    /// The catalogues that `catalogue_techniques` and `uses` come from.
    pub uses_from: Vec<String>,
    /// The techniques that catalogues give to it.
    pub catalogue_techniques: Vec<TechniqueUse>,
    /// The software that catalogues give to it.
    pub uses: Vec<String>,
    /// The actors, software and campaigns that use it, according to catalogues.
    pub used_by: Vec<String>,
    /// The techniques that its reports state, most frequent first.
    pub reported_techniques: Vec<TechniqueUse>,
    /// The tactics of these techniques, or of the subject if it is a technique, in the order of ATT&CK's matrix.
    pub tactics: Vec<Tactic>,
    /// What each listed object calls it, by the object's UUID.
    pub spellings: BTreeMap<String, Vec<String>>,
    /// Recent objects that only mention its name. They are not counted. Empty if `coverage.more` is true.
    pub mentioned_in: Vec<ObjectRow>,
}

/// A technique of an actor, malware or campaign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TechniqueUse {
    /// Its current ATT&CK id.
    pub id: String,
    /// Its name; empty if neither a catalogue nor a report gives one.
    pub name: String,
    /// The part of ATT&CK, such as `enterprise-attack`.
    pub domain: String,
    /// The short names of its tactics.
    pub tactics: Vec<String>,
    /// How many of the profile's objects state it.
    pub objects: usize,
}

impl EntityProfile {
    /// Describes `topic`. `seen_with` are the topics of its reports, under their preferred names.
    pub(super) fn new(catalogue: &ReferenceCatalogue, topic: &Topic, seen_with: &[Mention]) -> Self {
        let mut profile = Self {
            topic: format_topic(&catalogue.canonical_topic(topic)),
            notice: catalogue.describe_missing_catalogue(topic.kind),
            ..Self::default()
        };

        // An ambiguous name offers the entities that it can mean.
        let candidates = catalogue.find_matching_entities(topic);
        if candidates.len() > 1 {
            profile.candidates = format_entity_topics(&candidates);
        }

        if topic.kind != TopicKind::Technique {
            for mention in seen_with.iter().filter(|mention| mention.kind == TopicKind::Technique.name()) {
                let Some(technique) = Topic::new(TopicKind::Technique, &mention.name) else { continue };
                profile.reported_techniques.push(TechniqueUse::new(catalogue, &technique, mention.objects));
            }
        }

        // The tactics are those of the techniques that it uses, and its own if it is a technique.
        let mut own_technique = None;
        if let Some(entity) = catalogue.find_entity(topic) {
            profile.add_catalogue_facts(catalogue, entity);
            if entity.topic.kind == TopicKind::Technique {
                own_technique = Some(TechniqueUse::new(catalogue, &entity.topic, 0));
            }
        }
        profile.tactics =
            collect_tactics(catalogue, &Vec::from_iter(profile.iter_distinct_techniques().chain(&own_technique)));

        // Reported techniques need a catalogue too, so say if that one is missing.
        if profile.notice.is_none() && !profile.reported_techniques.is_empty() {
            profile.notice = catalogue.describe_missing_catalogue(TopicKind::Technique);
        }
        profile
    }

    /// Fills in what catalogues say about `entity`. The counts of techniques come from `reported_techniques`.
    fn add_catalogue_facts(&mut self, catalogue: &ReferenceCatalogue, entity: &Entity) {
        self.id = entity.id.clone();
        self.former_ids = entity.former_ids.iter().cloned().collect();
        self.catalogues = entity.sources.clone();
        self.description = entity.description.clone();
        self.aliases = entity.aliases.clone();

        self.parent = catalogue.find_parent_technique(entity).map(|parent| format_topic(&parent.topic));
        self.sub_techniques = format_entity_topics(&catalogue.list_sub_techniques(entity));
        self.used_by = format_entity_topics(&catalogue.list_entities_using(entity));

        self.uses_from = entity.uses_from.clone();
        for used in catalogue.list_used_entities(entity) {
            if used.topic.kind == TopicKind::Technique {
                let reported =
                    self.reported_techniques.iter().find(|technique| Some(&technique.id) == used.id.as_ref());
                let objects = reported.map_or(0, |technique| technique.objects);
                self.catalogue_techniques.push(TechniqueUse::new(catalogue, &used.topic, objects));
            } else {
                self.uses.push(format_topic(&used.topic));
            }
        }
    }

    /// Each technique once: those of catalogues, then those that only reports state.
    pub fn iter_distinct_techniques(&self) -> impl Iterator<Item = &TechniqueUse> {
        self.catalogue_techniques
            .iter()
            .chain(self.reported_techniques.iter().filter(|technique| !self.has_catalogued_technique(technique)))
    }

    /// Whether catalogues give it this technique.
    pub fn has_catalogued_technique(&self, technique: &TechniqueUse) -> bool {
        self.catalogue_techniques.iter().any(|listed| listed.id == technique.id)
    }
}

impl TechniqueUse {
    fn new(catalogue: &ReferenceCatalogue, topic: &Topic, objects: usize) -> Self {
        let (id, name) = topic.name.split_once(' ').unwrap_or((&topic.name, ""));
        let entity = catalogue.find_entity(topic);
        let by_number = if id.starts_with("T0") { "ics-attack" } else { "enterprise-attack" };
        Self {
            id: id.to_owned(),
            name: name.to_owned(),
            domain: entity.and_then(|entity| entity.domain.as_deref()).unwrap_or(by_number).to_owned(),
            tactics: entity.map_or_default(|entity| entity.tactics.clone()),
            objects,
        }
    }

    /// Whether it belongs into this column of the matrix.
    pub fn has_tactic(&self, tactic: &Tactic) -> bool {
        self.domain == tactic.domain && self.tactics.contains(&tactic.id)
    }
}

fn format_entity_topics(entities: &[&Entity]) -> Vec<String> {
    entities.iter().map(|entity| format_topic(&entity.topic)).collect()
}

fn collect_tactics(catalogue: &ReferenceCatalogue, techniques: &[&TechniqueUse]) -> Vec<Tactic> {
    let is_used = |tactic: &&Tactic| techniques.iter().any(|technique| technique.has_tactic(tactic));
    let mut tactics = Vec::from_iter(catalogue.tactics().iter().filter(is_used).cloned());
    // A galaxy, or a bundle without its matrix, has only the short names.
    for TechniqueUse { domain, tactics: ids, .. } in techniques {
        for id in ids {
            if !tactics.iter().any(|known| known.id == *id && known.domain == *domain) {
                let name = cresset_ui::text::capitalise_first_letter(id.replace('-', " "));
                tactics.push(Tactic { domain: domain.clone(), id: id.clone(), name });
            }
        }
    }
    tactics
}
