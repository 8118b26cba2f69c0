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
//! 2. Decide (`grant.rs`). Each marking must pass the fixed limits of the output and then the policy engine.
//!    If the principal has assets (its own networks and domains), victims outside them are hidden too, which may need the
//!    decrypted content already. The result is a grant.
//! 3. Decrypt and verify the stored content.
//! 4. Apply the grant: drop the hidden units, redact the rest as policy demands, and remove any attachment key.
//!    A read of TLP:AMBER or stricter goes to the activity record (`reader.rs`).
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
//! - it is kept, and is read by neither its author nor this hub's own people;
//! - it has an internal format, such as a partner's roster, that the reader was not made for;
//! - it is raw telemetry for another organisation or an AI assistant, and names no victim within the principal's assets;
//! - it is erased or damaged, or it must be redacted and has a marking that its summary lacks.
//!
//! Each of these yields `None`, as an absent or withdrawn object does in [`Reader::get`], so the result does not tell whether the
//! object exists. If the access log cannot be written, the read fails and returns no content.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::attachment::without_key;
use cresset_policy::{ClientKind, ExportSurface};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::grant::{ReadGrant, VictimIndex, Visibility};
use super::handle::{ObjectHandle, ObjectProfile};
use super::reader::{ReadExtent, Reader};
use crate::catalog::ownership::Owner;
use crate::catalog::{CatalogSummary, DraftProfile, SearchTerm, is_leading_or_metadata_unit};
use crate::order::Reach;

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
    fn record_read_if_red(&self, authorised: &AuthorisedView) -> Result<(), StoreError> {
        let is_red = authorised.view.units().markings().any(|marking| marking.tlp == Tlp::Red);
        self.log_read_if_red(is_red, &authorised.handle)
    }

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

    /// Whether the principal may open all of an object with this [outline](CatalogSummary::into_outline), were it published now.
    pub fn may_open_all_of(&self, outline: &CatalogSummary) -> Result<bool, StoreError> {
        let handle = self.access.draft_handle(ObjectUuid([0; 16]), ObjectVersion(0), 0, self.access.log.now());
        let profile = self.access.new_profile(&handle, outline.clone())?;
        let grant = self.with_red().decide_visibility(&handle, profile, None)?.grant();
        Ok(grant.is_some_and(|grant| grant.shows_all_unchanged()))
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

    /// Whether the principal sees the current version of an object, by its summary.
    pub fn resolve_visibility(&self, handle: &ObjectHandle) -> Result<Visibility, StoreError> {
        let Some(profile) = self.access.load_profile(handle)? else { return Ok(Visibility::Unreadable) };
        self.decide_visibility(handle, profile, None)
    }

    /// Evaluates policy, then filters by the principal's assets. `draft` is the unredacted view of a version that is not stored.
    pub(super) fn decide_visibility(
        &self,
        handle: &ObjectHandle,
        profile: Arc<ObjectProfile>,
        draft: Option<&VerifiedView>,
    ) -> Result<Visibility, StoreError> {
        // A handle from the change feed may refer to an internal object, such as a partner's roster. Hide those.
        if handle
            .record
            .as_deref()
            .is_some_and(|record| !self.covers_format(record) && self.has_internal_format(record))
        {
            return Ok(Visibility::Hidden);
        }

        // It may also name a version in quarantine, which no look-up returns.
        if !self.ignores_quarantine && self.is_quarantined(handle) {
            return Ok(Visibility::Hidden);
        }

        // Authors see their own local document whole, so that they can correct a label that hides it from them.
        if self.is_author && !self.decider.output.is_assistant() && handle.origin == self.access.log.me {
            return Ok(Visibility::Visible(ReadGrant::allow_all(profile)));
        }

        if !self.is_within_reach(handle)? {
            return Ok(Visibility::Hidden);
        }

        let Some(grant) = self.decider.decide_grant(handle, profile) else { return Ok(Visibility::Hidden) };
        if self.ignores_assets {
            return Ok(Visibility::Visible(grant));
        }
        self.apply_asset_filter(handle, grant, draft)
    }

    /// A kept object is for this hub's own people, and for the organisation that wrote it. No output passes it on.
    fn is_within_reach(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let reach = handle.record.as_deref().map_or(Reach::National, Reach::of);
        if !reach.is_kept() || (reach == Reach::KeptButMatched && self.output().is_matching()) {
            return Ok(true);
        }

        if self.output().is_for_reading() && self.decider.client.kind == ClientKind::Person {
            return Ok(true);
        }

        // An author reads back through the gateway that took the object.
        let is_gateway = self.output().is_for_reading() || self.surface() == ExportSurface::Taxii;
        let author = Owner::Organisation(self.principal().organisation);
        Ok(is_gateway && self.access.catalog.find_owner(&handle.object.uuid)? == Some(author))
    }

    /// Narrows what policy lets a reader see (`grant`) to the victims within the reader's assets, which are its own
    /// networks and domains. From a list of infected hosts, for example, a provider sees only those in its address
    /// ranges. `draft` is the content of an object that is not stored yet.
    fn apply_asset_filter(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
        draft: Option<&VerifiedView>,
    ) -> Result<Visibility, StoreError> {
        // Other organisations and assistants get raw telemetry and notifications only if they concern their assets.
        let is_about_victims = matches!(grant.kind(), ObjectKind::Telemetry | ObjectKind::VictimNotification);
        let needs_own_victim = is_about_victims && !self.output().admits_all_telemetry(&self.decider.client);

        let assets = match self.principal().victim_scope() {
            Some(assets) if grant.may_show_victims() => assets,
            // Telemetry that cannot be matched against assets, such as a packet capture, is treated as outside them.
            _ if needs_own_victim => return Ok(Visibility::Hidden),

            // The reader is of our own organisation, or no victim is shown, so there is nothing to narrow.
            _ => return Ok(Visibility::Visible(grant)),
        };

        // Find out which victims the object names, and whether one is the reader's own.
        let Some(victims) = self.load_victim_index(handle, &grant, draft)? else { return Ok(Visibility::Unreadable) };
        if needs_own_victim && !victims.has_victim_in(assets) {
            return Ok(Visibility::Hidden);
        }

        // Leave out the parts about other victims, which can hide the object altogether.
        match grant.restrict_to_assets(victims, assets) {
            Some(narrowed) => Ok(Visibility::Visible(narrowed)),
            None => Ok(Visibility::Hidden),
        }
    }

    /// The victims that a grant shows, from the cache or else by opening the object. `None` if it is unreadable.
    fn load_victim_index(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        draft: Option<&VerifiedView>,
    ) -> Result<Option<Arc<VictimIndex>>, StoreError> {
        if let Some(victims) = grant.find_memo() {
            return Ok(Some(victims));
        }

        let stored = if handle.is_draft() { None } else { self.access.open_unredacted(handle)? };
        let Some(unredacted) = draft.or(stored.as_ref()) else { return Ok(None) };
        let Some(victims) = grant.index_victims(unredacted, self.access.schema_of(unredacted)) else { return Ok(None) };

        let victims = Arc::new(victims);
        grant.add_memo(victims.clone());
        // Reinsert to update the cache weight, but never replace the current version's profile with a superseded one.
        if self.access.cache.get(handle).is_some_and(|cached| Arc::ptr_eq(&cached, &grant.profile)) {
            self.access.cache.insert(&grant.profile);
        }
        Ok(Some(victims))
    }

    /// Whether the origin of an object is a member of every sharing group that the object names.
    pub fn is_from_group_member(&self, handle: &ObjectHandle, grant: &ReadGrant) -> bool {
        let snapshot = self.access.log.membership.snapshot();
        let mut named = grant.profile.summary.classes.iter().flat_map(|class| class.groups.iter().flatten());
        named.all(|id| snapshot.groups.get(id).is_some_and(|group| group.members.contains(&handle.origin)))
    }
}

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
        if is_small
            && let Ok(Visibility::Visible(grant)) = self.decide_visibility(handle, profile.clone(), None)
            && grant.strictest_tlp() != Tlp::Red
        {
            return Some(grant);
        }

        if self.access.cache.get(handle).is_none() {
            self.access.cache.insert(&profile);
        }
        None
    }
}

/// The positions of the handles that have a record, and those records. Drafts have none.
fn list_stored_records(handles: &[ObjectHandle]) -> (Vec<usize>, Vec<&ObjectRecord>) {
    handles.iter().enumerate().filter_map(|(position, handle)| Some((position, handle.record.as_deref()?))).unzip()
}
