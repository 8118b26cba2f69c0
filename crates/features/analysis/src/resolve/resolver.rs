//! Combines and scores what is known about a value and about everything above it, or about the entities that a name can
//! mean, and says whether the block lists have the value.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader, SearchTerm, VisibleObject};
use cresset_hub::benign::parse_value;
use cresset_hub::detection::{
    CheckedReport, ExclusionReason, GrowthCheck, IndicatorAssessor, Use, ValueAssessment, assess_reports, verdict,
};
use cresset_hub::sightings::FalsePositives;
use cresset_interop::benign::{BenignCategory, Guard};
use cresset_interop::blocklist::{self, BlockListSyntax, BlockListValue};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::candidates::{Candidate, Candidates};
use super::holders::{Finding, HeldReport, Holder, HolderSearch};
use super::{Blocking, IndirectMatch, MatchKind, ProfileVerdict, build_timeline};
use crate::error::AnalysisError;
use crate::exploited::ExploitedListStore;
use crate::reference::ReferenceStore;
use crate::row::find_schema;

/// What is known about one value.
#[derive(Default)]
pub(crate) struct Resolution {
    /// What the value was read as, such as `IPv4 address`.
    pub(crate) kind: &'static str,
    pub(crate) verdict: ProfileVerdict,
    pub(crate) matched: Option<IndirectMatch>,
    /// Whether any object has the value itself.
    pub(crate) has_own_objects: bool,
    /// The objects of the value itself and of everything above it, the closest first.
    pub(crate) known: Vec<Rc<Finding>>,
    /// The objects that the verdict rests on.
    pub(crate) finding: Option<Rc<Finding>>,
    pub(crate) blocking: Option<Blocking>,
}

impl Resolution {
    /// The assessment, unless the value is benign or nobody marks it for detection.
    pub(crate) fn assessment(&self) -> Option<ValueAssessment> {
        if self.verdict == ProfileVerdict::Benign { None } else { self.finding.as_ref()?.assessment }
    }

    /// Each object that has the value or covers it, beginning with those that the verdict rests on.
    pub(crate) fn list_holders(&self) -> impl Iterator<Item = &Holder> {
        let mut seen = HashSet::new();
        let holders = self.finding.iter().chain(&self.known).flat_map(|finding| &finding.holders);
        holders.filter(move |holder| seen.insert(holder.object.visible.handle.object.uuid))
    }

    /// The objects and attributes on which to record a sighting: each report that can take one, so that its hub learns of it.
    pub(crate) fn list_sighting_targets(&self) -> Vec<(ObjectUuid, ObjectUuid)> {
        let target = |holder: &Holder| Some((holder.object.visible.handle.object.uuid, holder.attribute?));
        self.list_holders().filter_map(target).collect()
    }
}

/// Resolves each value, and counts up to `limit` objects for it. Blocks.
pub(crate) fn resolve_values(
    context: &GatewayContext,
    reader: &Reader<'_>,
    values: &[String],
    limit: usize,
) -> Result<Vec<Resolution>, AnalysisError> {
    resolve_with_min_score(context, reader, values, limit, None)
}

/// Says for each value whether the lists that `reader` fetches with this `min_score` block it. Blocks.
pub fn decide_blocking(
    context: &GatewayContext,
    reader: &Reader<'_>,
    values: &[String],
    min_score: Option<u8>,
) -> Result<Vec<Option<Blocking>>, AnalysisError> {
    let resolutions = resolve_with_min_score(context, reader, values, 1, min_score)?;
    Ok(resolutions.into_iter().map(|resolution| resolution.blocking).collect())
}

