//! The background tasks that run beside the swarm task.

use cresset_tasks::JoinSetExt;
use libp2p::Stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::behaviour::{CARRIED_PROTOCOL, CARRY_PROTOCOL};
use crate::carrier::{self, Carrier};
use crate::handle::NetworkHandle;
use crate::routing::Routing;
use crate::serve::{RequestServer, StreamKind, StreamServer};
use crate::transport::Tunnel;
use crate::{NetworkParts, clocks};

/// Starts the tasks that serve streams, carry circuits and compare clocks.
pub(crate) fn start_services(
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
