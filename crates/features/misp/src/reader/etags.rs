//! Caches the entity tags of lists, so that polling an unchanged list does not rebuild it.

use std::collections::BTreeSet;

use cresset_hub::access::{AccountId, ReadCheckpoint, Visibility};
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::EventReader;
use super::caches::CachedEtag;

/// The same length as MISP's entity tags, which are SHA-1 hashes.
const ETAG_BYTES: usize = 20;

/// An account, and the digest of its request.
type CacheKey = (AccountId, [u8; 32]);

/// A list with its entity tag, which is computed from the body so that hidden events cannot change it.
pub(crate) struct ListWithEtag<T> {
    pub(crate) etag: String,
    /// `None` if the client has it already.
    pub(crate) list: Option<T>,
}

impl EventReader<'_> {
    /// Answers a conditional HTTP request for a list of events. Returns the list's `ETag`, and also the list unless
    /// `is_known` says that the client has that tag. Tags are cached, so that a client that polls an unchanged list
    /// does not cost a call of `build`. `request` is the cache key; pass `None` if the list depends on more than
    /// published events, sightings and local tags.
    pub(crate) fn build_list_with_etag<T: AsRef<str>, E: From<StoreError>>(
        &self,
        request: Option<&str>,
        is_known: impl Fn(&str) -> bool,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<ListWithEtag<T>, E> {
        let key = self.build_cache_key(request)?;
        let cached = self.find_usable_etag(key, &is_known);

        // The client's list is still good if nothing that it can see has changed since the tag was cached.
        let (checkpoint, changed) =
            self.objects.find_changes_since(cached.as_ref().map(|cached| &cached.checkpoint))?;
        let result = match (cached, changed) {
            (Some(cached), Some(changed)) if !self.may_affect_lists(&changed)? => {
                ListWithEtag { etag: cached.etag, list: None }
            }
            _ => build_conditional_list(build()?, &is_known),
        };

        self.cache_etag(key, &result.etag, checkpoint);
        Ok(result)
    }

    /// Builds the account's cache key for a request. A MISP server's lists also depend on what it has fetched.
    fn build_cache_key(&self, request: Option<&str>) -> Result<Option<CacheKey>, StoreError> {
        let fetches = if self.server_formats.is_some() { self.load_last_fetch_token()? } else { Vec::new() };
        Ok(request.map(|request| (self.account.id, domain::NATIVE.digest(&[request.as_bytes(), &fetches]))))
    }

    /// Finds a cached `ETag` that the client has, unless a local tag (a label on an event) has changed since.
    fn find_usable_etag(&self, key: Option<CacheKey>, is_known: &dyn Fn(&str) -> bool) -> Option<CachedEtag> {
        self.events.etags.0.get(&key?).filter(|cached| is_known(&cached.etag) && cached.local_tags == self.local_tags)
    }

    /// Caches an `ETag` with our position in the hub's changes. Skips a cancelled request, whose list is incomplete.
    fn cache_etag(&self, key: Option<CacheKey>, etag: &str, checkpoint: ReadCheckpoint) {
        if let Some(key) = key
            && !self.is_cancelled()
        {
            let entry = CachedEtag { etag: etag.to_owned(), checkpoint, local_tags: self.local_tags.clone() };
            self.events.etags.0.insert(key, entry);
        }
    }

    /// Whether changes to these events can affect a list. A hidden event without earlier versions cannot.
    fn may_affect_lists(&self, changed: &BTreeSet<ObjectUuid>) -> Result<bool, StoreError> {
        for event in changed.iter().filter(|event| self.handles_kind_of_event(event)) {
            match self.list_versions_for_server(event)?.as_slice() {
                [] => {}
                [only] if !only.is_withdrawn && matches!(self.decide_visibility(only)?, Visibility::Hidden) => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }
}

/// Computes the entity tag of a list, and drops the list if the client has it.
fn build_conditional_list<T: AsRef<str>>(list: T, is_known: &dyn Fn(&str) -> bool) -> ListWithEtag<T> {
    let etag = compute_etag(list.as_ref());
    ListWithEtag { list: if is_known(&etag) { None } else { Some(list) }, etag }
}

fn compute_etag(body: &str) -> String {
    let digest = domain::NATIVE.digest(&[b"index", body.as_bytes()]);
    format!("\"{}\"", HEXLOWER.encode(digest.get(..ETAG_BYTES).unwrap_or_default()))
}
