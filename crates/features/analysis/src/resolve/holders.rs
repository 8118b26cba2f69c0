//! Finds the values under which a value may be known, and the visible objects that hold each, with what they say about it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::rc::Rc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{
    AuthorisedView, Query, Reader, SearchTerm, TermMatcher, TimelineQuery, ValueMatches, VisibleObject,
};
use cresset_hub::detection::{IndicatorReport, ValueAssessment};
use cresset_hub::sightings::LatestSightingTimes;
use cresset_interop::benign::{Guard, is_checked};
use cresset_interop::indicator::{Indicator, located_indicators};
use cresset_interop::observable::{DomainName, Observable, SearchValue};
use cresset_interop::words::beginning;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_provenance::StoreError;

use super::MatchKind;
use crate::reference::{ReferenceCatalogue, format_topic};
use crate::row::ObjectRow;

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
    /// Up to the limit, in the order of their UUIDs.
    pub(crate) counted: ValueMatches<Holder>,
    /// Those and the newest ones, the last to arrive first.
    pub(crate) holders: Vec<Holder>,
    pub(crate) terms: Vec<SearchTerm>,
    pub(crate) assessment: Option<ValueAssessment>,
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
        candidates: &Candidates,
        limit: usize,
    ) -> Result<HashMap<usize, ValueMatches<Holder>>, StoreError> {
        let positions = self.select_indexed(&candidates.terms)?;
        let sought = Vec::from_iter(positions.iter().filter_map(|position| candidates.all.get(*position)));
        let terms = Vec::from_iter(positions.iter().filter_map(|position| candidates.terms.get(*position)).cloned());
        if terms.is_empty() {
            return Ok(HashMap::new());
        }

        let found =
            self.reader.find_with_matcher(&terms, limit, |object, matcher| self.examine(&object, matcher, &sought))?;
        Ok(positions.into_iter().zip(found).filter(|(_, holders)| !holders.results.is_empty()).collect())
    }

    /// The holders that `finding` lacks, in the objects that policy lets the reader block. The others are not opened.
    pub(super) fn find_further_blockable(
        &self,
        candidate: &Candidate,
        finding: &Finding,
    ) -> Result<Vec<Holder>, StoreError> {
        let known = finding.holders.iter().map(|holder| holder.object.visible.handle.object.uuid).collect();
        let terms = std::slice::from_ref(&finding.terms);
        let found =
            self.reader.for_blocking().find_others_with_matcher(terms, BLOCKABLE_MAX, &known, |object, matcher| {
                self.examine(&object, matcher, &[candidate])
            })?;
        Ok(found.into_iter().flat_map(|holders| holders.results).collect())
    }

    /// The holders of one candidate that arrived last.
    pub(super) fn find_newest(&self, candidate: &Candidate, terms: &[SearchTerm]) -> Result<Vec<Holder>, StoreError> {
        let query = Query { terms: vec![terms.to_vec()], ..Query::default() };
        let timeline = TimelineQuery { query, ..TimelineQuery::default() };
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

    /// The positions of the candidates that the index may have. Opening a large object costs a look-up for each sought term,
    /// and most values of a log are in no object.
    fn select_indexed(&self, terms: &[Vec<SearchTerm>]) -> Result<Vec<usize>, StoreError> {
        if terms.len() <= PROBE_GROUP {
            return Ok((0..terms.len()).collect());
        }

        let mut positions = Vec::new();
        for (number, group) in terms.chunks(PROBE_GROUP).enumerate() {
            let query = Query { terms: vec![group.concat()], ..Query::default() };
            if self.reader.scan_candidates(&query).next().transpose()?.is_some() {
                positions.extend((number * PROBE_GROUP..).take(group.len()));
            }
        }
        Ok(positions)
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
        holders.retain(|position, holder| match sought.get(*position).map(|candidate| candidate.requirement) {
            Some(Requirement::Indicator) => holder.is_for_detection(),
            Some(Requirement::Report) => !self.reader.detect_and_remember_catalogue(object),
            _ => true,
        });
        Ok(holders.into_iter().collect())
    }

    fn find_matching_units(&self, object: &AuthorisedView, matcher: &TermMatcher<'_>) -> MatchingUnits {
        let schema = self.context.access.formats().schema(&object.view().share().media_type);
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

        let schema = self.context.access.formats().schema(&object.view().share().media_type);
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
        if holder.comment.is_none() && (covering.is_some() || candidate.requirement == Requirement::Mention) {
            holder.comment = indicator.comment.as_deref().map(shorten_comment);
        }
        let Some(covering) = covering else { return };

        // A sighting on a network or a wildcard would refresh the score of everything in it.
        let is_wider = matches!(covering, Observable::Network(_) | Observable::Text(_)) && covering != candidate.value;
        if !is_wider && holder.attribute.is_none() {
            holder.attribute = attribute;
        }

        // A network that is too wide to block says nothing about one of its addresses.
        let reduced = Indicator { observables: vec![covering], ..indicator.clone() };
        let is_guarded = is_wider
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

/// Parent domains that are tried for one name, beginning with the registered one.
const PARENTS_MAX: usize = 8;

/// What an object must have to count for a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Requirement {
    /// The value in any role, also as the host of a URL or in a text.
    Mention,
    /// An indicator for detection that covers it. So one URL on a host says nothing about the others there.
    Indicator,
    /// The topic, in a report and not in a catalogue.
    Report,
}

/// One value to search for.
pub(super) struct Candidate {
    pub(super) text: String,
    pub(super) value: Observable,
    requirement: Requirement,
}

/// The distinct candidates of all values of a request.
#[derive(Default)]
pub(super) struct Candidates {
    pub(super) all: Vec<Candidate>,
    /// The index terms of each.
    pub(super) terms: Vec<Vec<SearchTerm>>,
    positions: HashMap<(Requirement, String), usize>,
}

/// A value of the request, and the positions of its candidates, the closest first.
pub(super) struct SoughtValue {
    pub(super) kind: &'static str,
    pub(super) steps: Vec<(MatchKind, usize)>,
}

impl Candidates {
    pub(super) fn add_value(&mut self, text: &str, guard: &Guard, catalogue: &ReferenceCatalogue) -> SoughtValue {
        let (kind, terms) = detect_type_and_search_terms(text);
        let value = Observable::read(text);
        let mut steps = vec![(MatchKind::Value, self.insert(Requirement::Mention, text, &value, || terms))];

        // A benign host is shared or trusted, whatever somebody has reported about it.
        for (by, wider) in list_wider_values(&value).into_iter().filter(|(_, wider)| guard.check(wider).is_none()) {
            let text = wider.to_string();
            let terms = || vec![SearchTerm::Value(SearchValue::read(&text))];
            steps.push((by, self.insert(Requirement::Indicator, &text, &wider, terms)));
        }

        if matches!(value, Observable::Text(_))
            && let Some(entity) = catalogue.find_entity_by_name(text)
        {
            let terms = || catalogue.build_search_terms(&entity.topic);
            steps
                .push((MatchKind::Name, self.insert(Requirement::Report, &format_topic(&entity.topic), &value, terms)));
        }
        SoughtValue { kind, steps }
    }

    fn insert(
        &mut self,
        requirement: Requirement,
        text: &str,
        value: &Observable,
        terms: impl FnOnce() -> Vec<SearchTerm>,
    ) -> usize {
        *self.positions.entry((requirement, text.to_owned())).or_insert_with(|| {
            self.all.push(Candidate { text: text.to_owned(), value: value.clone(), requirement });
            self.terms.push(terms());
            self.all.len() - 1
        })
    }
}

impl Candidate {
    /// Whether block lists can have values of its kind.
    pub(super) fn can_be_blocked(&self) -> bool {
        is_checked(&self.value) || DomainName::from_wildcard(&self.text).is_some()
    }

    /// The value of `indicator` that covers this one as it would in a block list: ports are ignored, a network covers its
    /// addresses, and a wildcard its names.
    fn find_covering_value(&self, indicator: &Indicator) -> Option<Observable> {
        if let Observable::Domain(name) = &self.value
            && let Some(domain) = indicator.wildcard_domain().filter(|domain| name.is_below(domain))
        {
            return Some(Observable::Text(format!("*.{domain}")));
        }

        let covers = |value: &&Observable| match (value, &self.value) {
            (Observable::Network(network), Observable::Address(address)) => network.contains(address),
            (Observable::Network(network), Observable::Network(inner)) => network.contains(inner),
            (Observable::Service(host, _), own) if Observable::from(host.clone()) == *own => true,
            (Observable::FileName(file), _) => {
                self.requirement == Requirement::Mention && file.eq_ignore_ascii_case(&self.text)
            }
            (value, own) => *value == own,
        };
        let wildcard = || indicator.wildcard_domain().map(|domain| Observable::Text(format!("*.{domain}")));
        indicator.observables.iter().find(covers).cloned().or_else(|| wildcard().filter(|own| *own == self.value))
    }
}

/// The other URLs, the host and the parent domains of a value, the closest first.
fn list_wider_values(value: &Observable) -> Vec<(MatchKind, Observable)> {
    let mut wider = Vec::new();
    if let Observable::Url(url) = value {
        wider.extend(list_url_variants(url.as_str()).iter().map(|url| (MatchKind::Url, Observable::read(url))));
    }

    let host = match value {
        Observable::Url(_) | Observable::Service(..) | Observable::Mailbox(_) => value.parts().pop(),
        _ => None,
    };
    let parents = match host.as_ref().unwrap_or(value) {
        Observable::Domain(name) => Vec::from_iter(name.registered_parents()),
        _ => Vec::new(),
    };

    let skipped = parents.len().saturating_sub(PARENTS_MAX);
    wider.extend(host.map(|host| (MatchKind::Host, host)));
    wider.extend(parents.into_iter().skip(skipped).map(|parent| (MatchKind::Parent, Observable::Domain(parent))));
    wider
}

/// Logs often lack a request's scheme, and reports its query.
fn list_url_variants(url: &str) -> Vec<String> {
    let Some(("http" | "https", rest)) = url.split_once("://") else { return Vec::new() };
    let without_query = rest.split_once('?').map(|(path, _)| path);

    let forms = [rest].into_iter().chain(without_query);
    let variants = forms.flat_map(|rest| ["https", "http"].map(|scheme| format!("{scheme}://{rest}")));
    variants.filter(|variant| variant != url).collect()
}

/// Whether a value is read as plain text, not as an address, a domain, a hash or the like.
pub fn is_plain_text_value(value: &str) -> bool {
    SearchValue::read(value).kind() == "text"
}

/// Returns the detected type of a value, and the alternative index terms that match it.
pub fn detect_type_and_search_terms(value: &str) -> (&'static str, Vec<SearchTerm>) {
    let sought = SearchValue::read(value);
    match ObjectUuid::parse_hyphenated(value) {
        Ok(uuid) => ("UUID", vec![SearchTerm::Element(uuid), SearchTerm::Value(sought)]),
        Err(_) if sought.kind() == "text" => {
            ("text or tag", vec![SearchTerm::Value(sought), SearchTerm::Tag(value.to_owned())])
        }
        Err(_) => (sought.kind(), vec![SearchTerm::Value(sought)]),
    }
}
