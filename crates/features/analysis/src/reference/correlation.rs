//! The names that relate reports: which actors and malware a report is about and which it only mentions, how each is looked up, and
//! which actors are different.

use cresset_hub::access::{EntityTerms, NameMatch, ObjectNames};
use cresset_interop::feature::is_public_tool;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::{NormalisedWords, Phrase, each_word};

use super::catalogue::{
    ReferenceCatalogue, build_malware_phrases, build_tag_and_title_terms, has_digit_or_camel_case, is_generic_name,
};
use super::entity::Entity;

/// Maximum number of words that are read of a title or tag, and of words in a name.
const TEXT_WORDS_MAX: usize = 48;
const NAME_WORDS_MAX: usize = 4;

impl ReferenceCatalogue {
    /// The known actors and malware that a title or plain tag names. May repeat.
    fn find_topics_in_text(&self, text: &str) -> Vec<Topic> {
        let mut words = Vec::new();
        each_word(text, |_, range| words.push(range));
        words.truncate(TEXT_WORDS_MAX);
        let whole = NormalisedWords::of(text);

        // Try each run of a few consecutive words as a name.
        let mut found = Vec::new();
        for (number, first) in words.iter().enumerate() {
            for last in words.iter().skip(number).take(NAME_WORDS_MAX) {
                let Some(name) = text.get(first.start..last.end) else { continue };
                for kind in [TopicKind::Actor, TopicKind::Malware] {
                    found.extend(self.find_topic_by_unambiguous_name(kind, name, &whole));
                }
            }
        }
        found
    }

    /// Finds the entity called `name`, unless the name could have another meaning in `text`.
    fn find_topic_by_unambiguous_name(&self, kind: TopicKind, name: &str, text: &NormalisedWords) -> Option<Topic> {
        let entity = self.find_entity(&Topic::new(kind, name)?)?;
        let is_name = |known: &String| Phrase::of(known) == Phrase::of(name);
        let is_in_text = |known: &String| Phrase::of(known).is_some_and(|phrase| text.contain(&phrase));

        let is_meant = self.list_names_to_match_in_titles(entity).iter().any(is_name)
            || build_malware_phrases(entity).iter().any(is_in_text);
        if is_meant && !is_generic_name(name) { Some(entity.topic.clone()) } else { None }
    }

    /// The terms of the reports that share a name. Titles count only for names that can hardly mean anything else.
    fn build_correlation_terms(&self, topic: &Topic) -> EntityTerms {
        let names = match self.find_entity(topic) {
            Some(entity) => {
                let mut names = self.list_names_to_match_in_titles(entity);
                if !names.contains(&entity.topic.name) {
                    names.extend(build_malware_phrases(entity));
                }
                names
            }
            None => Vec::from_iter(has_digit_or_camel_case(&topic.name).then(|| topic.name.clone())),
        };
        let mut terms = self.build_explicit_topic_terms(topic);
        terms.extend(build_tag_and_title_terms(&names));
        EntityTerms { topic: self.canonical_topic(topic), terms }
    }

    /// A plain tag that no catalogue knows, if it is a coined word that the title repeats. Such a tag names the subject of the
    /// report, usually a new family of malware.
    fn infer_malware_from_tag(&self, tag: &str, title: &str) -> Option<Topic> {
        let is_subject = title.contains(tag) && tag.chars().all(char::is_alphanumeric) && has_digit_or_camel_case(tag);
        if is_subject && self.find_entities_by_name(tag).is_empty() {
            Topic::new(TopicKind::Malware, tag)
        } else {
            None
        }
    }

    /// Whether both lists have known actors, and none of the first shares a name with one of the second.
    fn have_disjoint_known_actors(&self, one: &[Topic], other: &[Topic]) -> bool {
        let [one, other] = [one, other]
            .map(|topics| Vec::from_iter(topics.iter().flat_map(|topic| self.find_matching_entities(topic))));
        let overlaps = |one: &Entity| {
            other.iter().any(|other| equals_or_shares_name(one, other) || equals_or_shares_name(other, one))
        };
        !one.is_empty() && !other.is_empty() && !one.iter().copied().any(overlaps)
    }
}

/// Whether `whole` is `part`, or has one of its names as an alias.
fn equals_or_shares_name(whole: &Entity, part: &Entity) -> bool {
    whole.topic == part.topic || whole.aliases.iter().any(|alias| alias.also_means.contains(&part.topic.name))
}

/// A report that names more is a survey, and is about none of them. One actor often has several names that no catalogue joins.
const ACTORS_MAX: usize = 3;
const FAMILIES_MAX: usize = 2;

/// The names in a report that can relate it to others, each in its preferred spelling.
pub(crate) struct ReportSubjects<'c> {
    catalogue: &'c ReferenceCatalogue,
    title: NormalisedWords,
    /// Those in its title, fields and tags, each once.
    names: Vec<Topic>,
    in_title: Vec<Topic>,
    stated: Vec<Topic>,
    /// Every plain tag, read as the name of malware.
    tags: Vec<Topic>,
    /// The tags that count as names only because the title repeats them.
    coined: Vec<Topic>,
}

