//! What a request knows of its surroundings: the console, and the person who is signed in.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use cresset_gateway::accounts::Account;
use cresset_gateway::limits::pad_latency;
use cresset_gateway::{Caller, GatewayContext, NavEntry, read_as_caller};
use cresset_hub::access::{OutputTarget, Reader};
use data_encoding::HEXLOWER;
use tokio::time::Instant;

use super::http::PageError;
use super::page::{FORM_TOKEN, Layout, Notice, Page};
use super::pivot::PivotLinkCodec;
use super::sessions::{Role, SecretPurpose, SessionSecret, Sessions, SignIn};
use super::submissions::Submissions;

/// The signed-in user, as an extractor for handlers. Auditors can reach only `/log` and the paths below it.
#[derive(Clone)]
pub struct Viewer {
    /// The account, as it is now.
    pub account: Arc<Account>,
    pub role: Role,
    /// How it signed in.
    pub sign_in: SignIn,
    pub(crate) site: Arc<ConsoleSite>,
    pub(crate) session: SessionSecret,
    pub(crate) pivots: PivotLinkCodec,
    /// The notice that the request's address names.
    pub(crate) notice: Option<Arc<Notice>>,
}

impl Viewer {
    /// The hub's services.
    pub fn context(&self) -> &GatewayContext {
        &self.site.context
    }

    /// Builds the layout data for a page with navigation entry `nav` and heading `title`.
    pub fn new_page(&self, nav: NavEntry, title: impl Into<String>) -> Page {
        self.build_page_layout(Some(nav), title.into())
    }

    pub(super) fn build_page_layout(&self, nav: Option<NavEntry>, title: String) -> Page {
        let hub = &self.context().hub;
        Page {
            title,
            now: hub.now().0,
            token: self.session.derive_for_label(FORM_TOKEN),
            may_act: self.may_make_changes(),
            handles_alerts: self.may_make_changes() && self.account.handles_alerts(),
            hub: hub.name(),
            notice: self.notice.clone(),
            nav,
            layout: self.site.layout.clone(),
            person: self.account.name.clone(),
            role: self.role,
            pivots: self.pivot_link_codec().clone(),
        }
    }

    /// The link builder, for code that has no [`Page`] yet.
    pub fn pivot_link_codec(&self) -> &PivotLinkCodec {
        &self.pivots
    }

    /// For a page that may show TLP:RED: its links then work only in this session, and lead to pages with TLP:RED.
    pub fn with_private_links_if(mut self, shows_red: bool) -> Self {
        self.pivots.is_private |= shows_red;
        self
    }

    /// Whether this is a page that may show TLP:RED.
    pub fn has_private_links(&self) -> bool {
        self.pivots.is_private
    }

    /// Whether this person may change anything.
    pub fn may_make_changes(&self) -> bool {
        self.role == Role::Operator
    }

    /// Fails unless the viewer is an operator. Call this first in every handler that changes something.
    pub fn require_operator(&self) -> Result<(), PageError> {
        if self.may_make_changes() {
            return Ok(());
        }

        let hint = "An operator can add an account with that right: `cresset account add --kind person --publishes`.";
        Err(PageError::forbidden("Your account may read, but not change anything.").with_hint(hint))
    }

    /// Fails unless `token` is this session's CSRF token. [`Form`](crate::Form) calls this; a handler that streams its body must.
    pub fn verify_form_token(&self, token: &str) -> Result<(), PageError> {
        if self.session.verify_derived_value(FORM_TOKEN, token) {
            return Ok(());
        }

        Err(PageError::forbidden("The form belongs to another session. Nothing was changed.")
            .with_hint("Open the page again."))
    }

