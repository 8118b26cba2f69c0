//! Who calls: found by API key, token or client certificate before any route sees the request.
//!
//! Refusals say the same whether a key is unknown, ended or disabled.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use axum::Json;
use axum::extract::{ConnectInfo, FromRequestParts, MatchedPath, Request, State};
use axum::http::request::Parts as RequestParts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum_server::tls::TlsInfo;
use cresset_hub::access::AccountId;
use cresset_network::transport::{Clock, spki_digest};
use cresset_protocol::ids::SpkiDigest;
use rustls::pki_types::CertificateDer;
use tokio::sync::OwnedSemaphorePermit;

use super::READERS_MAX;
use super::access::is_open;
use super::account::{Account, KeyScope};
use super::accounts::Accounts;
use super::answers::Answers;
use super::api_key::KeyDigest;
use super::budget::Budget;
use super::neighbourhood::Neighbourhood;
use super::places::Places;
use super::refused::Refused;
use super::tokens::Tokens;

/// Names a request in the answer and in the access log.
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Header that MISP offers where a proxy needs `Authorization` for itself.
const MISP_KEY_HEADER: &str = "x-misp-auth";

const fn number(value: u32) -> NonZeroU32 {
    NonZeroU32::new(value).expect("written out above zero")
}
/// Calls of one account: a MISP that pulls makes one for each event.
const CALLS_PER_SECOND: NonZeroU32 = number(200);
const CALLS_BURST: NonZeroU32 = number(2_000);
/// Wrong keys from one address.
const FAILURES_PER_SECOND: NonZeroU32 = number(1);
const FAILURES_BURST: NonZeroU32 = number(30);
/// Calls of one account at a time: one reader is always left for others.
const CALLS_AT_A_TIME: usize = READERS_MAX - 1;

/// Knows accounts, and how often each may call.
pub(super) struct Doorkeeper {
    accounts: Arc<Accounts>,
    tokens: Option<Arc<Tokens>>,
    clock: Clock,
    calls: Budget<AccountId>,
    failures: Budget<Neighbourhood>,
    places: Places<AccountId>,
    answers: Answers,
}

/// The account behind a request: routes take it as an argument.
#[derive(Clone, Debug)]
pub(crate) struct Caller(pub(crate) Admitted);

/// An account with the place that it takes. Whatever works for it holds this, so that hanging up ends no place before the work ends.
#[derive(Clone, Debug)]
pub(crate) struct Admitted {
    account: Arc<Account>,
    _place: Option<Arc<OwnedSemaphorePermit>>,
}

/// What a request shows of its caller.
enum Shown {
    Key(KeyDigest),
    Token(String),
    Certificate(SpkiDigest),
}

/// What is known of a request before its route looks at it.
struct Visit {
    from: Option<Neighbourhood>,
    shown: Option<Shown>,
    method: Method,
    /// The route's pattern, not the path: paths hold values that people searched for.
    route: Option<String>,
}

impl Doorkeeper {
    pub(super) fn new(accounts: Arc<Accounts>, tokens: Option<Arc<Tokens>>, clock: Clock) -> Self {
        let calls = Budget::new(CALLS_PER_SECOND, CALLS_BURST);
        let failures = Budget::new(FAILURES_PER_SECOND, FAILURES_BURST);
        let (places, answers) = (Places::new(CALLS_AT_A_TIME), Answers::new());
        Self { accounts, tokens, clock, calls, failures, places, answers }
    }

    async fn admit(&self, visit: &Visit) -> Result<Arc<Account>, Refusal> {
        let known = match &visit.shown {
            Some(shown) => self.identify(shown).await,
            None => None,
        };
        let Some((account, scope)) = known else {
            // Guessing gets slower; whoever has a key is not held up by a neighbour behind the same address.
            let may_try = visit.from.is_none_or(|from| self.failures.take(&from));
            return Err(if may_try { Refusal::Unknown } else { Refusal::TooOften });
        };
        if !self.calls.take(&account.id) {
            return Err(Refusal::TooOften);
        }
        match &visit.route {
            Some(route) if !is_open(&visit.method, route, account.kind, scope) => Err(Refusal::Closed),
            _ => Ok(account),
        }
    }

