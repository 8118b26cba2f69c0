//! Who has seen the indicators of an object, and the form that reports a sighting.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::response::{IntoResponse, Redirect};
use cresset_gateway::GatewayContext;
use cresset_hub::sightings::{SightingAuthority, SightingReporter, VisibleSighting};
use cresset_interop::indicator::indicators;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_ui::text::country;
use cresset_ui::{Form, PageError, PageResult, Viewer, object_id};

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
    pub(super) fn new(context: &GatewayContext, visible: Vec<VisibleSighting>) -> Self {
        let snapshot = context.hub.membership();
        let mut tallies = Self::default();
        for one in visible {
            let reporter = match &one.reported.reporter {
                SightingReporter::Account { .. } => "This hub".to_owned(),
                SightingReporter::Hub { hub, .. } => {
                    let hub = snapshot.roster.hub(hub).filter(|_| one.is_attributable);
                    hub.map_or_else(|| "Not named".to_owned(), |hub| country(hub.country))
                }
            };
            let sighting = one.reported.sighting;
            let by_reporter = tallies.by_reporter.entry(reporter).or_default();
            for tally in [by_reporter, tallies.by_unit.entry(sighting.attribute).or_default()] {
                tally.seen += u64::from(sighting.kind == SightingKind::Seen);
                tally.false_positives += u64::from(sighting.kind == SightingKind::FalsePositive);
                tally.last = tally.last.max(sighting.seen);
                tally.is_disputed_here |= is_own_false_positive(&one);
            }
        }
        tallies
    }
}

fn is_own_false_positive(one: &VisibleSighting) -> bool {
    one.reported.authority == SightingAuthority::Hub && one.reported.sighting.kind == SightingKind::FalsePositive
}

pub(super) async fn report(viewer: Viewer, Path(uuid): Path<String>, Form { fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let pressed = ACTIONS.into_iter().find_map(|(name, action)| Some((action, fields.optional(name)?)));
    let (action, attribute) =
        pressed.ok_or_else(|| PageError::bad_request("The form does not specify an indicator."))?;
    let event = object_id(&uuid)?;
    let attribute = object_id(&attribute)?;
    let context = viewer.context().clone();
    let opens_red = fields.has("open", "yes");
    let done = viewer.read(move |reader| {
        let with_red = reader.with_red();
        let reader = if opens_red { &with_red } else { reader };
        let shown = reader.get(&event)?.ok_or_else(PageError::not_found)?;
        if !shown.view().units().of_kind(UnitKind::Attribute).any(|unit| unit.uuid == Some(attribute)) {
            return Err(PageError::not_found());
        }
        let sightings = &context.sightings;
        let principal = reader.principal();
        match action {
            SightingFormAction::Report(kind) => {
                let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
                let seen = context.hub.now();
                let sighting = Sighting { uuid, event, attribute, seen, kind };
                sightings.report(principal, vec![(sighting, SOURCE.to_owned())])?;
            }
            SightingFormAction::UndoFalsePositive => {
                let own = sightings.visible(reader, shown.handle())?.into_iter().filter(is_own_false_positive);
                for sighting in own.map(|one| one.reported.sighting).filter(|it| it.attribute == attribute) {
                    sightings.remove_own(principal, &sighting.uuid, |uuid| *uuid == sighting.uuid)?;
                }

                // The value may have been reported in another object, which may no longer have it.
                let schema = super::units::schema(&context, &shown);
                for indicator in indicators(schema, shown.view()).filter(|it| it.uuid == attribute) {
                    for sighting in sightings.false_positives()?.sightings_of(reader, &indicator) {
                        sightings.remove_own(principal, &sighting, |uuid| *uuid == sighting)?;
                    }
                }
            }
        }
        Ok(())
    });
    done.await?;
    let page = fields.text("page").parse().unwrap_or(1usize);
    Ok(Redirect::to(&format!("/objects/{}?page={page}#i-{}", event.hyphenated(), attribute.hyphenated()))
        .into_response())
}
