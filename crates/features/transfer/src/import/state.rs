//! Stored import state per partner. It is keyed by consortium id, so renaming a partner in the roster has no effect.
//!
//! It includes which of the partner's hubs are suspended or removed, by its own signed rosters and suspensions.
//!
//! It also records which files and objects were imported. This prevents a late or repeated file from undoing a newer
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use cresset_crypto::Verifier;
use cresset_federation::{PartnerLogHeads, PublicationDigest, Withdrawal};
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::error::ServiceError;
use cresset_hub::membership::HubBlockReason;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid, ObjectVersion, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::SUSPENSION_INTERVAL_SECONDS;
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionError, Suspensions};
use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::status::{ImportTotals, PartnerLogFork, RejectedFile, SkippedObject};

const STATE: &str = "state";
const HEADS: &str = "heads";
const CHAIN: &str = "chain";
/// Upper bound on the encoded size of an [`ObjectImportHistory`].
const HISTORY_BYTES_MAX: usize = 4 << 10;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PartnerImportState {
    /// By the sender's hub id.
    pub(super) senders: BTreeMap<String, SenderState>,
    pub(super) last_imported: Option<u64>,
    pub(super) totals: ImportTotals,
    pub(super) set_aside: Vec<RejectedFile>,
    pub(super) skipped: Vec<SkippedObject>,
    pub(super) forks: Vec<PartnerLogFork>,
}

impl PartnerImportState {
    /// The file numbering of the most recent sender.
    pub(super) fn newest_numbering(&self) -> Option<&FileNumbering> {
        self.senders.values().map(|sender| &sender.numbering).max_by_key(|numbering| numbering.latest)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SenderState {
    pub(super) domain: String,
    pub(super) numbering: FileNumbering,
    /// The first file whose objects were skipped because another hub took over the partner. If that is undone, they are missing.
    pub(super) left_out_from: Option<u64>,
}

pub(super) fn push_evicting_oldest<T>(list: &mut Vec<T>, entry: T, max: usize) {
    list.push(entry);
    list.drain(..list.len().saturating_sub(max));
}

/// Changes that are written atomically with the [`PartnerImportState`].
#[derive(Default)]
pub(super) struct ImportChanges<'a> {
    pub(super) heads: Option<&'a PartnerLogHeads>,
    pub(super) chain: Option<&'a RosterChain>,
    pub(super) publications: BTreeMap<PublicationDigest, PublicationState>,
    pub(super) histories: BTreeMap<ObjectUuid, ObjectImportHistory>,
}

pub(super) struct PartnerStore {
    pub(super) partner: ConsortiumId,
    pub(super) values: TableRows,
    /// Each partner's excluded hubs, under a separate key prefix because they survive a restore.
    members: TableRows,
}

impl PartnerStore {
    pub(super) fn new(storage: &GatewayStorage, partner: ConsortiumId) -> Self {
        Self {
            partner,
            values: storage.open(Table::TransferImports).with_prefix(format!("{partner}/")),
            members: storage.open(Table::TransferMembers),
        }
    }

    pub(super) fn load_state(&self) -> Result<PartnerImportState, ServiceError> {
        decode_or_default(self.values.get(STATE)?, |bytes| serde_json::from_slice(bytes))
    }

    pub(super) fn load_heads(&self) -> Result<PartnerLogHeads, ServiceError> {
        decode_or_default(self.values.get(HEADS)?, PartnerLogHeads::from_bytes)
    }

    /// Loads and reverifies the partner's roster chain. Times are not rechecked, because they were checked on arrival.
    pub(super) fn load_chain(&self) -> Result<Option<RosterChain>, ServiceError> {
        let Some(bytes) = self.values.get(CHAIN)? else { return Ok(None) };
        let file = RosterFile::from_bytes(&bytes).map_err(damaged_state_error)?;
        RosterChain::verify_file(&self.partner, &file, UnixSeconds(u64::MAX), &Verifier)
            .map(Some)
            .map_err(damaged_state_error)
    }

    pub(super) fn load_members(&self) -> Result<PartnerMembers, ServiceError> {
        decode_or_default(self.members.get(self.partner)?, |bytes| minicbor::decode(bytes))
    }

    pub(super) fn set_members(&self, members: &PartnerMembers) -> Result<(), ServiceError> {
        Ok(self.members.set_cbor(self.partner, members)?)
    }

