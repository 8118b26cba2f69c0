//! `GET /feeds/mine`, and its page for browsers.

use std::sync::Arc;

use askama::Template;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, WWW_AUTHENTICATE};
use axum::response::{Html, IntoResponse, Response};
use axum::{Json, Router};
use cresset_cli::period::{self, Period};
use cresset_gateway::limits::search_with_padded_latency;
use cresset_gateway::{Caller, ErrorFormat, HttpError, HubFeature, read_as_caller};
use cresset_hub::access::{Extractor, Reader};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::asset_index::HostsExtract;
use crate::csv::render_concerns_csv;
use crate::feed::{ConcernList, ConcernSelection};
use crate::own_page::PageSection;
use crate::service::{ConcernService, OUTPUT};
use crate::{control, pages};

const FEED_ITEMS: usize = 100;
const PAGE_POLICY: &str =
    "default-src 'none'; style-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct FeedOptions {
    /// `json`, the default, or `csv` with one row for each reason.
    #[param(value_type = Option<String>)]
    format: Option<ConcernFeedFormat>,
    /// Omit objects stored before this time: `2026-12-01`, `2026-12-01T08:00:00Z`, POSIX seconds, or an age such as `7d`.
    since: Option<String>,
    /// The `cursor` or `X-Next-Cursor` of an earlier response.
    cursor: Option<String>,
    /// Objects in a response: 100 by default, 1,000 at most.
    limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ConcernFeedFormat {
    Json,
    Csv,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct PageOptions {
    /// The cursor from the page's link to older entries.
    cursor: Option<String>,
    /// Show only `infections` or `advisories`.
    #[param(value_type = Option<String>)]
    section: Option<PageSection>,
    /// The UUID of one entry, to show it with its indicators.
    object: Option<String>,
}

impl ConcernService {
    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn describe_api() -> OpenApi {
        build_router().into_openapi()
    }
}

fn build_router() -> OpenApiRouter<Arc<ConcernService>> {
    OpenApiRouter::new()
        .routes(routes!(serve_concerns_feed))
        .routes(routes!(show_concerns_page))
        .routes(routes!(serve_stylesheet))
}

impl HubFeature for ConcernService {
    fn extractors(&self) -> Vec<Extractor> {
        vec![Extractor::new::<HostsExtract>()]
    }

    fn routes(self: Arc<Self>) -> OpenApiRouter {
        build_router().with_state(self)
    }

    /// Sends a 401 challenge to unauthenticated requests, so that a browser prompts for the API key.
    fn error_format(&self) -> Option<ErrorFormat> {
        let render: fn(&HttpError) -> Response = |error| {
            if !error.is_unauthenticated() {
                return (error.status(), error.message().to_owned()).into_response();
            }
            let text = "Sign in with any user name, and your API key as the password.";
            (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Basic realm=\"Cresset\"")], text).into_response()
        };
        Some(ErrorFormat { prefix: "/feeds/mine/", render })
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::build_router(self)
    }

    fn styles(&self) -> &'static str {
        include_str!("../assets/pages.css")
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }
}

