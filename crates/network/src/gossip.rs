//! Gossipsub configuration: anonymous messages, validated by the application, tuned for batches rather than single objects.

use std::time::Duration;

use aws_lc_rs::digest;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::FRAME_BYTES_MAX;
use libp2p::gossipsub::{
    Behaviour, ConfigBuilder, IdentTopic, Message, MessageAuthenticity, MessageId, PeerScoreParams,
    PeerScoreThresholds, TopicScoreParams, ValidationMode,
};

use super::NetworkError;

/// Room for gossipsub's framing around an announcement of maximum size.
const OVERHEAD_BYTES: usize = 4 << 10;
/// Just above the size of a typical announcement; smaller messages are not worth an IDONTWANT.
const IDONTWANT_BYTES: usize = 4 << 10;
/// Message ids in one IHAVE or IWANT, at 34 bytes each. Hubs of the first release drop the stream at 16 KiB of control data, and stop
/// gossiping after a few such drops. Each peer is offered another random share of a larger burst.
const CONTROL_IDS_MAX: usize = 400;
/// Hubs of the first release send up to 5,000 message ids at once.
const CONTROL_BYTES_MAX: usize = 192 << 10;

/// The consortium's only gossip topic. It carries no plaintext: only log commitments, envelope headers and ciphertext.
pub(crate) fn build_announcement_topic(consortium: &ConsortiumId) -> IdentTopic {
    IdentTopic::new(format!("/cresset/announce/1/{consortium}"))
}

/// Configures gossipsub, with which hubs spread announcements of new log entries: each passes a message on to a few
/// neighbours (its mesh). Returns the libp2p behaviour, subscribed to the consortium's only topic.
pub(crate) fn build_behaviour(consortium: &ConsortiumId) -> Result<Behaviour, NetworkError> {
    let config = ConfigBuilder::default()
        // Announcements already carry their log's signature; a second one would double the CPU cost.
        .validation_mode(ValidationMode::Anonymous)
        // Forward a message only after the node has checked it.
        .validate_messages()
        .message_id_fn(compute_message_id)
        // These two limits keep us compatible with hubs of the first release.
        .max_control_messages_sent(CONTROL_IDS_MAX)
        .max_control_message_size(CONTROL_BYTES_MAX)
        .max_transmit_size(FRAME_BYTES_MAX + OVERHEAD_BYTES)
        // Every neighbour may send us its own copy of a message, so aim for only three, within two to five.
        .mesh_n(3)
        .mesh_n_low(2)
        .mesh_n_high(5)
        .mesh_outbound_min(1)
        .flood_publish(false)
        // After receiving a large message, tell the neighbours not to send it again.
        .idontwant_message_size_threshold(IDONTWANT_BYTES)
        .heartbeat_interval(Duration::from_secs(1))
        .heartbeat_initial_delay(Duration::from_millis(100))
        .build()
        .map_err(wrap_gossip_error)?;

    let mut gossip = Behaviour::new(MessageAuthenticity::Anonymous, config).map_err(wrap_gossip_error)?;
    let topic = build_announcement_topic(consortium);

    // Scoring penalises peers that send invalid messages.
    gossip.with_peer_score(build_score_params(&topic), PeerScoreThresholds::default()).map_err(wrap_gossip_error)?;
    gossip.subscribe(&topic).map_err(wrap_gossip_error)?;
    Ok(gossip)
}

/// Hashes all bytes: gossipsub deduplicates before validation, so a weaker id would let garbage displace a valid message.
fn compute_message_id(message: &Message) -> MessageId {
    MessageId::from(digest::digest(&digest::SHA256, &message.data).as_ref().to_vec())
}

/// Only provably invalid messages cost score. Penalties for silence and shared addresses are off: an idle hub is
/// normal, and membership keeps sybils out.
fn build_score_params(topic: &IdentTopic) -> PeerScoreParams {
    let for_topic = TopicScoreParams {
        time_in_mesh_weight: 0.0,
        first_message_deliveries_weight: 0.0,
        mesh_message_deliveries_weight: 0.0,
        mesh_failure_penalty_weight: 0.0,
        invalid_message_deliveries_weight: -10.0,
        invalid_message_deliveries_decay: 0.9,
        ..TopicScoreParams::default()
    };
    PeerScoreParams {
        topics: [(topic.hash(), for_topic)].into(),
        ip_colocation_factor_weight: 0.0,
        slow_peer_weight: 0.0,
        ..PeerScoreParams::default()
    }
}

fn wrap_gossip_error(error: impl std::fmt::Display) -> NetworkError {
    NetworkError::Gossip(error.to_string())
}

#[cfg(test)]
#[path = "gossip_tests.rs"]
mod tests;
