//! Applies the objects and withdrawals in a partner's transfer files to this consortium (`protocol-spec/18-transfers.md`).
//!
//! This module tracks neither file numbers nor withdrawals of objects that it never imported. Each call counts as the sender's
//! latest state: a view replaces another view of its version, and overrides a withdrawal unless that was for personal data, for a
//! legal order, or requested at this hub. So the caller must skip what a later file has superseded, and apply a file's withdrawals
//! first. Calls are idempotent.

mod batch;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_federation::TransferredObject;
use cresset_interop::ParsedObject;
use cresset_policy::Recipient;
use cresset_protocol::ids::{ConsortiumId, ObjectUuid, ObjectVersion, RosterDigest};
use cresset_protocol::membership::RosterChain;
use parking_lot::Mutex;

use crate::catalog::partner_rosters;
use crate::error::ServiceError;
use crate::log::is_append_accepted;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::{self, ExecutionOutcome, PublishError, Publisher};
use crate::withdrawal::{Class, Withdrawals};

pub use crate::publish::plan::imported::{ImportOutcome, ImportSource};

/// Objects per batch. Each keeps several copies of a proof of about 6 kB in memory.
const BATCH_OBJECTS: usize = 1_024;
/// Total size of the views in a batch. A larger view forms its own batch.
const BATCH_BYTES: u64 = 4 << 20;

/// Publishes and withdraws the objects of partners. Every method blocks.
pub struct ImportService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    /// Held from reading an object's stored copies until it is published or withdrawn.
    import_lock: Mutex<()>,
    announced: Mutex<BTreeMap<ConsortiumId, AnnouncementInputs>>,
}

/// The inputs of the last publish of a partner's roster chain. It is published again when they change.
#[derive(PartialEq, Eq)]
struct AnnouncementInputs {
    rosters: Vec<RosterDigest>,
    recipients: Vec<Recipient>,
    rules: Vec<Vec<u8>>,
}

impl ImportService {
    pub(crate) fn new(publisher: Arc<Publisher>, withdrawals: Arc<Withdrawals>) -> Self {
        Self { publisher, withdrawals, import_lock: Mutex::new(()), announced: Mutex::default() }
    }

    /// Publishes a partner's roster chain, which hubs need to verify origins, unless every hub has it. Repeating it is cheap, so
    /// call it for each file before [`Self::import`]. A `Busy` error is temporary.
    pub fn publish_partner_rosters(&self, chain: &RosterChain) -> Result<(), ServiceError> {
        let publisher = &*self.publisher;
        let partner = chain.founding().consortium();

        // Publish again only if the chain, the recipients or the release rules have changed.
        let inputs = AnnouncementInputs {
            rosters: chain.iter().map(|roster| roster.digest()).collect(),
            recipients: publish::list_possible_recipients(&publisher.membership().snapshot(), &publisher.me()),
            rules: publisher.collect_release_rule_fingerprints(),
        };
        let mut announced = self.announced.lock();
        if announced.get(&partner) == Some(&inputs) {
            return Ok(());
        }

        self.check_ready_to_publish()?;

        // Plan the release of a partner's roster chain.
        let chain_object = || ParsedObject {
            object: partner_rosters::build_roster_object(&publisher.me(), chain),
            warnings: Vec::new(),
        };
        let mut parameters = PublishParameters::default();
        let mut plans = publish::plan_already_marked_object(publisher, chain_object(), &parameters)?;

        // No second person is available to approve the chain, so it stays at this hub, like the objects.
        if plans.iter().any(|planned| planned.plan.audit.needs_second_person()) {
            parameters.addressing.only = true;
            plans = publish::plan_already_marked_object(publisher, chain_object(), &parameters)?;
        }

        // This hub verifies origins from its own copy.
        for planned in &mut plans {
            planned.store_unreleased = true;
        }
        check_roster_chain_published(publish::execute_plans(publisher, plans, &parameters).pop())?;

        announced.insert(partner, inputs);
        Ok(())
    }

    /// Imports the objects of a verified file, and returns an outcome for each, in order. After an error, try all of them again.
    pub fn import(
        &self,
        source: &ImportSource<'_>,
        objects: Vec<TransferredObject>,
    ) -> Result<Vec<ImportOutcome>, ServiceError> {
        let mut outcomes = Vec::with_capacity(objects.len());
        let size = |arrived: &TransferredObject| (arrived.share.uuid, arrived.view.len() as u64);
        for objects in parallel::split_into_batches(objects.into_iter(), BATCH_OBJECTS, BATCH_BYTES, size) {
            let _turn = self.import_lock.lock();
            self.check_ready_to_publish()?;
            outcomes.extend(self.import_batch(source, objects)?);
        }
        Ok(outcomes)
    }

    /// Withdraws the versions up to `last` of a partner's object. Returns `false` if that was done before, or if this hub has no such
    /// object from this partner. It works during an emergency stop, and after the agreement has ended.
    pub fn withdraw(
        &self,
        partner: &ConsortiumId,
        uuid: &ObjectUuid,
        last: ObjectVersion,
        class: Class,
    ) -> Result<bool, ServiceError> {
        let _turn = self.import_lock.lock();
        let catalog = self.publisher.catalog();
        self.check_log_accepts_entries()?;

        let is_from_partner = catalog.load_import_record(uuid)?.is_some_and(|import| import.partner == *partner);
        if !is_from_partner || catalog.load_own_copies(uuid)?.iter().all(|record| record.object.version > last) {
            return Ok(false);
        }
        self.withdrawals.withdraw_imported(uuid, last, class, "the partner has withdrawn it")
    }

    fn check_ready_to_publish(&self) -> Result<(), ServiceError> {
        self.check_log_accepts_entries()?;
        self.publisher.check_may_publish()
    }

    /// Fails until the log accepts entries. Before that a publish is only queued, and the next call would not find its object.
    fn check_log_accepts_entries(&self) -> Result<(), ServiceError> {
        if !self.publisher.log().writer.status().gate_open {
            return Err(ServiceError::retryable_error("the log does not accept entries yet")
                .with_hint("`cresset status` says why"));
        }
        Ok(())
    }
}

/// Fails if publishing a roster chain has left the hubs without it.
fn check_roster_chain_published(outcome: Option<ExecutionOutcome>) -> Result<(), ServiceError> {
    match outcome {
        Some(ExecutionOutcome::Published(published)) if !is_append_accepted(&published.answer) => {
            Err(ServiceError::busy())
        }
        // The hubs already have these or later rosters (as after a restore), or have them with other signatures.
        Some(ExecutionOutcome::Refused(_, PublishError::OldVersion { .. } | PublishError::OtherContent { .. })) => {
            Ok(())
        }
        Some(ExecutionOutcome::Refused(_, error)) => Err(error.into()),
        _ => Ok(()),
    }
}
