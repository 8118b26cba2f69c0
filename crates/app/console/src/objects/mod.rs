//! The page of one object: its content, who sent it, who has seen it, and the download of the part that the viewer may see.

mod advisory;
mod content;
mod indicators;
pub(crate) mod outline;
#[cfg(test)]
mod pivot_tests;
#[cfg(test)]
mod table_tests;
#[cfg(test)]
mod tests;
pub(crate) mod withdrawals;

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use cresset_analysis::exploited::ExploitedListStore;
use cresset_analysis::find_schema;
use cresset_analysis::pages::{RelatedObjectsCard, SEARCH};
use cresset_control::objects::convert_view;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader};
use cresset_hub::catalog::creator_organisation_name;
use cresset_hub::error::ServiceError;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::publish::queued;
use cresset_hub::text::{UNDATED, format_day_range, format_utc_day};
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_interop::attachment::ATTACHMENT_MEDIA_TYPE;
use cresset_interop::files::{FileKind, file_of};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::{Formats, short_name};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{
    FormFields, Page, PageError, PageResult, PageTabs, StatusTone, Tab, ViewRequest, Viewer, build_download_response,
    parse_object_id, redirect_to, render,
};

use self::content::{ObjectPageKind, ObjectRequest, PagedObjectContent};
use self::indicators::ObjectSightingCounts;
use self::outline::{CLOSED, TitledObject, TopicNameList, format_origin};
use crate::cases::{NotesCard, find_dedicated_page_path};

pub(crate) fn routes(context: &GatewayContext) -> Router {
    Router::new()
        .route("/objects/{uuid}", get(show_object).post(show_object))
        .route("/objects/{uuid}/{tab}", get(show_object).post(show_object))
        .route("/objects/{uuid}/parts", get(show_parts).post(show_parts))
        .route("/objects/{uuid}/download", get(download_object))
        .route("/objects/{uuid}/sightings", post(indicators::handle_sighting_form))
        .with_state(Arc::new(ExploitedListStore::new(context)))
}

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
    tab: Tab,
    tabs: Option<PageTabs>,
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
    anchoring: (StatusTone, &'static str),
    /// The number of other hubs that have countersigned the log entry. They say nothing about the content.
    witnesses: usize,
    /// The direct deliveries that still wait.
    queued: Vec<String>,
    versions: Vec<ObjectHandle>,
    sightings: ObjectSightingCounts,
    inputs: Vec<TitledObject>,
}

type ExploitedState = State<Arc<ExploitedListStore>>;

async fn show_object(
    State(exploited): ExploitedState,
    viewer: Viewer,
    Path(path): Path<Vec<String>>,
    ViewRequest { fields, opens_red }: ViewRequest,
) -> PageResult {
    let (id, tab) = Tab::parse_path(&path)?;
    serve_object_page(viewer, id, ObjectRequest { exploited, fields, tab, as_parts: false, opens_red }).await
}

async fn show_parts(
    State(exploited): ExploitedState,
    viewer: Viewer,
    id: Path<String>,
    ViewRequest { fields, opens_red }: ViewRequest,
) -> PageResult {
    serve_object_page(viewer, &id, ObjectRequest { exploited, fields, tab: Tab::Overview, as_parts: true, opens_red })
        .await
}

async fn serve_object_page(viewer: Viewer, uuid: &str, request: ObjectRequest) -> PageResult {
    let id = parse_object_id(uuid)?;
    let viewer = viewer.with_private_links_if(request.opens_red);
    viewer.look_up(move |viewer, reader| render_object_or_redirect(viewer, reader, &id, request)).await
}

