//! What a hub's log shows about its operation: the events in its slots, such as restores and blocks, the periods in
//! which it logged nothing, and the jumps of its clock.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::{DatedEvent, HubEvent, has_event_block, read_events};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use minicbor::{Decode, Encode};

use crate::formatting::format_rfc3339;

/// A slot leaf whose audit part is shown.
pub(crate) struct SlotEvents {
    pub(crate) index: u64,
    pub(crate) time: UnixSeconds,
    /// False if the hub's release did not log events yet.
    pub(crate) has_block: bool,
    /// The events that no earlier slot has. `None` stands for one that cannot be read.
    pub(crate) events: Vec<Option<DatedEvent>>,
}

/// The events of one log, by slot.
#[derive(Default)]
pub(crate) struct EventRecords {
    pub(crate) slots: Vec<SlotEvents>,
    seen: BTreeSet<DatedEvent>,
}

impl EventRecords {
    /// Records the events in a slot's audit part. Returns whether one says that the clock went back.
    pub(crate) fn record_slot(&mut self, index: u64, time: UnixSeconds, audit: &[u8]) -> bool {
        // Equal events within one slot are no repeats: an operator can give an order twice in a second.
        let mut events = read_events(audit);
        events.retain(|event| event.as_ref().is_none_or(|event| !self.seen.contains(event)));
        self.seen.extend(events.iter().flatten().cloned());

        let has_gone_back =
            events.iter().flatten().any(|dated| matches!(dated.event, HubEvent::ClockJump { from, to } if to < from));
        self.slots.push(SlotEvents { index, time, has_block: has_event_block(audit), events });
        has_gone_back
    }

    pub(crate) fn discard_unsigned_slots(&mut self, signed_size: u64) {
        self.slots.retain(|slot| slot.index < signed_size);
    }

    /// Lists the leaves that the hub says it lost and fetched again, each range with the restore that explains it.
    pub(crate) fn describe_recovered_leaves(&self) -> Vec<(Range<u64>, String)> {
        let mut recovered = Vec::new();
        let mut restore = None;

        // `seen` is sorted by time, and within a second has a restore before a recovery.
        for dated in &self.seen {
            let at = format_rfc3339(dated.at.0);
            match dated.event {
                HubEvent::Restore { backup } => {
                    restore = Some(format!("it was restored at {at} from a backup of {}", format_rfc3339(backup.0)));
                }
                HubEvent::LogRecovery { from, to } if from < to => {
                    let cause = restore.take().unwrap_or_else(|| format!("its disk was restored or lost before {at}"));
                    let message = format!(
                        "the hub states that {cause}, and got leaves {from} to {} back from other hubs without their private \
                         records: ask it to run `cresset hub recover`; if some stay lost, audit the time since with `--since {}`",
                        to.0 - 1,
                        format_rfc3339(dated.at.0.saturating_add(1))
                    );
                    recovered.push((from.0..to.0, message));
                }
                _ => {}
            }
        }
        recovered
    }
}

/// A log is stale if its newest checkpoint is more than this many seconds older than the bundle.
pub const STALE_SECONDS: u64 = 30 * 60;

/// The clock jumps of a log, and its silences without those that only a wrong clock made.
///
/// The watcher stores it. Up to release 0.4.0, it stored only `latest`.
#[derive(Clone, Default, Encode, Decode)]
pub(crate) struct LogTimeline {
    /// The time that the log has reached.
    #[n(0)]
    latest: Option<u64>,
    /// The start and end of each silence.
    #[cbor(n(1), default)]
    pub(crate) silences: Vec<(u64, u64)>,
    /// Each time to which the log went back, with the time that it had reached.
    #[cbor(n(2), default)]
    pub(crate) clock_jumps: Vec<(u64, u64)>,
    /// The last jump, if it undid no jump ahead. The clock may then be behind, and its correction is no silence.
    #[n(3)]
    open_jump: Option<(u64, u64)>,
}

impl LogTimeline {
    pub(crate) fn record_leaf(&mut self, leaf: &Leaf) {
        let time = leaf.time.0;
        // Queued leaves may be out of order. The periodic HEADS leaves are not, so they also undo a date in the future.
        let is_in_order = leaf.kind == LeafKind::Heads;
        if is_in_order {
            self.record_clock_reading(time);
        }

        let before = self.latest.unwrap_or(time);
        self.latest = Some(if is_in_order { time } else { time.max(before) });
        if time.saturating_sub(before) > STALE_SECONDS {
            self.record_gap(before, time);
        }
    }

    /// Takes the time of a leaf that has not waited in a queue. If that is long before the latest, the clock has gone back.
    pub(crate) fn record_clock_reading(&mut self, time: u64) {
        let Some(reached) = self.latest.filter(|latest| latest.saturating_sub(time) > STALE_SECONDS) else {
            return;
        };
        self.latest = Some(time);
        self.clock_jumps.push((time, reached));

        // Going back into the last silence shows that it was shorter by as much.
        let is_undone = |(from, until): &mut (u64, u64)| from.saturating_sub(STALE_SECONDS) <= time && time < *until;
        match self.silences.pop_if(is_undone) {
            Some((from, until)) => self.record_silence_if_long(from, until.saturating_sub(reached - time)),
            None => self.open_jump = Some((time, reached)),
        }
    }

    fn record_gap(&mut self, from: u64, until: u64) {
        let lag = match self.open_jump.take() {
            Some((back_to, reached)) if from < reached && reached <= until => reached - back_to,
            _ => 0,
        };
        self.record_silence_if_long(from.saturating_add(lag), until);
    }

    fn record_silence_if_long(&mut self, from: u64, until: u64) {
        if until.saturating_sub(from) > STALE_SECONDS {
            self.silences.push((from, until));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_an_earlier_watcher_opens() {
        let with_time: LogTimeline = minicbor::decode(&[0x81, 0x07]).unwrap();
        assert_eq!(with_time.latest, Some(7));

        let empty: LogTimeline = minicbor::decode(&[0x80]).unwrap();
        assert_eq!(empty.latest, None);
    }
}
