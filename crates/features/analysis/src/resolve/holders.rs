//! Finds the visible objects that hold each candidate of a value, with what they say about it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::rc::Rc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Query, Reader, TermMatcher, ValueMatches, VisibleObject};
use cresset_hub::detection::{IndicatorReport, ValueAssessment};
use cresset_hub::sightings::LatestSightingTimes;
use cresset_interop::benign::Guard;
use cresset_interop::indicator::{Indicator, located_indicators};
use cresset_interop::observable::Observable;
use cresset_interop::words::beginning;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_provenance::StoreError;

use super::candidates::Candidate;
use super::{Blocking, MatchKind, build_timeline};
use crate::row::{ObjectRow, find_schema};

/// Candidates that the index is asked about together, before any object is opened.
const PROBE_GROUP: usize = 16;
/// The newest objects that are added for a value with more objects than the limit, since they decide its score.
const NEWEST_ADDED: usize = 10;
/// The objects that are read to learn whether one value is blocked, if the newest do not settle it.
const BLOCKABLE_MAX: usize = 10_000;
const COMMENT_CHARS_MAX: usize = 300;

/// An object, and its row in a list.
pub(crate) struct HoldingObject {
    pub(crate) visible: VisibleObject,
    pub(crate) row: ObjectRow,
}

/// What one object says about one candidate.
#[derive(Clone)]
pub(crate) struct Holder {
    pub(crate) object: Rc<HoldingObject>,
    pub(crate) comment: Option<String>,
    /// One for each indicator that marks it for detection.
    pub(super) reports: Vec<HeldReport>,
    /// The attribute that takes a sighting of it.
    pub(super) attribute: Option<ObjectUuid>,
}

/// One indicator that marks a candidate for detection.
#[derive(Clone)]
pub(super) struct HeldReport {
    /// Reduced to its value that covers the candidate.
    pub(super) indicator: Rc<Indicator>,
    /// Without sightings.
    pub(super) report: IndicatorReport,
    pub(super) sighted: LatestSightingTimes,
}

/// What is known about one candidate.
pub(crate) struct Finding {
    pub(crate) candidate: Candidate,
    /// Up to the limit, in the order of their UUIDs.
    pub(crate) counted: ValueMatches<Holder>,
    /// Those and the newest ones, the last to arrive first.
    pub(crate) holders: Vec<Holder>,
    pub(crate) assessment: Option<ValueAssessment>,
    /// Decided when first needed. Values share their candidates.
    pub(super) blocking: OnceCell<Blocking>,
}

pub(super) struct HolderSearch<'a> {
    pub(super) context: &'a GatewayContext,
    pub(super) reader: &'a Reader<'a>,
    pub(super) guard: &'a Guard,
}

/// The units of an object that match, each with the attribute that it is, and its candidates.
type MatchingUnits = BTreeMap<usize, (Option<ObjectUuid>, BTreeSet<usize>)>;

impl Holder {
    /// Whether the object marks the value for detection.
    pub(crate) fn is_for_detection(&self) -> bool {
        !self.reports.is_empty()
    }
}

