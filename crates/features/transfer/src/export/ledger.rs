//! The export ledger: the stored record of what was sent to one receiver. It holds no object content.
//!
//! The ledger is reconciled with this hub's log after a restore, so that no file number is reused.
//!
//! A restore rolls the ledger back, but the log is recovered from other hubs, and has a private leaf for each file. If
//! the leaf's content (its opening) was recovered, it shows what was sent. If not, the leaf may have been a file, so
//! one number is skipped.

use std::collections::BTreeMap;

use cresset_federation::limits::{LOG_EARLIER_MAX, REPEAT_SECONDS};
use cresset_federation::{FileNumberRange, ReceivingHub, TransferAudit, TransferItem, TransferShare, Withdrawal};
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::{DeliveredVersions, TransferBoundary, TransferDisclosure};
use cresset_hub::log::LocalLog;
use cresset_hub::tables::{Table, TableRows};
use cresset_hub::withdrawal::{Class, is_stronger_class};
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid, ObjectVersion, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::WithdrawCode;
use cresset_provenance::{Prefetch, StoreError};
use minicbor::{Decode, Encode};

use super::directory::ExportDirectory;

const STATE: &str = "state";
const OBJECT: &str = "object/";
/// Index prefixes. Each is followed by a number (16 hexadecimal digits), a slash and the object's UUID.
const BY_FILE: &str = "file/";
const BY_DUE_TIME: &str = "due/";
/// The index of withdrawals to repeat, keyed by the bitwise complement of their time so that the newest sort first.
const REPEATED: &str = "repeat/";

/// Every file repeats this many of the newest withdrawals, plus as many older ones in rotation.
pub(super) const REPEATS: usize = 2_048;

/// The state of a transfer, apart from the per-object entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct ExportState {
    /// The highest file number that may have been used.
    #[n(0)]
    pub(super) number: u64,
    /// The highest file number that the entries reflect. It is below `number` only after a restore.
    #[n(1)]
    pub(super) accounted: u64,
    /// Number and time of the last file that is known to be complete.
    #[n(2)]
    pub(super) written: Option<(u64, UnixSeconds)>,
    /// The position in this hub's log up to which the ledger knows all records.
    #[n(3)]
    pub(super) logged: Option<(LogId, LeafIndex)>,
    /// The ranges of files being resent, sorted and disjoint.
    #[n(4)]
    pub(super) resends: Vec<FileNumberRange>,
    /// The positions in the change feed; `None` before the first step.
    #[n(5)]
    pub(super) positions: Option<FeedPositions>,
    /// The `account` setting, and the id of the account that it resolved to.
    #[n(6)]
    pub(super) account: Option<(String, String)>,
    /// The last link type and TLP ceiling that the roster allowed.
    #[n(7)]
    pub(super) boundary: Option<TransferBoundary>,
    /// The rosters sent so far; `None` if the next file needs the whole roster chain.
    #[n(8)]
    pub(super) rosters: Option<SentRosters>,
    /// Sizes of each log's checkpoints in the last files.
    #[n(9)]
    pub(super) checkpoints: BTreeMap<LogId, Vec<TreeSize>>,
    /// The index key at which the next file continues repeating older withdrawals.
    #[n(10)]
    repeat_from: String,
    #[n(11)]
    pub(super) totals: ExportTotals,
    /// The period whose files a restore has left unrecorded; `None` unless the hub was restored.
    #[n(12)]
    pub(super) lost: Option<UnrecordedPeriod>,
}

/// A period in which files may have been written that the restored ledger has no record of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct UnrecordedPeriod {
    #[n(0)]
    pub(super) from: UnixSeconds,
    #[n(1)]
    pub(super) until: UnixSeconds,
}

