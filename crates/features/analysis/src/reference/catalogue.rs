//! The in-memory catalogue of entities: resolves a spelling, and expands it into the terms to search for.

use std::collections::{BTreeSet, HashMap};

use cresset_hub::access::SearchTerm;
use cresset_interop::headline::HeadlineQuery;
use cresset_interop::observable::CveId;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::Phrase;

use super::entity::{AliasDecision, Entity, Tactic, list_topic_variants, name_identity_key, topic_identity_key};
use super::generic::is_generic_name;
use super::spelling::{
    ALIAS_WORD_CHARS_MIN, PREFERRED_WORD_CHARS_MIN, TITLE_NAME_CHARS_MIN, is_distinctive_entity_name,
    join_into_one_word, list_platform_spellings, list_tag_spellings, strip_group_suffix, strip_platform,
};
use super::types::{ReferenceSourceStatus, ReferenceStatus};

/// Sub-techniques are numbered from 1. Those up to this number are searched for even if no catalogue has them.
const SUB_TECHNIQUES_ASSUMED: usize = 25;
/// Minimum length of an unknown name that is sought in titles without its "Group".
const BARE_NAME_CHARS_MIN: usize = 3;
/// After an ordinary word, these show that it names an actor.
const ACTOR_WORDS: [&str; 3] = ["group", "APT", "gang"];
/// After a plain word, these show that it names malware.
const MALWARE_WORDS: [&str; 6] = ["backdoor", "botnet", "malware", "ransomware", "stealer", "trojan"];
/// The kinds that people know by a name, in the order in which a bare name is tried.
pub const NAMED_KINDS: [TopicKind; 3] = [TopicKind::Actor, TopicKind::Malware, TopicKind::Campaign];

/// A snapshot of all loaded catalogues and of the operators' aliases. It is empty if none is loaded.
#[derive(Debug, Default)]
pub struct ReferenceCatalogue {
    pub(super) entities: Vec<Entity>,
    /// By the identity of an id or a preferred name, or of an alias that an operator has added.
    pub(super) by_name: HashMap<String, usize>,
    /// By the identity of an alias.
    pub(super) by_alias: HashMap<String, BTreeSet<usize>>,
    pub(super) tactics: Vec<Tactic>,
    pub(super) sources: Vec<ReferenceSourceStatus>,
    pub(super) decisions: Vec<AliasDecision>,
}

impl ReferenceCatalogue {
    /// The entities that a spelling can mean: by id or preferred name, or else by alias. None for an unknown name.
    pub fn find_matching_entities(&self, topic: &Topic) -> Vec<&Entity> {
        self.get_entities(self.find_entity_indices(topic_identity_key(topic)))
    }

    /// The entity that a spelling means, unless it is unknown or ambiguous.
    pub fn find_entity(&self, topic: &Topic) -> Option<&Entity> {
        into_single_entity(self.find_matching_entities(topic))
    }

    /// The actors, malware or campaigns that a bare name can mean. Preferred names hide aliases, and actors come first.
    pub fn find_entities_by_name(&self, name: &str) -> Vec<&Entity> {
        let topics = Vec::from_iter(NAMED_KINDS.into_iter().filter_map(|kind| Topic::new(kind, name)));
        let preferred =
            self.get_entities(topics.iter().filter_map(|topic| self.by_name.get(topic_identity_key(topic)).copied()));
        if preferred.is_empty() {
            topics.iter().flat_map(|topic| self.find_matching_entities(topic)).collect()
        } else {
            preferred
        }
    }

    /// The preferred topic of the entity that a spelling means; the spelling itself if it is unknown or ambiguous.
    pub fn canonical_topic(&self, topic: &Topic) -> Topic {
        self.find_entity(topic).map_or(topic, |entity| &entity.topic).clone()
    }

    /// All spellings that mean the same as this one and nothing else, itself included.
    pub fn list_spellings(&self, topic: &Topic) -> Vec<Topic> {
        let names = self.find_entity(topic).into_iter().flat_map(Entity::unambiguous_names);
        let topics = names.filter_map(|name| Topic::new(topic.kind, name)).chain([topic.clone()]);
        BTreeSet::from_iter(topics.flat_map(list_topic_variants)).into_iter().collect()
    }

