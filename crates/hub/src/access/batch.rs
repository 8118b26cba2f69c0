//! Opens many objects with a few reads of the store.

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::handle::ObjectHandle;
use super::reader::{AuthorisedView, Reader};

impl Reader<'_> {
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
            // An error comes again with the call of `open`.
            let profile = self.access.new_profile(handle, summary).ok()?;
            let grant = is_small.then(|| self.decide(handle, profile.clone(), None).ok()?.grant()).flatten();
            let grant = grant.filter(|grant| grant.strictest_tlp() != Tlp::Red);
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
