//! Per-object import history, which prevents a late or repeated file from undoing a newer one.

use cresset_federation::Withdrawal;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

use super::numbers::FileNumbering;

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

#[cfg(test)]
mod tests {
    use cresset_hub::withdrawal::Class;

    use super::*;

    fn file(number: u64) -> FilePosition {
        FilePosition { sender: HubId([1; 16]), run: 0, number, time: 0 }
    }

    fn withdraw(history: &mut ObjectImportHistory, number: u64, version: u64, gaps: &[(u64, u64)]) -> Option<u64> {
        let withdrawal = Withdrawal::new(ObjectUuid([2; 16]), ObjectVersion(version), Class::Error);
        let mut numbering = FileNumbering::default();
        numbering.gaps = gaps.to_vec();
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
}
