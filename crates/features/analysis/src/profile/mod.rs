//! The profile of a value, tag or topic: its reporters, sightings, score, and co-occurring values and topics.
//!
//! A profile covers only the newest objects, which bounds its cost. Limits count only objects that are visible to the reader.

mod evidence;
mod response;
mod subject;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader, SearchTerm, TermMatcher, TimelineQuery, VisibleObject};
use cresset_hub::detection::ValueAssessment;
use cresset_interop::observable::CveId;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_provenance::StoreError;
use cresset_ui::text::{capitalise_first_letter, defang};

use self::evidence::{
    Cooccurrences, ProfileEvidence, count_objects_per_day, describe_reports, find_mentions,
    has_phrase_outside_copied_description, tally_reporters,
};
use self::subject::ProfileSubject;
use crate::error::{AnalysisError, QueryError};
use crate::exploited::ExploitedListStore;
use crate::reference::{NAMED_KINDS, ReferenceCatalogue, ReferenceStore};
use crate::resolve::{
    Holder, MatchKind, Resolution, build_timeline, explain_benign, find_named_topics, resolve_values,
};
use crate::row::{Mention, ObjectRow, find_schema};

pub use self::response::{
    DayTally, EntityProfile, ProfileCoverage, ReporterTally, SightingTally, SubjectProfile, TechniqueUse,
};
pub use self::subject::ProfileRequest;
pub use crate::resolve::ProfileVerdict;

/// Maximum number of objects that a profile covers.
pub const OBJECTS_MAX: usize = 200;
/// A profile stops adding objects once their units (attributes, indicators and the like) reach this total.
const UNITS_MAX: usize = 20_000;
/// An object with more units is a bulk list, in which a value is related only to its own element and to the tags of the list.
const BULK_LIST_UNITS: u64 = 5_000;
const LISTED: usize = 20;

/// What the newest visible objects that contain a subject say about it.
struct ProfileScan<'c> {
    evidence: ProfileEvidence,
    seen_with: Cooccurrences<'c>,
    /// What each object calls the subject, by the object's UUID.
    spellings: BTreeMap<String, Vec<String>>,
    covered: Vec<VisibleObject>,
    /// A row for each of the `covered` objects.
    rows: Vec<ObjectRow>,
    /// The number of units in the `covered` objects.
    units_read: usize,
    /// Whether older objects also match.
    more: bool,
}

impl<'c> ProfileScan<'c> {
    fn new(catalogue: &'c ReferenceCatalogue, subject: &ProfileSubject) -> Self {
        Self {
            evidence: ProfileEvidence::default(),
            seen_with: Cooccurrences::new(catalogue, subject.resolve_topic(catalogue)),
            spellings: BTreeMap::new(),
            covered: Vec::new(),
            rows: Vec::new(),
            units_read: 0,
            more: false,
        }
    }

    /// Whether the limit on objects or on units is reached.
    fn is_full(&self) -> bool {
        self.rows.len() >= OBJECTS_MAX || self.units_read >= UNITS_MAX
    }

    /// Records a report's indicators and sightings, what else it names, and its row in the list.
    fn add_report(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
        subject: &ProfileSubject,
        matcher: &TermMatcher<'_>,
        listed: VisibleObject,
        object: &AuthorisedView,
    ) -> Result<(), StoreError> {
        let schema = find_schema(context, object);
        self.evidence.add_object(context, reader, subject, schema, object)?;
        let names = self.seen_with.add_object(subject, matcher, schema, object.view());
        self.spellings.insert(listed.handle.object.uuid.hyphenated(), names);

        self.covered.push(listed);
        self.rows.push(ObjectRow::from_view(context, object).load_import_origin(
            reader,
            object.handle(),
            object.grant(),
        )?);
        self.units_read += object.view().units().len();
        Ok(())
    }

    /// Adds an object with an indicator above the subject, such as its domain, unless the scan has it.
    fn add_covering_report(&mut self, holder: &Holder) {
        let row = &holder.object.row;
        if !holder.is_for_detection() || self.rows.iter().any(|known| known.uuid == row.uuid) {
            return;
        }
        if self.rows.len() >= OBJECTS_MAX {
            self.more = true;
            return;
        }

        self.evidence.comments.extend(holder.comment.clone().map(|comment| (row.uuid.clone(), comment)));
        self.covered.push(holder.object.visible.clone());
        self.rows.push(row.clone());
    }

