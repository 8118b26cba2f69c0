//! Counts of what was shared, for the report and for the console's situation and participation pages.
//!
//! Counting reads the extract of every recent object, so once a tally is requested it is updated in the background, and pages show
//! its latest snapshot. A tally uses the viewer's access rights and counts nothing that policy hides. Viewers that policy treats
//! alike share one. TLP:RED and exercises are never counted.

pub mod counts;
mod daily;
pub(crate) mod extract;
pub(crate) mod object_stats;
mod tally;
#[cfg(test)]
mod tests;
mod viewers;

use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::GatewayContext;
use cresset_hub::access::Principal;
use cresset_hub::error::ServiceError;

pub(crate) use counts::CountedObject;
pub use counts::{ActivitySnapshot, DailyCount, HISTORY_DAYS, HubCountries};
pub use daily::DailySnapshot;
use daily::DailyTally;
use tally::ActivityTally;
pub(crate) use viewers::OUTPUT;
use viewers::ViewerTallies;

/// Maintains sharing statistics: daily counts, and details of each object for the viewers who ask for them.
pub struct ActivityTracker {
    daily: ViewerTallies<DailyTally>,
    detailed: ViewerTallies<ActivityTally>,
}

impl ActivityTracker {
    /// Creates the service. Counting starts on first use.
    pub fn new(context: &GatewayContext) -> Self {
        Self { daily: ViewerTallies::new(context), detailed: ViewerTallies::new(context) }
    }

    /// Returns the principal's daily counts, or `None` until the first count under the current policy has finished.
    pub async fn refresh_daily_snapshot(
        &self,
        principal: Principal,
    ) -> Result<Option<Arc<DailySnapshot>>, ServiceError> {
        self.daily.refresh_and_get_snapshot(principal).await
    }

    /// Like [`Self::refresh_daily_snapshot`], with the details that reports, lists and participation need.
    pub async fn refresh_detailed_snapshot(
        &self,
        principal: Principal,
    ) -> Result<Option<Arc<ActivitySnapshot>>, ServiceError> {
        self.detailed.refresh_and_get_snapshot(principal).await
    }

    /// Like [`Self::refresh_detailed_snapshot`], but waits up to `wait` for a free slot and for recent changes to be counted.
    pub async fn await_detailed_snapshot(
        &self,
        principal: Principal,
        wait: Duration,
    ) -> Result<Option<Arc<ActivitySnapshot>>, ServiceError> {
        self.detailed.update_and_await_snapshot(principal, wait).await
    }

    /// Keeps the tallies that were asked for up to date. Runs until it is dropped.
    pub(crate) async fn keep_tallies_updated(&self) {
        tokio::join!(
            self.daily.keep_tallies_updated("daily statistics"),
            self.detailed.keep_tallies_updated("detailed statistics")
        );
    }

    /// Keeps daily counts ready for every personal account, so that the first console page has data. Runs until dropped.
    pub async fn keep_personal_tallies_ready(&self) {
        self.daily.keep_personal_tallies_ready().await;
    }

    /// Pauses counting for a principal until the returned guard is dropped.
    #[cfg(test)]
    pub(crate) async fn pause(&self, principal: Principal) -> Box<dyn Send> {
        Box::new(self.detailed.pause(principal).await)
    }
}
