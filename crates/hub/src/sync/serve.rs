//! Answers the requests of peers from the store, on blocking threads.

use std::sync::Arc;

use cresset_network::{
    Delivery, DeliveryAck, EntriesRequest, EnvelopeBytes, EnvelopeRange, Head, LogRequest, LogResponse, Peer, Receipt,
    ReceiptsRequest, RequestRejection, RosterRequest, RosterResponse, Serve,
};
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId};
use cresset_protocol::limits::PACKAGE_LEAVES;
use cresset_protocol::log::package::Package;
use cresset_provenance::StoreError;

use super::{Replicator, deliver, heads};
use crate::log::relay::{may_have, owns};
use crate::membership::portions::portions;
use crate::{policy, withdrawal};

/// The server for peers. Its service is attached after the network has started, since the service holds the network
/// handle.
#[derive(Default)]
pub struct StoreServer {
    sync: std::sync::OnceLock<Arc<Replicator>>,
}

impl StoreServer {
    /// Begins to serve.
    pub fn attach(&self, sync: Arc<Replicator>) {
        let _ = self.sync.set(sync);
    }

    fn sync(&self) -> Result<&Replicator, RequestRejection> {
        self.sync.get().map(|sync| &**sync).ok_or(RequestRejection::Busy)
    }
}

impl Serve for StoreServer {
    fn log(&self, _: &Peer, request: LogRequest) -> LogResponse {
        let response = self.sync().and_then(|sync| match request {
            LogRequest::Heads(query) => heads::answer(sync, &query).map(LogResponse::Heads).map_err(refusal),
            LogRequest::Checkpoint(log) => checkpoint(sync, &log).map(LogResponse::Checkpoint),
            LogRequest::Path(query) => {
                heads::path(sync, &query).map(LogResponse::Path).ok_or(RequestRejection::NotFound)
            }
            LogRequest::Notes(wanted) => heads::notes(sync, &wanted).map(LogResponse::Notes).map_err(refusal),
        });
        response.unwrap_or_else(LogResponse::Refused)
    }

    fn roster(&self, _: &Peer, request: RosterRequest) -> RosterResponse {
        self.sync().and_then(|sync| handle_roster_request(sync, request)).unwrap_or_else(RosterResponse::Refused)
    }

    fn package(
        &self,
        _: &Peer,
        request: &EntriesRequest,
        at: LeafIndex,
    ) -> Result<(Vec<u8>, LeafIndex), RequestRejection> {
        let sync = self.sync()?;
        let tree = sync.store.logs.tree(&request.log).map_err(refusal)?;
        let frozen = sync.store.logs.frozen_at(&request.log).map_err(refusal)?;
        if tree.size() < request.head || frozen.is_some_and(|frozen| request.to.0 > frozen.0) {
            return Err(RequestRejection::NotFound);
        }

        let end = Package::end_after(at, request.head).min(request.to.0).min(at.0 + PACKAGE_LEAVES);
        let entries = sync.store.logs.entries(&request.log, at.0..end).map_err(refusal)?;
        let package = Package::pack(at, entries, request.head, &tree).map_err(|_| RequestRejection::Failed)?;
        let next = LeafIndex(at.0 + package.entries.len() as u64);
        Ok((package.to_bytes(), next))
    }

    /// Serves a byte range of an envelope, or of a backup that this hub keeps for the peer, if the peer may have
    /// it.
    fn envelope(&self, peer: &Peer, range: &EnvelopeRange) -> Result<EnvelopeBytes, RequestRejection> {
        let sync = self.sync()?;

        let (total, bytes) = match sync.store.envelopes.kept_backup(&range.header).map_err(refusal)? {
            // A backup goes only to the hub that it belongs to.
            Some((log, backup)) if owns(&sync.log, peer.hub, &log) => {
                let from = usize::try_from(range.offset).map_err(|_| RequestRejection::Invalid)?;
                let rest = backup.get(from..).ok_or(RequestRejection::Invalid)?;
                let part = rest.get(..usize::try_from(range.length).unwrap_or(usize::MAX)).unwrap_or(rest);
                (backup.len() as u64, part.to_vec())
            }
            Some(_) => return Err(RequestRejection::NotAllowed),
            None => {
                let (log, header) = header_of(sync, &range.header)?;
                if !may_have(&sync.log, peer, &log, header.terms().relay) {
                    return Err(RequestRejection::NotAllowed);
                }

                // Serve none of this hub's envelopes while releases are stopped, or before the start-up check has passed: a
                // restored disk may hold objects that were withdrawn since.
                let is_held = !sync.log.writer.status().gate_open || !sync.log.may_deliver();
                if owns(&sync.log, sync.me, &log) && is_held {
                    return Err(RequestRejection::Busy);
                }

                let part = sync.store.envelopes.envelope_range(&range.header, range.offset, range.length);
                part.map_err(refusal)?.ok_or(RequestRejection::NotFound)?
            }
        };

        if range.offset > total {
            return Err(RequestRejection::Invalid);
        }
        Ok(EnvelopeBytes { total, bytes })
    }

