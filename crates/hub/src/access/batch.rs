//! Opens many objects with a few reads of the store.

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::handle::ObjectHandle;
use super::reader::{AuthorisedView, Reader};

/// Objects that [`Reader::open_all`] holds in memory at a time.
const BATCH: usize = 64;

impl<'a> Reader<'a> {
    /// [`Self::open`] for each handle, in order.
    pub fn open_all<'r>(
        &'r self,
        handles: &'r [ObjectHandle],
    ) -> impl Iterator<Item = Result<Option<AuthorisedView>, StoreError>> + use<'r, 'a> {
        handles.chunks(BATCH).flat_map(move |batch| {
            let (opened, failure) = match self.open_small(batch) {
                Ok(opened) => (opened, None),
                Err(error) => (Vec::new(), Some(Err(error))),
            };
            let rest = move |(view, handle): (Option<AuthorisedView>, &ObjectHandle)| match view {
                Some(view) => Ok(Some(view)),
                None => self.open(handle),
            };
            failure.into_iter().chain(opened.into_iter().zip(batch).map(rest))
        })
    }

    /// Opens those of the objects that are small and show no TLP:RED, so that reading ahead needs little memory and no entry in the
    /// access log. `None` says nothing about an object: ask [`Self::open`].
    ///
    /// What it opens stays out of the cache, which one large result would fill.
    pub fn open_small(&self, handles: &[ObjectHandle]) -> Result<Vec<Option<AuthorisedView>>, StoreError> {
        let stored =
            handles.iter().enumerate().filter_map(|(at, handle)| Some(((at, handle), handle.record.as_deref()?)));
        let (stored, records): (Vec<_>, Vec<_>) = stored.unzip();
        let opened = self.access.catalog.open_small(&records, |number, summary, is_small| {
            let (at, handle) = *stored.get(number)?;
            let profile = self.access.new_profile(handle, summary);
            let grant =
                self.grant(handle, profile.clone()).filter(|grant| is_small && grant.strictest_tlp() != Tlp::Red);
            if grant.is_none() && self.access.cache.get(handle).is_none() {
                // For the call of `open` that follows.
                self.access.cache.insert(&profile);
            }
            Some((at, handle, grant?))
        })?;
        let mut views: Vec<_> = handles.iter().map(|_| None).collect();
        for ((at, handle, grant), whole) in opened {
            if let Some(view) = views.get_mut(at) {
                *view = self.authorise(handle, grant, whole);
            }
        }
        Ok(views)
    }
}
