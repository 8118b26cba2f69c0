//! Malicious hubs, which run the normal code but tamper with outgoing messages.

use std::sync::Arc;

use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::merkle::Frontier;

use super::archive::ReleasedHead;
use super::event::{Gossip, SimMessage};
use super::founding::HubNo;
use super::heartbeat::random_private_entry;
use super::network_card::NetworkCard;
use super::random::SeededRandom;
use super::signature::sign_checkpoint;
use super::writer_effects::SignedFlush;

/// A kind of malicious behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MaliciousBehaviour {
    /// Tells half of the neighbours another history of its log.
    Fork,
    /// Shows nothing new of its log any more.
    Freeze,
    /// Repeats old messages and old heads.
    Replay,
    /// Changes what it passes on.
    Mutate,
    /// Neither responds nor forwards.
    Withhold,
}

/// How often a liar lies where it could, in 1,000.
const LIES_PER_MILLE: u64 = 300;
/// Messages that a liar keeps to repeat them.
const KEPT_MAX: usize = 32;

pub(super) struct MaliciousHub {
    behaviour: MaliciousBehaviour,
    /// Size of the hub's log when it became malicious.
    size: u64,
    replayable: Vec<Arc<Gossip>>,
}

impl MaliciousBehaviour {
    pub(super) const ALL: [Self; 5] = [Self::Fork, Self::Freeze, Self::Replay, Self::Mutate, Self::Withhold];

    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Fork => "two histories of its log",
            Self::Freeze => "nothing new of its log",
            Self::Replay => "old messages and heads",
            Self::Mutate => "changed messages",
            Self::Withhold => "nothing at all",
        }
    }
}

impl MaliciousHub {
    pub(super) const fn new(vice: MaliciousBehaviour, size: u64) -> Self {
        Self { behaviour: vice, size, replayable: Vec::new() }
    }

    /// Whether it answers and forwards nothing.
    pub(super) fn is_withholding(&self) -> bool {
        self.behaviour == MaliciousBehaviour::Withhold
    }

    /// Whether it announces nothing of its own.
    pub(super) fn is_frozen(&self) -> bool {
        self.behaviour == MaliciousBehaviour::Freeze
    }

    /// The size that the hub claims for its own log.
    pub(super) fn claimed_size(&self, size: u64) -> u64 {
        if matches!(self.behaviour, MaliciousBehaviour::Freeze | MaliciousBehaviour::Replay) { self.size } else { size }
    }

    /// The mirror size that the hub reports to a log's owner; 0 for none.
    pub(super) fn claimed_mirror_size(&self, size: u64) -> u64 {
        if matches!(self.behaviour, MaliciousBehaviour::Freeze | MaliciousBehaviour::Replay) { 0 } else { size }
    }

    /// Returns the message to send, possibly corrupted.
    pub(super) fn tamper_with_message(
        &mut self,
        card: &mut NetworkCard,
        body: SimMessage,
        random: &mut SeededRandom,
    ) -> SimMessage {
        if let (MaliciousBehaviour::Replay, SimMessage::Gossip(message)) = (self.behaviour, &body)
            && self.replayable.len() < KEPT_MAX
        {
            self.replayable.push(message.clone());
        }

        if self.behaviour != MaliciousBehaviour::Mutate || !random.next_bool_per_mille(LIES_PER_MILLE) {
            return body;
        }
        Self::corrupt_message(card, body, random)
    }

    /// Flips one bit of a gossip message or a package. Other messages stay as they are.
    fn corrupt_message(card: &mut NetworkCard, body: SimMessage, random: &mut SeededRandom) -> SimMessage {
        match body {
            SimMessage::Gossip(message) => {
                let mut bytes = message.bytes.clone();
                flip_random_bit(&mut bytes, random);
                SimMessage::Gossip(card.create_gossip(bytes))
            }
            SimMessage::Package(mut package) => {
                flip_random_bit(&mut package.1, random);
                SimMessage::Package(package)
            }
            other => other,
        }
    }

    /// An old message, to be sent as if it were new.
    pub(super) fn maybe_pick_message_to_replay(&self, random: &mut SeededRandom) -> Option<Vec<u8>> {
        let lies = !self.replayable.is_empty() && random.next_bool_per_mille(LIES_PER_MILLE);
        lies.then(|| random.pick(&self.replayable).bytes.clone())
    }

    /// Another signed history up to the size of this flush.
    pub(super) fn forge_history(
        &self,
        hub: HubNo,
        flush: &SignedFlush,
        random: &mut SeededRandom,
    ) -> Option<SignedFlush> {
        if self.behaviour != MaliciousBehaviour::Fork || !random.next_bool_per_mille(LIES_PER_MILLE) {
            return None;
        }

        let time = flush.head.signed.timestamp;
        let mut entries = flush.entries.to_vec();
        *entries.last_mut()? = Arc::new(random_private_entry(time, random));
        let mut after: Frontier = flush.before.clone();
        entries.iter().for_each(|entry| after.append(entry.leaf.hash()));

        let checkpoint = Checkpoint { origin: hub.origin(), size: after.size(), root: after.root() };
        let signed = sign_checkpoint(&hub.derive_log_keys(), checkpoint, time);
        let head = Arc::new(ReleasedHead { note: signed.to_note(&hub.derive_log_keys()), signed });
        Some(SignedFlush { head, before: flush.before.clone(), entries: entries.into() })
    }
}

fn flip_random_bit(bytes: &mut [u8], random: &mut SeededRandom) {
    if !bytes.is_empty() {
        let at = random.next_below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << random.next_below(8);
    }
}
