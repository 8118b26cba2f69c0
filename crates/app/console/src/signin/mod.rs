//! Signing in: by client certificate, single sign-on, or a one-time link that an operator makes on the command line.

mod oidc;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Extensions, HeaderMap, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Redirect};
use axum::routing::{get, post};
use axum_server::tls::TlsInfo;
use cresset_control::console::{LinkRequest, SignInLink};
use cresset_gateway::accounts::{ACCOUNTS_WAIT, Account, AccountIndex};
use cresset_hub::error::ServiceError;
use cresset_ui::{
    ConsoleSite, FormFields, PageError, PageResult, Role, SecretPurpose, SessionSecret, SignIn, render,
    render_with_status,
};
use data_encoding::BASE64URL_NOPAD;

pub(crate) use oidc::OidcProvider;

/// Maximum size of an unauthenticated form submission.
const FORM_BYTES_MAX: usize = 8 << 10;
/// Maximum length of the return path, which is stored in a cookie.
const NEXT_BYTES_MAX: usize = 1_024;
const USED_LINK: &str = "This link has expired or was used before. Ask for a new one.";

pub(crate) struct SignInState {
    pub(crate) site: Arc<ConsoleSite>,
    pub(crate) url: String,
    pub(crate) provider: Option<OidcProvider>,
}

#[derive(Default, Template)]
#[template(path = "signin.html")]
struct SignInPage<'a> {
    hub: String,
    assets_version: String,
    next: &'a str,
    has_provider: bool,
    /// The name of the account whose client certificate the browser presented.
    certificate: Option<String>,
    /// The code of a valid sign-in link, and its account's name.
    link: Option<(&'a str, String)>,
    problem: Option<&'a str>,
}

pub(crate) fn routes(state: Arc<SignInState>) -> Router {
    Router::new()
        .route("/signin", get(show_sign_in_methods))
        .route("/signin/link", get(show_link_confirmation).post(sign_in_by_link))
        .route("/signin/certificate", post(sign_in_by_certificate))
        .route("/signin/oidc", get(redirect_to_provider))
        .route("/signin/callback", get(handle_provider_callback))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .with_state(state)
}

async fn show_sign_in_methods(
    State(state): State<Arc<SignInState>>,
    extensions: Extensions,
    query: FormFields,
) -> PageResult {
    let certificate = state.find_certificate_holder(&extensions).map(|account| account.name.clone());
    render(&SignInPage { next: sanitise_return_path(query.text("next")), certificate, ..state.build_sign_in_page() })
}

/// Asks for confirmation without redeeming the link, because chat clients and mail filters prefetch links.
async fn show_link_confirmation(State(state): State<Arc<SignInState>>, query: FormFields) -> PageResult {
    let Some(link) = SessionSecret::parse(query.text("code")) else { return state.render_refusal(USED_LINK) };
    let site = state.site.clone();
    match cresset_tasks::spawn_blocking(move || site.sessions.resolve_or_expire_secret(SecretPurpose::Link, &link))
        .await??
    {
        Some((account, _)) => {
            render(&SignInPage { link: Some((query.text("code"), account.name.clone())), ..state.build_sign_in_page() })
        }
        None if state.site.context.hub.is_restore_unconfirmed() => state.render_refusal(ACCOUNTS_WAIT),
        None => state.render_refusal(USED_LINK),
    }
}

async fn sign_in_by_link(State(state): State<Arc<SignInState>>, headers: HeaderMap, body: Bytes) -> PageResult {
    let form = state.parse_same_origin_form(&headers, &body)?;
    let Some(link) = SessionSecret::parse(form.text("code")) else { return state.render_refusal(USED_LINK) };
    let site = state.site.clone();
    match cresset_tasks::spawn_blocking(move || site.sessions.redeem_link(&link)).await?? {
        Some((account, sign_in)) => state.start_session(account, sign_in, "/").await,
        None => state.render_refusal(USED_LINK),
    }
}

