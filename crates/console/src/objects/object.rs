//! One object: its units, markings, versions, sightings and provenance.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Path;
use cresset_gateway::GatewayContext;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::{AnchoringSummary, AuthorisedView, ObjectHandle, Reader};
use cresset_hub::catalog::source_name;
use cresset_hub::detection::Detector;
use cresset_hub::log::anchoring::Level;
use cresset_hub::sightings::{Reporter, VisibleSighting};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::short_name;
use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use tokio::time::Instant;

use super::pager::Pager;
use super::row::{CLOSED, origin};
use super::units::{self, UnitRow};
use crate::frame::{Fields, Form, Nav, Page, PageError, PageResult, Viewer, render};
use crate::ui::Tone;
use crate::ui::text::{counted, country};

/// Versions that are listed, the newest first.
const VERSIONS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "objects/object.html")]
struct ObjectPage {
    page: Page,
    uuid: String,
    /// Whether it has TLP:RED that the viewer may open and has not.
    has_closed_red: bool,
    /// `None` while all of it is closed.
    details: Option<Details>,
}

struct Details {
    title: String,
    tlp: Tlp,
    limits: Vec<String>,
    units: Vec<UnitRow>,
    pager: Pager,
    format: String,
    creator: String,
    origin: String,
    is_local: bool,
    /// The origin of its log and its index there, unless that would name an anonymous publisher.
    leaf: Option<(String, u64)>,
    anchoring: (Tone, String),
    versions: Vec<ObjectHandle>,
    sightings: Sightings,
}

/// Tallies of sightings.
#[derive(Default)]
struct Sightings {
    by_reporter: BTreeMap<String, Tally>,
    by_unit: BTreeMap<ObjectUuid, Tally>,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    seen: u64,
    false_positives: u64,
    last: UnixSeconds,
}

pub(super) async fn show(viewer: Viewer, Path(uuid): Path<String>, query: Fields) -> PageResult {
    page(viewer, &uuid, query, false).await
}

/// Only a form opens TLP:RED: a link or a prefetch must not write to the reading log.
pub(super) async fn open_red(viewer: Viewer, Path(uuid): Path<String>, form: Form) -> PageResult {
    page(viewer, &uuid, form.fields, true).await
}

async fn page(viewer: Viewer, uuid: &str, request: Fields, opens_red: bool) -> PageResult {
    let (started, context) = (Instant::now(), viewer.context().clone());
    let id = ObjectUuid::parse_hyphenated(&uuid.to_lowercase()).map_err(|_| PageError::not_found())?;
    let read = viewer.read(move |reader| {
        let Some(handle) = reader.current(&id)? else { return Ok(None) };
        let Some(grant) = reader.visibility(&handle)?.grant() else { return Ok(None) };
        let (has_red, quiet) = (grant.strictest_tlp() == Tlp::Red, reader.without_red());
        let reader = if opens_red { reader } else { &quiet };
        let details = |shown| Details::new(&context, reader, &shown, &request, has_red && opens_red);
        let details = reader.open(&handle)?.map(details).transpose()?;
        let has_closed_red = has_red && !opens_red;
        Ok((has_closed_red || details.is_some()).then_some((has_closed_red, details)))
    });
    let Some((has_closed_red, details)) = read.await? else {
        pad_latency(started).await;
        return Err(PageError::not_found());
    };
    let title = details.as_ref().map_or(CLOSED, |details| &details.title);
    render(&ObjectPage { page: viewer.page(Nav::Search, title), uuid: id.hyphenated(), has_closed_red, details })
}

