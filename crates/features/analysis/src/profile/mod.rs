//! The profile of a value, tag or topic: its reporters, sightings, score, and co-occurring values and topics.
//!
//! A profile covers only the newest objects, which bounds its cost. Limits count only objects that are visible to the reader.

mod entity;
mod evidence;
mod mentions;
mod response;
mod seen_with;
mod subject;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, Reader, SearchTerm, TermMatcher, TimelineQuery};
use cresset_hub::benign::parse_value;
use cresset_hub::detection::{ExclusionReason, RECOMMENDED_MIN_SCORE, ValueAssessment};
use cresset_interop::benign::{BenignCategory, BenignReason};
use cresset_interop::observable::CveId;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_provenance::StoreError;

pub use self::entity::{EntityProfile, TechniqueUse};
use self::evidence::ProfileEvidence;
use self::mentions::{has_own_words, mentions};
pub use self::response::{DayTally, ProfileCoverage, ProfileVerdict, ReporterTally, SightingTally, SubjectProfile};
use self::seen_with::Cooccurrences;
pub use self::subject::ProfileRequest;
use self::subject::ProfileSubject;
use crate::error::{AnalysisError, QueryError};
use crate::exploited::ExploitedListStore;
use crate::mention::Mention;
use crate::reference::{NAMED_KINDS, ReferenceStore};
use crate::row::ObjectRow;

/// Maximum number of objects that a profile covers.
pub const OBJECTS_MAX: usize = 200;
/// A profile stops adding objects once their units (attributes, indicators and the like) reach this total.
const UNITS_MAX: usize = 20_000;
/// An object with more units is a bulk list, in which a value is related only to its own element and to the tags of the list.
const BULK_LIST_UNITS: u64 = 5_000;
const LISTED: usize = 20;
const DAY_S: u64 = 86_400;

