//! Identifies and limits the caller before any handler sees the request.
//!
//! An account shows an API key, a bearer token or a client certificate. Public routes have limits of their own, so that anonymous
//! clients cannot starve authenticated ones.
//!
//! Read-only keys, auditors and assistants reach only the routes that are open to them.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use axum_server::tls::TlsInfo;
use cresset_hub::access::{AccountId, READERS_MAX};
use cresset_hub::activity::{self, Activity, Actor, Subject};
use cresset_network::transport::spki_digest;
use cresset_policy::ClientKind;
use cresset_protocol::ids::{ObjectUuid, SpkiDigest};
use data_encoding::BASE64;
use governor::Quota;
use ipnet::IpNet;
use rustls::pki_types::CertificateDer;
use tokio::sync::Semaphore;
use utoipa::openapi::OpenApi;
use zeroize::Zeroizing;

use crate::accounts::{ACCOUNTS_WAIT, Account, Accounts, KeyDigest, KeyScope, Organisation};
use crate::error::{ErrorFormats, HttpError};
use crate::limits::{KeyedSemaphore, RateLimit, ResponseLimit, build_rate_quota, client_prefix};
use crate::oidc::{TokenError, TokenVerifier};
use crate::openapi::{self, ALTERNATE_KEY_HEADER};
use crate::recording::{RouteEffect, run_and_record_request};
use crate::{BaseUrl, Caller, HubInfo};

/// Names a request in its response and in the log.
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Rate limit per account. It is generous, because a pulling server makes one request per object.
const REQUESTS: Quota = build_rate_quota(200, 2_000);
/// Rate limit for failed authentications per address.
const FAILURES: Quota = build_rate_quota(1, 30);
/// Maximum number of concurrent requests per account, which leaves one read slot for other accounts.
const CONCURRENT_REQUESTS: usize = READERS_MAX - 1;
/// Path prefixes that firewalls and sensors poll. Some clients send their password only after a challenge.
const CHALLENGED_PATHS: [&str; 2] = ["/feeds/blocklist/", "/feeds/rules/"];

/// Rate limit per address. It is generous, because a mirror fetches several files for each document.
const ANONYMOUS_REQUESTS: Quota = build_rate_quota(100, 2_000);
/// Maximum number of concurrent anonymous requests. The remaining read capacity is reserved for accounts.
const ANONYMOUS_CONCURRENT_REQUESTS: usize = 2;

/// Tags of routes that show no content.
const AUDITOR_TAGS: [&str; 3] = ["Server", "Accounts", "Records"];
/// The OpenAPI tag of the routes for AI assistants.
const ASSISTANT_TAG: &str = "Assistants";

pub(crate) struct Authenticator {
    accounts: Arc<Accounts>,
    tokens: Option<TokenVerifier>,
    hub: HubInfo,
    scopes: RouteScopes,
    requests: RateLimit<AccountId>,
    failures: RateLimit<IpNet>,
    permits: KeyedSemaphore<AccountId>,
    responses: ResponseLimit,
    errors: ErrorFormats,
}

enum Credential {
    Key(KeyDigest),
    Token(String),
    Certificate(SpkiDigest),
}

/// Whom a credential names, and how it limits that account.
struct Identity {
    account: Arc<Account>,
    scope: KeyScope,
    is_assistant: bool,
}

impl Identity {
    fn new(account: &Arc<Account>, scope: KeyScope) -> Self {
        Self { account: account.clone(), scope, is_assistant: account.assistant }
    }
}

struct RequestInfo {
    client: Option<IpAddr>,
    credential: Option<Credential>,
    method: Method,
    /// The route's pattern, not the path: paths hold values that people searched for.
    route: Option<String>,
    /// The account whose credential this was, if it is no longer valid.
    refused_account: Option<AccountId>,
}

impl Authenticator {
    pub(crate) fn new(
        accounts: Arc<Accounts>,
        tokens: Option<TokenVerifier>,
        hub: HubInfo,
        scopes: RouteScopes,
        errors: ErrorFormats,
    ) -> Self {
        let requests = RateLimit::new(REQUESTS);
        let failures = RateLimit::new(FAILURES);
        let permits = KeyedSemaphore::new(CONCURRENT_REQUESTS);
        let responses = ResponseLimit::new();
        Self { accounts, tokens, hub, scopes, requests, failures, permits, responses, errors }
    }

