//! Counts of what was shared, for the situation and participation pages.
//!
//! Counting opens every recent object, so it runs in the background and pages show the last finished count. It reads as the viewer
//! does: viewers whom policy cannot tell apart share one tally, and what policy hides from them is in none of its figures. TLP:RED
//! and exercises are never counted.

mod counts;
mod fact;
pub mod indicators;
mod tally;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::Accounts;
use cresset_hub::access::{AccountId, Principal, Reader};
use cresset_hub::error::ServiceError;
use cresset_policy::{Client, ClientKind, Surface};
use parking_lot::Mutex;

pub use counts::{Counted, DailyCount};
use tally::{Sources, Tally};

/// How long a page waits for the changes since the last count.
const UPDATE_WAIT: Duration = Duration::from_millis(120);
/// The pause between updates in the background is this many times as long as the last one took, within these bounds.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Kinds of viewer whose tally is kept. The one that was used longest ago makes room.
const VIEWERS_MAX: usize = 8;

/// The tallies of all viewers.
pub struct Activity {
    sources: Sources,
    accounts: Arc<Accounts>,
    /// The most recently used last.
    viewers: Mutex<Vec<Arc<Viewer>>>,
    /// Counting stops when this is dropped.
    alive: Arc<()>,
}

struct Viewer {
    principal: Principal,
    tally: Arc<tokio::sync::Mutex<Tally>>,
    latest: Mutex<Option<Arc<Counted>>>,
}

impl Activity {
    /// Nothing is counted yet.
    pub fn new(context: &GatewayContext) -> Self {
        Self {
            sources: Sources::new(context),
            accounts: context.accounts.clone(),
            viewers: Mutex::default(),
            alive: Arc::new(()),
        }
    }

    /// The latest count for a principal. `None` while the first one under the policy in force is under way.
    pub async fn counted(&self, principal: Principal) -> Result<Option<Arc<Counted>>, ServiceError> {
        let viewer = self.viewer(principal);
        if let Ok(updated) = tokio::time::timeout(UPDATE_WAIT, self.update(viewer.clone())).await {
            updated?;
        }
        let Some(latest) = viewer.latest.lock().clone() else { return Ok(None) };
        let now = self.read(viewer, |reader, _| Ok(reader.checkpoint()?)).await?;
        Ok(now.has_basis_of(&latest.checkpoint).then_some(latest))
    }

    /// Keeps a tally for every person up to date, so that the first page of the morning has figures. Runs until it is dropped.
    pub async fn run(&self) {
        loop {
            let (began, accounts) = (Instant::now(), self.accounts.snapshot());
            for person in accounts.all().filter(|account| account.kind == ClientKind::Person && account.is_enabled()) {
                if self.viewers.lock().len() < VIEWERS_MAX {
                    self.viewer(person.principal());
                }
            }
            let viewers = self.viewers.lock().clone();
            for viewer in viewers {
                if let Err(error) = self.update(viewer).await {
                    tracing::warn!(%error, "cannot count the activity for the console; trying again");
                }
            }
            tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    fn viewer(&self, principal: Principal) -> Arc<Viewer> {
        let client = Client { cleared: false, ..principal.client };
        let mut viewers = self.viewers.lock();
        let viewer = match viewers.iter().position(|viewer| viewer.principal.client == client) {
            Some(position) => viewers.remove(position),
            None => Arc::new(Viewer {
                principal: Principal { account: AccountId::of_connector("console"), client, ..principal },
                tally: Arc::default(),
                latest: Mutex::default(),
            }),
        };
        if viewers.len() >= VIEWERS_MAX {
            viewers.remove(0);
        }
        viewers.push(viewer.clone());
        viewer
    }

    /// Once it has begun, it goes on even if nobody waits for it.
    async fn update(&self, viewer: Arc<Viewer>) -> Result<(), ServiceError> {
        let mut tally = viewer.tally.clone().lock_owned().await;
        self.read(viewer.clone(), move |reader, sources| {
            if let Some(counted) = tally.update(reader, sources)? {
                *viewer.latest.lock() = Some(Arc::new(counted));
            }
            Ok(())
        })
        .await
    }

    async fn read<T: Send + 'static>(
        &self,
        viewer: Arc<Viewer>,
        work: impl FnOnce(&Reader<'_>, &Sources) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let (sources, alive) = (self.sources.clone(), Arc::downgrade(&self.alive));
        let read = move || work(&sources.access.reader(viewer.principal.clone(), Surface::Misp, alive), &sources);
        tokio::task::spawn_blocking(read).await.map_err(ServiceError::internal)?
    }
}