async fn sign_in_by_certificate(
    State(state): State<Arc<SignInState>>,
    extensions: Extensions,
    headers: HeaderMap,
    body: Bytes,
) -> PageResult {
    let form = state.parse_same_origin_form(&headers, &body)?;
    match state.find_certificate_holder(&extensions) {
        Some(account) => state.start_session(account, SignIn::CERTIFICATE, form.text("next")).await,
        None => state.render_refusal("Your browser did not present a certificate that belongs to an account here."),
    }
}

async fn redirect_to_provider(State(state): State<Arc<SignInState>>, query: FormFields) -> PageResult {
    let provider = state.provider.as_ref().ok_or_else(PageError::not_found)?;
    let attempt = SessionSecret::generate()?;
    let next = BASE64URL_NOPAD.encode(sanitise_return_path(query.text("next")).as_bytes());
    let cookie = state.site.build_set_cookie_header("signin", &format!("{}.{next}", attempt.reveal()));
    match provider.build_authorization_url(&attempt, &state.callback_url()).await {
        Ok(url) => Ok(([cookie], Redirect::to(&url)).into_response()),
        Err(reason) => state.report_provider_failure(&reason),
    }
}

/// Completes single sign-on when the identity provider sends the browser back with a one-time authorization code.
/// Checks that this browser began the sign-in, asks the provider who the user is, and starts a session for their
/// account. If a check fails, shows a page that says why.
async fn handle_provider_callback(
    State(state): State<Arc<SignInState>>,
    headers: HeaderMap,
    query: FormFields,
) -> PageResult {
    let provider = state.provider.as_ref().ok_or_else(PageError::not_found)?;

    // The cookie, set when the sign-in began, is `secret.return-path`. The `state` parameter must derive from that
    // secret, so that nobody can have another person's browser complete their sign-in.
    let cookie = state.site.read_cookie(&headers, "signin").unwrap_or_default();
    let (secret, next) = cookie.split_once('.').unwrap_or_default();
    let attempt = match SessionSecret::parse(secret) {
        Some(attempt) if attempt.verify_derived_value("state", query.text("state")) => attempt,
        _ => return state.render_refusal("This sign-in was not started in this browser. Try again."),
    };

    // Exchange the code for the user's identity at the provider.
    let Some(code) = query.optional_text("code") else {
        return state.render_refusal("The identity provider did not sign you in.");
    };
    let subject = match provider.exchange_code_for_subject(&attempt, &state.callback_url(), &code).await {
        Ok(subject) => subject,
        Err(reason) => return state.report_provider_failure(&reason),
    };

    // Only an identity that an operator has linked to an account gets a session.
    let Some(account) = state.site.context.accounts.snapshot().find_by_subject(&subject).cloned() else {
        return state.render_refusal(&format!(
            "No enabled account has your subject, {subject}. Ask the hub's operator for one."
        ));
    };

    // Send the user on to the page that they first asked for.
    let next = BASE64URL_NOPAD.decode(next.as_bytes()).unwrap_or_default();
    state.start_session(account, SignIn::OIDC, str::from_utf8(&next).unwrap_or_default()).await
}

impl SignInState {
    fn build_sign_in_page<'a>(&self) -> SignInPage<'a> {
        let hub = self.site.context.hub.name();
        let assets_version = self.site.layout.assets_version.clone();
        SignInPage { assets_version, hub, has_provider: self.provider.is_some(), next: "/", ..SignInPage::default() }
    }

    fn callback_url(&self) -> String {
        format!("{}/signin/callback", self.url)
    }

    /// Checks the origin to prevent login CSRF. There is no session yet, and so no CSRF token.
    fn parse_same_origin_form(&self, headers: &HeaderMap, body: &[u8]) -> Result<FormFields, PageError> {
        if !self.site.is_same_origin(headers) {
            return Err(PageError::forbidden(
                "The form was not sent from this console. Behind a proxy, set `url` in [console].",
            ));
        }
        Ok(FormFields::decode(body))
    }

