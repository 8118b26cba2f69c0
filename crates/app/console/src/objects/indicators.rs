//! The indicators of a report and the events of an IntelMQ batch, who has seen them, and the form that reports a sighting.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Path;
use cresset_analysis::find_schema;
use cresset_analysis::pages::indicators::{IndicatorFilter, IndicatorTableRow};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::detection::{DetectionDecision, IndicatorAssessor};
use cresset_hub::sightings::{SightingAuthority, SightingReporter, VisibleSighting};
use cresset_interop::indicator::{Indicator, indicators, located_indicators};
use cresset_interop::observable::values_in;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;
use cresset_ui::text::{humanise_identifier, look_up_country_name};
use cresset_ui::{Form, PageError, PageResult, Tab, Viewer, parse_local_path, parse_object_id, redirect_to};

use super::outline;
use super::outline::{UnitRow, read_field_text, shorten_to_line};

/// Maximum number of units of one IntelMQ event to scan for additional values.
const EVENT_UNITS_MAX: usize = 8;
const FIELD_CHARS_MAX: usize = 200;

pub(super) struct IndicatorRow {
    unit: UnitRow,
    /// `None` unless the indicator is marked for detection.
    decision: Option<DetectionDecision>,
    /// Whether its value is reported as a false positive, in this or another object.
    is_reported: bool,
    event: Option<IntelMqEventDetails>,
}

/// The details of an IntelMQ event other than its main value.
struct IntelMqEventDetails {
    time: String,
    classification: String,
    malware: Option<String>,
    values: Vec<String>,
}

/// Narrows the positions of an object's rows to those with an indicator that the filter accepts.
pub(super) fn filter_positions(
    context: &GatewayContext,
    object: &AuthorisedView,
    positions: &[usize],
    filter: &IndicatorFilter,
) -> Vec<usize> {
    // The row of an IntelMQ event stands for all values within it.
    let accepted = located_indicators(find_schema(context, object), object.view())
        .filter(|(.., indicator)| filter.accepts(indicator))
        .flat_map(|(position, parent, _)| parent.into_iter().chain([position]));
    let accepted = BTreeSet::from_iter(accepted);
    positions.iter().copied().filter(|position| accepted.contains(position)).collect()
}

/// Builds one page of an object's indicator table, with a row for each unit (part of the object) at `positions`,
/// which must be in ascending order. A unit that is meant for detection, such as a malicious address, also gets its
/// score or the reason why it is excluded from detection.
pub(super) fn build_scored_rows(
    context: &GatewayContext,
    reader: &Reader<'_>,
    object: &AuthorisedView,
    positions: &[usize],
) -> Result<Vec<IndicatorRow>, StoreError> {
    // Start with unscored rows, indexed by UUID so that each indicator can find its row.
    let unscored = |unit| IndicatorRow { unit, decision: None, is_reported: false, event: None };
    let mut rows: Vec<_> =
        outline::build_unit_rows_at_positions(context, object, positions).into_iter().map(unscored).collect();
    let mut rows_by_uuid: BTreeMap<_, _> = rows.iter_mut().filter_map(|row| Some((row.unit.uuid?, row))).collect();

    // A unit is at most one indicator, so the rest of a large object need not be read.
    let page_end = positions.last().map_or(0, |position| position + 1);
    let on_page: Vec<Indicator> = indicators(find_schema(context, object), object.view())
        .take(page_end)
        .filter(|indicator| indicator.to_detect && rows_by_uuid.contains_key(&indicator.uuid))
        .collect();

    // Assess the page's indicators in one batch, then copy each result to its row.
    let false_positives = context.sightings.load_false_positives()?;
    let assessor = IndicatorAssessor::new(reader, &context.sightings)?.with_scores();
    let decisions = assessor.assess_indicators(Some(object.handle()), &on_page)?;

    for (indicator, decision) in on_page.iter().zip(decisions) {
        let Some(row) = rows_by_uuid.get_mut(&indicator.uuid) else { continue };

        // Flag a value that somebody has reported as a false positive.
        row.is_reported = !false_positives.find_sightings_excluding_indicator(reader, indicator).is_empty();
        row.decision = Some(decision);
    }
    Ok(rows)
}

impl IndicatorRow {
    /// Adds one unit of this row's IntelMQ event. The unit with a UUID has the details; the others add values.
    fn add_event_unit(&mut self, schema: &dyn Schema, unit: &Unit) {
        if unit.uuid.is_some() {
            self.event = Some(IntelMqEventDetails::new(unit));
            self.unit.remarks = IntelMqEventDetails::format_remarks(unit);
            return;
        }

        // A victim's address could be mistaken for the attacker's here, so only the full unit list shows it.
        let Some(event) = &mut self.event else { return };
        if unit.kind == UnitKind::Attribute && unit.marking.identifier_role == self.unit.role {
            event.values.extend(values_in(schema, unit).next());
            // The values share one check box, so the row is labelled like the strictest.
            self.unit.tlp = self.unit.tlp.max(unit.marking.tlp);
        }
    }