    /// Identifies the caller, applies the rate limits, and checks that the caller may use the route.
    async fn authenticate_and_authorise(&self, info: &mut RequestInfo) -> Result<(Arc<Account>, KeyScope), HttpError> {
        let identified = match &info.credential {
            Some(credential) => self.resolve_credential(credential).await,
            None => Ok(None),
        };
        let Ok(Some(identity)) = identified else {
            return Err(self.count_failure_and_reject(info, identified.err()));
        };

        if self.hub.is_restore_unconfirmed() {
            return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, ACCOUNTS_WAIT));
        }
        if !self.requests.try_acquire(&identity.account.id) {
            return Err(rate_limit_error());
        }
        // Under the rate limit, so that a client with many addresses cannot flood the record.
        self.hub.activity().record(info.to_actor(identity.account.id), Activity::Use { is_refused: false });

        if let Some(route) = &info.route {
            self.check_route_access(&identity, &info.method, route)?;
        }
        Ok((identity.account, identity.scope))
    }

    /// Counts a failed authentication against the client's address, and returns the error to respond with.
    fn count_failure_and_reject(&self, info: &mut RequestInfo, token_error: Option<TokenError>) -> HttpError {
        // Only failures are limited by address, so that key guessing from a shared address does not lock out valid keys.
        if let Some(client) = info.client
            && !self.failures.try_acquire(&client_prefix(client))
        {
            return rate_limit_error();
        }

        // Log under the same rate limit, so that anonymous clients cannot flood the log.
        if let Some(reason) = token_error {
            tracing::info!(%reason, "a bearer token was rejected");
        }
        info.refused_account = info.credential.as_ref().and_then(|credential| self.find_former_holder(credential));
        if let Some(account) = info.refused_account {
            self.hub.activity().record(info.to_actor(account), Activity::Use { is_refused: true });
        }
        HttpError::unauthenticated()
    }

    /// The account for which a credential was once valid.
    fn find_former_holder(&self, credential: &Credential) -> Option<AccountId> {
        let accounts = self.accounts.snapshot();
        match credential {
            Credential::Key(key) => accounts.find_key_holder(key).or_else(|| {
                cresset_tasks::block_in_place(|| self.hub.activity().find_key_owner(key.id())).unwrap_or_default()
            }),
            Credential::Certificate(key) => accounts.find_certificate_holder(key),
            Credential::Token(_) => None,
        }
    }

    /// A route can change something if a read-only key may not call it.
    fn classify_route(&self, info: &RequestInfo) -> RouteEffect {
        let may_write = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE].contains(&info.method);
        match &info.route {
            Some(route)
                if may_write && !self.scopes.allows(&info.method, route, ClientKind::Person, KeyScope::Read) =>
            {
                RouteEffect::MayChange
            }
            _ => RouteEffect::Reads,
        }
    }

    /// Checks that an authenticated caller may use this route, and fails with status 403 if not.
    ///
    /// Two special kinds of account are confined to routes of their own. For all others, the answer depends on the
    /// kind of account and on the scope of its key, which is either full or read-only.
    fn check_route_access(&self, identity: &Identity, method: &Method, route: &str) -> Result<(), HttpError> {
        // An AI assistant is confined to the Model Context Protocol endpoint.
        if identity.is_assistant && !self.scopes.allows_assistant(method, route) {
            return Err(HttpError::forbidden("This is an assistant's account or token: it may only post to /mcp."));
        }

        // Up to 0.5.0, hubs carried the officers' proposals. Their accounts are stored as auditors', but must not become such.
        if identity.account.officer {
            return Err(HttpError::forbidden("Officers need no account any more: upgrade cresset-pki."));
        }

        // The ordinary case. This refuses, for example, a read-only key on a route that writes.
        if !self.scopes.allows(method, route, identity.account.kind, identity.scope) {
            return Err(HttpError::forbidden(
                "This account or key may not do that. Ask whoever created the key for one with more permissions.",
            ));
        }
        Ok(())
    }

    /// Finds the account and key scope for a credential; `None` for an unknown key or certificate.
    async fn resolve_credential(&self, credential: &Credential) -> Result<Option<Identity>, TokenError> {
        let full = |account: &Arc<Account>| Identity::new(account, KeyScope::Full);
        Ok(match credential {
            Credential::Key(key) => self
                .accounts
                .snapshot()
                .find_by_key(key, self.hub.now())
                .map(|(account, scope)| Identity::new(account, scope)),
            Credential::Token(token) => {
                let token = self.tokens.as_ref().ok_or(TokenError::NotConfigured)?.verify_access_token(token).await?;
                let identity =
                    full(self.accounts.snapshot().find_by_subject(&token.subject).ok_or(TokenError::NoAccount)?);
                Some(Identity { is_assistant: identity.is_assistant || token.is_for_assistant, ..identity })
            }
            Credential::Certificate(key) => self.accounts.snapshot().find_by_certificate(key).map(full),
        })
    }
}