/// Profiles a value, a tag or a topic. It blocks.
pub fn profile(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &ProfileRequest,
) -> Result<SubjectProfile, AnalysisError> {
    let subject = ProfileSubject::of(request)?;
    let limit = request.limit.unwrap_or(LISTED);
    if limit > OBJECTS_MAX {
        return Err(QueryError::new("limit", format!("at most {OBJECTS_MAX} objects can be listed")).into());
    }
    let reader = &reader.of_all_formats().unmarked();
    let catalogue = ReferenceStore::new(context).catalogue()?;
    let terms = subject.terms(&catalogue);
    let topic_terms = [Vec::from_iter(terms.iter().filter(|term| !matches!(term, SearchTerm::Words(_))).cloned())];
    let topic_matcher = TermMatcher::new(&topic_terms);
    let query = Query { terms: vec![terms], ..Query::default() };
    let whole_units_max = if matches!(subject, ProfileSubject::Value { .. }) { BULK_LIST_UNITS } else { u64::MAX };
    let timeline = TimelineQuery { query, whole_units_max: Some(whole_units_max), ..TimelineQuery::default() };
    let matcher = TermMatcher::new(&timeline.query.terms);
    let mut evidence = ProfileEvidence::default();
    let mut seen_with = Cooccurrences::new(&catalogue, subject.topic(&catalogue));
    let mut spellings = BTreeMap::new();
    let mut covered = Vec::new();
    let mut objects = Vec::new();
    let mut units = 0;
    let mut more = false;
    reader.timeline(&timeline, OBJECTS_MAX, |listed, shown| {
        let Some(shown) = shown.filter(|shown| !reader.is_catalogue(shown)) else {
            return Ok(ControlFlow::Continue(()));
        };
        let schema = context.access.formats().schema(&shown.view().share().media_type);
        if let ProfileSubject::Name(_, phrase) = &subject
            && !shown
                .view()
                .units()
                .iter()
                .any(|unit| has_own_words(schema, &unit, phrase) || !topic_matcher.values_in(schema, &unit).is_empty())
        {
            return Ok(ControlFlow::Continue(()));
        }
        more = objects.len() >= OBJECTS_MAX || units >= UNITS_MAX;
        if more {
            return Ok(ControlFlow::Break(()));
        }
        evidence.add(context, reader, &subject, schema, &shown)?;
        spellings
            .insert(listed.handle.object.uuid.hyphenated(), seen_with.add(&subject, &matcher, schema, shown.view()));
        covered.push(listed);
        objects.push(ObjectRow::of_view(context, &shown).with_origin(reader, shown.handle(), shown.grant())?);
        units += shown.view().units().len();
        Ok(ControlFlow::Continue(()))
    })?;

    let guard = context.publisher.benign.guard();
    let value = matches!(subject, ProfileSubject::Value { .. }).then(|| parse_value(subject.name()).ok()).flatten();
    // Only the hub's own organisation may learn which domains and networks belong to constituents.
    let is_told =
        |reason: &BenignReason| reason.category != BenignCategory::Own || reader.principal().client.kind.is_own();
    let benign = value.and_then(|value| guard.check(&value)).filter(|reason| is_told(reason) || !objects.is_empty());
    let benign = benign.map(|reason| if is_told(&reason) { reason.to_string() } else { "known as benign".to_owned() });
    let assessment = evidence.assessment(context, reader, more)?;
    let (exploited, exploitation) = exploitation(context, &subject)?;
    let coverage = ProfileCoverage {
        objects: objects.len(),
        more,
        seen_with_objects: seen_with.objects,
        incomplete: context.access.is_incomplete(),
    };
    let reporters = reporters(&objects);
    let sources = reader.sources(&covered)?;
    let mut reported = exploitation + &reported(coverage, &reporters);
    if sources.hubs() > 1 && sources.sources() < objects.len() {
        reported += &format!(" They come from {sources}.");
    }
    let (verdict, explanation) = match (benign, assessment) {
        (Some(reason), _) => {
            (ProfileVerdict::Benign, format!("It is {reason}, so it is never used for detection. {reported}"))
        }
        (None, Some(assessment)) => judged(&assessment, &reported),
        _ if !exploited.is_empty() => (ProfileVerdict::Exploited, reported),
        _ if objects.is_empty() => (ProfileVerdict::Unknown, reported),
        _ if matches!(subject, ProfileSubject::Value { .. }) => {
            (ProfileVerdict::Reported, format!("{reported} The value itself is not marked for detection."))
        }
        _ => (ProfileVerdict::Reported, reported),
    };
    let days = days(&objects);
    objects.truncate(limit);
    spellings.retain(|uuid, names| !names.is_empty() && objects.iter().any(|object| object.uuid == *uuid));

    let mut seen_with_topics = seen_with.topics();
    let topic = subject.topic(&catalogue).or_else(|| take_named(&subject, &mut seen_with_topics));
    let preferred = topic.as_ref().and_then(|topic| catalogue.entity(topic)).map(|entity| entity.topic.name.clone());
    let name = preferred.or(seen_with.spelling.clone()).unwrap_or_else(|| subject.name().to_owned());
    let topic = topic.filter(|topic| topic.kind == TopicKind::Technique || NAMED_KINDS.contains(&topic.kind));
    let entity = match topic.and_then(|topic| Topic::new(topic.kind, &name)) {
        Some(topic) => {
            let has_mentions =
                matches!(subject, ProfileSubject::Topic(_)) && topic.kind != TopicKind::Technique && !more;
            let mentioned_in = if has_mentions { mentions(context, reader, &topic, &covered)? } else { Vec::new() };
            Some(EntityProfile { spellings, mentioned_in, ..EntityProfile::new(&catalogue, &topic, &seen_with_topics) })
        }
        None => None,
    };
    Ok(SubjectProfile {
        name,
        kind: subject.kind().to_owned(),
        verdict,
        explanation,
        score: assessment.filter(|_| verdict != ProfileVerdict::Benign).map(|assessment| assessment.score()),
        exploited,
        coverage,
        entity,
        sources: sources.sources(),
        reporters,
        days,
        sightings: evidence.sightings(),
        seen_with_topics,
        seen_with_values: seen_with.values(&guard),
        objects,
        sighting_target: evidence.sighting_target,
    })
}