    /// Converts it for the table of a page that is labelled `page_tlp`, the strictest TLP of all units.
    pub(super) fn into_table_row(self, page_tlp: Tlp, sightings: &ObjectSightingCounts) -> IndicatorTableRow {
        let Self { unit, decision, is_reported, event } = self;
        let tally = unit.uuid.and_then(|uuid| sightings.by_unit.get(&uuid).copied()).unwrap_or_default();
        let mut row = IndicatorTableRow {
            id: unit.uuid.map(|uuid| uuid.hyphenated()),
            kind: unit.label,
            values: Vec::from_iter(unit.value),
            text: unit.texts.join(" · "),
            remarks: Vec::from_iter((!unit.remarks.is_empty()).then(|| unit.remarks.join(" · "))),
            folded: unit.folded,
            marking: (unit.tlp != page_tlp || !unit.limits.is_empty()).then(|| (unit.tlp, unit.limits.join(", "))),
            is_confined: unit.tlp == Tlp::Red
                || matches!(unit.role, Some(IdentifierRole::Victim | IdentifierRole::Bystander)),
            seen: tally.seen,
            false_positives: tally.false_positives,
            is_disputed: is_reported || tally.is_disputed_here,
            ..IndicatorTableRow::default()
        };

        if let Some(event) = event {
            row.kind = event.classification;
            row.values.extend(event.values);
            row.malware = event.malware;
            row.remarks.insert(0, event.time);
        }
        if let Some(decision) = &decision {
            row.add_decision(decision);
        }
        if unit.is_cut {
            row.remarks.push("Download the object to see the rest.".to_owned());
        }
        row
    }
}

/// Adds the IntelMQ event details to the rows of a batch.
pub(super) fn add_intelmq_event_details(context: &GatewayContext, object: &AuthorisedView, rows: &mut [IndicatorRow]) {
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return };
    let range = first.unit.position..last.unit.position + EVENT_UNITS_MAX;
    let schema = find_schema(context, object);
    let mut rows: BTreeMap<[u8; 16], _> = rows.iter_mut().filter_map(|row| Some((row.unit.uuid?.0, row))).collect();

    for unit in object.view().units().at(range) {
        if let Some(id) = find_event_id(&unit)
            && let Some(row) = rows.get_mut(&id)
        {
            row.add_event_unit(schema, &unit);
        }
    }
}

/// Returns the id of the IntelMQ event that a unit belongs to, which is the second step of its fields' paths.
fn find_event_id(unit: &Unit) -> Option<[u8; 16]> {
    let PathStep::Uuid(id) = unit.attributes.first()?.path.get(1)? else { return None };
    Some(*id)
}

impl IntelMqEventDetails {
    fn new(unit: &Unit) -> Self {
        let time = read_field_as_shortened_line(unit, "time.source")
            .or_else(|| read_field_as_shortened_line(unit, "time.observation"))
            .unwrap_or_default();
        Self {
            time: time.replacen('T', " ", 1).replace("+00:00", " UTC").replace('Z', " UTC"),
            classification: humanise_identifier(
                read_field_as_shortened_line(unit, "classification.type").unwrap_or_else(|| "event".to_owned()),
            ),
            malware: read_field_as_shortened_line(unit, "malware.name"),
            values: Vec::new(),
        }
    }

    fn format_remarks(unit: &Unit) -> Vec<String> {
        let fields = [
            ("", "classification.identifier"),
            ("port ", "source.port"),
            ("AS", "source.asn"),
            ("", "source.as_name"),
            ("", "source.geolocation.cc"),
            ("", "event_description.text"),
            ("", "comment"),
        ];
        fields
            .into_iter()
            .filter_map(|(prefix, key)| Some(format!("{prefix}{}", read_field_as_shortened_line(unit, key)?)))
            .collect()
    }
}

fn read_field_as_shortened_line(unit: &Unit, key: &str) -> Option<String> {
    read_field_text(unit, key).map(|text| shorten_to_line(&text, FIELD_CHARS_MAX))
}

const SOURCE: &str = "console";

