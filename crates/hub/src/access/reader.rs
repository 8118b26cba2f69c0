//! Reads for one principal.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use cresset_interop::FormatCategory;
use cresset_interop::attachment::without_key;
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::audit::{AccessAction, AccessRecord};
use super::cache::{Memo, ObjectProfile};
use super::decision::{AccessDecider, ReadGrant, Visibility};
use super::handle::ObjectHandle;
use super::narrowing::VictimIndex;
use super::output::OutputTarget;
use super::principal::Principal;
use super::service::AccessService;
use crate::catalog::{CatalogSummary, DraftProfile, SearchTerm, is_in_beginning};

/// Every UUID.
pub const ALL_OBJECTS: RangeInclusive<ObjectUuid> = ObjectUuid([0; 16])..=ObjectUuid([u8::MAX; 16]);

/// Tells a scan to continue or stop.
pub type ScanStep = Result<ControlFlow<()>, StoreError>;

/// What a principal may see of an object, with all redaction obligations applied. Only a [`Reader`] makes one.
pub struct AuthorisedView {
    handle: ObjectHandle,
    grant: ReadGrant,
    view: VerifiedView,
    is_partial: bool,
}

/// Reads for one principal and output, under the policy that was in force when it was made. Every call blocks.
///
/// It excludes TLP:RED, even for a cleared person, unless its caller [asks for it](Self::with_red).
#[derive(Clone)]
pub struct Reader<'a> {
    pub(super) access: &'a AccessService,
    principal: Principal,
    pub(crate) decider: AccessDecider<'a>,
    pub(super) media_type: Option<&'static str>,
    is_author: bool,
    ignores_assets: bool,
    request: Weak<()>,
}

/// The attributes of an object whose sightings a principal may see, sorted.
pub(crate) struct TimedAttributes(pub(crate) Box<[ObjectUuid]>);

impl Memo for TimedAttributes {
    fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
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
    pub(super) fn into_beginning(self, schema: &dyn Schema) -> Self {
        let view = self.view.only(|position, unit, _| is_in_beginning(schema, position, unit));
        Self { view, is_partial: true, ..self }
    }

    /// The visible units, by value.
    pub fn into_view(self) -> VerifiedView {
        self.view
    }
}

impl AccessService {
    /// Creates a reader for all formats. Its scans are cancelled when `request` is dropped.
    pub fn reader(&self, principal: Principal, output: OutputTarget, request: Weak<()>) -> Reader<'_> {
        let decider = AccessDecider {
            log: &self.log,
            engine: self.policy.current(),
            client: principal.client.clone(),
            output,
            includes_red: false,
            ignores_pap: false,
            is_training: false,
            boundary: None,
            confirmations: Arc::default(),
            expires: Arc::new(AtomicU64::new(u64::MAX)),
        };
        Reader { access: self, principal, decider, media_type: None, is_author: false, ignores_assets: false, request }
    }
}

