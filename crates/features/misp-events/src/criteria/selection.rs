//! The part of a search that an index can answer.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use cresset_interop::misp::served::{ElementKind, EventName, TITLE_MISSING};
use cresset_interop::misp::wrapper::TITLE_WITHHELD;
use cresset_interop::timestamps;
use cresset_interop::words::Phrase;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::SearchCriteria;
use super::parameters::{FlagFilter, TimeFilter};
use crate::terms::FilterTerms;

/// Conditions that every result of a search meets. An event that meets them is only a candidate: [`SearchCriteria`] decides.
///
/// Filters that an index cannot answer, such as wildcards and exclusions, add no condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexSelection {
    /// The event must have at least one feature from each set.
    pub required: Vec<BTreeSet<IndexFeature>>,
    /// It was stored at or after this time.
    pub stored_from: Option<UnixSeconds>,
    /// It was stored at or before this time.
    pub stored_to: Option<UnixSeconds>,
    /// Its [`last_modified`](cresset_interop::fields::last_modified) is at or after this time.
    pub modified_from: Option<UnixSeconds>,
}

/// An index key by which events are looked up. Texts are in lower case, and the index must ignore case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexFeature {
    /// A spelling of the value of one of its attributes: see [`readings`](cresset_interop::observable::readings).
    Value(String),
    /// A tag on the event or on anything in it.
    Tag(String),
    /// The TLP of one of its units.
    Tlp(Tlp),
    /// The type name of one of its units.
    Type(String),
    /// The UUID or id of the event or of anything in it.
    Element(EventName),
}

/// The fallback type name for a unit with a missing or unusable type.
const UNKNOWN_TYPE: &str = "unknown";
/// Types and object names that a served element can have without its stored unit having them.
const SERVED_ONLY_TYPES: [&str; 3] = ["other", "anonymised", UNKNOWN_TYPE];
/// Prefixes of tags that are written from markings and redaction, and need not be stored as tags.
const SERVED_ONLY_TAGS: [&str; 4] = ["tlp:", "pap:", "exercise:cresset", "generalised:"];

impl IndexSelection {
    /// Events that have one of these features.
    pub fn any_of(features: impl IntoIterator<Item = IndexFeature>) -> Self {
        Self { required: vec![features.into_iter().collect()], ..Self::default() }
    }

    /// Events that contain an element of one of these kinds. Not for attributes and objects, whose units are named by their own type.
    pub fn with_kinds(kinds: impl IntoIterator<Item = ElementKind>) -> Self {
        Self::any_of(kinds.into_iter().map(|kind| IndexFeature::Type(kind.key().to_lowercase())))
    }

    /// Whether the selection has no conditions.
    pub fn is_everything(&self) -> bool {
        *self == Self::default()
    }

    /// Events that may contain an element with this UUID or id.
    pub fn with_element(name: EventName) -> Self {
        match name {
            EventName::Uuid(uuid) if is_derived_uuid(&uuid) => Self::default(),
            name => Self::any_of([IndexFeature::Element(name)]),
        }
    }

    /// Events that may have this tag.
    pub fn with_tag(name: &str) -> Self {
        index_keys_for_tag(&name.trim().to_lowercase()).map_or_default(Self::any_of)
    }
}

impl super::TagCriteria {
    /// The events that may have a matching tag.
    pub fn selection(&self) -> IndexSelection {
        let required = collect_required_feature_sets(&[&Some(self.0.clone())], index_keys_for_tag);
        IndexSelection { required, ..IndexSelection::default() }
    }
}

