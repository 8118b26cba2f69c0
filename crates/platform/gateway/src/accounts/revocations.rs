//! Records disabled or removed accounts and revoked keys, so that restoring a backup does not revive them.
//!
//! The list contains only ids and digests. It is stored with the accounts, and so in every backup. A second copy is stored in a
//! local directory that restores do not touch.

use std::collections::BTreeMap;

use cresset_hub::access::AccountId;
use cresset_hub::state::data_dir::{self, DataDirError};
use cresset_hub::state::folder::StateDirectory;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use minicbor::{Decode, Encode};

use super::{Account, KeyDigest};

const FILE: &str = "revoked-accounts.cbor";
const COPY: &str = "revoked-accounts.copy";
/// Enough for over a million accounts and keys.
const FILE_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct AccountRevocationList(BTreeMap<AccountId, AccountRevocation>);

/// Stored as a list, because our deterministic CBOR allows only integer map keys.
type StoredAccountRevocations = Vec<(AccountId, AccountRevocation)>;

#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
struct AccountRevocation {
    /// Counts the changes of `disabled`, so that an outdated list does not disable an account that was enabled again.
    #[n(0)]
    changes: u64,
    #[n(1)]
    disabled: Option<UnixSeconds>,
    #[n(2)]
    removed: bool,
    /// Revoked keys with their shortened expiry times.
    #[n(3)]
    keys: Vec<(KeyDigest, UnixSeconds)>,
}

#[derive(Debug)]
pub(super) struct RevocationFiles {
    pub(super) accounts: StateDirectory,
    pub(super) local: StateDirectory,
}

impl AccountRevocationList {
    /// Records any revocations caused by a change. `after` is `None` if the account was removed.
    pub(super) fn record_revocations(&mut self, before: &Account, after: Option<&Account>) {
        let mut entry = self.0.remove(&before.id).unwrap_or_default();
        match after {
            None => entry = AccountRevocation { removed: true, ..AccountRevocation::default() },
            Some(after) => entry.record_change(before, after),
        }

        if entry != AccountRevocation::default() {
            self.0.insert(before.id, entry);
        }
    }

    /// Applies the recorded revocations to an account; `None` if it was removed.
    pub(super) fn apply_to(&self, mut account: Account) -> Option<Account> {
        let Some(entry) = self.0.get(&account.id) else { return Some(account) };
        account.disabled = account.disabled.or(entry.disabled);
        for key in &mut account.keys {
            let ended = entry.keys.iter().find(|(digest, _)| *digest == key.digest);
            key.expires = ended.map_or(key.expires, |(_, end)| key.expires.min(*end));
        }
        (!entry.removed).then_some(account)
    }

    fn merge(mut self, other: Self) -> Self {
        for (id, other_entry) in other.0 {
            let entry = self.0.entry(id).or_default();
            (entry.changes, entry.disabled) =
                (entry.changes, entry.disabled).max((other_entry.changes, other_entry.disabled));
            entry.removed |= other_entry.removed;
            other_entry.keys.into_iter().for_each(|(digest, end)| entry.expire_key(digest, end));
        }
        self
    }

    fn read(folder: &StateDirectory, name: &str) -> Result<Self, DataDirError> {
        match folder.read(name, FILE_BYTES_MAX) {
            Err(DataDirError::Missing { .. }) => Ok(Self::default()),
            bytes => codec::decode::<StoredAccountRevocations>(&bytes?, FILE_BYTES_MAX)
                .map(|stored| Self(stored.into_iter().collect()))
                .map_err(|_| DataDirError::Damaged { path: folder.path(name), what: "a list of revoked accounts" }),
        }
    }

    /// Writes the list, unless the file is up to date: a hub must be able to start on a full disk.
    fn write_if_changed(&self, folder: &StateDirectory, name: &str) -> Result<(), DataDirError> {
        if Self::read(folder, name).is_ok_and(|stored| stored == *self) {
            return Ok(());
        }
        data_dir::create_private_directory(folder.directory())?;
        folder.write(name, &codec::encode(&self.0.clone().into_iter().collect::<StoredAccountRevocations>()))
    }
}

