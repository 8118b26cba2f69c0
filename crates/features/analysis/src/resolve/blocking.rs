//! Says whether the block lists have a value: gives the hub's verdict the reports that the lists are built from.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader, SearchTerm, VisibleObject};
use cresset_hub::detection::{CheckedReport, ExclusionReason, GrowthCheck, Use, verdict};
use cresset_hub::sightings::FalsePositives;
use cresset_interop::blocklist::{self, BlockListSyntax, BlockListValue};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::holders::{Candidate, Finding, HeldReport, Holder, HolderSearch};
use super::response::Blocking;

const ONLY_ITSELF: &str = "its parent is listed as a host name, which does not block the names below it";

/// What a block list entry for a candidate must block.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Reach {
    Itself,
    NamesBelow,
}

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
pub(super) struct BlockingCheck<'a> {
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
    pub(super) fn new(
        search: &'a HolderSearch<'a>,
        terms: Vec<SearchTerm>,
        min_score: Option<u8>,
    ) -> Result<Self, StoreError> {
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
    pub(super) fn decide(
        &mut self,
        candidate: &Candidate,
        finding: &Finding,
        reach: Reach,
    ) -> Result<Blocking, StoreError> {
        let is_valid = finding.assessment.is_some_and(|assessment| assessment.exclusion_reason(0).is_none());
        let blocking = self.decide_from_holders(&finding.holders, reach, is_valid)?;

        // The reports beyond the finding's limit are read only if they can change the answer.
        let is_settled = (blocking.blocked && is_valid) || self.search.guard.check(&candidate.value).is_some();
        if is_settled || !finding.counted.more {
            return Ok(blocking);
        }
        let further = self.search.find_further_blockable(candidate, finding)?;
        self.decide_from_holders(&[finding.holders.as_slice(), &further].concat(), reach, false)
    }

    /// `is_valid` says that the unread reports do not dispute the value.
    fn decide_from_holders(
        &mut self,
        holders: &[Holder],
        reach: Reach,
        is_valid: bool,
    ) -> Result<Blocking, StoreError> {
        let reports = holders.iter().flat_map(|holder| holder.reports.iter().map(move |held| (holder, held)));
        let is_undisputed = is_valid && !reports.clone().any(|(_, held)| held.sighted.is_dispute());

        let mut entries = BTreeMap::<String, EntryReports>::new();
        for (holder, held) in reports {
            let Some(value) = blocklist::values(&held.indicator).into_iter().next() else { continue };
            let object = &holder.object.visible;
            let checked = self.check_report(&object.handle, held, &value)?;
            let has_reach =
                checked.counts_for(Use::Block) && checked.report.is_valid_at(self.now) && reach.is_met_by(&value);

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
                None => ONLY_ITSELF.to_owned(),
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
        let schema = self.search.context.access.formats().schema(&object.view().share().media_type);
        Ok(ServedIndicators::Only(indicators(schema, object.view()).map(|indicator| indicator.uuid).collect()))
    }
}

impl Reach {
    /// A wildcard that covers a name also covers those below it.
    fn is_met_by(self, value: &BlockListValue) -> bool {
        self == Self::Itself || value.form.variant(BlockListSyntax::Rpz) == Some(1) || value.text.starts_with("*.")
    }
}