    pub(super) fn load_publication(
        &self,
        digest: &PublicationDigest,
    ) -> Result<Option<PublicationState>, ServiceError> {
        self.values
            .get(publication_row_key(digest))?
            .map(|bytes| minicbor::decode(&bytes).map_err(damaged_state_error))
            .transpose()
    }

    pub(super) fn load_history(&self, uuid: &ObjectUuid) -> Result<ObjectImportHistory, ServiceError> {
        decode_or_default(self.values.get(history_row_key(uuid))?, |bytes| codec::decode(bytes, HISTORY_BYTES_MAX))
    }

    pub(super) fn save_state_and_changes(
        &self,
        state: &PartnerImportState,
        changes: ImportChanges<'_>,
    ) -> Result<(), ServiceError> {
        let mut rows = vec![(STATE.to_owned(), serde_json::to_vec(state).map_err(ServiceError::internal)?)];
        rows.extend(changes.heads.map(|heads| (HEADS.to_owned(), heads.to_bytes())));
        rows.extend(changes.chain.map(|chain| (CHAIN.to_owned(), chain.to_file().to_bytes())));
        rows.extend(changes.publications.iter().map(|(digest, row)| (publication_row_key(digest), codec::encode(row))));
        rows.extend(changes.histories.iter().map(|(uuid, history)| (history_row_key(uuid), codec::encode(history))));
        Ok(self.values.commit_changes(rows.into_iter().map(|(name, value)| (name, Some(value))))?)
    }
}

/// Returns the known exclusions of a partner's hubs. Empty unless this hub imports from that partner.
pub(crate) fn load_partner_members(
    storage: &GatewayStorage,
    partner: ConsortiumId,
) -> Result<PartnerMembers, ServiceError> {
    PartnerStore::new(storage, partner).load_members()
}

pub(super) fn publication_row_key(digest: &PublicationDigest) -> String {
    format!("publication/{}", HEXLOWER.encode(&digest.0))
}

pub(super) fn history_row_key(uuid: &ObjectUuid) -> String {
    format!("object/{uuid}")
}

fn decode_or_default<T: Default, E: std::fmt::Display>(
    row: Option<Vec<u8>>,
    decode: impl FnOnce(&[u8]) -> Result<T, E>,
) -> Result<T, ServiceError> {
    row.map_or_else(|| Ok(T::default()), |bytes| decode(&bytes).map_err(damaged_state_error))
}

fn damaged_state_error(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::integrity_error(format!("the stored state of this transfer is damaged: {error}"))
        .with_hint("run `cresset log fsck`, and restore a backup")
}

/// A partner's signed suspensions and the resulting exclusions, which are stored so that reads need no signature checks.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct PartnerMembers {
    #[n(0)]
    statements: Vec<SignedSuspension>,
    #[n(1)]
    exclusions: Vec<HubExclusion>,
    /// The newest roster from which the exclusions were derived.
    #[n(2)]
    roster: Option<(RosterVersion, RosterDigest)>,
}

/// A period in which no objects are exchanged with a hub.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
struct HubExclusion {
    #[n(0)]
    hub: HubId,
    #[n(1)]
    from: UnixSeconds,
    /// When the exclusion ends; `None` if only a new roster can end it.
    #[n(2)]
    until: Option<UnixSeconds>,
    #[n(3)]
    reason: String,
}

impl PartnerMembers {
    /// Returns the reason if the hub is currently excluded.
    pub(crate) fn exclusion_reason(&self, hub: &HubId, now: UnixSeconds) -> Option<&str> {
        let applies = |entry: &&HubExclusion| {
            entry.hub == *hub && entry.from <= now && entry.until.is_none_or(|until| now < until)
        };
        self.exclusions.iter().find(applies).map(|exclusion| exclusion.reason.as_str())
    }

