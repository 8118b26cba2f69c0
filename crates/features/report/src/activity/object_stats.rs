//! The statistics of one object as one viewer sees it, including when and from whom it arrived.

use std::sync::Arc;

use cresset_hub::access::{ObjectHandle, ReadGrant, Reader, ScannedObject};
use cresset_hub::error::ServiceError;
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_interop::Formats;
use cresset_interop::sightings::SightingKind;
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::sector::Sectors;

use super::extract::{ActivityRow, ActivityTermKey, IndicatorRow, ObjectTerm, TermKeyKind, find_report_time, hash};
use crate::audience::{ReportAudience, ReportMarking};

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
    /// The author's date, which is never later than `time`.
    pub(crate) reported: UnixSeconds,
    /// The index of the part that states this date.
    dated_part: u8,
    /// Whether it is a situation report, which repeats other objects.
    pub(crate) is_report: bool,
    pub(crate) source: Arc<ObjectAttribution>,
    pub(crate) format: &'static str,
    /// The label of the object as a whole.
    pub(super) tlp: Tlp,
    /// Totals of the object's units, grouped by label. The label of the object as a whole comes first.
    parts: Box<[LabelTotals]>,
    /// Keys of the values, campaigns and vulnerabilities that the object mentions, sorted.
    pub(crate) terms: Box<[ObjectTerm]>,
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
    /// Sums up the facts (`rows`) that were extracted from one object into the compact statistics that reports keep
    /// in memory. `lists` are the lists of likely false positives. Only one in 2^`sampling` of the object's values
    /// is kept. Returns `None` if its format is unknown, or if it only refers to another object, as an early
    /// warning does to its alert.
    pub(super) fn from_rows(
        arrival: &Arrival<'_>,
        rows: Vec<ActivityRow>,
        formats: &Formats,
        lists: &WarningLists,
        sampling: u32,
    ) -> Option<Self> {
        // Find the sharing label and hub of the whole object, and the date that it reports for itself.
        let (label, hub) = arrival.label_and_hub(&rows)?;
        let (reported, dated_by) = find_report_time(&rows, arrival.time);

        let mut totals = RowTotals::default();
        for row in rows {
            totals.add_row(row, lists);
        }

        // A part is all the content with one label. Remember which part states the report's date.
        let dated_part = match dated_by.and_then(|label| find_or_add_part(&mut totals.parts, label)) {
            Some((number, _)) => number,
            None => 0,
        };
        let delay = totals.compute_delay(arrival.time);

        // Terms are the topics and values that the object mentions. A situation report quotes other objects, whose
        // terms must not count twice.
        let terms = if totals.is_report { Box::default() } else { sort_and_dedup(totals.terms) };

        // Recipients and withdrawal are not in the rows, so those fields start empty.
        let mut stats = Self {
            uuid: arrival.uuid,
            stamp: arrival.stamp,
            time: arrival.time,
            reported,
            dated_part,
            is_report: totals.is_report,
            source: Arc::new(ObjectAttribution { hub, contributor: totals.contributor.unwrap_or_default() }),
            format: formats.get(arrival.media_type).ok()?.name(),
            tlp: label.tlp,
            parts: totals.parts.into(),
            terms,
            lacks_terms: false,
            went_to_all: None,
            values: sort_and_dedup(totals.values),
            consumers: Box::default(),
            listed: totals.listed,
            has_context: totals.has_context,
            withdrawn: None,
            delay,
        };
        stats.downsample_values(sampling);
        Some(stats)
    }

    /// A grouping key. Objects with the same hub, format, labels and totals pass the same filters, so one check covers them all.
    pub(super) fn class_key(&self) -> impl Ord {
        (self.source.hub, self.format, self.tlp, self.went_to_all, self.lacks_terms, self.dated_part, &*self.parts)
    }

    /// Totals for all parts that the viewer sees.
    pub(super) fn sum_all_parts(&self) -> VisibleTotals {
        VisibleTotals { tlp: self.tlp, ..sum_parts(self.parts.iter(), u64::MAX) }
    }

    /// Totals for the parts that `audience` (by default the viewer) may see, or `None` if it may not see the object.
    pub(crate) fn sum_visible_parts(&self, audience: Option<ReportAudience>, now: u64) -> Option<VisibleTotals> {
        let Some(audience) = audience else { return Some(self.sum_all_parts()) };
        let parts = self.parts.iter().filter(|part| audience.may_use(&part.label, now));
        self.is_visible_to(audience, now).then(|| sum_parts(parts, now))
    }

    pub(crate) fn is_term_visible(&self, term: ObjectTerm, audience: Option<ReportAudience>, now: u64) -> bool {
        audience.is_none_or(|audience| {
            self.is_visible_to(audience, now) && self.is_part_visible(term.part(), audience, now)
        })
    }

    /// The keys of the terms that `audience` may see, in ascending order. Keys may repeat.
    pub(crate) fn visible_keys(
        &self,
        audience: Option<ReportAudience>,
        now: u64,
    ) -> impl Iterator<Item = ActivityTermKey> {
        self.terms.iter().filter(move |term| self.is_term_visible(**term, audience, now)).map(|term| term.key())
    }

    /// The keys of the actors, malware, campaigns and vulnerabilities that `audience` may see.
    pub(crate) fn visible_subject_keys(
        &self,
        audience: ReportAudience,
        now: u64,
    ) -> impl Iterator<Item = ActivityTermKey> {
        let subjects = self.terms.iter().rev().take_while(|term| term.key().kind() != TermKeyKind::Value);
        subjects.filter(move |term| self.is_term_visible(**term, Some(audience), now)).map(|term| term.key())
    }

    /// Whether `audience` may see the author's date. If not, the object counts at its arrival.
    pub(crate) fn is_date_visible(&self, audience: Option<ReportAudience>, now: u64) -> bool {
        audience.is_none_or(|audience| self.is_part_visible(self.dated_part.into(), audience, now))
    }

    /// Keeps one in 2^`sampling` values, chosen consistently across objects. Returns how many remain.
    pub(super) fn downsample_values(&mut self, sampling: u32) -> usize {
        self.values = self.values.iter().copied().filter(|value| value.trailing_zeros() >= sampling).collect();
        self.values.len()
    }

    /// Records who reported sightings, excluding the origin hub and its accounts.
    pub(super) fn record_sighting_reporters(
        &mut self,
        sightings: &[VisibleSighting],
        origin: &HubId,
        this_hub: &HubId,
    ) {
        let seen = sightings.iter().filter(|visible| visible.reported.sighting.kind == SightingKind::Seen);
        let consumers = seen.filter_map(|visible| match &visible.reported.reporter {
            SightingReporter::Account { organisation, .. } => (origin != this_hub).then(|| hash(organisation)),
            SightingReporter::Hub { hub, is_passed_on, .. } => (hub != origin || *is_passed_on).then(|| hash(hub)),
        });
        self.consumers = sort_and_dedup(consumers.collect());
    }

    fn is_visible_to(&self, audience: ReportAudience, now: u64) -> bool {
        let is_common = self.went_to_all == Some(true) && self.source.hub.is_some();
        self.is_part_visible(0, audience, now) && (is_common || !audience.is_shared)
    }

    fn is_part_visible(&self, part: usize, audience: ReportAudience, now: u64) -> bool {
        self.parts.get(part).is_some_and(|part| audience.may_use(&part.label, now))
    }
}

