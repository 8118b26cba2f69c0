//! Reads for one principal.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::{Arc, Weak};

use cresset_interop::observable::Sought;
use cresset_policy::{Obligation, Surface};
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStanding};

use super::audit::{AccessRecord, Action};
use super::cache::Classification;
use super::decision::{Decider, Grant, Visibility};
use super::handle::ObjectHandle;
use super::principal::Principal;
use super::service::{Access, Classified};
use crate::catalog::observables;

/// Every UUID.
pub const ALL_OBJECTS: RangeInclusive<ObjectUuid> = ObjectUuid([0; 16])..=ObjectUuid([u8::MAX; 16]);

/// Whether a scan goes on.
pub type Step = Result<ControlFlow<()>, StoreError>;

/// What a principal may see of an object, with all obligations applied. Only a [`Reader`] makes one.
pub struct AuthorisedView {
    handle: ObjectHandle,
    grant: Grant,
    view: VerifiedView,
}

/// Reads for one principal and surface, under the policy that was in force when it was made. Every call blocks.
#[derive(Clone)]
pub struct Reader<'a> {
    pub(super) access: &'a Access,
    principal: Principal,
    decider: Decider<'a>,
    media_type: Option<&'static str>,
    is_author: bool,
    request: Weak<()>,
}

impl AuthorisedView {
    /// Which version it is.
    pub fn handle(&self) -> &ObjectHandle {
        &self.handle
    }

    /// The permission that it was made under.
    pub fn grant(&self) -> &Grant {
        &self.grant
    }

    /// The visible units.
    pub fn view(&self) -> &VerifiedView {
        &self.view
    }

    /// The visible units, by value.
    pub fn into_view(self) -> VerifiedView {
        self.view
    }

    pub(super) fn new(handle: &ObjectHandle, grant: Grant, whole: VerifiedView) -> Self {
        Self { handle: handle.clone(), view: grant.redact(whole), grant }
    }
}

impl Access {
    /// A reader of all formats. Its scans stop when `request` is dropped, because nobody waits for the result.
    pub fn reader(&self, principal: Principal, surface: Surface, request: Weak<()>) -> Reader<'_> {
        let decider = Decider {
            log: &self.log,
            engine: self.policy.current(),
            client: principal.client.clone(),
            surface,
            ignores_pap: false,
            confirmations: Arc::default(),
        };
        Reader { access: self, principal, decider, media_type: None, is_author: false, request }
    }
}

