//! Middleware that checks session, role and origin, and adds security headers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use askama::Template;
use axum::Router;
use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use cresset_gateway::recording::{RouteEffect, run_and_record_request};
use cresset_hub::activity::{Activity, Actor, Credential, Subject};
use tower_http::catch_panic::CatchPanicLayer;
use url::form_urlencoded::byte_serialize;

use super::form::FormFields;
use super::http::{PageError, PageResult};
use super::page::{Page, render_with_status};
use super::posted::{Form, TypedText, run_form_to_its_end};
use super::redirect::append_notice_id;
use super::sessions::{Role, SecretPurpose};
use super::viewer::{ConsoleSite, Viewer};

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // Under `no-referrer` browsers would send `Origin: null` with our own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    page: Page,
    error: &'a PageError,
    typed: &'a [(String, String)],
}

/// Mounts `pages` behind the session guard, and `public` and the static files outside it. Every response gets the security headers.
pub fn build_session_protected_router(site: &Arc<ConsoleSite>, pages: Router, public: Router) -> Router {
    pages
        .route("/signout", post(sign_out))
        .fallback(async || PageError::not_found())
        .method_not_allowed_fallback(async || PageError::not_found())
        .layer(from_fn(run_form_to_its_end))
        .layer(from_fn_with_state(site.clone(), authenticate_and_log_request))
        .merge(public)
        .merge(site.layout.build_asset_routes())
        .layer(CatchPanicLayer::new())
        .layer(map_response(add_security_headers))
}

/// Middleware of the web console that lets only signed-in people through, and sends others to the sign-in page.
///
/// It adds the [`Viewer`], the person behind the session cookie, to the request. It also logs each such request,
/// and turns a handler's error into an error page.
async fn authenticate_and_log_request(State(site): State<Arc<ConsoleSite>>, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let Some(session) = site.read_session_cookie(request.headers()) else { return redirect_to_sign_in(&request) };
    let viewer = match Viewer::from_session(site, session).await {
        Ok(Some(viewer)) => viewer,

        // There is a cookie, but it no longer signs anybody in.
        Ok(None) => return redirect_to_sign_in(&request),
        Err(error) => return error.into_response(),
    };

    // The handler consumes the request, so save what the log line needs.
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let response = run_if_authorised(&viewer, request, next).await;

    // Log the route's pattern and not the path, which may contain an object's id.
    let route = route.as_ref().map_or("-", MatchedPath::as_str);
    let account = viewer.account.id;
    let status = response.status().as_u16();
    let ms = started.elapsed().as_millis() as u64;
    tracing::info!(target: "cresset::access", %method, route, %account, status, ms, "console");

    // A failed handler leaves its error in the response. Only here is the viewer known, whose layout the page needs.
    match response.extensions().get::<PageError>() {
        Some(error) => render_error(error, response.extensions().get(), &viewer),
        None => response,
    }
}

/// Passes a request to its handler, if the viewer may make it.
async fn run_if_authorised(viewer: &Viewer, mut request: Request, next: Next) -> Response {
    // The log is all that an auditor may see, so it is their home page.
    if viewer.role == Role::Auditor && request.uri().path() == "/" {
        return Redirect::to("/log").into_response();
    }
    if let Err(error) = authorise_request(viewer, &request) {
        return error.into_response();
    }

    let notice_id = FormFields::from_query(request.uri()).optional_text("notice");
    let notice_id = notice_id.filter(|_| request.method() == Method::GET);
    let notice = match &notice_id {
        Some(id) => viewer.load_notice(id).await,
        None => Ok(None),
    };
    let notice = match notice {
        Ok(notice) => notice.map(Arc::new),
        Err(error) => return error.into_response(),
    };
    let notice_id = notice_id.filter(|_| notice.is_some());
    request.extensions_mut().insert(Viewer { notice, ..viewer.clone() });

    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let address = peer.map(|ConnectInfo(address)| address.ip().to_canonical());
    let actor = Actor { subject: Subject::Account(viewer.account.id), credential: Some(Credential::Console), address };
    let activity = viewer.context().hub.activity();
    activity.record(actor, Activity::Use { is_refused: false });

    let effect = if request.method() == Method::POST { RouteEffect::MayChange } else { RouteEffect::Reads };
    let response = run_and_record_request(activity, actor, effect, request, next).await;

    // Some objects have a page of their own, to which the notice has to follow.
    let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
    let forwarded = location.zip(notice_id).map(|(location, id)| append_notice_id(location, &id));
    forwarded.map_or(response, |location| Redirect::to(&location).into_response())
}

async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

async fn sign_out(viewer: Viewer, _: Form) -> PageResult {
    let site = viewer.site.clone();
    let session = viewer.session.clone();
    viewer.run_blocking_for_page(move || Ok(site.sessions.revoke_secret(SecretPurpose::Session, &session)?)).await?;
    Ok(([viewer.site.build_set_cookie_header("session", "")], Redirect::to("/signin")).into_response())
}

fn render_error(error: &PageError, typed: Option<&TypedText>, viewer: &Viewer) -> Response {
    let title = match error.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::FORBIDDEN => "Not allowed",
        status if status.is_client_error() => "Invalid request",
        _ => "Something went wrong",
    };
    let typed = typed.map_or_default(|typed| typed.0.as_slice());
    let page = ErrorPage { page: viewer.build_page_layout(None, title.to_owned()), error, typed };
    render_with_status(error.status, &page).into_response()
}

fn authorise_request(viewer: &Viewer, request: &Request) -> Result<(), PageError> {
    let path = request.uri().path();
    if viewer.role == Role::Auditor && !(path == "/log" || path.starts_with("/log/") || path == "/signout") {
        return Err(PageError::forbidden("An auditor's account sees the log only."));
    }
    if !request.method().is_safe() && !viewer.site.is_same_origin(request.headers()) {
        return Err(PageError::forbidden("The form was not sent from this console. Nothing was changed.")
            .with_hint("Behind a proxy, set `url` in `[console]` to the address that people open."));
    }
    Ok(())
}

/// Redirects to the sign-in page. `next` carries the requested path, so that a link in a notification still reaches its alert.
fn redirect_to_sign_in(request: &Request) -> Response {
    if request.headers().get(header::ACCEPT).is_some_and(|accept| accept == "text/event-stream") {
        return StatusCode::FORBIDDEN.into_response();
    }
    let wanted = request.uri().path_and_query().map(|target| target.as_str());
    let wanted = wanted.filter(|target| request.method() == Method::GET && *target != "/");
    let query = wanted.map(|target| format!("?next={}", byte_serialize(target.as_bytes()).collect::<String>()));
    Redirect::to(&format!("/signin{}", query.unwrap_or_default())).into_response()
}