/// What the rows of one object add up to. Most fields become those of its [`ObjectStats`].
#[derive(Default)]
struct RowTotals {
    parts: Vec<LabelTotals>,
    terms: Vec<ObjectTerm>,
    values: Vec<u64>,
    contributor: Option<String>,
    /// The earliest time at which any indicator was seen.
    first_seen: Option<u64>,
    /// When the sender of an alert became aware.
    aware_at: Option<u64>,
    listed: u32,
    has_context: bool,
    is_report: bool,
}

impl RowTotals {
    /// Adds one row of the object's extract. A row whose label no longer fits into `parts` is skipped.
    fn add_row(&mut self, row: ActivityRow, lists: &WarningLists) {
        match row {
            ActivityRow::Part(label, sector_bits) => {
                let Some((_, part)) = find_or_add_part(&mut self.parts, label) else { return };
                part.sectors = part.sectors.union(Sectors::from_bits(sector_bits));
                self.has_context |= sector_bits != 0;
            }
            ActivityRow::Contributor(name) => {
                // The first one counts.
                self.contributor.get_or_insert(name);
            }
            ActivityRow::Topic(label, key) => {
                let Some((number, _)) = find_or_add_part(&mut self.parts, label) else { return };
                self.terms.push(ObjectTerm::new(ActivityTermKey(key), number));
            }
            ActivityRow::Indicator(indicator) => self.add_indicator(indicator, lists),
            ActivityRow::Alert { has_description, aware_at } => {
                self.has_context |= has_description;
                self.aware_at = aware_at;
            }
            ActivityRow::Report => self.is_report = true,
            ActivityRow::Dates(..) => {}
        }
    }

