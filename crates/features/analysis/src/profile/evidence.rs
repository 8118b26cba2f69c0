//! Collects the evidence on a profile's subject: who reported it and when, what reports say about it, its sightings,
//! and what occurs in the same objects.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader, SearchTerm, TermMatcher, TimelineQuery, VisibleObject};
use cresset_hub::sightings::{REPEAT_WINDOW_S, SightingReporter, VisibleSighting};
use cresset_interop::background::is_background;
use cresset_interop::benign::Guard;
use cresset_interop::feature::{citations, event_in_batch, stated_values};
use cresset_interop::fields::texts;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::passage::{PassageKind, passages};
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::topic::{Topic, TopicKind, topics};
use cresset_interop::words::{NormalisedWords, Phrase};
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::response::{DayTally, ProfileCoverage, ReporterTally, SightingTally};
use super::subject::ProfileSubject;
use crate::reference::{Entity, NAMED_KINDS, ReferenceCatalogue};
use crate::resolve::{build_timeline, shorten_comment};
use crate::row::{Mention, ObjectRow, find_schema};

#[derive(Default)]
pub(super) struct ProfileEvidence {
    /// Each sighting, after its value. For the profile of a value, that is empty.
    sightings: Vec<(String, VisibleSighting)>,
    /// The first comment on the value in each object, by the object's UUID.
    pub(super) comments: BTreeMap<String, String>,
}

impl ProfileEvidence {
    /// Adds one object's sightings and, for a value, its comment.
    pub(super) fn add_object(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
        subject: &ProfileSubject,
        schema: &dyn Schema,
        object: &AuthorisedView,
    ) -> Result<(), StoreError> {
        let mut sightings = context.sightings.list_visible(reader, object.handle())?;
        let mut values = HashMap::new();

        // For a value, only the indicators that contain it count. For a tag or topic, the whole object does.
        if let ProfileSubject::Value { sought, .. } = subject {
            let matching =
                Vec::from_iter(indicators(schema, object.view()).filter(|indicator| has_value(indicator, sought)));
            let attributes = HashSet::<ObjectUuid>::from_iter(matching.iter().map(|indicator| indicator.uuid));
            sightings.retain(|visible| attributes.contains(&visible.reported.sighting.attribute));

            let comment = matching.iter().find_map(|indicator| indicator.comment.as_deref());
            self.comments.extend(comment.map(|text| (object.handle().object.uuid.hyphenated(), shorten_comment(text))));
        } else if !sightings.is_empty() {
            values.extend(indicators(schema, object.view()).map(|indicator| (indicator.uuid, indicator.value)));
        }

        for visible in sightings {
            self.sightings
                .push((values.get(&visible.reported.sighting.attribute).cloned().unwrap_or_default(), visible));
        }
        Ok(())
    }

    /// Counts the sightings by hub, this one first.
    ///
    /// A sighting of a value is recorded on each of its reports. So those of one reporter on different reports count once if they
    /// are close in time, and so does one that a report's hub has passed on without naming its reporter.
    pub(super) fn tally_sightings(&mut self, context: &GatewayContext) -> Vec<SightingTally> {
        self.sightings
            .sort_by_key(|(_, visible)| (find_hub(context, visible).is_none(), visible.reported.sighting.seen));

        let mut tallies = BTreeMap::new();
        let mut named = HashSet::new();
        let mut latest = HashMap::new();
        for (value, visible) in &self.sightings {
            let hub = find_hub(context, visible);
            let Sighting { event, seen, kind, .. } = visible.reported.sighting;
            if hub.is_some() {
                named.insert((value, kind.number(), seen.0));
            } else if named.contains(&(value, kind.number(), seen.0)) {
                continue;
            }

            let account = match visible.reported.reporter {
                SightingReporter::Account { account, .. } => Some(account),
                SightingReporter::Hub { .. } => None,
            };
            let (since, events): &mut (u64, HashSet<ObjectUuid>) =
                latest.entry((value, kind.number(), hub, account)).or_default();
            if !events.is_empty() && seen.0.abs_diff(*since) <= REPEAT_WINDOW_S && events.insert(event) {
                continue;
            }
            (*since, *events) = (seen.0, HashSet::from([event]));

            let country =
                hub.and_then(|hub| context.hub.membership().roster.hub(&hub).map(|hub| hub.country.to_string()));
            let this_hub = hub == Some(context.hub.id());
            let empty = SightingTally { country: country.clone(), this_hub, ..SightingTally::default() };
            let tally = tallies.entry((!this_hub, country)).or_insert(empty);
            match kind {
                SightingKind::Seen => tally.seen += 1,
                SightingKind::FalsePositive => tally.false_positives += 1,
                SightingKind::Expired => tally.expired += 1,
            }
            tally.last = tally.last.max(seen.min(visible.reported.stored).0);
        }
        tallies.into_values().collect()
    }
}

