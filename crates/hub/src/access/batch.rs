//! Opens many objects with a few reads of the store.

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::handle::ObjectHandle;
use super::reader::{AuthorisedView, Reader};

impl Reader<'_> {
    /// Opens the objects that are small and show no TLP:RED, so that reading ahead needs little memory and no access log entry.
    /// `None` means that the object was skipped: use [`Self::open`] for it.
    ///
    /// Opened objects are not cached, because one large result would fill the cache.
    pub fn open_small(&self, handles: &[ObjectHandle]) -> Result<Vec<Option<AuthorisedView>>, StoreError> {
        let stored =
            handles.iter().enumerate().filter_map(|(at, handle)| Some(((at, handle), handle.record.as_deref()?)));
        let (stored, records): (Vec<_>, Vec<_>) = stored.unzip();
        let opened = self.access.catalog.open_small(&records, |number, summary, is_small| {
            let (at, handle) = *stored.get(number)?;
            // Errors can be ignored here, because the later call to `open` reports them.
            let profile = self.access.new_profile(handle, summary).ok()?;
            let grant = is_small.then(|| self.decide(handle, profile.clone(), None).ok()?.grant()).flatten();
            let grant = grant.filter(|grant| grant.strictest_tlp() != Tlp::Red);
            if grant.is_none() && self.access.cache.get(handle).is_none() {
                // Cache the profile for the later call to `open`.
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
