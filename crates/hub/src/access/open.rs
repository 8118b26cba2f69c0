//! The read path: how a stored object reaches a principal. The entry function is [`Reader::open`].
//!
//! A principal is an authenticated person or system. An object consists of units, such as attributes and tags, and each unit has
//! a marking (TLP and other handling rules). See `protocol-spec/06-policy.md`, sections 4 to 6, for decisions and obligations.
//!
//! The caller brings a handle, which names one stored version. Look-ups such as [`Reader::get`] hand out only current versions
//! that are neither held nor withdrawn; `open` does not check that again.
//!
//! # Steps
//!
//! 1. Load the object's profile: its distinct markings, from the catalog's summary.
//! 2. Decide (`visibility.rs`, `decision.rs`). Each marking must pass the fixed limits of the output and then the policy engine.
//!    If the principal has assets (its own networks and domains), victims outside them are hidden too, which may need the
//!    decrypted content already. The result is a grant.
//! 3. Decrypt and verify the stored content.
//! 4. Apply the grant: drop the hidden units, redact the rest as policy demands, and remove any attachment key.
//!    A read of TLP:AMBER or stricter goes to the activity record (`recording.rs`).
//! 5. Write to the access log if the result has a TLP:RED unit.
//!
//! # Invariants
//!
//! - Only this module can build an [`AuthorisedView`], and only by applying a grant.
//! - Every read asks the policy engine that was in force when the reader was made.
//!   The cache holds profiles, not grants. The one exception is an
//!   [author](Reader::unredacted_if_author) who reads their own local document, without policy, output limits or assets.
//!   The caller must establish authorship, and an assistant is never an author.
//! - The output and the assets can only narrow what policy permits. Internal callers can lift the assets or the PAP check
//!   (`ignoring_assets`, `ignoring_pap`), and must then check the result before they serve it.
//! - An object that policy hides is not opened, unless its summary is missing and must be computed first.
//! - If any visible unit must be anonymous, the whole object is.
//!
//! # What is refused
//!
//! A unit is left out if:
//!
//! - it is under embargo, and is read by another organisation, an assistant, or a third party's output without full markings;
//! - it is outside a transfer's boundary;
//! - an assistant reads, and the unit is above its TLP ceiling or for the organisation only;
//! - policy denies it, or demands a second person's approval;
//! - it is TLP:RED, and the caller has not [asked for that](Reader::with_red);
//! - the output may not carry it, such as TLP:RED to a machine, or an exercise in a format that cannot say so;
//! - it is about a victim outside the principal's assets.
//!
//! The whole object is refused if:
//!
//! - its top-level unit is left out, or its origin or this hub is not in the roster;
//! - the version is in quarantine;
//! - it has an internal format, such as a partner's roster, that the reader was not made for;
//! - it is raw telemetry for another organisation or an AI assistant, and names no victim within the principal's assets;
//! - it is erased or damaged, or it must be redacted and has a marking that its summary lacks.
//!
//! Each of these yields `None`, as an absent or withdrawn object does in [`Reader::get`], so the result does not tell whether the
//! object exists. If the access log cannot be written, the read fails and returns no content.

use cresset_interop::attachment::without_key;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::grant::{ReadGrant, Visibility};
use super::handle::ObjectHandle;
use super::reader::Reader;
use super::recording::ReadExtent;
use crate::catalog::{SearchTerm, is_leading_or_metadata_unit};

/// What a principal may see of an object, with all redaction obligations applied. Only a [`Reader`] makes one.
pub struct AuthorisedView {
    handle: ObjectHandle,
    grant: ReadGrant,
    view: VerifiedView,
    is_partial: bool,
}

impl AuthorisedView {
    /// The object version.
    pub fn handle(&self) -> &ObjectHandle {
        &self.handle
    }

    /// The grant under which the view was created.
    pub fn grant(&self) -> &ReadGrant {
        &self.grant
    }

    /// The visible units.
    pub fn view(&self) -> &VerifiedView {
        &self.view
    }

    /// Whether elements were left out because the caller does not need them, as by [`Reader::open_matching`].
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Cuts the view down to its beginning.
    pub(super) fn truncate_to_leading_units(self, schema: &dyn Schema) -> Self {
        let view = self.view.only(|position, unit, _| is_leading_or_metadata_unit(schema, position, unit));
        Self { view, is_partial: true, ..self }
    }

    /// The visible units, by value.
    pub fn into_view(self) -> VerifiedView {
        self.view
    }
}

