//! Caches the entity tags of lists, so that polling an unchanged list does not rebuild it.

use std::collections::BTreeSet;

use cresset_hub::access::Visibility;
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::EventReader;
use super::caches::CachedEtag;

/// The same length as MISP's entity tags, which are SHA-1 hashes.
const ETAG_BYTES: usize = 20;

/// A list with its entity tag, which is computed from the body so that hidden events cannot change it.
pub(crate) struct ListWithEtag<T> {
    pub(crate) etag: String,
    /// `None` if the client has it already.
    pub(crate) list: Option<T>,
}

impl EventReader<'_> {
    /// Builds a list, unless `is_known` accepts its entity tag.
    ///
    /// `request` is the cache key. Pass `None` if the list depends on more than published events, sightings and local tags.
    pub(crate) fn tagged<T: AsRef<str>, E: From<StoreError>>(
        &self,
        request: Option<&str>,
        is_known: impl Fn(&str) -> bool,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<ListWithEtag<T>, E> {
        let cache = &self.events.etags.0;
        let fetches = if self.server_formats.is_some() { self.fetch_mark()? } else { Vec::new() };
        let key = request.map(|request| (self.account.id, domain::NATIVE.digest(&[request.as_bytes(), &fetches])));
        let known = key.and_then(|key| cache.get(&key));
        let known = known.filter(|known| is_known(&known.etag) && known.local_tags == self.local_tags);
        let (checkpoint, changed) = self.objects.changed_since(known.as_ref().map(|known| &known.checkpoint))?;
        let tagged = match known.zip(changed) {
            Some((known, changed)) if !self.may_notice(&changed)? => ListWithEtag { etag: known.etag, list: None },
            _ => {
                let list = build()?;
                let digest = domain::NATIVE.digest(&[b"index", list.as_ref().as_bytes()]);
                let etag = format!("\"{}\"", HEXLOWER.encode(digest.get(..ETAG_BYTES).unwrap_or_default()));
                ListWithEtag { list: (!is_known(&etag)).then_some(list), etag }
            }
        };
        // A cancelled scan ends early, and its list is incomplete.
        if let Some(key) = key.filter(|_| !self.is_cancelled()) {
            cache
                .insert(key, CachedEtag { etag: tagged.etag.clone(), checkpoint, local_tags: self.local_tags.clone() });
        }
        Ok(tagged)
    }

    /// Whether changes to these events can affect a list. A hidden event without earlier versions cannot.
    fn may_notice(&self, changed: &BTreeSet<ObjectUuid>) -> Result<bool, StoreError> {
        for event in changed.iter().filter(|event| self.covers(event)) {
            match self.objects.versions(event)?.as_slice() {
                [] => {}
                [only] if !only.is_withdrawn && matches!(self.visibility(only)?, Visibility::Hidden) => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }
}