    async fn identify(&self, shown: &Shown) -> Option<(Arc<Account>, KeyScope)> {
        let subject = match shown {
            Shown::Token(token) => self.tokens.as_ref()?.subject(token).await?,
            Shown::Key(_) | Shown::Certificate(_) => String::new(),
        };
        let book = self.accounts.book();
        let (account, scope) = match shown {
            Shown::Key(key) => book.by_key(key, (self.clock)())?,
            Shown::Token(_) => (book.by_subject(&subject)?, KeyScope::Full),
            Shown::Certificate(key) => (book.by_certificate(key)?, KeyScope::Full),
        };
        Some((account.clone(), scope))
    }
}

impl Deref for Admitted {
    type Target = Account;

    fn deref(&self) -> &Account {
        &self.account
    }
}

impl Visit {
    fn of(request: &Request) -> Self {
        let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let certificate = request.extensions().get::<Arc<TlsInfo>>().and_then(|tls| tls.peer_certificates.first());
        Self {
            from: from.map(|ConnectInfo(address)| address.ip().into()),
            shown: Shown::of(request.headers(), certificate),
            method: request.method().clone(),
            route: request.extensions().get::<MatchedPath>().map(|route| route.as_str().to_owned()),
        }
    }
}

impl Shown {
    /// A key that is shown counts, even if there is a certificate, too: it says more precisely who calls.
    fn of(headers: &HeaderMap, certificate: Option<&Vec<u8>>) -> Option<Self> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(shown) = text(MISP_KEY_HEADER).or_else(|| text(header::AUTHORIZATION.as_str())) {
            let shown = shown.strip_prefix("Bearer ").unwrap_or(shown).trim();
            // Keys have letters and digits only, tokens three parts.
            return match shown.contains('.') {
                true => Some(Self::Token(shown.to_owned())),
                false => KeyDigest::of(shown).map(Self::Key),
            };
        }
        let key = spki_digest(&CertificateDer::from(certificate?.as_slice())).ok()?;
        Some(Self::Certificate(key))
    }
}

/// Lets a request in with its [`Caller`], or answers it; writes the access line.
pub(super) async fn authenticate(
    State(doorkeeper): State<Arc<Doorkeeper>>,
    mut request: Request,
    next: Next,
) -> Response {
    let began = Instant::now();
    let visit = Visit::of(&request);
    let (account, mut response) = match doorkeeper.admit(&visit).await {
        Ok(account) => {
            let (id, path) = (account.id.to_string(), request.uri().path().to_owned());
            let place = doorkeeper.places.of(account.id).acquire_owned().await;
            let caller = Caller(Admitted { account, _place: place.ok().map(Arc::new) });
            request.extensions_mut().insert(caller.clone());
            let response = next.run(request).await;
            let response = doorkeeper.answers.give_out(response, caller).await;
            (id, response.unwrap_or_else(|| Refusal::Unread.answer(&path)))
        }
        Err(refusal) => ("-".to_owned(), hang_up(refusal.answer(request.uri().path())).await),
    };
    let (status, ms) = (response.status().as_u16(), began.elapsed().as_millis() as u64);
    let Visit { method, route, .. } = visit;
    let route = route.as_deref().unwrap_or("-");
    // Made here: what a client calls its request does not belong into our log.
    let id = uuid::Uuid::new_v4().simple().to_string();
    tracing::info!(target: "cresset::access", request = id, %method, route, account, status, ms, "national side");
    response.headers_mut().extend(HeaderValue::from_str(&id).ok().map(|id| (REQUEST_ID, id)));
    response
}

/// Ends the connection after this answer: only those who are known keep one.
pub(super) async fn hang_up(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut RequestParts, _: &S) -> Result<Self, Response> {
        // Every route stands behind [`authenticate`]; one that does not must serve nobody.
        parts.extensions.get::<Self>().cloned().ok_or_else(|| Refusal::Unknown.answer(parts.uri.path()))
    }
}

