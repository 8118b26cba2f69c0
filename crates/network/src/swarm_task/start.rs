//! Builds the swarm with its transport, and starts the task that drives it and the background tasks beside it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::limits::{CONNECTION_AGE_HOURS_MAX, HANDSHAKES_CONCURRENT_MAX};
use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use libp2p::Stream;
use libp2p::swarm::{self, Swarm};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{EVENTS_WAITING_MAX, SwarmTask};
use crate::behaviour::{Behaviour, CARRIED_PROTOCOL, CARRY_PROTOCOL};
use crate::carrier::{self, Carrier, Routing, open_tunnel};
use crate::dialling::Dialling;
use crate::handle::NetworkHandle;
use crate::peers::Peers;
use crate::serve::{RateLimits, RequestServer, StreamKind, StreamServer};
use crate::transport::{self, CompletedHellos, Tunnel, TunnelTransport};
use crate::{Network, NetworkError, NetworkParts, clocks, gossip, to_multiaddr};

/// Longer than the maximum connection age, which `close_stale_connections` enforces.
const IDLE_TIMEOUT: Duration = Duration::from_secs((CONNECTION_AGE_HOURS_MAX + 1) * 3_600);
/// Capacity of the command channel; callers wait when it is full.
const COMMANDS_WAITING_MAX: usize = 256;

impl Network {
    /// Starts listening and dialling. Needs a multi-threaded tokio runtime with time and I/O.
    ///
    /// # Errors
    /// [`NetworkError`] if the identity is unusable or an address cannot be bound.
    pub fn start(parts: NetworkParts) -> Result<Self, NetworkError> {
        Self::start_with(parts, Routing::default())
    }

    /// Like [`Network::start`], with settings for a proxy and carriers.
    ///
    /// # Errors
    /// As for [`Network::start`].
    pub fn start_with(parts: NetworkParts, routing: Routing) -> Result<Self, NetworkError> {
        SwarmTask::spawn(parts, routing)
    }
}

impl SwarmTask {
    /// Starts the hub's networking: builds the libp2p swarm, which owns all connections to other hubs, binds its
    /// listeners, and spawns the task that drives it. Returns a handle for sending commands to that task, the
    /// receiver of its events, and the task itself.
    pub(crate) fn spawn(parts: NetworkParts, routing: Routing) -> Result<Network, NetworkError> {
        let (command_sender, commands) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (event_sender, events) = mpsc::channel(EVENTS_WAITING_MAX);
        let peers = Peers::default();
        let rate_limits = Arc::new(RateLimits::default());

        // Set up the protocols that run on each connection. Through `sessions`, the transport tells them whom it
        // has authenticated.
        let config = swarm::Config::with_tokio_executor().with_idle_connection_timeout(IDLE_TIMEOUT);
        let consortium = parts.membership.borrow().consortium;
        let sessions = CompletedHellos::default();
        let behaviour = Behaviour::new(&consortium, sessions.clone(), parts.membership.clone())?;
        let control = behaviour.full.inner.streams.new_control();

        // The task's own services need a handle to open streams. It gets no command sender, because the task stops
        // only when all of those are gone.
        let stream_handle = NetworkHandle {
            control: control.clone(),
            peers: peers.clone(),
            rate_limits: rate_limits.clone(),
            ..NetworkHandle::stopped()
        };

        let server = RequestServer::new(parts.serve.clone());
        let (services, tunnels) = start_services_and_build_tunnels(&parts, &routing, stream_handle, &server);
        let dialling = Dialling::new(&parts, routing, peers.clone());
        let built = transport::build(
            &parts.identity,
            parts.membership.clone(),
            parts.clock,
            parts.verifier,
            sessions,
            tunnels,
        )?;

        // The task starts with no allowed peers. It takes them from the member list when it runs.
        let mut task = Self {
            swarm: Swarm::new(built.transport, behaviour, built.peer, config),
            topic: gossip::build_announcement_topic(&consortium),
            membership: parts.membership,
            server,
            me: parts.identity.hub,
            peers: peers.clone(),
            rate_limits: rate_limits.clone(),
            commands,
            events: event_sender,
            dialling,
            allowed: BTreeSet::new(),
            connections: BTreeMap::new(),
            pending_events: VecDeque::new(),
            log_requests: HashMap::new(),
            roster_requests: HashMap::new(),
            pending_responses: JoinSet::new(),
        };

        // Listen before spawning, so that an unusable address fails this call.
        parts.listen.into_iter().try_for_each(|address| task.listen(address))?;
        let handshaker = Some(built.handshaker);
        let handle = NetworkHandle { commands: command_sender, control, peers, rate_limits, handshaker };
        Ok(Network { handle, events, task: cresset_tasks::spawn(task.run_event_loop(services)) })
    }