/// Renders the page of an object, or redirects to the dedicated page for its type. TLP:RED is shown only on request.
fn render_object_or_redirect(
    viewer: &Viewer,
    reader: &Reader<'_>,
    id: &ObjectUuid,
    mut request: ObjectRequest,
) -> PageResult {
    let handle = reader.current_handle(id)?.ok_or_else(PageError::not_found)?;
    let grant = reader.with_red().resolve_visibility(&handle)?.grant().ok_or_else(PageError::not_found)?;
    let has_red = grant.strictest_tlp() == Tlp::Red;

    // Some types have their own page, unless the viewer asks for the plain list of the object's parts.
    if !request.as_parts
        && let Some(path) = find_page_for_media_type(&handle, id, has_red)
    {
        return redirect_to(&path);
    }

    // Reading TLP:RED is logged, so it stays closed until the viewer asks for it.
    request.opens_red &= has_red;
    let has_closed_red = has_red && !request.opens_red;
    match reader.with_red_if(request.opens_red).open(&handle)? {
        Some(object) => render_authorised_object_page(viewer, reader, &object, &request, has_closed_red),
        // Nothing is readable without TLP:RED, so the page only offers to open it.
        None if has_closed_red => render(&ObjectPage {
            page: viewer.new_page(SEARCH, CLOSED),
            uuid: id.hyphenated(),
            as_parts: request.as_parts,
            has_closed_red,
            details: None,
            tab: request.tab,
            tabs: None,
            related: None,
            notes: None,
        }),
        None => Err(PageError::not_found()),
    }
}

/// Returns the path of an alert's or an attachment's own page. A TLP:RED attachment has none.
fn find_page_for_media_type(handle: &ObjectHandle, id: &ObjectUuid, has_red: bool) -> Option<String> {
    match handle.media_type()? {
        ALERT_MEDIA_TYPE => Some(format!("/alerts/{}", id.hyphenated())),
        ATTACHMENT_MEDIA_TYPE if !has_red => Some(format!("/attachments/{}", id.hyphenated())),
        _ => None,
    }
}

/// Renders the page of an object that has passed the access check, with its notes and related objects.
/// `has_closed_red` says that it also has parts labelled TLP:RED (the most restricted level), which the viewer may
/// read but has yet to ask for.
fn render_authorised_object_page(
    viewer: &Viewer,
    reader: &Reader<'_>,
    object: &AuthorisedView,
    request: &ObjectRequest,
    has_closed_red: bool,
) -> PageResult {
    let as_parts = request.as_parts;

    let content_reader = &reader.with_red_if(request.opens_red);

    // Cases, notes and messages have their own pages too, but are recognised only once they are open.
    let may_redirect = !as_parts && !request.opens_red;
    if may_redirect && let Some(path) = find_dedicated_page_path(reader, object)? {
        return redirect_to(&path);
    }

    let uuid = object.handle().object.uuid.hyphenated();
    let path = format!("/objects/{uuid}");
    let tab = request.tab;
    let details = ObjectPageDetails::new(viewer, content_reader, object, request)?;
    let content = &details.content;
    if tab == Tab::Indicators && !content.has_indicator_tab() {
        return Err(PageError::not_found());
    }

    // Before they had a tab, the pages of indicators were those of the object.
    if may_redirect
        && tab == Tab::Overview
        && content.has_indicator_tab()
        && let Ok(number) = request.fields.text("page").parse::<usize>()
    {
        return redirect_to(&format!("{}?page={number}", Tab::Indicators.path(&path)));
    }

    // The plain list of an object's parts has no tabs.
    let page = viewer.new_page(SEARCH, &details.title);
    let notes = if as_parts { None } else { Some(NotesCard::new(viewer, reader, object)?) };
    let related =
        if tab == Tab::Related { Some(RelatedObjectsCard::new(viewer, content_reader, object)?) } else { None };
    let tabs = notes.as_ref().map(|notes| {
        let mut tabs = PageTabs::new(path, tab);
        if content.has_indicator_tab() {
            tabs.add(Tab::Indicators, Some(content.count_indicators()));
        }
        tabs.add(Tab::Related, None);
        tabs.add(Tab::Notes, Some(notes.count_notes()));
        if request.opens_red {
            tabs.keep_red_open(&page);
        }
        tabs
    });
    render(&ObjectPage { page, uuid, as_parts, has_closed_red, details: Some(details), tab, tabs, related, notes })
}

impl ObjectPage {
    fn is_overview(&self) -> bool {
        self.tab == Tab::Overview
    }

    fn shows_notes(&self) -> bool {
        self.tab == Tab::Notes
    }

    fn topic_or_tag_url(&self, names: &TopicNameList, name: &str) -> String {
        names.kind.map_or_else(|| self.page.tag_url(name), |kind| self.page.topic_url(kind.name(), name))
    }
}

