//! Opens many objects, or decides on them, with a few reads of the store.

use std::sync::Arc;

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::cache::ObjectProfile;
use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::Reader;
use crate::catalog::CatalogSummary;

impl<'a> Reader<'a> {
    /// The grant for each of a few hundred current versions; `None` if it is hidden or unreadable.
    ///
    /// Unlike [`Self::resolve_visibility`], this suits a pass over all objects, because it does not fill the cache.
    pub fn decide_grants<'r>(
        &'r self,
        handles: &'r [ObjectHandle],
    ) -> Result<impl Iterator<Item = Result<Option<ReadGrant>, StoreError>> + use<'r, 'a>, StoreError> {
        let (positions, records) = list_stored_records(handles);
        let mut profiles: Vec<Option<Arc<ObjectProfile>>> = vec![None; handles.len()];

        // Returning `None` leaves the objects themselves unopened.
        self.access.catalog.open_small_versions(&records, |record_index, summary, _| {
            let position = *positions.get(record_index)?;
            // After an error the summary is read again, which reports it.
            *profiles.get_mut(position)? = self.access.new_profile(handles.get(position)?, summary).ok();
            None::<()>
        })?;

        // Policy is asked only when the caller takes an item.
        Ok(handles.iter().zip(profiles).map(move |(handle, profile)| self.decide_grant_prefetched(handle, profile)))
    }

    /// Caches a profile only if the object had to be opened: for lack of a stored summary, or to index its victims.
    fn decide_grant_prefetched(
        &self,
        handle: &ObjectHandle,
        prefetched: Option<Arc<ObjectProfile>>,
    ) -> Result<Option<ReadGrant>, StoreError> {
        let profile = match prefetched {
            Some(profile) if self.access.cache.get(handle).is_none() => profile,
            _ => return Ok(self.resolve_visibility(handle)?.grant()),
        };

        let grant = self.decide_visibility(handle, profile.clone(), None)?.grant();
        if profile.has_memos() {
            self.access.cache.insert(&profile);
        }
        Ok(grant)
    }

    /// Opens the objects that are small and show no TLP:RED, so that reading ahead needs little memory and no access log entry.
    /// `None` means that the object was skipped: use [`Self::open`] for it.
    ///
    /// Opened objects are not cached, because one large result would fill the cache.
    pub fn open_small_objects(&self, handles: &[ObjectHandle]) -> Result<Vec<Option<AuthorisedView>>, StoreError> {
        let (positions, records) = list_stored_records(handles);

        // The catalog first passes each summary, and opens only the objects that get a grant.
        let opened = self.access.catalog.open_small_versions(&records, |record_index, summary, is_small| {
            let position = *positions.get(record_index)?;
            let handle = handles.get(position)?;
            let grant = self.decide_grant_or_cache_profile(handle, summary, is_small)?;
            Some((position, handle, grant))
        })?;

        let mut views: Vec<_> = handles.iter().map(|_| None).collect();
        for ((position, handle, grant), unredacted) in opened {
            if let Some(view) = views.get_mut(position) {
                *view = self.redact_view_for_grant(handle, grant, unredacted);
            }
        }
        Ok(views)
    }

    /// The grant for an object that may be opened in a batch. Any other has its profile cached for [`Self::open`].
    fn decide_grant_or_cache_profile(
        &self,
        handle: &ObjectHandle,
        summary: CatalogSummary,
        is_small: bool,
    ) -> Option<ReadGrant> {
        // Errors can be ignored here, because the later call to `open` reports them.
        let profile = self.access.new_profile(handle, summary).ok()?;
        if is_small && let Some(grant) = self.decide_non_red_grant(handle, &profile) {
            return Some(grant);
        }

        if self.access.cache.get(handle).is_none() {
            self.access.cache.insert(&profile);
        }
        None
    }

    /// The grant for an object. `None` if it is hidden, shows TLP:RED, or the store fails.
    fn decide_non_red_grant(&self, handle: &ObjectHandle, profile: &Arc<ObjectProfile>) -> Option<ReadGrant> {
        let visibility = self.decide_visibility(handle, profile.clone(), None).ok()?;
        visibility.grant().filter(|grant| grant.strictest_tlp() != Tlp::Red)
    }
}

/// The positions of the handles that have a record, and those records. Drafts have none.
fn list_stored_records(handles: &[ObjectHandle]) -> (Vec<usize>, Vec<&ObjectRecord>) {
    handles.iter().enumerate().filter_map(|(position, handle)| Some((position, handle.record.as_deref()?))).unzip()
}
