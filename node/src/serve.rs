//! What this hub answers to others, out of the store. Runs on blocking threads.

use std::sync::Arc;

use cresset_network::{
    Delivery, DeliveryAck, EntriesRequest, EnvelopeBytes, EnvelopeRange, Head, LogRequest, LogResponse, Peer, Refusal,
    RosterRequest, RosterResponse, Serve,
};
use cresset_protocol::envelope::{EnvelopeHeader, Relay};
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId};
use cresset_protocol::limits::PACKAGE_LEAVES;
use cresset_protocol::log::package::Package;
use cresset_provenance::StoreError;

use crate::membership::is_eea;
use crate::membership::portions::portions;
use crate::parts::Parts;
use crate::{deliver, heads, policy};

/// The serving side. The parts arrive after the network has started, since they hold its handle.
#[derive(Default)]
pub(crate) struct StoreServer {
    parts: std::sync::OnceLock<Arc<Parts>>,
}

impl StoreServer {
    /// Begins to serve.
    pub(crate) fn attach(&self, parts: Arc<Parts>) {
        let _ = self.parts.set(parts);
    }

    fn parts(&self) -> Result<&Parts, Refusal> {
        self.parts.get().map(|parts| &**parts).ok_or(Refusal::Busy)
    }
}

impl Serve for StoreServer {
    fn log(&self, _: &Peer, request: LogRequest) -> LogResponse {
        let answer = self.parts().and_then(|parts| match request {
            LogRequest::Heads(asked) => heads::answer(parts, &asked).map(LogResponse::Heads).map_err(refusal),
            LogRequest::Checkpoint(log) => checkpoint(parts, &log).map(LogResponse::Checkpoint),
            LogRequest::Path(asked) => heads::path(parts, &asked).map(LogResponse::Path).ok_or(Refusal::NotFound),
            LogRequest::Notes(wanted) => heads::notes(parts, &wanted).map(LogResponse::Notes).map_err(refusal),
        });
        answer.unwrap_or_else(LogResponse::Refused)
    }

    fn roster(&self, _: &Peer, request: RosterRequest) -> RosterResponse {
        let answer = self.parts().and_then(|parts| match request {
            RosterRequest::After(version) => {
                let first = portions(parts.membership.next_rosters(version)).into_iter().next();
                Ok(RosterResponse::Rosters(first.unwrap_or_default()))
            }
            RosterRequest::Push(rosters) => {
                parts.membership.accept(&rosters, parts.now()).map_err(|error| {
                    tracing::warn!(%error, "a pushed roster is refused");
                    Refusal::DoesNotVerify
                })?;
                Ok(RosterResponse::Standing(parts.membership.standing()))
            }
            RosterRequest::Suspensions(none) if none.is_empty() => {
                Ok(RosterResponse::Standing(parts.membership.standing()))
            }
            RosterRequest::Suspensions(suspensions) => {
                parts.membership.accept_suspensions(&suspensions, parts.now()).map_err(|error| {
                    tracing::warn!(%error, "a pushed suspension is refused");
                    Refusal::DoesNotVerify
                })?;
                Ok(RosterResponse::Standing(parts.membership.standing()))
            }
            RosterRequest::Policy(digest) => policy::serve(parts, &digest).map(RosterResponse::Policy),
        });
        answer.unwrap_or_else(RosterResponse::Refused)
    }

    fn package(&self, _: &Peer, request: &EntriesRequest, at: LeafIndex) -> Result<(Vec<u8>, LeafIndex), Refusal> {
        let parts = self.parts()?;
        let tree = parts.store.tree(&request.log).map_err(refusal)?;
        let frozen = parts.store.frozen_at(&request.log).map_err(refusal)?;
        if tree.size() < request.head || frozen.is_some_and(|frozen| request.to.0 > frozen.0) {
            return Err(Refusal::NotFound);
        }
        let end = Package::end_after(at, request.head).min(request.to.0).min(at.0 + PACKAGE_LEAVES);
        let entries = parts.store.entries(&request.log, at.0..end).map_err(refusal)?;
        let package = Package::pack(at, entries, request.head, &tree).map_err(|_| Refusal::Failed)?;
        let next = LeafIndex(at.0 + package.entries.len() as u64);
        Ok((package.to_bytes(), next))
    }

