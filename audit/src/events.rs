//! Collects the events that a hub has logged about itself in its slots, such as restores and blocks.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::{DatedEvent, HubEvent, has_event_block, read_events};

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
