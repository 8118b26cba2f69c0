//! Tells the actors and malware that a report is about from those that it only mentions.

use cresset_hub::access::{EntityTerms, NameMatch, ObjectNames};
use cresset_interop::feature::is_public_tool;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::{NormalisedWords, Phrase};

use super::catalogue::ReferenceCatalogue;
use super::generic::is_generic_name;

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

        let in_title = find_title_topics(catalogue, object, &title, &coined);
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

/// Finds the names in a report's `title`: those that it repeats from fields or `coined` tags, and those that a
/// catalogue knows.
fn find_title_topics(
    catalogue: &ReferenceCatalogue,
    object: &ObjectNames,
    title: &NormalisedWords,
    coined: &[Topic],
) -> Vec<Topic> {
    let mut topics = Vec::from_iter(object.stated.iter().filter(|topic| title_contains(title, topic)).cloned());
    topics.extend_from_slice(coined);
    topics.extend(catalogue.find_topics_in_text(&object.title));
    select_specific_canonical_topics(catalogue, topics)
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
