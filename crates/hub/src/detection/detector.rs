//! Gives each indicator its verdict for one reader, considering all visible objects with the same values.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use cresset_interop::benign::Guard;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Pap;
use cresset_provenance::StoreError;

use super::assessment::{ExclusionReason, IndicatorReport};
use super::verdict::{CheckedReport, DetectionDecision, GrowthCheck, StatedAmber, Use, Verdict, verdict};
use crate::access::{AuthorisedView, Memo, ObjectHandle, ObjectSource, Query, Reader, SearchTerm, SourceGrouper};
use crate::sightings::{FalsePositives, LatestSightingTimes, SightingService, canonical_values};

/// Indicators whose values are looked up in the index together.
const LOOKUP_BATCH: usize = 1_024;
/// Limits of an assessor's two caches. A cache that exceeds its limit is cleared.
const CACHED_VALUES_MAX: usize = 200_000;
const CACHED_REPORTS_MAX: usize = 1_000_000;

/// Assesses indicators for one reader at one time. It caches what it reads, so create one for each request or pass.
pub struct IndicatorAssessor<'a> {
    reader: Reader<'a>,
    sightings: &'a SightingService,
    guard: Arc<Guard>,
    growth: GrowthCheck,
    now: u64,
    usage: Use,
    min_score: Option<u8>,
    has_scores: bool,
    false_positives: FalsePositives,
    /// The values of current attributes with a false-positive or expiry sighting that applies to the reader.
    disputed: BTreeSet<Box<str>>,
    disputes: OnceCell<DisputedObjects>,
    /// `None` for a value that no visible object has for detection.
    assessed: RefCell<HashMap<Box<str>, Option<Verdict>>>,
    sources: RefCell<SourceCache>,
    grouper: RefCell<SourceGrouper>,
}

/// The objects that may hold a disputed value, with a digest of the state of those values.
#[derive(Default)]
struct DisputedObjects {
    objects: BTreeSet<ObjectUuid>,
    digests: BTreeMap<ObjectUuid, u64>,
}

impl DisputedObjects {
    /// Records a dispute about an object. Digests are summed, so that their order does not matter.
    fn add_dispute(&mut self, object: ObjectUuid, digest: u64) {
        let sum = self.digests.entry(object).or_default();
        *sum = sum.wrapping_add(digest);
        self.objects.insert(object);
    }
}

/// The detection indicators of an object, and its source.
struct ObjectReports {
    /// Sorted by value.
    by_value: Box<[ValueReport]>,
    source: ObjectSource,
}

/// One value of one detection indicator.
struct ValueReport {
    value: Box<str>,
    indicator: ObjectUuid,
    report: IndicatorReport,
    forbidding_pap: Option<Pap>,
}

impl Memo for ObjectReports {
    fn heap_bytes(&self) -> usize {
        let texts: usize = self.by_value.iter().map(|entry| entry.value.len()).sum();
        size_of_val(&*self.by_value) + texts + self.source.heap_bytes()
    }
}

struct ReportSource {
    reports: Arc<ObjectReports>,
    sighted: HashMap<ObjectUuid, LatestSightingTimes>,
}

#[derive(Default)]
struct SourceCache {
    sources: HashMap<ObjectUuid, Option<Rc<ReportSource>>>,
    reports: usize,
}

impl<'a> IndicatorAssessor<'a> {
    /// Creates an assessor for [`Use::Detect`].
    pub fn new(reader: &Reader<'a>, sightings: &'a SightingService) -> Result<Self, StoreError> {
        Self::for_use(reader, sightings, Use::Detect, None)
    }

    /// Creates an assessor that gives [`verdict()`] these arguments.
    pub fn for_use(
        reader: &Reader<'a>,
        sightings: &'a SightingService,
        usage: Use,
        min_score: Option<u8>,
    ) -> Result<Self, StoreError> {
        let mut assessor = Self {
            reader: reader.with_all_formats(),
            sightings,
            guard: sightings.publisher.benign().get_or_rebuild_guard(),
            growth: GrowthCheck::load(reader, usage)?,
            now: sightings.log.now().0,
            usage,
            min_score,
            has_scores: min_score.is_some_and(|score| score > 0),
            false_positives: sightings.load_false_positives()?,
            disputed: BTreeSet::new(),
            disputes: OnceCell::new(),
            assessed: RefCell::default(),
            sources: RefCell::default(),
            grouper: RefCell::new(reader.source_grouper()),
        };

        // A false positive or expiry applies to its value in every object, so collect the disputed values first.
        for object in sightings.refresh_and_list_disputed_objects()? {
            let Some(source) = assessor.load_source_cached(&object)? else { continue };
            for entry in &source.reports.by_value {
                if source.sighted.get(&entry.indicator).is_some_and(|times| times.is_dispute()) {
                    assessor.disputed.insert(entry.value.clone());
                }
            }
        }
        Ok(assessor)
    }

