//! Waiting until other Member States have confirmed what is about to be exported.

use std::time::Duration;

use cresset_hub::lifecycle::LifecycleService;
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;
use tokio::time::{Instant, sleep};

use super::confirmation::{ConfirmationSnapshot, LogConfirmation};

const PAUSE: Duration = Duration::from_millis(500);

/// Waits until the currently signed leaves are confirmed, too few hubs are connected to confirm them, or the timeout expires. Later
/// leaves are ignored, or a busy hub would never finish.
pub(super) async fn wait_until_confirmed(
    lifecycle: &LifecycleService,
    until: Option<UnixSeconds>,
    max_wait: Duration,
) -> Result<(), StoreError> {
    let log = &lifecycle.log;
    let deadline = Instant::now() + max_wait;
    let size = log.writer.status().signed.map_or(0, |head| head.size.0);
    while Instant::now() < deadline && !log.leaving.is_requested() {
        let extent = block_in_place(|| ConfirmationSnapshot::load(log, &log.id)?.compute_confirmation(size, until))?;
        if !can_obtain_missing_confirmations(&extent, &list_connected_countries(lifecycle)) {
            break;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

fn list_connected_countries(lifecycle: &LifecycleService) -> Vec<String> {
    let snapshot = lifecycle.membership.snapshot();
    let peers = lifecycle.network.peers().into_iter().filter(|peer| !peer.limited);
    peers.filter_map(|peer| snapshot.roster.hub(&peer.hub).map(|hub| hub.country.to_string())).collect()
}

/// Whether a confirmation is missing, and the connected Member States can supply it.
fn can_obtain_missing_confirmations(extent: &LogConfirmation, connected: &[String]) -> bool {
    let away = extent.missing.iter().filter(|state| !connected.contains(state)).count();
    extent.first_unconfirmed.is_some() && extent.of.saturating_sub(away) >= extent.required_confirmations()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_needs_enough_states_that_have_confirmed_or_are_connected() {
        let states = |codes: &[&str]| codes.iter().map(|code| (*code).to_owned()).collect::<Vec<_>>();
        // One of four Member States has confirmed, and three are needed.
        let extent = LogConfirmation {
            of: 4,
            majority: Some(3),
            confirmed_size: 0,
            confirmed_until: None,
            first_unconfirmed: Some(0),
            missing: states(&["EE", "FR", "LU"]),
        };
        assert!(can_obtain_missing_confirmations(&extent, &states(&["EE", "LU"])));
        assert!(!can_obtain_missing_confirmations(&extent, &states(&["EE", "PT"])));
        let confirmed = LogConfirmation { first_unconfirmed: None, missing: Vec::new(), ..extent };
        assert!(!can_obtain_missing_confirmations(&confirmed, &states(&["EE", "LU"])));
    }
}
