//! The names that relate reports: those in a title or plain tag, how each is looked up, and which actors are different.

use cresset_hub::access::{EntityTerms, SearchTerm};
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::{NormalisedWords, Phrase, each_word};

use super::catalogue::{ReferenceCatalogue, build_malware_phrases, build_title_phrase_search_term};
use super::entity::Entity;
use super::generic::is_generic_name;
use super::spelling::{has_digit_or_camel_case, list_tag_spellings};

/// Maximum number of words that are read of a title or tag, and of words in a name.
const TEXT_WORDS_MAX: usize = 48;
const NAME_WORDS_MAX: usize = 4;

impl ReferenceCatalogue {
    /// The known actors and malware that a title or plain tag names. May repeat.
    pub(crate) fn find_topics_in_text(&self, text: &str) -> Vec<Topic> {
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
    pub(crate) fn build_correlation_terms(&self, topic: &Topic) -> EntityTerms {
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
        terms.extend(list_tag_spellings(names.iter().map(String::as_str)).into_iter().map(SearchTerm::Tag));
        terms.extend(names.iter().map(String::as_str).filter_map(build_title_phrase_search_term));
        EntityTerms { topic: self.canonical_topic(topic), terms }
    }

    /// A plain tag that no catalogue knows, if it is a coined word that the title repeats. Such a tag names the subject of the
    /// report, usually a new family of malware.
    pub(crate) fn infer_malware_from_tag(&self, tag: &str, title: &str) -> Option<Topic> {
        let is_subject = title.contains(tag) && tag.chars().all(char::is_alphanumeric) && has_digit_or_camel_case(tag);
        if is_subject && self.find_entities_by_name(tag).is_empty() {
            Topic::new(TopicKind::Malware, tag)
        } else {
            None
        }
    }

    /// Whether both lists have known actors, and none of the first shares a name with one of the second.
    pub(crate) fn have_disjoint_known_actors(&self, one: &[Topic], other: &[Topic]) -> bool {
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
