//! Records which versions of each event an account's MISP server has fetched.

use std::collections::BTreeSet;

use cresset_hub::access::{AccountId, ObjectHandle};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;

use super::{EventReader, MispEventService};

/// Maximum fetched versions remembered per account and event.
const FETCHED_MAX: usize = 256;

impl EventReader<'_> {
    pub(crate) fn has_fetched(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(!self.load_fetched_versions(event)?.is_empty())
    }

    /// Lists every event that the account has ever fetched.
    pub(super) fn list_fetched_events(&self) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let account = self.account.id;
        let fetched = self.events.pulled_versions.list_names(format!("{account}/"))?;
        Ok(fetched.iter().filter_map(|event| ObjectUuid::parse_hyphenated(event).ok()).collect())
    }

    /// Whether a version is withdrawn, and the account has fetched it.
    pub(super) fn was_fetched_before_withdrawal(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        Ok(handle.is_withdrawn && self.load_fetched_versions(&handle.object.uuid)?.contains(&handle.object.version))
    }

    pub(super) fn load_fetched_versions(&self, event: &ObjectUuid) -> Result<Vec<ObjectVersion>, StoreError> {
        let bytes =
            self.events.pulled_versions.get(fetched_versions_storage_key(&self.account.id, event))?.unwrap_or_default();
        Ok(bytes.as_chunks().0.iter().map(|version| ObjectVersion(u64::from_be_bytes(*version))).collect())
    }

    pub(super) fn record_fetch(&self, object: &ObjectRef, mut fetched: Vec<ObjectVersion>) {
        if fetched.contains(&object.version) {
            return;
        }
        fetched.push(object.version);
        let kept = fetched.iter().skip(fetched.len().saturating_sub(FETCHED_MAX));
        let bytes: Vec<u8> = kept.flat_map(|version| version.0.to_be_bytes()).collect();
        if let Err(error) =
            self.events.pulled_versions.set(fetched_versions_storage_key(&self.account.id, &object.uuid), &bytes)
            && !self.events.pulled_versions.is_read_only()
        {
            // A full disk must not stop reads.
            tracing::warn!(%error, "cannot record a pull: tags that are removed from this version will stay on the server");
        }
    }
}

impl MispEventService {
    /// The names of the accounts whose MISP server has pulled an event.
    pub(crate) fn list_accounts_that_pulled(&self, event: &ObjectUuid) -> Result<Vec<String>, StoreError> {
        let accounts = self.accounts.snapshot();
        let mut names = Vec::new();
        let mut from = String::new();
        // Few accounts ever pull, so seek from one account's rows to the next instead of checking every account.
        while let Some((row, _)) = self.pulled_versions.read_range("", &from, 1)?.pop() {
            let id = row.split('/').next().unwrap_or_default();
            if let Some(account) = AccountId::parse(id).and_then(|id| accounts.get(&id)) {
                names.extend(
                    self.pulled_versions
                        .get(fetched_versions_storage_key(&account.id, event))?
                        .map(|_| account.name.clone()),
                );
            }
            // `0` sorts directly after `/`.
            from = format!("{id}0");
        }
        Ok(names)
    }
}

fn fetched_versions_storage_key(account: &AccountId, event: &ObjectUuid) -> String {
    format!("{account}/{}", event.hyphenated())
}