impl UnrecordedPeriod {
    /// The latest possible publication time, by the origin's clock, of an object in the unrecorded files.
    pub(super) fn latest_possible_publication_time(self) -> UnixSeconds {
        UnixSeconds(self.until.0.saturating_add(CLOCK_SKEW_SECONDS_MAX))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct FeedPositions {
    #[n(0)]
    pub(super) changes: String,
    /// A separate feed cursor for withdrawals, so that they are not delayed by a bulk import.
    #[n(1)]
    pub(super) removals: String,
    /// The cursor of the running full scan, if any.
    #[n(2)]
    pub(super) sweep: Option<String>,
    /// When the last full scan began or ended.
    #[n(3)]
    pub(super) swept: UnixSeconds,
    /// A digest of the access rules and roster used by the last full scan. A change starts a new scan.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub(super) basis: [u8; 32],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct SentRosters {
    /// The number of rosters, including conflicting ones.
    #[n(0)]
    pub(super) count: u64,
    #[n(1)]
    pub(super) newest: RosterVersion,
    /// When the whole chain was last sent.
    #[n(2)]
    pub(super) whole_at: UnixSeconds,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct ExportTotals {
    #[n(0)]
    pub(super) objects: u64,
    #[n(1)]
    pub(super) files: u64,
    #[n(2)]
    pub(super) bytes: u64,
    #[n(3)]
    pub(super) sent: u64,
    #[n(4)]
    pub(super) withdrawn: u64,
}

impl ExportTotals {
    pub(super) fn add_file(&mut self, bytes: u64, objects: usize, withdrawals: usize) {
        self.files += 1;
        self.bytes += bytes;
        self.sent += objects as u64;
        self.withdrawn += withdrawals as u64;
    }
}

impl ExportState {
    /// Schedules a resend of all files from `first` onwards.
    pub(super) fn schedule_resend(&mut self, mut first: u64) {
        while let Some(earlier) = self.resends.pop_if(|earlier| earlier.last + 1 >= first) {
            first = first.min(earlier.first);
        }
        self.resends.push(FileNumberRange { first, last: self.number });
        self.rosters = None;
    }

    pub(super) fn add_checkpoint(&mut self, log: LogId, size: TreeSize) {
        let sizes = self.checkpoints.entry(log).or_default();
        if !sizes.contains(&size) {
            sizes.push(size);
        }
        if sizes.len() > LOG_EARLIER_MAX {
            sizes.remove(0);
        }
    }
}

/// The stored state for one receiver, plus uncommitted changes, which are discarded on drop.
pub(super) struct ExportLedger {
    rows: TableRows,
    pub(super) state: ExportState,
    stored: ExportState,
    changes: BTreeMap<String, Option<Vec<u8>>>,
}

impl ExportLedger {
    /// The ledger is keyed by receiver, so renaming a section does not reset the file numbers that the receiver tracks.
    pub(super) fn open(storage: &GatewayStorage, receiver: &ReceivingHub) -> Result<Self, StoreError> {
        let rows =
            storage.open(Table::TransferExports).with_prefix(format!("{}/{}/", receiver.consortium, receiver.hub));
        let state: ExportState = rows.get_cbor(STATE)?.unwrap_or_default();
        Ok(Self { rows, stored: state.clone(), state, changes: BTreeMap::new() })
    }

    /// Stores the state and the changes atomically and durably.
    pub(super) fn commit(&mut self) -> Result<(), StoreError> {
        if self.state != self.stored || !self.changes.is_empty() {
            let state = (STATE.to_owned(), Some(codec::encode(&self.state)));
            self.rows.commit_changes(std::mem::take(&mut self.changes).into_iter().chain([state]))?;
            self.stored = self.state.clone();
        }
        Ok(())
    }

    pub(super) fn prefetch(&self, objects: &[ObjectUuid]) -> Prefetch {
        self.rows.prefetch(objects.iter().map(|uuid| format!("{OBJECT}{uuid}")))
    }

    pub(super) fn load_entry(&self, uuid: &ObjectUuid) -> Result<ExportEntry, StoreError> {
        let name = format!("{OBJECT}{uuid}");
        let bytes = self.changes.get(&name).cloned().map_or_else(|| self.rows.get(&name), Ok)?;
        Ok(bytes.map(|row| Table::TransferExports.decode_cbor(&row)).transpose()?.unwrap_or_default())
    }

    pub(super) fn replace_entry(&mut self, uuid: &ObjectUuid, old: &ExportEntry, new: &ExportEntry) {
        if old == new {
            return;
        }

        let before = build_index_rows(uuid, old);
        let mut after = build_index_rows(uuid, new);
        for name in before.into_keys() {
            if after.remove(&name).is_none() {
                self.changes.insert(name, None);
            }
        }
        self.changes.extend(after.into_iter().map(|(name, value)| (name, Some(value))));
        self.changes.insert(format!("{OBJECT}{uuid}"), (*new != ExportEntry::default()).then(|| codec::encode(new)));

        let objects = &mut self.state.totals.objects;
        let live = |entry: &ExportEntry| entry.delivered.live.is_some();
        *objects = (*objects + u64::from(live(new))).saturating_sub(u64::from(live(old)));
    }

    /// Returns up to `limit` objects whose last file is in `files`. Ignores uncommitted changes.
    pub(super) fn list_objects_in_files(
        &self,
        files: FileNumberRange,
        limit: usize,
    ) -> Result<Vec<ObjectUuid>, StoreError> {
        self.scan_index(BY_FILE, files.first, files.last, limit)
    }

    /// Returns up to `limit` objects that are due. Ignores uncommitted changes.
    pub(super) fn list_due_objects(&self, now: UnixSeconds, limit: usize) -> Result<Vec<ObjectUuid>, StoreError> {
        self.scan_index(BY_DUE_TIME, 0, now.0, limit)
    }

    fn scan_index(&self, index: &str, first: u64, last: u64, limit: usize) -> Result<Vec<ObjectUuid>, StoreError> {
        let read = |limit| {
            let rows = self.rows.read_range(index, &format!("{first:016x}"), limit)?;
            let named =
                rows.iter().filter_map(|(name, _)| parse_index_key(name)).take_while(|(number, _)| *number <= last);
            Ok::<Vec<_>, StoreError>(named.map(|(_, uuid)| uuid).collect())
        };
        // The range is usually empty, so probe with one row to avoid reading rows beyond it.
        if read(1)?.is_empty() { Ok(Vec::new()) } else { read(limit) }
    }

    /// Returns the earlier withdrawals to repeat in the next file, and deletes expired ones as it finds them.
    pub(super) fn select_repeats_and_prune_expired(&mut self, now: UnixSeconds) -> Result<Vec<Withdrawal>, StoreError> {
        let mut repeats = Vec::new();
        for (name, value) in self.read_repeats_and_advance_cursor()? {
            // The row's name holds the complement of the time, so that the newest sort first.
            let has_expired =
                parse_index_key(&name).is_none_or(|(time, _)| now.0.saturating_sub(!time) > REPEAT_SECONDS);
            let name = format!("{REPEATED}{name}");
            if has_expired {
                self.changes.insert(name, None);
            } else if !self.changes.contains_key(&name) {
                repeats.push(Table::TransferExports.decode_cbor(&value)?);
            }
        }
        Ok(repeats)
    }

    /// Reads the rows of the newest withdrawals, and of the older ones whose turn it is.
    fn read_repeats_and_advance_cursor(&mut self) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        // The newest withdrawals are in every file. Reading one row more shows whether there are older ones.
        let mut rows = self.rows.read_range(REPEATED, "", REPEATS + 1)?;
        if rows.len() > REPEATS
            && let Some((first_older, _)) = rows.pop()
        {
            // Older ones take turns: continue where the last file stopped, and start again after the oldest.
            let start = self.state.repeat_from.as_str().max(first_older.as_str());
            let mut older = self.rows.read_range(REPEATED, start, REPEATS + 1)?;
            let next = if older.len() > REPEATS { older.pop() } else { None };
            self.state.repeat_from = next.map_or_default(|(name, _)| name);
            rows.append(&mut older);
        }
        Ok(rows)
    }
}

fn build_index_rows(uuid: &ObjectUuid, entry: &ExportEntry) -> BTreeMap<String, Vec<u8>> {
    let name = |index: &str, number: u64| format!("{index}{number:016x}/{uuid}");
    let mut rows = BTreeMap::new();
    rows.extend(entry.file.map(|file| (name(BY_FILE, file), Vec::new())));
    rows.extend(entry.due.map(|time| (name(BY_DUE_TIME, time.0), Vec::new())));
    for sent in entry.withdrawals.iter().filter(|sent| !sent.is_overtaken) {
        let name = format!("{}/{}/{}", name(REPEATED, !sent.at.0), sent.version, sent.class.0 as u8);
        rows.insert(name, codec::encode(&Withdrawal::new(*uuid, sent.version, sent.class.0)));
    }
    rows
}

fn parse_index_key(name: &str) -> Option<(u64, ObjectUuid)> {
    let mut parts = name.split('/');
    Some((u64::from_str_radix(parts.next()?, 16).ok()?, ObjectUuid::from_hex(parts.next()?).ok()?))
}

/// The content and withdrawals that were sent for one object, and any pending work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct ExportEntry {
    #[n(0)]
    pub(super) delivered: DeliveredVersions,
    /// The withdrawals sent so far, omitting any that another one covers.
    #[n(1)]
    pub(super) withdrawals: Vec<SentWithdrawal>,
    /// The last file that mentioned the object, unless a resend has replaced that file.
    #[n(2)]
    pub(super) file: Option<u64>,
    /// Whether the receiver may have missed the content last sent for this object.
    #[n(3)]
    pub(super) is_lost: bool,
    /// When to examine the object again.
    #[n(4)]
    pub(super) due: Option<UnixSeconds>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct SentWithdrawal {
    /// The highest withdrawn version.
    #[n(0)]
    pub(super) version: ObjectVersion,
    #[n(1)]
    pub(super) class: WithdrawCode,
    /// The last file for which the withdrawal was logged.
    #[n(2)]
    pub(super) file: u64,
    /// When the withdrawal was first logged.
    #[n(3)]
    pub(super) at: UnixSeconds,
    /// Whether a withdrawn version was sent again later. Repeating the withdrawal would then remove that version too.
    #[n(4)]
    pub(super) is_overtaken: bool,
}

impl SentWithdrawal {
    pub(super) fn new(version: ObjectVersion, class: Class, file: u64, at: UnixSeconds) -> Self {
        Self { version, class: WithdrawCode(class), file, at, is_overtaken: false }
    }

    fn covers(&self, other: &Self) -> bool {
        self.version >= other.version && !is_stronger_class(other.class.0, self.class.0)
    }
}

impl ExportEntry {
    /// Whether an earlier withdrawal that is still in effect subsumes this one.
    pub(super) fn has_covering_withdrawal(&self, withdrawal: &SentWithdrawal) -> bool {
        self.withdrawals.iter().any(|known| !known.is_overtaken && known.covers(withdrawal))
    }

    pub(super) fn record_withdrawal(&mut self, withdrawal: SentWithdrawal) {
        self.withdrawals.retain(|known| !withdrawal.covers(known));
        self.withdrawals.push(withdrawal);
        self.delivered.live.take_if(|live| live.version <= withdrawal.version);
        self.file = Some(withdrawal.file);
    }

    /// Whether the receiver lacks this view (the disclosed parts of one object version) and would accept it.
    pub(super) fn should_send_object_view(&self, view: &TransferDisclosure) -> bool {
        // After a withdrawal for personal data or by legal order, the receiver never accepts any part of that version again.
        let bars = |known: &SentWithdrawal| {
            known.version >= view.version && matches!(known.class.0, Class::PersonalData | Class::LegalOrder)
        };
        let is_new = |live: &TransferDisclosure| live.version <= view.version && (self.is_lost || live != view);
        self.delivered.live.as_ref().is_none_or(is_new) && !self.withdrawals.iter().any(bars)
    }

    pub(super) fn record_delivery(&mut self, view: TransferDisclosure, file: u64) {
        for known in &mut self.withdrawals {
            known.is_overtaken |= known.version >= view.version;
        }
        self.delivered.record_transfer(view);
        self.file = Some(file);
        self.is_lost = false;
    }
}

const PAGE: usize = 4_096;

/// Rebuilds the ledger, the record of files sent to another consortium, from this hub's log. Restoring a backup
/// rolls the ledger back, whereas the log is recovered from other hubs. Each call replays one page of log entries
/// (leaves), and returns whether the ledger has caught up. The start-up check must have found the log up to date.
pub(super) fn replay_log_page_into_ledger(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    directory: &ExportDirectory<'_>,
) -> Result<bool, StoreError> {
    // This hub may have had several logs. They are replayed in the roster's order.
    let membership = local.membership.snapshot();
    let own_logs =
        Vec::from_iter(membership.roster.hub(&local.me).into_iter().flat_map(|hub| &hub.logs).map(|log| log.id));
    let first_log = own_logs.first().copied().unwrap_or(local.id);

    // Continue where the last call stopped. A log that this store lacks counts as empty.
    let (log, from) = ledger.state.logged.unwrap_or((first_log, LeafIndex(0)));
    let leaves_read = match replay_logged_transfer_files(ledger, local, &directory.receiver, &log, from) {
        Err(StoreError::UnknownLog { .. }) => 0,
        result => result?,
    };

    // Remember where to continue: in this log, or at the start of the next. The current log is the last.
    let is_end_of_log = leaves_read < PAGE;
    let is_done = is_end_of_log && log == local.id;
    ledger.state.logged = if is_end_of_log && !is_done {
        let next_log = own_logs.iter().skip_while(|id| **id != log).nth(1).copied().unwrap_or(local.id);
        Some((next_log, LeafIndex(0)))
    } else {
        Some((log, LeafIndex(from.0 + leaves_read as u64)))
    };

    // Schedule a resend of the files that were written after the backup.
    if is_done {
        schedule_resend_of_unrecorded_files(&mut ledger.state, local, directory);
    }
    ledger.commit()?;
    Ok(is_done)
}

/// Schedules a resend of any files that were written after the ledger's backup, and records that period as lost.
fn schedule_resend_of_unrecorded_files(state: &mut ExportState, local: &LocalLog, directory: &ExportDirectory<'_>) {
    // A hub without peers cannot recover its log, but the files may still be in the directory.
    while directory.has_file(state.number + 1) {
        state.number += 1;
    }

    if state.accounted < state.number {
        state.schedule_resend(state.accounted + 1);
        let from = state.lost.map(|lost| lost.from).or(state.written.map(|(_, time)| time));
        state.lost = Some(UnrecordedPeriod { from: from.unwrap_or_default(), until: local.now() });
    }

    directory.discard_partial_file(state.accounted);
    state.accounted = state.number;
}

/// Reads one page of this hub's `log` from the index `from`, and adds each transfer file for `receiver` that it
/// records to the ledger of sent files. After a restore from backup, this keeps a file number from being used
/// twice. Returns how many leaves (log entries) were read; less than a page means the end of the log.
fn replay_logged_transfer_files(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    receiver: &ReceivingHub,
    log: &LogId,
    from: LeafIndex,
) -> Result<usize, StoreError> {
    let logs = local.logs();
    let entries = logs.entries(log, from.0..from.0 + PAGE as u64)?;
    let openings = BTreeMap::from_iter(logs.openings(log, from, entries.len())?);

    // Files are logged as private leaves, whose content (the opening) is stored beside the log.
    for (index, entry) in (from.0..).map(LeafIndex).zip(&entries) {
        if entry.leaf.kind != LeafKind::Private {
            continue;
        }
        let Some(opening) = openings.get(&index) else {
            // A private leaf whose content is lost may have been a file, so skip one file number.
            ledger.state.number += 1;
            continue;
        };

        // Skip other kinds of record, other receivers' files, and files up to `accounted`, which the ledger knows.
        if RecordKind::of_share(&opening.share) == Some(RecordKind::Transfer)
            && let Ok(share) = TransferShare::decode(&opening.share)
            && share.receiver == *receiver
            && share.number > ledger.state.accounted
        {
            replay_file(ledger, local, log, index, &share)?;
        }
    }

    Ok(entries.len())
}

/// Marks a logged file's number as used, and enters its contents in the ledger if they can be read.
fn replay_file(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    log: &LogId,
    index: LeafIndex,
    share: &TransferShare,
) -> Result<(), StoreError> {
    ledger.state.number = ledger.state.number.max(share.number);

    // The record's audit part lists the file's objects and withdrawals.
    let Some(part) = local.logs().audit_part(log, index)? else { return Ok(()) };
    let Ok(audit) = TransferAudit::decode_and_verify(&part.audit, share) else { return Ok(()) };
    for item in &audit.items {
        let uuid = match item {
            TransferItem::Object(object) => object.uuid,
            TransferItem::Withdrawal(withdrawal) => withdrawal.uuid,
        };
        let old = ledger.load_entry(&uuid)?;
        let mut new = old.clone();
        match item {
            TransferItem::Object(object) => {
                new.record_delivery(TransferDisclosure::placeholder(object.version), share.number)
            }
            TransferItem::Withdrawal(sent) => {
                new.record_withdrawal(SentWithdrawal::new(sent.version, sent.class.0, share.number, share.time))
            }
        }
        ledger.replace_entry(&uuid, &old, &new);
    }
    Ok(())
}
