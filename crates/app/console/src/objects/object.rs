//! The page of one object: its content, who sent it, who has seen it, and what can be done with it.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_analysis::exploited::ExploitedListStore;
use cresset_analysis::pages::{RelatedObjectsCard, SEARCH};
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader};
use cresset_hub::catalog::source_name;
use cresset_hub::error::ServiceError;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::publish::queued;
use cresset_hub::text::{UNDATED, day, days};
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_interop::attachment::ATTACHMENT_MEDIA_TYPE;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, StatusTone, Viewer, object_id, render};
use tokio::time::Instant;

use super::content::{ObjectPageKind, ObjectRequest, PagedObjectContent};
use super::download::conversions;
use super::naming::{CLOSED, TitledObject, origin};
use super::outline::TopicNameList;
use super::sightings::{ObjectSightingCounts, SightingRowCounts};
use super::units::{self, UnitRow};
use crate::cases::{NotesCard, own_page};

const VERSIONS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "objects/object.html")]
struct ObjectPage {
    page: Page,
    uuid: String,
    /// Whether the page lists all units instead of using the type-specific layout.
    as_parts: bool,
    /// Whether the object has TLP:RED content that the viewer may open but has not opened yet.
    has_closed_red: bool,
    /// `None` if the whole object is unopened TLP:RED.
    details: Option<ObjectPageDetails>,
    related: Option<RelatedObjectsCard>,
    notes: Option<NotesCard>,
}

struct ObjectPageDetails {
    title: String,
    /// The display name of the object's type, such as "Security advisory".
    what: &'static str,
    may_concern_constituents: bool,
    tlp: Tlp,
    limits: Vec<String>,
    content: PagedObjectContent,
    conversions: Vec<(&'static str, &'static str)>,
    /// The days on which the activity was seen.
    observed: Option<String>,
    reported: String,
    creator: String,
    origin: String,
    stored: UnixSeconds,
    /// Whether this hub published the object, and so can withdraw it.
    is_local: bool,
    /// Whether the object was transferred from another consortium.
    is_imported: bool,
    /// The log origin and leaf index; `None` if they would identify an anonymous publisher.
    leaf: Option<(String, u64)>,
    anchoring: (StatusTone, String),
    /// The number of other hubs that have countersigned the log entry. They say nothing about the content.
    witnesses: usize,
    /// The direct deliveries that still wait.
    queued: Vec<String>,
    versions: Vec<ObjectHandle>,
    sightings: ObjectSightingCounts,
    inputs: Vec<TitledObject>,
}

type ExploitedState = State<Arc<ExploitedListStore>>;

pub(super) async fn show(state: ExploitedState, viewer: Viewer, id: Path<String>, fields: FormFields) -> PageResult {
    page(viewer, &id, ObjectRequest { exploited: state.0, fields, as_parts: false, opens_red: false }).await
}

/// Opening TLP:RED requires a POST, so that a link or prefetch cannot cause a logged read.
pub(super) async fn open_red(state: ExploitedState, viewer: Viewer, id: Path<String>, form: Form) -> PageResult {
    page(viewer, &id, ObjectRequest { exploited: state.0, fields: form.fields, as_parts: false, opens_red: true }).await
}

pub(super) async fn parts(state: ExploitedState, viewer: Viewer, id: Path<String>, fields: FormFields) -> PageResult {
    page(viewer, &id, ObjectRequest { exploited: state.0, fields, as_parts: true, opens_red: false }).await
}

pub(super) async fn red_parts(state: ExploitedState, viewer: Viewer, id: Path<String>, form: Form) -> PageResult {
    page(viewer, &id, ObjectRequest { exploited: state.0, fields: form.fields, as_parts: true, opens_red: true }).await
}

async fn page(viewer: Viewer, uuid: &str, request: ObjectRequest) -> PageResult {
    let started = Instant::now();
    let id = object_id(uuid)?;
    let person = viewer.clone();
    let read = viewer.read(move |reader| {
        let Some(handle) = reader.current(&id)? else { return Ok(None) };
        let with_red = reader.with_red();
        let Some(grant) = with_red.visibility(&handle)?.grant() else { return Ok(None) };
        if handle.media_type() == Some(ALERT_MEDIA_TYPE) && !request.as_parts {
            return Ok(Some(Redirect::to(&format!("/alerts/{}", id.hyphenated())).into_response()));
        }
        let has_red = grant.strictest_tlp() == Tlp::Red;
        if handle.media_type() == Some(ATTACHMENT_MEDIA_TYPE) && !request.as_parts && !has_red {
            return Ok(Some(Redirect::to(&format!("/attachments/{}", id.hyphenated())).into_response()));
        }
        let request = ObjectRequest { opens_red: has_red && request.opens_red, ..request };
        let shown = if request.opens_red { with_red.open(&handle)? } else { reader.open(&handle)? };
        let overview = shown.as_ref().filter(|_| !request.as_parts);
        if let Some(path) =
            overview.filter(|_| !request.opens_red).map(|it| own_page(reader, it)).transpose()?.flatten()
        {
            return Ok(Some(Redirect::to(&path).into_response()));
        }
        let notes = overview.map(|shown| NotesCard::new(&person, reader, shown)).transpose()?;
        let reader = if request.opens_red { &with_red } else { reader };
        let related =
            shown.as_ref().filter(|_| !request.as_parts).map(|shown| RelatedObjectsCard::new(&person, reader, shown));
        let related = related.transpose()?;
        let details = shown.map(|shown| ObjectPageDetails::new(&person, reader, &shown, &request)).transpose()?;
        let has_closed_red = has_red && !request.opens_red;
        if !has_closed_red && details.is_none() {
            return Ok(None);
        }
        let page = person.page(SEARCH, details.as_ref().map_or(CLOSED, |details| &details.title));
        let uuid = id.hyphenated();
        render(&ObjectPage { page, uuid, as_parts: request.as_parts, has_closed_red, details, related, notes })
            .map(Some)
    });
    let Some(response) = read.await? else {
        pad_latency(started).await;
        return Err(PageError::not_found());
    };
    Ok(response)
}