    /// The alternative terms that find the reports about a topic: those that [state it](Self::build_explicit_topic_terms), and for an actor or
    /// malware those whose title, names or plain tags contain a name that can hardly mean anything else.
    pub fn build_search_terms(&self, topic: &Topic) -> Vec<SearchTerm> {
        let mut terms = self.build_explicit_topic_terms(topic);
        if topic.kind == TopicKind::Malware {
            let names = self.list_distinctive_spellings_of_malware(topic);
            terms.extend(list_tag_spellings(names.iter().map(String::as_str)).into_iter().map(SearchTerm::Tag));
            terms.extend(names.iter().map(String::as_str).filter_map(build_title_phrase_search_term));
            return terms;
        }
        if topic.kind != TopicKind::Actor || CveId::read(&topic.name).is_some() {
            return terms;
        }
        if let Some(entity) = self.find_entity(topic) {
            terms.extend(
                self.list_names_to_match_in_titles(entity)
                    .iter()
                    .map(String::as_str)
                    .filter_map(build_title_phrase_search_term),
            );
            return terms;
        }

        let name = topic.name.as_str();
        let whole = (name.chars().count() >= TITLE_NAME_CHARS_MIN).then_some(name);
        let bare = strip_group_suffix(name).filter(|bare| bare.chars().count() >= BARE_NAME_CHARS_MIN);
        terms.extend(list_tag_spellings([name]).into_iter().map(SearchTerm::Tag));
        terms.extend(whole.into_iter().chain(bare).filter_map(build_title_phrase_search_term));
        terms
    }

    /// The names of malware, known to a catalogue or not, that can hardly mean anything else.
    fn list_distinctive_spellings_of_malware(&self, topic: &Topic) -> Vec<String> {
        let entity = self.find_entity(topic);
        let mut names = entity.map(list_distinctive_malware_names).unwrap_or_default();
        names.extend(entity.map(build_malware_phrases).unwrap_or_default());

        let bare = strip_platform(&topic.name);
        if is_distinctive_entity_name(bare, usize::MAX) && (entity.is_none() || bare != topic.name) {
            names.push(bare.to_owned());
        }
        names.retain(|name| !is_generic_name(name));
        names
    }

    /// The names by which a title can be said to be about an actor or malware.
    pub(super) fn list_names_to_match_in_titles(&self, entity: &Entity) -> Vec<String> {
        if entity.topic.kind != TopicKind::Actor {
            return list_distinctive_malware_names(entity);
        }
        let preferred = entity.topic.name.as_str();
        let mut names = self.list_distinctive_actor_names(entity);

        // An ordinary word names an actor only before a word such as "group".
        let bare_name = strip_group_suffix(preferred).unwrap_or(preferred);
        if is_distinctive_entity_name(bare_name, PREFERRED_WORD_CHARS_MIN) {
            names.push(bare_name.to_owned());
        } else {
            names.extend(ACTOR_WORDS.map(|word| format!("{bare_name} {word}")));
        }

        names.sort_unstable();
        names.dedup();
        names
    }

    /// Lists the spellings of an actor's names that are unlikely to mean anything else.
    fn list_distinctive_actor_names(&self, actor: &Entity) -> Vec<String> {
        let mut names = Vec::new();
        for name in actor.unambiguous_names() {
            for spelling in std::iter::once(name).chain(strip_group_suffix(name)) {
                // A title with the name of malware need not be about the actor of that name.
                if is_distinctive_entity_name(spelling, ALIAS_WORD_CHARS_MIN) && !self.is_malware_name(spelling) {
                    names.push(spelling.to_owned());
                    names.extend(join_into_one_word(spelling));
                }
            }
        }
        names
    }

    fn is_malware_name(&self, name: &str) -> bool {
        name_identity_key(TopicKind::Malware, name).is_some_and(|key| self.by_name.contains_key(&key))
    }

