//! What is stored of every object for counting, with eight-byte keys for the values, campaigns and vulnerabilities that it mentions.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_hub::access::{Extract, ExtractKind, ObjectTimes, RowWriter};
use cresset_hub::catalog::creator_organisation_name;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, AlertKind};
use cresset_interop::background::is_catalogue;
use cresset_interop::benign::is_checked;
use cresset_interop::dates::StatedDates;
use cresset_interop::feature::citations;
use cresset_interop::fields::texts;
use cresset_interop::indicator::{Indicator, located_indicators};
use cresset_interop::misp::served::is_annotation_event;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind, topics};
use cresset_interop::{FormatCategory, Formats, category};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::sector::Sectors;
use cresset_protocol::object::view::VerifiedView;
use minicbor::{Decode, Encode};

use crate::audience::ReportMarking;

/// The tag of a shared situation report. Values that it quotes from other objects are not counted again.
pub(crate) const REPORT_TAG: &str = "situation-report";

/// Has no rows for a catalogue, or for an object that only refers to another, such as an early warning or a note.
pub(crate) struct ActivityExtract;

#[derive(Encode, Decode)]
pub(crate) enum ActivityRow {
    /// The label of some units, and the bits of their sectors. The first row is that of the object as a whole.
    #[n(0)]
    Part(#[n(0)] ReportMarking, #[n(1)] u32),
    /// An organisation that created the object. The first one counts.
    #[n(1)]
    Contributor(#[n(0)] String),
    /// The [`ActivityTermKey`] of a campaign or vulnerability.
    #[n(2)]
    Topic(#[n(0)] ReportMarking, #[n(1)] u64),
    #[n(3)]
    Indicator(#[n(0)] IndicatorRow),
    #[n(4)]
    Alert {
        #[n(0)]
        has_description: bool,
        #[n(1)]
        aware_at: Option<u64>,
    },
    /// The object has the [`REPORT_TAG`].
    #[n(5)]
    Report,
    /// The dates that some units state.
    #[n(6)]
    Dates(#[n(0)] ReportMarking, #[n(1)] StatedDates),
}

/// When an object was reported, and the widest label under which that is stated. Without a date, it is the time of arrival.
pub(super) fn find_report_time(rows: &[ActivityRow], arrival: UnixSeconds) -> (UnixSeconds, Option<ReportMarking>) {
    let stated = rows.iter().filter_map(|row| match row {
        ActivityRow::Dates(label, dates) => Some((*label, *dates)),
        _ => None,
    });
    let merged = stated.clone().fold(StatedDates::default(), |all, (_, dates)| all.merge(dates));
    let label = stated.filter(|(_, dates)| dates.reported() == merged.reported()).map(|(label, _)| label).min();
    (UnixSeconds(ObjectTimes::new(merged, arrival.0).reported), label)
}

#[derive(Encode, Decode)]
pub(crate) struct IndicatorRow {
    #[n(0)]
    pub(super) label: ReportMarking,
    #[n(1)]
    pub(super) has_comment: bool,
    #[n(2)]
    pub(super) first_seen: Option<u64>,
    /// Type and value if it is for detection. Warning lists change, so they are checked on reading.
    #[n(3)]
    pub(super) detected: Option<(String, String)>,
    /// The hash of each value, and whether reports compare that value between hubs.
    #[n(4)]
    pub(super) values: Vec<(u64, bool)>,
}

impl Extract for ActivityExtract {
    const KIND: ExtractKind = ExtractKind::Activity;
    const REVISION: u8 = 2;
    const IS_SCANNED: bool = true;
    type Row = ActivityRow;

    fn covers_media_type(media_type: &str) -> bool {
        category(media_type) == FormatCategory::Content
    }

    /// Reduces an object to the few facts that statistics need, and writes them as `rows`: its labels, dates,
    /// topics and indicators. Each row is tied to a unit (a separately labelled part), so that a reader counts only
    /// what they may see. Writes none for a reference catalogue such as ATT&CK, or for an object that only refers
    /// to another.
    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, ActivityRow>) {
        let schema = formats.schema(&view.share().media_type);
        let units = || view.units().iter().enumerate();

        // The container is the unit with the title and other general fields.
        let Some((container_number, container)) = units().find(|(_, unit)| unit.kind == UnitKind::Container) else {
            return;
        };

        if is_annotation_without_indicators(view) {
            return;
        }
        if is_catalogue(view.units()) {
            // This verdict rests on all units, so it is made anew for a reader who sees only some.
            return rows.declare_dependencies(container_number, 0..view.units().len());
        }

        // An alert is parsed as a whole, so its rows depend on every unit.
        let mut alert: Option<Alert> = None;
        if view.share().media_type == ALERT_MEDIA_TYPE {
            rows.declare_dependencies(container_number, 0..view.units().len());
            alert = formats.rebuild(view).ok().and_then(|document| serde_json::from_slice(&document).ok());
        }

        // An early warning only refers to its alert, which is counted instead.
        if alert.as_ref().is_some_and(|alert| alert.kind == AlertKind::EarlyWarning) {
            return;
        }

        // The container comes first, because the first row gives the label of the whole object.
        add_unit_rows(schema, container_number, &container, rows);
        for (number, unit) in units().filter(|(number, _)| *number != container_number) {
            add_unit_rows(schema, number, &unit, rows);
        }
        if let Some(Alert { description, aware_at, .. }) = alert {
            rows.push(container_number, &ActivityRow::Alert { has_description: !description.is_empty(), aware_at });
        }
        add_indicator_rows(schema, view, rows);
    }
}

/// Whether the object only comments on another, and has no indicators of its own.
fn is_annotation_without_indicators(view: &VerifiedView) -> bool {
    is_annotation_event(&view.share().uuid) && view.units().of_kind(UnitKind::Attribute).next().is_none()
}

impl IndicatorRow {
    fn from_indicator(indicator: Indicator) -> Self {
        let values =
            indicator.observables.iter().map(|value| (hash(value), may_be_attacker_controlled(&indicator, value)));
        Self {
            label: ReportMarking::from_marking(&indicator.marking),
            has_comment: indicator.comment.is_some(),
            first_seen: indicator.first_seen,
            values: values.collect(),
            detected: indicator.to_detect.then_some((indicator.type_name, indicator.value)),
        }
    }
}

fn add_indicator_rows(schema: &dyn Schema, view: &VerifiedView, rows: &mut RowWriter<'_, ActivityRow>) {
    let cited_units = citations(schema, view.units());
    for (number, enclosing, indicator) in located_indicators(schema, view) {
        let mut row = IndicatorRow::from_indicator(indicator);

        // Citing the same source does not relate two objects.
        if cited_units.contains(&number) {
            for (_, is_compared) in &mut row.values {
                *is_compared = false;
            }
        }

        rows.declare_dependencies(number, enclosing);
        rows.push(number, &ActivityRow::Indicator(row));
    }
}

/// Writes the rows for unit `number`: its label and sectors, dates and topics, and any report tag or creator.
fn add_unit_rows(schema: &dyn Schema, number: usize, unit: &Unit, rows: &mut RowWriter<'_, ActivityRow>) {
    let label = ReportMarking::from_marking(&unit.marking);
    let mut sectors = Sectors::default();
    sectors.add_unit(schema, unit);
    rows.push_distinct(number, &ActivityRow::Part(label, sectors.to_bits()));

    let dates = StatedDates::of_unit_in(schema, unit);
    if dates.affects_report_time() {
        rows.push_distinct(number, &ActivityRow::Dates(label, dates));
    }

    for key in topics(schema, unit).iter().filter_map(ActivityTermKey::from_topic) {
        rows.push_distinct(number, &ActivityRow::Topic(label, key.0));
    }
    // The unit may tag its object as a situation report, or name its creator.
    match unit.kind {
        UnitKind::Tag if texts(schema, unit, FieldRoles::LABEL).any(|tag| tag == REPORT_TAG) => {
            rows.push_distinct(number, &ActivityRow::Report);
        }
        UnitKind::Container | UnitKind::Other if texts(schema, unit, FieldRoles::CREATOR_NAME).next().is_some() => {
            let name = creator_organisation_name(schema, &std::iter::once(unit.clone()).collect());
            rows.push_distinct(number, &ActivityRow::Contributor(name));
        }
        _ => {}
    }
}

const KIND_SHIFT: u32 = 54;
const CVE_NUMBER_BITS: u32 = 40;
/// Terms are compared in several passes, so that only a fraction of them is copied at a time.
const PASSES: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TermKeyKind {
    Value,
    /// An actor, a malware family or a campaign.
    Topic,
    Vulnerability,
}

/// A term's kind, packed with 54 bits that identify it: a hash, or for a vulnerability the year and number of its CVE id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ActivityTermKey(pub(crate) u64);

/// A key, and the index of the object part that contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectTerm(u64);

impl ActivityTermKey {
    /// Keys for the values that [an attacker may control](may_be_attacker_controlled).
    pub(crate) fn list_indicator_value_keys(indicator: &Indicator) -> impl Iterator<Item = (Self, &Observable)> {
        let values = indicator.observables.iter().filter(|value| may_be_attacker_controlled(indicator, value));
        values.map(|value| (Self::from_value_hash(hash(value)), value))
    }

    pub(super) fn from_value_hash(hash: u64) -> Self {
        Self::new(TermKeyKind::Value, hash)
    }

    /// Returns the topic's key, or `None` for techniques and products, which unrelated campaigns also share.
    pub(crate) fn from_topic(topic: &Topic) -> Option<Self> {
        match topic.kind {
            TopicKind::Actor | TopicKind::Malware | TopicKind::Campaign => {
                Some(Self::new(TermKeyKind::Topic, hash(topic)))
            }
            TopicKind::Vulnerability => Self::from_cve(&topic.name),
            TopicKind::Technique | TopicKind::Product => None,
        }
    }

    fn from_cve(id: &str) -> Option<Self> {
        let (year, number) = id.strip_prefix("CVE-")?.split_once('-')?;
        let year = year.parse::<u64>().ok()?;
        let number = number.parse::<u64>().ok()?;
        let fits = year < 10_000 && number >> CVE_NUMBER_BITS == 0;
        fits.then(|| Self::new(TermKeyKind::Vulnerability, (year << CVE_NUMBER_BITS) | number))
    }

    pub(crate) fn kind(self) -> TermKeyKind {
        match self.0 >> KIND_SHIFT {
            0 => TermKeyKind::Value,
            1 => TermKeyKind::Topic,
            _ => TermKeyKind::Vulnerability,
        }
    }

    pub(crate) fn to_cve_id(self) -> String {
        let bits = self.0 & ((1 << KIND_SHIFT) - 1);
        format!("CVE-{}-{:04}", bits >> CVE_NUMBER_BITS, bits & ((1 << CVE_NUMBER_BITS) - 1))
    }

    fn new(kind: TermKeyKind, bits: u64) -> Self {
        Self(((kind as u64) << KIND_SHIFT) | (bits & ((1 << KIND_SHIFT) - 1)))
    }
}

impl ObjectTerm {
    pub(crate) fn new(key: ActivityTermKey, part: u8) -> Self {
        Self((key.0 << 8) | u64::from(part))
    }

    pub(crate) fn key(self) -> ActivityTermKey {
        ActivityTermKey(self.0 >> 8)
    }

    pub(crate) fn part(self) -> usize {
        (self.0 & 0xff) as usize
    }
}

/// Returns the keys that are paired with more than one distinct number. `pairs` is called once per pass.
pub(super) fn find_keys_with_several_values<I: Iterator<Item = (ActivityTermKey, u32)>>(
    pairs: impl Fn() -> I,
) -> HashSet<ActivityTermKey> {
    let mut keys = HashSet::new();
    let mut sorted = Vec::new();
    for pass in 0..PASSES {
        sorted.clear();
        sorted.extend(pairs().filter(|(key, _)| key.0 % PASSES == pass));
        sorted.sort_unstable();
        sorted.dedup();
        keys.extend(sorted.chunk_by(|one, other| one.0 == other.0).filter_map(|equal| Some(equal.get(1)?.0)));
    }
    keys
}

/// Whether an attacker may control a value. Links are skipped, since citing the same page does not relate two reports.
fn may_be_attacker_controlled(indicator: &Indicator, value: &Observable) -> bool {
    indicator.type_name != "link" && is_checked(value)
}

/// Extracts and the links in saved reports contain these hashes of values and topics, so they must not change. The standard
/// library does not guarantee its algorithm (SipHash-1-3 with a zero key), so a test pins the results.
pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_the_links_in_reports_of_0_3_0() {
        let topic = Topic::parse("actor:Cozy Bear").unwrap();
        assert_eq!(ActivityTermKey::from_topic(&topic), Some(ActivityTermKey(19_850_153_556_882_479)));
        for (value, key) in [
            ("evil.example.org", 1_711_047_055_516_463),
            ("192.0.2.1", 13_306_405_668_168_957),
            ("https://example.org/a", 6_813_594_930_284_331),
        ] {
            assert_eq!(
                ActivityTermKey::from_value_hash(hash(&Observable::read(value))),
                ActivityTermKey(key),
                "{value}"
            );
        }
    }
}