    fn listen(&mut self, address: SocketAddr) -> Result<(), NetworkError> {
        let listening = self.swarm.listen_on(to_multiaddr(address));
        listening.map(drop).map_err(|error| {
            // libp2p displays an I/O error as an empty string.
            let reason = match error {
                libp2p::TransportError::Other(cause) => cause.to_string(),
                error => error.to_string(),
            };
            NetworkError::Listen { address, reason }
        })
    }
}

/// Starts the services that answer peers, and builds the transport for tunnels: connections through a proxy or another
/// hub. The services pass incoming circuits on to that transport.
fn start_services_and_build_tunnels(
    parts: &NetworkParts,
    routing: &Routing,
    network: NetworkHandle,
    server: &RequestServer,
) -> (JoinSet<()>, TunnelTransport) {
    let (circuit_sender, incoming_circuits) = mpsc::channel(HANDSHAKES_CONCURRENT_MAX);
    let services = start_services(parts, routing, &network, server, circuit_sender);

    let proxy = routing.proxy.clone();
    let tunnels = TunnelTransport::new(
        move |tunnel| open_tunnel(network.clone(), proxy.clone(), tunnel).boxed(),
        incoming_circuits,
    );
    (services, tunnels)
}

/// Starts the tasks that serve streams, carry circuits and compare clocks.
fn start_services(
    parts: &NetworkParts,
    routing: &Routing,
    network: &NetworkHandle,
    server: &RequestServer,
    carried: mpsc::Sender<(Tunnel, Stream)>,
) -> JoinSet<()> {
    let mut services = JoinSet::new();
    start_stream_servers(parts, network, server, &mut services);
    start_circuit_services(parts, routing, network, carried, &mut services);
    services.spawn_boxed(clocks::track_clock_offsets(network.clone(), parts.clock.clone()));
    services
}

/// Starts a server for each kind of stream.
fn start_stream_servers(
    parts: &NetworkParts,
    network: &NetworkHandle,
    server: &RequestServer,
    services: &mut JoinSet<()>,
) {
    let mut control = network.control.clone();

    // `accept` fails only if the protocol already has a server.
    for kind in StreamKind::ALL {
        let server = StreamServer {
            kind,
            server: server.clone(),
            peers: network.peers.clone(),
            rate_limits: network.rate_limits.clone(),
            clock: parts.clock.clone(),
        };
        if let Ok(incoming) = control.accept(kind.protocol()) {
            services.spawn_boxed(server.serve_incoming_streams(incoming));
        }
    }
}

/// Starts the tasks for circuits: connections that one hub forwards between two others.
fn start_circuit_services(
    parts: &NetworkParts,
    routing: &Routing,
    network: &NetworkHandle,
    carried: mpsc::Sender<(Tunnel, Stream)>,
    services: &mut JoinSet<()>,
) {
    let me = parts.identity.hub;
    let mut control = network.control.clone();

    // Forward traffic between other hubs. This always runs, because a new roster may grant the role at any time.
    if let Ok(incoming) = control.accept(CARRY_PROTOCOL) {
        let carrier = Carrier::new(me, network.clone(), parts.membership.clone(), routing.carrier_bytes_per_s);
        services.spawn_boxed(carrier.serve_incoming_circuits(incoming));
    }

    // Accept connections that another hub forwards to us.
    if routing.use_carriers
        && let Ok(incoming) = control.accept(CARRIED_PROTOCOL)
    {
        let membership = parts.membership.clone();
        services.spawn_boxed(carrier::accept_circuits(me, network.clone(), membership, incoming, carried));
    }
}
