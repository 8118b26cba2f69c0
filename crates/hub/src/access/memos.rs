//! Caches values that are derived from the visible part of an object, for all readers who see the same part.

use std::sync::Arc;

use cresset_interop::background::is_catalogue;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::grant::ReadGrant;
use super::handle::{Memo, ObjectHandle};
use super::open::AuthorisedView;
use super::reader::{ReadExtent, Reader};

/// The attributes of an object whose sightings a principal may see, sorted.
pub(crate) struct TimedAttributes(Box<[ObjectUuid]>);

impl TimedAttributes {
    pub(crate) fn contains(&self, attribute: &ObjectUuid) -> bool {
        self.0.binary_search(attribute).is_ok()
    }
}

impl Memo for TimedAttributes {
    fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

impl Reader<'_> {
    /// Computes and caches a value from the visible part of an object, such as its line in a list. `make` should read only
    /// top-level fields such as the title, because the read is logged only if those are TLP:RED.
    pub fn derive_cached<T: Memo>(
        &self,
        handle: &ObjectHandle,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        let Some(grant) = self.resolve_visibility(handle)?.grant() else { return Ok(None) };
        self.derive_cached_under_grant(handle, &grant, || self.access.open_unredacted(handle), make)
    }

    /// [`Self::derive_cached`] for a [draft](super::AccessService::draft_handle), whose whole view `load` supplies.
    pub fn get_or_compute_draft_memo<T: Memo>(
        &self,
        handle: &ObjectHandle,
        load: impl FnOnce() -> Result<Option<VerifiedView>, StoreError>,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        // A cached summary is enough, unless the draft's values must be compared with the principal's assets.
        if let Some(profile) = self.access.cache.get(handle)
            && self.principal().victim_scope().is_none()
        {
            let Some(grant) = self.decide_visibility(handle, profile, None)?.grant() else { return Ok(None) };
            return self.derive_cached_under_grant(handle, &grant, load, make);
        }

        let Some(whole) = load()? else { return Ok(None) };
        let Some(grant) = self.decide_draft_access(handle, &whole) else { return Ok(None) };
        self.derive_cached_under_grant(handle, &grant, || Ok(Some(whole)), make)
    }

    fn derive_cached_under_grant<T: Memo>(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        load: impl FnOnce() -> Result<Option<VerifiedView>, StoreError>,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        self.log_read_if_red(grant.shows_tlp_red_metadata(), handle)?;
        if let Some(memo) = grant.find_memo() {
            self.record_read(handle, grant, ReadExtent::Content);
            return Ok(Some(memo));
        }

        let Some(unredacted) = load()? else { return Ok(None) };
        let Some(authorised) = self.redact_view_for_grant(handle, grant.clone(), unredacted) else { return Ok(None) };
        let Some(value) = make(authorised) else { return Ok(None) };
        Ok(Some(self.memoise(grant, || value)))
    }

    /// Whether [`Self::derive_cached`] would find its value in the cache.
    pub fn is_memoised<T: Memo>(&self, grant: &ReadGrant) -> bool {
        grant.find_memo::<T>().is_some()
    }

    /// The value that [`Self::memoise`] has cached for a grant.
    pub fn find_memo<T: Memo>(&self, grant: &ReadGrant) -> Option<Arc<T>> {
        grant.find_memo()
    }

    /// Caches a computed value for all grants that show the same part of a version.
    pub fn memoise<T: Memo>(&self, grant: &ReadGrant, make: impl FnOnce() -> T) -> Arc<T> {
        grant.find_memo().unwrap_or_else(|| {
            let memo = Arc::new(make());
            grant.add_memo(memo.clone());
            self.access.cache.insert(&grant.profile);
            memo
        })
    }

    /// The attributes whose sighting times the principal may see. `None` if the object is hidden or unreadable.
    pub(crate) fn load_attributes_with_visible_times(
        &self,
        handle: &ObjectHandle,
    ) -> Result<Option<Arc<TimedAttributes>>, StoreError> {
        let Some(grant) = self.resolve_visibility(handle)?.grant() else { return Ok(None) };
        if let Some(memo) = grant.find_memo() {
            return Ok(Some(memo));
        }

        let Some(whole) = self.access.open_unredacted(handle)? else { return Ok(None) };
        let mut timed = grant.list_attributes_with_visible_times(&whole, self.access.schema_of(&whole));
        timed.sort_unstable();
        Ok(Some(self.memoise(&grant, || TimedAttributes(timed.into()))))
    }

    /// Whether an opened object is a catalogue, which never counts as a report. A partial view does not tell.
    pub fn detect_and_remember_catalogue(&self, authorised: &AuthorisedView) -> bool {
        if !authorised.is_partial()
            && !self.is_known_catalogue(authorised.grant())
            && is_catalogue(authorised.view().units())
        {
            self.memoise(authorised.grant(), || CatalogueMark);
            return true;
        }
        self.is_known_catalogue(authorised.grant())
    }

    /// Whether [`Self::detect_and_remember_catalogue`] has recognised this version before, so that it need not be opened again.
    pub fn is_known_catalogue(&self, grant: &ReadGrant) -> bool {
        self.is_memoised::<CatalogueMark>(grant)
    }
}

/// Cached for catalogues only, which are few, large and candidates for most topics.
struct CatalogueMark;

impl Memo for CatalogueMark {
    fn heap_bytes(&self) -> usize {
        0
    }
}
