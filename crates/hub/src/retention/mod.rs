//! Destroys own and received versions when their destroy-by time has come.
//!
//! Policy stops serving an expired unit by itself. This task follows the change feed to keep a schedule in the store, so its work grows
//! with what is due, not with what is stored.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::log::public::EraseCause;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::ownership::load_own_versions;
use crate::catalog::{Change, ChangeKind, Follower};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next};
use crate::publish::Publisher;
use crate::publish::erasure::UnitEdit;
use crate::publish::revise::revision;
use crate::review::{self, ReviewQueueCase};
use crate::serving::Cause;
use crate::tables::Table;
use crate::withdrawal::{Class, DestructionOutcome, LocalWithdrawalRequest, Withdrawals};

const BATCH: usize = 256;
/// Pause before an object is tried again, because of a legal hold or an error.
const RETRY_S: u64 = 60;
/// New versions are scheduled together after this pause.
const GATHER_PAUSE: Duration = Duration::from_secs(1);
/// How soon a jump of the clock is noticed.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Enforces destroy-by times.
pub struct RetentionService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    follower: Follower,
    /// When the objects under review were last checked. They are not in the change feed.
    reviewed: parking_lot::Mutex<Option<UnixSeconds>>,
}

impl RetentionService {
    pub(crate) fn new(publisher: Arc<Publisher>, withdrawals: Arc<Withdrawals>) -> Self {
        let follower = Follower::new(publisher.catalog.clone(), "retention");
        Self { publisher, withdrawals, follower, reviewed: parking_lot::Mutex::default() }
    }

    pub(crate) async fn run_expiry_loop(self: Arc<Self>, job: Job<'_>) {
        let job = job.watching(self.publisher.catalog.subscribe()).gathering(GATHER_PAUSE);
        job.run(Next::After(Duration::from_secs(RETRY_S)), || {
            if self.schedule_and_destroy_due()? {
                return Ok(Next::Now);
            }
            let first = self.load_due_rows(UnixSeconds(u64::MAX), 1)?.pop();
            let deadline = first.and_then(|name| Some(parse_schedule_key(&name)?.0));
            Ok(Next::notice_or_deadline(deadline, self.publisher.log().confirmed_now(), PAUSE_MAX))
        })
        .await;
    }

    /// Schedules new versions and destroys what is due; returns whether there is more to do.
    fn schedule_and_destroy_due(&self) -> Result<bool, ServiceError> {
        let now = self.publisher.log().confirmed_now();
        let has_more = self.follower.process_next_page(|changes| self.schedule_expiry_of_changed_versions(changes))?;
        self.schedule_expiry_of_review_cases(now)?;

        // Usually nothing is due, which the first row of the schedule shows.
        if self.load_due_rows(now, 1)?.is_empty() {
            return Ok(has_more);
        }
        self.destroy_due_batch(now)?;
        Ok(true)
    }

    /// Destroys one batch of what is due, and schedules another attempt for whatever remains of it.
    fn destroy_due_batch(&self, now: UnixSeconds) -> Result<(), StoreError> {
        let due = self.load_due_rows(now, BATCH)?;
        let objects: BTreeSet<ObjectUuid> = due.iter().filter_map(|name| Some(parse_schedule_key(name)?.1)).collect();
        let to_retry = self.destroy_expired(&objects, now).unwrap_or_else(|error| {
            tracing::error!(%error, objects = objects.len(), "expired objects are not destroyed yet");
            objects
        });

        for uuid in to_retry {
            // Add jitter, so that an object that always fails does not keep blocking the same batch.
            let jitter = uuid.0.last().map_or(0, |byte| u64::from(*byte) % 16);
            self.schedule_expiry(&uuid, UnixSeconds(now.0 + RETRY_S - jitter))?;
        }

        Table::ExpirySchedule.open(&self.publisher.store).commit_removals(due)
    }

    /// The names of the due or malformed rows among the first `limit` of the schedule.
    fn load_due_rows(&self, now: UnixSeconds, limit: usize) -> Result<Vec<String>, StoreError> {
        let names = Table::ExpirySchedule
            .open(&self.publisher.store)
            .read_range("", "", limit)?
            .into_iter()
            .map(|(name, _)| name);
        Ok(names.filter(|name| parse_schedule_key(name).is_none_or(|(time, _)| time <= now)).collect())
    }

    fn schedule_expiry(&self, uuid: &ObjectUuid, time: UnixSeconds) -> Result<(), StoreError> {
        Table::ExpirySchedule.open(&self.publisher.store).set(format!("{:020}/{}", time.0, uuid.hyphenated()), &[])
    }

    fn schedule_record_expiry(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        if record.data_key.is_some()
            && let Some(time) = record.retain_until
        {
            self.schedule_expiry(&record.object.uuid, time)?;
        }
        Ok(())
    }

    fn schedule_expiry_of_changed_versions(&self, changes: &[Change]) -> Result<(), StoreError> {
        // A version may enter the feed as withdrawn, and still have its content.
        let mut kept = changes.iter().filter(|change| change.kind != ChangeKind::Erased);
        kept.try_for_each(|change| self.schedule_record_expiry(&change.record))
    }

    fn schedule_expiry_of_review_cases(&self, now: UnixSeconds) -> Result<(), StoreError> {
        let mut reviewed = self.reviewed.lock();
        if reviewed.is_some_and(|last| now.0.abs_diff(last.0) < RETRY_S) {
            return Ok(());
        }

        for (_, case) in review::load_cases(self.publisher.review())? {
            if let ReviewQueueCase::Received(case) = case {
                let records = self.publisher.store.catalog.object_records(&case.object.uuid)?;
                records.iter().try_for_each(|record| self.schedule_record_expiry(record))?;
            }
        }
        *reviewed = Some(now);
        Ok(())
    }

