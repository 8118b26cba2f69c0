//! The service that builds reports and object lists from a principal's activity snapshot.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cresset_alerts::AlertService;
use cresset_analysis::exploited::ExploitedListStore;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Principal, ReadLane, Reader};
use cresset_hub::error::ServiceError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::activity::{ActivitySnapshot, ActivityTracker, HubCountries, OUTPUT};
use crate::compose::compose;
use crate::inputs::ReportObjectReader;
use crate::listing::ReportObjectPage;
use crate::model::Report;
use crate::request::ReportRequest;
use crate::selection::ActivitySelection;

/// How long a request waits for counting before the caller is told to retry. Counting continues meanwhile.
pub const COUNT_WAIT: Duration = Duration::from_secs(20);
/// Maximum number of concurrent reports. Each copies some of the period's terms into memory.
const CONCURRENT_MAX: usize = 2;

/// The report service. It starts counting only on the first request.
pub struct ReportService {
    /// The counts.
    pub activity: Arc<ActivityTracker>,
    pub(crate) context: GatewayContext,
    alerts: Arc<AlertService>,
    exploited: ExploitedListStore,
    console: OnceLock<String>,
    making: Arc<Semaphore>,
}

impl ReportService {
    /// Creates the service.
    pub fn new(context: &GatewayContext, alerts: Arc<AlertService>) -> Self {
        Self {
            activity: Arc::new(ActivityTracker::new(context)),
            context: context.clone(),
            alerts,
            exploited: ExploitedListStore::new(context),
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
            let countries = &HubCountries::of(&reports.context.hub);
            let opener = ReportObjectReader { context, reader, countries, audience: scope.audience, now };
            let report = compose(&opener, &reports.alerts, &*reports.exploited.catalogue()?, &counted, scope)?;
            Ok(Report { console: reports.console.get().cloned(), ..report })
        })
        .await
    }

    /// Returns one page of the selected objects. Fails like [`Self::report`].
    pub async fn objects(
        self: &Arc<Self>,
        principal: Principal,
        selection: ActivitySelection,
        page: usize,
        wait: Duration,
    ) -> Result<ReportObjectPage, ServiceError> {
        let counted = self.counted(&principal, wait).await?;
        let permit = self.context.access.permit_in(ReadLane::Bulk).await.map_err(ServiceError::internal)?;
        self.read(principal, permit, move |reports, reader| {
            ReportObjectPage::of(&reports.context, &reader, &counted, &selection, page)
        })
        .await
    }

    async fn counted(&self, principal: &Principal, wait: Duration) -> Result<Arc<ActivitySnapshot>, ServiceError> {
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
            work(&reports, reports.context.access.reader(principal, OUTPUT, waiting).without_red())
        };
        tokio::task::spawn_blocking(move || ReadLane::Bulk.run(read)).await.map_err(ServiceError::internal)?
    }
}
