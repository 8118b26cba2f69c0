//! The log and roster protocols: answers peers' requests, and passes their responses to the callers that wait.

use std::collections::HashMap;

use cresset_protocol::limits::{ROSTERS_PER_MESSAGE_MAX, SUSPENSIONS_PER_MESSAGE_MAX};
use cresset_tasks::JoinSetExt;
use libp2p::PeerId;
use libp2p::request_response::{Event, Message, OutboundFailure, OutboundRequestId, ResponseChannel};
use tokio::sync::oneshot;

use super::{OutgoingResponse, SwarmTask};
use crate::handle::RequestError;
use crate::messages::{LogRequest, LogResponse, RequestRejection, RosterRequest, RosterResponse};
use crate::peers::Peer;
use crate::rate_limit::RateLimitedResource;

/// Responses being computed at once; further requests are refused as busy.
const ANSWERS_PENDING_MAX: usize = 256;

impl SwarmTask {
    pub(super) fn on_log_event(&mut self, event: Event<LogRequest, LogResponse>) {
        let Some((peer, request, channel)) = forward_response_or_return_request(&mut self.log_requests, event) else {
            return;
        };
        let peer = match self.admit_request_within_limits(&peer, RateLimitedResource::LogRequests) {
            Ok(peer) => peer,
            Err(refusal) => return self.send_response(OutgoingResponse::Log(channel, LogResponse::Refused(refusal))),
        };

        let server = self.server.clone();
        self.pending_responses.spawn_boxed(async move {
            let answer = server.run_blocking(move |serve| serve.log(&peer, request)).await;
            OutgoingResponse::Log(channel, answer.unwrap_or_else(LogResponse::Refused))
        });
    }

    /// Answers a peer's roster request in the background, or passes a response to the caller that waits for it.
    pub(super) fn on_roster_event(&mut self, event: Event<RosterRequest, RosterResponse>) {
        let Some((peer, request, channel)) = forward_response_or_return_request(&mut self.roster_requests, event)
        else {
            return;
        };
        let peer = match self.admit_roster_request(&peer, &request) {
            Ok(peer) => peer,
            Err(refusal) => {
                return self.send_response(OutgoingResponse::Roster(channel, RosterResponse::Refused(refusal)));
            }
        };

        let server = self.server.clone();
        self.pending_responses.spawn_boxed(async move {
            let answer = server.run_blocking(move |serve| serve.roster(&peer, request)).await;
            OutgoingResponse::Roster(channel, answer.unwrap_or_else(RosterResponse::Refused))
        });
    }

    /// Checks a roster request against the peer's limits, and then against the limit on its items.
    fn admit_roster_request(&self, peer: &PeerId, request: &RosterRequest) -> Result<Peer, RequestRejection> {
        let peer = self.admit_request_within_limits(peer, select_rate_limit(request))?;
        let has_too_many = match request {
            RosterRequest::After(_) | RosterRequest::Policy(_) => false,
            RosterRequest::Push(rosters) => rosters.len() > ROSTERS_PER_MESSAGE_MAX,
            RosterRequest::Suspensions(all) => all.len() > SUSPENSIONS_PER_MESSAGE_MAX,
        };
        if has_too_many { Err(RequestRejection::Invalid) } else { Ok(peer) }
    }

    /// The requesting peer, if it is within the concurrency and rate limits.
    fn admit_request_within_limits(
        &self,
        peer: &PeerId,
        resource: RateLimitedResource,
    ) -> Result<Peer, RequestRejection> {
        let peer = self.peers.find_by_peer_id(peer).ok_or(RequestRejection::Busy)?;
        let is_allowed =
            self.pending_responses.len() < ANSWERS_PENDING_MAX && self.rate_limits.try_consume(peer.hub, resource, 1);
        if is_allowed { Ok(peer) } else { Err(RequestRejection::Busy) }
    }

    pub(super) fn send_response(&mut self, answer: OutgoingResponse) {
        let behaviour = self.swarm.behaviour_mut();
        // An error only means that the peer has gone or waited too long.
        match answer {
            OutgoingResponse::Log(channel, response) => drop(behaviour.full.inner.log.send_response(channel, response)),
            OutgoingResponse::Roster(channel, response) => drop(behaviour.roster.send_response(channel, response)),
        }
    }
}

/// The rate limit that a request counts against. Pushing no suspensions only reads this hub's state, so it gets the higher limit.
fn select_rate_limit(request: &RosterRequest) -> RateLimitedResource {
    match request {
        RosterRequest::Suspensions(all) if all.is_empty() => RateLimitedResource::LogRequests,
        _ => RateLimitedResource::RosterRequests,
    }
}

/// Passes a response or failure to the caller that waits for it. Returns an incoming request, which must be answered.
fn forward_response_or_return_request<Req, Resp>(
    pending: &mut HashMap<OutboundRequestId, oneshot::Sender<Result<Resp, RequestError>>>,
    event: Event<Req, Resp>,
) -> Option<(PeerId, Req, ResponseChannel<Resp>)> {
    let (id, outcome) = match event {
        Event::Message { peer, message, .. } => match message {
            Message::Request { request, channel, .. } => return Some((peer, request, channel)),
            Message::Response { request_id, response } => (request_id, Ok(response)),
        },
        Event::OutboundFailure { request_id, error, .. } => (request_id, Err(convert_outbound_failure(&error))),
        _ => return None,
    };

    // The caller may have given up.
    let _ = pending.remove(&id)?.send(outcome);
    None
}

fn convert_outbound_failure(failure: &OutboundFailure) -> RequestError {
    match failure {
        OutboundFailure::Timeout => RequestError::TimedOut,
        OutboundFailure::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => RequestError::UnexpectedAnswer,
        _ => RequestError::NotConnected,
    }
}
