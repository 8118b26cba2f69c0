//! Reads documents that are not published yet, under the same policy as stored objects.

use std::collections::BTreeSet;

use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::Reader;
use crate::catalog::{CatalogSummary, DraftProfile};

impl Reader<'_> {
    /// [`Self::open`] for a [draft](super::AccessService::draft_handle), whose whole view the caller supplies.
    pub fn open_draft(&self, handle: &ObjectHandle, whole: VerifiedView) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.decide_draft_access(handle, &whole) else { return Ok(None) };
        let Some(authorised) = self.redact_view_for_grant(handle, grant, whole) else { return Ok(None) };
        self.record_read_if_red(&authorised)?;
        Ok(Some(authorised))
    }

    /// Whether and how the principal sees a [draft](super::AccessService::draft_handle), whose whole view the caller supplies.
    pub fn decide_draft_access(&self, handle: &ObjectHandle, whole: &VerifiedView) -> Option<ReadGrant> {
        let profile = self.access.build_and_cache_draft_profile(handle, whole)?;
        self.decide_visibility(handle, profile, Some(whole)).ok()?.grant()
    }

    /// [`Self::open_draft`] for a part of a draft that has the profile `whole`. Memoise nothing under its grant.
    pub fn open_draft_part(
        &self,
        handle: &ObjectHandle,
        whole: &DraftProfile,
        part: VerifiedView,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.decide_draft_part_access(handle, whole, &part) else { return Ok(None) };
        let Some(authorised) = self.redact_view_for_grant(handle, grant, part) else { return Ok(None) };
        self.record_read_if_red(&authorised)?;
        Ok(Some(authorised))
    }

    /// [`Self::decide_draft_access`] for a part of a draft that has the profile `whole`.
    pub fn decide_draft_part_access(
        &self,
        handle: &ObjectHandle,
        whole: &DraftProfile,
        part: &VerifiedView,
    ) -> Option<ReadGrant> {
        // The markings of the other parts count too: one of them can make the whole draft anonymous.
        let mut summary = CatalogSummary::from_units(part.units(), self.access.schema_of(part))?;
        let present = BTreeSet::from_iter(summary.classes.iter().cloned());
        summary.classes.extend(whole.classes.difference(&present).cloned());

        let profile = self.access.new_profile(handle, summary).ok()?;
        self.decide_visibility(handle, profile, Some(part)).ok()?.grant()
    }
}