impl SearchCriteria {
    /// The conditions of this search that an index can evaluate.
    pub fn selection(&self) -> IndexSelection {
        let event = &self.event;
        let attribute = &self.attribute;
        let [first, second] = &attribute.parts;

        let required = [
            collect_required_feature_sets(&[&event.id, &event.uuid], index_keys_for_event_name),
            collect_required_feature_sets(&[&attribute.uuid], index_keys_for_element_uuid),
            collect_required_feature_sets(&[&attribute.value, first, second], index_keys_for_value),
            collect_required_feature_sets(&[&event.tags, &event.all_tags, &attribute.tags], index_keys_for_tag),
            collect_required_feature_sets(&[&attribute.type_name, &attribute.object_name], index_keys_for_type),
        ];

        // All three filters must hold, so the latest start applies.
        let modified = [event.timestamp, attribute.timestamp, attribute.own_timestamp].map(|span| span.from);
        IndexSelection {
            required: required.into_iter().flatten().collect(),
            stored_from: event.publish_timestamp.from.map(UnixSeconds),
            stored_to: event.publish_timestamp.to.map(UnixSeconds),
            modified_from: modified.into_iter().max().flatten().map(UnixSeconds),
        }
    }

    /// Values or UUIDs, one of which every matching attribute, its object or its event has. `None` if the search names neither.
    pub fn attribute_features(&self) -> Option<Vec<IndexFeature>> {
        let [first, second] = &self.attribute.parts;
        let named = |filter: &Option<FilterTerms>, features: fn(&str) -> Option<Vec<IndexFeature>>| {
            let alternatives = filter.as_ref()?.required_exact_terms().next()?;
            alternatives.iter().map(|term| features(term)).collect::<Option<Vec<_>>>().map(|each| each.concat())
        };
        let by_value =
            [&self.attribute.value, first, second].into_iter().find_map(|filter| named(filter, index_keys_for_value));
        by_value.or_else(|| named(&self.attribute.uuid, index_keys_for_element_uuid))
    }

    /// Whether a published event passes the `published`, `timestamp` and `publish_timestamp` filters.
    pub fn accept_published(&self, version: ObjectVersion, stored: UnixSeconds) -> bool {
        let event = &self.event;
        event.published.is_none_or(|flag| flag.accepts(true))
            && event.timestamp.contains(timestamps::in_seconds(version.0))
            && event.publish_timestamp.contains(stored.0)
    }

    /// Whether [`Self::may_hold`] looks at more of a published event than [`Self::accept_published`] does.
    pub fn asks_for_event_fields(&self) -> bool {
        let event = &self.event;
        let names = [&event.id, &event.uuid, &event.extends, &event.organisation, &event.title];
        let tags = [&event.tags, &event.all_tags, &event.excluded_tags];
        let levels = [&event.threat_level, &event.analysis, &event.distribution];
        names.into_iter().chain(tags).chain(levels).any(Option::is_some) || !event.date.is_unbounded()
    }

    /// Whether the search has a time filter, which may be relative to the current time.
    pub fn asks_for_times(&self) -> bool {
        !self.list_time_filters().all(|span| span.is_unbounded())
    }

    /// Whether two searches have the same time filters. A span such as `7d` differs from one second to the next.
    pub fn has_same_times(&self, other: &Self) -> bool {
        self.list_time_filters().eq(other.list_time_filters())
    }

    fn list_time_filters(&self) -> impl Iterator<Item = TimeFilter> {
        let event = &self.event;
        let attribute = &self.attribute;
        let of_event = [event.timestamp, event.publish_timestamp, event.date];
        let of_attribute = [attribute.timestamp, attribute.own_timestamp, attribute.first_seen, attribute.last_seen];
        of_event.into_iter().chain(of_attribute)
    }

    /// Sets of phrases. Every result has one phrase of each set in its [texts](cresset_interop::passage::passages) or local tags.
    ///
    /// `eventinfo` and `searchall` match parts of words, so a term may begin in the middle of one. Only what follows its first
    /// separator is known to begin a word.
    pub fn required_words(&self) -> Vec<BTreeSet<Phrase>> {
        let of_title = self.event.title.iter().flat_map(|terms| terms.required_substrings());

        // The word index omits deleted attributes and values without a space, so it cannot narrow searches for those.
        let anywhere = if self.attribute.deleted == FlagFilter::Off { &self.attribute.anywhere } else { &None };
        let anywhere = anywhere.iter().flat_map(|terms| terms.required_substrings());
        let is_plain = |part: &&str| part.chars().all(|c| c.is_alphanumeric() || c == ' ');

        let lists = of_title.chain(anywhere.filter(|parts| parts.iter().all(is_plain)));
        lists.filter_map(|parts| parts.into_iter().map(find_required_phrase).collect::<Option<BTreeSet<_>>>()).collect()
    }
}

