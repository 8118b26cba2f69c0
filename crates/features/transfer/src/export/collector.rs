//! Collects one transfer file's contents by comparing possibly changed objects with the ledger (the record of what was sent).

use std::time::{Duration, Instant};

use cresset_federation::{BlindWithdrawal, DraftError, FileNumberRange, TransferDraft, Withdrawal};
use cresset_hub::access::{
    AccessService, ChangePage, Feed, OpenOfferOutcome, TransferOffer, TransferReader, VerifiableView,
};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::proofs::CoveringCheckpoints;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::withdrawal::{Class, Withdrawals};
use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_provenance::StoreError;

use super::ledger::{ExportEntry, ExportLedger, FeedPositions, SentWithdrawal};

/// Maximum number of objects and withdrawals per file, because the receiver holds a whole file in memory.
const ITEMS_MAX: usize = 2_048;
/// Maximum time spent filling a file, which bounds the delay of its first items.
const GATHER_MAX: Duration = Duration::from_secs(2);
/// Number of objects examined between updates of the change feed position.
const PAGE: usize = 256;
const REMOVALS_PAGE: usize = 4_096;
/// Intervals between full scans, which catch changes that the feed omits. The shorter one applies under time-dependent rules.
const SWEEP_EVERY_S: u64 = SECONDS_PER_DAY;
const VOLATILE_SWEEP_EVERY_S: u64 = 600;
/// Upper bound on the proofs and framing per object in a file. Its content and its publisher's log record are counted separately.
const OBJECT_OVERHEAD_BYTES: usize = 2 << 10;

pub(super) struct ExportCollector<'a, 'l> {
    pub(super) access: &'a AccessService,
    pub(super) membership: &'a MembershipSnapshot,
    pub(super) reader: &'a TransferReader<'a>,
    pub(super) ledger: &'a mut ExportLedger,
    pub(super) checkpoints: &'a mut CoveringCheckpoints<'l>,
    /// Whether only withdrawals are sent.
    pub(super) is_paused: bool,
    pub(super) now: UnixSeconds,
    pub(super) started: Instant,
    pub(super) gathered: CollectedFile,
}

#[derive(Default)]
pub(super) struct CollectedFile {
    pub(super) draft: TransferDraft,
    pub(super) objects: usize,
    pub(super) withdrawals: usize,
    /// Upper bound on the size of the objects in the file.
    pub(super) bytes: u64,
    /// The range of files whose resend this file completes.
    pub(super) fills: Option<FileNumberRange>,
    /// Whether all pending work fit into this file.
    pub(super) is_complete: bool,
    /// The error message for an object that cannot fit into any file.
    pub(super) refused: Option<String>,
}

enum AddObjectOutcome {
    Sent,
    Withheld,
    /// The object or its inclusion proof is not available yet.
    NotYet,
    NoRoom,
}

impl ExportCollector<'_, '_> {
    /// Processes pending work, most urgent first. `sweeps` requests a full scan, unless one is running.
    pub(super) fn collect_next_file_contents(mut self, sweeps: bool) -> Result<CollectedFile, ServiceError> {
        let mut positions = self.load_positions_and_schedule_scan(sweeps)?;
        let access = self.access;
        let removals = access.resume_feed(&positions.removals, REMOVALS_PAGE)?.only_removals();
        let is_complete = self.collect_objects_from_feed(removals, &mut positions.removals)?
            && self.collect_objects_from_feed(access.resume_feed(&positions.changes, PAGE)?, &mut positions.changes)?
            && self.collect_newest_resend()?
            && self.collect_due_objects()?
            && self.continue_full_scan(&mut positions)?;

        self.ledger.state.positions = Some(positions);
        Ok(CollectedFile { is_complete, ..self.gathered })
    }

    /// Continues the running full scan, if there is one. Returns whether nothing is left to scan.
    fn continue_full_scan(&mut self, positions: &mut FeedPositions) -> Result<bool, ServiceError> {
        let Some(cursor) = &mut positions.sweep else { return Ok(true) };
        let access = self.access;

        let is_complete = self.collect_objects_from_feed(access.resume_feed(cursor, PAGE)?, cursor)?;
        if is_complete {
            positions.sweep = None;
            positions.swept = self.now;
        }
        Ok(is_complete)
    }

