//! Moving this hub to the chain of rosters that most hubs follow, after the officers have signed two.

use std::sync::Arc;

use axum::Router;
use cresset_api::orders::{OperatorActionRecord, OperatorAttribution};
use cresset_api::routes::run_blocking;
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::renewal::listing::find_key_mismatches_in;
use cresset_hub::log::two_person::{OperatorApproval, TwoPersonOutcome};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_protocol::membership::RosterFile;

use super::{ConsentQuery, SwitchResponse};

/// Request: `digest`; body: a roster file from version 0 whose newest version has this digest.
/// Response: the caller's confirmation, by Unix user, that this hub is to follow that chain (5.5): `version`, `digest`,
/// `users`, and `until` while a second user has to confirm.
pub(crate) const SWITCH: Operation<ConsentQuery, SwitchResponse> = Operation::post_query("/v1/roster/switch");

pub(crate) fn routes(lifecycle: Arc<LifecycleService>) -> Router {
    Routes::new(lifecycle)
        .awaiting(SWITCH, async |lifecycle, mut call, query| {
            let uid = call.caller.require_uid()?;
            let file = call.read_upload(ROSTER_CHAIN_BYTES_MAX).await?;
            Ok(run_blocking(move || approve_and_switch(&lifecycle, uid, &query.digest, &file)).await?)
        })
        .finish()
}

/// Records one operator's approval of the chain in `bytes`, and switches to it if this is the second.
fn approve_and_switch(
    lifecycle: &LifecycleService,
    uid: u32,
    digest: &str,
    bytes: &[u8],
) -> Result<SwitchResponse, ServiceError> {
    let log = &lifecycle.log;
    let now = log.now();
    let file = RosterFile::from_bytes(bytes).map_err(ServiceError::integrity_error)?;
    let chain = log.membership.verify_other_chain(&file, digest, now).map_err(|error| {
        ServiceError::integrity_error(error)
            .with_hint("use the officers' newest roster.cbor, and the digest that two other hubs read to you")
    })?;
    let version = chain.current().version().0;

    // The hub may have renewed its keys on the chain that it leaves, and destroyed those that the other lists.
    let mismatches = find_key_mismatches_in(lifecycle, &chain.current()).map_err(ServiceError::internal)?;
    if !mismatches.is_empty() {
        let message = format!("that chain lists what this hub does not have: {}", mismatches.join(", "));
        return Err(ServiceError::integrity_error(message)
            .with_hint("the officers must list this hub's present keys first; see docs/guides/lose-a-token.md"));
    }

    let by = OperatorAttribution { uid, reason: format!("digest {digest}"), at: now.0 };
    OperatorActionRecord { order: format!("switch to the chain of roster version {version}"), by }
        .write_or_fail(log)?;

    // The prefix keeps this apart from a consent to a rescue with the same digest.
    let approval = OperatorApproval { uid, about: format!("switch {digest}"), reason: String::new(), at: now };
    let (users, until) = match log.state.roster_approvals.record_approval(approval) {
        TwoPersonOutcome::First { until } => (vec![uid], Some(until.0)),
        TwoPersonOutcome::Both { first } => {
            log.membership.switch_to_chain(chain, now).map_err(ServiceError::integrity_error)?;
            (vec![first.uid, uid], None)
        }
    };
    Ok(SwitchResponse { version, digest: digest.to_owned(), users, until })
}