impl<'c> ReportSubjects<'c> {
    /// Collects the names of actors and malware in a report's title, fields and tags. Where a name appears later
    /// helps to tell what the report is about from what it only mentions. Generic names are dropped, and aliases
    /// are replaced by the preferred (canonical) name in `catalogue`.
    pub(crate) fn new(catalogue: &'c ReferenceCatalogue, object: &ObjectNames) -> Self {
        let title = NormalisedWords::of(&object.title);
        let stated = select_specific_canonical_topics(catalogue, object.stated.clone());

        // Tags give names in two ways: a whole tag may name the report's subject (`coined`), or its text may
        // contain a name that the catalogue knows (`tagged`).
        let subject_tags = object.tags.iter().filter_map(|tag| catalogue.infer_malware_from_tag(tag, &object.title));
        let coined = select_specific_canonical_topics(catalogue, subject_tags.collect());
        let known_in_tags = object.tags.iter().flat_map(|tag| catalogue.find_topics_in_text(tag));
        let tagged = select_specific_canonical_topics(catalogue, known_in_tags.collect());

        // The title has the names that it repeats from fields or tags, and those that a catalogue knows.
        let repeated = object.stated.iter().filter(|topic| title_contains(&title, topic)).chain(&coined).cloned();
        let in_title = select_specific_canonical_topics(
            catalogue,
            repeated.chain(catalogue.find_topics_in_text(&object.title)).collect(),
        );
        let names = concat_distinct_topics([&in_title, &stated, &tagged]);

        // Also keep every tag as if it were the name of a malware family, for later comparison.
        let tags = object.tags.iter().filter_map(|tag| Topic::new(TopicKind::Malware, tag));
        let tags = tags.map(|topic| catalogue.canonical_topic(&topic)).collect();
        Self { catalogue, title, names, in_title, stated, tags, coined }
    }

    /// What to look up: first what the report is about, and actors before other names.
    pub(crate) fn to_search_terms(&self) -> Vec<EntityTerms> {
        let mut names = Vec::from_iter(&self.names);
        names.sort_by_cached_key(|name| (!self.is_main_subject(name), name.kind != TopicKind::Actor));
        names.into_iter().map(|name| self.catalogue.build_correlation_terms(name)).collect()
    }

    /// Compares the report with another, in which the index has found the `shared` names.
    pub(crate) fn classify_subject_match(&self, other: &ObjectNames, shared: &[&Topic]) -> NameMatch {
        let other = Self::new(self.catalogue, other);
        let shares_actor = shared.iter().any(|name| name.kind == TopicKind::Actor);
        if !shares_actor
            && self.catalogue.have_disjoint_known_actors(&select_actors(&self.stated), &select_actors(&other.stated))
        {
            NameMatch::DifferentActors
        } else if shared.iter().any(|name| self.is_main_subject(name) && other.is_main_subject(name)) {
            NameMatch::SameSubject
        } else {
            NameMatch::Inconclusive
        }
    }

    /// Whether a name is only a plain tag, so that nothing says what kind of thing it names.
    pub(crate) fn is_name_only_plain_tag(&self, name: &Topic) -> bool {
        self.coined.contains(name) && !self.stated.contains(name)
    }

    /// Whether a name of the report is in its title, or else has few rivals. Malware in the title hides all other.
    fn is_main_subject(&self, name: &Topic) -> bool {
        if self.in_title.contains(name) || title_contains(&self.title, name) {
            return true;
        }
        let rivals = self.names.iter().filter(|other| other.kind == name.kind && *other != name).count();
        match name.kind {
            // The index also finds an actor by its UUID and by the author's own aliases, so it need not be among the names.
            TopicKind::Actor => rivals < ACTORS_MAX,
            TopicKind::Malware => {
                rivals < FAMILIES_MAX
                    && (self.names.contains(name) || self.tags.contains(name))
                    && self.in_title.iter().all(|other| other.kind != TopicKind::Malware)
            }
            _ => true,
        }
    }
}

/// Joins the lists in their order, with each topic once.
fn concat_distinct_topics(lists: [&[Topic]; 3]) -> Vec<Topic> {
    let mut topics = Vec::new();
    for topic in lists.into_iter().flatten() {
        if !topics.contains(topic) {
            topics.push(topic.clone());
        }
    }
    topics
}

/// Puts topics into their preferred spellings, and drops generic names and public tools, which relate no reports.
fn select_specific_canonical_topics(catalogue: &ReferenceCatalogue, topics: Vec<Topic>) -> Vec<Topic> {
    let is_specific = |topic: &Topic| !is_generic_name(&topic.name) && !is_public_tool(topic);
    let preferred = topics.into_iter().filter(is_specific).map(|topic| catalogue.canonical_topic(&topic));
    preferred.filter(is_specific).collect()
}

fn title_contains(title: &NormalisedWords, topic: &Topic) -> bool {
    Phrase::of(&topic.name).is_some_and(|phrase| title.contain(&phrase))
}

fn select_actors(topics: &[Topic]) -> Vec<Topic> {
    topics.iter().filter(|topic| topic.kind == TopicKind::Actor).cloned().collect()
}