#[derive(Default)]
pub(super) struct ObjectSightingCounts {
    pub(super) by_reporter: BTreeMap<String, SightingRowCounts>,
    by_unit: BTreeMap<ObjectUuid, SightingRowCounts>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct SightingRowCounts {
    pub(super) seen: u64,
    pub(super) false_positives: u64,
    pub(super) last: UnixSeconds,
    /// Whether this hub's own organisation has reported a false positive.
    is_disputed_here: bool,
}

/// The action of a form button. The button's name selects the action, and its value selects the indicator.
#[derive(Clone, Copy)]
enum SightingFormAction {
    Report(SightingKind),
    UndoFalsePositive,
}

const ACTIONS: [(&str, SightingFormAction); 3] = [
    ("seen", SightingFormAction::Report(SightingKind::Seen)),
    ("false-positive", SightingFormAction::Report(SightingKind::FalsePositive)),
    ("undo", SightingFormAction::UndoFalsePositive),
];

impl ObjectSightingCounts {
    /// Counts the sightings and false positives of an object, both by reporting hub and by indicator.
    pub(super) fn new(context: &GatewayContext, visible: Vec<VisibleSighting>) -> Self {
        let snapshot = context.hub.membership();
        let mut tallies = Self::default();

        for entry in visible {
            let reporter = match &entry.reported.reporter {
                SightingReporter::Account { .. } => "This hub".to_owned(),
                SightingReporter::Hub { hub, .. } => match snapshot.roster.hub(hub) {
                    Some(hub) if entry.is_attributable => look_up_country_name(hub.country),
                    _ => "Not named".to_owned(),
                },
            };

            tallies.by_reporter.entry(reporter).or_default().add_sighting(&entry);
            tallies.by_unit.entry(entry.reported.sighting.attribute).or_default().add_sighting(&entry);
        }
        tallies
    }
}

impl SightingRowCounts {
    /// Counts one sighting or false positive.
    fn add_sighting(&mut self, entry: &VisibleSighting) {
        let sighting = entry.reported.sighting;
        self.seen += u64::from(sighting.kind == SightingKind::Seen);
        self.false_positives += u64::from(sighting.kind == SightingKind::FalsePositive);
        self.last = self.last.max(sighting.seen);
        self.is_disputed_here |= is_own_false_positive(entry);
    }
}

fn is_own_false_positive(entry: &VisibleSighting) -> bool {
    entry.reported.authority == SightingAuthority::Hub && entry.reported.sighting.kind == SightingKind::FalsePositive
}

/// Reports an indicator as seen or as a false positive, or takes a false positive back. Then returns to its row.
pub(super) async fn handle_sighting_form(
    viewer: Viewer,
    Path(uuid): Path<String>,
    Form { fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;

    let pressed = ACTIONS.into_iter().find_map(|(name, action)| Some((action, fields.optional_text(name)?)));
    let (action, attribute) =
        pressed.ok_or_else(|| PageError::bad_request("The form does not specify an indicator."))?;
    let event = parse_object_id(&uuid)?;
    let attribute = parse_object_id(&attribute)?;

    let opens_red = fields.has("open", "yes");
    viewer
        .look_up(move |viewer, reader| {
            record_or_remove_sighting(viewer.context(), &reader.with_red_if(opens_red), action, event, attribute)
        })
        .await?;

    let table = parse_local_path(fields.text("back"));
    let table = table.unwrap_or_else(|| Tab::Indicators.path(&format!("/objects/{}", event.hyphenated())));
    let row_url = format!("{table}#i-{}", attribute.hyphenated());
    redirect_to(&row_url)
}

/// Records or removes a sighting of the indicator `attribute` in the object `event`.
fn record_or_remove_sighting(
    context: &GatewayContext,
    reader: &Reader<'_>,
    action: SightingFormAction,
    event: ObjectUuid,
    attribute: ObjectUuid,
) -> Result<(), PageError> {
    // Only an indicator that the viewer may see can be reported.
    let object = reader.get(&event)?.ok_or_else(PageError::not_found)?;
    if !object.view().units().of_kind(UnitKind::Attribute).any(|unit| unit.uuid == Some(attribute)) {
        return Err(PageError::not_found());
    }

    match action {
        SightingFormAction::Report(kind) => {
            let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
            let seen = context.hub.now();
            let sighting = Sighting { uuid, event, attribute, seen, kind };
            context.sightings.store_unless_repeated(reader.principal(), vec![(sighting, SOURCE.to_owned())])?;
        }
        SightingFormAction::UndoFalsePositive => remove_false_positives(context, reader, &object, attribute)?,
    }
    Ok(())
}

/// Removes this hub's own reports that the indicator `attribute` of `object` is a false positive.
fn remove_false_positives(
    context: &GatewayContext,
    reader: &Reader<'_>,
    object: &AuthorisedView,
    attribute: ObjectUuid,
) -> Result<(), PageError> {
    let sightings = &context.sightings;
    let principal = reader.principal();

    // Remove the reports that were made on this object.
    for entry in sightings.list_visible(reader, object.handle())? {
        let sighting = entry.reported.sighting;
        if is_own_false_positive(&entry) && sighting.attribute == attribute {
            sightings.remove_first_removable_sighting(principal, &sighting.uuid, |uuid| *uuid == sighting.uuid)?;
        }
    }

    // The value may have been reported in another object, which may no longer have it.
    let schema = find_schema(context, object);
    for indicator in indicators(schema, object.view()).filter(|indicator| indicator.uuid == attribute) {
        for sighting in sightings.load_false_positives()?.find_sightings_excluding_indicator(reader, &indicator) {
            sightings.remove_first_removable_sighting(principal, &sighting, |uuid| *uuid == sighting)?;
        }
    }

    Ok(())
}