    /// Updates which of a partner consortium's hubs are excluded, from its chain of rosters (member lists) and from
    /// new signed suspensions. An invalid suspension is reported, but the others still apply.
    pub(super) fn apply_rosters_and_suspensions(
        &mut self,
        chain: &RosterChain,
        statements: &[SignedSuspension],
        now: UnixSeconds,
    ) -> Result<(), SuspensionError> {
        let newest = chain.current();
        // Refuse a chain that is older than one seen before. Restoring a backup rolls the stored chain back, and that
        // must not reinstate any hub.
        if let Some((version, digest)) = self.roster
            && version > newest.version()
        {
            return Err(SuspensionError::UnknownRoster(digest));
        }
        self.roster = Some((newest.version(), newest.digest()));

        // Start from the stored suspensions that are still valid. Try every new one; `and` keeps the first error.
        let mut suspensions = Suspensions::new();
        for stored in &self.statements {
            // The suspension's time was checked on arrival, but the officer who signed it may have been replaced since.
            if let Err(error) = verify_and_add_suspension(&mut suspensions, stored, chain, UnixSeconds(u64::MAX)) {
                tracing::info!(%error, "a partner's suspension is no longer valid");
            }
        }

        let mut outcome = Ok(());
        for statement in statements.iter().filter(|statement| !self.statements.contains(statement)) {
            outcome = outcome.and(verify_and_add_suspension(&mut suspensions, statement, chain, now));
        }

        // Forget old suspensions, and derive the exclusions from the rest.
        suspensions.retain(|stored| now.0.saturating_sub(stored.body().issued.0) < SUSPENSION_INTERVAL_SECONDS);
        self.statements = suspensions.iter().map(|stored| stored.signed().clone()).collect();
        self.exclusions = list_roster_exclusions(chain);
        self.exclusions.extend(list_suspension_periods(chain, &suspensions));
        outcome
    }
}

/// Verifies a suspension against the partner's rosters, and adds it.
fn verify_and_add_suspension(
    suspensions: &mut Suspensions,
    statement: &SignedSuspension,
    chain: &RosterChain,
    now: UnixSeconds,
) -> Result<(), SuspensionError> {
    suspensions.accept(statement.verify(chain, now, &Verifier)?).map(drop)
}

/// Lists the hubs that the roster excludes. That has no end: only a new roster can change it.
fn list_roster_exclusions(chain: &RosterChain) -> Vec<HubExclusion> {
    let roster = chain.effective();
    let disputed = chain.taken_out_by_twins();
    let mut exclusions = Vec::new();
    for hub in roster.hubs() {
        let state = match hub.status {
            HubStatus::Active if disputed.contains(&hub.id) => HubBlockReason::Disputed.to_string(),
            HubStatus::Active => continue,
            HubStatus::Suspended => "suspended by the quorum of officers".to_owned(),
            _ => "no longer a member".to_owned(),
        };
        exclusions.push(HubExclusion::new(chain, hub.id, UnixSeconds(0), None, &state));
    }
    exclusions
}

/// Lists the periods for which single officers have suspended hubs.
fn list_suspension_periods(chain: &RosterChain, suspensions: &Suspensions) -> Vec<HubExclusion> {
    let roster = chain.effective();
    let mut exclusions = Vec::new();

    // An officer's concurrent suspensions are limited, so one may take effect when another ends.
    let start_times =
        BTreeSet::from_iter(suspensions.iter().map(|suspension| suspension.body().until).chain([UnixSeconds(0)]));
    let mut listed = BTreeSet::new();
    for from in start_times {
        for (hub, body) in suspensions.counting(roster.active_hubs().count(), from) {
            // List each suspension once, from the first time at which it takes effect.
            if listed.insert((hub, body.until)) {
                let state = HubBlockReason::Suspended(body.clone()).to_string();
                exclusions.push(HubExclusion::new(chain, hub, from, Some(body.until), &state));
            }
        }
    }

    exclusions
}

impl HubExclusion {
    /// Creates an exclusion whose reason names the hub and its `state`.
    fn new(chain: &RosterChain, hub: HubId, from: UnixSeconds, until: Option<UnixSeconds>, state: &str) -> Self {
        let roster = chain.effective();
        let domain = roster.hub(&hub).map_or("", |hub| hub.domain.as_str());
        Self { hub, from, until, reason: format!("the partner's hub {domain} is {state}") }
    }
}

/// Maximum number of withdrawals remembered per object: two of each class.
const WITHDRAWALS_MAX: usize = 8;

/// The position of a file in a partner's sequence of files.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct FilePosition {
    #[n(0)]
    pub(super) sender: HubId,
    #[n(1)]
    pub(super) run: u32,
    #[n(2)]
    pub(super) number: u64,
    #[n(3)]
    pub(super) time: u64,
}

