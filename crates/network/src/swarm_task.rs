//! The task that owns the swarm: drives connections, passes requests and events on, and follows the roster.

mod start;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_protocol::ids::HubId;
use cresset_protocol::limits::{CONNECTION_AGE_HOURS_MAX, ROSTERS_PER_MESSAGE_MAX, SUSPENSIONS_PER_MESSAGE_MAX};
use cresset_protocol::sync::engine::{GossipVerdict, MessageId};
use cresset_tasks::JoinSetExt;
use futures::StreamExt;
use libp2p::PeerId;
use libp2p::core::ConnectedPoint;
use libp2p::gossipsub::{self, MessageAcceptance, PublishError};
use libp2p::request_response::{Event, Message, OutboundFailure, OutboundRequestId, ResponseChannel};
use libp2p::swarm::{self, ConnectionId, DialError, Swarm, SwarmEvent};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::NetworkEvent;
use super::behaviour::{Behaviour, BehaviourEvent, FullEvent};
use super::dialling::Dialling;
use super::handle::{Command, RequestError};
use super::messages::{LogResponse, RosterResponse};
use super::peers::{Peer, Peers};
use super::serve::RequestServer;
use crate::messages::{LogRequest, RequestRejection, RosterRequest};
use crate::serve::{RateLimitedResource, RateLimits};
use crate::transport::{AuthenticatedPeer, MembershipReader, Tunnel, peer_id};

const TICK: Duration = Duration::from_millis(250);
/// Redial if the peer has not subscribed to gossip within this time; its previous session with us may have died since.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A carried connection outlives its replacement's start by this long, so that neither end sees the session end in between.
const HANDOVER: Duration = Duration::from_secs(5);
/// Capacity of the event channel. Excess announcements are dropped: gossip is lossy, and replication repairs it.
const EVENTS_WAITING_MAX: usize = 1_024;

struct SwarmTask {
    swarm: Swarm<Behaviour>,
    topic: gossipsub::IdentTopic,
    membership: MembershipReader,
    server: RequestServer,
    me: HubId,
    peers: Peers,
    rate_limits: Arc<RateLimits>,
    commands: mpsc::Receiver<Command>,
    events: mpsc::Sender<NetworkEvent>,
    dialling: Dialling,
    allowed: BTreeSet<PeerId>,
    connections: BTreeMap<ConnectionId, EstablishedConnection>,
    /// Events not yet delivered to the node. Announcements are limited by [`EVENTS_WAITING_MAX`]. `PeerUp` and `PeerDown` are never
    /// dropped; the roster and the back-off bound their number.
    pending_events: VecDeque<NetworkEvent>,
    log_requests: HashMap<OutboundRequestId, oneshot::Sender<Result<LogResponse, RequestError>>>,
    roster_requests: HashMap<OutboundRequestId, oneshot::Sender<Result<RosterResponse, RequestError>>>,
    pending_responses: JoinSet<OutgoingResponse>,
}

/// An established connection and the result of its hello.
struct EstablishedConnection {
    since: Instant,
    peer: PeerId,
    session: AuthenticatedPeer,
    carrier: Option<HubId>,
    dialled_by_smaller_id: bool,
}

/// What makes one connection better than another, from the most to the least important.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ConnectionRank {
    is_full: bool,
    is_direct: bool,
    dialled_by_smaller_id: bool,
}

impl EstablishedConnection {
    /// Higher is better. Both ends rank alike, so they never close each other's choice.
    fn rank(&self) -> ConnectionRank {
        ConnectionRank {
            is_full: !self.session.limited,
            is_direct: self.carrier.is_none(),
            dialled_by_smaller_id: self.dialled_by_smaller_id,
        }
    }