impl RequestInfo {
    fn from_request(request: &Request) -> Self {
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let certificate = request.extensions().get::<Arc<TlsInfo>>().and_then(|tls| tls.peer_certificates.first());
        Self {
            client: peer.map(|ConnectInfo(address)| address.ip().to_canonical()),
            credential: Credential::from_headers_or_certificate(request.headers(), certificate),
            method: request.method().clone(),
            route: request.extensions().get::<MatchedPath>().map(|route| route.as_str().to_owned()),
            refused_account: None,
        }
    }

    fn to_actor(&self, account: AccountId) -> Actor {
        let credential = self.credential.as_ref().map(|credential| match credential {
            Credential::Key(key) => activity::Credential::Key(key.id()),
            Credential::Token(_) => activity::Credential::Token,
            Credential::Certificate(_) => activity::Credential::Certificate,
        });
        Actor { subject: Subject::Account(account), credential, address: self.client }
    }
}

impl Credential {
    /// A header wins over a client certificate: it identifies the caller more precisely.
    fn from_headers_or_certificate(headers: &HeaderMap, certificate: Option<&Vec<u8>>) -> Option<Self> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(value) = text(ALTERNATE_KEY_HEADER).or_else(|| text(header::AUTHORIZATION.as_str())) {
            return Self::parse_header_value(value);
        }

        let key = spki_digest(&CertificateDer::from(certificate?.as_slice())).ok()?;
        Some(Self::Certificate(key))
    }

    /// Reads the API key or bearer token in a header. A value without a scheme counts as `Bearer`.
    fn parse_header_value(header: &str) -> Option<Self> {
        let (scheme, value) = header.trim().split_once(' ').unwrap_or(("Bearer", header));
        let value = value.trim();
        if scheme.eq_ignore_ascii_case("Basic") {
            return parse_basic_key(value).map(Self::Key);
        }

        // `Token` is what taxii2-client sends.
        if !scheme.eq_ignore_ascii_case("Bearer") && !scheme.eq_ignore_ascii_case("Token") {
            return None;
        }

        // Keys are alphanumeric; tokens have three parts with dots between them.
        if value.contains('.') {
            return Some(Self::Token(value.to_owned()));
        }
        KeyDigest::from_presented_key(value).map(Self::Key)
    }
}

/// The key in a `Basic` header: the token itself, the password of any user, or the user name if there is no password.
fn parse_basic_key(token: &str) -> Option<KeyDigest> {
    KeyDigest::from_presented_key(token).or_else(|| {
        let decoded = Zeroizing::new(BASE64.decode(token.as_bytes()).ok()?);
        let pair = str::from_utf8(&decoded).ok()?;
        let (user, password) = pair.split_once(':').unwrap_or((pair, ""));
        KeyDigest::from_presented_key(if password.is_empty() { user } else { password })
    })
}

/// Middleware that passes a request on with its [`Caller`] and [`KeyScope`] or rejects it, and logs it.
pub(crate) async fn authenticate_serve_and_log(
    State(auth): State<Arc<Authenticator>>,
    request: Request,
    next: Next,
) -> Response {
    let started = Instant::now();
    let mut info = RequestInfo::from_request(&request);
    let path = request.uri().path().to_owned();

    let (account, mut response) = match auth.authenticate_and_authorise(&mut info).await {
        Ok((account, scope)) => (
            account.id.to_string(),
            run_handler_within_account_limits(&auth, &info, account, scope, &path, request, next).await,
        ),
        Err(error) => {
            // Some firewalls send their password only after a Basic challenge.
            let is_challenged = error.is_unauthenticated() && needs_basic_auth_challenge(request.headers(), &path);
            let error = if is_challenged { HttpError::basic_challenge() } else { error };
            let error = error.with_base_url(BaseUrl::resolve(request.extensions(), request.uri(), request.headers()));

            let account = info.refused_account.map_or_else(|| "-".to_owned(), |id| id.to_string());
            (account, add_connection_close_header(auth.errors.render(&error, &path)).await)
        }
    };

    let status = response.status().as_u16();
    let ms = started.elapsed().as_millis() as u64;
    let RequestInfo { client, method, route, .. } = info;
    let client = client.map(tracing::field::display);
    let route = route.as_deref().unwrap_or("-");

    // Generated here: a client's own request id does not belong in our log.
    let id = uuid::Uuid::new_v4().simple().to_string();
    tracing::info!(target: "cresset::access", request = id, client, %method, route, account = account.as_str(), status, ms, "national side");
    response.headers_mut().extend(HeaderValue::from_str(&id).ok().map(|id| (REQUEST_ID, id)));
    response
}