/// The hub that reported a sighting; `None` if it is not named.
fn find_hub(
    context: &GatewayContext,
    VisibleSighting { reported, is_attributable }: &VisibleSighting,
) -> Option<HubId> {
    match &reported.reporter {
        SightingReporter::Account { .. } => Some(context.hub.id()),
        SightingReporter::Hub { hub, is_passed_on, .. } => (*is_attributable && !is_passed_on).then_some(*hub),
    }
}

/// Whether one of the indicator's values, or a part of one, is the `sought` value.
fn has_value(indicator: &Indicator, sought: &SearchValue) -> bool {
    let is_sought = |value: &Observable| sought.accepts(value) || value.parts().iter().any(|part| sought.accepts(part));
    indicator.observables.iter().any(is_sought)
}

pub(super) fn describe_reports(coverage: ProfileCoverage, reporters: &[ReporterTally]) -> String {
    let countries = reporters.iter().filter_map(|tally| tally.imported_from.as_deref().or(tally.country.as_deref()));
    let countries = BTreeSet::from_iter(countries);
    let from = if countries.is_empty() { "" } else { " from " };
    let countries = Vec::from_iter(countries).join(", ");
    match (coverage.objects, coverage.more) {
        (0, _) => "It appears in no object that you may see.".to_owned(),
        (1, false) => format!("It is in 1 object{from}{countries}."),
        (objects, false) => format!("It is in {objects} objects{from}{countries}."),
        (objects, true) => format!("It is in more than {objects} objects{from}{countries}."),
    }
}

pub(super) fn tally_reporters(objects: &[ObjectRow]) -> Vec<ReporterTally> {
    let mut tallies = BTreeMap::new();
    for ObjectRow { country, imported_from, organisation, reported_at, .. } in objects {
        let tally = tallies.entry((country, imported_from, organisation)).or_insert_with(|| ReporterTally {
            country: country.clone(),
            imported_from: imported_from.clone(),
            organisation: organisation.clone(),
            objects: 0,
            first: *reported_at,
            last: *reported_at,
        });
        tally.objects += 1;
        tally.first = tally.first.min(*reported_at);
        tally.last = tally.last.max(*reported_at);
    }
    let mut tallies = Vec::from_iter(tallies.into_values());
    tallies.sort_by_key(|tally| tally.first);
    tallies
}

pub(super) fn count_objects_per_day(objects: &[ObjectRow]) -> Vec<DayTally> {
    let mut days = BTreeMap::<u64, usize>::new();
    objects
        .iter()
        .for_each(|object| *days.entry(object.reported_at - object.reported_at % SECONDS_PER_DAY).or_default() += 1);
    days.into_iter().map(|(day, objects)| DayTally { day, objects }).collect()
}

const LISTED_MAX: usize = 20;
/// Maximum number of visible objects that are examined.
const EXAMINED_MAX: usize = 50;

