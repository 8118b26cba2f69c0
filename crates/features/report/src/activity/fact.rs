//! Per-object statistics.

use std::sync::Arc;

use cresset_hub::access::AuthorisedView;
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_interop::Formats;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, AlertKind};
use cresset_interop::fields::texts;
use cresset_interop::indicator::indicators;
use cresset_interop::sector::Sectors;
use cresset_interop::sightings::SightingKind;
use cresset_interop::topic::topics;
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use cresset_protocol::object::schema::FieldRoles;

use super::term::{ActivityTermKey, ObjectTerm, hash};
use crate::audience::{ReportAudience, ReportMarking};

/// Seconds of a day.
pub const DAY_S: u64 = 86_400;
/// The tag of a shared situation report. Values that it quotes from other objects are not counted again.
pub(crate) const REPORT_TAG: &str = "situation-report";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectAttribution {
    /// `None` if policy withholds the origin.
    pub(crate) hub: Option<HubId>,
    /// The organisation that created the object, or empty if unknown.
    pub(super) contributor: String,
}

/// Statistics about the visible part of one object.
#[derive(Clone)]
pub(crate) struct ObjectStats {
    pub(crate) uuid: ObjectUuid,
    /// The object's version, and the digest of the access grant used to read it.
    pub(super) stamp: (ObjectVersion, u64),
    /// When its first visible version was stored here.
    pub(crate) time: UnixSeconds,
    pub(crate) source: Arc<ObjectAttribution>,
    pub(crate) format: &'static str,
    /// The label of the object as a whole.
    pub(super) tlp: Tlp,
    /// Totals of the object's units, grouped by label. The label of the object as a whole comes first.
    parts: Box<[LabelTotals]>,
    /// Keys of the values, campaigns and vulnerabilities that the object mentions, sorted.
    pub(super) terms: Box<[ObjectTerm]>,
    /// Whether some terms were dropped to save memory.
    pub(crate) lacks_terms: bool,
    /// Whether the object was released to every hub, or `None` if not yet known.
    pub(super) went_to_all: Option<bool>,
    /// Hashes of the object's distinct values that fall into the sample.
    pub(super) values: Box<[u64]>,
    /// Hashes of the other hubs and organisations that reported a sighting.
    pub(super) consumers: Box<[u64]>,
    /// The number of detection indicators that are on a warning list.
    pub(super) listed: u32,
    pub(super) has_context: bool,
    pub(crate) withdrawn: Option<UnixSeconds>,
    pub(super) delay: Option<SharingDelay>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LabelTotals {
    label: ReportMarking,
    sectors: Sectors,
    indicators: u32,
}

/// Totals for the parts of an object that an audience may see.
pub(crate) struct VisibleTotals {
    pub(crate) tlp: Tlp,
    pub(crate) pap: Pap,
    pub(crate) sectors: Sectors,
    pub(crate) indicators: u32,
}

/// Seconds until an object was stored here.
#[derive(Clone, Copy)]
pub(super) enum SharingDelay {
    /// From the earliest time at which one of its values was seen.
    Release(u32),
    /// From the time at which the sender of an alert became aware.
    Warning(u32),
}

impl ObjectStats {
    /// Computes an object's statistics. Returns `None` if it only refers to another object, as an early warning does to its alert.
    pub(super) fn of(
        authorised: &AuthorisedView,
        time: UnixSeconds,
        formats: &Formats,
        lists: &WarningLists,
        sampling: u32,
    ) -> Option<Self> {
        let view = authorised.view();
        let handle = authorised.handle();
        let media_type = view.share().media_type.as_str();
        let schema = formats.schema(media_type);
        let units = view.units();
        let marking = units.of_kind(UnitKind::Container).next()?.marking.clone();
        let alert = (media_type == ALERT_MEDIA_TYPE).then(|| formats.rebuild(view).ok()).flatten();
        let alert: Option<Alert> = alert.and_then(|document| serde_json::from_slice(&document).ok());
        if handle.is_reference() || alert.as_ref().is_some_and(|alert| alert.kind == AlertKind::EarlyWarning) {
            return None;
        }
        let mut parts = Vec::new();
        let mut terms = Vec::new();
        let mut is_report = false;
        part_of(&mut parts, &marking);
        for unit in units.iter() {
            let Some((number, part)) = part_of(&mut parts, &unit.marking) else { continue };
            part.sectors.add_unit(schema, &unit);
            let named = topics(schema, &unit);
            terms.extend(named.iter().filter_map(ActivityTermKey::of_topic).map(|key| ObjectTerm::new(key, number)));
            is_report |=
                unit.kind == UnitKind::Tag && texts(schema, &unit, FieldRoles::LABEL).any(|tag| tag == REPORT_TAG);
        }
        let mut has_context = alert.as_ref().is_some_and(|alert| !alert.description.is_empty())
            || parts.iter().any(|part| part.sectors != Sectors::default());
        let mut values = Vec::new();
        let mut first_seen = None;
        let mut listed = 0;
        for indicator in indicators(schema, view) {
            let Some((number, part)) = part_of(&mut parts, &indicator.marking) else { continue };
            values.extend(indicator.observables.iter().map(|observable| hash(&observable.key())));
            terms.extend(ActivityTermKey::of_indicator(&indicator).map(|(key, _)| ObjectTerm::new(key, number)));
            first_seen = first_seen.into_iter().chain(indicator.first_seen).min();
            has_context |= indicator.comment.is_some();
            if indicator.to_detect {
                part.indicators += 1;
                listed += u32::from(!lists.find(&indicator.type_name, &indicator.value).is_empty());
            }
        }
        let since = |then: u64| time.0.checked_sub(then).map(|delay| u32::try_from(delay).unwrap_or(u32::MAX));
        let warning = alert.and_then(|alert| since(alert.aware_at?)).map(SharingDelay::Warning);
        let hub = (!authorised.grant().is_anonymous() && !marking.strip_attribution).then_some(handle.origin);
        let mut fact = Self {
            uuid: handle.object.uuid,
            stamp: (handle.object.version, authorised.grant().digest()),
            time,
            source: Arc::new(ObjectAttribution { hub, contributor: cresset_hub::catalog::source_name(schema, units) }),
            format: formats.get(media_type).ok()?.name(),
            tlp: marking.tlp,
            parts: parts.into(),
            terms: if is_report { Box::default() } else { distinct(terms) },
            lacks_terms: false,
            went_to_all: None,
            values: distinct(values),
            consumers: Box::default(),
            listed,
            has_context,
            withdrawn: None,
            delay: warning.or(first_seen.and_then(since).map(SharingDelay::Release)),
        };
        fact.sample(sampling);
        Some(fact)
    }

