//! Decides whether a principal sees an object: by policy first, then by the principal's assets.

use std::sync::Arc;

use cresset_policy::{ClientKind, ExportSurface};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::cache::ObjectProfile;
use super::grant::{ReadGrant, VictimIndex, Visibility};
use super::handle::ObjectHandle;
use super::reader::Reader;
use crate::catalog::ownership::Owner;
use crate::order::Reach;

impl Reader<'_> {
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
