//! Detects whether a block list is empty because PAP (Permissible Actions Protocol) labels forbid blocking.

use std::collections::BTreeSet;

use cresset_hub::access::{AuthorisedView, Memo, ObjectHandle, Reader};
use cresset_interop::Formats;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::BlockListForm;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::table::BlockValueTable;

/// The types and labels of an object's blockable values, without the values themselves.
struct BlockableValueTypes(BTreeSet<(BlockListForm, Tlp)>);

impl Memo for BlockableValueTypes {
    fn bytes(&self) -> usize {
        self.0.len() * size_of::<(BlockListForm, Tlp)>()
    }
}

pub(super) struct PapExclusionCheck<'a, F> {
    pub(super) formats: &'a Formats,
    pub(super) guard: &'a Guard,
    /// Whether the list would include a value of this type and label.
    pub(super) wants: F,
}

impl<F: Fn(BlockListForm, Tlp) -> bool> PapExclusionCheck<'_, F> {
    /// Whether the object has matching values that the reader may read, but PAP excludes all of them.
    pub(super) fn is_withheld(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let lenient = reader.without_pap();
        let Some(readable) = lenient.visibility(handle)?.grant() else { return Ok(false) };
        if reader.visibility(handle)?.grant().is_some_and(|grant| grant.digest() == readable.digest()) {
            return Ok(false);
        }
        Ok(self.has_values(&lenient, handle)? && !self.has_values(reader, handle)?)
    }

    pub(super) fn has_values(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let sorts = reader.derive(handle, |authorised: AuthorisedView| {
            let table = BlockValueTable::new(&authorised, self.formats, self.guard);
            let blockable = table.rows.iter().filter(|row| !row.is_benign);
            Some(BlockableValueTypes(blockable.map(|row| (row.form, row.tlp)).collect()))
        })?;
        Ok(sorts.is_some_and(|sorts| sorts.0.iter().any(|(form, tlp)| (self.wants)(*form, *tlp))))
    }
}
