//! What a request passes before its handler: the checks of session, role and origin, and the security headers. A form also has its
//! token checked, and runs once and to its end, even if the browser stops waiting.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use askama::Template;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{
    ConnectInfo, DefaultBodyLimit, FromRequest, FromRequestParts, MatchedPath, Multipart, Request, State,
};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use cresset_gateway::recording::{RouteEffect, run_and_record_request};
use cresset_hub::activity::{Activity, Actor, Credential, Subject};
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::OwnedMutexGuard;
use tower_http::catch_panic::CatchPanicLayer;
use url::form_urlencoded::byte_serialize;

use super::form::{FIELDS_MAX, FormFields, OPENED, encode_version};
use super::http::{PageError, PageResult};
use super::page::{Page, render_with_status};
use super::redirect::append_notice_id;
use super::sessions::{Role, SecretPurpose};
use super::submissions::{Claim, FormState};
use super::viewer::{ConsoleSite, Viewer};

const FORM_BYTES_MAX: usize = 32 << 20;
/// Longest multipart boundary (RFC 2046 section 5.1.1).
const BOUNDARY_BYTES_MAX: usize = 70;
/// Longest token for one use.
const ID_BYTES_MAX: usize = 64;
/// Most fields that an error page shows.
const TYPED_FIELDS_MAX: usize = 20;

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
    let notice = match notice_id.as_ref().map_or(Ok(None), |id| viewer.load_notice(id)) {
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
    block_in_place(|| viewer.site.sessions.revoke_secret(SecretPurpose::Session, &viewer.session))?;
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

/// Extracts a URL-encoded or multipart POST form and checks its CSRF token. It does not check the viewer's role.
///
/// If the same form was sent before, the handler does not run, and the browser gets the first result.
#[derive(Debug)]
pub struct Form {
    /// Its text fields.
    pub fields: FormFields,
    /// The files that were chosen.
    pub files: Vec<Upload>,
}

/// Extracts the request for a page that may have TLP:RED: the query of a `GET`, or the checked form of a `POST`.
#[derive(Debug)]
pub struct ViewRequest {
    pub fields: FormFields,
    /// True for a `POST` only, so that no link or prefetch can cause a logged read.
    pub opens_red: bool,
}

/// A file in a form.
#[derive(Debug, PartialEq, Eq)]
pub struct Upload {
    /// The name of its field.
    pub field: String,
    /// Its name, as the browser gave it.
    pub name: String,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// The names and values of the fields in which a person has typed. If their form fails, the error page shows them.
#[derive(Clone, Default)]
struct TypedText(pub(super) Vec<(String, String)>);

impl TypedText {
    /// The field macros name such fields in `typed`, which no handler needs.
    fn take_from(fields: &mut FormFields) -> Self {
        let names = BTreeSet::from_iter(fields.take_all("typed")).into_iter().take(TYPED_FIELDS_MAX);
        Self(names.filter_map(|name| fields.optional_text(&name).map(|text| (name, text))).collect())
    }
}

/// Middleware that runs a `POST` in a task of its own, and remembers its result. A second press ends the first one's connection.
async fn run_form_to_its_end(mut request: Request, next: Next) -> PageResult {
    if request.method() != Method::POST {
        return Ok(next.run(request).await);
    }

    let progress = Arc::<Mutex<Progress>>::default();
    request.extensions_mut().insert(progress.clone());
    let handling = cresset_tasks::spawn(async move {
        let mut response = next.run(request).await;
        let Progress { typed, claim, .. } = std::mem::take(&mut *progress.lock());
        response.extensions_mut().insert(typed);
        match claim {
            Some(claim) => claim.remember_result(response).await,
            None => Ok(response),
        }
    });
    handling.await?
}

/// What the extractor leaves for the middleware. Only the extractor reads the body, because some handlers stream theirs.
#[derive(Default)]
struct Progress {
    typed: TypedText,
    claim: Option<Claim>,
    /// Keeps other editors out between the check of the version and the change.
    editing: Option<OwnedMutexGuard<FormState>>,
}

struct Submission {
    viewer: Viewer,
    address: Uri,
    /// The token for one use. Scripts and the layout's own forms have none.
    id: Option<String>,
    progress: Arc<Mutex<Progress>>,
}

impl Submission {
    /// Waits for an earlier press of the form, and returns its result. Without one, this request may handle the form.
    async fn recall_or_claim(&self, form: &mut Form) -> Result<Option<Response>, PageError> {
        let Some(id) = &self.id else { return Ok(None) };
        let submissions = &self.viewer.site.submissions;
        let now = self.viewer.context().hub.now().0;
        let state = submissions.lock(&self.viewer.session.derive_for_label("forms"), id, now).await;

        let saved_version = state.version.clone();
        let version = form.fields.has_version().then(|| encode_version(&form.fields));
        let claim = Claim::new(state, &self.derive_secret(id, form), version)?;
        if let Some(result) = claim.recall_result() {
            return Ok(Some(result));
        }
        self.progress.lock().claim = Some(claim);

        if let Some(version) = saved_version {
            form.fields.set_value(OPENED, version);
        }
        if form.fields.has_version() {
            let editing = submissions.lock("", self.address.path(), now).await;
            self.progress.lock().editing.replace(editing);
        }
        Ok(None)
    }

    /// Covers the parsed form, because a browser chooses another multipart boundary for each press.
    fn derive_secret(&self, id: &str, form: &Form) -> Vec<u8> {
        let session = self.viewer.session.derive_for_label("results");
        let address = self.address.to_string();
        let texts = [session.as_str(), id, &address].into_iter();
        let texts = texts.chain(form.fields.pairs().flat_map(|(name, value)| [name, value]));
        let parts = texts.map(str::as_bytes).chain(form.files.iter().map(|file| file.bytes.as_slice()));
        parts.fold(Sha256::new(), |hash, part| hash.chain_update(Sha256::digest(part))).finalize().to_vec()
    }
}

impl<S: Sync> FromRequest<S> for Form {
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        let (mut form, submission) = Self::read(request).await.map_err(PageError::into_response)?;
        match submission.recall_or_claim(&mut form).await.map_err(PageError::into_response)? {
            Some(first_result) => Err(first_result),
            None => Ok(form),
        }
    }
}

impl<S: Sync> FromRequest<S> for ViewRequest {
    type Rejection = PageError;

    async fn from_request(request: Request, _: &S) -> Result<Self, PageError> {
        let opens_red = request.method() == Method::POST;
        let fields =
            if opens_red { Form::read(request).await?.0.fields } else { FormFields::from_query(request.uri()) };
        Ok(Self { fields, opens_red })
    }
}

impl Form {
    /// Reads the body, and checks the CSRF token.
    async fn read(request: Request) -> Result<(Self, Submission), PageError> {
        let (mut parts, body) = request.into_parts();
        let viewer = Viewer::from_request_parts(&mut parts, &()).await?;
        let progress = parts.extensions.remove::<Arc<Mutex<Progress>>>().ok_or_else(PageError::not_found)?;
        let body = axum::body::to_bytes(body, FORM_BYTES_MAX).await.map_err(|_| {
            let message = format!("The form is incomplete, or larger than {} MiB.", FORM_BYTES_MAX >> 20);
            PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
                .with_hint("Release large files with `cresset publish`.")
        })?;

        let content_type = parts.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let mut form = match content_type.filter(|value| value.starts_with("multipart/form-data")) {
            Some(content_type) => Self::from_multipart(content_type, body)
                .await
                .ok_or_else(|| PageError::bad_request("The form is malformed."))?,
            None => Self { fields: FormFields::decode(&body), files: Vec::new() },
        };

        let id = form.fields.take_all("once").pop().filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()));
        let submission = Submission { viewer, address: parts.uri, id, progress };
        submission.progress.lock().typed = TypedText::take_from(&mut form.fields);
        submission.viewer.verify_form_token(form.fields.raw("token"))?;
        Ok((form, submission))
    }

    /// Parses a `multipart/form-data` body into text fields and files; `None` if it is malformed or exceeds a
    /// limit.
    async fn from_multipart(content_type: &str, body: Bytes) -> Option<Self> {
        let (_, boundary) = content_type.split_once("boundary=")?;
        if boundary.trim_matches('"').len() > BOUNDARY_BYTES_MAX {
            return None;
        }

        // The body has been read already, but axum's parser takes only a request.
        let mut request = Request::new(Body::from(body));
        request.headers_mut().insert(header::CONTENT_TYPE, content_type.parse().ok()?);
        DefaultBodyLimit::max(FORM_BYTES_MAX).apply(&mut request);
        let mut parts = <Multipart as FromRequest<()>>::from_request(request, &()).await.ok()?;

        let mut form = Self { fields: FormFields::default(), files: Vec::new() };
        // One extra iteration is needed to detect the end of the body.
        for _ in 0..=FIELDS_MAX {
            let Some(part) = parts.next_field().await.ok()? else { return Some(form) };
            let field = part.name()?.to_owned();
            let file_name = part.file_name().map(str::to_owned);
            let content = part.bytes().await.ok()?;
            match file_name {
                // A file field that was left empty.
                Some(name) if name.is_empty() => {}
                Some(name) => form.files.push(Upload { field, name, bytes: content.to_vec() }),
                None => form.fields = form.fields.with_value(&field, String::from_utf8_lossy(&content)),
            }
        }

        // The form has more than `FIELDS_MAX` parts.
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELD: &str = "--x\r\nContent-Disposition: form-data; name=\"to\"\r\n\r\nEE\r\n";

    fn file(name: &str, content: &str) -> String {
        format!("--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n{content}\r\n")
    }

    async fn parse(body: &str) -> Option<Form> {
        Form::from_multipart("multipart/form-data; boundary=x", body.to_owned().into()).await
    }

    #[tokio::test]
    async fn fields_and_files_are_read() {
        // Larger than axum's default limit of 2 MiB.
        let content = "{\r\n\r\n}".repeat(400_000);
        let form = parse(&format!("{FIELD}{}{}--x--\r\n", file("é.json", &content), file("", ""))).await.unwrap();
        assert_eq!(form.fields.get_all("to"), ["EE"]);
        assert!(form.files == [Upload { field: "file".into(), name: "é.json".into(), bytes: content.into() }]);
    }

    #[tokio::test]
    async fn truncated_and_overlong_bodies_are_refused() {
        let body = format!("{FIELD}{}--x--", file("a.json", "{}"));
        for length in 0..body.len() {
            assert!(parse(&body[..length]).await.is_none(), "{length}");
        }
        assert!(parse(&(FIELD.repeat(FIELDS_MAX) + "--x--")).await.is_some());
        assert!(parse(&(FIELD.repeat(FIELDS_MAX + 1) + "--x--")).await.is_none());
    }
}
