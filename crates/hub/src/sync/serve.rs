//! Answers the requests of peers from the store, on blocking threads.

use std::sync::{Arc, OnceLock};

use cresset_network::{
    Delivery, DeliveryAck, EntriesRequest, EnvelopeBytes, EnvelopeRange, Head, LogRequest, LogResponse, Peer, Receipt,
    ReceiptsRequest, RequestRejection, RosterRequest, RosterResponse, Serve,
};
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId};
use cresset_protocol::limits::PACKAGE_LEAVES;
use cresset_protocol::log::package::Package;
use cresset_protocol::sync::comparison::HeadsComparison;
use cresset_provenance::StoreError;

use super::{Replicator, deliver, heads};
use crate::log::relay::{is_log_owner, may_receive_envelope};
use crate::membership::long_file::take_message;
use crate::{policy, withdrawal};

/// The server for peers. Its service is attached after the network has started, since the service holds the network
/// handle.
#[derive(Default)]
pub struct StoreServer {
    sync: OnceLock<Arc<Replicator>>,
}

impl StoreServer {
    /// Begins to serve.
    pub fn attach_replicator(&self, sync: Arc<Replicator>) {
        let _ = self.sync.set(sync);
    }

    fn replicator(&self) -> Result<&Replicator, RequestRejection> {
        self.sync.get().map(|sync| &**sync).ok_or(RequestRejection::Busy)
    }
}

impl Serve for StoreServer {
    fn log(&self, _: &Peer, request: LogRequest) -> LogResponse {
        let response = self.replicator().and_then(|sync| match request {
            LogRequest::Heads(query) => {
                let heads = sync.store.logs.heads().map_err(to_rejection)?;
                Ok(LogResponse::Heads(HeadsComparison::answer(&heads, &query)))
            }
            LogRequest::Checkpoint(log) => {
                let head = sync.store.logs.head(&log).map_err(to_rejection)?.ok_or(RequestRejection::NotFound)?;
                Ok(LogResponse::Checkpoint(Head { log, note: head.note }))
            }
            LogRequest::Path(query) => {
                heads::build_leaf_path(sync, &query).map(LogResponse::Path).ok_or(RequestRejection::NotFound)
            }
            LogRequest::Notes(wanted) => {
                heads::load_checkpoints(sync, &wanted).map(LogResponse::Notes).map_err(to_rejection)
            }
        });
        response.unwrap_or_else(LogResponse::Refused)
    }

    fn roster(&self, _: &Peer, request: RosterRequest) -> RosterResponse {
        self.replicator().and_then(|sync| handle_roster_request(sync, request)).unwrap_or_else(RosterResponse::Refused)
    }

    fn package(
        &self,
        _: &Peer,
        request: &EntriesRequest,
        at: LeafIndex,
    ) -> Result<(Vec<u8>, LeafIndex), RequestRejection> {
        let sync = self.replicator()?;
        let tree = sync.store.logs.tree(&request.log).map_err(to_rejection)?;
        let frozen = sync.store.logs.frozen_at(&request.log).map_err(to_rejection)?;
        if tree.size() < request.head || frozen.is_some_and(|frozen| request.to.0 > frozen.0) {
            return Err(RequestRejection::NotFound);
        }

        let end = Package::end_after(at, request.head).min(request.to.0).min(at.0 + PACKAGE_LEAVES);
        let entries = sync.store.logs.entries(&request.log, at.0..end).map_err(to_rejection)?;
        let package = Package::pack(at, entries, request.head, &tree).map_err(|_| RequestRejection::Failed)?;
        let next = LeafIndex(at.0 + package.entries.len() as u64);
        Ok((package.to_bytes(), next))
    }

    /// Serves a byte range of an envelope, or of a backup that this hub keeps for the peer, if the peer may have
    /// it.
    fn envelope(&self, peer: &Peer, range: &EnvelopeRange) -> Result<EnvelopeBytes, RequestRejection> {
        let sync = self.replicator()?;

        let (total, bytes) = match sync.store.envelopes.kept_backup(&range.header).map_err(to_rejection)? {
            // A backup goes only to the hub that it belongs to.
            Some((log, backup)) if is_log_owner(&sync.log, peer.hub, &log) => read_backup_range(&backup, range)?,
            Some(_) => return Err(RequestRejection::NotAllowed),
            None => read_envelope_range(sync, peer, range)?,
        };

        if range.offset > total {
            return Err(RequestRejection::Invalid);
        }
        Ok(EnvelopeBytes { total, bytes })
    }

    fn deliver(&self, peer: &Peer, delivery: Delivery) -> Result<DeliveryAck, RequestRejection> {
        let sync = self.replicator()?;
        deliver::verify_and_accept_delivery(sync, peer.hub, delivery)
    }

