//! The console's listener, which mounts all pages behind sign-in and the security headers.

use std::sync::Arc;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use cresset_alerts::AlertService;
use cresset_attachments::AttachmentService;
use cresset_constituents::ConcernService;
use cresset_control::console::{LinkRequest, SignInLink};
use cresset_control::inbox::WorkQueue;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::listener::Listener;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_hub::state::folder::StateDirectory;
use cresset_notify::Notifier;
use cresset_protocol::ids::UnixSeconds;
use cresset_report::{ReportPlanner, ReportService};
use cresset_ui::{ConsoleSite, DraftStore, Layout};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::alerts::{self, ConstituentServices};
use crate::config::{ConsoleConfig, OpenError};
use crate::operations::OperatorServices;
use crate::signin::{self, OidcProvider, SignInState};
use crate::{accounts, cases, inbox, navigation, objects, operate, release, situation, values, writing};

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The services that the console's pages use.
pub struct ConsoleServices {
    /// All features of the hub. The console mounts their pages.
    pub features: Vec<Arc<dyn HubFeature>>,
    /// Shown on the alert pages and on the situation page.
    pub alerts: Arc<AlertService>,
    /// Everything that waits for a person.
    pub work: Arc<WorkQueue>,
    /// Provides the counts of the situation page.
    pub reports: Arc<ReportService>,
    /// If `None`, alerts list no attachments.
    pub attachments: Option<Arc<AttachmentService>>,
    /// If `None`, alerts do not say which constituents were told.
    pub notifier: Option<Arc<Notifier>>,
    /// If `None`, the release, withdrawal and operations pages are not mounted.
    pub operations: Option<OperatorServices>,
}

/// The console of one hub.
pub struct Console {
    site: Arc<ConsoleSite>,
    sign_in: Arc<SignInState>,
    services: ConsoleServices,
    /// Kept between requests, because it caches the index of all constituents' assets.
    concerns: Arc<ConcernService>,
    listener: Mutex<Option<Listener>>,
    /// Cancelled at shutdown to end the event streams of open pages.
    closing: CancellationToken,
}

impl Console {
    /// Creates the console for a running hub.
    pub fn new(context: &GatewayContext, config: &ConsoleConfig, services: ConsoleServices) -> Result<Self, OpenError> {
        let url = config.public_url(&context.hub.domain().unwrap_or_else(|| "localhost".to_owned()));
        let site = Arc::new(ConsoleSite::new(context, url.clone(), Layout::new(navigation::ALL, &services.features)));
        if let Some(url) = &url {
            services.reports.set_console_url_once(url);
        }
        let provider = config.oidc.as_ref().map(OidcProvider::open).transpose()?;
        Ok(Self {
            sign_in: Arc::new(SignInState { site: site.clone(), url: url.unwrap_or_default(), provider }),
            site,
            concerns: Arc::new(ConcernService::new(context).with_alerts(services.alerts.clone())),
            services,
            listener: Mutex::default(),
            closing: CancellationToken::new(),
        })
    }

    /// Sets the listener that `run` serves.
    pub fn with_listener(self, listener: Listener) -> Self {
        Self { listener: Mutex::new(Some(listener)), ..self }
    }

    /// Issues a one-time sign-in link for the Unix user `maker`. This call blocks.
    pub fn issue_sign_in_link(&self, maker: u32, request: &LinkRequest) -> Result<SignInLink, ServiceError> {
        signin::issue_sign_in_link(&self.site, &self.sign_in.url, maker, request)
    }

    /// Returns the router with all console routes.
    pub fn build_router(&self) -> Router {
        cresset_ui::build_session_protected_router(
            &self.site,
            self.build_page_routes(),
            signin::routes(self.sign_in.clone()),
        )
    }

    /// Serves its listener until `stop` is cancelled, or the listener fails.
    pub async fn serve_until_stopped(self: Arc<Self>, stop: CancellationToken) {
        let listener = self.listener.lock().take();
        let Some(listener) = listener else { return stop.cancelled().await };
        tracing::info!(url = self.sign_in.url, "the console runs");
        let background = async {
            stop.run_until_cancelled(self.delete_expired_rows_periodically()).await;
            self.closing.cancel();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = serve(listener, self.build_router(), self.closing.clone()) => {}
            () = background => {}
            () = self.services.reports.activity.keep_personal_tallies_ready() => {}
        }
    }

