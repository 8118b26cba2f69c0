//! State that event readers keep between requests.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cresset_hub::access::{AccountId, ObjectHandle, ReadCheckpoint};
use cresset_hub::tables::TableRows;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::arrivals::Arrivals;
use crate::local_tags::OrganisationTags;

/// An account's arrival times as one request sees them.
pub(super) struct RequestArrivals {
    pub(super) times: Arrivals,
    /// The version of each event that the request opened last, and so serves.
    pub(super) opened: parking_lot::Mutex<HashMap<ObjectUuid, ObjectHandle>>,
}

/// Maximum cached entity tags across all accounts.
const LISTS_MAX: u64 = 4_096;

/// Entity tags of lists, keyed by account and request digest.
pub(super) struct EtagCache(pub(super) moka::sync::Cache<(AccountId, [u8; 32]), CachedEtag>);

#[derive(Clone)]
pub(super) struct CachedEtag {
    pub(super) etag: String,
    pub(super) checkpoint: ReadCheckpoint,
    pub(super) local_tags: Arc<OrganisationTags>,
}

impl Default for EtagCache {
    fn default() -> Self {
        Self(moka::sync::Cache::new(LISTS_MAX))
    }
}

/// Maximum UUIDs in the [`HiddenAfterPullCache`] across all accounts.
const CACHED_MAX: u64 = 200_000;

/// For each account that pulls, the events that it has fetched and may no longer see.
pub(super) struct HiddenAfterPullCache(pub(super) moka::sync::Cache<AccountId, (ReadCheckpoint, BTreeSet<ObjectUuid>)>);

impl Default for HiddenAfterPullCache {
    fn default() -> Self {
        let weigh = |_: &_, (_, events): &(_, BTreeSet<_>)| u32::try_from(events.len() + 1).unwrap_or(u32::MAX);
        Self(moka::sync::Cache::builder().max_capacity(CACHED_MAX).weigher(weigh).build())
    }
}

/// Identifies a served copy: the version, and a digest of its visible parts.
pub(super) type ServedCopyId = (u64, u64);

/// Stores outlines (the element UUIDs of served copies). `EVENT/account/ACCOUNT` lists the copies that an account may hold, and
/// `EVENT/copy/VERSION-DIGEST` is one copy's outline.
pub(super) struct OutlineStore {
    pub(super) stored: TableRows,
    /// Held while outlines are added or removed.
    pub(super) write_lock: parking_lot::Mutex<()>,
}

impl OutlineStore {
    pub(super) fn new(stored: TableRows) -> Self {
        Self { stored, write_lock: parking_lot::Mutex::default() }
    }

    pub(super) fn load_copy_ids(&self, row: &str) -> Result<Vec<ServedCopyId>, StoreError> {
        let bytes = self.stored.get(row)?.unwrap_or_default();
        let pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter();
        Ok(pairs.map(|[version, digest]| (u64::from_be_bytes(*version), u64::from_be_bytes(*digest))).collect())
    }

    /// Removes the outlines in `unused` that no account still holds.
    pub(super) fn remove_unused(
        &self,
        event: &ObjectUuid,
        mut unused: BTreeSet<ServedCopyId>,
    ) -> Result<(), StoreError> {
        let accounts = format!("{}/account/", event.hyphenated());
        for account in self.stored.list_names(&accounts)? {
            for copy in self.load_copy_ids(&format!("{accounts}{account}"))? {
                unused.remove(&copy);
            }
        }
        self.stored.commit_removals(unused.iter().map(|copy| outline_key(event, copy)))
    }
}

pub(super) fn outline_key(event: &ObjectUuid, (version, digest): &ServedCopyId) -> String {
    format!("{}/copy/{version}-{digest:x}", event.hyphenated())
}