/// Runs the handler of an authorised request, within the account's limits.
async fn run_handler_within_account_limits(
    auth: &Authenticator,
    info: &RequestInfo,
    account: Arc<Account>,
    scope: KeyScope,
    path: &str,
    mut request: Request,
    next: Next,
) -> Response {
    // The permit limits how many requests of one account run at once.
    let permit = auth.permits.get_or_create(account.id).acquire_owned().await.ok();
    let caller = Caller::new(account, permit);
    request.extensions_mut().insert(caller.clone());
    request.extensions_mut().insert(scope);

    let actor = info.to_actor(caller.id);
    let response = run_and_record_request(auth.hub.activity(), actor, auth.classify_route(info), request, next).await;

    // A response is replaced by an error if too many large ones are still unread.
    let response = auth.responses.apply_memory_and_time_limits(response, caller).await;
    response.unwrap_or_else(|| auth.errors.render(&unread_responses_error(), path))
}

fn rate_limit_error() -> HttpError {
    HttpError::new(StatusCode::TOO_MANY_REQUESTS, "Too many calls: try again in a minute.")
}

fn needs_basic_auth_challenge(headers: &HeaderMap, path: &str) -> bool {
    let has_credentials = headers.contains_key(header::AUTHORIZATION) || headers.contains_key(ALTERNATE_KEY_HEADER);
    !has_credentials && CHALLENGED_PATHS.iter().any(|prefix| path.starts_with(prefix))
}

fn unread_responses_error() -> HttpError {
    HttpError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "Too many large responses are still unread: read them to the end, or request pages with `limit` and `page`.",
    )
}

