//! Helpers that run a handler's reads as the calling account.

use cresset_gateway::Caller;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::{OutputTarget, ReadLane};
use cresset_interop::misp::server::{Fields, Page, RestSearchScope, SearchCriteria};
use tokio::time::Instant;

use super::ApiState;
use super::error::{ApiError, Result};
use super::params::pick_fields;
use crate::reader::EventReader;

/// Maximum response size, excluding streamed large events. Clients must paginate beyond it.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 20;

impl ApiState {
    /// Runs `work` on a blocking thread, with a reader that has this caller's rights.
    pub(super) async fn run_as_caller<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&EventReader<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.events
            .run_as_caller(caller.clone(), OutputTarget::INTERACTIVE, work)
            .await
            .ok_or_else(ApiError::interrupted)?
    }

    /// Like [`Self::run_as_caller`], for work that grows with the number of events.
    pub(super) async fn read_bulk<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&EventReader<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let output = OutputTarget::INTERACTIVE.in_lane(ReadLane::Bulk);
        self.events.run_as_caller(caller.clone(), output, work).await.ok_or_else(ApiError::interrupted)?
    }

    /// Like [`Self::run_as_caller`], but pads the latency of a not-found result, so that hidden and absent events
    /// look alike.
    pub(super) async fn run_and_delay_not_found<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&EventReader<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let started = Instant::now();
        delay_if_not_found(started, self.run_as_caller(caller, work).await).await
    }
}

/// Delays a not-found result by [`pad_latency`].
pub(super) async fn delay_if_not_found<T>(started: Instant, result: Result<T>) -> Result<T> {
    if result.as_ref().is_err_and(ApiError::is_not_found) {
        pad_latency(started).await;
    }
    result
}

pub(super) fn parse_page(params: &Fields) -> Result<Page> {
    Ok(SearchCriteria::read(&pick_fields(params, &["limit", "page"]), RestSearchScope::Events, 0)?.page)
}
