//! The inputs of derived objects, as far as a principal may see them.

use std::collections::BTreeSet;

use cresset_policy::MarkingClass;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::Reader;
use crate::catalog::TransferOrigin;
use crate::catalog::lineage::{self, LineageSource};
use crate::inputs::DerivationInput;
use crate::publish::derived::{ALL_VERSIONS, RaisedParts, may_quote};

/// The restrictions that an unpublished text has inherited from one input. They are stored with the text, so that they outlast
/// the versions that stated them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedMarkings {
    /// The newest version that was compared.
    compared: u64,
    /// Each [`MarkingClass`], encoded.
    classes: BTreeSet<Vec<u8>>,
}

impl InheritedMarkings {
    /// The recorded markings. `None` if any of them is damaged.
    fn decode_classes(&self) -> Option<Vec<MarkingClass>> {
        self.classes.iter().map(|encoded| minicbor::decode(encoded).ok()).collect()
    }
}

impl ObjectHandle {
    /// Refers to this version as an input of a derived object. Use it only for objects that the author's [`Reader`] returned.
    pub fn as_input(&self) -> DerivationInput {
        DerivationInput { uuid: self.object.uuid, version: Some(self.object.version) }
    }
}

impl Reader<'_> {
    /// The current version of each visible input of an object, in UUID order. Empty if the object is hidden, or if it is anonymous,
    /// because its inputs could reveal its origin.
    pub fn list_visible_inputs(&self, handle: &ObjectHandle) -> Result<Vec<ObjectHandle>, StoreError> {
        if handle.is_draft() || self.resolve_visibility(handle)?.grant().is_none_or(|grant| grant.is_anonymous()) {
            return Ok(Vec::new());
        }
        let named = self.access.catalog.load_inputs(handle.origin, &handle.object)?;
        let mut uuids = Vec::from_iter(named.into_iter().map(|(uuid, _)| uuid));
        uuids.dedup();
        uuids.iter().filter_map(|uuid| self.find_visible_current_version(uuid).transpose()).collect()
    }

    /// Adds to `inherited` what a text about `input` inherits from the versions that were stored since the last call.
    pub fn inherit_markings(
        &self,
        input: &DerivationInput,
        author_tlp: Tlp,
        inherited: &mut InheritedMarkings,
    ) -> Result<(), StoreError> {
        let catalog = &self.access.catalog;
        let Some(version) = input.version else { return Ok(()) };
        let Some(current) = catalog.current_version(&input.uuid)?.live() else { return Ok(()) };
        let source = LineageSource { uuid: input.uuid, version, origin: current.origin };

        // A version that waits for review may have any number, and must not make later calls skip those below it.
        let newest = current.object.version.0;
        let compared = inherited.compared.max(version.0);
        let mut decryptable = catalog.store.catalog.object_records(&input.uuid)?;
        decryptable.retain(|copy| copy.data_key.is_some() && copy.object.version.0 > compared);
        for later in BTreeSet::from_iter(decryptable.iter().map(|copy| copy.object.version)) {
            let raised = RaisedParts::from_later_versions(catalog, &source, &(later..=later), self.access.log.now())?
                .without_assumed_markings();
            inherited.classes.extend(raised.inherited_markings(author_tlp).map(codec::encode));
        }
        inherited.compared = compared.max(newest);
        Ok(())
    }

    /// Whether an unpublished text about `input` may go to those who get `view` of its current version. The author saw the parts
    /// up to the label `author_tlp`, and the text inherits every restriction that a later version has put on one of them.
    pub fn may_disclose_derived_text(
        &self,
        input: &DerivationInput,
        author_tlp: Tlp,
        stored_markings: Option<&InheritedMarkings>,
        view: &VerifiedView,
    ) -> Result<bool, StoreError> {
        let catalog = &self.access.catalog;
        let Some(current) = catalog.current_version(&input.uuid)?.live() else { return Ok(false) };
        let Some(version) = input.version.filter(|read| *read != current.object.version) else { return Ok(true) };

        // The text may quote a version that is now in quarantine.
        if version > current.object.version && self.is_newest_version_quarantined(&input.uuid)? {
            return Ok(false);
        }

        // A part that its owner has taken back from this hub is in no later version here.
        let source = LineageSource { uuid: input.uuid, version, origin: current.origin };
        if current.origin != self.access.log.me && lineage::load_withdrawal_reason(&catalog.store, &source)?.is_some() {
            return Ok(false);
        }

        let now = self.access.log.now();

        // Find the parts that the later versions, as far as they are still stored, mark more strictly. For example, an
        // analyst quotes a TLP:GREEN address, and a later version makes that address TLP:RED.
        let raised = RaisedParts::from_later_versions(catalog, &source, &ALL_VERSIONS, now)?;
        let mut inherited = Vec::from_iter(raised.inherited_markings(author_tlp).cloned());

        // Add what was recorded from versions that may be gone.
        if let Some(stored_markings) = stored_markings {
            let Some(classes) = stored_markings.decode_classes() else { return Ok(false) };
            inherited.extend(classes);
        }

        // If some versions cannot be compared, assume that the text may quote any part.
        if raised.has_gaps
            && let Some(summary) = catalog.load_summary(&current)?
        {
            inherited.extend(summary.classes);
        }

        Ok(view_permits_quoting_all_parts(view, &inherited, now))
    }

    /// When a version was news: when it was stored here or, if it came as history, when it was first released.
    pub fn load_report_time(&self, handle: &ObjectHandle) -> Result<UnixSeconds, StoreError> {
        Ok(self.access.load_history_release_time(handle)?.unwrap_or(handle.stored))
    }

    /// Where an object comes from if it came by transfer, unless its origin must not be named.
    pub fn find_transfer_origin(&self, authorised: &AuthorisedView) -> Result<Option<TransferOrigin>, StoreError> {
        if authorised.grant().is_anonymous() {
            return Ok(None);
        }
        let snapshot = self.access.log.membership.snapshot();
        self.access.catalog.find_transfer_origin(
            &snapshot.roster,
            &authorised.handle().origin,
            authorised.view().share(),
        )
    }

    /// A short origin label for an import, such as `FI in north`. Verifies the origin, so call it only for displayed rows.
    pub fn describe_import_origin(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<Option<String>, StoreError> {
        if grant.is_anonymous() {
            return Ok(None);
        }

        let Some(record) = handle.record.as_deref() else { return Ok(None) };
        self.access.catalog.describe_import_origin(&self.access.log.membership.snapshot(), record)
    }

    fn find_visible_current_version(&self, uuid: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        let Some(handle) = self.current_handle(uuid)? else { return Ok(None) };
        Ok(self.resolve_visibility(&handle)?.grant().map(|_| handle))
    }
}

/// Whether, for each of `parts`, the readers of `view` already see a unit whose marking allows quoting such a part.
fn view_permits_quoting_all_parts(view: &VerifiedView, parts: &[MarkingClass], now: UnixSeconds) -> bool {
    let visible = Vec::from_iter(BTreeSet::from_iter(view.units().markings()).into_iter().map(MarkingClass::from));
    parts.iter().all(|part| visible.iter().any(|class| may_quote(class, part, now)))
}