    fn envelope(&self, peer: &Peer, range: &EnvelopeRange) -> Result<EnvelopeBytes, Refusal> {
        let parts = self.parts()?;
        let (total, bytes) = match parts.store.kept_backup(&range.header).map_err(refusal)? {
            Some((log, backup)) if owns(parts, peer.hub, &log) => {
                let from = usize::try_from(range.offset).map_err(|_| Refusal::Invalid)?;
                let rest = backup.get(from..).ok_or(Refusal::Invalid)?;
                let part = rest.get(..usize::try_from(range.length).unwrap_or(usize::MAX)).unwrap_or(rest);
                (backup.len() as u64, part.to_vec())
            }
            Some(_) => return Err(Refusal::NotAllowed),
            None => {
                let (log, header) = header_of(parts, &range.header)?;
                if !may_have(parts, peer, &log, header.terms().relay) {
                    return Err(Refusal::NotAllowed);
                }
                // A restored disk may hold what was withdrawn since: nothing of this hub goes out before its log is known to
                // be the newest, or while its operators stop releases.
                let is_held = !parts.writer.status().gate_open || parts.membership.snapshot().stopped.is_some();
                if owns(parts, parts.me, &log) && is_held {
                    return Err(Refusal::Busy);
                }
                let part = parts.store.envelope_range(&range.header, range.offset, range.length);
                part.map_err(refusal)?.ok_or(Refusal::NotFound)?
            }
        };
        if range.offset > total {
            return Err(Refusal::Invalid);
        }
        Ok(EnvelopeBytes { total, bytes })
    }

    fn deliver(&self, peer: &Peer, delivery: Delivery) -> Result<DeliveryAck, Refusal> {
        deliver::accept(self.parts()?, peer.hub, delivery)
    }
}

/// Whether a peer may be given an envelope: the relay byte decides, except for the origin's own.
pub(crate) fn may_have(parts: &Parts, peer: &Peer, log: &LogId, relay: Relay) -> bool {
    let snapshot = parts.membership.snapshot();
    let is_origin = |hub| owns(parts, hub, log);
    let european = |hub| snapshot.roster.hub(hub).is_some_and(|hub| is_eea(hub.jurisdiction));
    match relay {
        // Its own envelopes come back to a hub whose disk was restored.
        _ if is_origin(peer.hub) => true,
        Relay::Members => true,
        Relay::Europe => european(&peer.hub) && (is_origin(parts.me) || european(&parts.me)),
        // Narrower than Europe: from the origin itself, and only there.
        Relay::Nobody => european(&peer.hub) && is_origin(parts.me),
    }
}

fn owns(parts: &Parts, hub: HubId, log: &LogId) -> bool {
    parts.membership.snapshot().roster.hub_by_log(log).is_some_and(|owner| owner.id == hub)
}

/// Whether an envelope may ride in gossip, which every member forwards.
pub(crate) fn may_gossip(parts: &Parts, relay: Relay) -> bool {
    match relay {
        Relay::Members => true,
        Relay::Europe => parts.membership.snapshot().active().iter().all(|hub| is_eea(hub.jurisdiction)),
        Relay::Nobody => false,
    }
}

/// Whether this hub may fetch an envelope at all.
pub(crate) fn may_fetch(parts: &Parts, relay: Relay) -> bool {
    let snapshot = parts.membership.snapshot();
    let european = snapshot.roster.hub(&parts.me).is_some_and(|hub| is_eea(hub.jurisdiction));
    !parts.leaving.is_ordered() && (relay == Relay::Members || european)
}

fn header_of(parts: &Parts, digest: &HeaderDigest) -> Result<(LogId, EnvelopeHeader), Refusal> {
    let (log, index) = parts.store.locate_header(digest).map_err(refusal)?.ok_or(Refusal::NotFound)?;
    if parts.store.is_behind_fork(&log, index).map_err(refusal)? {
        return Err(Refusal::NotFound);
    }
    let entry = parts.store.entry(&log, index).map_err(refusal)?;
    let wire = entry.header.ok_or(Refusal::NotFound)?;
    let header = EnvelopeHeader::from_wire(&wire, &parts.consortium, &log).map_err(|_| Refusal::Failed)?;
    Ok((log, header))
}

fn checkpoint(parts: &Parts, log: &LogId) -> Result<Head, Refusal> {
    let head = parts.store.head(log).map_err(refusal)?.ok_or(Refusal::NotFound)?;
    Ok(Head { log: *log, note: head.note })
}

fn refusal(error: StoreError) -> Refusal {
    match error {
        StoreError::UnknownLog { .. } => Refusal::NotFound,
        error => {
            tracing::error!(%error, "the store cannot answer a peer");
            Refusal::Failed
        }
    }
}