    /// Keeps only the first `limit` rows, and their spellings.
    fn truncate_rows(&mut self, limit: usize) {
        self.rows.truncate(limit);
        self.spellings.retain(|uuid, names| !names.is_empty() && self.rows.iter().any(|row| row.uuid == *uuid));
        self.evidence.comments.retain(|uuid, _| self.rows.iter().any(|row| row.uuid == *uuid));
    }
}

/// Builds the profile of a value, a tag or a topic from the newest objects that the reader may see. Blocks.
///
/// A profile answers "what do we know about this subject?": a verdict with its explanation, who reported the
/// subject and when, and what was seen together with it.
pub fn build_profile(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &ProfileRequest,
) -> Result<SubjectProfile, AnalysisError> {
    let asked = ProfileSubject::from_request(request)?;
    let limit = request.limit.unwrap_or(LISTED);
    if limit > OBJECTS_MAX {
        return Err(QueryError::new("limit", format!("at most {OBJECTS_MAX} objects can be listed")).into());
    }

    // Read the objects that contain the subject.
    let reader = &reader.with_all_formats().for_unmarked_output();
    let catalogue = ReferenceStore::new(context).load_catalogue()?;
    let (subject, resolution) = resolve_subject(context, reader, &asked)?;
    let mut scan = scan_objects(context, reader, &catalogue, &subject)?;
    if resolution.known.len() > 1 {
        resolution.list_holders().for_each(|holder| scan.add_covering_report(holder));
    }

    // Gather the grounds for a verdict: lists of harmless values, the score, and known exploitation.
    let guard = context.publisher.benign().get_or_rebuild_guard();
    let benign_reason = match &asked {
        ProfileSubject::Value { name, .. } => explain_benign(&guard, reader, name, !scan.rows.is_empty()),
        _ => None,
    };
    let assessment = resolution.assessment();
    let (exploited, mut summary) = describe_exploitation(context, &subject)?;

    // Say who reported it. If several hubs repeat the same sources, say that too, since repetition is not a
    // confirmation. Then decide the verdict.
    let coverage = ProfileCoverage {
        objects: scan.rows.len(),
        more: scan.more,
        seen_with_objects: scan.seen_with.objects,
        incomplete: context.access.has_unreadable_objects(),
    };
    let reporters = tally_reporters(&scan.rows);
    let sources = reader.group_by_source(&scan.covered)?;
    if let Some(matched) = &resolution.matched {
        summary += &format!("{}: {}. ", capitalise_first_letter(matched.describe()), defang(&matched.value));
    }
    summary += &describe_reports(coverage, &reporters);
    if sources.count_hubs() > 1 && sources.count_sources() < scan.rows.len() {
        summary += &format!(" They come from {sources}.");
    }
    let (verdict, explanation) = decide_verdict(&subject, benign_reason, assessment, &exploited, coverage, summary);

    // The counts cover all scanned objects, but only `limit` of them are listed.
    let days = count_objects_per_day(&scan.rows);
    scan.truncate_rows(limit);

    // Choose the name to display. An actor, malware, campaign or technique also gets its catalogue details.
    let mut seen_with_topics = scan.seen_with.list_top_topics();
    let (name, entity) =
        resolve_name_and_entity_profile(context, reader, &catalogue, &subject, &mut scan, &mut seen_with_topics)?;

    let is_indirect = resolution.matched.is_some();
    Ok(SubjectProfile {
        name: if is_indirect { asked.name().to_owned() } else { name },
        kind: if is_indirect { &asked } else { &subject }.kind().to_owned(),
        verdict,
        explanation,

        // A harmless value shows no score, whatever was reported.
        score: if verdict == ProfileVerdict::Benign { None } else { assessment.map(|assessment| assessment.score()) },
        exploited,
        coverage,
        entity,
        sources: sources.count_sources(),
        reporters,
        days,
        sightings: scan.evidence.tally_sightings(context),
        seen_with_topics,
        seen_with_values: scan.seen_with.list_top_values(&guard),
        objects: scan.rows,
        comments: scan.evidence.comments,
        sighting_targets: resolution.list_sighting_targets(),
        matched: resolution.matched,
        blocking: resolution.blocking,
    })
}

