//! Signing in: by client certificate, single sign-on, or a one-time link that an operator makes on the command line.
//!
//! Single sign-on: the authorization code flow of OpenID Connect, with PKCE (RFC 7636).
//!
//! State, nonce and verifier are derived from one secret in a cookie, so an unauthenticated sign-in attempt uses no server memory.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Extensions, HeaderMap, Method, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect};
use axum::routing::{get, post};
use axum_server::tls::TlsInfo;
use cresset_control::console::{LinkRequest, SignInLink};
use cresset_gateway::accounts::{ACCOUNTS_WAIT, Account, AccountIndex};
use cresset_gateway::config::OidcConfig;
use cresset_gateway::oidc::TokenVerifier;
use cresset_gateway::outbound::{AllowList, EgressSettings, OutboundClient, read_secret};
use cresset_hub::error::ServiceError;
use cresset_tasks::block_in_place;
use cresset_ui::{
    ConsoleSite, FormFields, PageError, PageResult, Role, SecretPurpose, SessionSecret, SignIn, render,
    render_with_status,
};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use serde::Deserialize;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, OnceCell};
use url::Url;
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

use crate::config::{OpenError, SignOnConfig};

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
    match block_in_place(|| state.site.sessions.resolve_or_expire_secret(SecretPurpose::Link, &link))? {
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
    match block_in_place(|| state.site.sessions.redeem_link(&link))? {
        Some((account, sign_in)) => state.start_session(&account, sign_in, "/"),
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
        Some(account) => state.start_session(&account, SignIn::CERTIFICATE, form.text("next")),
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
    state.start_session(&account, SignIn::OIDC, str::from_utf8(&next).unwrap_or_default())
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

    fn start_session(&self, account: &Account, sign_in: SignIn, next: &str) -> PageResult {
        if self.site.context.hub.is_restore_unconfirmed() {
            return self.render_refusal(ACCOUNTS_WAIT);
        }
        if Role::from_account(account).is_none() {
            return self.render_refusal("The console is for people of the hub's own organisation and for auditors.");
        }

        let session = block_in_place(|| self.site.sessions.issue_secret(SecretPurpose::Session, &account.id, sign_in))?;
        tracing::info!(target: "cresset::access", account = %account.id, method = sign_in.method.name(), "signed in to the console");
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
            let named = wanted.map_or_default(|wanted| format!(" with the id or name `{wanted}`"));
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

const ANSWER_BYTES_MAX: usize = 256 << 10;
/// Kept short, because a user is waiting for the response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between discovery attempts, so that unauthenticated users cannot flood a provider that is down.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(2);

/// The organisation's identity provider. Errors are for the operator's log and quote no token.
pub(crate) struct OidcProvider {
    settings: SignOnConfig,
    client_secret: Option<Zeroizing<String>>,
    egress: EgressSettings,
    issuer: OutboundClient,
    endpoints: OnceCell<OidcEndpoints>,
    last_discovery: Mutex<Option<Instant>>,
}

struct OidcEndpoints {
    authorization: Url,
    token: OutboundClient,
    /// An error matters only to a sign-in that needs UserInfo.
    user_info: Result<OutboundClient, String>,
    verifier: TokenVerifier,
    /// The provider offers `client_secret_post` and not `client_secret_basic`.
    wants_secret_in_body: bool,
}

#[derive(Deserialize)]
struct OidcDiscoveryDocument {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct OidcTokenResponse {
    id_token: String,
    access_token: Option<String>,
}

impl OidcProvider {
    /// Validates the settings. Discovery is deferred to the first sign-in, so that the hub can start while the provider is down.
    pub(crate) fn open(settings: &SignOnConfig) -> Result<Self, OpenError> {
        let SignOnConfig { ca, networks, proxy, client_secret_file, .. } = settings.clone();
        let egress = EgressSettings { ca, allow_list: AllowList(networks), proxy, ..EgressSettings::default() };
        Ok(Self {
            client_secret: client_secret_file.as_deref().map(read_secret).transpose()?,
            issuer: OutboundClient::new(&settings.issuer, &egress)?,
            settings: settings.clone(),
            egress,
            endpoints: OnceCell::new(),
            last_discovery: Mutex::new(None),
        })
    }

    /// Where the browser goes to sign in.
    async fn build_authorization_url(&self, attempt: &SessionSecret, callback: &str) -> Result<String, String> {
        let mut url = self.get_or_discover_endpoints().await?.authorization.clone();
        let challenge = BASE64URL_NOPAD.encode(&Sha256::digest(attempt.derive_for_label("verifier")));
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("scope", if self.settings.claim == "sub" { "openid" } else { "openid profile email" }),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", callback),
            ("state", &attempt.derive_for_label("state")),
            ("nonce", &attempt.derive_for_label("nonce")),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Exchanges the authorization code for an ID token (RFC 6749 section 4.1.3), and returns the token's subject. `attempt` is the
    /// secret in the browser's sign-in cookie, and `callback` is the URL to which it returned.
    async fn exchange_code_for_subject(
        &self,
        attempt: &SessionSecret,
        callback: &str,
        code: &str,
    ) -> Result<String, String> {
        let endpoints = self.get_or_discover_endpoints().await?;
        // The provider decides whether the client's credentials go in a header or in the body.
        let OidcEndpoints { token: token_endpoint, wants_secret_in_body, .. } = endpoints;
        let secret = self.client_secret.as_ref().map(|secret| secret.as_str());
        let (authorization, client_fields) =
            encode_client_credentials(&self.settings.client_id, secret, *wants_secret_in_body);

        // The PKCE verifier proves that the code was issued for this sign-in attempt.
        let body = Serializer::new(String::new())
            .append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", callback)
            .append_pair("code_verifier", &attempt.derive_for_label("verifier"))
            .extend_pairs(client_fields)
            .finish();
        let mut request = token_endpoint
            .build_post_request()
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body);
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }

        // Limit the wait and the size of the answer. A refusal contains no ID token, so it fails to parse.
        let response = token_endpoint
            .send(request.timeout(ANSWER_TIMEOUT), ANSWER_BYTES_MAX)
            .await
            .map_err(|error| error.to_string())?;
        let tokens: OidcTokenResponse = serde_json::from_slice(&response.body).map_err(|_| {
            format!(
                "the token endpoint returned {} without an ID token: check `client_id` and the secret",
                response.status
            )
        })?;

        // The verifier awaits this future only if it needs claims that the ID token lacks.
        let user_info = self.fetch_user_info(tokens.access_token.as_deref());
        let subject =
            endpoints.verifier.verify_id_token(&tokens.id_token, &attempt.derive_for_label("nonce"), user_info).await;
        subject.map_err(|reason| format!("the ID token was rejected: {reason}"))
    }

    /// Fetches the user's claims (OpenID Connect Core 1.0 section 5.3).
    async fn fetch_user_info(&self, access_token: Option<&str>) -> Result<Map<String, Value>, String> {
        let client = self.get_or_discover_endpoints().await?.user_info.as_ref().map_err(String::clone)?;
        let access_token = access_token.ok_or("the token endpoint returned no access token")?;
        let request = client.build_get_request().bearer_auth(access_token).timeout(ANSWER_TIMEOUT);
        let response = client.send(request, ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        if !response.status.is_success() {
            return Err(format!("the endpoint returned {}", response.status));
        }
        serde_json::from_slice(&response.body)
            .map_err(|_| "the response is not a JSON object: turn off signed UserInfo responses".to_owned())
    }

    async fn get_or_discover_endpoints(&self) -> Result<&OidcEndpoints, String> {
        self.endpoints.get_or_try_init(|| self.discover_endpoints()).await
    }

    /// Fetches the provider's OpenID configuration, at most once in each [`DISCOVERY_PAUSE`].
    async fn discover_endpoints(&self) -> Result<OidcEndpoints, String> {
        let mut last_attempt = self.last_discovery.lock().await;
        if last_attempt.is_some_and(|last_attempt| last_attempt.elapsed() < DISCOVERY_PAUSE) {
            return Err("OpenID discovery failed a moment ago; try again shortly".to_owned());
        }

        let request =
            self.issuer.build_request(Method::GET, ".well-known/openid-configuration").timeout(ANSWER_TIMEOUT);
        let response = self.issuer.send(request, ANSWER_BYTES_MAX).await;
        *last_attempt = Some(Instant::now());

        let response = response.map_err(|error| error.to_string())?;
        let document: OidcDiscoveryDocument = serde_json::from_slice(&response.body)
            .map_err(|_| format!("`issuer` returned {} without an OpenID configuration", response.status))?;
        self.build_endpoint_clients(document)
    }

    /// Prepares single sign-on from the identity provider's discovery document, in which it lists its URLs. Returns
    /// the address to which browsers are sent, HTTP clients for the token and user-info endpoints, and a verifier
    /// for the provider's tokens. Fails if the document is about another issuer or a required URL is unusable.
    fn build_endpoint_clients(&self, document: OidcDiscoveryDocument) -> Result<OidcEndpoints, String> {
        // The document must be about the issuer that was asked (OpenID Connect Discovery 1.0 section 4.3).
        if document.issuer != self.settings.issuer {
            return Err(format!(
                "the provider reports its issuer as `{}`: set `issuer` to that value",
                document.issuer
            ));
        }

        // `jwks_uri` is where the provider publishes the keys that sign its tokens.
        let verifier_config = self.build_verifier_config(document.jwks_uri);
        let authorization = parse_authorization_endpoint(&document.authorization_endpoint)?;

        // Providers differ in whether they want our client secret in a header or in the request body.
        let methods = document.token_endpoint_auth_methods_supported.unwrap_or_default();
        Ok(OidcEndpoints {
            wants_secret_in_body: needs_secret_in_body(&methods),
            authorization,
            token: self.create_client(&document.token_endpoint)?,
            // This endpoint is optional, so its error is kept until it is needed.
            user_info: match &document.userinfo_endpoint {
                Some(url) => self.create_client(url),
                None => Err("the provider has no `userinfo_endpoint`".to_owned()),
            },
            verifier: TokenVerifier::open(&verifier_config).map_err(|error| error.to_string())?,
        })
    }

    /// Creates an HTTP client for one of the provider's endpoints.
    fn create_client(&self, url: &str) -> Result<OutboundClient, String> {
        OutboundClient::new(url, &self.egress).map_err(|error| error.to_string())
    }

    /// Configures the verification of ID tokens with the keys that the provider publishes at `keys_url`.
    fn build_verifier_config(&self, keys_url: String) -> OidcConfig {
        let SignOnConfig { issuer, client_id: audience, claim, ca, networks, proxy, .. } = self.settings.clone();
        OidcConfig {
            issuer,
            access_token_issuer: None,
            audience,
            assistant_audience: None,
            assistant_scopes: Vec::new(),
            claim,
            keys: None,
            keys_url: Some(keys_url),
            ca,
            networks,
            proxy,
        }
    }
}

/// Parses the URL to which browsers are sent to sign in, which must use HTTPS.
fn parse_authorization_endpoint(endpoint: &str) -> Result<Url, String> {
    match Url::parse(endpoint) {
        Ok(url) if url.scheme() == "https" => Ok(url),
        _ => Err("the provider's authorization endpoint is not an HTTPS URL".to_owned()),
    }
}

/// Whether the client secret must go in the request body, because the provider does not offer HTTP Basic.
fn needs_secret_in_body(methods: &[String]) -> bool {
    let offers = |name: &str| methods.iter().any(|method| method == name);
    offers("client_secret_post") && !offers("client_secret_basic")
}

/// The `Authorization` header or the form fields that identify the client, never both (RFC 6749 section 2.3).
fn encode_client_credentials<'a>(
    id: &'a str,
    secret: Option<&'a str>,
    wants_secret_in_body: bool,
) -> (Option<String>, Vec<(&'static str, &'a str)>) {
    match secret {
        None => (None, vec![("client_id", id)]),
        Some(secret) if wants_secret_in_body => (None, vec![("client_id", id), ("client_secret", secret)]),
        Some(secret) => {
            // RFC 6749 section 2.3.1 encodes both parts.
            let [id, secret] = [id, secret].map(|part| String::from_iter(byte_serialize(part.as_bytes())));
            (Some(format!("Basic {}", BASE64.encode(format!("{id}:{secret}").as_bytes()))), Vec::new())
        }
    }
}