/// Lists the objects that concern your organisation, oldest first.
///
/// These are the events, indicators and advisories that match the networks, domains and products which the hub's operator has
/// registered for you, each with its reasons. An updated object is listed again. `exploited` has the known
/// exploited vulnerabilities of your products. `X-TLP` has the strictest label.
#[utoipa::path(
    get,
    path = "/feeds/mine",
    tag = "Constituents",
    params(FeedOptions),
    responses((status = 200, description = "Empty if nothing matches, or if you have no assets.",
        content((ConcernList = "application/json"), (String = "text/csv")),
        headers(
            ("X-Next-Cursor" = String, description = "The cursor for the next request, which can be sent now or later."),
            ("X-More" = bool, description = "Whether another page is available now.")
        )
    ))
)]
async fn serve_concerns_feed(
    State(concerns): State<Arc<ConcernService>>,
    caller: Caller,
    options: Result<Query<FeedOptions>, QueryRejection>,
) -> Result<Response, HttpError> {
    let Query(options) = options.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let mut since = 0;
    if let Some(text) = &options.since {
        let Some(period) = Period::parse(text, concerns.hub.now()) else {
            return Err(HttpError::bad_request(format!("`since` is invalid: expected {}.", period::FORMS)));
        };
        since = period.start.0;
    }
    let selection = ConcernSelection { since, cursor: options.cursor, limit: options.limit.unwrap_or(FEED_ITEMS) };

    // Pad the response time, which would otherwise reveal that hidden objects matched.
    let access = concerns.access.clone();
    let account = caller.clone();
    let read = move |reader: &Reader<'_>| Ok(concerns.list_oldest_first(reader, &account, &selection)?);
    let found = search_with_padded_latency(read_as_caller(&access, caller, OUTPUT, read)).await?;
    let tlp = found.items.iter().map(|item| item.object.parse_tlp_or_red()).max().unwrap_or(Tlp::Clear);
    let headers = [
        ("cache-control", "no-store".to_owned()),
        ("x-tlp", tlp.label().to_owned()),
        ("x-next-cursor", found.cursor.clone()),
        ("x-more", found.more.to_string()),
    ];

    Ok(match options.format {
        None | Some(ConcernFeedFormat::Json) => (headers, Json(found)).into_response(),
        Some(ConcernFeedFormat::Csv) => {
            (headers, [(CONTENT_TYPE, cresset_ui::CSV)], render_concerns_csv(&found, false)).into_response()
        }
    })
}

/// Shows what concerns your organisation as a web page: open warnings, then infections, then advisories.
///
/// The browser asks for a user name, which can be anything, and for a password, which is the API key.
#[utoipa::path(get, path = "/feeds/mine/page", tag = "Constituents", params(PageOptions), responses(
    (status = 200, description = "A page without scripts.", content_type = "text/html", body = String),
    (status = "default", description = "The error, as plain text.", content_type = "text/plain", body = String)
))]
async fn show_concerns_page(
    State(concerns): State<Arc<ConcernService>>,
    caller: Caller,
    options: Result<Query<PageOptions>, QueryRejection>,
) -> Result<Response, HttpError> {
    let Query(options) = options.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let PageOptions { cursor, section, object } = options;
    let object = object.map(|id| ObjectUuid::parse_hyphenated(&id.to_lowercase())).transpose();
    let object = object.map_err(|_| HttpError::bad_request("`object` is invalid: expected a UUID."))?;
    let not_found = HttpError::new(StatusCode::NOT_FOUND, concerns.locale_of(&caller).text("page-not-found"));

    let access = concerns.access.clone();
    let account = caller.clone();
    let read = move |reader: &Reader<'_>| match object {
        Some(id) => Ok(concerns.build_entry_page(reader, &account, &id)?),
        None => Ok(Some(concerns.build_overview(reader, &account, section, cursor)?)),
    };
    let page = search_with_padded_latency(read_as_caller(&access, caller, OUTPUT, read)).await?.ok_or(not_found)?;

    let headers =
        [(CONTENT_SECURITY_POLICY, PAGE_POLICY), (CACHE_CONTROL, "no-store"), (REFERRER_POLICY, "no-referrer")];
    Ok((headers, Html(page.render().map_err(|error| HttpError::internal(&error))?)).into_response())
}

/// The style sheet of `/feeds/mine/page`.
#[utoipa::path(get, path = "/feeds/mine/page.css", tag = "Constituents", responses(
    (status = 200, description = "The style sheet.", content_type = "text/css", body = String),
    (status = "default", description = "The error, as plain text.", content_type = "text/plain", body = String)
))]
async fn serve_stylesheet() -> Response {
    ([(CONTENT_TYPE, "text/css; charset=utf-8")], include_str!("../templates/page.css")).into_response()
}