impl Reader<'_> {
    /// Reads objects of one media type only.
    pub fn of_format(self, media_type: &'static str) -> Self {
        Self { media_type: Some(media_type), ..self }
    }

    /// The same under the policy that is in force now.
    pub fn refreshed(&self) -> Self {
        let reader = self.access.reader(self.principal.clone(), self.surface(), self.request.clone());
        Self { media_type: self.media_type, ..reader }
    }

    /// Also reads what PAP alone keeps out of this surface, if the principal may read it anyway. For telling that there is some: its
    /// results must not be served.
    pub fn without_pap(&self) -> Self {
        Self { decider: Decider { ignores_pap: true, ..self.decider.clone() }, ..self.clone() }
    }

    /// If `is_author`, shows local objects whole: authors could not correct a label that hides their own document from them. Use the
    /// result for that one document only.
    pub fn as_author(&self, is_author: bool) -> Self {
        Self { is_author, ..self.clone() }
    }

    /// Who reads.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// What the results are used for.
    pub fn surface(&self) -> Surface {
        self.decider.surface
    }

    /// Whether nobody waits for the result any more.
    pub fn is_cancelled(&self) -> bool {
        self.request.strong_count() == 0
    }

    /// The current version of an object; `None` if it is absent, withdrawn or hidden.
    pub fn get(&self, id: &ObjectUuid) -> Result<Option<AuthorisedView>, StoreError> {
        self.current(id)?.map_or(Ok(None), |handle| self.open(&handle))
    }

    /// The handle of an object's current version, visible or not.
    pub fn current(&self, id: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        let mut current = None;
        self.scan(*id..=*id, &mut |handle| {
            current = Some(handle);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(current)
    }

    /// Visits the current version of each object in a range, visible or not. An older version that the principal could see never stands
    /// in for one that is marked more strictly or withdrawn.
    pub fn scan(
        &self,
        range: RangeInclusive<ObjectUuid>,
        visit: &mut dyn FnMut(ObjectHandle) -> Step,
    ) -> Result<(), StoreError> {
        let mut serve = |handle: ObjectHandle| {
            if self.is_cancelled() {
                return Ok(ControlFlow::Break(()));
            }
            if handle.is_withdrawn {
                self.access.cache.remove(&handle.object.uuid);
                return Ok(ControlFlow::Continue(()));
            }
            visit(handle)
        };
        let mut newest: Option<ObjectHandle> = None;
        for record in self.access.log.store.objects_from(range.start()) {
            let record = record?;
            if record.object.uuid > *range.end() {
                break;
            }
            if !self.covers(&record) {
                continue;
            }
            let handle = ObjectHandle::from(&record);
            match &newest {
                Some(known) if known.object.uuid == handle.object.uuid => {
                    if known.rank() < handle.rank() {
                        newest = Some(handle);
                    }
                }
                _ => {
                    if let Some(done) = newest.replace(handle)
                        && serve(done)?.is_break()
                    {
                        return Ok(());
                    }
                }
            }
        }
        newest.map_or(Ok(()), |last| serve(last).map(drop))
    }

    /// Objects that may hold one of the values, visible or not, and whether that list is complete.
    pub fn candidates(&self, sought: &[Sought]) -> Result<(Vec<ObjectUuid>, bool), StoreError> {
        let store = &self.access.log.store;
        let found = observables::candidates(store, sought)?;
        let is_complete = found.cut.is_empty() && observables::is_current(store)?;
        Ok((found.objects.into_keys().collect(), is_complete))
    }

    /// Opens the current version of an object, and logs the read if it shows TLP:RED.
    pub fn open(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        // A hidden object should take no longer than an absent one.
        if matches!(self.cached_visibility(handle), Some(Visibility::Hidden)) {
            return Ok(None);
        }
        self.authorise(handle, self.access.load(handle)?)
    }

    /// [`Self::open`] for a [draft](Access::draft), whose whole view the caller supplies.
    pub fn open_draft(&self, handle: &ObjectHandle, whole: VerifiedView) -> Result<Option<AuthorisedView>, StoreError> {
        self.authorise(handle, self.access.classify(handle, whole))
    }

    /// What `make` derives from the visible part of an object, such as its line in a list; memoised, so that the object is opened once.
    /// `make` should use the container only: the read is logged only if that is TLP:RED.
    pub fn summary<T: Any + Send + Sync>(
        &self,
        handle: &ObjectHandle,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        self.draft_summary(handle, || self.access.verified(handle), make)
    }

    /// [`Self::summary`] for a [draft](Access::draft), whose whole view `load` supplies.
    pub fn draft_summary<T: Any + Send + Sync>(
        &self,
        handle: &ObjectHandle,
        load: impl FnOnce() -> Result<Option<VerifiedView>, StoreError>,
        make: impl FnOnce(AuthorisedView) -> Option<T>,
    ) -> Result<Option<Arc<T>>, StoreError> {
        let log_read = |grant: &Grant| {
            if grant.is_container_red() { self.record(Action::Read, &handle.object.uuid) } else { Ok(()) }
        };
        if let Some(visibility) = self.cached_visibility(handle) {
            let Some(grant) = visibility.grant() else { return Ok(None) };
            if let Some(summary) = grant.classification.memo(&grant.verdict) {
                return log_read(&grant).map(|()| Some(summary));
            }
        }
        let Some((whole, classification)) = load()?.and_then(|whole| self.access.classify(handle, whole)) else {
            return Ok(None);
        };
        let Some(grant) = self.grant(handle, classification) else { return Ok(None) };
        log_read(&grant)?;
        Ok(make(AuthorisedView::new(handle, grant.clone(), whole)).map(|summary| grant.memoise(|| summary)))
    }

    /// Whether the principal sees the current version of an object. Opens it unless it is cached.
    pub fn visibility(&self, handle: &ObjectHandle) -> Result<Visibility, StoreError> {
        if let Some(visibility) = self.cached_visibility(handle) {
            return Ok(visibility);
        }
        Ok(self.access.load(handle)?.map_or(Visibility::Unreadable, |(_, loaded)| self.visibility_of(handle, loaded)))
    }

    /// The same without opening it; `None` if it is not cached.
    pub fn cached_visibility(&self, handle: &ObjectHandle) -> Option<Visibility> {
        Some(self.visibility_of(handle, self.access.cached(handle)?))
    }

    /// Whether an object is worth opening in search of an attribute: `accepts` gets its first attribute UUID from `from` on.
    pub fn may_contain(&self, handle: &ObjectHandle, from: &ObjectUuid, accepts: impl Fn(&ObjectUuid) -> bool) -> bool {
        let cached = self.access.cached(handle);
        cached.is_none_or(|cached| cached.attributes_from(from).first().is_some_and(|(uuid, _)| accepts(uuid)))
    }

    /// Whether the origin of an object is a member of every sharing group that the object names.
    pub fn is_from_group_member(&self, handle: &ObjectHandle, grant: &Grant) -> bool {
        let snapshot = self.access.log.membership.snapshot();
        let mut named = grant.classification.classes.iter().flat_map(|class| class.groups.iter().flatten());
        named.all(|id| snapshot.groups.get(id).is_some_and(|group| group.members.contains(&handle.origin)))
    }

    /// Writes what the principal did to the access log, under its pseudonym.
    pub fn record(&self, action: Action, object: &ObjectUuid) -> Result<(), StoreError> {
        let record = AccessRecord {
            action: action.name().to_owned(),
            object: object.hyphenated(),
            account: self.principal.account.to_string(),
            at: self.access.log.now().0,
        };
        self.access.log.store.put_access(&serde_json::to_vec(&record).unwrap_or_default())
    }

    /// The obligations under which another hub's sighting is shown; `None` if it is hidden.
    pub(crate) fn decide_sighting(
        &self,
        hub: &HubId,
        marking: &Marking,
        stored: UnixSeconds,
    ) -> Option<BTreeSet<Obligation>> {
        self.decider.sighting(hub, marking, stored)
    }

    /// Whether a record is of this reader's format, and neither under review nor dropped.
    pub(super) fn covers(&self, record: &ObjectRecord) -> bool {
        !matches!(record.standing, ObjectStanding::Held | ObjectStanding::Dropped)
            && self.media_type.is_none_or(|media_type| record.format == media_type)
    }

    pub(super) fn grant(&self, handle: &ObjectHandle, classification: Arc<Classification>) -> Option<Grant> {
        if self.is_author && handle.origin == self.access.log.me {
            return Some(Grant::everything(classification));
        }
        self.decider.grant(handle, classification)
    }

    fn visibility_of(&self, handle: &ObjectHandle, classification: Arc<Classification>) -> Visibility {
        self.grant(handle, classification).map_or(Visibility::Hidden, Visibility::Visible)
    }

    fn authorise(
        &self,
        handle: &ObjectHandle,
        loaded: Option<Classified>,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        let Some((whole, classification)) = loaded else { return Ok(None) };
        let Some(grant) = self.grant(handle, classification) else { return Ok(None) };
        let authorised = AuthorisedView::new(handle, grant, whole);
        if authorised.view.units().markings().any(|marking| marking.tlp == Tlp::Red) {
            self.record(Action::Read, &handle.object.uuid)?;
        }
        Ok(Some(authorised))
    }
}
