//! The service that builds reports and object lists from a principal's activity snapshot.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cresset_alerts::Alerts;
use cresset_analysis::exploited::Exploited;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Marks, Output, Principal, Reader};
use cresset_hub::error::ServiceError;
use cresset_policy::Surface;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::activity::{Activity, Counted, Countries};
use crate::compose::compose;
use crate::inputs::Opener;
use crate::listing::Listing;
use crate::model::Report;
use crate::request::ReportRequest;
use crate::selection::Selection;

/// How long a request waits for counting before the caller is told to retry. Counting continues meanwhile.
pub const COUNT_WAIT: Duration = Duration::from_secs(20);
/// Maximum number of concurrent reports. Each copies some of the period's terms into memory.
const CONCURRENT_MAX: usize = 2;

/// The report service. It starts counting only on the first request.
pub struct Reports {
    /// The counts.
    pub activity: Arc<Activity>,
    pub(crate) context: GatewayContext,
    alerts: Arc<Alerts>,
    exploited: Exploited,
    console: OnceLock<String>,
    making: Arc<Semaphore>,
}

impl Reports {
    /// Creates the service.
    pub fn new(context: &GatewayContext, alerts: Arc<Alerts>) -> Self {
        Self {
            activity: Arc::new(Activity::new(context)),
            context: context.clone(),
            alerts,
            exploited: Exploited::new(context),
            console: OnceLock::new(),
            making: Arc::new(Semaphore::new(CONCURRENT_MAX)),
        }
    }

    /// Sets the console address used for links in reports.
    pub fn link_to(&self, console: &str) {
        self.console.get_or_init(|| console.to_owned());
    }

    /// Builds a report from the data that `principal` may see. Fails with `Busy` if counting takes longer than `wait`.
    pub async fn report(
        self: &Arc<Self>,
        principal: Principal,
        request: &ReportRequest,
        wait: Duration,
    ) -> Result<Report, ServiceError> {
        let now = self.context.hub.now().0;
        let scope = request.check(now)?;
        let counted = self.counted(&principal, wait).await?;
        let permit = self.making.clone().acquire_owned().await.map_err(ServiceError::internal)?;
        self.read(principal, permit, move |reports, reader| {
            let context = &reports.context;
            let countries = &Countries::of(&reports.context.hub);
            let opener = Opener { context, reader, countries, audience: scope.audience, now };
            let report = compose(&opener, &reports.alerts, &*reports.exploited.catalogue()?, &counted, scope)?;
            Ok(Report { console: reports.console.get().cloned(), ..report })
        })
        .await
    }

    /// Returns one page of the selected objects. Fails like [`Self::report`].
    pub async fn objects(
        self: &Arc<Self>,
        principal: Principal,
        selection: Selection,
        page: usize,
        wait: Duration,
    ) -> Result<Listing, ServiceError> {
        let counted = self.counted(&principal, wait).await?;
        let permit = self.context.access.permit().await.map_err(ServiceError::internal)?;
        self.read(principal, permit, move |reports, reader| {
            Listing::of(&reports.context, &reader, &counted, &selection, page)
        })
        .await
    }

    async fn counted(&self, principal: &Principal, wait: Duration) -> Result<Arc<Counted>, ServiceError> {
        self.activity.counted_within(principal.clone(), wait).await?.ok_or_else(|| {
            ServiceError::not_yet("the hub is still counting what this account may see").hint("try again in a minute")
        })
    }

    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        principal: Principal,
        permit: OwnedSemaphorePermit,
        work: impl for<'r> FnOnce(&'r Self, Reader<'r>) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let reports = self.clone();
        let request = Arc::new(());
        let waiting = Arc::downgrade(&request);
        let read = move || {
            let _permit = permit;
            work(
                &reports,
                reports
                    .context
                    .access
                    .reader(principal, Output::staff(Surface::Misp, Marks::None), waiting)
                    .without_red(),
            )
        };
        tokio::task::spawn_blocking(read).await.map_err(ServiceError::internal)?
    }
}