/// Maps each list of alternatives that the `filters` require to a set of features.
///
/// A list is skipped if the index cannot look up one of its terms, because an event could match by that term alone.
fn collect_required_feature_sets(
    filters: &[&Option<FilterTerms>],
    to_features: fn(&str) -> Option<Vec<IndexFeature>>,
) -> Vec<BTreeSet<IndexFeature>> {
    let mut required = Vec::new();
    for alternatives in filters.iter().copied().flatten().flat_map(FilterTerms::required_exact_terms) {
        let features: Option<Vec<_>> = alternatives.iter().map(|term| to_features(term)).collect();
        if let Some(features) = features {
            required.push(features.into_iter().flatten().collect());
        }
    }
    required
}

/// An element without a UUID is served under a derived one, of version 8, which no index has.
fn is_derived_uuid(uuid: &ObjectUuid) -> bool {
    uuid::Uuid::from_bytes(uuid.0).get_version_num() == 8
}

// These functions map a term to features, one of which every matching event has. `None` means that the index cannot help.

fn index_keys_for_event_name(term: &str) -> Option<Vec<IndexFeature>> {
    Some(EventName::parse(term).map(IndexFeature::Element).into_iter().collect())
}

fn index_keys_for_element_uuid(term: &str) -> Option<Vec<IndexFeature>> {
    match ObjectUuid::parse_hyphenated(term) {
        Ok(uuid) if is_derived_uuid(&uuid) => None,
        Ok(uuid) => Some(vec![IndexFeature::Element(EventName::Uuid(uuid))]),
        Err(_) => Some(Vec::new()),
    }
}

fn index_keys_for_value(term: &str) -> Option<Vec<IndexFeature>> {
    Some(vec![IndexFeature::Value(term.to_owned())])
}

fn index_keys_for_tag(term: &str) -> Option<Vec<IndexFeature>> {
    // AMBER+STRICT and RED cannot use the index: they are also served in place of restrictions that MISP cannot express.
    if let Some(tlp) =
        [Tlp::Clear, Tlp::Green, Tlp::Amber].into_iter().find(|tlp| tlp.label().eq_ignore_ascii_case(term))
    {
        return Some(vec![IndexFeature::Tag(term.to_owned()), IndexFeature::Tlp(tlp)]);
    }

    let may_be_id = term.parse::<u64>().is_ok();
    let may_be_written = SERVED_ONLY_TAGS.iter().any(|prefix| term.starts_with(prefix));
    (!may_be_id && !may_be_written).then(|| vec![IndexFeature::Tag(term.to_owned())])
}

fn index_keys_for_type(term: &str) -> Option<Vec<IndexFeature>> {
    if SERVED_ONLY_TYPES.contains(&term) {
        return None;
    }
    Some([term, UNKNOWN_TYPE].map(|name| IndexFeature::Type(name.to_owned())).into())
}

/// A phrase that occurs in every text containing `part`. `None` if `part` could match a placeholder title, which is not indexed.
fn find_required_phrase(part: &str) -> Option<Phrase> {
    // An object of another format that has no title is served as `Indicators (FORMAT)`.
    let is_in_stand_in = [TITLE_MISSING, TITLE_WITHHELD].iter().any(|title| title.contains(part))
        || part.split_once('(').is_some_and(|(before, _)| "indicators ".ends_with(before));
    if is_in_stand_in {
        return None;
    }

    let (_, rest) = part.split_once(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric())?;
    Phrase::of(rest).map(|phrase| phrase.to_prefix(usize::MAX))
}
