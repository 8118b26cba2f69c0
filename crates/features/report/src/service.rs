//! The service that builds reports and object lists from a principal's activity snapshot.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cresset_alerts::AlertService;
use cresset_analysis::exploited::ExploitedListStore;
use cresset_constituents::ConcernService;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Principal, ReadLane, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::activity::{ActivitySnapshot, ActivityTracker, HubCountries, OUTPUT};
use crate::compose::{ComposedReport, compose_report};
use crate::draft::{Draft, DraftChange, DraftStore, DraftView, EntryBasis, EntryChange, EntryState};
use crate::inputs::{AliasCache, ReportObjectReader};
use crate::model::Report;
use crate::request::ReportRequest;
use crate::selection::{ActivitySelection, ReportObjectPage};

/// How long a request waits for counting before the caller is told to retry. Counting continues meanwhile.
pub const COUNT_WAIT: Duration = Duration::from_secs(20);
/// Maximum number of concurrent reports. Each copies some of the period's terms into memory.
const CONCURRENT_MAX: usize = 2;
const SWEEP_PAUSE: Duration = Duration::from_secs(30);

/// Who asks for a report. An operator is staff also when the report is for another account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Author {
    Staff,
    Other,
}

/// The report service. It starts counting only on the first request.
pub struct ReportService {
    /// The counts.
    pub activity: Arc<ActivityTracker>,
    pub(crate) context: GatewayContext,
    alerts: Arc<AlertService>,
    exploited: ExploitedListStore,
    aliases: AliasCache,
    concerns: ConcernService,
    pub(crate) draft: DraftStore,
    console: OnceLock<String>,
    report_permits: Arc<Semaphore>,
}

impl ReportService {
    /// Creates the service.
    pub fn new(context: &GatewayContext, alerts: Arc<AlertService>) -> Self {
        Self {
            activity: Arc::new(ActivityTracker::new(context)),
            context: context.clone(),
            exploited: ExploitedListStore::new(context),
            aliases: AliasCache::default(),
            concerns: ConcernService::new(context).with_alerts(alerts.clone()),
            alerts,
            draft: DraftStore::new(context),
            console: OnceLock::new(),
            report_permits: Arc::new(Semaphore::new(CONCURRENT_MAX)),
        }
    }

    /// Sets the console address used for links in reports.
    pub fn set_console_url_once(&self, console: &str) {
        self.console.get_or_init(|| console.to_owned());
    }

    /// Builds a report from the data that `principal` may see, as that principal asks for it. Fails with `Busy` if counting takes
    /// longer than `wait`.
    pub async fn build_report(
        self: &Arc<Self>,
        principal: Principal,
        request: &ReportRequest,
        wait: Duration,
    ) -> Result<Report, ServiceError> {
        let author = if principal.client.kind.is_own() { Author::Staff } else { Author::Other };
        Ok(self.compose_with_draft(author, principal, request, None, wait).await?.report)
    }

    /// Builds the situation report from the objects that `principal` may see, with the analysts' draft (their
    /// texts, pins and comments) if the request asks for it. `pending` previews a change without saving it. Waits
    /// up to `wait` for the objects to be counted.
    pub(crate) async fn compose_with_draft(
        self: &Arc<Self>,
        author: Author,
        principal: Principal,
        request: &ReportRequest,
        pending: Option<EntryChange>,
        wait: Duration,
    ) -> Result<ComposedReport, ServiceError> {
        let now = self.context.hub.now().0;
        let scope = request.validate(now, &self.context.accounts, &principal.account)?;
        let uses_draft = request.draft;
        if uses_draft && author != Author::Staff {
            return Err(ServiceError::usage_error("only the hub's own staff may use the draft"));
        }

        // Wait until the principal's objects are counted, and for one of the few slots for building reports.
        let snapshot = self.await_snapshot_or_fail(&principal, wait).await?;
        let permit = self.report_permits.clone().acquire_owned().await.map_err(ServiceError::internal)?;

        // Build the report with the principal's access rights. `pending` changes only this copy of the draft.
        self.read_as_principal(principal, permit, move |reports, reader| {
            let mut draft = if uses_draft { reports.draft.load()? } else { Draft::default() };
            if let Some(change) = pending {
                apply_unsaved_change(&mut draft, change)?;
            }
            // Only staff see how many constituents are affected: the numbers would tell one constituent, or another state, about
            // the others. Matching objects to them is of use only if some have registered assets.
            let context = &reports.context;
            let counts_constituents = author == Author::Staff && !scope.audience.is_shared;
            let has_assets = context.accounts.snapshot().all().any(|account| account.assets.is_some());

            let exploited = reports.exploited.load_catalogue()?;
            let aliases = reports.aliases.get_or_rebuild(context)?;
            let opener = ReportObjectReader {
                context,
                reader,
                snapshot: &snapshot,
                countries: &HubCountries::from_roster(&context.hub),
                aliases: &aliases,
                draft: &draft,
                exploited: &exploited,
                counts_constituents,
                concerns: (counts_constituents && has_assets).then_some(&reports.concerns),
                audience: scope.audience,
                locale: &scope.locale.clone(),
                now,
            };

            let mut composed = compose_report(&opener, &reports.alerts, scope)?;
            composed.report.console = reports.console.get().cloned();
            Ok(composed)
        })
        .await
    }

