//! Console pages to list, inspect and download attachments. Content is never rendered, and TLP:RED is excluded.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method};
use axum::routing::{get, post};
use cresset_gateway::{NavEntry, NavGroup};
use cresset_hub::access::Reader;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_ui::{
    EuropeMap, Form, FormFields, Page, PageError, PageResult, StatusTone, Viewer, parse_object_id, redirect_to, render,
    text,
};

use crate::https::{AttachmentDownload, AttachmentSummary, ContentState};
use crate::service::AttachmentService;
use crate::status::AttachmentSelection;

pub(crate) const ATTACHMENTS: NavEntry = NavEntry::new(NavGroup::Search, 70, "Attachments", "/attachments", "download");

const PER_PAGE: usize = 50;

type Service = State<Arc<AttachmentService>>;

#[derive(Template)]
#[template(path = "list.html")]
struct ListPage {
    page: Page,
    rows: Vec<AttachmentSummary>,
    is_filtered: bool,
    older: Option<String>,
}

#[derive(Template)]
#[template(path = "detail.html")]
struct DetailPage {
    page: Page,
    row: AttachmentSummary,
    map: Option<EuropeMap>,
}

pub(crate) fn routes(attachments: Arc<AttachmentService>) -> Router {
    Router::new()
        .route("/attachments", get(handle_list))
        .route("/attachments/{id}", get(handle_show))
        .route("/attachments/{id}/fetch", post(handle_fetch))
        .route("/attachments/{id}/content", get(handle_download))
        .with_state(attachments)
}

async fn handle_list(service: Service, viewer: Viewer, query: FormFields) -> PageResult {
    let about = Some(query.text("about")).filter(|about| !about.is_empty()).map(parse_object_id).transpose()?;
    let skip = query.text("from").parse::<usize>().unwrap_or(0);
    let selection = AttachmentSelection { about, skip, limit: PER_PAGE + 1 };
    let mut rows =
        read_as_viewer(service, &viewer, move |attachments, reader| attachments.list_summaries(reader, selection))
            .await?;
    let filter = about.map_or_default(|about| format!("&about={}", about.hyphenated()));
    let older = (rows.len() > PER_PAGE).then(|| format!("/attachments?from={}{filter}", skip + PER_PAGE));
    rows.truncate(PER_PAGE);
    render(&ListPage { page: viewer.new_page(ATTACHMENTS, "Attachments"), rows, is_filtered: about.is_some(), older })
}

async fn handle_show(service: Service, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    let id = parse_object_id(&id)?;
    let status = read_as_viewer(service, &viewer, move |attachments, reader| {
        Ok(attachments.summarise(attachments.load_status(reader, &id)?))
    });
    let row = status.await?;
    render(&DetailPage { page: viewer.new_page(ATTACHMENTS, row.title()), map: row.build_map(), row })
}

/// Starts a fetch. Fetching counts as reading, so analysts may do it too.
async fn handle_fetch(service: Service, viewer: Viewer, Path(id): Path<String>, _: Form) -> PageResult {
    let id = parse_object_id(&id)?;
    read_as_viewer(service, &viewer, move |attachments, reader| attachments.start_or_resume_fetch(reader, &id)).await?;
    redirect_to(&format!("/attachments/{}", id.hyphenated()))
}

async fn handle_download(
    service: Service,
    viewer: Viewer,
    Path(id): Path<String>,
    method: Method,
    headers: HeaderMap,
) -> PageResult {
    let id = parse_object_id(&id)?;
    let open = read_as_viewer(service, &viewer, move |attachments, reader| {
        AttachmentDownload::open_and_log_access(attachments, reader, &id, &method, &headers)
    });
    Ok(open.await?.into_response().await?)
}

async fn read_as_viewer<T: Send + 'static>(
    State(attachments): Service,
    viewer: &Viewer,
    work: impl FnOnce(&AttachmentService, &Reader<'_>) -> Result<T, ServiceError> + Send + 'static,
) -> Result<T, PageError> {
    let to_page_error =
        |error: ServiceError| if error.kind == ErrorKind::NotFound { PageError::not_found() } else { error.into() };
    viewer.look_up(move |_, reader| work(&attachments, reader).map_err(to_page_error)).await
}

impl AttachmentSummary {
    /// Its UUID.
    pub fn id(&self) -> String {
        self.manifest.id.hyphenated()
    }

    /// Its title, or a placeholder.
    pub fn title(&self) -> &str {
        Some(self.manifest.description.title.as_str()).filter(|title| !title.is_empty()).unwrap_or("Attachment")
    }

    /// The name of its kind.
    pub fn kind(&self) -> String {
        text::humanise_identifier(self.manifest.description.kind)
    }

    /// Its size, with a unit.
    pub fn size(&self) -> String {
        format_size(self.manifest.size)
    }

    /// The country that shared it.
    pub fn origin_country(&self) -> String {
        let country = self.origin.as_deref().and_then(|name| name.split(' ').next());
        country.map_or_else(|| "Not named".to_owned(), text::look_up_country_name)
    }

    fn state_badge(&self) -> (&'static str, &'static str) {
        match self.state {
            ContentState::Here => ("ok", "At this hub"),
            ContentState::Absent => ("idle", "At its origin"),
            ContentState::Fetching => ("info", "Being fetched"),
            ContentState::Failed => ("bad", "Fetch failed"),
            ContentState::Withheld => ("warn", "Withheld"),
            ContentState::Missing => ("bad", "File missing"),
        }
    }

    fn has_state(&self, state: &str) -> bool {
        self.state.name() == state
    }

    fn format_progress(&self) -> String {
        format!("{} of {}", format_size(self.bytes_here), self.size())
    }

    fn build_map(&self) -> Option<EuropeMap> {
        let geometry = self.manifest.description.geometry.as_ref()?;
        let mut map = EuropeMap::new("Map of Europe with the place that the attachment shows");
        map.draw_geometry(geometry, StatusTone::Info, self.title()).then(|| map.zoom_to_last_point())
    }
}

fn format_size(bytes: u64) -> String {
    match [(30_u32, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >= (1_u64 << *shift)) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => text::format_count_with_noun(bytes, "byte"),
    }
}