/// Resolves a value. If no object has it, returns the host, parent domain or entity under which it is known in its place.
fn resolve_subject(
    context: &GatewayContext,
    reader: &Reader<'_>,
    asked: &ProfileSubject,
) -> Result<(ProfileSubject, Resolution), AnalysisError> {
    let ProfileSubject::Value { name, sought, .. } = asked else { return Ok((asked.clone(), Resolution::default())) };
    let resolution =
        resolve_values(context, reader, std::slice::from_ref(name), OBJECTS_MAX)?.pop().unwrap_or_default();
    let is_name = resolution.matched.as_ref().is_some_and(|matched| matched.by == MatchKind::Name);

    // A text that no object marks for detection may be the name of an actor or malware.
    if sought.kind() == "text"
        && resolution.assessment().is_none()
        && let Some(topic) =
            find_named_topics(context, reader, name)?.first().and_then(|topic| Topic::new(topic.kind, name))
    {
        return Ok((ProfileSubject::Topic(topic), Resolution::default()));
    }

    let subject = match &resolution.matched {
        Some(matched) if !is_name && !resolution.has_own_objects => ProfileSubject::from_value(&matched.value),
        _ => asked.clone(),
    };
    Ok((subject, resolution))
}

/// Reads the objects that contain `subject`, newest first, until the limit on objects or on units is reached.
///
/// The subject is the value, tag or topic that the user has looked up. Units are the parts of an object, such as
/// its attributes, and measure the cost of reading it.
fn scan_objects<'c>(
    context: &GatewayContext,
    reader: &Reader<'_>,
    catalogue: &'c ReferenceCatalogue,
    subject: &ProfileSubject,
) -> Result<ProfileScan<'c>, StoreError> {
    // One matcher finds the subject in any form. The other ignores free text.
    let terms = subject.to_search_terms(catalogue);
    let topic_terms = [Vec::from_iter(terms.iter().filter(|term| !matches!(term, SearchTerm::Words(_))).cloned())];
    let topic_matcher = TermMatcher::new(&topic_terms);

    let timeline = build_scan_query(subject, terms);
    let matcher = TermMatcher::new(&timeline.query.terms);

    let mut scan = ProfileScan::new(catalogue, subject);
    reader.visit_timeline(&timeline, OBJECTS_MAX, |listed, object| {
        let Some(object) = object else { return Ok(ControlFlow::Continue(())) };

        // Reference works such as ATT&CK, and texts copied from them, describe a subject without reporting it.
        if reader.detect_and_remember_catalogue(&object)
            || is_only_in_copied_text(context, subject, &topic_matcher, &object)
        {
            return Ok(ControlFlow::Continue(()));
        }

        // A report beyond the limits shows that the profile is partial.
        if scan.is_full() {
            scan.more = true;
            return Ok(ControlFlow::Break(()));
        }

        scan.add_report(context, reader, subject, &matcher, listed, &object)?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(scan)
}

/// Builds the query for the objects that match any of `terms`.
fn build_scan_query(subject: &ProfileSubject, terms: Vec<SearchTerm>) -> TimelineQuery {
    // A value in a bulk list has nothing to do with the other entries, so such a list is not read whole.
    let whole_units_max = if matches!(subject, ProfileSubject::Value { .. }) { BULK_LIST_UNITS } else { u64::MAX };
    TimelineQuery { whole_units_max: Some(whole_units_max), ..build_timeline(terms) }
}

/// Whether the subject is a name that `object` has only in a description that was copied from a catalogue.
fn is_only_in_copied_text(
    context: &GatewayContext,
    subject: &ProfileSubject,
    topic_matcher: &TermMatcher<'_>,
    object: &AuthorisedView,
) -> bool {
    let ProfileSubject::Name(_, phrase) = subject else { return false };
    let schema = find_schema(context, object);
    !object.view().units().iter().any(|unit| {
        has_phrase_outside_copied_description(schema, &unit, phrase)
            || !topic_matcher.match_unit(schema, &unit).is_empty()
    })
}

/// Decides a profile's verdict, and extends the `summary` of its reports to an explanation.
///
/// The verdict is the short answer for an analyst who has looked up a value, tag or topic. The first ground that
/// applies wins: known to be harmless, scored as an indicator, listed as exploited, or merely reported.
fn decide_verdict(
    subject: &ProfileSubject,
    benign_reason: Option<String>,
    assessment: Option<ValueAssessment>,
    exploited_lists: &[String],
    coverage: ProfileCoverage,
    summary: String,
) -> (ProfileVerdict, String) {
    // Being benign overrides whatever the reports say.
    if let Some(reason) = benign_reason {
        return (ProfileVerdict::Benign, format!("It is {reason}, so it is never used for detection. {summary}"));
    }

    // Only a value that some object marks for detection has an assessment.
    if let Some(assessment) = assessment {
        let reason = match assessment.exclusion_reason(0) {
            None if assessment.is_stale() => "Nobody has reported or seen it lately, so it may have changed hands",
            None => "It is marked for detection",
            Some(exclusion) => &format!("It is not used for detection: {exclusion}"),
        };
        return (ProfileVerdict::from_assessment(&assessment), format!("{summary} {reason}."));
    }

    if !exploited_lists.is_empty() {
        // A vulnerability on a list such as CISA's KEV.
        (ProfileVerdict::Exploited, summary)
    } else if coverage.objects == 0 {
        // No object that the analyst may see contains it.
        (ProfileVerdict::Unknown, summary)
    } else if matches!(subject, ProfileSubject::Value { .. }) {
        // Reports contain the value, but only as context.
        (ProfileVerdict::Reported, format!("{summary} The value itself is not marked for detection."))
    } else {
        // A tag or topic needs no remark about detection.
        (ProfileVerdict::Reported, summary)
    }
}

/// Returns the display name of what the user looked up (the subject). For an actor, malware, campaign or technique,
/// also returns its details as an entity of catalogues such as ATT&CK. Two arguments are changed: the spellings
/// that the reports use move from `scan` into the entity, and the subject is removed from `seen_with`, the topics
/// that occur beside it, if it is listed there.
fn resolve_name_and_entity_profile(
    context: &GatewayContext,
    reader: &Reader<'_>,
    catalogue: &ReferenceCatalogue,
    subject: &ProfileSubject,
    scan: &mut ProfileScan<'_>,
    seen_with: &mut Vec<Mention>,
) -> Result<(String, Option<EntityProfile>), StoreError> {
    // Find the topic that the subject stands for, or else one of the same name among those seen with it.
    let topic = subject.resolve_topic(catalogue).or_else(|| remove_topic_matching_subject_name(subject, seen_with));

    // A catalogue's name goes before the spelling in the newest report, and that before the user's.
    let name = match topic.as_ref().and_then(|topic| catalogue.find_entity(topic)) {
        Some(entity) => entity.topic.name.clone(),
        None => scan.seen_with.spelling.as_deref().unwrap_or(subject.name()).to_owned(),
    };

    // Only some kinds of topic have a profile as an entity.
    let kind = match topic {
        Some(topic) if topic.kind == TopicKind::Technique || NAMED_KINDS.contains(&topic.kind) => topic.kind,
        _ => return Ok((name, None)),
    };
    let Some(named_topic) = Topic::new(kind, &name) else { return Ok((name, None)) };
    let mut entity = EntityProfile::new(catalogue, &named_topic, seen_with);
    entity.spellings = std::mem::take(&mut scan.spellings);

    // Add the objects that only mention the name in their text. Skip this if the scan stopped early, because the
    // reports that it left out would pass for mere mentions.
    if matches!(subject, ProfileSubject::Topic(_)) && kind != TopicKind::Technique && !scan.more {
        entity.mentioned_in = find_mentions(context, reader, &named_topic, &scan.covered)?;
    }
    Ok((name, Some(entity)))
}

/// Takes out the topic that reports know under the subject's name, although no catalogue does.
fn remove_topic_matching_subject_name(subject: &ProfileSubject, seen_with: &mut Vec<Mention>) -> Option<Topic> {
    let ProfileSubject::Name(name, _) = subject else { return None };
    let (position, topic) = seen_with.iter().enumerate().find_map(|(position, mention)| {
        let kind = TopicKind::named(&mention.kind).filter(|kind| NAMED_KINDS.contains(kind))?;
        let topic = Topic::new(kind, name)?;
        if Topic::new(kind, &mention.name)? == topic { Some((position, topic)) } else { None }
    })?;
    seen_with.remove(position);
    Some(topic)
}

/// Returns the lists that name the subject as exploited, and the opening sentences of the explanation.
fn describe_exploitation(
    context: &GatewayContext,
    subject: &ProfileSubject,
) -> Result<(Vec<String>, String), StoreError> {
    let Some(cve) = subject.cve().and_then(CveId::read) else { return Ok((Vec::new(), String::new())) };
    let catalogue = ExploitedListStore::new(context).load_catalogue()?;
    let Some(known) = catalogue.lookup(&cve).vulnerability() else {
        let doubt = catalogue.coverage_warning(context.hub.now());
        return Ok((Vec::new(), doubt.unwrap_or_else(|| "It is not listed as exploited.".to_owned()) + " "));
    };
    let sources = Vec::from_iter(known.sources.iter().map(|source| source.label().to_owned()));
    let ransomware = if known.known_ransomware_use { " Ransomware uses it." } else { "" };
    let sentences = format!("Listed by {} since {}.{ransomware} ", sources.join(" and "), known.added);
    Ok((sources, sentences))
}
