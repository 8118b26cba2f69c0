//! Publishes the batches that are due, or submits them for an operator's review.
//!
//! Each batch adds leaves to a log that every hub stores, so an account is limited to one batch per minute on average.
//! Full batches are not delayed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::{Account, Organisation};
use cresset_hub::access::{AccessAction, AccountId};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::jobs::Next;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::OwnershipClaim;
use cresset_hub::subject::{SubjectItemVisitor, SubjectValueMatcher};
use cresset_interop::intelmq::{Batch, INTELMQ_MEDIA_TYPE};
use cresset_policy::Addressing;
use cresset_protocol::ids::{Country, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use cresset_tasks::block_in_place;
use tokio_util::sync::CancellationToken;

use crate::page::OUTPUT;
use crate::spool::{BatchGroupKey, SealedEventBatch, Spool, WaitingGroup};

const RETRY_S: u64 = 10;
/// The pause while events wait and no batch is due. Events that come within it after the first share a batch.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct SpoolPublisher {
    context: GatewayContext,
    spool: Arc<Spool>,
    state: tokio::sync::Mutex<SpoolPublisherState>,
}

#[derive(Default)]
struct SpoolPublisherState {
    schedule: BatchScheduler,
    /// When and why each account's last batch failed. The account's later events are queued until that batch succeeds.
    failed: BTreeMap<AccountId, (u64, ServiceError)>,
}

impl SpoolPublisher {
    pub(crate) fn new(context: GatewayContext, spool: Arc<Spool>) -> Self {
        Self { context, spool, state: tokio::sync::Mutex::default() }
    }

    /// Publishes batches as they become due. `stop` takes effect only between two batches.
    pub(crate) async fn publish_until_stopped(&self, stop: CancellationToken) {
        let mut job = self.context.hub.create_job("IntelMQ events").woken_by(&self.spool.added).gathering(IDLE_PAUSE);
        while !stop.is_cancelled() {
            let (next, failure) = match self.publish_next_batch().await {
                Ok(was_due) => {
                    let failure = self.state.lock().await.failed.values().next().map(|(_, error)| error.clone());
                    let is_idle = failure.is_none() && block_in_place(|| self.spool.is_empty()).unwrap_or(false);
                    let pause = if is_idle { Next::Notice } else { Next::After(IDLE_PAUSE) };
                    (if was_due { Next::Now } else { pause }, failure)
                }
                Err(error) => (Next::After(Duration::from_secs(RETRY_S)), Some(error.into())),
            };
            job.record(failure.map_or(Ok(()), Err));
            stop.run_until_cancelled(job.wait(next)).await;
        }
    }

    /// Processes one batch. Returns `false` if none is due, and fails only if the spool cannot be used.
    pub(crate) async fn publish_next_batch(&self) -> Result<bool, StoreError> {
        let mut state = self.state.lock().await;
        let Some((number, seal)) = block_in_place(|| self.resume_or_seal_batch(&mut state))? else { return Ok(false) };

        let removed = self
            .publish_or_submit_batch(&seal)
            .await
            .and_then(|()| Ok(block_in_place(|| self.spool.destroy_batch(number, &seal))?));
        if let Err(error) = removed {
            let account = seal.group.account;
            tracing::warn!(%account, %error, "IntelMQ events cannot be published yet and stay in the spool");
            state.failed.insert(account, (self.context.hub.now().0, error));
        }
        Ok(true)
    }

    /// Runs [`Spool::search_or_erase_events`] while no batch is being published. Blocks.
    pub(crate) fn search_or_erase_events(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let _paused = futures::executor::block_on(self.state.lock());
        self.spool.search_or_erase_events(needle, visit)
    }

    fn resume_or_seal_batch(
        &self,
        state: &mut SpoolPublisherState,
    ) -> Result<Option<(QueueNumber, SealedEventBatch)>, StoreError> {
        let now = self.context.hub.now();
        let SpoolPublisherState { schedule, failed } = state;
        failed.retain(|_, (at, _)| now.0.abs_diff(*at) < RETRY_S);
        let may_try = |group: &BatchGroupKey| !failed.contains_key(&group.account);
        match self.spool.list_sealed_batches()?.into_iter().find(|(_, seal)| may_try(&seal.group)) {
            Some(unfinished) => Ok(Some(unfinished)),
            None => self.spool.seal_next_batch(now, |all| {
                schedule.choose_group_and_spend_token(all.into_iter().filter(|one| may_try(one.group)), now)
            }),
        }
    }