fn resolve_with_min_score(
    context: &GatewayContext,
    reader: &Reader<'_>,
    values: &[String],
    limit: usize,
    min_score: Option<u8>,
) -> Result<Vec<Resolution>, AnalysisError> {
    let reader = reader.for_unmarked_output();
    let guard = context.publisher.benign().get_or_rebuild_guard();
    let catalogue = ReferenceStore::new(context).load_catalogue()?;

    let mut candidates = Candidates::default();
    let sought = Vec::from_iter(values.iter().map(|value| candidates.add_value(value, &guard, &catalogue)));
    let search = HolderSearch { context, reader: &reader, guard: &guard };
    let findings = collect_findings(&search, &candidates.all, limit)?;

    let known_terms = findings.values().flat_map(|finding| finding.candidate.terms.clone()).collect();
    let mut check = BlockingCheck::new(&search, known_terms, min_score)?;

    let mut resolutions = Vec::with_capacity(values.len());
    for value in &sought {
        // A name counts only if nothing else is known.
        let mut known = Vec::from_iter(value.steps.iter().filter_map(|position| findings.get(position).cloned()));
        if known.len() > 1 {
            known.retain(|finding| finding.candidate.by != MatchKind::Name);
        }

        let deciding = select_deciding(&known);
        let blocking = decide_over_findings(&deciding, &mut check)?;
        let mut resolution = Resolution { kind: value.kind, blocking, ..combine_findings(known, &deciding) };
        if let Some(itself) = value.steps.first().and_then(|position| candidates.all.get(*position)) {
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
    candidates: &[Candidate],
    limit: usize,
) -> Result<HashMap<usize, Rc<Finding>>, AnalysisError> {
    let mut findings = HashMap::new();
    for (position, counted) in search.find(candidates, limit)? {
        let Some(candidate) = candidates.get(position).cloned() else { continue };
        let mut holders = counted.results.clone();
        if counted.more {
            holders.extend(search.find_newest(&candidate)?);
        }
        holders.sort_by_key(|holder| Reverse(holder.object.visible.handle.timeline_position()));
        holders.dedup_by_key(|holder| holder.object.visible.handle.object.uuid);

        let assessment = assess_holders(search.context, search.reader, &holders, counted.more)?;
        findings
            .insert(position, Rc::new(Finding { candidate, counted, holders, assessment, blocking: OnceCell::new() }));
    }
    Ok(findings)
}

/// The findings that can give the verdict, the best first.
fn select_deciding(known: &[Rc<Finding>]) -> Vec<Rc<Finding>> {
    // Block lists and scores ignore ports, and a host's reports include those with any port.
    let has_host = known.iter().any(|finding| finding.candidate.by == MatchKind::Host);
    let mut deciding = known.to_vec();
    deciding.retain(|finding| !(has_host && matches!(finding.candidate.value, Observable::Service(..))));

    // An old report of one name must not hide a current one of its domain, unless the name is a false positive.
    deciding.sort_by_key(|finding| match derive_verdict(finding) {
        ProfileVerdict::Active | ProfileVerdict::FalsePositive => 0,
        ProfileVerdict::Stale | ProfileVerdict::Expired => 1,
        _ => 2,
    });
    deciding
}

fn derive_verdict(finding: &Finding) -> ProfileVerdict {
    finding.assessment.as_ref().map_or(ProfileVerdict::Reported, ProfileVerdict::from_assessment)
}

/// A value is blocked if any finding blocks it. Otherwise the first gives the reason.
fn decide_over_findings(
    findings: &[Rc<Finding>],
    check: &mut BlockingCheck<'_>,
) -> Result<Option<Blocking>, StoreError> {
    let mut first = None;
    for finding in findings.iter().filter(|finding| finding.candidate.can_be_blocked()) {
        let decided = finding.blocking.get().cloned().map_or_else(|| check.decide(finding), Ok)?;
        if finding.blocking.get_or_init(|| decided.clone()).blocked {
            return Ok(Some(decided));
        }
        first.get_or_insert(decided);
    }
    Ok(first)
}

fn combine_findings(known: Vec<Rc<Finding>>, deciding: &[Rc<Finding>]) -> Resolution {
    let Some((closest, best)) = known.first().zip(deciding.first()) else { return Resolution::default() };
    let has_own_objects = closest.candidate.by == MatchKind::Value;
    let is_reported_port =
        has_own_objects && closest.assessment.is_some() && matches!(closest.candidate.value, Observable::Service(..));
    let by = best.candidate.by;
    let is_itself = by == MatchKind::Value || (is_reported_port && by == MatchKind::Host);

    // The candidate for a URL is the URL itself, so only a report says how it is known.
    let report = best.holders.iter().flat_map(|holder| &holder.reports).next();
    let value = match report.and_then(|held| held.indicator.observables.first()) {
        Some(url) if by == MatchKind::Url => url.to_string(),
        _ => best.candidate.text.clone(),
    };

    Resolution {
        verdict: derive_verdict(best),
        matched: (!is_itself).then_some(IndirectMatch { by, value }),
        has_own_objects,
        known,
        finding: Some(best.clone()),
        ..Resolution::default()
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
        if !resolution.blocking.as_ref().is_some_and(|blocking| blocking.blocked) {
            resolution.blocking = is_reported.then(|| Blocking::excluded(ExclusionReason::Benign.to_string()));
        }
    }
    if let Some(blocking) = &mut resolution.blocking {
        blocking.entry.take_if(|entry| *entry == itself.value.to_string());
    }

    if let Observable::Vulnerability(cve) = &itself.value
        && ExploitedListStore::new(context).load_catalogue()?.lookup(cve).vulnerability().is_some()
    {
        resolution.verdict = ProfileVerdict::Exploited;
    }
    Ok(())
}

/// Scores how current and well confirmed a value is. Returns `None` if no object marks it for detection. `is_partial` means
/// that objects were left unread; reports that call the value a false positive still count then.
fn assess_holders(
    context: &GatewayContext,
    reader: &Reader<'_>,
    holders: &[Holder],
    is_partial: bool,
) -> Result<Option<ValueAssessment>, StoreError> {
    let holders = Vec::from_iter(holders.iter().filter(|holder| holder.is_for_detection()));
    let Some(Holder { object, reports, .. }) = holders.first() else { return Ok(None) };
    let Some(HeldReport { indicator, .. }) = reports.first() else { return Ok(None) };

    // The holders may miss a false-positive report. If one is known, or objects were left unread, ask the hub's general
    // assessor, and use its answer only if it finds the value disputed.
    let is_reported =
        !context.sightings.load_false_positives()?.find_sightings_excluding_indicator(reader, indicator).is_empty();
    if is_partial || is_reported {
        let assessor = IndicatorAssessor::new(reader, &context.sightings)?;
        let decision = assessor.assess_indicators(Some(&object.visible.handle), std::slice::from_ref(indicator))?.pop();
        // With a minimum score of 0, a low score is never the reason for exclusion.
        if let Some(decision) = decision
            && let Some(ExclusionReason::ReportedFalsePositive(_) | ExclusionReason::ReportedExpired(_)) =
                decision.assessment.exclusion_reason(0)
        {
            return Ok(Some(decision.assessment));
        }
    }

    // Objects that come from the same source count as one reporter. A single one need not be read for that.
    let objects = Vec::from_iter(holders.iter().map(|holder| holder.object.visible.clone()));
    let groups = if objects.len() > 1 { Some(reader.group_by_source(&objects)?) } else { None };
    let reports = holders.iter().enumerate().flat_map(|(position, holder)| {
        let reporter = groups.as_ref().and_then(|groups| groups.reporter(position));
        holder.reports.iter().map(move |held| (reporter, held.report.with_sightings(held.sighted)))
    });
    Ok(Some(assess_reports(reports, context.hub.now().0)))
}

/// The topic kinds for which a name is tried as a topic name.
const NAMED: [TopicKind; 4] = [TopicKind::Campaign, TopicKind::Actor, TopicKind::Malware, TopicKind::Technique];

/// Whether some visible object has one of the terms.
fn has_matching_object(reader: &Reader<'_>, terms: Vec<SearchTerm>) -> Result<bool, StoreError> {
    let mut is_found = false;
    reader.visit_timeline(&build_timeline(terms), 1, |_, _| {
        is_found = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(is_found)
}

/// Finds the topics with this name in the catalogues or, if they have none, in the visible objects.
pub(crate) fn find_named_topics(
    context: &GatewayContext,
    reader: &Reader<'_>,
    name: &str,
) -> Result<Vec<Topic>, StoreError> {
    let catalogue = ReferenceStore::new(context).load_catalogue()?;
    let mut topics =
        Vec::from_iter(catalogue.find_entities_by_name(name).into_iter().map(|entity| entity.topic.clone()));
    if !topics.is_empty() {
        return Ok(topics);
    }

    for topic in NAMED.into_iter().filter_map(|kind| Topic::new(kind, name)) {
        // A search for an actor also tries titles, and so would call any word of a title an actor.
        if has_matching_object(reader, catalogue.build_explicit_topic_terms(&topic))? {
            topics.push(catalogue.canonical_topic(&topic));
        }
    }
    Ok(topics)
}

const ONLY_ITSELF: &str = "its parent is listed as a host name, which does not block the names below it";
const ONLY_URL: &str = "only its URL is listed, which does not block the host";

/// The indicators of an object that a list may have.
enum ServedIndicators {
    All,
    Only(HashSet<ObjectUuid>),
}

/// The reports of one entry of the lists.
#[derive(Default)]
struct EntryReports {
    objects: Vec<VisibleObject>,
    /// One for each of `objects`.
    reports: Vec<CheckedReport>,
    /// Whether one of them is valid, has no obstacle and blocks as much as is asked.
    has_reach: bool,
}

/// Decides only on indicators that the person who asks can see, so its answers reveal no others.
struct BlockingCheck<'a> {
    search: &'a HolderSearch<'a>,
    lists: Reader<'a>,
    min_score: Option<u8>,
    now: u64,
    false_positives: FalsePositives,
    /// Loaded when a report first gets that far.
    growth: Option<GrowthCheck>,
    /// The terms of all values that will be asked about, so that each object is opened once.
    terms: Vec<SearchTerm>,
    /// By object, and whether PAP is ignored.
    served: HashMap<(ObjectUuid, bool), ServedIndicators>,
    _request: Arc<()>,
}

impl<'a> BlockingCheck<'a> {
    fn new(search: &'a HolderSearch<'a>, terms: Vec<SearchTerm>, min_score: Option<u8>) -> Result<Self, StoreError> {
        // Staff do not fetch lists themselves, so they mean those of their organisation's systems.
        let HolderSearch { context, reader, .. } = search;
        let is_staff = reader.principal().client.kind.is_own() && reader.surface() != ExportSurface::BlockList;
        let principal =
            if is_staff { internal_principal("block lists", Client::ORGANISATION) } else { reader.principal().clone() };

        let output = OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None);
        let request = Arc::new(());
        Ok(Self {
            search,
            lists: context.access.reader(principal, output, Arc::downgrade(&request)).for_internal_use(),
            min_score,
            now: context.hub.now().0,
            false_positives: context.sightings.load_false_positives()?,
            growth: None,
            terms,
            served: HashMap::new(),
            _request: request,
        })
    }

    /// Decides from all reports of a candidate, and of the networks and wildcards that cover it.
    fn decide(&mut self, finding: &Finding) -> Result<Blocking, StoreError> {
        let candidate = &finding.candidate;
        let is_valid = finding.assessment.is_some_and(|assessment| assessment.exclusion_reason(0).is_none());
        let blocking = self.decide_from_holders(&finding.holders, candidate, is_valid)?;

        // The reports beyond the finding's limit are read only if they can change the answer.
        let is_settled = (blocking.blocked && is_valid) || self.search.guard.check(&candidate.value).is_some();
        if is_settled || !finding.counted.more {
            return Ok(blocking);
        }
        let further = self.search.find_further_blockable(finding)?;
        self.decide_from_holders(&[finding.holders.as_slice(), &further].concat(), candidate, false)
    }

    /// `is_valid` says that the unread reports do not dispute the value.
    fn decide_from_holders(
        &mut self,
        holders: &[Holder],
        candidate: &Candidate,
        is_valid: bool,
    ) -> Result<Blocking, StoreError> {
        let reports = holders.iter().flat_map(|holder| holder.reports.iter().map(move |held| (holder, held)));
        let is_undisputed = is_valid && !reports.clone().any(|(_, held)| held.sighted.is_dispute());

        let mut entries = BTreeMap::<String, EntryReports>::new();
        for (holder, held) in reports {
            let Some(value) = blocklist::values(&held.indicator).into_iter().next() else { continue };
            let object = &holder.object.visible;
            let checked = self.check_report(&object.handle, held, &value)?;
            let has_reach = checked.counts_for(Use::Block)
                && checked.report.is_valid_at(self.now)
                && candidate.is_blocked_by(&value);

            // Without a dispute, further reports can only raise the score.
            if has_reach && is_undisputed && self.find_exclusion(&[checked]).is_none() {
                return Ok(Blocking::by_entry(value.text));
            }

            let entry = entries.entry(value.text).or_default();
            entry.objects.push(object.clone());
            entry.reports.push(checked);
            entry.has_reach |= has_reach;
        }

        let mut first_reason = None;
        for (text, mut entry) in entries {
            self.count_sources(&mut entry)?;
            let reason = match self.find_exclusion(&entry.reports) {
                None if entry.has_reach => return Ok(Blocking::by_entry(text)),
                None if candidate.by == MatchKind::Parent => ONLY_ITSELF.to_owned(),
                None => ONLY_URL.to_owned(),
                Some(exclusion) => exclusion.to_string(),
            };
            first_reason.get_or_insert(reason);
        }

        let is_marked = holders.iter().any(Holder::is_for_detection);
        let without_entry = if is_marked { ExclusionReason::Unlistable } else { ExclusionReason::NotForDetection };
        Ok(Blocking::excluded(first_reason.unwrap_or_else(|| without_entry.to_string())))
    }

    fn find_exclusion(&self, reports: &[CheckedReport]) -> Option<ExclusionReason> {
        verdict(reports.iter().copied(), Use::Block, self.min_score, self.now).exclusion
    }

    /// Sets who made each report. That may open objects, and matters only if several reports count.
    fn count_sources(&self, entry: &mut EntryReports) -> Result<(), StoreError> {
        if entry.reports.iter().filter(|checked| checked.counts_for(Use::Block)).count() > 1 {
            let groups = self.search.reader.group_by_source(&entry.objects)?;
            for (position, checked) in entry.reports.iter_mut().enumerate() {
                checked.reporter = groups.reporter(position);
            }
        }
        Ok(())
    }

    fn check_report(
        &mut self,
        handle: &ObjectHandle,
        held: &HeldReport,
        value: &BlockListValue,
    ) -> Result<CheckedReport, StoreError> {
        let sighted = self.false_positives.merge_into_sighting_times(held.sighted, &self.lists, &value.text);
        let obstacle = self.find_obstacle(handle, &held.indicator, value)?;
        Ok(CheckedReport { reporter: None, report: held.report.with_sightings(sighted), obstacle })
    }

    fn find_obstacle(
        &mut self,
        handle: &ObjectHandle,
        indicator: &Indicator,
        value: &BlockListValue,
    ) -> Result<Option<ExclusionReason>, StoreError> {
        let BlockListValue { text, form, .. } = value;
        let guard = self.search.guard;
        if form.variant(BlockListSyntax::Text).or(form.variant(BlockListSyntax::Rpz)).is_none() {
            return Ok(Some(ExclusionReason::Unlistable));
        }
        if form.is_benign(text, guard) && !guard.is_trusted_network(&handle.object.uuid, text) {
            return Ok(Some(ExclusionReason::Benign));
        }
        if !self.is_served(handle, indicator, false)? {
            let is_only_pap = self.is_served(handle, indicator, true)?;
            return Ok(Some(ExclusionReason::from_withheld(indicator, is_only_pap)));
        }

        if self.growth.is_none() {
            self.growth = Some(GrowthCheck::load(&self.lists, Use::Block)?);
        }
        Ok(self.growth.as_ref().and_then(|growth| growth.find_obstacle(&handle.object.uuid, text)))
    }

    fn is_served(
        &mut self,
        handle: &ObjectHandle,
        indicator: &Indicator,
        ignores_pap: bool,
    ) -> Result<bool, StoreError> {
        let key = (handle.object.uuid, ignores_pap);
        if !self.served.contains_key(&key) {
            let reader = if ignores_pap { self.lists.ignoring_pap() } else { self.lists.clone() };
            let served = self.load_served(&reader, handle)?;
            self.served.insert(key, served);
        }

        Ok(match self.served.get(&key) {
            Some(ServedIndicators::All) => true,
            Some(ServedIndicators::Only(served)) => served.contains(&indicator.uuid),
            None => false,
        })
    }

    fn load_served(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<ServedIndicators, StoreError> {
        if reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.shows_all_unchanged()) {
            return Ok(ServedIndicators::All);
        }

        let Some(object) = reader.open_matching(handle, &self.terms)? else {
            return Ok(ServedIndicators::Only(HashSet::new()));
        };
        let schema = find_schema(self.search.context, &object);
        Ok(ServedIndicators::Only(indicators(schema, object.view()).map(|indicator| indicator.uuid).collect()))
    }
}
