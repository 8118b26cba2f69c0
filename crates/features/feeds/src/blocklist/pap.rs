//! Detects whether a block list is empty because PAP (Permissible Actions Protocol) labels forbid blocking.

use cresset_hub::access::{ObjectHandle, ReadCheckpoint, Reader};
use cresset_interop::benign::Guard;
use cresset_provenance::StoreError;

use super::filter::BlockListFilter;
use super::object::{BlockListExtract, ExtractedValue};

/// The newest objects that are searched. The result is only a hint, and must not cost a pass over a large hub.
const SEARCHED_MAX: usize = 1_000;

/// The result of a search for an object that PAP keeps out of a list. It spares the next poll that search.
#[derive(Clone)]
pub(super) struct PapFinding {
    pub(super) withheld: Option<ObjectHandle>,
    checkpoint: ReadCheckpoint,
    guard_generation: u64,
}

pub(super) struct PapExclusionCheck<'a> {
    pub(super) guard: &'a Guard,
    /// `None` matches all values.
    pub(super) filter: Option<&'a BlockListFilter>,
}

impl PapExclusionCheck<'_> {
    /// Helps to explain an empty block list: looks for one object, stored at or after `since`, whose usage
    /// restriction (PAP label) forbids blocking its values. Clients poll often, so the result is passed back in as
    /// `earlier`: while it holds, only changed objects are searched.
    pub(super) fn find_object_withheld_by_pap(
        &self,
        reader: &Reader<'_>,
        since: u64,
        earlier: Option<PapFinding>,
    ) -> Result<PapFinding, StoreError> {
        // The earlier result is void if the list of known benign values (the guard) has changed.
        let guard_generation = self.guard.generation();
        let earlier = earlier.filter(|finding| finding.guard_generation == guard_generation);

        // `checkpoint` is where the next search resumes. `changed` is `None` if everything must be checked again.
        let (checkpoint, changed) = reader.find_changes_since(earlier.as_ref().map(|finding| &finding.checkpoint))?;

        let withheld = match (changed, earlier.and_then(|finding| finding.withheld)) {
            // The object that was found last time still qualifies.
            (Some(changed), Some(known)) if known.stored.0 >= since && !changed.contains(&known.object.uuid) => {
                Some(known)
            }

            // Nothing was withheld last time, so only a changed object can be now.
            (Some(changed), None) => {
                let handles = changed.iter().filter_map(|uuid| reader.current_handle(uuid).transpose());
                self.find_first_withheld(reader, since, handles)?
            }

            // There is no usable earlier result. Search only the newest objects, as the answer is just a hint.
            _ => {
                let newest = reader.ignoring_pap().list_newest_visible_objects(SEARCHED_MAX)?;
                self.find_first_withheld(reader, since, newest.into_iter().map(|object| Ok(object.handle)))?
            }
        };

        Ok(PapFinding { withheld, checkpoint, guard_generation })
    }

    fn find_first_withheld(
        &self,
        reader: &Reader<'_>,
        since: u64,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
    ) -> Result<Option<ObjectHandle>, StoreError> {
        for handle in handles {
            let handle = handle?;
            if handle.stored.0 >= since && self.is_withheld(reader, &handle)? {
                return Ok(Some(handle));
            }
        }
        Ok(None)
    }

    /// Whether the object has matching values that the reader may read, but PAP excludes all of them.
    pub(super) fn is_withheld(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let lenient = reader.ignoring_pap();
        let Some(readable) = lenient.resolve_visibility(handle)?.grant() else { return Ok(false) };
        if reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.digest() == readable.digest()) {
            return Ok(false);
        }
        Ok(self.has_matching_values(&lenient, handle)? && !self.has_matching_values(reader, handle)?)
    }

    pub(super) fn has_matching_values(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let matches = |value: &ExtractedValue| {
            let form = value.form();
            self.filter.is_none_or(|filter| {
                filter.matches_kind_and_syntax(form) && filter.allows_tlp_and_syntax(form, value.tlp)
            }) && !form.is_benign(&value.text, self.guard)
        };
        Ok(reader.read_extract::<BlockListExtract>(handle)?.is_some_and(|extracted| extracted.rows.iter().any(matches)))
    }
}