    fn add_indicator(&mut self, indicator: IndicatorRow, lists: &WarningLists) {
        let Some((number, part)) = find_or_add_part(&mut self.parts, indicator.label) else { return };
        for (value, is_compared) in indicator.values {
            self.values.push(value);
            if is_compared {
                self.terms.push(ObjectTerm::new(ActivityTermKey::from_value_hash(value), number));
            }
        }

        self.first_seen = self.first_seen.into_iter().chain(indicator.first_seen).min();
        self.has_context |= indicator.has_comment;
        if let Some((type_name, value)) = &indicator.detected {
            part.indicators += 1;
            self.listed += u32::from(!lists.find(type_name, value).is_empty());
        }
    }

    /// Computes how long the object took to arrive. Times after the arrival are ignored.
    fn compute_delay(&self, arrival: UnixSeconds) -> Option<SharingDelay> {
        let seconds_since =
            |time: u64| arrival.0.checked_sub(time).map(|delay| u32::try_from(delay).unwrap_or(u32::MAX));
        if let Some(seconds) = self.aware_at.and_then(seconds_since) {
            return Some(SharingDelay::Warning(seconds));
        }
        self.first_seen.and_then(seconds_since).map(SharingDelay::Release)
    }
}

/// Finds or adds the part for a marking, with its index. Units beyond 256 distinct labels are not counted.
fn find_or_add_part(parts: &mut Vec<LabelTotals>, label: ReportMarking) -> Option<(u8, &mut LabelTotals)> {
    let position = parts.iter().position(|part| part.label == label).unwrap_or(parts.len());
    let number = u8::try_from(position).ok()?;
    if position == parts.len() {
        parts.push(LabelTotals { label, sectors: Sectors::default(), indicators: 0 });
    }
    Some((number, parts.get_mut(position)?))
}

fn sum_parts<'p>(parts: impl Iterator<Item = &'p LabelTotals>, now: u64) -> VisibleTotals {
    let nothing = VisibleTotals { tlp: Tlp::Clear, pap: Pap::Clear, sectors: Sectors::default(), indicators: 0 };
    parts.fold(nothing, |sum, part| VisibleTotals {
        tlp: sum.tlp.max(part.label.tlp_at(now)),
        pap: sum.pap.max(part.label.pap),
        sectors: sum.sectors.union(part.sectors),
        indicators: sum.indicators + part.indicators,
    })
}

fn sort_and_dedup<T: Ord>(mut items: Vec<T>) -> Box<[T]> {
    items.sort_unstable();
    items.dedup();
    items.into()
}

/// Versions of an object that are searched for the first visible one.
const VERSIONS_MAX: usize = 64;

/// What counting needs to know of an object besides its rows.
pub(super) struct Arrival<'a> {
    pub(super) uuid: ObjectUuid,
    /// The object's version, and the digest of the access grant used to read it.
    pub(super) stamp: (ObjectVersion, u64),
    pub(super) time: UnixSeconds,
    pub(super) media_type: &'a str,
    hub: Option<HubId>,
}

impl<'a> Arrival<'a> {
    pub(super) fn from_scanned(object: &ScannedObject<'a>) -> Self {
        Self {
            uuid: object.uuid,
            stamp: (object.version, object.grant_digest),
            time: object.stored,
            media_type: object.media_type,
            hub: Some(object.origin),
        }
    }

    pub(super) fn from_handle(handle: &'a ObjectHandle, grant: &ReadGrant, time: UnixSeconds) -> Self {
        Self {
            uuid: handle.object.uuid,
            stamp: (handle.object.version, grant.digest()),
            time,
            media_type: handle.media_type().unwrap_or_default(),
            hub: (!grant.is_anonymous()).then_some(handle.origin),
        }
    }

    /// The label of the object as a whole, and its hub unless that is withheld. `None` if the object is not counted.
    pub(super) fn label_and_hub(&self, rows: &[ActivityRow]) -> Option<(ReportMarking, Option<HubId>)> {
        let ActivityRow::Part(label, _) = rows.first()? else { return None };
        let hub = if label.is_anonymous { None } else { self.hub };
        Some((*label, hub))
    }
}

/// An object's newest version, even if it is withdrawn or hidden, and when its first visible version was reported.
pub(super) fn find_newest_version(
    reader: &Reader<'_>,
    uuid: &ObjectUuid,
) -> Result<Option<(ObjectHandle, UnixSeconds)>, ServiceError> {
    let mut versions = reader.list_version_handles(uuid)?;
    let Some(newest) = versions.pop().filter(|newest| !newest.is_auxiliary()) else { return Ok(None) };
    let mut time = reader.load_report_time(&newest)?;
    for earlier in versions.iter().take(VERSIONS_MAX) {
        if reader.decide_grant_uncached(earlier)?.is_some() {
            time = reader.load_report_time(earlier)?;
            break;
        }
    }
    Ok(Some((newest, time)))
}