/// Only authenticated callers may keep a connection open.
pub(crate) async fn add_connection_close_header(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

pub(crate) struct AnonymousLimits {
    requests: RateLimit<IpNet>,
    permits: Semaphore,
    responses: ResponseLimit,
    /// A dummy account, through which all anonymous clients share one quota of unread response bytes. Handlers never see it.
    everybody: Caller,
}

impl AnonymousLimits {
    pub(crate) fn new() -> Self {
        let organisation = Organisation::new(ObjectUuid([0; 16]), "");
        Self {
            requests: RateLimit::new(ANONYMOUS_REQUESTS),
            permits: Semaphore::new(ANONYMOUS_CONCURRENT_REQUESTS),
            responses: ResponseLimit::new(),
            everybody: Caller::new(Arc::new(Account::for_connector("anonymous", organisation)), None),
        }
    }
}

/// Middleware that limits the rate, concurrency and unread responses of callers without an account.
pub(crate) async fn limit_anonymous_requests(
    State(limits): State<Arc<AnonymousLimits>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    if !peer.is_none_or(|ConnectInfo(address)| limits.requests.try_acquire(&client_prefix(address.ip()))) {
        return Err(rate_limit_error());
    }
    let permit = limits.permits.acquire().await;
    let response = next.run(request).await;
    drop(permit);
    limits
        .responses
        .apply_memory_and_time_limits(response, limits.everybody.clone())
        .await
        .ok_or_else(unread_responses_error)
}

/// Route permissions, derived from the OpenAPI description so that restricted callers are denied by default. Read-only keys may
/// call `GET` routes and those marked `x-only-reads`; auditors may call those tagged `Server`, `Accounts` or `Records`, and
/// assistants those tagged `Assistants`.
#[derive(Default)]
pub struct RouteScopes {
    read_only: HashSet<String>,
    auditors: HashSet<String>,
    assistants: HashSet<String>,
}

impl RouteScopes {
    /// Derives the permissions from an OpenAPI description.
    pub fn from_openapi(description: &OpenApi) -> Self {
        let mut scopes = Self::default();
        for (path, item) in &description.paths.paths {
            for (method, operation) in openapi::operations(item) {
                if method == "GET" || openapi::is_read_only_operation(operation) {
                    scopes.read_only.insert(route_key(method, path));
                }

                let tags = operation.tags.as_deref().unwrap_or_default();
                if !tags.is_empty() && tags.iter().all(|tag| AUDITOR_TAGS.contains(&tag.as_str())) {
                    scopes.auditors.insert(route_key(method, path));
                }
                if tags == [ASSISTANT_TAG] {
                    scopes.assistants.insert(route_key(method, path));
                }
            }
        }
        scopes
    }

    /// Whether a caller of this kind, with a key of this scope, may call a route at all.
    pub fn allows(&self, method: &Method, route: &str, kind: ClientKind, scope: KeyScope) -> bool {
        let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
        let is_in = |routes: &HashSet<String>| routes.contains(&route_key(method, &openapi::to_openapi_path(route)));
        (scope == KeyScope::Full || is_in(&self.read_only)) && (kind != ClientKind::Auditor || is_in(&self.auditors))
    }

    /// Whether an assistant's account may call a route.
    fn allows_assistant(&self, method: &Method, route: &str) -> bool {
        self.assistants.contains(&route_key(method.as_str(), route))
    }
}

/// The lookup key of a route. Ignores a trailing slash, because routes may be served without it.
fn route_key(method: &str, path: &str) -> String {
    format!("{method} {}", path.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

    use super::*;
    use crate::accounts::{AccountKey, ApiKey, Organisation};

    #[test]
    fn a_key_is_accepted_in_each_header_until_it_expires() {
        let folder = tempfile::tempdir().unwrap();
        let accounts = Accounts::open(folder.path()).unwrap();
        let key = ApiKey::generate().unwrap();
        let organisation =
            Organisation { uuid: ObjectUuid([1; 16]), name: "AT".into(), sector: None, public_body: true };
        let created = UnixSeconds(0);
        let expires = UnixSeconds(100);
        let keys = vec![AccountKey { digest: key.digest(), created, expires, scope: KeyScope::Full }];
        let analyst = Account { keys, ..Account::for_connector("an analyst", organisation) };
        accounts.add(analyst.clone()).unwrap();
        let found = |name: &'static str, value: &str, now: u64| {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_str(value).unwrap());
            let Some(Credential::Key(digest)) = Credential::from_headers_or_certificate(&headers, None) else {
                return None;
            };
            accounts.snapshot().find_by_key(&digest, UnixSeconds(now)).map(|(account, _)| account.id)
        };
        assert_eq!(found("authorization", key.expose_plaintext(), 99), Some(analyst.id));
        assert_eq!(found("authorization", &format!("Bearer {}", key.expose_plaintext()), 99), Some(analyst.id));
        let basic = |pair: String| format!("Basic {}", BASE64.encode(pair.as_bytes()));
        let text = key.expose_plaintext();
        for value in [basic(format!("siem:{text}")), basic(format!("{text}:")), format!("basic {text}")] {
            assert_eq!(found("authorization", &value, 99), Some(analyst.id), "{value}");
        }
        for value in [basic(format!("{text}:wrong")), format!("Digest {text}"), "Basic !".to_owned()] {
            assert_eq!(found("authorization", &value, 99), None, "{value}");
        }
        assert_eq!(found("authorization", &format!("Token {text}"), 99), Some(analyst.id));
        assert_eq!(found("x-misp-auth", key.expose_plaintext(), 99), Some(analyst.id));
        assert_eq!(found("authorization", key.expose_plaintext(), 100), None);
        assert_eq!(found("authorization", ApiKey::generate().unwrap().expose_plaintext(), 99), None);

        accounts.update_account(&analyst.id, |account| account.disabled = Some(UnixSeconds(50))).unwrap();
        assert_eq!(found("authorization", key.expose_plaintext(), 99), None);
        let reopened = Accounts::open(folder.path()).unwrap();
        assert!(reopened.snapshot().all().all(|account| account.id == analyst.id && !account.is_enabled()));
        accounts.remove(&analyst.id).unwrap();
        assert_eq!(accounts.snapshot().all().count(), 0);
    }
}
