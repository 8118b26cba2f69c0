//! Groups objects into independent sources, so that a report counts once however many hubs carry it.
//!
//! An object that copies another belongs to that one's source. Any other belongs to its creator, or to its hub if it names none.
//! Copies never join two creators: a hub that relays a report is still a source of its own reports.

mod grouper;
mod object;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_interop::indicator::indicators;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

pub use self::grouper::{Reporter, SourceGrouper, SourceGroups};
pub use self::object::ObjectSource;
use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::list::VisibleObject;
use super::reader::Reader;
use super::service::AccessService;

impl Reader<'_> {
    /// Groups visible objects into sources. They are opened only if they have several creators, and that read is not logged.
    pub fn group_by_source(&self, objects: &[VisibleObject]) -> Result<SourceGroups, StoreError> {
        self.access.group_by_source(objects)
    }

    /// A grouper for objects that this reader has returned.
    pub fn source_grouper(&self) -> SourceGrouper {
        SourceGrouper::new(self.access)
    }
}

impl AccessService {
    /// Groups current versions into sources without any policy, for the operator. Unreadable ones are left out.
    pub fn group_records_by_source(&self, records: Vec<ObjectRecord>) -> Result<SourceGroups, StoreError> {
        let mut objects = Vec::new();
        for handle in records.into_iter().map(ObjectHandle::from) {
            objects.extend(
                self.load_profile(&handle)?
                    .map(|profile| VisibleObject { handle, grant: ReadGrant::allow_all(profile) }),
            );
        }
        self.group_by_source(&objects)
    }

    fn group_by_source(&self, objects: &[VisibleObject]) -> Result<SourceGroups, StoreError> {
        let unopened =
            |visible: &VisibleObject| Arc::new(ObjectSource::new(&visible.handle, &visible.grant, None::<u8>));
        let mut sources = Vec::from_iter(objects.iter().map(unopened));
        if ObjectSource::have_several_creators(sources.iter().map(|source| &**source)) {
            for (object, source) in objects.iter().zip(&mut sources) {
                if let Some(opened) = self.load_source_with_values(object)? {
                    *source = opened;
                }
            }
        }
        Ok(SourceGrouper::new(self).group_by_source(&Vec::from_iter(sources.iter().map(|source| &**source))))
    }

    fn load_source_with_values(&self, object: &VisibleObject) -> Result<Option<Arc<ObjectSource>>, StoreError> {
        let VisibleObject { handle, grant } = object;
        if let Some(known) = grant.find_memo() {
            return Ok(Some(known));
        }

        let Some(whole) = self.open_unredacted(handle)? else { return Ok(None) };
        let schema = self.schema_of(&whole);
        let Some(view) = grant.redact(whole, schema) else { return Ok(None) };
        let source = Arc::new(ObjectSource::from_indicators(handle, grant, indicators(schema, &view)));

        // A small object that was read in a batch is not in the cache, and is cheap to read again.
        if self.cache.get(handle).is_some_and(|cached| Arc::ptr_eq(&cached, &grant.profile)) {
            grant.add_memo(source.clone());
            self.cache.insert(&grant.profile);
        }
        Ok(Some(source))
    }
}
