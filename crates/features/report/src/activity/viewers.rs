//! Keeps one tally for each group of viewers with equal access, and updates them in the background.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AccountId, CarriedMarkings, OutputTarget, Principal, ReadCheckpoint, ReadLane, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::SECONDS_PER_DAY;
use parking_lot::Mutex;

/// The kind of output that policy is asked to allow for counts and reports.
pub(crate) const OUTPUT: OutputTarget = OutputTarget::for_staff(ExportSurface::Misp, CarriedMarkings::None);
/// How long a page waits for the changes since the last count.
const UPDATE_WAIT: Duration = Duration::from_millis(120);
/// How long a page waits if it has no count to show.
const FIRST_COUNT_WAIT: Duration = Duration::from_secs(3);
/// Older snapshots are not shown, because they would wrongly suggest that nothing has happened.
const AGE_MAX: Duration = Duration::from_secs(300);
/// The pause between background updates, as a multiple of the last update's duration, clamped to the bounds below.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of tallies (running sharing statistics), one per group of viewers with equal access.
const VIEWERS_MAX: usize = 8;
/// Polling interval while waiting for a free tally slot.
const ROOM_PAUSE: Duration = Duration::from_millis(20);
/// Unused tallies are dropped after this time, which is longer than the interval of a weekly report.
const IDLE_MAX: Duration = Duration::from_secs(8 * SECONDS_PER_DAY);

/// Running statistics of what one kind of viewer sees.
pub(super) trait Tally: Default + Send + 'static {
    type Snapshot: Send + Sync + 'static;

    /// Applies recent changes. Returns a new snapshot unless the previous one is still current.
    fn update(&mut self, reader: &Reader<'_>, context: &GatewayContext)
    -> Result<Option<Self::Snapshot>, ServiceError>;

    /// The state that a snapshot was counted from.
    fn checkpoint(snapshot: &Self::Snapshot) -> &ReadCheckpoint;
}

type Timed<T> = (Arc<T>, Instant);

pub(super) struct ViewerTallies<T: Tally> {
    context: GatewayContext,
    /// Viewers with their last use time, least recently used first.
    viewers: Mutex<Vec<Timed<ViewerTally<T>>>>,
    /// Counting stops when this is dropped.
    alive: Arc<()>,
}

struct ViewerTally<T: Tally> {
    /// Constituents and other accounts with assets get their own tally, because their access depends on their assets.
    key: (Client, Option<AccountId>),
    principal: Mutex<Principal>,
    tally: Arc<tokio::sync::Mutex<T>>,
    /// The latest snapshot, and when it was last confirmed to be current.
    latest: Mutex<Option<Timed<T::Snapshot>>>,
}

