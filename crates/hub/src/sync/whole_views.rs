//! Decides who gets the whole view of a patch (`protocol-spec/24-patches.md`, 24.4).

use std::sync::Arc;

use cresset_network::{RequestRejection, ViewHandler, ViewRequest};
use cresset_protocol::ids::HubId;
use cresset_provenance::objects::ObjectRef;

use crate::log::erasures::find_version_at_leaf;
use crate::log::relay::is_log_owner;
use crate::publish::commit::patches;
use crate::publish::{PublishError, Publisher};
use crate::withdrawal;

/// Serves other hubs for as long as the node runs.
pub(crate) async fn serve(publisher: Arc<Publisher>) {
    publisher.network().serve_views(publisher.clone()).await;
}

impl ViewHandler for Publisher {
    fn whole_view(&self, hub: HubId, request: &ViewRequest) -> Result<Vec<u8>, RequestRejection> {
        // A restored disk may hold objects that were withdrawn since.
        let may_send = self.log().writer.status().gate_open && self.log().may_deliver();
        if is_log_owner(self.log(), self.me(), &request.log) && !may_send {
            return Err(RequestRejection::Busy);
        }

        let payload = load_permitted_view(self, hub, request).map_err(|error| {
            tracing::warn!(%hub, %error, "cannot build the whole view that a hub has requested");
            if error.is_transient() { RequestRejection::Failed } else { RequestRejection::NotAllowed }
        })?;
        let payload = payload.filter(|payload| request.target.matches(payload)).ok_or(RequestRejection::NotAllowed)?;
        tracing::info!(%hub, log = %request.log, index = %request.index, "sending a whole view to a hub that lacks the base of its patch");
        Ok(payload)
    }
}

fn load_permitted_view(
    service: &Publisher,
    hub: HubId,
    request: &ViewRequest,
) -> Result<Option<Vec<u8>>, PublishError> {
    let ViewRequest { log, index, .. } = *request;
    if !service.membership().snapshot().may_receive(&hub) || withdrawal::is_withdrawn(service.store(), &log, index)? {
        return Ok(None);
    }
    if is_log_owner(service.log(), service.me(), &log) {
        return patches::rebuild_whole_view(service, hub, &log, index);
    }

    // Only the origin decides who else reads its objects.
    if !is_log_owner(service.log(), hub, &log) {
        return Ok(None);
    }
    let Some((uuid, version)) = find_version_at_leaf(service.store(), &log, index)? else { return Ok(None) };
    Ok(service.catalog().load_payload_if_readable(&ObjectRef { uuid, version, log, index })?)
}