    fn deliver(&self, peer: &Peer, delivery: Delivery) -> Result<DeliveryAck, RequestRejection> {
        deliver::accept(self.sync()?, peer.hub, delivery)
    }

    fn receipts(&self, peer: &Peer, request: &ReceiptsRequest) -> Result<Vec<Receipt>, RequestRejection> {
        let sync = self.sync()?;
        let receipt = |(log, index): &(LogId, LeafIndex)| match owns(&sync.log, peer.hub, log) {
            true => sync.withdrawals.receipt(log, *index).map_err(refusal),
            false => Err(RequestRejection::NotAllowed),
        };
        request.views.iter().map(receipt).collect()
    }
}

/// Answers a peer that asks for rosters or a policy, or pushes rosters or suspensions.
fn handle_roster_request(sync: &Replicator, request: RosterRequest) -> Result<RosterResponse, RequestRejection> {
    let membership = &sync.membership;

    match request {
        // Send as many as fit in one message.
        RosterRequest::After(version) => {
            let first_message = portions(membership.next_rosters(version)).into_iter().next();
            Ok(RosterResponse::Rosters(first_message.unwrap_or_default()))
        }
        RosterRequest::Push(rosters) => {
            if let Err(error) = membership.accept(&rosters, sync.log.now()) {
                tracing::warn!(%error, "a pushed roster is refused");
                return Err(RequestRejection::DoesNotVerify);
            }
            Ok(RosterResponse::Standing(membership.standing()))
        }
        RosterRequest::Suspensions(suspensions) => {
            // An empty list only asks for this hub's state.
            if !suspensions.is_empty()
                && let Err(error) = membership.accept_suspensions(&suspensions, sync.log.now())
            {
                tracing::warn!(%error, "a pushed suspension is refused");
                return Err(RequestRejection::DoesNotVerify);
            }
            Ok(RosterResponse::Standing(membership.standing()))
        }
        RosterRequest::Policy(digest) => policy::serve(&sync.policy, &digest).map(RosterResponse::Policy),
    }
}

fn header_of(sync: &Replicator, digest: &HeaderDigest) -> Result<(LogId, EnvelopeHeader), RequestRejection> {
    let (log, index) = sync.store.logs.locate_header(digest).map_err(refusal)?.ok_or(RequestRejection::NotFound)?;
    let is_withdrawn = withdrawal::is_withdrawn(&sync.store, &log, index).map_err(refusal)?;
    if is_withdrawn || sync.store.logs.is_behind_fork(&log, index).map_err(refusal)? {
        return Err(RequestRejection::NotFound);
    }

    let entry = sync.store.logs.entry(&log, index).map_err(refusal)?;
    let wire = entry.header.ok_or(RequestRejection::NotFound)?;
    let header = EnvelopeHeader::from_wire(&wire, &sync.log.consortium, &log).map_err(|_| RequestRejection::Failed)?;
    Ok((log, header))
}

fn checkpoint(sync: &Replicator, log: &LogId) -> Result<Head, RequestRejection> {
    let head = sync.store.logs.head(log).map_err(refusal)?.ok_or(RequestRejection::NotFound)?;
    Ok(Head { log: *log, note: head.note })
}

fn refusal(error: StoreError) -> RequestRejection {
    match error {
        StoreError::UnknownLog { .. } => RequestRejection::NotFound,
        error => {
            tracing::error!(%error, "the store cannot answer a peer");
            RequestRejection::Failed
        }
    }
}