    fn receipts(&self, peer: &Peer, request: &ReceiptsRequest) -> Result<Vec<Receipt>, RequestRejection> {
        let sync = self.replicator()?;
        let receipt = |(log, index): &(LogId, LeafIndex)| match is_log_owner(&sync.log, peer.hub, log) {
            true => sync.withdrawals.receipt_for_leaf(log, *index).map_err(to_rejection),
            false => Err(RequestRejection::NotAllowed),
        };
        request.views.iter().map(receipt).collect()
    }
}

/// Returns the size of a backup, and the requested part of it.
fn read_backup_range(backup: &[u8], range: &EnvelopeRange) -> Result<(u64, Vec<u8>), RequestRejection> {
    let from = usize::try_from(range.offset).map_err(|_| RequestRejection::Invalid)?;
    let rest = backup.get(from..).ok_or(RequestRejection::Invalid)?;
    let part = rest.get(..usize::try_from(range.length).unwrap_or(usize::MAX)).unwrap_or(rest);
    Ok((backup.len() as u64, part.to_vec()))
}

/// Returns the size of an envelope and the requested part of it, if `peer` may have it now.
fn read_envelope_range(
    sync: &Replicator,
    peer: &Peer,
    range: &EnvelopeRange,
) -> Result<(u64, Vec<u8>), RequestRejection> {
    let (log, header) = find_servable_header(sync, &range.header)?;
    if !may_receive_envelope(&sync.log, peer, &log, header.terms().relay) {
        return Err(RequestRejection::NotAllowed);
    }

    // Serve none of this hub's envelopes while releases are stopped, or before the start-up check has passed: a
    // restored disk may hold objects that were withdrawn since.
    let is_held = !sync.log.is_gate_open() || !sync.log.may_deliver();
    if is_log_owner(&sync.log, sync.me, &log) && is_held {
        return Err(RequestRejection::Busy);
    }

    let part = sync.store.envelopes.envelope_range(&range.header, range.offset, range.length);
    part.map_err(to_rejection)?.ok_or(RequestRejection::NotFound)
}

/// Answers a peer that asks for rosters or a policy, or pushes rosters or suspensions.
///
/// A roster is a signed version of the member list, and a suspension shuts one member out. An accepted push is
/// answered with this hub's resulting state, so that the peer can see whether the two agree.
fn handle_roster_request(sync: &Replicator, request: RosterRequest) -> Result<RosterResponse, RequestRejection> {
    let membership = &sync.membership;

    match request {
        // The peer is behind. Send as many of the versions after its own as fit in one message.
        RosterRequest::After(version) => {
            let message = take_message(&mut membership.read_rosters_after(version).peekable());
            message.map(RosterResponse::Rosters).map_err(|error| {
                tracing::error!(%error, "cannot send old rosters to a peer");
                RequestRejection::Busy
            })
        }

        // The peer has newer versions. They count because of their signatures, whoever delivers them.
        RosterRequest::Push(rosters) => {
            if let Err(error) = membership.verify_and_apply_rosters(&rosters, sync.log.now()) {
                tracing::warn!(%error, "a pushed roster is refused");
                return Err(RequestRejection::DoesNotVerify);
            }
            Ok(RosterResponse::Standing(membership.roster_state()))
        }
        RosterRequest::Suspensions(suspensions) => {
            // An empty list only asks for this hub's state.
            if !suspensions.is_empty()
                && let Err(error) = membership.accept_suspensions(&suspensions, sync.log.now())
            {
                tracing::warn!(%error, "a pushed suspension is refused");
                return Err(RequestRejection::DoesNotVerify);
            }
            Ok(RosterResponse::Standing(membership.roster_state()))
        }

        // A roster names the sharing policy only by its hash, so a peer may need the rules themselves.
        RosterRequest::Policy(digest) => policy::serve_bundle(&sync.policy, &digest).map(RosterResponse::Policy),
    }
}

fn find_servable_header(sync: &Replicator, digest: &HeaderDigest) -> Result<(LogId, EnvelopeHeader), RequestRejection> {
    let (log, index) =
        sync.store.logs.locate_header(digest).map_err(to_rejection)?.ok_or(RequestRejection::NotFound)?;
    let is_withdrawn = withdrawal::is_withdrawn(&sync.store, &log, index).map_err(to_rejection)?;
    if is_withdrawn || sync.store.logs.is_behind_fork(&log, index).map_err(to_rejection)? {
        return Err(RequestRejection::NotFound);
    }

    let entry = sync.store.logs.entry(&log, index).map_err(to_rejection)?;
    let wire = entry.header.ok_or(RequestRejection::NotFound)?;
    let header = EnvelopeHeader::from_wire(&wire, &sync.log.consortium, &log).map_err(|_| RequestRejection::Failed)?;
    Ok((log, header))
}

fn to_rejection(error: StoreError) -> RequestRejection {
    match error {
        StoreError::UnknownLog { .. } => RequestRejection::NotFound,
        error => {
            tracing::error!(%error, "the store cannot answer a peer");
            RequestRejection::Failed
        }
    }
}
