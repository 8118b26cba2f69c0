//! Who has seen the indicators of an object, and the form that reports a sighting.

use std::collections::BTreeMap;

use axum::extract::Path;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::sightings::{SightingAuthority, SightingReporter, VisibleSighting};
use cresset_interop::indicator::indicators;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_ui::text::look_up_country_name;
use cresset_ui::{Form, PageError, PageResult, Tab, Viewer, parse_local_path, parse_object_id, redirect_to};

const SOURCE: &str = "console";

#[derive(Default)]
pub(super) struct ObjectSightingCounts {
    pub(super) by_reporter: BTreeMap<String, SightingRowCounts>,
    pub(super) by_unit: BTreeMap<ObjectUuid, SightingRowCounts>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct SightingRowCounts {
    pub(super) seen: u64,
    pub(super) false_positives: u64,
    pub(super) last: UnixSeconds,
    /// Whether this hub's own organisation has reported a false positive.
    pub(super) is_disputed_here: bool,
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
    let schema = super::units::find_schema(context, object);
    for indicator in indicators(schema, object.view()).filter(|indicator| indicator.uuid == attribute) {
        for sighting in sightings.load_false_positives()?.find_sightings_excluding_indicator(reader, &indicator) {
            sightings.remove_first_removable_sighting(principal, &sighting, |uuid| *uuid == sighting)?;
        }
    }

    Ok(())
}
