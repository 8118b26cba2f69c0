//! Extends a received withdrawal from the view that it names to the version. A restored owner may not know all views that it sent.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use super::follow::LoggedWithdrawal;
use super::{Class, Withdrawals};

/// The version that a received view belongs to.
struct ViewedVersion {
    uuid: ObjectUuid,
    version: ObjectVersion,
    origin: HubId,
    /// An imported version may be released again after its withdrawal.
    may_return: bool,
}

impl ViewedVersion {
    /// Whether a copy is of this version or an earlier one. Another hub's object with the same UUID is not.
    fn covers(&self, copy: &ObjectRecord) -> bool {
        copy.origin == self.origin && copy.object.version <= self.version
    }
}

/// The versions of one object that are withdrawn with one class.
type WithdrawnVersions = BTreeMap<ObjectVersion, (ViewedVersion, LoggedWithdrawal)>;

impl Withdrawals {
    /// Extends received withdrawals to the other copies of each withdrawn version, and to those of earlier
    /// versions. An owner that was restored from a backup may not know all copies that it sent.
    pub(super) fn extend_to_other_copies(
        &self,
        mut withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
    ) -> Result<Vec<(LoggedWithdrawal, Option<ObjectRecord>)>, StoreError> {
        let to_key = |withdrawal: &LoggedWithdrawal| (withdrawal.log, withdrawal.index, withdrawal.class);
        let already_withdrawn = BTreeSet::from_iter(withdrawn.iter().map(|(withdrawal, _)| to_key(withdrawal)));

        // By object, because a feed is withdrawn with thousands of editions.
        for versions in self.group_by_object(&withdrawn)?.values() {
            for (withdrawal, copy) in self.find_covered_copies(versions)? {
                if !already_withdrawn.contains(&to_key(&withdrawal)) {
                    withdrawn.push((withdrawal, Some(copy)));
                }
            }
        }
        Ok(withdrawn)
    }

    /// Resolves withdrawals to their versions, for each object and class.
    fn group_by_object(
        &self,
        withdrawn: &[(LoggedWithdrawal, Option<ObjectRecord>)],
    ) -> Result<BTreeMap<(ObjectUuid, Class), WithdrawnVersions>, StoreError> {
        let mut by_object = BTreeMap::<_, WithdrawnVersions>::new();
        for (withdrawal, _) in withdrawn {
            let Some(viewed) = self.find_version_of_view(&withdrawal.log, withdrawal.index)? else { continue };

            // An imported version may be released again, so its withdrawal covers only the view that it names.
            if !viewed.may_return {
                let versions = by_object.entry((viewed.uuid, withdrawal.class)).or_default();
                versions.insert(viewed.version, (viewed, *withdrawal));
            }
        }
        Ok(by_object)
    }

    /// The stored copies that the withdrawal of these versions covers, each with a withdrawal of its own leaf.
    fn find_covered_copies(
        &self,
        versions: &WithdrawnVersions,
    ) -> Result<Vec<(LoggedWithdrawal, ObjectRecord)>, StoreError> {
        let Some((newest, withdrawal)) = versions.values().next_back() else { return Ok(Vec::new()) };
        let servable = self.publisher.catalog().list_servable_versions(&newest.uuid)?;

        // A stricter version uses this class for selected views, and leaves other outdated versions alone.
        let is_selective = withdrawal.class == Class::SourceProtection;

        let mut covered = Vec::new();
        for copy in self.store.catalog.object_records(&newest.uuid)? {
            let ObjectRef { version, log, index, .. } = copy.object;
            let is_in_scope = !is_selective || versions.contains_key(&version) || servable.contains(&version);
            if is_in_scope && newest.covers(&copy) {
                covered.push((LoggedWithdrawal { log, index, ..*withdrawal }, copy));
            }
        }
        Ok(covered)
    }

    /// Whether readers get a copy of the version at a leaf, or of an earlier one. Every reader starts from the current version.
    pub(super) fn serves_version_or_earlier(&self, log: &LogId, index: LeafIndex) -> Result<bool, StoreError> {
        let Some(viewed) = self.find_version_of_view(log, index)? else { return Ok(false) };
        let Some(served) = self.publisher.catalog().current_version(&viewed.uuid)?.live() else { return Ok(false) };

        let is_later_release = served.object.log != *log || served.object.index > index;
        let has_returned = viewed.may_return && is_later_release && served.object.version == viewed.version;
        Ok(viewed.covers(&served) && !has_returned)
    }

    fn find_version_of_view(&self, log: &LogId, index: LeafIndex) -> Result<Option<ViewedVersion>, StoreError> {
        let opening = match self.store.logs.opening(log, index) {
            Ok(Some(opening)) => opening,
            Ok(None) | Err(StoreError::UnknownLog { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(None) };

        let snapshot = self.log.membership.snapshot();
        Ok(snapshot.roster.hub_by_log(log).map(|hub| ViewedVersion {
            uuid: share.uuid,
            version: share.version,
            origin: hub.id,
            may_return: share.origin_proof.is_some(),
        }))
    }
}
