//! Chooses the closest candidate under which a value is known, and decides its verdict.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::rc::Rc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, SearchTerm, ValueMatches};
use cresset_hub::benign::parse_value;
use cresset_hub::detection::{ExclusionReason, ValueAssessment};
use cresset_interop::benign::{BenignCategory, Guard, is_checked};
use cresset_interop::observable::Observable;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::assessment::assess_holders;
use super::blocking::BlockingCheck;
use super::candidates::{Candidate, Candidates, SoughtValue};
use super::holders::{Holder, HolderSearch};
use super::response::{Blocking, IndirectMatch, MatchKind, ProfileVerdict};
use crate::error::AnalysisError;
use crate::exploited::ExploitedListStore;
use crate::reference::ReferenceStore;

/// What is known about one value.
#[derive(Default)]
pub(crate) struct Resolution {
    /// What the value was read as, such as `IPv4 address`.
    pub(crate) kind: &'static str,
    pub(crate) verdict: ProfileVerdict,
    pub(crate) matched: Option<IndirectMatch>,
    /// Whether any object has the value itself.
    pub(crate) has_own_objects: bool,
    /// The objects of the value itself, or else those of `matched`.
    pub(crate) counted: Option<Rc<Finding>>,
    /// The objects that the verdict rests on.
    pub(crate) finding: Option<Rc<Finding>>,
    pub(crate) blocking: Option<Blocking>,
}

/// What is known about one candidate.
pub(crate) struct Finding {
    /// Up to the limit, in the order of their UUIDs.
    pub(crate) counted: ValueMatches<Holder>,
    /// Those and the newest ones, the last to arrive first.
    pub(crate) holders: Vec<Holder>,
    pub(crate) terms: Vec<SearchTerm>,
    pub(crate) assessment: Option<ValueAssessment>,
    /// `None` for a kind of value that block lists do not have.
    blocking: Option<Blocking>,
}

impl Resolution {
    /// The assessment, unless the value is benign or nobody marks it for detection.
    pub(crate) fn assessment(&self) -> Option<ValueAssessment> {
        if self.verdict == ProfileVerdict::Benign { None } else { self.finding.as_ref()?.assessment }
    }

    /// The object and the attribute on which to record a sighting: its newest report that can take one.
    pub(crate) fn find_sighting_target(&self) -> Option<(ObjectUuid, ObjectUuid)> {
        let target = |holder: &Holder| Some((holder.object.visible.handle.object.uuid, holder.attribute?));
        self.finding.as_ref()?.holders.iter().find_map(target)
    }
}

/// Resolves each value, and counts up to `limit` objects for it. Blocks.
pub(crate) fn resolve_values(
    context: &GatewayContext,
    reader: &Reader<'_>,
    values: &[String],
    limit: usize,
) -> Result<Vec<Resolution>, AnalysisError> {
    let reader = reader.for_unmarked_output();
    let guard = context.publisher.benign().get_or_rebuild_guard();
    let catalogue = ReferenceStore::new(context).load_catalogue()?;

    let mut candidates = Candidates::default();
    let sought = Vec::from_iter(values.iter().map(|value| candidates.add_value(value, &guard, &catalogue)));
    let findings = collect_findings(&HolderSearch { context, reader: &reader, guard: &guard }, &candidates, limit)?;

    let mut resolutions = Vec::with_capacity(values.len());
    for value in &sought {
        let mut resolution = choose_finding(value, &candidates, &findings);
        if let Some(itself) = value.steps.first().and_then(|(_, position)| candidates.all.get(*position)) {
            apply_lists_of_values(context, &reader, &guard, itself, &mut resolution)?;
        }
        resolutions.push(resolution);
    }
    Ok(resolutions)
}

/// Says why `value` is benign. Only the hub's own staff learn that it is a constituent's asset, or constituents could
/// discover each other. They learn only that a value is benign, and only if a visible object has it.
pub(crate) fn explain_benign(guard: &Guard, reader: &Reader<'_>, value: &str, is_reported: bool) -> Option<String> {
    let reason = guard.check(&parse_value(value).ok()?)?;
    if reason.category != BenignCategory::Own || reader.principal().client.kind.is_own() {
        return Some(reason.to_string());
    }
    is_reported.then(|| ExclusionReason::Benign.to_string())
}