impl FilePosition {
    /// Each sending hub numbers its own files, so files from different hubs are compared by time.
    pub(super) fn is_after(&self, other: &Self) -> bool {
        match self.sender == other.sender {
            true => (self.run, self.number) > (other.run, other.number),
            false => self.time > other.time,
        }
    }

    /// Whether all files from this one up to, but excluding, `later` were imported.
    fn are_all_files_imported_until(&self, later: &Self, numbering: &FileNumbering) -> bool {
        let is_same_run = (self.sender, self.run) == (later.sender, later.run);
        is_same_run && self.number < later.number && !numbering.is_any_missing(self.number..=later.number - 1)
    }
}

/// Whether an object version has arrived or was withdrawn, stored under the digest that digest-only withdrawals use.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) enum PublicationState {
    /// The last file that contained the publication, and its object and version.
    #[n(0)]
    Arrived(#[n(0)] FilePosition, #[n(1)] ObjectUuid, #[n(2)] ObjectVersion),
    /// The file that withdrew the publication before it arrived.
    #[n(1)]
    Withdrawn(#[n(0)] FilePosition),
}

/// Which file last sent an object, and which files withdrew it. Holds no content.
#[derive(Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct ObjectImportHistory {
    #[n(0)]
    view: Option<(FilePosition, ObjectVersion)>,
    #[n(1)]
    withdrawals: Vec<(FilePosition, ObjectVersion, WithdrawCode)>,
}

impl ObjectImportHistory {
    /// Whether a later file had the same version again.
    pub(super) fn was_sent_after(&self, position: FilePosition, version: ObjectVersion) -> bool {
        self.view.is_some_and(|(at, newest)| newest == version && at.is_after(&position))
    }

    /// Records that a file contains this version. Returns `false` if a later file has already replaced or withdrawn it.
    pub(super) fn record_version_unless_superseded(&mut self, position: FilePosition, version: ObjectVersion) -> bool {
        let is_withdrawn = self.withdrawals.iter().any(|(at, last, _)| at.is_after(&position) && version <= *last);
        let is_newest = !is_withdrawn && !self.view.is_some_and(|(at, _)| at.is_after(&position));
        if is_newest {
            self.view = Some((position, version));
        }
        is_newest
    }

    /// Records a withdrawal and returns the highest version to withdraw now. `None` if nothing changes, as for most repeats.
    pub(super) fn add_withdrawal(
        &mut self,
        position: FilePosition,
        withdrawal: &Withdrawal,
        numbering: &FileNumbering,
    ) -> Option<ObjectVersion> {
        if self.is_repeated_withdrawal(position, withdrawal, numbering) {
            return None;
        }

        // A version that a later file has sent stays, so withdraw only those below it.
        let mut highest = withdrawal.version;
        if let Some((view_file, view_version)) = self.find_version_covered_by_withdrawal(withdrawal)
            && view_file.is_after(&position)
        {
            highest = ObjectVersion(view_version.0.checked_sub(1)?);
        }

        self.store_withdrawal(position, highest, withdrawal.class);
        Some(highest)
    }

    /// Returns the version that was last sent and its file, if the withdrawal covers that version.
    fn find_version_covered_by_withdrawal(&self, withdrawal: &Withdrawal) -> Option<(FilePosition, ObjectVersion)> {
        self.view.filter(|(_, version)| *version <= withdrawal.version)
    }

    /// Whether the withdrawal is known, and the object was not sent again since, nor may have been in a missing file.
    fn is_repeated_withdrawal(
        &self,
        position: FilePosition,
        withdrawal: &Withdrawal,
        numbering: &FileNumbering,
    ) -> bool {
        let covered_view = self.find_version_covered_by_withdrawal(withdrawal);
        self.withdrawals.iter().any(|(file, version, code)| {
            let is_same = *version == withdrawal.version && *code == withdrawal.class;
            let was_sent_again = covered_view.is_some_and(|(view_file, _)| !file.is_after(&view_file));
            is_same && !was_sent_again && file.are_all_files_imported_until(&position, numbering)
        })
    }

    /// Replaces the withdrawals that this one subsumes. If too many remain, keeps those of the highest versions.
    fn store_withdrawal(&mut self, position: FilePosition, highest: ObjectVersion, class: WithdrawCode) {
        self.withdrawals
            .retain(|(file, version, code)| file.is_after(&position) || *version > highest || *code != class);
        self.withdrawals.push((position, highest, class));
        self.withdrawals.sort_by_key(|(_, version, _)| std::cmp::Reverse(*version));
        self.withdrawals.truncate(WITHDRAWALS_MAX);
    }
}