    /// Destroys those versions of `objects` that have reached the end of their retention period. Returns the
    /// objects to try again later, because of an error or a legal hold, which forbids destroying a copy.
    fn destroy_expired(
        &self,
        objects: &BTreeSet<ObjectUuid>,
        now: UnixSeconds,
    ) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
        // Collect the expired versions. `None` means that an object could not be dealt with now.
        let mut expired = Vec::new();
        let mut to_retry = BTreeSet::new();
        for uuid in objects {
            match self.expire_and_list_destroyable_versions(uuid, now)? {
                Some(records) => expired.extend(records),
                None => {
                    to_retry.insert(*uuid);
                }
            }
        }

        // Hide first, because this hub's own copy is destroyed only after the destruction is logged.
        self.publisher.serving.exclude(&expired, Cause::Expired)?;
        let outcomes = self.withdrawals.destroy_unless_held(&expired, EraseCause::Retention)?;

        // What is under a legal hold stays, and is tried again later.
        for (record, outcome) in expired.iter().zip(outcomes) {
            if matches!(outcome, DestructionOutcome::Held(_)) {
                to_retry.insert(record.object.uuid);
            }
        }
        Ok(to_retry)
    }

    /// Handles the expiry of an object, and returns its versions to destroy. `None` if that must be tried again.
    fn expire_and_list_destroyable_versions(
        &self,
        uuid: &ObjectUuid,
        now: UnixSeconds,
    ) -> Result<Option<Vec<ObjectRecord>>, StoreError> {
        let mut records = self.publisher.store.catalog.object_records(uuid)?;
        let includes_earlier = match self.expire_own_version(uuid, now) {
            Ok(includes_earlier) => includes_earlier,
            Err(error) => {
                tracing::warn!(object = uuid.hyphenated(), %error, "an expired object is not destroyed yet");
                return Ok(None);
            }
        };

        // A record without a data key is destroyed already.
        records.retain(|record| {
            let is_covered = includes_earlier && record.origin == self.publisher.me();
            record.data_key.is_some() && (is_covered || is_expired(record, now))
        });
        Ok(Some(records))
    }

    /// Handles the expiry of the current version of this hub's own object. Returns whether earlier versions must be destroyed too.
    ///
    /// If only some units have expired, the rest is republished. Earlier versions with a later or no expiry are withdrawn
    /// explicitly: holders destroy a version only by its own marking, or else one expired version could bypass the limit on
    /// withdrawals.
    fn expire_own_version(&self, uuid: &ObjectUuid, now: UnixSeconds) -> Result<bool, ServiceError> {
        let publisher = &*self.publisher;
        let current = publisher.catalog.current_version(uuid)?.live();
        let Some(current) = current.filter(|record| record.origin == publisher.me() && is_expired(record, now)) else {
            return Ok(false);
        };

        // An imported object is destroyed whole, like a received one. Its origin republishes the rest.
        if publisher.catalog.is_imported(uuid)? {
            return Ok(false);
        }

        let Some(summary) = publisher.catalog.load_summary(&current)? else { return Ok(false) };
        let container_deadline = summary.classes.get(summary.container).and_then(|class| class.destroy_by);
        let is_wholly_expired = container_deadline.is_some_and(|time| time <= now);
        if !is_wholly_expired && !self.republish_unexpired_units(uuid, now)? {
            return Ok(false);
        }
        self.withdraw_if_earlier_versions_unexpired(&current, now)
    }

    /// Withdraws an expired version with all earlier ones, if any of those has not expired. Returns whether it did.
    fn withdraw_if_earlier_versions_unexpired(
        &self,
        current: &ObjectRecord,
        now: UnixSeconds,
    ) -> Result<bool, ServiceError> {
        let uuid = &current.object.uuid;
        let outlives_current = |record: &ObjectRecord| {
            record.object.version < current.object.version && record.data_key.is_some() && !is_expired(record, now)
        };
        if !load_own_versions(&self.publisher.catalog, uuid)?.iter().any(outlives_current) {
            return Ok(false);
        }

        let reason = "its destroy-by time has passed";
        let request = LocalWithdrawalRequest::new(*uuid, Class::SourceProtection, reason, "retention");
        self.withdrawals.withdraw_up_to(&request, current.object.version)?;
        Ok(true)
    }

    /// Publishes a new version without the expired units. Returns false if that is refused for good.
    fn republish_unexpired_units(&self, uuid: &ObjectUuid, now: UnixSeconds) -> Result<bool, ServiceError> {
        let revision = revision::prepare_revision(&self.publisher, uuid, |_, unit| match unit.marking.destroy_by {
            Some(time) if time <= now => UnitEdit::Remove,
            _ => UnitEdit::Keep,
        });

        match revision.and_then(|revision| revision.publish(&self.publisher, None)) {
            Ok(_) => Ok(true),
            Err(error) if error.kind == ErrorKind::Invalid => {
                let object = uuid.hyphenated();
                tracing::warn!(object, %error, "a part of an object has expired, and the rest cannot be published again");
                Ok(false)
            }
            // Keep the object and retry: it is the only copy of the rest, and policy hides the expired units meanwhile.
            Err(error) => Err(error),
        }
    }
}

fn is_expired(record: &ObjectRecord, now: UnixSeconds) -> bool {
    record.retain_until.is_some_and(|time| time <= now)
}

fn parse_schedule_key(name: &str) -> Option<(UnixSeconds, ObjectUuid)> {
    let (time, uuid) = name.split_once('/')?;
    Some((UnixSeconds(time.parse().ok()?), ObjectUuid::parse_hyphenated(uuid).ok()?))
}