    /// Whether the connection is too old, has a peer that never subscribed to gossip, or is carried although the hub
    /// has a better one, of `best_rank`.
    fn is_stale(&self, now: Instant, peers: &Peers, best_rank: Option<&ConnectionRank>) -> bool {
        let age = now.saturating_duration_since(self.since);
        let is_too_old = age > Duration::from_secs(CONNECTION_AGE_HOURS_MAX * 3_600);
        let is_silent = !self.session.limited && !peers.is_subscribed(&self.peer) && age > SILENCE_MAX;
        let is_replaced = self.carrier.is_some() && best_rank.is_some_and(|best| *best > self.rank());
        is_replaced || is_too_old || is_silent
    }
}

enum OutgoingResponse {
    Log(ResponseChannel<LogResponse>, LogResponse),
    Roster(ResponseChannel<RosterResponse>, RosterResponse),
}

impl SwarmTask {
    /// The network's event loop: reacts to traffic from other hubs, commands from the rest of this node, changes to
    /// the member list, and a timer. Runs until every `NetworkHandle` is gone or the node shuts down, and then
    /// stops the tasks in `services`.
    async fn run_event_loop(mut self, mut services: JoinSet<()>) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // Cloned because the other `select!` branches borrow `self` mutably.
        let events = self.events.clone();