/// Lists the newest objects that mention a topic, such as a threat actor, by name in a title or text. `reports` are
/// the objects already known to be about the topic, and are left out. This shows an analyst passing references that
/// nobody has tagged.
pub(super) fn find_mentions(
    context: &GatewayContext,
    reader: &Reader<'_>,
    topic: &Topic,
    reports: &[VisibleObject],
) -> Result<Vec<ObjectRow>, StoreError> {
    let Some(phrase) = Phrase::of(&topic.name) else { return Ok(Vec::new()) };
    // The topic term finds nothing beyond the skipped reports, but it makes the reader leave out published catalogues.
    let terms = vec![SearchTerm::Words(phrase.clone()), SearchTerm::Topic(topic.clone())];
    let skip = reports.iter().map(|report| report.handle.timeline_position()).collect();
    let timeline = TimelineQuery { skip, ..build_timeline(terms) };

    let mut rows = Vec::new();
    let mut examined = 0;

    // Go through the candidates from the word index, and skip any that comes without its content.
    reader.visit_timeline(&timeline, LISTED_MAX, |_, object| {
        let Some(object) = object else { return Ok(ControlFlow::Continue(())) };

        // The index also matches descriptions that were copied from a catalogue, which do not count.
        let schema = find_schema(context, &object);
        if object.view().units().iter().any(|unit| has_phrase_outside_copied_description(schema, &unit, &phrase)) {
            rows.push(ObjectRow::from_view(context, &object).load_import_origin(
                reader,
                object.handle(),
                object.grant(),
            )?);
        }

        // Stop when the list is full. Rejected candidates cost time too, so the number examined is also limited.
        examined += 1;
        let is_done = rows.len() == LISTED_MAX || examined == EXAMINED_MAX;
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(rows)
}

pub(super) fn has_phrase_outside_copied_description(schema: &dyn Schema, unit: &Unit, phrase: &Phrase) -> bool {
    passages(schema, unit).iter().any(|passage| {
        NormalisedWords::of(&passage.text).contain(phrase)
            && (passage.place != PassageKind::Description || !is_background(unit))
    })
}

/// Further objects are ignored once this many units have been read, unless the subject is an actor, malware or campaign.
const UNITS_MAX: usize = 5_000;
/// An object with more values or topics than this is a bulk list, in which co-occurrence is meaningless.
const PER_OBJECT_MAX: usize = 500;
/// Maximum number of values returned, and of topics per kind.
const VALUES_MAX: usize = 20;
const TOPICS_MAX: usize = 2_000;

pub(super) struct Cooccurrences<'c> {
    catalogue: &'c ReferenceCatalogue,
    /// The subject's topic, and the spellings that count as it.
    topic: Option<Topic>,
    sought: BTreeSet<Topic>,
    values: CooccurrenceCounts<Observable>,
    topics: CooccurrenceCounts<Topic>,
    /// The fullest name of each technique, since some objects give only its id.
    techniques: BTreeMap<Topic, String>,
    units: usize,
    pub(super) objects: usize,
    /// For a topic, its spelling in the newest object: `APT28`, even if the user typed `apt28`.
    pub(super) spelling: Option<String>,
}

/// The values and topics of one object.
#[derive(Default)]
struct ObjectContents {
    values: BTreeSet<Observable>,
    topics: BTreeSet<Topic>,
    /// The topics that are the subject under whatever name, because their unit has one of its UUIDs.
    subject_by_uuid: BTreeSet<Topic>,
    /// The first plain tag that names the subject.
    subject_tag: Option<String>,
}

/// For each item: how many objects contain it, and the item count of the smallest such object. Smaller objects win ties.
struct CooccurrenceCounts<T>(BTreeMap<T, (usize, usize)>);

impl<T: Ord> CooccurrenceCounts<T> {
    fn add(&mut self, items: BTreeSet<T>) {
        let size = items.len();
        if size > PER_OBJECT_MAX {
            return;
        }

        for item in items {
            let (objects, smallest) = self.0.entry(item).or_insert((0, size));
            *objects += 1;
            *smallest = size.min(*smallest);
        }
    }

    fn iter_by_frequency(&self) -> impl Iterator<Item = (&T, usize)> {
        let mut all = Vec::from_iter(&self.0);
        all.sort_by_key(|(_, (objects, smallest))| (Reverse(*objects), *smallest));
        all.into_iter().map(|(item, (objects, _))| (item, *objects))
    }
}

impl<'c> Cooccurrences<'c> {
    pub(super) fn new(catalogue: &'c ReferenceCatalogue, topic: Option<Topic>) -> Self {
        let terms = topic.iter().flat_map(|topic| catalogue.build_explicit_topic_terms(topic));
        let sought = terms.filter_map(|term| if let SearchTerm::Topic(topic) = term { Some(topic) } else { None });
        Self {
            catalogue,
            sought: sought.collect(),
            topic,
            values: CooccurrenceCounts(BTreeMap::new()),
            topics: CooccurrenceCounts(BTreeMap::new()),
            techniques: BTreeMap::new(),
            units: 0,
            objects: 0,
            spelling: None,
        }
    }

    /// Counts the values and topics of an object. Returns the names by which the object calls the subject.
    pub(super) fn add_object(
        &mut self,
        subject: &ProfileSubject,
        matcher: &TermMatcher<'_>,
        schema: &dyn Schema,
        view: &VerifiedView,
    ) -> Vec<String> {
        // The profile of an actor, malware or campaign counts all of its reports.
        let is_unlimited = self.topic.as_ref().is_some_and(|topic| NAMED_KINDS.contains(&topic.kind));
        if self.units >= UNITS_MAX && !is_unlimited {
            return Vec::new();
        }
        self.units += view.units().len();
        self.objects += 1;

        let contents = self.collect_contents_and_record_names(subject, matcher, schema, view);
        let subject_names = self.tally_topics_and_extract_subject_names(&contents);
        self.values.add(contents.values);
        if subject_names.is_empty() { Vec::from_iter(contents.subject_tag) } else { subject_names }
    }

    /// Counts an object's topics other than the subject. Returns the names of those that stand for the subject.
    fn tally_topics_and_extract_subject_names(&mut self, contents: &ObjectContents) -> Vec<String> {
        let subject_spellings = self.topic.as_ref().map_or_default(|topic| self.catalogue.list_spellings(topic));

        let mut subject_names = Vec::new();
        let mut other_topics = Vec::new();
        for topic in &contents.topics {
            let has_subject_uuid = contents.subject_by_uuid.contains(topic);
            if has_subject_uuid || self.sought.contains(topic) {
                subject_names.push(topic.name.clone());
            }

            // The subject does not occur together with itself, but its sub-techniques do.
            let is_subject = has_subject_uuid || subject_spellings.contains(topic);
            if !is_subject {
                other_topics.push(self.catalogue.canonical_topic(topic));
            } else if self.spelling.is_none() {
                self.spelling = Some(topic.name.clone());
            }
        }

        self.topics.add(BTreeSet::from_iter(other_topics));
        subject_names
    }

    /// Collects the values and topics that an object states beside the subject.
    ///
    /// The subject is what the user has looked up. Values are observables such as addresses, and topics are names
    /// such as actors or techniques. The object is read one part (unit) at a time.
    fn collect_contents_and_record_names(
        &mut self,
        subject: &ProfileSubject,
        matcher: &TermMatcher<'_>,
        schema: &dyn Schema,
        view: &VerifiedView,
    ) -> ObjectContents {
        // An object may be a batch of independent events, of which only those with the subject count.
        let is_unrelated = build_unrelated_event_filter(matcher, schema, view);

        // Find the subject's catalogue entry, if any, and the positions of the units that only cite a source.
        let entity = self.topic.as_ref().and_then(|topic| self.catalogue.find_entity(topic));
        let cited = citations(schema, view.units());

        let mut contents = ObjectContents::default();
        for (position, unit) in view.units().iter().enumerate() {
            if is_unrelated(&unit) || schema.is_deleted(&unit) {
                continue;
            }

            // A cited source is not a finding, so its values do not count.
            if contents.values.len() <= PER_OBJECT_MAX && !cited.contains(&position) {
                // A CVE is counted as a topic.
                let is_other =
                    |value: &Observable| !matches!(value, Observable::Vulnerability(_)) && !subject.equals_value(value);
                contents.values.extend(stated_values(schema, &unit).filter(is_other));
            }

            // Collect the topics, and remember the names that this object uses for them.
            let unit_topics = topics(schema, &unit);
            if let Some(entity) = entity {
                self.record_subject_references_in_unit(&mut contents, entity, schema, &unit, &unit_topics);
            }
            self.record_technique_names(&unit_topics);
            contents.topics.extend(unit_topics);
        }
        contents
    }

    /// Records whether a unit refers to the subject's `entity` by a UUID or by a plain tag.
    fn record_subject_references_in_unit(
        &self,
        contents: &mut ObjectContents,
        entity: &Entity,
        schema: &dyn Schema,
        unit: &Unit,
        unit_topics: &[Topic],
    ) {
        let kind = entity.topic.kind;
        if unit.uuid.is_some_and(|uuid| entity.has_uuid(&uuid)) {
            contents.subject_by_uuid.extend(unit_topics.iter().filter(|topic| topic.kind == kind).cloned());
        }

        if contents.subject_tag.is_none() {
            let is_subject = |tag: &str| Topic::new(kind, tag).is_some_and(|topic| self.sought.contains(&topic));
            contents.subject_tag = texts(schema, unit, FieldRoles::LABEL).find(|tag| is_subject(tag)).map(String::from);
        }
    }

    /// Keeps the longest name of each technique among `topics`.
    fn record_technique_names(&mut self, topics: &[Topic]) {
        for topic in topics.iter().filter(|topic| topic.kind == TopicKind::Technique) {
            let name = self.techniques.entry(topic.clone()).or_default();
            if topic.name.len() > name.len() {
                name.clone_from(&topic.name);
            }
        }
    }

    pub(super) fn list_top_values(&self, guard: &Guard) -> Vec<Mention> {
        let values = self.values.iter_by_frequency().filter(|(value, _)| guard.check(value).is_none()).take(VALUES_MAX);
        values.map(|(value, objects)| Mention::new(value.kind(), value, objects)).collect()
    }

    pub(super) fn list_top_topics(&self) -> Vec<Mention> {
        let ranked = Vec::from_iter(self.topics.iter_by_frequency());
        let mut mentions = Vec::new();
        for kind in TopicKind::ALL {
            for &(topic, objects) in ranked.iter().filter(|(topic, _)| topic.kind == kind).take(TOPICS_MAX) {
                let name = match self.techniques.get(topic) {
                    Some(fullest) if self.catalogue.find_entity(topic).is_none() => fullest,
                    _ => &topic.name,
                };
                mentions.push(Mention::new(kind.name(), name, objects));
            }
        }
        mentions
    }
}

/// Returns a test of whether a unit belongs to an event of an IntelMQ batch that does not match.
fn build_unrelated_event_filter(
    matcher: &TermMatcher<'_>,
    schema: &dyn Schema,
    view: &VerifiedView,
) -> impl Fn(&Unit) -> bool {
    let is_batch = view.share().media_type == INTELMQ_MEDIA_TYPE;
    let mut matching_events = BTreeSet::new();
    if is_batch {
        for unit in view.units().iter().filter(|unit| !matcher.match_unit(schema, unit).is_empty()) {
            matching_events.insert(event_in_batch(&unit).cloned());
        }
    }

    // `None` is the batch itself, whose tags apply to all events.
    let skips_other_events = is_batch && !matching_events.contains(&None);
    move |unit| {
        skips_other_events && event_in_batch(unit).is_some_and(|event| !matching_events.contains(&Some(event.clone())))
    }
}