    /// A grouping key. Objects with the same hub, format, labels and totals pass the same filters, so one check covers them all.
    pub(super) fn class(&self) -> impl Ord {
        (self.source.hub, self.format, self.tlp, self.went_to_all, self.lacks_terms, &*self.parts)
    }

    /// Totals for all parts that the viewer sees.
    pub(super) fn whole(&self) -> VisibleTotals {
        VisibleTotals { tlp: self.tlp, ..sum(self.parts.iter(), u64::MAX) }
    }

    /// Totals for the parts that `audience` (by default the viewer) may see, or `None` if it may not see the object.
    pub(crate) fn seen(&self, audience: Option<ReportAudience>, now: u64) -> Option<VisibleTotals> {
        let Some(audience) = audience else { return Some(self.whole()) };
        let parts = self.parts.iter().filter(|part| audience.admits(&part.label, now));
        self.is_for(audience, now).then(|| sum(parts, now))
    }

    pub(crate) fn shows(&self, term: ObjectTerm, audience: Option<ReportAudience>, now: u64) -> bool {
        audience.is_none_or(|audience| self.is_for(audience, now) && self.admits(term.part(), audience, now))
    }

    /// The keys of the terms that `audience` may see, in ascending order. Keys may repeat.
    pub(crate) fn keys(&self, audience: Option<ReportAudience>, now: u64) -> impl Iterator<Item = ActivityTermKey> {
        self.terms.iter().filter(move |term| self.shows(**term, audience, now)).map(|term| term.key())
    }

    /// Keeps one in 2^`sampling` values, chosen consistently across objects. Returns how many remain.
    pub(super) fn sample(&mut self, sampling: u32) -> usize {
        self.values = self.values.iter().copied().filter(|value| value.trailing_zeros() >= sampling).collect();
        self.values.len()
    }

    /// Records who reported sightings, excluding the origin hub and its accounts.
    pub(super) fn set_sightings(&mut self, sightings: &[VisibleSighting], origin: &HubId, this_hub: &HubId) {
        let seen = sightings.iter().filter(|visible| visible.reported.sighting.kind == SightingKind::Seen);
        let consumers = seen.filter_map(|visible| match &visible.reported.reporter {
            SightingReporter::Account { organisation, .. } => (origin != this_hub).then(|| hash(organisation)),
            SightingReporter::Hub { hub, is_passed_on, .. } => (hub != origin || *is_passed_on).then(|| hash(hub)),
        });
        self.consumers = distinct(consumers.collect());
    }

    fn is_for(&self, audience: ReportAudience, now: u64) -> bool {
        let is_common = self.went_to_all == Some(true) && self.source.hub.is_some();
        self.admits(0, audience, now) && (is_common || !audience.is_shared)
    }

    fn admits(&self, part: usize, audience: ReportAudience, now: u64) -> bool {
        self.parts.get(part).is_some_and(|part| audience.admits(&part.label, now))
    }
}

/// Finds or adds the part for a marking, with its index. Units beyond 256 distinct labels are not counted.
fn part_of<'p>(parts: &'p mut Vec<LabelTotals>, marking: &Marking) -> Option<(u8, &'p mut LabelTotals)> {
    let label = ReportMarking::of(marking);
    let position = parts.iter().position(|part| part.label == label).unwrap_or(parts.len());
    let number = u8::try_from(position).ok()?;
    if position == parts.len() {
        parts.push(LabelTotals { label, sectors: Sectors::default(), indicators: 0 });
    }
    Some((number, parts.get_mut(position)?))
}

fn sum<'p>(parts: impl Iterator<Item = &'p LabelTotals>, now: u64) -> VisibleTotals {
    let nothing = VisibleTotals { tlp: Tlp::Clear, pap: Pap::Clear, sectors: Sectors::default(), indicators: 0 };
    parts.fold(nothing, |sum, part| VisibleTotals {
        tlp: sum.tlp.max(part.label.tlp_at(now)),
        pap: sum.pap.max(part.label.pap),
        sectors: sum.sectors.union(part.sectors),
        indicators: sum.indicators + part.indicators,
    })
}

fn distinct<T: Ord>(mut items: Vec<T>) -> Box<[T]> {
    items.sort_unstable();
    items.dedup();
    items.into()
}