impl ObjectPage {
    /// The page of a topic or a tag.
    fn url_of(&self, names: &TopicNameList, name: &str) -> String {
        names.kind.map_or_else(|| self.page.tag_url(name), |kind| self.page.topic_url(kind.name(), name))
    }
}

impl ObjectPageDetails {
    fn new(
        viewer: &Viewer,
        reader: &Reader<'_>,
        shown: &AuthorisedView,
        request: &ObjectRequest,
    ) -> Result<Self, PageError> {
        let context = viewer.context();
        let handle = shown.handle();
        let grant = shown.grant();
        let snapshot = context.hub.membership();
        let logs = snapshot.roster.hub(&handle.origin).filter(|_| !grant.is_anonymous()).map(|hub| &hub.logs);
        let log = logs.and_then(|logs| logs.iter().find(|log| log.id == handle.object.log));
        let mut versions = Vec::new();
        for version in reader.versions(&handle.object.uuid)?.into_iter().rev() {
            if versions.len() < VERSIONS_MAX && !version.is_withdrawn && reader.superseded_grant(&version)?.is_some() {
                versions.push(version);
            }
        }
        let mut inputs = Vec::new();
        for input in reader.inputs(handle)? {
            inputs.extend(TitledObject::new(reader, &input.object.uuid)?);
        }
        let schema = units::schema(context, shown);
        let all = shown.view().units();
        let media_type = shown.view().share().media_type.as_str();
        let (kind, what) = ObjectPageKind::of(media_type);
        let content = PagedObjectContent::new(viewer, reader, shown, request)?;
        let times = shown.times(schema);
        let witnessed = context.access.anchoring(handle)?;
        let transferred = reader.transferred(shown)?;
        let is_local = handle.origin == context.hub.id();
        // A direct delivery reveals that the object has TLP:RED parts, and who gets them.
        let waiting = if is_local && grant.strictest_tlp() == Tlp::Red {
            context.publisher.still_queued(&handle.object.uuid).map_err(ServiceError::from)?
        } else {
            Vec::new()
        };
        Ok(Self {
            title: units::heading(context, shown),
            what,
            may_concern_constituents: kind.may_concern_constituents(),
            tlp: grant.strictest_tlp(),
            limits: units::object_limits(context, shown),
            conversions: if content.overview.has_indicators { conversions(media_type) } else { Vec::new() },
            content,
            observed: times.observed.map(|(first, last)| days(first, last)),
            reported: day(times.reported) + if times.is_undated { UNDATED } else { "" },
            creator: source_name(schema, all),
            origin: transferred.map_or_else(|| origin(&context.hub, handle, grant), |from| from.to_string()),
            stored: handle.stored,
            is_local,
            queued: queued::describe(&waiting),
            is_imported: shown.view().share().origin_proof.is_some(),
            leaf: log.map(|log| (log.origin.to_string(), handle.object.index.0)),
            anchoring: anchoring(witnessed.level),
            witnesses: witnessed.confirmed_by,
            versions,
            sightings: ObjectSightingCounts::new(context, context.sightings.visible(reader, handle)?),
            inputs,
        })
    }

    fn sightings_of(&self, unit: &UnitRow) -> SightingRowCounts {
        unit.uuid.and_then(|uuid| self.sightings.by_unit.get(&uuid).copied()).unwrap_or_default()
    }

    /// Whether a unit's marking differs from the page's, which shows the strictest TLP of all units.
    fn differs(&self, unit: &UnitRow) -> bool {
        unit.tlp != self.tlp || !unit.limits.is_empty()
    }
}

fn anchoring(level: AnchoringLevel) -> (StatusTone, String) {
    match level {
        AnchoringLevel::Confirmed | AnchoringLevel::Signed => (StatusTone::Info, "Signed by its hub".to_owned()),
        AnchoringLevel::Pending => (StatusTone::Idle, "Not signed yet".to_owned()),
        AnchoringLevel::Held => (StatusTone::Bad, "Its hub's records conflict".to_owned()),
    }
}
