//! When waiting events become a batch. Each batch costs leaves in a log that every hub keeps, so an account gets one a minute in the
//! long run, besides full ones.

use std::collections::BTreeMap;

use cresset_hub::access::AccountId;
use cresset_protocol::ids::UnixSeconds;

use crate::spool::{Group, Waiting};

/// How long the first event waits for others.
const LINGER_S: u64 = 3;
/// An account earns one batch in this time, and can save up so many.
const INTERVAL_S: u64 = 60;
const BURST: u64 = 60;
/// No event waits longer, however many feeds its account has.
const WAIT_MAX_S: u64 = 15 * 60;

/// For each account, the time up to which it has spent what it earns.
#[derive(Default)]
pub(crate) struct Schedule(BTreeMap<AccountId, u64>);

impl Schedule {
    /// The group that has waited longest among those that are due.
    pub(crate) fn choose<'a>(
        &mut self,
        waiting: impl Iterator<Item = Waiting<'a>>,
        UnixSeconds(now): UnixSeconds,
    ) -> Option<Group> {
        // After the clock was set back, nothing may wait for it to catch up.
        self.0.retain(|_, spent| (now..=now + BURST * INTERVAL_S).contains(spent));
        let has_budget =
            |account| self.0.get(account).is_none_or(|spent| spent + INTERVAL_S <= now + BURST * INTERVAL_S);
        let is_due = |one: &Waiting<'a>| {
            let age = now.abs_diff(one.since.0);
            one.is_full || age >= WAIT_MAX_S || (age >= LINGER_S && has_budget(&one.group.account))
        };
        let chosen = waiting.filter(is_due).min_by_key(|one| one.since)?;
        let spent = self.0.entry(chosen.group.account).or_insert(now);
        *spent = (*spent + INTERVAL_S).min(now + BURST * INTERVAL_S);
        Some(chosen.group.clone())
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::ObjectUuid;

    use super::*;

    /// Batches and the longest wait, when each feed has events every second of a day.
    fn day(feeds: usize) -> (usize, u64) {
        let account = AccountId::of_connector("a");
        let organisation = ObjectUuid([1; 16]);
        let group = |feed: usize| Group { account, organisation, feed: Some(feed.to_string()), notify: None };
        let mut since: BTreeMap<Group, u64> = (0..feeds).map(|feed| (group(feed), 0)).collect();
        let mut schedule = Schedule::default();
        let mut batches = 0;
        let mut longest = 0;
        for now in 0..86_400 {
            let waiting =
                since.iter().map(|(group, since)| Waiting { group, since: UnixSeconds(*since), is_full: false });
            if let Some(chosen) = schedule.choose(waiting, UnixSeconds(now)) {
                longest = longest.max(now - since.insert(chosen, now).unwrap());
                batches += 1;
            }
        }
        (batches, longest)
    }

    #[test]
    fn a_steady_stream_costs_about_one_batch_a_minute() {
        assert_eq!(day(1), (1_499, INTERVAL_S));
        assert_eq!(day(10), (1_499, 10 * INTERVAL_S));
        let (batches, longest) = day(20);
        assert!(batches < 2_000 && longest == WAIT_MAX_S, "{batches} {longest}");
    }
}