    /// The alternative terms of the objects that state a topic: its spellings and UUIDs, and those of its sub-techniques.
    pub fn build_explicit_topic_terms(&self, topic: &Topic) -> Vec<SearchTerm> {
        let entity = self.find_entity(topic);
        let children = entity.map(|entity| self.list_sub_techniques(entity)).unwrap_or_default();
        let mut topics = BTreeSet::from_iter(self.list_spellings(topic));
        if topic.kind == TopicKind::Malware {
            let preferred = entity.map_or(topic, |entity| &entity.topic);
            let names = [topic, preferred].into_iter().flat_map(|topic| list_platform_spellings(&topic.name));
            topics.extend(names.filter_map(|name| Topic::new(topic.kind, &name)));
        }

        let assumed = list_possible_sub_techniques(topic, entity, &topics);
        topics.extend(children.iter().flat_map(|child| self.list_spellings(&child.topic)).chain(assumed));

        let mut terms = Vec::from_iter(topics.into_iter().map(SearchTerm::Topic));
        for known in entity.into_iter().chain(children) {
            terms.extend(known.uuids.iter().copied().map(SearchTerm::Element));
        }

        // Many reports name their actor only in a plain tag. The names of software are too often ordinary words for that.
        if topic.kind == TopicKind::Actor
            && let Some(entity) = entity
        {
            terms.extend(list_tag_spellings(entity.unambiguous_names()).into_iter().map(SearchTerm::Tag));
        }
        terms
    }

    /// The [terms](Self::build_search_terms) of the one entity that a bare name means. Empty if it is unknown or ambiguous.
    pub fn build_search_terms_for_name(&self, name: &str) -> Vec<SearchTerm> {
        self.find_entity_by_name(name).map(|entity| self.build_search_terms(&entity.topic)).unwrap_or_default()
    }

    /// The entity that a bare name means. An actor goes before the malware that is named after it.
    pub fn find_entity_by_name(&self, name: &str) -> Option<&Entity> {
        let mut found = self.find_entities_by_name(name);
        let kind = found.first()?.topic.kind;
        found.retain(|entity| entity.topic.kind == kind);
        into_single_entity(found)
    }

    /// Every entity.
    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.entities.iter()
    }

    /// The sub-techniques of a technique, in the order of their ids.
    pub fn list_sub_techniques(&self, parent: &Entity) -> Vec<&Entity> {
        let is_child =
            |entity: &&Entity| entity.topic.key().rsplit_once('.').is_some_and(|parts| parts.0 == parent.topic.key());
        sort_by_topic(self.entities().filter(is_child))
    }

    /// The technique of which this is a sub-technique.
    pub fn find_parent_technique(&self, child: &Entity) -> Option<&Entity> {
        self.find_entity(&Topic::parse(child.topic.key().rsplit_once('.')?.0)?)
    }

    /// The techniques and software that catalogues give to an entity.
    pub fn list_used_entities(&self, entity: &Entity) -> Vec<&Entity> {
        sort_by_topic(self.get_entities(entity.uses.iter().copied()))
    }

    /// The actors, software and campaigns that use an entity, according to catalogues.
    pub fn list_entities_using(&self, entity: &Entity) -> Vec<&Entity> {
        let position = self.entities.iter().position(|other| std::ptr::eq(other, entity));
        sort_by_topic(self.entities().filter(|user| position.is_some_and(|position| user.uses.contains(&position))))
    }

    /// The columns of all matrices, in their order.
    pub fn tactics(&self) -> &[Tactic] {
        &self.tactics
    }

    /// The loaded catalogues and the operators' aliases.
    pub fn status(&self) -> ReferenceStatus {
        ReferenceStatus { catalogues: self.sources.clone(), aliases: self.decisions.clone() }
    }

    /// Offers the entities that a spelling can mean, if there are several.
    pub fn describe_ambiguity(&self, topic: &Topic) -> Option<String> {
        let names = Vec::from_iter(
            sort_by_topic(self.find_matching_entities(topic)).iter().map(|entity| entity.topic.name.as_str()),
        );
        let advice = "Only objects with this very name match; search for one of those to get its reports.";
        (names.len() > 1).then(|| format!("{} can mean {}. {advice}", topic.name, names.join(" or ")))
    }

    /// Says how to load a catalogue, if none describes anything of this kind.
    pub fn describe_missing_catalogue(&self, kind: TopicKind) -> Option<String> {
        let missing = match kind {
            _ if self.entities().any(|entity| entity.topic.kind == kind && !entity.sources.is_empty()) => return None,
            TopicKind::Technique => {
                "No catalogue of techniques is loaded, so their tactics and former ids are unknown".to_owned()
            }
            _ => format!(
                "No catalogue of {} is loaded, so reports under other names are missed",
                kind.heading().to_lowercase()
            ),
        };
        Some(format!("{missing}. An operator can load ATT&CK or a MISP galaxy with `cresset reference import FILE`."))
    }

    pub(super) fn find_entity_indices(&self, identity: &str) -> BTreeSet<usize> {
        match self.by_name.get(identity) {
            Some(position) => BTreeSet::from([*position]),
            None => self.by_alias.get(identity).cloned().unwrap_or_default(),
        }
    }

    fn get_entities(&self, positions: impl IntoIterator<Item = usize>) -> Vec<&Entity> {
        positions.into_iter().filter_map(|position| self.entities.get(position)).collect()
    }
}

