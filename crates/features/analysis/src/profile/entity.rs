//! The part of a profile that only an actor, malware, campaign or technique has. It keeps catalogues and reports apart.

use std::collections::BTreeMap;

use cresset_interop::topic::{Topic, TopicKind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::mention::Mention;
use crate::reference::{Entity, EntityAlias, ReferenceCatalogue, Tactic, format_topic};
use crate::row::ObjectRow;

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
            profile.add_reported_techniques(catalogue, seen_with);
        }
        profile.add_facts_and_tactics(catalogue, topic);

        // Reported techniques need a catalogue too, so say if that one is missing.
        if profile.notice.is_none() && !profile.reported_techniques.is_empty() {
            profile.notice = catalogue.describe_missing_catalogue(TopicKind::Technique);
        }
        profile
    }

    /// Adds the techniques among the topics of the entity's reports.
    fn add_reported_techniques(&mut self, catalogue: &ReferenceCatalogue, seen_with: &[Mention]) {
        for mention in seen_with.iter().filter(|mention| mention.kind == TopicKind::Technique.name()) {
            let Some(technique) = Topic::new(TopicKind::Technique, &mention.name) else { continue };
            self.reported_techniques.push(TechniqueUse::new(catalogue, &technique, mention.objects));
        }
    }

    /// Adds what catalogues say. The tactics are those of the techniques that it uses, and its own if it is a technique.
    fn add_facts_and_tactics(&mut self, catalogue: &ReferenceCatalogue, topic: &Topic) {
        let mut own_technique = None;
        if let Some(entity) = catalogue.find_entity(topic) {
            self.add_catalogue_facts(catalogue, entity);
            if entity.topic.kind == TopicKind::Technique {
                own_technique = Some(TechniqueUse::new(catalogue, &entity.topic, 0));
            }
        }
        let techniques = Vec::from_iter(self.iter_distinct_techniques().chain(&own_technique));
        self.tactics = collect_tactics(catalogue, &techniques);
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
            tactics: entity.map(|entity| entity.tactics.clone()).unwrap_or_default(),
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