impl Details {
    fn new(
        context: &GatewayContext,
        reader: &Reader<'_>,
        shown: &AuthorisedView,
        request: &Fields,
        is_opened: bool,
    ) -> Result<Self, PageError> {
        let (handle, grant, snapshot) = (shown.handle(), shown.grant(), context.hub.membership());
        let pager = Pager::new(request, shown.view().units().len(), is_opened);
        let logs = snapshot.roster.hub(&handle.origin).filter(|_| !grant.is_anonymous()).map(|hub| &hub.logs);
        let log = logs.and_then(|logs| logs.iter().find(|log| log.id == handle.object.log));
        let mut versions = Vec::new();
        for version in reader.versions(&handle.object.uuid)?.into_iter().rev() {
            if versions.len() < VERSIONS_MAX && !version.is_withdrawn && reader.superseded_grant(&version)?.is_some() {
                versions.push(version);
            }
        }
        let mut rows = units::rows(context, shown, pager.range());
        add_scores(context, reader, shown, &mut rows)?;
        Ok(Self {
            title: units::heading(context, shown),
            tlp: grant.strictest_tlp(),
            limits: units::object_limits(context, shown),
            units: rows,
            pager,
            format: short_name(&shown.view().share().media_type).to_uppercase(),
            creator: source_name(units::schema(context, shown), shown.view().units()),
            origin: origin(&context.hub, handle, grant),
            is_local: handle.origin == context.hub.id(),
            leaf: log.map(|log| (log.origin.to_string(), handle.object.index.0)),
            anchoring: anchoring(context.access.anchoring(handle)?),
            versions,
            sightings: Sightings::new(context, context.sightings.visible(reader, handle)?),
        })
    }

    fn sightings_of(&self, unit: &UnitRow) -> Tally {
        unit.uuid.and_then(|uuid| self.sightings.by_unit.get(&uuid).copied()).unwrap_or_default()
    }
}

/// Says below each value for detection what its score is, or why it is not used.
fn add_scores(
    context: &GatewayContext,
    reader: &Reader<'_>,
    shown: &AuthorisedView,
    rows: &mut [UnitRow],
) -> Result<(), PageError> {
    let mut rows: BTreeMap<ObjectUuid, &mut UnitRow> =
        rows.iter_mut().filter_map(|row| Some((row.uuid?, row))).collect();
    let all = indicators(units::schema(context, shown), shown.view());
    let on_page: Vec<Indicator> = all.filter(|it| it.to_detect && rows.contains_key(&it.uuid)).collect();
    let detector = Detector::new(reader, &context.sightings)?.with_scores();
    for (indicator, decision) in on_page.iter().zip(detector.decide_each(Some(shown.handle()), &on_page)?) {
        let remark = match (decision.is_fit(), decision.assessment.hubs) {
            (false, _) => format!("not for detection: {decision}"),
            (true, 0 | 1) => format!("score {}", decision.score),
            (true, hubs) => format!("score {}, from {hubs} hubs", decision.score),
        };
        if let Some(row) = rows.get_mut(&indicator.uuid) {
            row.remarks.push(remark);
        }
    }
    Ok(())
}

fn anchoring(summary: AnchoringSummary) -> (Tone, String) {
    match summary.level {
        Level::Confirmed => (Tone::Ok, format!("Confirmed by {}", counted(summary.confirmed_by, "other state"))),
        Level::Signed => (Tone::Info, "Signed, not confirmed yet".to_owned()),
        Level::Pending => (Tone::Idle, "Not signed yet".to_owned()),
        Level::Held => (Tone::Bad, "Its log has forked".to_owned()),
    }
}

impl Sightings {
    fn new(context: &GatewayContext, visible: Vec<VisibleSighting>) -> Self {
        let (snapshot, mut tallies) = (context.hub.membership(), Self::default());
        for VisibleSighting { reported, is_attributable } in visible {
            let reporter = match &reported.reporter {
                Reporter::Account { .. } => "This hub".to_owned(),
                Reporter::Hub { hub, .. } => {
                    let hub = snapshot.roster.hub(hub).filter(|_| is_attributable);
                    hub.map_or_else(|| "Not named".to_owned(), |hub| country(hub.country))
                }
            };
            let sighting = reported.sighting;
            let by_reporter = tallies.by_reporter.entry(reporter).or_default();
            for tally in [by_reporter, tallies.by_unit.entry(sighting.attribute).or_default()] {
                tally.seen += u64::from(sighting.kind == SightingKind::Seen);
                tally.false_positives += u64::from(sighting.kind == SightingKind::FalsePositive);
                tally.last = tally.last.max(sighting.seen);
            }
        }
        tallies
    }
}