    /// Where to continue in the change feed. A new transfer starts at the end, and finds older objects by a lower-priority scan.
    fn load_positions_and_schedule_scan(&self, sweeps: bool) -> Result<FeedPositions, StoreError> {
        let mut positions = match self.ledger.state.positions.clone() {
            Some(positions) => positions,
            None => {
                let head = self.access.encode_cursor(self.access.feed_head()?)?;
                FeedPositions { changes: head.clone(), removals: head, ..FeedPositions::default() }
            }
        };

        let interval = if self.reader.has_volatile_policy() { VOLATILE_SWEEP_EVERY_S } else { SWEEP_EVERY_S };
        let is_due = positions.sweep.is_none() && (sweeps || self.now.0.abs_diff(positions.swept.0) >= interval);
        let basis = sha256(&[&self.reader.decision_inputs_digest()?, &self.membership.roster.digest().0]);
        if is_due || basis != positions.basis {
            positions.sweep = Some(String::new());
            positions.swept = self.now;
            positions.basis = basis;
        }
        Ok(positions)
    }

    /// Advances a position in the feed, page by page. Returns whether it reached the end.
    fn collect_objects_from_feed(
        &mut self,
        feed: Feed<'_, ChangePage>,
        cursor: &mut String,
    ) -> Result<bool, ServiceError> {
        for page in feed {
            let page = page?;
            if !self.collect_objects_until_full(&page.objects())? {
                return Ok(false);
            }
            *cursor = self.access.encode_cursor(page.next)?;
            if page.more && self.started.elapsed() >= GATHER_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Processes the newest resend first, since it may replace a file that just failed. No cursor is needed, because examined
    /// objects are removed from the file index. Returns whether all resends are done.
    fn collect_newest_resend(&mut self) -> Result<bool, ServiceError> {
        let Some(files) = self.ledger.state.resends.last().copied() else { return Ok(true) };
        let objects = self.ledger.list_objects_in_files(files, ITEMS_MAX)?;
        if self.collect_objects_until_full(&objects)? && objects.len() < ITEMS_MAX {
            self.gathered.fills = Some(files);
        }
        Ok(self.gathered.fills.is_some() && self.ledger.state.resends.len() == 1)
    }

    fn collect_due_objects(&mut self) -> Result<bool, ServiceError> {
        let objects = if self.is_paused { Vec::new() } else { self.ledger.list_due_objects(self.now, ITEMS_MAX)? };
        Ok(self.collect_objects_until_full(&objects)? && objects.len() < ITEMS_MAX)
    }

    /// Returns whether all objects were examined before the file had to be closed.
    fn collect_objects_until_full(&mut self, objects: &[ObjectUuid]) -> Result<bool, ServiceError> {
        for objects in objects.chunks(PAGE) {
            let _prefetch = (self.access.prefetch_current_versions(objects), self.ledger.prefetch(objects));
            for uuid in objects {
                let items = self.gathered.objects + self.gathered.withdrawals;
                let is_closed = items >= ITEMS_MAX || (items > 0 && self.started.elapsed() >= GATHER_MAX);
                if is_closed || !self.add_pending_content_and_withdrawals(uuid)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Brings the receiver up to date on one object: adds the withdrawals and the permitted content that it lacks
    /// to the transfer file, and updates the ledger (the record of what was sent). Returns `false` if some of that
    /// must wait for the next file.
    fn add_pending_content_and_withdrawals(&mut self, uuid: &ObjectUuid) -> Result<bool, ServiceError> {
        let old = self.ledger.load_entry(uuid)?;
        let file_number = self.next_file_number();

        // After a restore, the receiver may hold a version that the ledger has no record of.
        let mut delivered = old.delivered.clone();
        if let Some(lost) = self.ledger.state.lost
            && let Some(version) = self.reader.find_possibly_delivered_version(
                uuid,
                &delivered,
                lost.latest_possible_publication_time(),
            )?
        {
            delivered.record_transfer(version);
        }

        // Compare what the receiver has with what it may have now. This yields the versions to take back, and an offer:
        // the content that may be sent, if any.
        let examined = self.reader.assess_object(uuid, &delivered)?;
        let mut withdrawals = Vec::new();
        for &(version, class) in &examined.withdrawals {
            withdrawals.push(SentWithdrawal::new(version, class, file_number, self.now));
        }

        // The object is in this file already. The receiver applies a file's withdrawals before its objects, so a file
        // can carry only one state per object, and any further change must wait.
        if old.file == Some(file_number) {
            let has_new_content = examined.offer.is_some_and(|offer| old.should_send_object_view(&offer.disclosure));
            let has_new_withdrawal = withdrawals.iter().any(|withdrawal| !old.has_covering_withdrawal(withdrawal));
            return Ok(!has_new_content && !has_new_withdrawal);
        }

        // Send the withdrawals that the receiver lacks, then any new content, and record both in the ledger.
        let mut entry = ExportEntry { delivered, due: examined.reassess_at, ..old.clone() };
        self.mark_lost_and_repeat_withdrawals(uuid, &old, &mut entry)?;
        for withdrawal in withdrawals {
            if !entry.has_covering_withdrawal(&withdrawal) {
                self.add_withdrawal(uuid, &mut entry, withdrawal)?;
            }
        }

        // Content that does not fit is postponed to the next file.
        let has_room = match examined.offer {
            Some(offer) if entry.should_send_object_view(&offer.disclosure) => {
                self.add_or_postpone_offer(uuid, &mut entry, offer)?
            }
            _ => true,
        };
        self.ledger.replace_entry(uuid, &old, &entry);
        Ok(has_room)
    }

    /// If the object's last file is being resent, marks its content as lost and repeats the withdrawals of the lost files.
    fn mark_lost_and_repeat_withdrawals(
        &mut self,
        uuid: &ObjectUuid,
        old: &ExportEntry,
        entry: &mut ExportEntry,
    ) -> Result<(), ServiceError> {
        let Some(last_file) = old.file else { return Ok(()) };
        let resends = &self.ledger.state.resends;
        let Some(&lost) = resends.iter().find(|files| (files.first..=files.last).contains(&last_file)) else {
            return Ok(());
        };

        entry.file = None;
        entry.is_lost = true;
        for withdrawal in old.withdrawals.iter().filter(|withdrawal| withdrawal.file >= lost.first) {
            self.add_withdrawal(
                uuid,
                entry,
                SentWithdrawal { file: self.next_file_number(), is_overtaken: false, ..*withdrawal },
            )?;
        }
        Ok(())
    }

    /// Tries to add the receiver's view of an object to the file, and records the outcome in its ledger `entry`.
    /// Returns `false` if the file is full.
    fn add_or_postpone_offer(
        &mut self,
        uuid: &ObjectUuid,
        entry: &mut ExportEntry,
        offer: TransferOffer,
    ) -> Result<bool, ServiceError> {
        if self.is_paused {
            // A due time of zero has the object examined again at the first opportunity.
            entry.due = Some(UnixSeconds(0));
            return Ok(true);
        }

        let receiver_has_older =
            entry.delivered.live.as_ref().is_some_and(|live| live.version < offer.disclosure.version);
        let outcome = if self.membership.admits_objects_from_hub(&offer.handle.origin) {
            self.add_object(&offer)?
        } else if receiver_has_older {
            AddObjectOutcome::Withheld
        } else {
            // The receiver would reject objects of this origin hub. If a roster reinstates it, a full scan finds the object again.
            return Ok(true);
        };
        match outcome {
            AddObjectOutcome::Sent => entry.record_delivery(offer.disclosure, self.next_file_number()),
            AddObjectOutcome::NotYet => {
                let retry_at = self.reader.next_retry_time(&offer.handle);
                entry.due = Some(entry.due.unwrap_or(retry_at).min(retry_at));
            }
            AddObjectOutcome::NoRoom => {
                entry.due = Some(UnixSeconds(0));
                return Ok(false);
            }
            AddObjectOutcome::Withheld => self.withdraw_outdated_copy(uuid, entry, &offer)?,
        }
        Ok(true)
    }

    /// Withdraws the receiver's copy, if it has one, because `offer` cannot be sent to replace it.
    fn withdraw_outdated_copy(
        &mut self,
        uuid: &ObjectUuid,
        entry: &mut ExportEntry,
        offer: &TransferOffer,
    ) -> Result<(), ServiceError> {
        let Some(live) = &entry.delivered.live else { return Ok(()) };
        let class = if live.version < offer.disclosure.version { Class::SourceProtection } else { Class::Error };
        let withdrawal = SentWithdrawal::new(live.version, class, self.next_file_number(), self.now);
        self.add_withdrawal(uuid, entry, withdrawal)
    }

    /// Adds one object to the file being prepared for another consortium, with the proof that its original
    /// publisher has logged it. `offer` says which parts the receiver may have. The outcome is `Withheld` if
    /// nothing may be sent after all, and `NotYet` if the object must be tried again later.
    fn add_object(&mut self, offer: &TransferOffer) -> Result<AddObjectOutcome, ServiceError> {
        // Decrypt the object and remove the other parts. `share` describes it, and `payload` is its content.
        let VerifiableView { share, payload, publication, .. } = match self.reader.decrypt_and_redact_offer(offer)? {
            OpenOfferOutcome::View(view) => *view,
            OpenOfferOutcome::Withheld => return Ok(AddObjectOutcome::Withheld),
            OpenOfferOutcome::Unreadable => return Ok(AddObjectOutcome::NotYet),
        };

        // The proof needs the publisher's signature over that log entry (a checkpoint), and there may be none yet.
        let mut origin_proof = None;
        if let Some(published) = publication {
            origin_proof =
                self.checkpoints.load_leaf_and_add_checkpoint(published.log, published.index, published.opening)?;
            if origin_proof.is_none() {
                return Ok(AddObjectOutcome::NotYet);
            }
        }

        let record_bytes = origin_proof.as_ref().map_or(0, |proof| proof.opening.share.len());
        let bytes = payload.len() + record_bytes + OBJECT_OVERHEAD_BYTES;
        Ok(match self.gathered.draft.add_object(share, payload, origin_proof) {
            Ok(()) => {
                self.gathered.objects += 1;
                self.gathered.bytes += bytes as u64;
                AddObjectOutcome::Sent
            }
            Err(DraftError::Full) => AddObjectOutcome::NoRoom,
            Err(error) => {
                self.gathered.refused = Some(format!("object {}: {error}", offer.handle.object.uuid.hyphenated()));
                AddObjectOutcome::Withheld
            }
        })
    }

    fn add_withdrawal(
        &mut self,
        uuid: &ObjectUuid,
        entry: &mut ExportEntry,
        withdrawal: SentWithdrawal,
    ) -> Result<(), ServiceError> {
        let item = Withdrawal::new(*uuid, withdrawal.version, withdrawal.class.0);
        self.gathered.draft.add_withdrawal(item).map_err(ServiceError::internal)?;
        self.gathered.withdrawals += 1;
        entry.record_withdrawal(withdrawal);
        Ok(())
    }

    fn next_file_number(&self) -> u64 {
        self.ledger.state.number + 1
    }
}

/// Digest-only withdrawals also cover this long before the lost period, since a withdrawal takes time to reach this hub.
const WITHDRAWAL_DELAY_S: u64 = SECONDS_PER_DAY;

/// The digest-only (blind) withdrawals and suspensions to include in files. They are derived again after a restart.
#[derive(Default)]
pub(super) struct TransferNotices {
    blind: Vec<BlindWithdrawal>,
    /// The revision of the hub's withdrawals that `blind` was derived from.
    revision: Option<u64>,
    suspensions: Vec<SignedSuspension>,
    /// Whether the notices have changed since the last file.
    pub(super) are_unsent: bool,
}

impl TransferNotices {
    /// Derives this hub's suspensions and the blind withdrawals again, and marks them as unsent if they have
    /// changed.
    pub(super) fn refresh(
        &mut self,
        log: &LocalLog,
        withdrawals: &Withdrawals,
        ledger: &ExportLedger,
    ) -> Result<(), StoreError> {
        let is_about_this_hub = |statement: &&SignedSuspension| {
            codec::decode::<SuspensionBody>(&statement.body, STATEMENT_BYTES_MAX).is_ok_and(|body| body.hub == log.me)
        };
        let membership = log.membership.snapshot();
        let suspensions = Vec::from_iter(membership.suspensions.iter().filter(is_about_this_hub).cloned());
        self.are_unsent |= suspensions != self.suspensions;
        self.suspensions = suspensions;

        // Withdrawals name objects only by digest if a restore has lost the record of what was sent.
        let revision = Some(withdrawals.revision());
        if let Some(lost) = ledger.state.lost
            && revision != self.revision
        {
            let since = UnixSeconds(lost.from.0.saturating_sub(WITHDRAWAL_DELAY_S));
            let blind = withdrawals.list_withdrawals_of_untracked_copies(
                since,
                lost.latest_possible_publication_time(),
                |copy| Ok(ledger.load_entry(&copy.uuid)?.delivered.may_include_version(copy.version)),
            )?;
            self.are_unsent |= blind != self.blind;
            self.blind = blind;
            self.revision = revision;
        }
        Ok(())
    }

    /// Adds the notices to a file. Blind withdrawals can be numerous, so unchanged ones are added only if `repeats_all` is set.
    pub(super) fn add_to_draft(&self, draft: &mut TransferDraft, repeats_all: bool) {
        draft.set_suspensions(&self.suspensions);
        if self.are_unsent || repeats_all {
            draft.set_blind_withdrawals(&self.blind);
        }
    }
}