    fn find_certificate_holder(&self, extensions: &Extensions) -> Option<Arc<Account>> {
        let certificate = extensions.get::<Arc<TlsInfo>>()?.peer_certificates.first()?;
        self.site.context.accounts.snapshot().find_by_client_certificate(certificate).cloned()
    }

    async fn start_session(&self, account: Arc<Account>, sign_in: SignIn, next: &str) -> PageResult {
        if self.site.context.hub.is_restore_unconfirmed() {
            return self.render_refusal(ACCOUNTS_WAIT);
        }
        if Role::from_account(&account).is_none() {
            return self.render_refusal("The console is for people of the hub's own organisation and for auditors.");
        }

        let site = self.site.clone();
        let id = account.id;
        let session =
            cresset_tasks::spawn_blocking(move || site.sessions.issue_secret(SecretPurpose::Session, &id, sign_in))
                .await??;
        tracing::info!(target: "cresset::access", account = %id, method = sign_in.method.name(), "signed in to the console");
        let cookies = [
            self.site.build_set_cookie_header("session", &session.reveal()),
            self.site.build_set_cookie_header("signin", ""),
        ];
        Ok((AppendHeaders(cookies), Redirect::to(sanitise_return_path(next))).into_response())
    }

    fn render_refusal(&self, problem: &str) -> PageResult {
        render_with_status(StatusCode::FORBIDDEN, &SignInPage { problem: Some(problem), ..self.build_sign_in_page() })
    }

    fn report_provider_failure(&self, reason: &str) -> PageResult {
        tracing::warn!(reason, "single sign-on with the identity provider failed");
        let problem = "Single sign-on failed. The hub's operator can find the reason in its log.";
        render_with_status(StatusCode::BAD_GATEWAY, &SignInPage { problem: Some(problem), ..self.build_sign_in_page() })
    }
}

/// Returns `next` if it is a local path, and `/` otherwise, to prevent open redirects.
fn sanitise_return_path(next: &str) -> &str {
    let is_plain = next.len() <= NEXT_BYTES_MAX && next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") { next } else { "/" }
}

const LISTED_MAX: usize = 20;

/// Issues a one-time sign-in link for the Unix user `maker`. This call blocks.
pub(crate) fn issue_sign_in_link(
    site: &ConsoleSite,
    url: &str,
    maker: u32,
    request: &LinkRequest,
) -> Result<SignInLink, ServiceError> {
    let account = find_sign_in_account(&site.context.accounts.snapshot(), request.account.as_deref())?;
    let expires = site.context.hub.now().0.saturating_add(SecretPurpose::Link.lifetime_s());
    let code = site.sessions.issue_secret(SecretPurpose::Link, &account.id, SignIn::from_link(maker))?;
    let url = format!("{url}/signin/link?code={}", code.reveal());
    Ok(SignInLink { url, account: account.id.to_string(), name: account.name.clone(), expires })
}

fn find_sign_in_account(accounts: &AccountIndex, wanted: Option<&str>) -> Result<Arc<Account>, ServiceError> {
    let is_wanted = |account: &&Arc<Account>| {
        wanted.is_none_or(|wanted| account.id.to_string() == wanted || account.name.eq_ignore_ascii_case(wanted))
    };
    let people = accounts.all().filter(|account| account.is_enabled() && Role::from_account(account).is_some());

    match people.filter(is_wanted).collect::<Vec<_>>().as_slice() {
        [account] => Ok(Arc::clone(account)),
        [] => {
            let named = wanted.map(|wanted| format!(" with the id or name `{wanted}`")).unwrap_or_default();
            Err(ServiceError::not_found_with_message(format!(
                "there is no enabled account of a person or auditor{named}"
            ))
            .with_hint("cresset account add NAME --kind person --organisation ORGANISATION --publishes"))
        }
        several => {
            let names = Vec::from_iter(
                several.iter().take(LISTED_MAX).map(|account| format!("{} ({})", account.name, account.id)),
            );
            Err(ServiceError::usage_error(format!("{} accounts can sign in: {}", several.len(), names.join(", ")))
                .with_hint("name one: cresset account link ACCOUNT"))
        }
    }
}