    /// Looks up every value in all visible objects, so that scores are complete.
    pub fn with_scores(self) -> Self {
        Self { has_scores: true, ..self }
    }

    /// What the growth limit held back when the assessor was made.
    pub fn growth(&self) -> &GrowthCheck {
        &self.growth
    }

    /// Each indicator of a view with its decision, in the order of [`indicators`].
    pub fn assess_view(&self, authorised: &AuthorisedView) -> Result<Vec<(Indicator, DetectionDecision)>, StoreError> {
        let view = authorised.view();
        let schema = self.sightings.catalog.formats.schema(&view.share().media_type);
        let indicators: Vec<Indicator> = indicators(schema, view).collect();
        let stated = StatedAmber::from_view(authorised);
        let decisions = self.assess_in_batches(Some(authorised.handle()), &indicators, &stated)?;
        Ok(indicators.into_iter().zip(decisions).collect())
    }

    /// The decisions on indicators that the reader sees in an object, or in a draft if there is no handle.
    pub fn assess_indicators(
        &self,
        handle: Option<&ObjectHandle>,
        indicators: &[Indicator],
    ) -> Result<Vec<DetectionDecision>, StoreError> {
        self.assess_in_batches(handle, indicators, &StatedAmber::Nowhere)
    }

    fn assess_in_batches(
        &self,
        handle: Option<&ObjectHandle>,
        indicators: &[Indicator],
        stated: &StatedAmber,
    ) -> Result<Vec<DetectionDecision>, StoreError> {
        let (sightings, stored) = match handle {
            Some(handle) => (self.load_sighting_times(handle)?, self.reader.load_report_time(handle)?),
            None => (HashMap::new(), UnixSeconds(self.now)),
        };

        let to_report = |indicator: &Indicator| {
            let sighted = sightings.get(&indicator.uuid).copied().unwrap_or_default();
            IndicatorReport::from_indicator(indicator, stored).with_sightings(sighted)
        };

        let mut decisions = Vec::with_capacity(indicators.len());
        for batch in indicators.chunks(LOOKUP_BATCH) {
            let values: Vec<Vec<Box<str>>> =
                batch.iter().map(|indicator| self.select_values_to_look_up(indicator, to_report(indicator))).collect();
            self.assess_and_cache_values(values.iter().flatten().map(|value| &**value))?;
            for (indicator, values) in batch.iter().zip(&values) {
                decisions.push(self.decide_indicator(handle, indicator, stated, to_report(indicator), values));
            }
        }
        Ok(decisions)
    }

    /// The objects that may hold a value with a binding false-positive or expiry sighting, hidden ones included. Never to be served.
    pub fn disputed_objects(&self) -> Result<&BTreeSet<ObjectUuid>, StoreError> {
        Ok(&self.load_disputes()?.objects)
    }

