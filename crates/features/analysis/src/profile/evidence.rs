//! Collects the evidence on a profile's subject: who reported it and when, what reports say about it, and its sightings.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Query, Reader, SearchTerm, TimelineQuery, VisibleObject};
use cresset_hub::sightings::{REPEAT_WINDOW_S, SightingReporter, VisibleSighting};
use cresset_interop::background::is_background;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::passage::{PassageKind, passages};
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::topic::Topic;
use cresset_interop::words::{NormalisedWords, Phrase};
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;

use super::response::{DayTally, ProfileCoverage, ReporterTally, SightingTally};
use super::subject::ProfileSubject;
use crate::resolve::shorten_comment;
use crate::row::ObjectRow;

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
    let timeline = build_mention_query(topic, &phrase, reports);

    let mut rows = Vec::new();
    let mut examined = 0;

    // Go through the candidates from the word index, and skip any that comes without its content.
    reader.visit_timeline(&timeline, LISTED_MAX, |_, object| {
        let Some(object) = object else { return Ok(ControlFlow::Continue(())) };

        // The index also matches descriptions that were copied from a catalogue, which do not count.
        let schema = context.access.formats().schema(&object.view().share().media_type);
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

/// Builds the query for the objects that have `phrase`, other than `reports`.
fn build_mention_query(topic: &Topic, phrase: &Phrase, reports: &[VisibleObject]) -> TimelineQuery {
    // The topic term finds nothing beyond the skipped reports, but it makes the reader leave out published catalogues.
    let terms = vec![vec![SearchTerm::Words(phrase.clone()), SearchTerm::Topic(topic.clone())]];
    let skip = reports.iter().map(|report| report.handle.timeline_position()).collect();
    TimelineQuery { query: Query { terms, ..Query::default() }, skip, ..TimelineQuery::default() }
}

pub(super) fn has_phrase_outside_copied_description(schema: &dyn Schema, unit: &Unit, phrase: &Phrase) -> bool {
    passages(schema, unit).iter().any(|passage| {
        NormalisedWords::of(&passage.text).contain(phrase)
            && (passage.place != PassageKind::Description || !is_background(unit))
    })
}
