//! Collects one transfer file's contents by comparing possibly changed objects with the ledger (the record of what was sent).

use std::time::{Duration, Instant};

use cresset_federation::{DraftError, FileNumberRange, TransferDraft, Withdrawal};
use cresset_hub::access::{
    AccessService, ChangePage, Feed, OpenOfferOutcome, TransferOffer, TransferReader, VerifiableView,
};
use cresset_hub::error::ServiceError;
use cresset_hub::log::proofs::CoveringCheckpoints;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::withdrawal::Class;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::redact::with_explicit_salts;
use cresset_provenance::StoreError;

use super::entry::{ExportEntry, SentWithdrawal};
use super::ledger::{ExportLedger, FeedPositions};

/// Maximum number of objects and withdrawals per file, because the receiver holds a whole file in memory.
const ITEMS_MAX: usize = 2_048;
/// Maximum time spent filling a file, which bounds the delay of its first items.
const GATHER_MAX: Duration = Duration::from_secs(2);
/// Number of objects examined between updates of the change feed position.
const PAGE: usize = 256;
const REMOVALS_PAGE: usize = 4_096;
/// Intervals between full scans, which catch changes that the feed omits. The shorter one applies under time-dependent rules.
const SWEEP_EVERY_S: u64 = 86_400;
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
    /// Whether the receiver reads the views of a seed tree, so that they need no explicit salts.
    pub(super) allows_seed_trees: bool,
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
    pub(super) fn gather(mut self, sweeps: bool) -> Result<CollectedFile, ServiceError> {
        let mut at = self.positions(sweeps)?;
        let access = self.access;
        let removals = access.resume_feed(&at.removals, REMOVALS_PAGE)?.removals();
        let mut is_complete = self.follow(removals, &mut at.removals)?
            && self.follow(access.resume_feed(&at.changes, PAGE)?, &mut at.changes)?
            && self.resend()?
            && self.examine_due()?;
        if let Some(cursor) = at.sweep.as_mut().filter(|_| is_complete) {
            is_complete = self.follow(access.resume_feed(cursor, PAGE)?, cursor)?;
            if is_complete {
                (at.sweep, at.swept) = (None, self.now);
            }
        }
        self.ledger.state.positions = Some(at);
        Ok(CollectedFile { is_complete, ..self.gathered })
    }

    /// Where to continue in the change feed. A new transfer starts at the end, and finds older objects by a lower-priority scan.
    fn positions(&self, sweeps: bool) -> Result<FeedPositions, StoreError> {
        let mut at = match self.ledger.state.positions.clone() {
            Some(at) => at,
            None => {
                let head = self.access.encode_cursor(self.access.feed_head()?)?;
                FeedPositions { changes: head.clone(), removals: head, ..FeedPositions::default() }
            }
        };
        let every = if self.reader.is_volatile() { VOLATILE_SWEEP_EVERY_S } else { SWEEP_EVERY_S };
        let is_due = at.sweep.is_none() && (sweeps || self.now.0.abs_diff(at.swept.0) >= every);
        let basis = sha256(&[&self.reader.basis()?, &self.membership.roster.digest().0]);
        if is_due || basis != at.basis {
            (at.sweep, at.swept, at.basis) = (Some(String::new()), self.now, basis);
        }
        Ok(at)
    }

    /// Advances a position in the feed, page by page. Returns whether it reached the end.
    fn follow(&mut self, feed: Feed<'_, ChangePage>, cursor: &mut String) -> Result<bool, ServiceError> {
        for page in feed {
            let page = page?;
            if !self.examine_all(&page.objects())? {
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
    fn resend(&mut self) -> Result<bool, ServiceError> {
        let Some(files) = self.ledger.state.resends.last().copied() else { return Ok(true) };
        let objects = self.ledger.named_in(files, ITEMS_MAX)?;
        if self.examine_all(&objects)? && objects.len() < ITEMS_MAX {
            self.gathered.fills = Some(files);
        }
        Ok(self.gathered.fills.is_some() && self.ledger.state.resends.len() == 1)
    }

    fn examine_due(&mut self) -> Result<bool, ServiceError> {
        let objects = if self.is_paused { Vec::new() } else { self.ledger.due(self.now, ITEMS_MAX)? };
        Ok(self.examine_all(&objects)? && objects.len() < ITEMS_MAX)
    }

    /// Returns whether all objects were examined before the file had to be closed.
    fn examine_all(&mut self, objects: &[ObjectUuid]) -> Result<bool, ServiceError> {
        for objects in objects.chunks(PAGE) {
            let _prefetch = (self.access.prefetch(objects), self.ledger.prefetch(objects));
            for uuid in objects {
                let items = self.gathered.objects + self.gathered.withdrawals;
                let is_closed = items >= ITEMS_MAX || (items > 0 && self.started.elapsed() >= GATHER_MAX);
                if is_closed || !self.examine(uuid)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Adds an object's pending withdrawals and permitted content to the file. Returns `false` if some must wait for the next.
    fn examine(&mut self, uuid: &ObjectUuid) -> Result<bool, ServiceError> {
        let old = self.ledger.entry(uuid)?;
        let number = self.number();
        let mut delivered = old.delivered.clone();
        if let Some(lost) = self.ledger.state.lost
            && let Some(version) = self.reader.possibly_delivered(uuid, &delivered, lost.published_until())?
        {
            delivered.add(version);
        }
        let examined = self.reader.examine(uuid, &delivered)?;
        let found =
            examined.withdrawals.iter().map(|&(version, class)| SentWithdrawal::new(version, class, number, self.now));
        let found = Vec::from_iter(found);
        // The receiver applies a file's withdrawals before its objects, so a file can carry only one state per object.
        if old.file == Some(number) {
            let lacks = examined.offer.as_ref().is_some_and(|offer| old.lacks(&offer.disclosure));
            return Ok(found.iter().all(|withdrawal| old.knows(withdrawal)) && !lacks);
        }
        let mut entry = ExportEntry { delivered, due: examined.again_at, ..old.clone() };
        let mut resends = self.ledger.state.resends.iter();
        if let Some(&lost) = resends.find(|it| old.file.is_some_and(|file| (it.first..=it.last).contains(&file))) {
            (entry.file, entry.is_lost) = (None, true);
            for withdrawal in old.withdrawals.iter().filter(|withdrawal| withdrawal.file >= lost.first) {
                self.withdraw(uuid, &mut entry, SentWithdrawal { file: number, is_overtaken: false, ..*withdrawal })?;
            }
        }
        for withdrawal in found {
            if !entry.knows(&withdrawal) {
                self.withdraw(uuid, &mut entry, withdrawal)?;
            }
        }
        let mut has_room = true;
        if let Some(offer) = examined.offer.filter(|offer| entry.lacks(&offer.disclosure)) {
            has_room = self.offer(uuid, &mut entry, offer)?;
        }
        self.ledger.replace(uuid, &old, &entry);
        Ok(has_room)
    }

    /// Tries to add the receiver's view of an object to the file. Returns `false` if the file is full.
    fn offer(
        &mut self,
        uuid: &ObjectUuid,
        entry: &mut ExportEntry,
        offer: TransferOffer,
    ) -> Result<bool, ServiceError> {
        if self.is_paused {
            entry.due = Some(UnixSeconds(0));
            return Ok(true);
        }
        let outcome = if self.membership.admits_from(&offer.handle.origin) {
            self.add(&offer)?
        } else if entry.delivered.live.as_ref().is_some_and(|live| live.version < offer.disclosure.version) {
            AddObjectOutcome::Withheld
        } else {
            // The receiver would reject objects of this origin hub. If a roster reinstates it, a full scan finds the object again.
            return Ok(true);
        };
        match outcome {
            AddObjectOutcome::Sent => entry.deliver(offer.disclosure, self.number()),
            AddObjectOutcome::NotYet => {
                entry.due = entry.due.into_iter().chain([self.reader.retry_at(&offer.handle)]).min()
            }
            AddObjectOutcome::NoRoom => {
                entry.due = Some(UnixSeconds(0));
                return Ok(false);
            }
            // Withdraw the receiver's outdated copy, since it cannot be replaced.
            AddObjectOutcome::Withheld => {
                if let Some(version) = entry.delivered.live.as_ref().map(|live| live.version) {
                    let class = if version < offer.disclosure.version { Class::SourceProtection } else { Class::Error };
                    self.withdraw(uuid, entry, SentWithdrawal::new(version, class, self.number(), self.now))?;
                }
            }
        }
        Ok(true)
    }

    fn add(&mut self, offer: &TransferOffer) -> Result<AddObjectOutcome, ServiceError> {
        let VerifiableView { share, mut payload, publication, .. } = match self.reader.open(offer)? {
            OpenOfferOutcome::View(view) => *view,
            OpenOfferOutcome::Withheld => return Ok(AddObjectOutcome::Withheld),
            OpenOfferOutcome::Unreadable => return Ok(AddObjectOutcome::NotYet),
        };
        let mut origin = None;
        if let Some(published) = publication {
            origin = self.checkpoints.cover(published.log, published.index, published.opening)?;
            if origin.is_none() {
                return Ok(AddObjectOutcome::NotYet);
            }
        }
        if !self.allows_seed_trees {
            payload = match with_explicit_salts(payload, &share) {
                Ok(explicit) => explicit.into_owned(),
                Err(error) => {
                    self.gathered.refused = Some(format!("object {}: {error}", share.uuid.hyphenated()));
                    return Ok(AddObjectOutcome::NotYet);
                }
            };
        }
        let bytes = payload.len() + origin.as_ref().map_or(0, |it| it.opening.share.len()) + OBJECT_OVERHEAD_BYTES;
        match self.gathered.draft.add_object(share, payload, origin) {
            Ok(()) => {
                self.gathered.objects += 1;
                self.gathered.bytes += bytes as u64;
                Ok(AddObjectOutcome::Sent)
            }
            Err(DraftError::Full) => Ok(AddObjectOutcome::NoRoom),
            Err(error) => {
                self.gathered.refused = Some(format!("object {}: {error}", offer.handle.object.uuid.hyphenated()));
                Ok(AddObjectOutcome::Withheld)
            }
        }
    }

    fn withdraw(
        &mut self,
        uuid: &ObjectUuid,
        entry: &mut ExportEntry,
        withdrawal: SentWithdrawal,
    ) -> Result<(), ServiceError> {
        let item = Withdrawal::new(*uuid, withdrawal.version, withdrawal.class.0);
        self.gathered.draft.add_withdrawal(item).map_err(ServiceError::internal)?;
        self.gathered.withdrawals += 1;
        entry.withdraw(withdrawal);
        Ok(())
    }

    fn number(&self) -> u64 {
        self.ledger.state.number + 1
    }
}