enum Refusal {
    Unknown,
    TooOften,
    /// Somebody known, who may not call this.
    Closed,
    /// Its organisation, or all together, leave too much unread.
    Unread,
}

impl Refusal {
    /// In the form that MISP clients read.
    fn answer(&self, path: &str) -> Response {
        let (status, message) = match self {
            Self::Unknown => (
                StatusCode::FORBIDDEN,
                "Authentication failed. Please make sure you pass the API key of an API enabled user along in the Authorization header.",
            ),
            Self::TooOften => (StatusCode::TOO_MANY_REQUESTS, "Too many calls: try again in a minute."),
            Self::Unread => (
                StatusCode::SERVICE_UNAVAILABLE,
                "Too many long answers wait to be read: read them to the end, or ask for pages with `limit` and `page`.",
            ),
            Self::Closed => (
                StatusCode::FORBIDDEN,
                "This account, or this key of it, may not do that. Whoever made the key can make one that may do more.",
            ),
        };
        (status, Json(Refused::new(message, path))).into_response()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeSet;

    use cresset_policy::ClientKind;
    use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

    use super::super::account::{AccountKey, KeyScope, Organisation};
    use super::super::api_key::ApiKey;
    use super::*;

    /// Somebody who takes this place.
    pub(in crate::national) fn caller(place: OwnedSemaphorePermit) -> Caller {
        let account = account(&ApiKey::generate().unwrap(), 100);
        Caller(Admitted { account: Arc::new(account), _place: Some(Arc::new(place)) })
    }

    fn account(key: &ApiKey, expires: u64) -> Account {
        Account {
            id: AccountId::generate().unwrap(),
            name: "an analyst".to_owned(),
            organisation: Organisation {
                uuid: ObjectUuid([1; 16]),
                name: "AT".to_owned(),
                sector: None,
                public_body: true,
            },
            kind: ClientKind::Organisation,
            cleared: false,
            need_to_know: true,
            groups: BTreeSet::new(),
            keys: vec![AccountKey {
                digest: key.digest(),
                created: UnixSeconds(0),
                expires: UnixSeconds(expires),
                scope: KeyScope::Full,
            }],
            certificate: None,
            created: UnixSeconds(0),
            disabled: None,
            publishes: false,
            contributes: false,
            administers: false,
            subject: None,
        }
    }

    #[test]
    fn a_key_is_found_in_each_form_that_clients_send_until_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let accounts = Accounts::open(folder.path()).unwrap();
        let key = ApiKey::generate().unwrap();
        let analyst = account(&key, 100);
        accounts.add(analyst.clone()).unwrap();
        let found = |name: &'static str, value: &str, now: u64| {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_str(value).unwrap());
            let Some(Shown::Key(digest)) = Shown::of(&headers, None) else { return None };
            accounts.book().by_key(&digest, UnixSeconds(now)).map(|(account, _)| account.id)
        };
        assert_eq!(found("authorization", key.reveal(), 99), Some(analyst.id));
        assert_eq!(found("authorization", &format!("Bearer {}", key.reveal()), 99), Some(analyst.id));
        assert_eq!(found("x-misp-auth", key.reveal(), 99), Some(analyst.id));
        assert_eq!(found("authorization", key.reveal(), 100), None);
        assert_eq!(found("authorization", ApiKey::generate().unwrap().reveal(), 99), None);
        accounts.change(&analyst.id, |account| account.disabled = Some(UnixSeconds(50))).unwrap();
        assert_eq!(found("authorization", key.reveal(), 99), None);
        // A restart reads what was written.
        let reopened = Accounts::open(folder.path()).unwrap();
        assert!(reopened.book().all().all(|account| account.id == analyst.id && !account.is_enabled()));
        accounts.remove(&analyst.id).unwrap();
        assert_eq!(accounts.book().all().count(), 0);
    }
}