impl ObjectPageDetails {
    /// Collects what the web page shows about an opened object: its history, its content, where it came from, and
    /// its sightings (reports that its values were seen). Lookups through `reader` return only what the viewer may
    /// see.
    fn new(
        viewer: &Viewer,
        reader: &Reader<'_>,
        object: &AuthorisedView,
        request: &ObjectRequest,
    ) -> Result<Self, PageError> {
        let context = viewer.context();

        // The handle identifies the stored version, and the grant says which parts of it the viewer may see.
        let handle = object.handle();
        let grant = object.grant();

        // Its history: the entry in the provenance log, its versions, and the objects that it was derived from.
        let leaf = find_log_position(context, object);
        let versions = list_visible_versions(reader, &handle.object.uuid)?;
        let mut inputs = Vec::new();
        for input in reader.list_visible_inputs(handle)? {
            inputs.extend(TitledObject::new(reader, &input.object.uuid)?);
        }

        // Its content, in the layout for its media type.
        let schema = find_schema(context, object);
        let media_type = object.view().share().media_type.as_str();
        let (kind, what) = ObjectPageKind::from_media_type(media_type);
        let sightings = ObjectSightingCounts::new(context, context.sightings.list_visible(reader, handle)?);
        let content = PagedObjectContent::new(viewer, reader, object, request, &sightings)?;
        let times = object.times(schema);

        // Its provenance: which hubs have confirmed the log entry, and where the object came from.
        let witnessed = context.access.load_anchoring_summary(handle)?;
        let transferred = reader.find_transfer_origin(object)?;
        let is_local = handle.origin == context.hub.id();
        let queued = describe_queued_deliveries(context, object)?;

        Ok(Self {
            title: outline::format_heading(context, object),
            what,
            may_concern_constituents: kind.may_concern_constituents(),
            tlp: grant.strictest_tlp(),
            limits: outline::describe_object_restrictions(context, object),
            conversions: if content.overview.has_indicators { list_conversion_formats(media_type) } else { Vec::new() },
            content,
            observed: times.observed.map(|(first, last)| format_day_range(first, last)),
            reported: format_utc_day(times.reported) + if times.is_undated { UNDATED } else { "" },
            creator: creator_organisation_name(schema, object.view().units()),

            // An object that came from another consortium is credited to its source there.
            origin: match transferred {
                Some(source) => source.to_string(),
                None => format_origin(&context.hub, handle, grant),
            },
            stored: handle.stored,
            is_local,
            queued,
            is_imported: object.view().share().origin_proof.is_some(),
            leaf,
            anchoring: choose_signing_status_badge(witnessed.level),
            witnesses: witnessed.confirmed_by,
            versions,
            sightings,
            inputs,
        })
    }
}

/// Describes the direct deliveries of one of this hub's objects that are not acknowledged yet.
fn describe_queued_deliveries(context: &GatewayContext, object: &AuthorisedView) -> Result<Vec<String>, ServiceError> {
    let handle = object.handle();
    // A direct delivery reveals that the object has TLP:RED parts, and who gets them.
    if handle.origin != context.hub.id() || object.grant().strictest_tlp() != Tlp::Red {
        return Ok(Vec::new());
    }

    Ok(queued::describe_recipients(&context.publisher.find_unacknowledged_recipients(&handle.object.uuid)?))
}

/// Returns the log origin and leaf index of an object; `None` if they would identify an anonymous publisher.
fn find_log_position(context: &GatewayContext, object: &AuthorisedView) -> Option<(String, u64)> {
    if object.grant().is_anonymous() {
        return None;
    }

    let handle = object.handle();
    let snapshot = context.hub.membership();
    let hub = snapshot.roster.hub(&handle.origin)?;
    let log = hub.logs.iter().find(|log| log.id == handle.object.log)?;
    Some((log.origin.to_string(), handle.object.index.0))
}

