//! A hub's end of the network: open sessions, messages on their way out, gossip that was seen.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::sync::engine::MessageId;
use sha2::{Digest, Sha256};

use super::environment::SimEnvironment;
use super::event::{Event, Gossip, Millis, ScheduledEvent, SimMessage};
use super::founding::HubNo;
use super::random::SeededRandom;

/// Additional delay of a request or answer whose packets were lost: the connection sends them again.
const RESENT_MS: Millis = 400;

pub(super) struct NetworkCard {
    no: HubNo,
    sessions: BTreeMap<HubNo, Session>,
    /// Messages that leave the hub, with their recipient.
    pub(super) outbox: Vec<(HubNo, ScheduledEvent)>,
    /// Gossip that was lost on the way.
    pub(super) lost: u64,
    count: u32,
    gossip_count: u32,
    seen: Vec<DedupWindow>,
    random: SeededRandom,
}

struct Session {
    number: u32,
    /// Requests and answers arrive in order.
    last_arrival: Millis,
    /// The last gossip message that came from there.
    last_gossip: Option<(HubNo, u32)>,
}

/// Deduplication window for one sender: the newest message number, and a bit for each of the 64 before it.
#[derive(Clone, Copy, Default)]
struct DedupWindow {
    newest: u32,
    before: u64,
}

impl NetworkCard {
    pub(super) fn new(no: HubNo, hubs: usize, random: SeededRandom) -> Self {
        let seen = vec![DedupWindow::default(); hubs];
        Self { no, sessions: BTreeMap::new(), outbox: Vec::new(), lost: 0, count: 0, gossip_count: 0, seen, random }
    }

    pub(super) fn open_session(&mut self, peer: HubNo, number: u32) {
        self.sessions.insert(peer, Session { number, last_arrival: 0, last_gossip: None });
    }

    pub(super) fn close_session(&mut self, peer: HubNo) {
        self.sessions.remove(&peer);
    }

    pub(super) fn clear_sessions_and_seen_gossip(&mut self) {
        self.sessions.clear();
        self.seen.fill(DedupWindow::default());
    }

    /// Whether a message of that session may still arrive.
    pub(super) fn is_session_open(&self, peer: HubNo, number: u32) -> bool {
        self.sessions.get(&peer).is_some_and(|session| session.number == number)
    }

    /// Hubs with a session.
    pub(super) fn peers(&self) -> Vec<HubNo> {
        self.sessions.keys().copied().collect()
    }

    pub(super) fn create_gossip(&mut self, bytes: Vec<u8>) -> Arc<Gossip> {
        self.gossip_count += 1;
        let id = MessageId(Sha256::digest(&bytes).into());
        Arc::new(Gossip::new(self.no, self.gossip_count, id, bytes))
    }

    pub(super) fn mark_seen(&mut self, from: HubNo, message: &Gossip) -> bool {
        let which = (message.maker, message.number);
        if let Some(session) = self.sessions.get_mut(&from) {
            session.last_gossip = Some(which);
        }
        message.maker != self.no && self.seen[message.maker.index()].mark_seen(message.number)
    }

    /// Whether a neighbour just sent this very message.
    pub(super) fn is_last_gossip_from(&self, peer: HubNo, message: &Gossip) -> bool {
        let which = (message.maker, message.number);
        self.sessions.get(&peer).is_some_and(|session| session.last_gossip == Some(which))
    }

    /// Sends something over an open session.
    pub(super) fn send(&mut self, environment: &SimEnvironment, now: Millis, to: HubNo, body: SimMessage) {
        let rates = &environment.failure_rates;
        let is_lost = self.random.next_bool_per_mille(rates.loss_per_mille);
        let at = now + environment.links.latency_ms(self.no, to) + rates.sample_jitter_ms(&mut self.random);

        let Some(session) = self.sessions.get_mut(&to) else { return };
        let number = session.number;
        match body {
            SimMessage::Gossip(_) if is_lost => self.lost += 1,
            SimMessage::Gossip(_) => self.enqueue_possibly_duplicated_message(environment, to, at, number, body),
            _ => {
                let at = session.reserve_ordered_arrival(at, is_lost);
                self.enqueue_message(to, at, number, body);
            }
        }
    }

    /// Queues a message and, by chance, a duplicate that arrives a little later.
    fn enqueue_possibly_duplicated_message(
        &mut self,
        environment: &SimEnvironment,
        to: HubNo,
        at: Millis,
        session: u32,
        body: SimMessage,
    ) {
        if self.random.next_bool_per_mille(environment.failure_rates.duplicates_per_mille) {
            let again = at + self.random.next_below(RESENT_MS);
            self.enqueue_message(to, again, session, body.clone());
        }
        self.enqueue_message(to, at, session, body);
    }

    /// Returns the next sequence number, which breaks ties between this hub's events.
    pub(super) fn next_sequence_number(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    fn enqueue_message(&mut self, to: HubNo, at: Millis, session: u32, body: SimMessage) {
        let count = self.next_sequence_number();
        self.outbox.push((to, ScheduledEvent { at, from: self.no, count, event: Event::Message { session, body } }));
    }
}

impl Session {
    /// Fixes when a request or answer arrives: later if it must be resent, and never before an earlier one.
    fn reserve_ordered_arrival(&mut self, earliest: Millis, is_resent: bool) -> Millis {
        let delay = if is_resent { RESENT_MS } else { 0 };
        self.last_arrival = self.last_arrival.max(earliest + delay);
        self.last_arrival
    }
}

impl DedupWindow {
    fn mark_seen(&mut self, number: u32) -> bool {
        if number > self.newest {
            let ahead = number - self.newest;
            self.before = self.before.checked_shl(ahead).unwrap_or(0) | 1u64.checked_shl(ahead - 1).unwrap_or(0);
            self.newest = number;
            return true;
        }

        let behind = self.newest - number;
        let Some(bit) = behind.checked_sub(1).and_then(|behind| 1u64.checked_shl(behind)) else { return false };
        let new = self.before & bit == 0;
        self.before |= bit;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_is_new_once() {
        let mut seen = DedupWindow::default();
        let order = [1, 3, 3, 2, 2, 1, 80, 17, 17, 15, 80, 79, 300, 299, 80];
        let new: Vec<bool> = order.into_iter().map(|number| seen.mark_seen(number)).collect();
        let expected =
            [true, true, false, true, false, false, true, true, false, false, false, true, true, true, false];
        assert_eq!(new, expected);
    }
}