    /// The objects whose scores may depend on these indicators, hidden ones included. Never to be served.
    pub fn find_objects_sharing_values<'i>(
        &self,
        indicators: impl Iterator<Item = &'i Indicator>,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let values: BTreeSet<Box<str>> =
            indicators.filter(|indicator| indicator.to_detect).flat_map(canonical_values).collect();
        let values: Vec<&str> = values.iter().map(|value| &**value).collect();
        let mut objects = BTreeSet::new();
        for batch in values.chunks(LOOKUP_BATCH) {
            objects.extend(self.find_candidate_objects_per_value(batch)?.into_iter().flatten());
        }
        Ok(objects)
    }

    /// A number that changes when sightings, a rejection, the guard or the minimum score may change a decision on an object. It is the same after a restart.
    pub fn decision_inputs_digest(&self, handle: &ObjectHandle) -> Result<u64, StoreError> {
        let disputes = self.load_disputes()?.digests.get(&handle.object.uuid).copied().unwrap_or(0);
        let mut bytes: Vec<u8> =
            [disputes, self.guard.generation(), self.min_score.unwrap_or(0).into()].map(u64::to_be_bytes).concat();
        bytes.extend(self.growth.is_rejected(&handle.object.uuid).then_some(1));
        for (uuid, times) in BTreeMap::from_iter(self.sightings.summarise_for_reader(&self.reader, handle)?) {
            bytes.extend(uuid.0);
            bytes.extend([times.seen, times.false_positive, times.expired].into_iter().flat_map(u32::to_be_bytes));
        }
        Ok(digest(&bytes))
    }

    /// The sightings of an object's attributes. An object of which nothing is hidden is not opened for them.
    fn load_sighting_times(
        &self,
        handle: &ObjectHandle,
    ) -> Result<HashMap<ObjectUuid, LatestSightingTimes>, StoreError> {
        let all = self.sightings.summarise_for_all_organisations(&self.reader, handle)?;
        if !all.is_empty()
            && !self.reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.shows_all_unchanged())
        {
            return self.sightings.summarise_for_reader(&self.reader, handle);
        }

        let organisation = &self.reader.principal().organisation;
        Ok(all
            .into_iter()
            .map(|(attribute, sightings)| (attribute, sightings.latest_times_for_organisation(organisation)))
            .collect())
    }

    /// Decides on an indicator. `report` is what its own object says about it. The verdicts on its `values`, from all
    /// visible objects, are taken from the cache, which the caller has filled.
    fn decide_indicator(
        &self,
        handle: Option<&ObjectHandle>,
        indicator: &Indicator,
        stated: &StatedAmber,
        report: IndicatorReport,
        values: &[Box<str>],
    ) -> DetectionDecision {
        let object = handle.map(|handle| &handle.object.uuid);
        let is_trusted = object.is_some_and(|object| self.guard.is_trusted_network(object, &indicator.value));
        let benign = if indicator.to_detect && !is_trusted { self.guard.check_indicator(indicator) } else { None };
        let obstacle = if !indicator.to_detect {
            Some(ExclusionReason::NotForDetection)
        } else if benign.is_some() {
            Some(ExclusionReason::Benign)
        } else {
            let growth = object.and_then(|object| self.growth.check_indicator(object, indicator));
            self.find_pap_obstacle(stated.find_forbidding_pap(indicator)).or(growth)
        };
        let own = CheckedReport { reporter: None, report, obstacle };
        let alone = verdict([own].into_iter(), self.usage, self.min_score, self.now);

        // Prefer what all objects say to this report alone. An indicator of several values, such as a domain with
        // an address, is only as good as its weakest one.
        let assessed = self.assessed.borrow();
        let of_values = values.iter().filter_map(|value| assessed.get(value).copied().flatten());
        let chosen = self.find_weakest_applicable_verdict(&report, of_values.clone()).unwrap_or(alone);
        let exclusion = if own.counts_for(self.usage) { chosen.exclusion } else { alone.exclusion };

        // The decision holds until any verdict changes, or the report itself starts or ends.
        let changes = of_values.chain([chosen]).filter_map(|part| part.changes_at);
        let changes_at = changes.chain(alone.assessment.next_change_time(0)).min();
        DetectionDecision {
            exclusion,
            score: chosen.assessment.score(),
            changes_at,
            assessment: chosen.assessment,
            benign,
        }
    }

    /// Policy keeps these labels out of block lists and sensors, but IntelMQ must also get events without a PAP.
    fn find_pap_obstacle(&self, forbidding_pap: Option<Pap>) -> Option<ExclusionReason> {
        if self.usage == Use::Block { forbidding_pap.map(ExclusionReason::Pap) } else { None }
    }

    /// The verdict on the weakest part of a composite value, if it applies to `report`.
    fn find_weakest_applicable_verdict(
        &self,
        report: &IndicatorReport,
        parts: impl Iterator<Item = Verdict>,
    ) -> Option<Verdict> {
        let weakest = parts.min_by_key(|part| {
            (part.assessment.exclusion_reason(0).is_none(), part.exclusion.is_none(), part.assessment.score())
        })?;

        // Another report of the value does not extend this report's validity, but a false positive always counts.
        let is_false_positive = matches!(weakest.exclusion, Some(ExclusionReason::ReportedFalsePositive(_)));
        (report.is_valid_at(self.now) || is_false_positive).then_some(weakest)
    }

    /// The values whose other reports may change the decision. Those can dispute a value, or renew a stale one.
    fn select_values_to_look_up(&self, indicator: &Indicator, report: IndicatorReport) -> Vec<Box<str>> {
        let own = CheckedReport { reporter: None, report, obstacle: None };
        let alone = verdict([own].into_iter(), self.usage, self.min_score, self.now);
        if self.has_scores || matches!(alone.exclusion, Some(ExclusionReason::Stale(_))) {
            return canonical_values(indicator);
        }
        if self.disputed.is_empty() && self.false_positives.is_empty() {
            return Vec::new();
        }
        canonical_values(indicator).into_iter().filter(|value| self.is_disputed(value)).collect()
    }

    fn is_disputed(&self, value: &str) -> bool {
        self.disputed.contains(value)
            || self
                .false_positives
                .merge_into_sighting_times(LatestSightingTimes::default(), &self.reader, value)
                .is_dispute()
    }

    fn assess_and_cache_values<'v>(&self, values: impl Iterator<Item = &'v str>) -> Result<(), StoreError> {
        let mut assessed = self.assessed.borrow_mut();
        if assessed.len() > CACHED_VALUES_MAX {
            assessed.clear();
        }

        let missing: BTreeSet<&str> = values.filter(|value| !assessed.contains_key(*value)).collect();
        let missing = Vec::from_iter(missing);
        for (value, objects) in missing.iter().zip(self.find_candidate_objects_per_value(&missing)?) {
            assessed.insert(Box::from(*value), self.assess_value(value, &objects)?);
        }
        Ok(())
    }

    /// For each value, the objects that may have it, hidden ones included.
    fn find_candidate_objects_per_value(&self, values: &[&str]) -> Result<Vec<BTreeSet<ObjectUuid>>, StoreError> {
        if values.is_empty() {
            return Ok(Vec::new());
        }

        let terms: Vec<SearchTerm> = values.iter().map(|value| SearchTerm::Exact((*value).to_owned())).collect();
        let found = self.sightings.catalog.find_candidates_per_term(&terms)?;
        let scan = |term: SearchTerm| -> Result<BTreeSet<ObjectUuid>, StoreError> {
            let query = Query { terms: vec![vec![term]], ..Query::default() };
            self.reader.scan_candidates(&query).map(|handle| handle.map(|handle| handle.object.uuid)).collect()
        };
        found.into_iter().zip(terms).map(|(objects, term)| objects.map_or_else(|| scan(term), Ok)).collect()
    }

    /// Decides on a value from its reports in `objects`. `None` if the reader sees none.
    fn assess_value(&self, value: &str, objects: &BTreeSet<ObjectUuid>) -> Result<Option<Verdict>, StoreError> {
        let mut holders = Vec::new();
        let mut reports = Vec::new();
        for object in objects {
            let Some(source) = self.load_source_cached(object)? else { continue };
            let known = reports.len();
            reports.extend(self.list_reports(object, &source, value).map(|report| (holders.len(), report)));
            if reports.len() > known {
                holders.push(source);
            }
        }

        let sources = Vec::from_iter(holders.iter().map(|holder| &holder.reports.source));
        let groups = self.grouper.borrow_mut().group_by_source(&sources);
        let reported =
            reports.iter().map(|(holder, checked)| CheckedReport { reporter: groups.reporter(*holder), ..*checked });
        Ok((!reports.is_empty()).then(|| verdict(reported, self.usage, self.min_score, self.now)))
    }

    /// One object's reports of a value, each with its sightings.
    fn list_reports(
        &self,
        object: &ObjectUuid,
        source: &ReportSource,
        value: &str,
    ) -> impl Iterator<Item = CheckedReport> {
        let by_value = &source.reports.by_value;
        let first = by_value.partition_point(|entry| &*entry.value < value);
        let of_value = by_value.iter().skip(first).take_while(move |entry| &*entry.value == value);

        of_value.map(move |entry| {
            let sighted = source.sighted.get(&entry.indicator).copied().unwrap_or_default();
            let sighted = self.false_positives.merge_into_sighting_times(sighted, &self.reader, value);
            let obstacle = self.find_pap_obstacle(entry.forbidding_pap).or(self.growth.find_obstacle(object, value));
            CheckedReport { reporter: None, report: entry.report.with_sightings(sighted), obstacle }
        })
    }

    /// An object's indicators and sightings, cached. `None` if the object is absent or hidden.
    fn load_source_cached(&self, object: &ObjectUuid) -> Result<Option<Rc<ReportSource>>, StoreError> {
        let mut cache = self.sources.borrow_mut();
        if let Some(known) = cache.sources.get(object) {
            return Ok(known.clone());
        }
        if cache.reports > CACHED_REPORTS_MAX {
            *cache = SourceCache::default();
        }

        let source = self.load_reports_and_sightings(object)?.map(Rc::new);
        cache.reports += 1 + source.as_ref().map_or(0, |source| source.reports.by_value.len());
        cache.sources.insert(*object, source.clone());
        Ok(source)
    }

    fn load_reports_and_sightings(&self, object: &ObjectUuid) -> Result<Option<ReportSource>, StoreError> {
        // TLP:RED is decrypted only on request, and must not affect the score of a value that is shared more widely.
        let reader = self.reader.without_red_or_authorship().for_unmarked_output();
        let Some(handle) = reader.current_handle(object)? else { return Ok(None) };
        let reported = reader.load_report_time(&handle)?;

        let make = |authorised: AuthorisedView| Some(self.collect_reports(&authorised, reported));
        let Some(reports) = reader.derive_cached(&handle, make)? else { return Ok(None) };
        Ok(Some(ReportSource { reports, sighted: self.sightings.summarise_for_reader(&reader, &handle)? }))
    }

    /// Collects a report for each value of the visible indicators that are marked for detection.
    fn collect_reports(&self, authorised: &AuthorisedView, reported: UnixSeconds) -> ObjectReports {
        let view = authorised.view();
        let schema = self.sightings.catalog.formats.schema(&view.share().media_type);

        // One pass over the indicators yields both the reports and the source.
        let stated = StatedAmber::from_view(authorised);
        let mut reports = Vec::new();
        let all = indicators(schema, view).inspect(|indicator| {
            if indicator.to_detect {
                let report = IndicatorReport::from_indicator(indicator, reported);
                let forbidding_pap = stated.find_forbidding_pap(indicator);
                for value in canonical_values(indicator) {
                    reports.push(ValueReport { value, indicator: indicator.uuid, report, forbidding_pap });
                }
            }
        });
        let source = ObjectSource::from_indicators(authorised.handle(), authorised.grant(), all);

        reports.sort_unstable_by(|one, other| one.value.cmp(&other.value));
        ObjectReports { by_value: reports.into(), source }
    }

    /// The objects that may hold a disputed value, each with a digest that changes when those disputes do. Computed
    /// once.
    fn load_disputes(&self) -> Result<&DisputedObjects, StoreError> {
        if let Some(disputes) = self.disputes.get() {
            return Ok(disputes);
        }

        // First, the values of current attributes with a false-positive or expiry sighting.
        let mut disputes = DisputedObjects::default();
        let values: Vec<&str> = self.disputed.iter().map(|value| &**value).collect();
        for batch in values.chunks(LOOKUP_BATCH) {
            for (value, objects) in batch.iter().zip(self.find_candidate_objects_per_value(batch)?) {
                let assessment = self.assess_value(value, &objects)?.map(|verdict| verdict.assessment);
                let state =
                    assessment.map(|assessment| (assessment.exclusion_reason(0), assessment.next_change_time(0)));

                // Leave the value out: the digest is stored, and must not let anyone confirm a guessed value after an erasure.
                let state_digest = digest(format!("{state:?}").as_bytes());
                for object in objects {
                    disputes.add_dispute(object, state_digest);
                }
            }
        }

        // Then the stored false positives, which outlive their attributes.
        for (object, sightings) in self.sightings.find_false_positives_by_object(&self.reader, &self.false_positives)? {
            let digests = sightings.into_iter().map(|sighting| digest(&sighting.0));
            disputes.add_dispute(object, digests.fold(0, u64::wrapping_add));
        }

        Ok(self.disputes.get_or_init(|| disputes))
    }
}

fn digest(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(NATIVE.digest(&[bytes]).first_chunk().copied().unwrap_or_default())
}