impl HolderSearch<'_> {
    /// Returns up to `limit` holders for each candidate that has any, by its position.
    pub(super) fn find(
        &self,
        candidates: &[Candidate],
        limit: usize,
    ) -> Result<HashMap<usize, ValueMatches<Holder>>, StoreError> {
        let (positions, sought): (Vec<_>, Vec<_>) = self.select_indexed(candidates)?.into_iter().unzip();
        let terms = Vec::from_iter(sought.iter().map(|candidate| candidate.terms.clone()));
        if terms.is_empty() {
            return Ok(HashMap::new());
        }

        let found =
            self.reader.find_with_matcher(&terms, limit, |object, matcher| self.examine(&object, matcher, &sought))?;
        Ok(positions.into_iter().zip(found).filter(|(_, holders)| !holders.results.is_empty()).collect())
    }

    /// The holders that `finding` lacks, in the objects that policy lets the reader block. The others are not opened.
    pub(super) fn find_further_blockable(&self, finding: &Finding) -> Result<Vec<Holder>, StoreError> {
        let known = finding.holders.iter().map(|holder| holder.object.visible.handle.object.uuid).collect();
        let terms = std::slice::from_ref(&finding.candidate.terms);
        let found =
            self.reader.for_blocking().find_others_with_matcher(terms, BLOCKABLE_MAX, &known, |object, matcher| {
                self.examine(&object, matcher, &[&finding.candidate])
            })?;
        Ok(found.into_iter().flat_map(|holders| holders.results).collect())
    }

    /// The holders of one candidate that arrived last.
    pub(super) fn find_newest(&self, candidate: &Candidate) -> Result<Vec<Holder>, StoreError> {
        let timeline = build_timeline(candidate.terms.clone());
        let matcher = TermMatcher::new(&timeline.query.terms);

        let mut holders = Vec::new();
        let mut examined = 0;
        self.reader.visit_timeline(&timeline, NEWEST_ADDED, |_, object| {
            if let Some(object) = object {
                holders.extend(self.examine(&object, &matcher, &[candidate])?.into_iter().map(|(_, holder)| holder));
            }
            examined += 1;
            Ok(if examined < NEWEST_ADDED { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(holders)
    }

    /// The candidates that the index may have, with their positions. Opening a large object costs a look-up for each sought
    /// term, and most values of a log are in no object.
    fn select_indexed<'c>(&self, candidates: &'c [Candidate]) -> Result<Vec<(usize, &'c Candidate)>, StoreError> {
        let mut indexed = Vec::new();
        for (number, group) in candidates.chunks(PROBE_GROUP).enumerate() {
            let terms = group.iter().flat_map(|candidate| candidate.terms.clone()).collect();
            let query = Query { terms: vec![terms], ..Query::default() };
            if candidates.len() <= PROBE_GROUP || self.reader.scan_candidates(&query).next().transpose()?.is_some() {
                indexed.extend((number * PROBE_GROUP..).zip(group));
            }
        }
        Ok(indexed)
    }

    /// Returns a holder for each of the `sought` candidates that an object has, with the candidate's position.
    fn examine(
        &self,
        object: &AuthorisedView,
        matcher: &TermMatcher<'_>,
        sought: &[&Candidate],
    ) -> Result<Vec<(usize, Holder)>, StoreError> {
        // Auxiliary objects, such as messages and sightings, are not reports. Answers to requests are the exception.
        if object.handle().is_auxiliary() && !self.reader.is_searchable_answer(object) {
            return Ok(Vec::new());
        }

        let units = self.find_matching_units(object, matcher);
        if units.is_empty() {
            return Ok(Vec::new());
        }

        let mut holders = self.collect_holders(object, &units, sought)?;
        holders.retain(|position, holder| match sought.get(*position).map(|candidate| candidate.by) {
            Some(MatchKind::Value) => true,
            Some(MatchKind::Name) => !self.reader.detect_and_remember_catalogue(object),
            // One URL on a host says nothing about the others there, so a wider value needs an indicator that covers it.
            _ => holder.is_for_detection(),
        });
        Ok(holders.into_iter().collect())
    }

    fn find_matching_units(&self, object: &AuthorisedView, matcher: &TermMatcher<'_>) -> MatchingUnits {
        let schema = find_schema(self.context, object);
        let mut units = MatchingUnits::new();
        for (number, unit) in object.view().units().iter().enumerate() {
            let positions = matcher.match_unit(schema, &unit);
            if !positions.is_empty() {
                let attribute = if unit.kind == UnitKind::Attribute { unit.uuid } else { None };
                units.insert(number, (attribute, positions));
            }
        }
        units
    }

    fn collect_holders(
        &self,
        object: &AuthorisedView,
        units: &MatchingUnits,
        sought: &[&Candidate],
    ) -> Result<BTreeMap<usize, Holder>, StoreError> {
        let handle = object.handle();
        let row = ObjectRow::from_view(self.context, object).load_import_origin(self.reader, handle, object.grant())?;
        let visible = VisibleObject { handle: handle.clone(), grant: object.grant().clone() };
        let shared = Rc::new(HoldingObject { visible, row });
        let empty = Holder { object: shared, comment: None, reports: Vec::new(), attribute: None };
        let positions = units.values().flat_map(|(_, positions)| positions);
        let mut holders = BTreeMap::from_iter(positions.map(|position| (*position, empty.clone())));

        let schema = find_schema(self.context, object);
        let sightings = self.context.sightings.summarise_for_reader(self.reader, handle)?;
        let reported = self.reader.load_report_time(handle)?;
        for (number, _, indicator) in located_indicators(schema, object.view()) {
            let Some((attribute, positions)) = units.get(&number) else { continue };
            let sighted = sightings.get(&indicator.uuid).copied().unwrap_or_default();
            let report = IndicatorReport::from_indicator(&indicator, reported);

            for position in positions {
                let Some((holder, candidate)) = holders.get_mut(position).zip(sought.get(*position)) else { continue };
                self.add_indicator(holder, candidate, &indicator, *attribute, report, sighted);
            }
        }
        Ok(holders)
    }

    fn add_indicator(
        &self,
        holder: &mut Holder,
        candidate: &Candidate,
        indicator: &Indicator,
        attribute: Option<ObjectUuid>,
        report: IndicatorReport,
        sighted: LatestSightingTimes,
    ) {
        let covering = candidate.find_covering_value(indicator);
        if holder.comment.is_none() && (covering.is_some() || candidate.by == MatchKind::Value) {
            holder.comment = indicator.comment.as_deref().map(shorten_comment);
        }
        let Some(covering) = covering else { return };

        // A sighting on a network or a wildcard would refresh the score of everything in it.
        let is_wider = matches!(covering, Observable::Network(_) | Observable::Text(_)) && covering != candidate.value;
        if !is_wider && holder.attribute.is_none() {
            holder.attribute = attribute;
        }

        // A network that is too wide to block says nothing about one of its addresses, nor a benign URL about another.
        let is_other_url = matches!(covering, Observable::Url(_)) && covering != candidate.value;
        let reduced = Indicator { observables: vec![covering], ..indicator.clone() };
        let is_guarded = (is_wider || is_other_url)
            && self.guard.check_indicator(&reduced).is_some()
            && !self.guard.is_trusted_network(&holder.object.visible.handle.object.uuid, &indicator.value);
        if indicator.to_detect && !is_guarded {
            holder.reports.push(HeldReport { indicator: Rc::new(reduced), report, sighted });
        }
    }
}

/// Cuts an author's comment to the length that a list shows.
pub(crate) fn shorten_comment(comment: &str) -> String {
    let start = beginning(comment, COMMENT_CHARS_MAX);
    if start.len() < comment.len() { format!("{start}…") } else { comment.to_owned() }
}