    /// Saves an edit to the draft of the situation report, completely or not at all. The edit may clear the draft,
    /// change its texts, or pin, drop or comment on one entry (item). Only for the hub's own staff.
    pub(crate) async fn change_draft(
        self: &Arc<Self>,
        principal: Principal,
        change: &DraftChange,
    ) -> Result<(), ServiceError> {
        let request = ReportRequest { draft: true, ..change.report.clone() };
        let now = self.context.hub.now().0;
        request.validate(now, &self.context.accounts, &principal.account)?;
        let entry = change.entry.as_ref().map(EntryChange::validate_and_normalise).transpose()?;

        // An edit must concern an entry that `principal` gets in the report. `basis` is what they see of it, and
        // `pins` are the pinned entries that they see. An edit that neither pins, drops nor adds a comment skips
        // this check.
        let (basis, pins) = match &entry {
            Some(entry) if !entry.is_removal_only() => {
                let mut preview = self
                    .compose_with_draft(Author::Staff, principal, &request, Some(entry.clone()), COUNT_WAIT)
                    .await?;
                let basis = preview.bases.remove(&entry.id).ok_or_else(|| {
                    ServiceError::usage_error("the report for this period and audience has no such entry")
                        .with_hint("`cresset report draft` lists the entries; pin an object to add it")
                })?;
                let pinned = preview.draft.entries.into_iter().filter(|entry| entry.state == EntryState::Pinned);
                (Some(basis), pinned.map(|entry| entry.id).collect())
            }
            _ => (None, Vec::new()),
        };

        // An empty change needs no write.
        if !change.clear && change.texts.is_none() && entry.is_none() {
            return Ok(());
        }

        // The store blocks, so update the draft on another thread.
        let reports = self.clone();
        let change = DraftChange { entry, ..change.clone() };
        let apply = move |draft: &mut Draft| apply_change(draft, &change, basis.as_ref(), &pins, now);
        cresset_tasks::spawn_blocking(move || reports.draft.update(apply)).await.map_err(ServiceError::internal)?
    }

    /// Makes a change, and returns the draft as `principal` sees it.
    pub(crate) async fn change_and_view_draft(
        self: &Arc<Self>,
        principal: Principal,
        change: &DraftChange,
    ) -> Result<DraftView, ServiceError> {
        // Wait first, so that a caller who is told to retry has changed nothing.
        self.await_snapshot_or_fail(&principal, COUNT_WAIT).await?;
        self.change_draft(principal.clone(), change).await?;
        let request = ReportRequest { draft: true, ..change.report.clone() };
        Ok(self.compose_with_draft(Author::Staff, principal, &request, None, COUNT_WAIT).await?.draft)
    }

    /// Destroys what the draft says about withdrawn objects. Runs until it is dropped.
    pub(crate) async fn run_draft_purge_loop(&self) {
        let job = self.context.hub.create_job("report draft");
        job.repeat(Next::After(SWEEP_PAUSE), || self.draft.purge_withdrawn_and_inherit_markings()).await;
    }

    /// Returns one page of the selected objects. Fails like [`Self::build_report`].
    pub async fn list_objects(
        self: &Arc<Self>,
        principal: Principal,
        selection: ActivitySelection,
        page: usize,
        wait: Duration,
    ) -> Result<ReportObjectPage, ServiceError> {
        let snapshot = self.await_snapshot_or_fail(&principal, wait).await?;
        let permit = self.context.access.acquire_permit(ReadLane::Bulk).await.map_err(ServiceError::internal)?;
        self.read_as_principal(principal, permit, move |reports, reader| {
            ReportObjectPage::load(&reports.context, &reader, &snapshot, &selection, page)
        })
        .await
    }

    async fn await_snapshot_or_fail(
        &self,
        principal: &Principal,
        wait: Duration,
    ) -> Result<Arc<ActivitySnapshot>, ServiceError> {
        self.activity.await_detailed_snapshot(principal.clone(), wait).await?.ok_or_else(|| {
            ServiceError::retryable_error("the hub is still counting what this account may see")
                .with_hint("try again in a minute")
        })
    }

    async fn read_as_principal<T: Send + 'static>(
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
            work(&reports, reports.context.access.reader(principal, OUTPUT, waiting))
        };
        cresset_tasks::spawn_blocking(move || ReadLane::Bulk.run_at_lane_priority(read))
            .await
            .map_err(ServiceError::internal)?
    }
}

/// Applies each part of a change to the draft, and dates the draft if that altered it.
fn apply_change(
    draft: &mut Draft,
    change: &DraftChange,
    basis: Option<&EntryBasis>,
    pins: &[String],
    now: u64,
) -> Result<(), ServiceError> {
    let before = draft.clone();
    if change.clear {
        *draft = Draft { revision: draft.revision + 1, ..Draft::default() };
    }
    if let Some(texts) = &change.texts {
        texts.apply_to_draft(draft)?;
    }
    if let Some(entry) = &change.entry {
        entry.apply_to_draft(draft, basis, pins)?;
    }
    if *draft != before {
        draft.changed = Some(now);
    }
    Ok(())
}

/// Applies a change to a copy of the draft that will not be stored.
fn apply_unsaved_change(draft: &mut Draft, mut change: EntryChange) -> Result<(), ServiceError> {
    // An object that is in the report only by its pin would vanish before it can be dropped.
    if change.state == Some(EntryState::Dropped) && draft.entry_state(&change.id) == EntryState::Pinned {
        change.state = None;
    }
    change.apply_to_draft(draft, None, &[])
}