/// Takes out the topic that reports know under the subject's name, although no catalogue does.
fn take_named(subject: &ProfileSubject, seen_with: &mut Vec<Mention>) -> Option<Topic> {
    let ProfileSubject::Name(name, _) = subject else { return None };
    let (position, topic) = seen_with.iter().enumerate().find_map(|(position, mention)| {
        let kind = TopicKind::named(&mention.kind).filter(|kind| NAMED_KINDS.contains(kind))?;
        Some((
            position,
            Topic::new(kind, name).filter(|topic| Topic::new(kind, &mention.name).as_ref() == Some(topic))?,
        ))
    })?;
    seen_with.remove(position);
    Some(topic)
}

/// Returns the lists that name the subject as exploited, and the opening sentences of the explanation.
fn exploitation(context: &GatewayContext, subject: &ProfileSubject) -> Result<(Vec<String>, String), StoreError> {
    let Some(cve) = subject.cve().and_then(CveId::read) else { return Ok((Vec::new(), String::new())) };
    let catalogue = ExploitedListStore::new(context).catalogue()?;
    let Some(known) = catalogue.lookup(&cve).known() else {
        let doubt = catalogue.warning(context.hub.now());
        return Ok((Vec::new(), doubt.unwrap_or_else(|| "It is not listed as exploited.".to_owned()) + " "));
    };
    let sources = Vec::from_iter(known.sources.iter().map(|source| source.label().to_owned()));
    let ransomware = if known.known_ransomware_use { " Ransomware uses it." } else { "" };
    let sentences = format!("Listed by {} since {}.{ransomware} ", sources.join(" and "), known.added);
    Ok((sources, sentences))
}

fn judged(assessment: &ValueAssessment, reported: &str) -> (ProfileVerdict, String) {
    let Some(exclusion) = assessment.exclusion(RECOMMENDED_MIN_SCORE) else {
        return (ProfileVerdict::Active, format!("{reported} It is marked for detection."));
    };
    let verdict = match exclusion {
        ExclusionReason::LowScore { .. } => {
            let explanation =
                format!("{reported} Nobody has reported or seen it lately, so it may have changed hands.");
            return (ProfileVerdict::Stale, explanation);
        }
        ExclusionReason::ReportedFalsePositive(_) => ProfileVerdict::FalsePositive,
        ExclusionReason::NotYetValid(_) | ExclusionReason::Expired(_) | ExclusionReason::ReportedExpired(_) => {
            ProfileVerdict::Expired
        }
        ExclusionReason::NotForDetection => ProfileVerdict::Reported,
        ExclusionReason::Benign => ProfileVerdict::Benign,
    };
    (verdict, format!("{reported} It is not used for detection: {exclusion}."))
}

fn reported(coverage: ProfileCoverage, reporters: &[ReporterTally]) -> String {
    let countries = reporters.iter().filter_map(|it| it.imported_from.as_deref().or(it.country.as_deref()));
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

fn reporters(objects: &[ObjectRow]) -> Vec<ReporterTally> {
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
        (tally.first, tally.last) = (tally.first.min(*reported_at), tally.last.max(*reported_at));
    }
    let mut tallies = Vec::from_iter(tallies.into_values());
    tallies.sort_by_key(|tally| tally.first);
    tallies
}

fn days(objects: &[ObjectRow]) -> Vec<DayTally> {
    let mut days = BTreeMap::<u64, usize>::new();
    objects.iter().for_each(|object| *days.entry(object.reported_at - object.reported_at % DAY_S).or_default() += 1);
    days.into_iter().map(|(day, objects)| DayTally { day, objects }).collect()
}
