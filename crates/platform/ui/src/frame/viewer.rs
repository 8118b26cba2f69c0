//! The person who is signed in.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use cresset_gateway::accounts::Account;
use cresset_gateway::limits::pad_latency;
use cresset_gateway::{Caller, GatewayContext, NavEntry, read_as_caller};
use cresset_hub::access::{OutputTarget, Reader};
use tokio::time::Instant;

use super::error::PageError;
use super::page::{FORM_TOKEN, Notice, Page};
use super::pivot::PivotLinkCodec;
use super::role::Role;
use super::sessions::{SecretPurpose, SessionSecret, SignIn};
use super::site::ConsoleSite;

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

    /// Runs other blocking work, which reads no content.
    pub async fn run_blocking_for_page<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, PageError> + Send + 'static,
    ) -> Result<T, PageError> {
        cresset_tasks::spawn_blocking(work).await?
    }
}

impl<S: Sync> FromRequestParts<S> for Viewer {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        // A route that was mounted outside the guard must serve nobody.
        parts.extensions.get::<Self>().cloned().ok_or_else(|| PageError::forbidden("You are not signed in."))
    }
}
