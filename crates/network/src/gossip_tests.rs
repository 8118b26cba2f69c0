//! Gossip towards a hub that has gossipsub's default control limit, as the first release does.

use std::sync::Arc;

use futures::StreamExt;
use libp2p::gossipsub::{Event, MessageAcceptance};
use libp2p::swarm::{self, Swarm, SwarmEvent};

use super::*;
use crate::transport::fixture::{Consortium, clock};
use crate::transport::{CompletedHellos, TunnelTransport};

const CONSORTIUM: ConsortiumId = ConsortiumId([7; 32]);
const BURST: u32 = 1_500;

fn swarm(consortium: &Consortium, hub: usize, behaviour: Behaviour) -> Swarm<Behaviour> {
    let identity = consortium.identity(hub);
    let verifier = Arc::new(cresset_crypto::Verifier);
    let tunnels = TunnelTransport::new(|_| unreachable!("only TCP is dialled"), tokio::sync::mpsc::channel(1).1);
    let built = crate::transport::build(
        &identity,
        consortium.reader().1,
        clock(),
        verifier,
        CompletedHellos::default(),
        tunnels,
    )
    .unwrap();
    let config = swarm::Config::with_tokio_executor().with_idle_connection_timeout(Duration::from_secs(600));
    Swarm::new(built.transport, behaviour, built.peer, config)
}

/// A node that joins no mesh, and so learns of messages only through IHAVE.
fn default_limits_without_mesh() -> Behaviour {
    let mut config = ConfigBuilder::default();
    config.validation_mode(ValidationMode::Anonymous).message_id_fn(compute_message_id);
    config.mesh_outbound_min(0).mesh_n_low(0).mesh_n(0).mesh_n_high(0);
    let config = config.build().unwrap();
    assert_eq!(config.max_control_message_size(), 16 << 10);
    let mut gossip = Behaviour::new(MessageAuthenticity::Anonymous, config).unwrap();
    gossip.subscribe(&build_announcement_topic(&CONSORTIUM)).unwrap();
    gossip
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_is_offered_in_control_messages_that_fit_the_default_limit() {
    let consortium = Consortium::found(3);
    let mut relay = swarm(&consortium, 0, build_behaviour(&CONSORTIUM).unwrap());
    let mut origin = swarm(&consortium, 1, build_behaviour(&CONSORTIUM).unwrap());
    let mut old = swarm(&consortium, 2, default_limits_without_mesh());
    relay.listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap()).unwrap();
    let origin_id = *origin.local_peer_id();
    let old_id = *old.local_peer_id();
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    let mut is_sent = false;
    let mut unvalidated = Vec::new();
    let mut received = 0;
    let run = async {
        // More messages than fit in one IHAVE under the default limit.
        while received < 500 {
            tokio::select! {
                event = relay.select_next_some() => match event {
                    SwarmEvent::NewListenAddr { address, .. } => {
                        origin.dial(address.clone()).unwrap();
                        old.dial(address).unwrap();
                    }
                    SwarmEvent::Behaviour(Event::Message { message_id, .. }) => unvalidated.push(message_id),
                    _ => {}
                },
                _ = origin.select_next_some() => {}
                event = old.select_next_some() => {
                    received += u32::from(matches!(event, SwarmEvent::Behaviour(Event::Message { .. })));
                }
                _ = ticks.tick() => {}
            }
            // Pruned: the relay has put it on its back-off list and does not graft it again.
            let is_known = relay.behaviour().all_peers().any(|(peer, topics)| *peer == old_id && !topics.is_empty());
            let is_ready = is_known && relay.behaviour().all_mesh_peers().eq([&origin_id]);
            if !is_sent && is_ready && origin.behaviour().all_mesh_peers().count() == 1 {
                for number in 0..BURST {
                    origin
                        .behaviour_mut()
                        .publish(build_announcement_topic(&CONSORTIUM), number.to_be_bytes())
                        .unwrap();
                }
                is_sent = true;
            }
            // All at once, so that one heartbeat finds them all.
            if unvalidated.len() == BURST as usize {
                for id in unvalidated.drain(..) {
                    relay.behaviour_mut().report_message_validation_result(&id, &origin_id, MessageAcceptance::Accept);
                }
            }
        }
    };
    let outcome = tokio::time::timeout(Duration::from_secs(60), run).await;
    assert!(outcome.is_ok(), "{received} of {BURST} messages arrived");
}