impl Reader<'_> {
    /// Reads objects of one media type only. No other reader sees those of an [internal](FormatCategory::Internal) format.
    pub fn of_format(self, media_type: &'static str) -> Self {
        Self { media_type: Some(media_type), ..self }
    }

    /// Restricts the reader to data that policy also permits for model training.
    pub fn for_training(mut self) -> Self {
        self.decider.is_training = true;
        self
    }

    /// Returns a copy of this reader that reads all formats.
    pub fn of_all_formats(&self) -> Self {
        Self { media_type: None, ..self.clone() }
    }

    /// Returns a copy of this reader that uses the current policy, and differs in nothing else.
    pub fn refreshed(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.engine = self.access.policy.current();
        reader.decider.confirmations = Arc::default();
        reader.decider.expires = Arc::new(AtomicU64::new(u64::MAX));
        reader
    }

    /// Returns a copy that also reads data which the principal may see, but PAP excludes from this surface. Use it only to detect
    /// such data, and never serve its results.
    pub fn without_pap(&self) -> Self {
        Self { decider: AccessDecider { ignores_pap: true, ..self.decider.clone() }, ..self.clone() }
    }

    /// Returns a copy whose output is treated as [outside](OutputTarget::outside), for a caller that forwards the results.
    pub fn passed_on(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.output = self.output().passed_on();
        reader
    }

    /// Returns a copy for output that carries [no marks](super::CarriedMarkings::None), such as a count or a verdict.
    pub fn unmarked(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.output = self.output().unmarked();
        reader
    }

    /// Disables asset filtering, so that one view can be matched against the assets of many accounts. Confirm each result with the
    /// account's own reader before serving it.
    pub fn ignoring_assets(self) -> Self {
        Self { ignores_assets: true, ..self }
    }

    /// Returns a copy that sees only what all principals with the same rights see, whatever their organisation and assets. Its
    /// client is normalised for this reader's policy, so do not [refresh](Self::refreshed) it.
    pub fn for_equal_rights(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.client = self.decider.engine.normalise_client(&self.decider.client);
        reader.principal.client = reader.decider.client.clone();
        reader.principal.organisation = ObjectUuid([0; 16]);
        reader.principal.assets = self.principal.assets.as_ref().map(|_| Arc::default());
        reader
    }

    /// Returns a copy that also sees TLP:RED, if policy permits that for the principal and the output. Opening it is logged.
    pub fn with_red(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.includes_red = true;
        reader
    }

    /// Returns a copy for what is shown beside the requested object, such as related objects and scores. Neither a
    /// [request for TLP:RED](Self::with_red) nor [authorship](Self::as_author) extends to those.
    pub fn for_related_objects(&self) -> Self {
        let mut reader = self.as_author(false);
        reader.decider.includes_red = false;
        reader
    }

    /// If `is_author`, returns a copy that shows local objects unredacted, so that authors can correct a label that hides their own
    /// document from them. Use it for that one document only.
    pub fn as_author(&self, is_author: bool) -> Self {
        Self { is_author, ..self.clone() }
    }

    /// The principal on whose behalf objects are read.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Where the results go.
    pub fn output(&self) -> OutputTarget {
        self.decider.output
    }

    /// What the results are used for.
    pub fn surface(&self) -> ExportSurface {
        self.output().surface()
    }

    /// Whether the request has been cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.request.strong_count() == 0
    }

    /// The current version of an object; `None` if it is absent, withdrawn or hidden.
    pub fn get(&self, id: &ObjectUuid) -> Result<Option<AuthorisedView>, StoreError> {
        self.current(id)?.map_or(Ok(None), |handle| self.open(&handle))
    }

    /// The handle of an object's current version, visible or not.
    pub fn current(&self, id: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        Ok(self.access.catalog.current(id)?.live().filter(|record| self.covers(record)).map(ObjectHandle::from))
    }

    /// Whether the principal sees the current version of an object, by its summary.
    pub fn visibility(&self, handle: &ObjectHandle) -> Result<Visibility, StoreError> {
        let Some(profile) = self.access.profile(handle)? else { return Ok(Visibility::Unreadable) };
        self.decide(handle, profile, None)
    }

    /// Opens the current version of an object unless it is hidden, and logs the read if it shows TLP:RED.
    pub fn open(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.visibility(handle)?.grant() else { return Ok(None) };
        self.logged(self.open_granted(handle, grant)?)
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
        let Some(grant) = self.visibility(handle)?.grant() else { return Ok(None) };
        match self.open_granted_matching(handle, grant, any_of)? {
            // That a value is absent says something about the units that were left out, too.
            Some(part) if part.is_partial => {
                self.record_read_if(part.grant.strictest_tlp() == Tlp::Red, handle).map(|()| Some(part))
            }
            whole => self.logged(whole),
        }
    }

    /// Like [`Self::open`], but bypasses the cache. For exports that read every object once.
    pub fn open_uncached(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        let grant = self.superseded_grant(handle)?;
        self.logged(grant.map_or(Ok(None), |grant| self.open_granted(handle, grant))?)
    }

    /// [`Self::open`] for a [draft](AccessService::draft), whose whole view the caller supplies.
    pub fn open_draft(&self, handle: &ObjectHandle, whole: VerifiedView) -> Result<Option<AuthorisedView>, StoreError> {
        self.logged(self.draft_grant(handle, &whole).and_then(|grant| self.authorise(handle, grant, whole)))
    }

    /// Whether and how the principal sees a [draft](AccessService::draft), whose whole view the caller supplies.
    pub fn draft_grant(&self, handle: &ObjectHandle, whole: &VerifiedView) -> Option<ReadGrant> {
        self.decide(handle, self.access.draft_profile(handle, whole)?, Some(whole)).ok()?.grant()
    }

    /// [`Self::open_draft`] for a part of a draft that has the profile `whole`. Memoise nothing under its grant.
    pub fn open_draft_part(
        &self,
        handle: &ObjectHandle,
        whole: &DraftProfile,
        part: VerifiedView,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        self.logged(self.draft_part_grant(handle, whole, &part).and_then(|grant| self.authorise(handle, grant, part)))
    }

    /// [`Self::draft_grant`] for a part of a draft that has the profile `whole`.
    pub fn draft_part_grant(
        &self,
        handle: &ObjectHandle,
        whole: &DraftProfile,
        part: &VerifiedView,
    ) -> Option<ReadGrant> {
        let mut summary = CatalogSummary::of(part.units(), self.access.schema_of(part))?;
        let present = BTreeSet::from_iter(summary.classes.iter().cloned());
        summary.classes.extend(whole.classes.difference(&present).cloned());
        self.decide(handle, self.access.new_profile(handle, summary).ok()?, Some(part)).ok()?.grant()
    }

    /// Computes and caches a value from the visible part of an object, such as its line in a list. `make` should read only
    /// top-level fields such as the title, because the read is logged only if those are TLP:RED.
    pub fn derive<T: Memo>(
        &self,
        handle: &ObjectHandle,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        let Some(grant) = self.visibility(handle)?.grant() else { return Ok(None) };
        self.derive_granted(handle, &grant, || self.access.verified(handle), make)
    }

    /// [`Self::derive`] for a [draft](AccessService::draft), whose whole view `load` supplies.
    pub fn derive_from_draft<T: Memo>(
        &self,
        handle: &ObjectHandle,
        load: impl FnOnce() -> Result<Option<VerifiedView>, StoreError>,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        // A cached summary is enough, unless the draft's values must be compared with the principal's assets.
        if let Some(profile) = self.access.cache.get(handle).filter(|_| self.principal.assets.is_none()) {
            let Some(grant) = self.decide(handle, profile, None)?.grant() else { return Ok(None) };
            return self.derive_granted(handle, &grant, load, make);
        }
        let Some(whole) = load()? else { return Ok(None) };
        let Some(grant) = self.draft_grant(handle, &whole) else { return Ok(None) };
        self.derive_granted(handle, &grant, || Ok(Some(whole)), make)
    }

    /// Whether [`Self::derive`] would find its value in the cache.
    pub fn is_memoised<T: Memo>(&self, grant: &ReadGrant) -> bool {
        grant.memo::<T>().is_some()
    }

    /// The value that [`Self::memoise`] has cached for a grant.
    pub fn memoised<T: Memo>(&self, grant: &ReadGrant) -> Option<Arc<T>> {
        grant.memo()
    }

    /// Caches a computed value for all grants that show the same part of a version.
    pub fn memoise<T: Memo>(&self, grant: &ReadGrant, make: impl FnOnce() -> T) -> Arc<T> {
        grant.memo().unwrap_or_else(|| {
            let memo = Arc::new(make());
            grant.add_memo(memo.clone());
            self.access.cache.insert(&grant.profile);
            memo
        })
    }

    /// Whether the origin of an object is a member of every sharing group that the object names.
    pub fn is_from_group_member(&self, handle: &ObjectHandle, grant: &ReadGrant) -> bool {
        let snapshot = self.access.log.membership.snapshot();
        let mut named = grant.profile.summary.classes.iter().flat_map(|class| class.groups.iter().flatten());
        named.all(|id| snapshot.groups.get(id).is_some_and(|group| group.members.contains(&handle.origin)))
    }

    /// Writes what the principal did to the access log, under its pseudonym.
    pub fn record(&self, action: AccessAction, object: &ObjectUuid) -> Result<(), StoreError> {
        let record = AccessRecord {
            action: action.name().to_owned(),
            object: object.hyphenated(),
            account: self.principal.account.to_string(),
            at: self.access.log.now().0,
        };
        self.access.log.store.policies.put_access(&serde_json::to_vec(&record).unwrap_or_default())
    }

    /// The attributes whose sighting times the principal may see. `None` if the object is hidden or unreadable.
    pub(crate) fn timed_attributes(&self, handle: &ObjectHandle) -> Result<Option<Arc<TimedAttributes>>, StoreError> {
        let Some(grant) = self.visibility(handle)?.grant() else { return Ok(None) };
        if let Some(memo) = grant.memo() {
            return Ok(Some(memo));
        }
        let Some(whole) = self.access.verified(handle)? else { return Ok(None) };
        let mut timed = grant.timed_attributes(&whole, self.access.schema_of(&whole));
        timed.sort_unstable();
        Ok(Some(self.memoise(&grant, || TimedAttributes(timed.into()))))
    }

    pub(super) fn covers(&self, record: &ObjectRecord) -> bool {
        self.media_type.map_or_else(|| !self.is_internal(record), |media_type| record.format == media_type)
    }

    fn is_internal(&self, record: &ObjectRecord) -> bool {
        self.access.formats().category(&record.format) == FormatCategory::Internal
    }

    /// Evaluates policy, then filters by the principal's assets. `draft` is the unredacted view of a version that is not stored.
    pub(super) fn decide(
        &self,
        handle: &ObjectHandle,
        profile: Arc<ObjectProfile>,
        draft: Option<&VerifiedView>,
    ) -> Result<Visibility, StoreError> {
        // A handle from the change feed may refer to an internal object, such as a partner's roster. Hide those.
        if handle.record.as_deref().is_some_and(|record| !self.covers(record) && self.is_internal(record)) {
            return Ok(Visibility::Hidden);
        }
        if self.is_author && !self.decider.output.is_assistant() && handle.origin == self.access.log.me {
            return Ok(Visibility::Visible(ReadGrant::everything(profile)));
        }
        let Some(grant) = self.decider.grant(handle, profile) else { return Ok(Visibility::Hidden) };
        if self.ignores_assets {
            return Ok(Visibility::Visible(grant));
        }
        // Telemetry that cannot be matched against assets, such as a packet capture, is treated as outside them.
        let needs_own_victim =
            grant.kind() == ObjectKind::Telemetry && !self.output().admits_all_telemetry(&self.decider.client);
        let Some(assets) = self.principal.assets.as_deref().filter(|_| grant.may_show_victims()) else {
            return Ok(if needs_own_victim { Visibility::Hidden } else { Visibility::Visible(grant) });
        };
        let Some(victims) = self.victims(handle, &grant, draft)? else { return Ok(Visibility::Unreadable) };
        if needs_own_victim && !victims.any_inside(assets) {
            return Ok(Visibility::Hidden);
        }
        Ok(grant.within(victims, assets).map_or(Visibility::Hidden, Visibility::Visible))
    }

    fn victims(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        draft: Option<&VerifiedView>,
    ) -> Result<Option<Arc<VictimIndex>>, StoreError> {
        if let Some(victims) = grant.memo() {
            return Ok(Some(victims));
        }
        let stored = if handle.is_draft() { None } else { self.access.verified(handle)? };
        let whole = draft.or(stored.as_ref());
        let Some(victims) = whole.and_then(|whole| grant.victims(whole, self.access.schema_of(whole))) else {
            return Ok(None);
        };
        let victims = Arc::new(victims);
        grant.add_memo(victims.clone());
        // Reinsert to update the cache weight, but never replace the current version's profile with a superseded one.
        if self.access.cache.get(handle).is_some_and(|cached| Arc::ptr_eq(&cached, &grant.profile)) {
            self.access.cache.insert(&grant.profile);
        }
        Ok(Some(victims))
    }

    /// Opens a stored version without logging the read.
    pub(super) fn open_granted(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        Ok(self.access.verified(handle)?.and_then(|whole| self.authorise(handle, grant, whole)))
    }

    /// [`Self::open_matching`] without logging the read.
    pub(super) fn open_granted_matching(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
        any_of: &[SearchTerm],
    ) -> Result<Option<AuthorisedView>, StoreError> {
        // The asset filter compares each text with the victims of all elements.
        let Some(record) = handle.record.as_deref().filter(|_| grant.narrowing_digest().is_none()) else {
            return self.open_granted(handle, grant);
        };
        let Some(part) = self.access.catalog.open_matching(record, any_of)? else { return Ok(None) };
        let is_partial = part.positions.is_some();
        Ok(self.authorise(handle, grant, part.view).map(|shown| AuthorisedView { is_partial, ..shown }))
    }

    /// Opens the [beginning](crate::catalog::Catalog::open_beginning) of a large version without logging the read. `None` if
    /// anything is hidden, since the first stored units are then not the first visible ones.
    pub(super) fn open_granted_beginning(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(record) = handle.record.as_deref().filter(|_| grant.shows_all()) else { return Ok(None) };
        let Some(view) = self.access.catalog.open_beginning(record)? else { return Ok(None) };
        Ok(self.authorise(handle, grant.clone(), view).map(|shown| AuthorisedView { is_partial: true, ..shown }))
    }

    pub(super) fn record_read_if(&self, is_red: bool, handle: &ObjectHandle) -> Result<(), StoreError> {
        if is_red { self.record(AccessAction::Read, &handle.object.uuid) } else { Ok(()) }
    }

    /// Redacts a view and removes any attachment key. Every view returned to a principal is built here.
    pub(super) fn authorise(
        &self,
        handle: &ObjectHandle,
        grant: ReadGrant,
        whole: VerifiedView,
    ) -> Option<AuthorisedView> {
        let schema = self.access.schema_of(&whole);
        Some(AuthorisedView {
            handle: handle.clone(),
            view: without_key(grant.redact(whole, schema)?),
            grant,
            is_partial: false,
        })
    }

    fn logged(&self, authorised: Option<AuthorisedView>) -> Result<Option<AuthorisedView>, StoreError> {
        if let Some(AuthorisedView { handle, view, .. }) = &authorised {
            self.record_read_if(view.units().markings().any(|marking| marking.tlp == Tlp::Red), handle)?;
        }
        Ok(authorised)
    }

    fn derive_granted<T: Memo>(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        load: impl FnOnce() -> Result<Option<VerifiedView>, StoreError>,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        self.record_read_if(grant.shows_red_heading(), handle)?;
        if let Some(memo) = grant.memo() {
            return Ok(Some(memo));
        }
        let made = load()?.and_then(|whole| self.authorise(handle, grant.clone(), whole)).and_then(make);
        Ok(made.map(|made| self.memoise(grant, || made)))
    }
}