impl<T: Tally> ViewerTallies<T> {
    pub(super) fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), viewers: Mutex::default(), alive: Arc::new(()) }
    }

    /// Returns the principal's latest snapshot, or `None` until the first count under the current policy has finished.
    pub(super) async fn refresh_and_get_snapshot(
        &self,
        principal: Principal,
    ) -> Result<Option<Arc<T::Snapshot>>, ServiceError> {
        match self.update_and_await_snapshot(principal.clone(), UPDATE_WAIT).await? {
            None => self.update_and_await_snapshot(principal, FIRST_COUNT_WAIT).await,
            latest => Ok(latest),
        }
    }

    /// Like [`Self::refresh_and_get_snapshot`], but waits up to `wait` for a free slot and for recent changes to be counted.
    pub(super) async fn update_and_await_snapshot(
        &self,
        principal: Principal,
        wait: Duration,
    ) -> Result<Option<Arc<T::Snapshot>>, ServiceError> {
        // A tally is counted for nobody in particular, so the read is that of whoever asks for it.
        self.context.access.reader(principal.clone(), OUTPUT, Arc::downgrade(&self.alive)).record_bulk_read(1);

        let deadline = tokio::time::Instant::now() + wait;
        let Some(viewer) = self.wait_for_tally(principal, deadline).await else { return Ok(None) };

        // If the update takes too long, the last snapshot may still do.
        if let Ok(updated) = tokio::time::timeout_at(deadline, self.update_tally_and_snapshot(viewer.clone())).await {
            updated?;
        }

        // A snapshot is shown only if it is recent, and was counted under the current policy.
        let latest = viewer.latest.lock().clone();
        let Some((latest, _)) = latest.filter(|(_, confirmed_at)| confirmed_at.elapsed() < AGE_MAX) else {
            return Ok(None);
        };
        let checkpoint = self.read_as_viewer(viewer, |reader, _| Ok(reader.take_checkpoint()?)).await?;
        Ok(checkpoint.has_same_access_inputs(T::checkpoint(&latest)).then_some(latest))
    }

    /// Finds or creates the principal's tally, and waits until `deadline` if no slot is free.
    async fn wait_for_tally(
        &self,
        principal: Principal,
        deadline: tokio::time::Instant,
    ) -> Option<Arc<ViewerTally<T>>> {
        loop {
            match self.find_or_create_tally(principal.clone()) {
                Some(viewer) => return Some(viewer),
                None if tokio::time::Instant::now() >= deadline => return None,
                None => tokio::time::sleep(ROOM_PAUSE).await,
            }
        }
    }

    /// Keeps the tallies that were asked for up to date. Runs until it is dropped.
    pub(super) async fn keep_tallies_updated(&self, name: &str) {
        let mut job = self.context.hub.create_job(name);
        loop {
            let began = Instant::now();
            self.viewers.lock().retain(|(_, used)| used.elapsed() < IDLE_MAX);
            let viewers = self.viewers.lock().clone();

            let mut outcome = Ok(());
            for (viewer, _) in viewers {
                let updated = self.update_tally_and_snapshot(viewer).await;
                outcome = outcome.and(updated);
            }
            job.record(outcome);
            job.wait(Next::After((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX))).await;
        }
    }

    /// Keeps a tally ready for every personal account, so that the first console page has data. Runs until dropped.
    pub(super) async fn keep_personal_tallies_ready(&self) {
        loop {
            let accounts = self.context.accounts.snapshot();
            for person in accounts.all().filter(|account| account.kind == ClientKind::Person && account.is_enabled()) {
                if self.viewers.lock().len() < VIEWERS_MAX {
                    self.find_or_create_tally(person.principal());
                }
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
    }

    /// Pauses counting for a principal until the returned guard is dropped.
    #[cfg(test)]
    pub(super) async fn pause(&self, principal: Principal) -> tokio::sync::OwnedMutexGuard<T> {
        self.find_or_create_tally(principal).unwrap().tally.clone().lock_owned().await
    }

    /// Returns the tally, the running counts of visible objects, for the viewer `principal`. Counting is costly, so
    /// viewers with equal access share a tally, and only a few tallies are cached. Creates an empty one if it is
    /// missing, and returns `None` if the cache is full and none can be evicted.
    fn find_or_create_tally(&self, principal: Principal) -> Option<Arc<ViewerTally<T>>> {
        // The key is the viewer's rights, without any TLP:RED clearance. It includes the account only where access
        // depends on who asks: for an outside organisation (constituent), or an account with its own assets.
        let client = Client { cleared: false, ..principal.client };
        let needs_own_tally = client.kind == ClientKind::Constituent || principal.assets.is_some();
        let key = (client.clone(), needs_own_tally.then_some(principal.account));

        // A tally may serve several people, so it reads in the name of the console.
        let principal = Principal { account: AccountId::from_connector_name("console"), client, ..principal };

        // Take the cached tally out of the list, or make room for a new one.
        let mut viewers = self.viewers.lock();
        let viewer = match viewers.iter().position(|(viewer, _)| viewer.key == key) {
            Some(position) => {
                let (viewer, _) = viewers.remove(position);
                *viewer.principal.lock() = principal;
                viewer
            }
            None => {
                if viewers.len() >= VIEWERS_MAX {
                    let position = Self::choose_tally_to_evict(&viewers, &key)?;
                    viewers.remove(position);
                }
                let principal = Mutex::new(principal);
                Arc::new(ViewerTally { key, principal, tally: Arc::default(), latest: Mutex::default() })
            }
        };

        // The most recently used tally goes last.
        viewers.push((viewer.clone(), Instant::now()));
        Some(viewer)
    }

    /// Chooses the tally that makes room for one with `new_key`. Constituents go first, and never displace staff.
    fn choose_tally_to_evict(
        viewers: &[Timed<ViewerTally<T>>],
        new_key: &(Client, Option<AccountId>),
    ) -> Option<usize> {
        // Evicting a running count would free no memory.
        let is_idle = |viewer: &ViewerTally<T>| viewer.tally.try_lock().is_ok();

        let constituent = viewers.iter().position(|(viewer, _)| viewer.key.1.is_some() && is_idle(viewer));
        let (_, new_constituent) = new_key;
        if constituent.is_some() || new_constituent.is_some() {
            return constituent;
        }
        viewers.iter().position(|(viewer, _)| is_idle(viewer))
    }

    /// Once started, the update continues even if this future is dropped.
    async fn update_tally_and_snapshot(&self, viewer: Arc<ViewerTally<T>>) -> Result<(), ServiceError> {
        let mut tally = viewer.tally.clone().lock_owned().await;
        self.read_as_viewer(viewer.clone(), move |reader, context| {
            let snapshot = tally.update(reader, context)?.map(Arc::new);
            let mut latest = viewer.latest.lock();
            let snapshot = snapshot.or_else(|| latest.take().map(|(unchanged, _)| unchanged));
            *latest = snapshot.map(|snapshot| (snapshot, Instant::now()));
            Ok(())
        })
        .await
    }

    async fn read_as_viewer<R: Send + 'static>(
        &self,
        viewer: Arc<ViewerTally<T>>,
        work: impl FnOnce(&Reader<'_>, &GatewayContext) -> Result<R, ServiceError> + Send + 'static,
    ) -> Result<R, ServiceError> {
        let context = self.context.clone();
        let alive = Arc::downgrade(&self.alive);
        let principal = viewer.principal.lock().clone();
        let read = move || work(&context.access.reader(principal, OUTPUT, alive).for_internal_use(), &context);
        cresset_tasks::spawn_blocking(move || ReadLane::Bulk.run_at_lane_priority(read))
            .await
            .map_err(ServiceError::internal)?
    }
}