        // Nobody is allowed or dialled until the member list has been applied once.
        self.apply_membership();
        loop {
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                command = self.commands.recv() => match command {
                    Some(command) => self.on_command(command),
                    None => break,
                },
                changed = self.membership.changed() => match changed {
                    Ok(()) => self.apply_membership(),
                    Err(_) => break,
                },

                // Background work that has finished: responses to peers, and name lookups for dials.
                Some(Ok(response)) = self.pending_responses.join_next(), if !self.pending_responses.is_empty() => self.send_response(response),
                Some(Ok((dial, addresses))) = self.dialling.resolving.join_next(), if !self.dialling.resolving.is_empty() => {
                    self.dialling.dial(&mut self.swarm, dial, addresses);
                }

                // Pass an event on only when the channel has room, so that a slow node never stalls the swarm.
                permit = events.reserve(), if !self.pending_events.is_empty() => {
                    // The receiver is gone, so the node is shutting down.
                    let Ok(permit) = permit else { break };
                    if let Some(event) = self.pending_events.pop_front() {
                        permit.send(event);
                    }
                }
                _ = ticks.tick() => self.dial_and_close_stale_connections(Instant::now()),
            }
        }

        services.shutdown().await;
    }

    /// Brings allow list, dial targets and live sessions in line with the newest roster.
    fn apply_membership(&mut self) {
        let membership = self.membership.borrow_and_update().clone();
        let allowed: BTreeSet<PeerId> =
            membership.admitted().flat_map(|member| member.tls_keys.iter().map(peer_id)).collect();
        for gone in self.allowed.difference(&allowed) {
            // Disallowing a peer also closes its connections.
            self.swarm.behaviour_mut().allowed.disallow_peer(*gone);
        }
        for new in allowed.difference(&self.allowed) {
            self.swarm.behaviour_mut().allowed.allow_peer(*new);
        }
        self.allowed = allowed;

        self.dialling.schedule.set_targets(membership.admitted().map(|member| member.hub), Instant::now());
        self.close_connections(|live| {
            !live.session.stands(&membership) || live.carrier.is_some_and(|hub| !membership.may_carry(&hub))
        });
    }

    /// Closes the matching connections individually, because a hub has several peer ids during a key rotation.
    fn close_connections(&mut self, unwanted: impl Fn(&EstablishedConnection) -> bool) {
        let unwanted = self.connections.iter().filter(|(_, live)| unwanted(live)).map(|(connection, _)| *connection);
        for connection in unwanted.collect::<Vec<_>>() {
            self.swarm.close_connection(connection);
        }
    }

    /// Starts the dials that are due, and closes connections that are replaced, too old or silent.
    fn dial_and_close_stale_connections(&mut self, now: Instant) {
        let direct = self.connections.values().filter(|connection| connection.carrier.is_none());
        self.dialling.start_due_dials(now, &direct.map(|connection| connection.session.hub).collect());
        self.close_stale_connections(now);
    }

    /// Closes the connections that are replaced, too old or silent.
    fn close_stale_connections(&mut self, now: Instant) {
        let peers = self.peers.clone();
        let best_ranks = self.find_best_rank_per_hub(now);
        self.close_connections(|connection| connection.is_stale(now, &peers, best_ranks.get(&connection.session.hub)));
    }

    /// The best rank among each hub's connections that are old enough to replace a carried one.
    fn find_best_rank_per_hub(&self, now: Instant) -> BTreeMap<HubId, ConnectionRank> {
        let mut best_ranks = BTreeMap::new();
        for connection in self.connections.values() {
            if now.saturating_duration_since(connection.since) > HANDOVER {
                let best = best_ranks.entry(connection.session.hub).or_insert(connection.rank());
                *best = connection.rank().max(*best);
            }
        }
        best_ranks
    }

    /// Passes a libp2p event to its handler.
    fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Full(FullEvent::Gossip(event))) => self.on_gossip(event),
            SwarmEvent::Behaviour(BehaviourEvent::Full(FullEvent::Log(event))) => self.on_log_event(event),
            SwarmEvent::Behaviour(BehaviourEvent::Roster(event)) => self.on_roster_event(event),

            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.on_connection_established(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, num_established, cause, .. } => {
                self.on_connection_closed(peer_id, connection_id, num_established, cause);
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                self.dialling.handle_dial_failure(&mut self.swarm, connection_id, &error);
            }

            SwarmEvent::IncomingConnectionError { error, .. } => tracing::debug!(%error, "incoming connection refused"),
            SwarmEvent::NewListenAddr { address, .. } => tracing::info!(%address, "listening for hubs"),
            SwarmEvent::ListenerError { error, .. } => tracing::warn!(%error, "the listener failed"),
            SwarmEvent::ListenerClosed { .. } => tracing::warn!("the listener closed"),
            _ => {}
        }
    }

    fn on_connection_closed(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        remaining_connections: u32,
        cause: Option<swarm::ConnectionError>,
    ) {
        // A gossip subscription ends with the peer's last connection.
        if remaining_connections == 0 {
            self.peers.set_subscribed(peer, false);
        }

        let Some(closed) = self.connections.remove(&connection) else { return };
        if let Some(cause) = cause {
            tracing::info!(hub = %closed.session.hub, %cause, "connection lost");
        }
        self.update_peer_table_and_notify(closed.session.hub);
    }

    /// Tracks a new connection, or closes it if the roster no longer allows its peer or the hub that carries it.
    fn on_connection_established(&mut self, peer: PeerId, connection: ConnectionId, endpoint: &ConnectedPoint) {
        let carrier = Tunnel::parse_carrier(endpoint.get_remote_address());
        let Some(session) = self.find_valid_session(peer, connection, carrier) else {
            self.swarm.close_connection(connection);
            self.dialling.handle_dial_failure(&mut self.swarm, connection, &DialError::Aborted);
            return;
        };

        let hub = session.hub;
        if let Some(carrier) = carrier {
            tracing::info!(%hub, %carrier, "connected through a carrier");
        }

        let dialled_by_smaller_id = endpoint.is_dialer() == (self.me < hub);
        let live = EstablishedConnection { since: Instant::now(), peer, session, carrier, dialled_by_smaller_id };
        self.connections.insert(connection, live);
        self.dialling.handle_session_established(hub, connection);
        self.update_peer_table_and_notify(hub);
    }

    /// Returns a new connection's session if the current roster allows its peer and its carrier.
    fn find_valid_session(
        &self,
        peer: PeerId,
        connection: ConnectionId,
        carrier: Option<HubId>,
    ) -> Option<AuthenticatedPeer> {
        // Check again: a roster change since admission would have missed this connection, which was not yet tracked.
        let membership = self.membership.borrow().clone();
        if carrier.is_some_and(|hub| !membership.may_carry(&hub)) {
            return None;
        }
        self.swarm
            .behaviour()
            .full
            .authenticated_peer(peer, connection)
            .filter(|session| session.stands(&membership))
            .cloned()
    }

    /// Updates the table of connected hubs after a connection to `hub` has opened or closed, and queues a `PeerUp`
    /// or `PeerDown` event if that changes anything. A hub can have several connections but has only one entry. The
    /// newest one with full access wins over any that is limited to updates of the member list, since a stolen,
    /// replaced key can still get a limited one.
    fn update_peer_table_and_notify(&mut self, hub: HubId) {
        let connections = self.connections.values().filter(|connection| connection.session.hub == hub);

        // The carrier, if any, is a third hub that relays one of the connections.
        let carrier = connections.clone().find_map(|connection| connection.carrier);
        let Some(best) = connections.max_by_key(|connection| (!connection.session.limited, connection.since)) else {
            return self.remove_peer_and_notify(hub);
        };

        let AuthenticatedPeer { limited, roster_version, version, .. } = best.session;
        let peer = Peer { hub, peer: best.peer, limited, roster_version };
        self.peers.update_details(hub, |details| {
            details.wire_version = Some(version);
            details.carrier = carrier;
        });
        self.dialling.schedule.record_connection(&hub);

        // Tell the node only if the session is new or has changed.
        if self.peers.insert(peer) != Some(peer) {
            tracing::debug!(%hub, limited = peer.limited, "session established");
            self.pending_events.push_back(NetworkEvent::PeerUp(peer));
        }
    }

    /// Removes a hub whose last connection has closed, and tells the dial schedule and the node.
    fn remove_peer_and_notify(&mut self, hub: HubId) {
        if self.peers.remove(&hub).is_some() {
            self.dialling.schedule.record_disconnection(&hub, Instant::now());
            self.pending_events.push_back(NetworkEvent::PeerDown(hub));
        }
    }

    fn on_gossip(&mut self, event: gossipsub::Event) {
        if let gossipsub::Event::Subscribed { peer_id, .. } = event {
            return self.peers.set_subscribed(peer_id, true);
        }
        let gossipsub::Event::Message { propagation_source, message_id, message } = event else { return };

        let id = <[u8; 32]>::try_from(message_id.0.as_slice()).map(MessageId);
        let has_room = self.pending_events.len() < EVENTS_WAITING_MAX;
        match (self.peers.find_by_peer_id(&propagation_source), id) {
            (Some(peer), Ok(id)) if self.try_consume_gossip_budget(peer.hub, message.data.len()) && has_room => {
                self.pending_events.push_back(NetworkEvent::Announcement { id, from: peer.hub, bytes: message.data });
            }
            // Neither forward nor penalise the message. Log replication fetches its entries later.
            _ => self.report_validation(&message_id, &propagation_source, MessageAcceptance::Ignore),
        }
    }

    fn try_consume_gossip_budget(&self, hub: HubId, bytes: usize) -> bool {
        self.rate_limits.try_consume(hub, RateLimitedResource::GossipMessages, 1)
            && self.rate_limits.try_consume(hub, RateLimitedResource::GossipKib, bytes.div_ceil(1_024))
    }

    fn report_validation(&mut self, id: &gossipsub::MessageId, from: &PeerId, acceptance: MessageAcceptance) {
        self.swarm.behaviour_mut().full.inner.gossip.report_message_validation_result(id, from, acceptance);
    }

    /// Carries out a command that another part of the node has sent through a `NetworkHandle`. Never waits: a
    /// request to another hub is only started here, and answered when the response arrives. A reply that cannot be
    /// sent is dropped, because its caller has given up.
    fn on_command(&mut self, command: Command) {
        match command {
            // Broadcast an announcement, or say whether a received one is valid and may be forwarded.
            Command::Publish { bytes, reply } => drop(reply.send(self.publish_gossip(bytes))),
            Command::Report { id, from, verdict } => self.report_verdict(id, from, verdict),

            // Ask a hub about logs, and keep `reply` under the request's id until it responds. A limited peer, such
            // as a suspended hub, cannot be asked.
            Command::Log { hub, request, reply } => match self.peers.get(&hub) {
                Some(peer) if peer.limited => drop(reply.send(Err(RequestError::Limited))),
                Some(peer) => {
                    let id = self.swarm.behaviour_mut().full.inner.log.send_request(&peer.peer, request);
                    self.log_requests.insert(id, reply);
                }
                None => drop(reply.send(Err(RequestError::NotConnected))),
            },

            // The same for the roster (the member list), which even a limited peer may exchange.
            Command::Roster { hub, request, reply } => match self.peers.get(&hub) {
                Some(peer) => {
                    let id = self.swarm.behaviour_mut().roster.send_request(&peer.peer, request);
                    self.roster_requests.insert(id, reply);
                }
                None => drop(reply.send(Err(RequestError::NotConnected))),
            },

            Command::Disconnect { hub } => self.close_connections(|live| live.session.hub == hub),
        }
    }

    /// Tells gossipsub whether to forward a message, and how to score the neighbour that sent it.
    fn report_verdict(&mut self, id: MessageId, from: HubId, verdict: GossipVerdict) {
        let acceptance = match verdict {
            GossipVerdict::Accept => MessageAcceptance::Accept,
            GossipVerdict::Ignore => MessageAcceptance::Ignore,
            GossipVerdict::Reject => MessageAcceptance::Reject,
        };

        // A disconnected neighbour cannot be scored, but the message can still be forwarded.
        let source = match self.peers.get(&from) {
            Some(neighbour) => neighbour.peer,
            None => *self.swarm.local_peer_id(),
        };
        self.report_validation(&gossipsub::MessageId::from(id.0.to_vec()), &source, acceptance);
    }

    fn publish_gossip(&mut self, bytes: Vec<u8>) -> Result<(), RequestError> {
        let gossip = &mut self.swarm.behaviour_mut().full.inner.gossip;
        match gossip.publish(self.topic.hash(), bytes) {
            Ok(_) | Err(PublishError::Duplicate | PublishError::NoPeersSubscribedToTopic) => Ok(()),
            Err(PublishError::MessageTooLarge) => Err(RequestError::TooLarge),
            Err(_) => Err(RequestError::Overloaded),
        }
    }

    fn on_log_event(&mut self, event: Event<LogRequest, LogResponse>) {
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
    fn on_roster_event(&mut self, event: Event<RosterRequest, RosterResponse>) {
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

    fn send_response(&mut self, answer: OutgoingResponse) {
        let behaviour = self.swarm.behaviour_mut();
        // An error only means that the peer has gone or waited too long.
        match answer {
            OutgoingResponse::Log(channel, response) => drop(behaviour.full.inner.log.send_response(channel, response)),
            OutgoingResponse::Roster(channel, response) => drop(behaviour.roster.send_response(channel, response)),
        }
    }
}

/// Responses being computed at once; further requests are refused as busy.
const ANSWERS_PENDING_MAX: usize = 256;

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

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{RosterDigest, RosterVersion, SpkiDigest};

    use super::*;
    use crate::transport::{RosterRelation, Serial};

    #[test]
    fn a_connection_is_stale_after_the_maximum_age() {
        let session = AuthenticatedPeer {
            hub: HubId([1; 16]),
            key: SpkiDigest([2; 32]),
            certificate: Serial::new(&[3]),
            version: 1,
            roster: RosterRelation::PeerBehind,
            roster_version: RosterVersion(1),
            roster_digest: RosterDigest([4; 32]),
            authentication_key: [5; 1952].into(),
            // A full session without gossip would be stale for that reason.
            limited: true,
        };
        let since = Instant::now();
        let peer = peer_id(&session.key);
        let connection = EstablishedConnection { since, peer, session, carrier: None, dialled_by_smaller_id: true };

        let limit = since + Duration::from_secs(CONNECTION_AGE_HOURS_MAX * 3_600);
        assert!(!connection.is_stale(limit, &Peers::default(), None));
        assert!(connection.is_stale(limit + Duration::from_secs(1), &Peers::default(), None));
    }
}