/// Maximum number of tracked gaps. Beyond it the oldest two are merged, which only makes a resend larger.
const GAPS_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileNumbering {
    /// Incremented whenever the sender reuses a number, which happens if it loses its state.
    pub(super) run: u32,
    /// The sender's timestamp on the first file since it last reused a number.
    began: u64,
    /// The highest number; 0 before the first file.
    pub(super) last: u64,
    /// The latest time in any file, by the sender's clock.
    pub(super) latest: u64,
    /// The inclusive ranges of numbers that were not imported, in ascending order.
    pub(super) gaps: Vec<(u64, u64)>,
}

impl FileNumbering {
    /// Registers a file as missing until [`Self::mark_imported`] covers its number. Returns `false` if the file is not needed.
    pub(super) fn mark_missing_unless_imported(&mut self, number: u64, time: u64) -> bool {
        // The file is from before the sender last restarted its numbering.
        if time < self.began {
            return false;
        }

        let is_number_imported = number <= self.last && !self.is_any_missing(number..=number);
        if is_number_imported {
            // A duplicate cannot be newer than every known file, so a newer time means that the sender reused the number.
            if time <= self.latest {
                return false;
            }
            self.restart_numbering(number, time);
        }

        self.mark_missing_until(number);
        self.latest = self.latest.max(time);
        true
    }

    /// Starts a new run at this number, and forgets the gaps above it.
    fn restart_numbering(&mut self, number: u64, time: u64) {
        self.mark_imported(number..=self.last);
        self.run = self.run.saturating_add(1);
        self.began = time;
        self.last = number.saturating_sub(1);
    }

    /// Marks all numbers after the last known one as missing, up to and including this one.
    fn mark_missing_until(&mut self, number: u64) {
        if number > self.last {
            match self.gaps.last_mut() {
                Some((_, end)) if *end == self.last => *end = number,
                _ => self.gaps.push((self.last + 1, number)),
            }
            self.last = number;
        }
    }

    /// Marks these files as no longer missing.
    pub(super) fn mark_imported(&mut self, numbers: RangeInclusive<u64>) {
        if numbers.is_empty() {
            return;
        }

        // Keep the parts of each gap that lie below and above these numbers.
        let (first, last) = numbers.into_inner();
        for (from, to) in std::mem::take(&mut self.gaps) {
            if from < first {
                self.gaps.push((from, to.min(first - 1)));
            }
            if to > last {
                self.gaps.push((from.max(last + 1), to));
            }
        }
        self.merge_excess_gaps();
    }

    /// Merges the oldest gaps until at most [`GAPS_MAX`] remain.
    fn merge_excess_gaps(&mut self) {
        while self.gaps.len() > GAPS_MAX {
            let (from, _) = self.gaps.remove(0);
            if let Some(next) = self.gaps.first_mut() {
                next.0 = from;
            }
        }
    }

    /// Marks all files from `first` onwards as missing again.
    pub(super) fn mark_missing_from(&mut self, first: u64) {
        if first <= self.last {
            self.mark_imported(first..=self.last);
            self.gaps.push((first, self.last));
        }
    }

    pub(super) fn first_missing_or_next_number(&self) -> u64 {
        self.gaps.first().map_or(self.last.saturating_add(1), |(first, _)| *first)
    }

    /// Whether one of these numbers is in a gap.
    fn is_any_missing(&self, numbers: RangeInclusive<u64>) -> bool {
        let next = self.gaps.get(self.gaps.partition_point(|(_, to)| to < numbers.start()));
        next.is_some_and(|(from, _)| from <= numbers.end())
    }
}

#[cfg(test)]
mod tests {
    use cresset_hub::withdrawal::Class;

    use super::*;

    fn file(number: u64) -> FilePosition {
        FilePosition { sender: HubId([1; 16]), run: 0, number, time: 0 }
    }

    fn withdraw(history: &mut ObjectImportHistory, number: u64, version: u64, gaps: &[(u64, u64)]) -> Option<u64> {
        let withdrawal = Withdrawal::new(ObjectUuid([2; 16]), ObjectVersion(version), Class::Error);
        let numbering = FileNumbering { gaps: gaps.to_vec(), ..FileNumbering::default() };
        history.add_withdrawal(file(number), &withdrawal, &numbering).map(|last| last.0)
    }

