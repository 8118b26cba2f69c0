//! Tracks when each person last visited the situation page.

use cresset_gateway::GatewayContext;
use cresset_hub::access::AccountId;
use cresset_hub::tables::Table;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

/// Requests that are closer together than this are one visit, so that going back and forth does not empty the list of what is new.
const VISIT_GAP_S: u64 = 30 * 60;
/// Minimum interval between writes of the visit time.
const RESOLUTION_S: u64 = 60;

#[derive(Default, Serialize, Deserialize)]
struct VisitTimes {
    /// The end of the visit before the latest one.
    previous: Option<u64>,
    latest: Option<u64>,
}

/// Records a request, and returns when the previous visit ended. This call blocks.
pub(super) fn record_visit_and_get_previous(
    context: &GatewayContext,
    account: &AccountId,
) -> Result<Option<u64>, StoreError> {
    let rows = context.storage.open(Table::ConsoleVisits);
    let now = context.hub.now().0;
    let known: VisitTimes = rows.get_json(account)?.unwrap_or_default();
    let pause = known.latest.map_or(u64::MAX, |latest| now.abs_diff(latest));
    let previous = if pause > VISIT_GAP_S { known.latest } else { known.previous };
    if pause >= RESOLUTION_S
        && let Err(error) = rows.set_json(account, &VisitTimes { previous, latest: Some(now) })
    {
        // A full disk must not break the home page.
        tracing::debug!(%error, "cannot store the visit time; the next list of new items will start earlier");
    }
    Ok(previous)
}
