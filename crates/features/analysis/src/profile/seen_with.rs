//! Counts the values and topics that occur in the same objects as a profile's subject.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::TermMatcher;
use cresset_interop::benign::Guard;
use cresset_interop::feature::{event_in_batch, stated_values};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind, topics};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use super::subject::ProfileSubject;
use crate::mention::Mention;

/// Further objects are ignored once this many units have been read.
const UNITS_MAX: usize = 5_000;
/// An object with more values or topics than this is a bulk list, in which co-occurrence is meaningless.
const PER_OBJECT_MAX: usize = 500;
/// Maximum number of values returned, and of topics per kind.
const VALUES_MAX: usize = 20;
const TOPICS_MAX: usize = 12;

#[derive(Default)]
pub(super) struct Cooccurrences {
    values: CooccurrenceCounts<Observable>,
    topics: CooccurrenceCounts<Topic>,
    units: usize,
    pub(super) objects: usize,
    /// For a topic, its spelling in the newest object: `APT28`, even if the user typed `apt28`.
    pub(super) spelling: Option<String>,
}

/// For each item: how many objects contain it, and the item count of the smallest such object. Smaller objects win ties.
struct CooccurrenceCounts<T>(BTreeMap<T, (usize, usize)>);

impl<T> Default for CooccurrenceCounts<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Ord> CooccurrenceCounts<T> {
    fn add(&mut self, items: BTreeSet<T>) {
        let size = items.len();
        for item in items.into_iter().filter(|_| size <= PER_OBJECT_MAX) {
            let (objects, smallest) = self.0.entry(item).or_insert((0, size));
            (*objects, *smallest) = (*objects + 1, size.min(*smallest));
        }
    }

    fn ranked(&self) -> impl Iterator<Item = (&T, usize)> {
        let mut all = Vec::from_iter(&self.0);
        all.sort_by_key(|(_, (objects, smallest))| (Reverse(*objects), *smallest));
        all.into_iter().map(|(item, (objects, _))| (item, *objects))
    }
}

impl Cooccurrences {
    pub(super) fn add(
        &mut self,
        subject: &ProfileSubject,
        matcher: &TermMatcher<'_>,
        schema: &dyn Schema,
        view: &VerifiedView,
    ) {
        if self.units >= UNITS_MAX {
            return;
        }
        (self.units, self.objects) = (self.units + view.units().len(), self.objects + 1);
        // In an IntelMQ batch, use only the matching events. `None` is the batch itself, whose tags apply to all events.
        let events = (view.share().media_type == INTELMQ_MEDIA_TYPE).then(|| {
            let matching = view.units().iter().filter(|unit| !matcher.values_in(schema, unit).is_empty());
            BTreeSet::from_iter(matching.map(|unit| event_in_batch(&unit).cloned()))
        });
        let events = events.filter(|events| !events.contains(&None));
        let mut values = BTreeSet::new();
        let mut named = BTreeSet::new();
        for unit in view.units().iter() {
            let is_elsewhere = |events: &BTreeSet<_>| {
                event_in_batch(&unit).is_some_and(|event| !events.contains(&Some(event.clone())))
            };
            if events.as_ref().is_some_and(is_elsewhere) || schema.is_deleted(&unit) {
                continue;
            }
            if values.len() <= PER_OBJECT_MAX {
                // Vulnerabilities are listed as topics.
                let stated = stated_values(schema, &unit).filter(|it| !matches!(it, Observable::Vulnerability(_)));
                values.extend(stated.filter(|value| !subject.is(value)));
            }
            named.extend(topics(schema, &unit));
        }
        if let ProfileSubject::Topic(topic) = subject
            && let Some(spelled) = named.take(topic)
        {
            self.spelling.get_or_insert(spelled.name);
        }
        self.values.add(values);
        self.topics.add(named);
    }

    pub(super) fn values(&self, guard: &Guard) -> Vec<Mention> {
        let values = self.values.ranked().filter(|(value, _)| guard.check(value).is_none()).take(VALUES_MAX);
        values.map(|(value, objects)| Mention::new(value.kind(), value, objects)).collect()
    }

    pub(super) fn topics(&self) -> Vec<Mention> {
        let ranked = Vec::from_iter(self.topics.ranked());
        let of_kind = |kind| ranked.iter().filter(move |(topic, _)| topic.kind == kind).take(TOPICS_MAX);
        let topics = TopicKind::ALL.into_iter().flat_map(of_kind);
        topics.map(|(topic, objects)| Mention::new(topic.kind.name(), &topic.name, *objects)).collect()
    }
}
