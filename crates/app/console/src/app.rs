//! Mounts all pages behind sign-in and the security headers.

use std::sync::Arc;
use std::time::Duration;

use axum::middleware::{from_fn_with_state, map_response};
use axum::routing::post;
use axum::{Extension, Router};
use cresset_alerts::Alerts;
use cresset_api::console::{Link, LinkRequest};
use cresset_attachments::Attachments;
use cresset_gateway::GatewayContext;
use cresset_gateway::listener::Listener;
use cresset_hub::error::ServiceError;
use cresset_matching::Matching;
use cresset_notify::Notifier;
use cresset_report::Reports;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tower_http::catch_panic::CatchPanicLayer;

use crate::config::ConsoleConfig;
use crate::error::OpenError;
use crate::frame::{self, PageError, Site};
use crate::operations::Operations;
use crate::signin::{self, Provider, SignIn};
use crate::{alerts, inbox, objects, operate, participation, release, server, situation};

/// How often ended sessions are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The console of one hub.
pub struct Console {
    site: Arc<Site>,
    sign_in: Arc<SignIn>,
    reports: Arc<Reports>,
    alerts: Arc<Alerts>,
    matching: Arc<Matching>,
    /// `None` in a process that has only a [`GatewayContext`].
    operations: Option<Operations>,
    attachments: Option<Arc<Attachments>>,
    notifier: Option<Arc<Notifier>>,
    listener: Mutex<Option<Listener>>,
    /// Ends the streams of open pages.
    closing: CancellationToken,
}

impl Console {
    /// For a running hub.
    pub fn new(context: &GatewayContext, config: &ConsoleConfig, alerts: Arc<Alerts>) -> Result<Self, OpenError> {
        let url = config.public_url(&context.hub.domain().unwrap_or_else(|| "localhost".to_owned()));
        let site = Arc::new(Site::new(context, url.clone()));
        let provider = config.oidc.as_ref().map(Provider::open).transpose()?;
        Ok(Self {
            sign_in: Arc::new(SignIn { site: site.clone(), url: url.unwrap_or_default(), provider }),
            site,
            reports: Arc::new(Reports::new(context, alerts.clone())),
            matching: Arc::new(Matching::new(context, alerts.clone(), None)),
            alerts,
            operations: None,
            attachments: None,
            notifier: None,
            listener: Mutex::default(),
            closing: CancellationToken::new(),
        })
    }

    /// With the pages that need the node's own services.
    pub fn with_operations(self, operations: Operations) -> Self {
        Self { operations: Some(operations), ..self }
    }

    /// With the hub's attachments.
    pub fn with_attachments(self, attachments: Arc<Attachments>) -> Self {
        Self { attachments: Some(attachments), ..self }
    }

    /// With the hub's notification channels.
    pub fn with_notifier(self, notifier: Option<Arc<Notifier>>) -> Self {
        Self { notifier, ..self }
    }

    /// With the node's reports, which keep the counts up to date and then link to this console.
    pub fn with_reports(self, reports: Arc<Reports>) -> Self {
        if !self.sign_in.url.is_empty() {
            reports.link_to(&self.sign_in.url);
        }
        Self { reports, ..self }
    }

    /// With the node's private matching, which has its configuration and runs in the background.
    pub fn with_matching(self, matching: Arc<Matching>) -> Self {
        Self { matching, ..self }
    }

    /// With the listener that it serves when it runs.
    pub fn listening(self, listener: Listener) -> Self {
        Self { listener: Mutex::new(Some(listener)), ..self }
    }

    /// A one-time link that signs a person in. It blocks.
    pub fn link(&self, request: &LinkRequest) -> Result<Link, ServiceError> {
        signin::issue_link(&self.site, &self.sign_in.url, request)
    }

    /// Everything that its listener serves.
    pub fn router(&self) -> Router {
        self.pages()
            .route("/signout", post(signin::sign_out))
            .fallback(async || PageError::not_found())
            .method_not_allowed_fallback(async || PageError::not_found())
            .layer(from_fn_with_state(self.site.clone(), frame::require_session))
            .merge(signin::routes(self.sign_in.clone()))
            .merge(frame::assets())
            .layer(CatchPanicLayer::new())
            .layer(map_response(frame::secure))
    }

    /// Serves its listener until `stop` is cancelled, or the listener fails.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let listener = self.listener.lock().take();
        let Some(listener) = listener else { return stop.cancelled().await };
        tracing::info!(url = self.sign_in.url, "the console runs");
        let background = async {
            stop.run_until_cancelled(self.sweep_sessions()).await;
            self.closing.cancel();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = server::serve(listener, self.router(), self.closing.clone()) => {}
            () = background => {}
            () = self.reports.activity.prepare_for_people() => {}
        }
    }

    /// The pages for people who are signed in.
    fn pages(&self) -> Router {
        let pages = Router::new();
        // The situation, the inbox and alerts.
        let queue = self.operations.as_ref().map(|operations| operations.queue.clone());
        let pages = pages.merge(situation::routes(self.alerts.clone(), self.reports.activity.clone()));
        let pages = pages.merge(crate::report::routes(self.reports.clone(), self.operations.clone()));
        let pages = pages.merge(inbox::routes(self.alerts.clone(), self.matching.clone(), queue));
        let pages = pages.merge(alerts::routes(self.alerts.clone(), self.closing.clone()));

        // Those pages point to attachments, too.
        let pages = pages.merge(crate::attachments::routes());
        let pages = self.attachments.iter().fold(pages, |pages, service| pages.layer(Extension(service.clone())));

        let pages = pages.merge(crate::search::routes()).merge(crate::pivot::routes());
        let pages = pages.merge(crate::matching::routes(self.matching.clone()));

        // Objects and the operation of the hub.
        let pages = self.operations.iter().fold(pages.merge(objects::routes()), |pages, operations| {
            pages
                .merge(objects::withdrawals::routes(operations))
                .merge(release::routes(operations))
                .merge(operate::routes(operations))
        });

        let pages = pages.merge(crate::accounts::routes()).merge(crate::subscriptions::routes(self.notifier.clone()));

        let pages = pages.merge(crate::constituents::routes(&self.site.context));

        pages.merge(participation::routes(self.reports.activity.clone()))
    }

    async fn sweep_sessions(&self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if let Err(error) = tokio::task::block_in_place(|| self.site.sessions.sweep()) {
                tracing::debug!(%error, "cannot remove ended sessions; they sign nobody in");
            }
        }
    }
}