impl AccountRevocation {
    /// Records whether the account is now disabled, and which of its keys the change revokes.
    fn record_change(&mut self, before: &Account, after: &Account) {
        if self.disabled != after.disabled {
            self.changes = self.changes.saturating_add(1);
            self.disabled = after.disabled;
        }

        // A key is revoked if it was removed, or if it now expires earlier.
        for key in &before.keys {
            let remaining = after.keys.iter().find(|remaining| remaining.digest == key.digest);
            let end = remaining.map_or(key.created, |remaining| remaining.expires);
            if end < key.expires {
                self.expire_key(key.digest, end);
            }
        }
    }

    fn expire_key(&mut self, digest: KeyDigest, end: UnixSeconds) {
        match self.keys.iter_mut().find(|(known, _)| *known == digest) {
            Some((_, known)) => *known = end.min(*known),
            None => self.keys.push((digest, end)),
        }
    }
}

impl RevocationFiles {
    /// Merges both lists. A damaged local copy must not stop the hub or prevent disabling an account.
    pub(super) fn read_merged_lists(&self) -> Result<AccountRevocationList, DataDirError> {
        let local = AccountRevocationList::read(&self.local, COPY).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the copy of the list of revoked accounts; after a restore, check the accounts");
            AccountRevocationList::default()
        });
        Ok(AccountRevocationList::read(&self.accounts, FILE)?.merge(local))
    }

    /// Writes the list and its local copy. A failure of the copy is only logged, so that accounts can still be disabled.
    pub(super) fn write(&self, revocations: &AccountRevocationList) -> Result<(), DataDirError> {
        revocations.write_if_changed(&self.accounts, FILE)?;
        if let Err(error) = revocations.write_if_changed(&self.local, COPY) {
            tracing::warn!(%error, "cannot copy the list of revoked accounts; a restore could enable them again");
        }
        Ok(())
    }
}