impl Reader<'_> {
    /// Opens the version that `handle` names, and returns the part that the principal may see.
    ///
    /// Returns `None` if the object is hidden, erased or damaged. Fails if the store does, including when a read of
    /// TLP:RED cannot be logged.
    pub fn open(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        // 1. Load the object's markings from its summary.
        let Some(profile) = self.access.load_profile(handle)? else { return Ok(None) };

        // 2. Decide which markings this principal may see on this output, and with which redactions.
        let grant = match self.decide_visibility(handle, profile, None)? {
            Visibility::Visible(grant) => grant,
            Visibility::Hidden | Visibility::Unreadable => return Ok(None),
        };

        // 3. Decrypt and verify the stored content.
        let Some(unredacted) = self.access.open_unredacted(handle)? else { return Ok(None) };

        // 4. Remove everything that the grant does not show, and any attachment key.
        let Some(authorised) = self.redact_view_for_grant(handle, grant, unredacted) else { return Ok(None) };

        // 5. Log a read of TLP:RED before the caller gets the content.
        self.record_read_if_red(&authorised)?;
        Ok(Some(authorised))
    }

    /// The current version of an object; `None` if it is absent, withdrawn or hidden.
    pub fn get(&self, id: &ObjectUuid) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(handle) = self.current_handle(id)? else { return Ok(None) };
        self.open(&handle)
    }

    /// Like [`Self::open`], but may leave out the elements that have none of the terms, as
    /// [`Catalog::open_matching`](crate::catalog::Catalog::open_matching) does. The rest is shown as in the whole view.
    ///
    /// A hidden unit can be the reason why an element is included, so serve only what matches in the returned view.
    pub fn open_matching(
        &self,
        handle: &ObjectHandle,
        any_of: &[SearchTerm],
    ) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.resolve_visibility(handle)?.grant() else { return Ok(None) };
        let Some(authorised) = self.open_matching_elements_unlogged(handle, grant, any_of)? else { return Ok(None) };

        if authorised.is_partial {
            // That a value is absent says something about the units that were left out, too.
            self.log_read_if_red(authorised.grant.strictest_tlp() == Tlp::Red, handle)?;
        } else {
            self.record_read_if_red(&authorised)?;
        }
        Ok(Some(authorised))
    }

    /// Like [`Self::open`], but bypasses the cache. For exports that read every object once.
    pub fn open_uncached(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.decide_grant_uncached(handle)? else { return Ok(None) };
        let Some(authorised) = self.open_without_access_log(handle, grant)? else { return Ok(None) };
        self.record_read_if_red(&authorised)?;
        Ok(Some(authorised))
    }

    /// Opens a stored version without logging the read.
    pub(super) fn open_without_access_log(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        Ok(self.access.open_unredacted(handle)?.and_then(|whole| self.redact_view_for_grant(handle, grant, whole)))
    }

    /// [`Self::open_matching`] without logging the read.
    pub(super) fn open_matching_elements_unlogged(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
        any_of: &[SearchTerm],
    ) -> Result<Option<AuthorisedView>, StoreError> {
        // The asset filter compares each text with the victims of all elements.
        let record = match handle.record.as_deref() {
            Some(record) if grant.victim_filter_digest().is_none() => record,
            _ => return self.open_without_access_log(handle, grant),
        };

        let Some(part) = self.access.catalog.open_matching(record, any_of)? else { return Ok(None) };
        let is_partial = part.positions.is_some();
        Ok(self
            .redact_view_for_grant(handle, grant, part.view)
            .map(|authorised| AuthorisedView { is_partial, ..authorised }))
    }

    /// Opens the [beginning](crate::catalog::Catalog::open_metadata_and_leading_units) of a large version without logging the read. `None` if
    /// anything is hidden, since the first stored units are then not the first visible ones.
    pub(super) fn open_leading_units_unlogged(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        if !grant.shows_all_unchanged() {
            return Ok(None);
        }

        let Some(record) = handle.record.as_deref() else { return Ok(None) };
        let Some(view) = self.access.catalog.open_metadata_and_leading_units(record)? else { return Ok(None) };
        Ok(self
            .redact_view_for_grant(handle, grant.clone(), view)
            .map(|authorised| AuthorisedView { is_partial: true, ..authorised }))
    }

    /// Redacts a view and removes any attachment key. Every view returned to a principal is built, and so recorded, here.
    pub(super) fn redact_view_for_grant(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
        whole: VerifiedView,
    ) -> Option<AuthorisedView> {
        self.record_read(handle, &grant, ReadExtent::Content);

        let schema = self.access.schema_of(&whole);
        Some(AuthorisedView {
            handle: handle.clone(),
            view: without_key(grant.redact(whole, schema)?),
            grant,
            is_partial: false,
        })
    }

    /// Writes a read to the access log if any unit of the view is TLP:RED.
    pub(super) fn record_read_if_red(&self, authorised: &AuthorisedView) -> Result<(), StoreError> {
        let is_red = authorised.view.units().markings().any(|marking| marking.tlp == Tlp::Red);
        self.log_read_if_red(is_red, &authorised.handle)
    }
}