/// Lists the names by which a title can be said to be about malware.
fn list_distinctive_malware_names(entity: &Entity) -> Vec<String> {
    // The galaxies of malware have too many ordinary words to list them. So a single plain word counts only as the
    // preferred name of an entry in ATT&CK.
    let word_chars_min = |name: &str| {
        if name == entity.topic.name && entity.id.is_some() { PREFERRED_WORD_CHARS_MIN } else { usize::MAX }
    };
    let names = entity.unambiguous_names().filter(|name| is_distinctive_entity_name(name, word_chars_min(name)));
    names.map(str::to_owned).collect()
}

/// Such phrases as `Heron ransomware`, if the entity is malware whose name is one word.
pub(super) fn build_malware_phrases(entity: &Entity) -> Vec<String> {
    let name = entity.topic.name.as_str();
    let is_word = name.len() >= TITLE_NAME_CHARS_MIN && name.chars().all(char::is_alphabetic);
    if entity.topic.kind != TopicKind::Malware || !is_word {
        return Vec::new();
    }
    Vec::from(MALWARE_WORDS.map(|word| format!("{name} {word}")))
}

/// Lists the sub-techniques that a technique with these `spellings` may have, whether or not a catalogue knows them.
fn list_possible_sub_techniques(topic: &Topic, entity: Option<&Entity>, spellings: &BTreeSet<Topic>) -> Vec<Topic> {
    let current_id = entity.and_then(|entity| entity.id.as_deref());
    let mut assumed = Vec::new();
    for id in spellings.iter().filter_map(|spelling| spelling.key().strip_prefix("technique:")) {
        // Former ids have sub-techniques only if they were asked for: most are the predecessors of one sub-technique.
        let is_parent = !id.contains('.') && (topic.key().ends_with(id) || current_id == Some(id));
        if is_parent {
            for number in 1..=SUB_TECHNIQUES_ASSUMED {
                assumed.extend(Topic::new(TopicKind::Technique, &format!("{id}.{number:03}")));
            }
        }
    }
    assumed
}

/// The term of the objects that have a name in their title, or within another name.
pub(super) fn build_title_phrase_search_term(name: &str) -> Option<SearchTerm> {
    Phrase::of(name).map(|phrase| SearchTerm::Headline(HeadlineQuery::Words(phrase)))
}

fn into_single_entity(entities: Vec<&Entity>) -> Option<&Entity> {
    <[&Entity; 1]>::try_from(entities).ok().map(|[entity]| entity)
}

fn sort_by_topic<'e>(entities: impl IntoIterator<Item = &'e Entity>) -> Vec<&'e Entity> {
    let mut entities = Vec::from_iter(entities);
    entities.sort_by(|one, other| one.topic.cmp(&other.topic));
    entities
}