    /// Reads as this person, on a blocking thread. Scans stop when the request is dropped.
    pub async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Reader<'_>) -> Result<T, PageError> + Send + 'static,
    ) -> Result<T, PageError> {
        self.read_for_output(OutputTarget::INTERACTIVE, work).await
    }

    /// Like `read`, for something that may be hidden. An error is delayed, so that the response time does not distinguish a hidden
    /// object from an absent one.
    pub async fn look_up<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &Reader<'_>) -> Result<T, PageError> + Send + 'static,
    ) -> Result<T, PageError> {
        let started = Instant::now();
        let viewer = self.clone();
        let found = self.read(move |reader| work(&viewer, reader)).await;
        if found.is_err() {
            pad_latency(started).await;
        }
        found
    }

    /// Like `read`, for another kind of output, to which different policy rules may apply.
    pub async fn read_for_output<T: Send + 'static>(
        &self,
        output: OutputTarget,
        work: impl FnOnce(&Reader<'_>) -> Result<T, PageError> + Send + 'static,
    ) -> Result<T, PageError> {
        let caller = Caller::new(self.account.clone(), None);
        read_as_caller(&self.context().access, caller, output, |reader| Ok(work(reader))).await?
    }

    /// Reloads the session's account; `None` if the session has ended.
    pub async fn reload(&self) -> Result<Option<Self>, PageError> {
        Self::from_session(self.site.clone(), self.session.clone()).await
    }

    pub(super) async fn from_session(
        site: Arc<ConsoleSite>,
        session: SessionSecret,
    ) -> Result<Option<Self>, PageError> {
        let look_up = move || {
            let found = site.sessions.resolve_or_expire_secret(SecretPurpose::Session, &session)?;
            let Some((account, sign_in)) = found else { return Ok(None) };
            let pivots = site.pivots.for_session(session.derive_for_label("links"));
            Ok(Role::from_account(&account).map(|role| Self {
                account,
                role,
                sign_in,
                site,
                session,
                pivots,
                notice: None,
            }))
        };
        cresset_tasks::spawn_blocking(look_up).await?
    }
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        // A route that was mounted outside the guard must serve nobody.
        parts.extensions.get::<Self>().cloned().ok_or_else(|| PageError::forbidden("You are not signed in."))
    }
}

/// State shared by all requests to a console.
pub struct ConsoleSite {
    /// The hub's services.
    pub context: GatewayContext,
    /// Sessions and sign-in links.
    pub sessions: Sessions,
    /// Encrypts the links to values, tags and topics.
    pub pivots: PivotLinkCodec,
    /// The navigation and the static files.
    pub layout: Arc<Layout>,
    pub(super) submissions: Submissions,
    /// The console's public origin, needed if a proxy rewrites the `Host` header.
    origin: Option<String>,
}

impl ConsoleSite {
    /// `origin` is the public URL of the console.
    pub fn new(context: &GatewayContext, origin: Option<String>, layout: Layout) -> Self {
        Self {
            context: context.clone(),
            sessions: Sessions::new(context),
            pivots: PivotLinkCodec::load_or_generate_key(context),
            layout: Arc::new(layout),
            submissions: Submissions::default(),
            origin,
        }
    }

    /// Browsers share cookies between the ports of a host, so the name tells hubs apart.
    fn cookie_name(&self, purpose: &str) -> String {
        format!("__Host-{purpose}-{}", HEXLOWER.encode(self.context.hub.id().0.get(..4).unwrap_or_default()))
    }

    /// The value of one of our cookies.
    pub fn read_cookie<'h>(&self, headers: &'h HeaderMap, purpose: &str) -> Option<&'h str> {
        let name = self.cookie_name(purpose);
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let mut pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Builds a `Set-Cookie` header. An empty value deletes the cookie.
    pub fn build_set_cookie_header(&self, purpose: &str, value: &str) -> (header::HeaderName, String) {
        let removal = if value.is_empty() { "; Max-Age=0" } else { "" };
        let name = self.cookie_name(purpose);
        (header::SET_COOKIE, format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{removal}"))
    }

    pub(super) fn read_session_cookie(&self, headers: &HeaderMap) -> Option<SessionSecret> {
        SessionSecret::parse(self.read_cookie(headers, "session")?)
    }

    /// Whether a request was made by one of our own pages.
    pub fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let Some(origin) = text(header::ORIGIN) else { return false };
        let authority = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
        self.origin.as_deref() == Some(origin) || (authority.is_some() && authority == text(header::HOST))
    }
}