/// Lists the newest versions that are not withdrawn and that the reader may see, newest first.
fn list_visible_versions(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Vec<ObjectHandle>, PageError> {
    let mut versions = Vec::new();
    for version in reader.list_version_handles(id)?.into_iter().rev() {
        if versions.len() < VERSIONS_MAX && !version.is_withdrawn && reader.decide_grant_uncached(&version)?.is_some() {
            versions.push(version);
        }
    }
    Ok(versions)
}

fn choose_signing_status_badge(level: AnchoringLevel) -> (StatusTone, &'static str) {
    match level {
        AnchoringLevel::Confirmed | AnchoringLevel::Signed => (StatusTone::Info, "Signed by its hub"),
        AnchoringLevel::Pending => (StatusTone::Idle, "Not signed yet"),
        AnchoringLevel::Held => (StatusTone::Bad, "Its hub's records conflict"),
    }
}

/// Conversion targets as `(media type, query value, display name)`.
const CONVERSIONS: [(&str, &str, &str); 2] = [(MISP_MEDIA_TYPE, "misp", "MISP"), (STIX_MEDIA_TYPE, "stix", "STIX")];
/// File types that are downloaded unconverted, as `(kind, extension, comment prefix)`.
const FILES: [(FileKind, &str, Option<&str>); 3] =
    [(FileKind::Yara, "yar", Some("//")), (FileKind::Sigma, "yml", Some("#")), (FileKind::File, "bin", None)];

/// The other formats to which an object with indicators can be converted, as `(query value, display name)`.
fn list_conversion_formats(media_type: &str) -> Vec<(&'static str, &'static str)> {
    CONVERSIONS.into_iter().filter(|(known, ..)| *known != media_type).map(|(_, name, label)| (name, label)).collect()
}

/// TLP:RED is never exported.
async fn download_object(viewer: Viewer, Path(uuid): Path<String>, request: FormFields) -> PageResult {
    let id = parse_object_id(&uuid)?;
    let reading = viewer.look_up(move |viewer, reader| {
        let object = reader.get(&id)?.ok_or_else(PageError::not_found)?;
        build_download_file(viewer.context().access.formats(), object, request.text("as"))
    });
    let (name, content) = reading.await?;

    // The content is untrusted, so use a media type that browsers do not render.
    Ok(build_download_response(&name, "application/octet-stream", content))
}

/// Returns the file name, prefixed with the strictest TLP, and the content. An empty `format` keeps the object's format.
fn build_download_file(
    formats: &Formats,
    object: AuthorisedView,
    format: &str,
) -> Result<(String, Vec<u8>), PageError> {
    let tlp = object.grant().strictest_tlp();
    let stored = object.handle().stored;
    let media_type = object.view().share().media_type.clone();
    let stem = format!("{}_{}", tlp.label().replace([':', '+'], "-"), object.handle().object.uuid.hyphenated());

    // Convert MISP and STIX even to their own format, because conversion adds the labels that the hub assumed by default.
    let own_format = CONVERSIONS.into_iter().find(|(known, ..)| *known == media_type).map(|(_, name, _)| name);
    let conversion_format = if format.is_empty() { own_format } else { Some(format) };
    if let Some(format) = conversion_format {
        let conversion = convert_view(formats, object.into_view(), stored, format)?;
        return Ok((format!("{stem}.{format}.json"), conversion.native.to_string().into_bytes()));
    }

    // Anything but a rule file or a plain file is rebuilt as a JSON document.
    let Some((kind, extension, comment_prefix)) = FILES.into_iter().find(|(kind, ..)| kind.media_type() == media_type)
    else {
        let document = formats.rebuild(object.view()).map_err(|error| PageError::internal(&error))?;
        return Ok((format!("{stem}.{}.json", short_name(&media_type)), document));
    };
    let content = file_of(kind, object.view().units()).filter(|content| !content.is_empty());
    let content = content.ok_or_else(PageError::not_found)?;

    Ok((format!("{stem}.{extension}"), prepend_tlp_comment(content, comment_prefix, tlp)))
}

/// States the TLP in a file's first line, if its format has comments.
fn prepend_tlp_comment(content: Vec<u8>, comment_prefix: Option<&str>, tlp: Tlp) -> Vec<u8> {
    let Some(comment_prefix) = comment_prefix else { return content };

    // A byte order mark would be misplaced after the comment, so drop it.
    let rules = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&content);
    let header = format!("{comment_prefix} {}\n\n", tlp.label());
    [header.as_bytes(), rules].concat()
}
