//! Tracks the events whose sightings changed recently, so that a poll need not read all sightings.

use std::collections::VecDeque;

use cresset_protocol::ids::ObjectUuid;

/// Changes that are remembered: 1 MiB.
const CHANGES_MAX: usize = 1 << 16;

/// The events of the latest changes. In memory only: positions mean nothing after a restart.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    events: VecDeque<ObjectUuid>,
    /// The position after the latest change.
    end: u64,
}

impl RecentChanges {
    pub(super) fn position(&self) -> u64 {
        self.end
    }

    pub(crate) fn record_event_change(&mut self, event: ObjectUuid) {
        if self.events.len() == CHANGES_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
        self.end += 1;
    }

    /// Records a change that may affect any event.
    pub(crate) fn mark_all_events_changed(&mut self) {
        self.events.clear();
        self.end += 1;
    }

    /// `None` if some of the changes after the position are not known.
    pub(super) fn events_changed_since(&self, position: u64) -> Option<Vec<ObjectUuid>> {
        let count = usize::try_from(self.end.checked_sub(position)?).ok()?;
        Some(self.events.range(self.events.len().checked_sub(count)?..).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_complete_or_unknown() {
        let mut changes = RecentChanges::default();
        let [one, other] = [1, 2].map(|byte| ObjectUuid([byte; 16]));
        changes.record_event_change(one);
        changes.record_event_change(other);
        assert_eq!(
            [0, 2].map(|position| changes.events_changed_since(position)),
            [Some(vec![one, other]), Some(Vec::new())]
        );
        (1..CHANGES_MAX).for_each(|_| changes.record_event_change(one));
        assert_eq!(
            [0, 1].map(|position| changes.events_changed_since(position).map(|all| all.len())),
            [None, Some(CHANGES_MAX)]
        );
        let before = changes.position();
        changes.mark_all_events_changed();
        assert_eq!(
            (changes.events_changed_since(before), changes.events_changed_since(changes.position())),
            (None, Some(Vec::new()))
        );
    }
}