/// Merges a backup's list of revoked accounts and keys into this machine's list in `local`.
pub fn merge_backup_revocations(backup: &StateDirectory, local: &StateDirectory) -> Result<(), DataDirError> {
    AccountRevocationList::read(local, COPY)?
        .merge(AccountRevocationList::read(backup, FILE)?)
        .write_if_changed(local, COPY)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use cresset_protocol::ids::ObjectUuid;

    use super::*;
    use crate::accounts::admin::{add_key_and_expire_old, generate_key_with_lifetime};
    use crate::accounts::{AccountError, Accounts, KeyScope, Organisation};

    const NOW: UnixSeconds = UnixSeconds(1_790_000_000);

    fn open(root: &Path, machine: &str) -> Accounts {
        Accounts::open_as_writer(&root.join("national"), &root.join(machine)).unwrap()
    }

    fn add(accounts: &Accounts, name: &str) -> Account {
        let organisation =
            Organisation { uuid: ObjectUuid([1; 16]), name: "CERT".into(), sector: None, public_body: true };
        let keys = vec![generate_key_with_lifetime(NOW, 90, KeyScope::Full).unwrap().1];
        let account = Account { keys, ..Account::for_connector(name, organisation) };
        accounts.add(account.clone()).unwrap();
        account
    }

    fn copy(from: &Path, to: &Path) {
        drop(std::fs::remove_dir_all(to));
        std::fs::create_dir(to).unwrap();
        for file in std::fs::read_dir(from).unwrap().map(|entry| entry.unwrap().path()) {
            std::fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
        }
    }

    #[test]
    fn a_restore_revives_no_account_or_key() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let [national, older, newer] = ["national", "older", "newer"].map(|name| root.join(name));
        let accounts = open(root, "fence");
        let all = ["disabled", "removed", "rotated", "untouched"].map(|name| add(&accounts, name));
        copy(&national, &older);
        accounts.update_account(&all[0].id, |account| account.disabled = Some(NOW)).unwrap();
        accounts.remove(&all[1].id).unwrap();
        let key = generate_key_with_lifetime(NOW, 90, KeyScope::Full).unwrap().1;
        accounts.update_account(&all[2].id, |account| add_key_and_expire_old(account, key, NOW, true)).unwrap();
        copy(&national, &newer);
        let working_after_restore = |machine| {
            copy(&older, &national);
            drop(open(root, machine));
            // Open the accounts the way a gateway process does.
            let index = Accounts::open(&national).unwrap().snapshot();
            all.each_ref().map(|account| index.find_by_key(&account.keys[0].digest, NOW).is_some())
        };
        assert_eq!(working_after_restore("fence"), [false, false, false, true]);
        assert_eq!(working_after_restore("new-machine"), [true; 4]);
        merge_backup_revocations(&StateDirectory::from(&newer), &StateDirectory::from(&root.join("new-machine")))
            .unwrap();
        assert_eq!(working_after_restore("new-machine"), [false, false, false, true]);
    }

    #[test]
    fn only_revocations_apply_without_being_written_and_they_are_stored_later() {
        let root = tempfile::tempdir().unwrap();
        let accounts = open(root.path(), "fence");
        let all = ["disabled", "removed", "rotated", "untouched"].map(|name| add(&accounts, name));
        let new_key = generate_key_with_lifetime(NOW, 90, KeyScope::Full).unwrap().1;
        let digests: Vec<_> = all.iter().map(|account| account.keys[0].digest).chain([new_key.digest]).collect();
        let working_keys = |accounts: &Accounts| -> Vec<bool> {
            digests.iter().map(|digest| accounts.snapshot().find_by_key(digest, NOW).is_some()).collect()
        };

        // A directory in the place of the temporary file makes each write fail.
        let obstacle = root.path().join("national/revoked-accounts.new");
        std::fs::create_dir(&obstacle).unwrap();
        let disable = || accounts.update_account(&all[0].id, |account| account.disabled = Some(NOW));
        let rotated =
            accounts.update_account(&all[2].id, |account| add_key_and_expire_old(account, new_key, NOW, true));
        for outcome in [rotated, disable(), disable(), accounts.remove(&all[1].id)] {
            assert!(matches!(outcome, Err(AccountError::RevokedInMemory(_))), "{outcome:?}");
        }
        let enabled = accounts.update_account(&all[0].id, |account| account.disabled = None);
        assert!(matches!(enabled, Err(AccountError::File(_))), "{enabled:?}");
        assert_eq!(working_keys(&accounts), [false, false, false, true, false]);

        std::fs::remove_dir(&obstacle).unwrap();
        accounts.run_transaction(|_| Ok(())).unwrap();
        let reopened = Accounts::open(&root.path().join("national")).unwrap();
        assert_eq!(working_keys(&reopened), [false, false, false, true, false]);
        let copy = AccountRevocationList::read(&StateDirectory::from(&root.path().join("fence")), COPY).unwrap();
        assert_eq!(copy.0.len(), 3);
    }

    #[test]
    fn a_damaged_local_copy_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let id = add(&open(root.path(), "fence"), "sensor").id;
        let local = StateDirectory::from(&root.path().join("fence"));
        data_dir::create_private_directory(local.directory()).unwrap();
        local.write(COPY, b"damaged").unwrap();
        open(root.path(), "fence").update_account(&id, |account| account.disabled = Some(NOW)).unwrap();
        assert_eq!(AccountRevocationList::read(&local, COPY).unwrap().0[&id].disabled, Some(NOW));
    }

    #[test]
    fn a_former_writer_does_not_disable_an_account_that_was_enabled_again() {
        let root = tempfile::tempdir().unwrap();
        let first = open(root.path(), "first");
        let id = add(&first, "sensor").id;
        first.update_account(&id, |account| account.disabled = Some(NOW)).unwrap();
        open(root.path(), "second").update_account(&id, |account| account.disabled = None).unwrap();
        assert!(open(root.path(), "first").snapshot().get(&id).unwrap().is_enabled());
    }
}