/// Finds and assesses the candidates that are known, by their positions.
fn collect_findings(
    search: &HolderSearch<'_>,
    candidates: &Candidates,
    limit: usize,
) -> Result<HashMap<usize, Rc<Finding>>, AnalysisError> {
    let found = search.find(candidates, limit)?;
    let known_terms = found.keys().filter_map(|position| candidates.terms.get(*position)).flatten().cloned();
    let mut blocking = BlockingCheck::new(search.context, search.reader.principal(), known_terms.collect());

    let mut findings = HashMap::new();
    for (position, counted) in found {
        let Some((candidate, terms)) = candidates.all.get(position).zip(candidates.terms.get(position)) else {
            continue;
        };
        let mut holders = counted.results.clone();
        if counted.more {
            holders.extend(search.find_newest(candidate, terms)?);
        }
        holders.sort_by_key(|holder| Reverse(holder.object.visible.handle.timeline_position()));
        holders.dedup_by_key(|holder| holder.object.visible.handle.object.uuid);

        let assessment = assess_holders(search.context, search.reader, &holders, counted.more)?;
        let blocking =
            if is_checked(&candidate.value) { Some(blocking.decide(&holders, assessment.as_ref())?) } else { None };
        findings.insert(position, Rc::new(Finding { counted, holders, terms: terms.clone(), assessment, blocking }));
    }
    Ok(findings)
}

/// Takes the closest candidate that somebody marks for detection, or else the closest that is known at all.
fn choose_finding(value: &SoughtValue, candidates: &Candidates, findings: &HashMap<usize, Rc<Finding>>) -> Resolution {
    let known = value.steps.iter().filter_map(|(by, position)| Some((*by, *position, findings.get(position)?)));
    let Some(closest) = known.clone().next() else { return Resolution { kind: value.kind, ..Resolution::default() } };

    // An old report of one name must not hide a current one of its domain, unless the name is a false positive.
    let verdict = |finding: &Finding| {
        finding.assessment.as_ref().map_or(ProfileVerdict::Reported, ProfileVerdict::from_assessment)
    };
    let with_verdict =
        |wanted: &[ProfileVerdict]| known.clone().find(|(_, _, finding)| wanted.contains(&verdict(finding)));
    let (by, position, finding) = with_verdict(&[ProfileVerdict::Active, ProfileVerdict::FalsePositive])
        .or_else(|| with_verdict(&[ProfileVerdict::Stale, ProfileVerdict::Expired]))
        .unwrap_or(closest);

    let has_own_objects = closest.0 == MatchKind::Value;
    let matched = candidates.all.get(position).map(|candidate| IndirectMatch { by, value: candidate.text.clone() });
    Resolution {
        kind: value.kind,
        verdict: verdict(finding),
        matched: if by == MatchKind::Value { None } else { matched },
        has_own_objects,
        counted: Some(Rc::clone(if has_own_objects { closest.2 } else { finding })),
        finding: Some(finding.clone()),
        blocking: finding.blocking.clone(),
    }
}

/// The lists of benign values and of exploited vulnerabilities override what reports say.
fn apply_lists_of_values(
    context: &GatewayContext,
    reader: &Reader<'_>,
    guard: &Guard,
    itself: &Candidate,
    resolution: &mut Resolution,
) -> Result<(), StoreError> {
    let is_reported = resolution.finding.is_some();
    if explain_benign(guard, reader, &itself.text, is_reported).is_some() {
        resolution.verdict = ProfileVerdict::Benign;
        resolution.blocking =
            is_reported.then(|| Blocking { blocked: false, reason: Some(ExclusionReason::Benign.to_string()) });
    }

    if let Observable::Vulnerability(cve) = &itself.value
        && ExploitedListStore::new(context).load_catalogue()?.lookup(cve).vulnerability().is_some()
    {
        resolution.verdict = ProfileVerdict::Exploited;
    }
    Ok(())
}