    #[test]
    fn a_withdrawal_that_comes_first_keeps_out_its_versions_only() {
        let mut history = ObjectImportHistory::default();
        assert_eq!(withdraw(&mut history, 6, 1, &[(1, 6)]), Some(1));
        assert!(!history.record_version_unless_superseded(file(2), ObjectVersion(1)));
        assert!(history.record_version_unless_superseded(file(5), ObjectVersion(2)));
        assert!(!history.record_version_unless_superseded(file(4), ObjectVersion(2)));
        assert!(
            history.record_version_unless_superseded(file(5), ObjectVersion(2)),
            "a file is repeated after a crash"
        );
    }

    #[test]
    fn a_late_withdrawal_spares_what_was_sent_again() {
        let mut history = ObjectImportHistory::default();
        assert!(history.record_version_unless_superseded(file(5), ObjectVersion(3)));
        assert_eq!(withdraw(&mut history, 4, 3, &[(4, 4)]), Some(2));
        assert_eq!(withdraw(&mut history, 6, 3, &[(6, 6)]), Some(3));
    }

    #[test]
    fn a_repeated_withdrawal_counts_only_after_a_gap_or_a_view() {
        let mut history = ObjectImportHistory::default();
        assert_eq!(withdraw(&mut history, 2, 1, &[(2, 2)]), Some(1));
        assert_eq!(withdraw(&mut history, 2, 1, &[(2, 2)]), Some(1), "a file is repeated after a crash");
        assert_eq!(withdraw(&mut history, 3, 1, &[(3, 3)]), None);
        assert_eq!(withdraw(&mut history, 5, 1, &[(4, 5)]), Some(1));
        assert!(!history.record_version_unless_superseded(file(4), ObjectVersion(1)));
        assert!(history.record_version_unless_superseded(file(6), ObjectVersion(1)));
        assert_eq!(withdraw(&mut history, 7, 1, &[(7, 7)]), Some(1));
    }

    fn import(numbering: &mut FileNumbering, number: u64, time: u64) -> bool {
        let is_needed = numbering.mark_missing_unless_imported(number, time);
        if is_needed {
            numbering.mark_imported(number..=number);
        }
        is_needed
    }

    #[test]
    fn gaps_close_by_late_files_and_by_a_resend() {
        let mut numbering = FileNumbering::default();
        assert!([3, 9, 6].into_iter().all(|number| import(&mut numbering, number, number)));
        assert_eq!(numbering.gaps, [(1, 2), (4, 5), (7, 8)]);
        assert!(!import(&mut numbering, 6, 6));
        numbering.mark_imported(2..=7);
        assert_eq!(numbering.gaps, [(1, 1), (8, 8)]);
        assert!(!import(&mut numbering, 4, 4) && import(&mut numbering, 8, 8));
        assert!(import(&mut numbering, u64::MAX, 10));
        assert_eq!(numbering.gaps, [(1, 1), (10, u64::MAX - 1)]);
    }

    #[test]
    fn a_file_stays_needed_until_it_is_imported() {
        let mut numbering = FileNumbering::default();
        assert!(
            numbering.mark_missing_unless_imported(1, 1)
                && numbering.mark_missing_unless_imported(2, 2)
                && numbering.mark_missing_unless_imported(1, 1)
        );
        assert_eq!((numbering.gaps, numbering.run), (vec![(1, 2)], 0));
    }

    #[test]
    fn a_sender_that_begins_again_is_not_taken_for_a_repeat() {
        let mut numbering = FileNumbering::default();
        assert!([1, 2, 5].into_iter().all(|number| import(&mut numbering, number, number)));
        assert!(import(&mut numbering, 1, 100) && import(&mut numbering, 2, 101));
        assert!(!import(&mut numbering, 1, 100) && !import(&mut numbering, 4, 4));
        assert_eq!((numbering.run, numbering.last, numbering.gaps.len()), (1, 2, 0));
    }

    #[test]
    fn many_gaps_take_bounded_room_and_none_is_forgotten() {
        let mut numbering = FileNumbering::default();
        assert!((1..3_000).all(|half| import(&mut numbering, 2 * half, half)));
        assert_eq!(numbering.gaps.len(), GAPS_MAX);
        assert!((1..3_000).all(|half| numbering.is_any_missing(2 * half - 1..=2 * half - 1)));
    }
}