    /// Shares a batch of queued IntelMQ events as one document, or submits it for an operator's review if its
    /// account may not publish. The batch is sealed: it takes no more events, and `seal` has its fixed UUID and
    /// time. That makes this call safe to repeat after a crash.
    pub(crate) async fn publish_or_submit_batch(&self, seal: &SealedEventBatch) -> Result<(), ServiceError> {
        // The hub may have stopped after publishing the batch, but before removing it from the queue on disk (the
        // spool).
        if block_in_place(|| self.is_published_or_held(seal))? {
            return Ok(());
        }

        let events = block_in_place(|| self.spool.load_events(seal))?;
        if events.is_empty() {
            return Ok(());
        }

        // Combine the events into one document, and free their memory before the slow steps.
        let BatchGroupKey { feed, notify, .. } = seal.group.clone();
        // TLP:AMBER lets the receiving hub pass the notification on to the victim.
        let default_tlp = notify.map(|_| Tlp::Amber);
        let batch = Batch { uuid: seal.uuid, timestamp: Some(seal.time.0), feed, default_tlp, notify };
        let document = Arc::new(batch.write(&events).into_bytes());
        drop(events);

        // The account's permissions may have changed since it posted the events.
        let account = self.resolve_account(&seal.group);
        if account.publishes && account.is_enabled() {
            match self.publish(&account, &batch, document.clone()).await {
                // A retry would fail too, and the events are already acknowledged, so submit them for review.
                Err(error) if error.kind == ErrorKind::Invalid && self.context.publisher.check_ready().is_ok() => {
                    tracing::warn!(%error, "IntelMQ events were refused and wait in `cresset review contribution list`");
                }
                outcome => return outcome,
            }
        }

        // It could not be published directly, so leave it to an operator.
        let new =
            account.describe_contribution(INTELMQ_MEDIA_TYPE, (seal.uuid, ObjectVersion(seal.time.0)), batch.title());
        block_in_place(|| self.context.publisher.submit_contribution(new, &document)).map(drop)
    }

    async fn publish(&self, account: &Account, batch: &Batch, native: Arc<Vec<u8>>) -> Result<(), ServiceError> {
        let GatewayContext { publisher, access, .. } = &self.context;
        publisher.check_ready().map_err(ServiceError::retryable_error)?;

        let addressing =
            batch.notify.map_or_else(|| Ok(Addressing::default()), |country| self.build_country_addressing(country))?;
        let media_type = Some(INTELMQ_MEDIA_TYPE.to_owned());
        let source = Some(account.source());
        let parameters = PublishParameters {
            addressing,
            media_type,
            source,
            account: Some(account.user_number()),
            ..PublishParameters::default()
        };

        let organisation = account.organisation.uuid;
        let claim = OwnershipClaim { organisation, object: batch.uuid, media_type: INTELMQ_MEDIA_TYPE, version: None };
        block_in_place(|| publisher.claim_object(&claim))?;
        publisher.publish_from_gateway(native.into(), parameters).await?;

        let reader = access.reader(account.principal(), OUTPUT, std::sync::Weak::new());
        Ok(block_in_place(|| reader.write_access_log_entry(AccessAction::Published, &batch.uuid))?)
    }

    fn build_country_addressing(&self, country: Country) -> Result<Addressing, ServiceError> {
        let membership = self.context.hub.membership();
        let me = self.context.hub.id();
        let hubs = membership.roster.hubs().iter().filter(|hub| hub.country == country).map(|hub| hub.id);
        let to = hubs.filter(|hub| *hub != me && membership.may_receive(hub)).collect();
        let addressing = Addressing { to, only: true, ..Addressing::default() };
        match addressing.to.is_empty() {
            true => Err(ServiceError::usage_error(format!("{country} has no active hub any more"))),
            false => Ok(addressing),
        }
    }

    /// Whether the batch was already published, which happens if the hub stopped before removing it.
    fn is_published_or_held(&self, seal: &SealedEventBatch) -> Result<bool, ServiceError> {
        let publisher = &self.context.publisher;
        let is_held = publisher.review().find_unsent(&seal.uuid)?.is_some();
        Ok(seal.is_delivered || is_held || !publisher.list_known_versions(&seal.uuid)?.is_empty())
    }

    /// Returns the account with its current permissions, or a placeholder without any if it was removed.
    fn resolve_account(&self, group: &BatchGroupKey) -> Account {
        let organisation = Organisation::new(group.organisation, "");
        let removed = || Account { id: group.account, ..Account::for_connector("", organisation) };
        self.context.accounts.snapshot().get(&group.account).map_or_else(removed, |known| Account::clone(known))
    }
}

/// How long a new batch collects further events after its first one.
const LINGER_S: u64 = 3;
/// Token bucket: an account gains one batch per `INTERVAL_S`, and can accumulate up to `BURST`.
const INTERVAL_S: u64 = 60;
const BURST: u64 = 60;
/// Maximum wait for any event, regardless of the rate limit.
const WAIT_MAX_S: u64 = 15 * 60;

/// The rate limiter's state: for each account, the time at which its token bucket is full again.
#[derive(Default)]
struct BatchScheduler(BTreeMap<AccountId, u64>);

impl BatchScheduler {
    /// Picks the group of events that has waited longest among those due for publishing.
    fn choose_group_and_spend_token<'a>(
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