    /// Builds the routes of all pages for people who are signed in: the console's own, and those of each feature.
    fn build_page_routes(&self) -> Router {
        let services = &self.services;
        let constituents = ConstituentServices { concerns: self.concerns.clone(), notifier: services.notifier.clone() };
        let with_news = alerts::routes(services.alerts.clone())
            .merge(cases::routes(services.alerts.clone()))
            .route_layer(from_fn_with_state(services.work.clone(), inbox::mark_shown_news_as_read));

        let mut pages = situation::routes(services.alerts.clone(), services.reports.activity.clone())
            .merge(inbox::routes(services.work.clone(), services.alerts.clone(), self.closing.clone()))
            .merge(with_news)
            .merge(objects::routes(&self.site.context))
            .merge(values::routes())
            .merge(accounts::routes())
            .layer(Extension(constituents));
        for feature in &services.features {
            pages = pages.merge(feature.clone().pages());
        }

        // The remaining services are optional. A layer reaches only the routes that were added before it, so the
        // extensions come after the features' pages.
        if let Some(operations) = &services.operations {
            let planner: Arc<dyn ReportPlanner> = Arc::new(operations.clone());
            pages = pages
                .merge(objects::withdrawals::routes(operations))
                .merge(release::routes(operations))
                .merge(writing::routes(services.alerts.clone(), operations))
                .merge(operate::routes(operations))
                .layer(Extension(planner))
                .layer(Extension(operations.room.clone()));
        }
        if let Some(attachments) = &services.attachments {
            pages = pages.layer(Extension(attachments.clone()));
        }

        pages.layer(Extension(services.work.clone()))
    }

    async fn delete_expired_rows_periodically(&self) {
        let mut job = self.site.context.hub.create_job("console sessions");
        job.wait(Next::After(SWEEP_INTERVAL)).await;
        job.repeat(Next::After(SWEEP_INTERVAL), || {
            let sessions = self.site.sessions.delete_expired_or_disabled_secrets();
            DraftStore::new(&self.site.context).delete_expired()?;
            sessions
        })
        .await;
    }
}

/// Connection limit per IP address. A whole team may share one proxy, with up to six connections per browser.
const CONNECTIONS_PER_ADDRESS: usize = 256;
/// How long in-flight responses may take to finish at shutdown.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// Binds the configured address; `None` if the console is off. `directory` holds the hub's self-signed certificate.
pub fn bind_listener(
    config: &ConsoleConfig,
    directory: impl Into<StateDirectory>,
    domain: &str,
    now: UnixSeconds,
) -> Result<Option<Listener>, OpenError> {
    let https = build_listener_config(config)?;
    if let Some(address) = config.listen
        && config.is_plain_http()
    {
        return Ok(Listener::bind_loopback(address, CONNECTIONS_PER_ADDRESS)?);
    }
    Ok(Listener::open(&https, directory, domain, now)?)
}

/// Validates every file in the `[console]` section. Binds no address and writes no file.
pub fn check_config(config: &ConsoleConfig) -> Result<(), OpenError> {
    // A console that is off does not open its provider.
    if let Some(oidc) = &config.oidc
        && config.listen.is_some()
    {
        OidcProvider::open(oidc)?;
    }
    Ok(Listener::check_config(&build_listener_config(config)?)?)
}

fn build_listener_config(config: &ConsoleConfig) -> Result<GatewayConfig, OpenError> {
    let ConsoleConfig { listen, certificate, key, client_ca, .. } = config.clone();
    if certificate.is_some() != key.is_some() {
        return Err(OpenError::IncompleteIdentity);
    }
    let connections_per_address = CONNECTIONS_PER_ADDRESS;
    Ok(GatewayConfig { listen, certificate, key, client_ca, connections_per_address, ..Default::default() })
}

async fn serve(listener: Listener, routes: Router, stop: CancellationToken) {
    let handle = axum_server::Handle::new();
    let stopping = async {
        stop.cancelled().await;
        handle.graceful_shutdown(Some(DRAIN_DEADLINE));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        served = listener.serve(routes, handle.clone()) => {
            if let Err(error) = served {
                tracing::error!(%error, "the console's listener failed");
            }
        }
        () = stopping => {}
    }
}
