//! Decides when waiting events become a batch. Each batch adds leaves to a log that every hub stores, so an account is limited to
//! one batch per minute on average. Full batches are not delayed.

use std::collections::BTreeMap;

use cresset_hub::access::AccountId;
use cresset_protocol::ids::UnixSeconds;

use crate::spool::{BatchGroupKey, WaitingGroup};

/// How long a new batch collects further events after its first one.
const LINGER_S: u64 = 3;
/// Token bucket: an account gains one batch per `INTERVAL_S`, and can accumulate up to `BURST`.
const INTERVAL_S: u64 = 60;
const BURST: u64 = 60;
/// Maximum wait for any event, regardless of the rate limit.
const WAIT_MAX_S: u64 = 15 * 60;

/// The rate limiter's state: for each account, the time at which its token bucket is full again.
#[derive(Default)]
pub(crate) struct BatchScheduler(BTreeMap<AccountId, u64>);

impl BatchScheduler {
    /// Picks the group of events that has waited longest among those due for publishing.
    pub(crate) fn choose_group_and_spend_token<'a>(
        &mut self,
        waiting: impl Iterator<Item = WaitingGroup<'a>>,
        UnixSeconds(now): UnixSeconds,
    ) -> Option<BatchGroupKey> {
        // Also drop times too far ahead, so that setting the clock back does not stall batches.
        self.0.retain(|_, full_at| (now..=now + BURST * INTERVAL_S).contains(full_at));

        let chosen = waiting.filter(|candidate| self.is_due(candidate, now)).min_by_key(|candidate| candidate.since)?;
        self.spend_token(chosen.group.account, now);
        Some(chosen.group.clone())
    }

    /// Returns whether a group may become a batch. A full or overdue group is exempt from the rate limit.
    fn is_due(&self, candidate: &WaitingGroup<'_>, now: u64) -> bool {
        let age = now.abs_diff(candidate.since.0);
        if candidate.is_full || age >= WAIT_MAX_S {
            return true;
        }
        age >= LINGER_S && self.has_token(candidate.group.account, now)
    }

    fn has_token(&self, account: AccountId, now: u64) -> bool {
        self.0.get(&account).is_none_or(|full_at| full_at + INTERVAL_S <= now + BURST * INTERVAL_S)
    }

    /// Takes one token from the account's bucket, which never goes into debt.
    fn spend_token(&mut self, account: AccountId, now: u64) {
        let full_at = self.0.entry(account).or_insert(now);
        *full_at = (*full_at + INTERVAL_S).min(now + BURST * INTERVAL_S);
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::ObjectUuid;

    use super::*;

    /// Simulates a day with events in every feed each second. Returns the batch count and the longest wait.
    fn day(feeds: usize) -> (usize, u64) {
        let account = AccountId::from_connector_name("a");
        let organisation = ObjectUuid([1; 16]);
        let group = |feed: usize| BatchGroupKey { account, organisation, feed: Some(feed.to_string()), notify: None };
        let mut since: BTreeMap<BatchGroupKey, u64> = (0..feeds).map(|feed| (group(feed), 0)).collect();
        let mut schedule = BatchScheduler::default();
        let mut batches = 0;
        let mut longest = 0;
        for now in 0..86_400 {
            let waiting =
                since.iter().map(|(group, since)| WaitingGroup { group, since: UnixSeconds(*since), is_full: false });
            if let Some(chosen) = schedule.choose_group_and_spend_token(waiting, UnixSeconds(now)) {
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
