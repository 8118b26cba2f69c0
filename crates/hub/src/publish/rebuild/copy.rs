//! Restores the local copy of a release from what the log says about it, with as much content as has come back.

use std::io::Write;

use cresset_policy::ReleaseAudit;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectRoot, ObjectVersion};
use cresset_protocol::log::private::PublishAudit;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{ProcessedLeaf, StoreError};

use crate::catalog::ownership::{UNKNOWN_ROOT, load_own_versions, load_release_table};
use crate::catalog::views::ReleasedView;
use crate::publish::Publisher;

/// Orders the copies of a version by how much they show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fullness {
    is_full: bool,
    units: u64,
}

/// Leaves one record at the RELEASE leaf, and none that is served at the leaves of its views.
pub(super) fn restore_local_copy(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    keep_most_complete_copy(service, release, &release.object)?;

    // The partner sends a lost import again, which a record of it would prevent.
    let copies = release.load_own_copies(service)?;
    if release.is_import() || copies.iter().any(|copy| copy.object == release.object && !copy.is_content_lost()) {
        return Ok(());
    }

    // Another release of the same version may have the content.
    if copies.iter().all(|copy| copy.standing == ObjectStatus::Own)
        && let Some(source) =
            find_fullest_copy(service, copies.iter().filter(|copy| copy.object_root == release.root()))?
    {
        return duplicate_copy(service, source, &release.object);
    }
    store_lost_version_placeholder(service, release)
}

/// Keeps at `target` the fullest of the copy there and the recovered views of a release, and removes the others.
pub(super) fn keep_most_complete_copy(
    service: &Publisher,
    release: &LoggedRelease,
    target: &ObjectRef,
) -> Result<(), StoreError> {
    let views = find_recovered_views(service, release)?;
    if views.is_empty() {
        return Ok(());
    }

    let stored = service.store.objects.object(target)?;
    if stored.as_ref().is_none_or(|copy| copy.standing == ObjectStatus::Own) {
        // A payload is encrypted for its log, so it cannot move to another generation.
        let movable = views.iter().filter(|view| view.standing == ObjectStatus::Own && view.object.log == target.log);
        let Some(best) = find_fullest_copy(service, stored.iter().chain(movable))? else { return Ok(()) };

        if best.object != *target {
            service.store.move_to_release(&best.object, target.index, service.log.now())?;
            service.catalog.reindex(&ObjectRecord { object: *target, header: None, ..best.clone() })?;
        }
    }
    remove_recovered_views(service, release)
}

pub(super) fn remove_recovered_views(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    for view in find_recovered_views(service, release)? {
        service.store.remove_redundant_copy(&view.object)?;
    }
    Ok(())
}

/// The copies at the leaves of a release's views. Withdrawn ones are left out: they stay where their withdrawal will destroy them.
fn find_recovered_views(service: &Publisher, release: &LoggedRelease) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut copies = release.load_own_copies(service)?;
    copies.retain(|copy| {
        copy.standing != ObjectStatus::Withdrawn && release.views.iter().any(|view| view.envelope == copy.header)
    });
    Ok(copies)
}

/// The first of the readable copies that show most.
fn find_fullest_copy<'r>(
    service: &Publisher,
    copies: impl Iterator<Item = &'r ObjectRecord>,
) -> Result<Option<&'r ObjectRecord>, StoreError> {
    let mut best = None;
    let mut most = None;
    for copy in copies {
        let view = service.catalog.open_if_readable(&copy.object)?;
        let fullness = view.map(|view| Fullness { is_full: view.is_full(), units: copy.units });
        if fullness > most {
            most = fullness;
            best = Some(copy);
        }
    }
    Ok(best)
}

fn duplicate_copy(service: &Publisher, source: &ObjectRecord, target: &ObjectRef) -> Result<(), StoreError> {
    let objects = &service.store.objects;
    let view = service.catalog.open_if_readable(&source.object)?.ok_or(StoreError::PayloadLost)?;
    let bytes = objects.payload(&source.object)?.ok_or(StoreError::PayloadLost)?;

    let mut writer = objects.view_writer(target)?;
    writer.write_all(&bytes).map_err(StoreError::of_stream)?;
    let payload = writer.finish(view.units(), None)?;

    let record = ObjectRecord { object: *target, header: None, stored: service.log.now(), ..source.clone() };
    let copy = service.catalog.index_and_prepare_object(record, view.units(), payload, None)?;
    let leaf = ProcessedLeaf { object: Some(copy), ..ProcessedLeaf::nothing(target.log, target.index) };
    service.store.receive(vec![leaf])
}

/// Stores a placeholder for a version that our log says we published, but whose content has not come back after a
/// restore from backup. Other hubs may still have it, and with this record it can still be withdrawn.
fn store_lost_version_placeholder(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    // Take its format from the logged metadata of what was sent, or else from another version.
    let format = match release.shares.first() {
        Some(share) => share.media_type.clone(),
        None => match load_own_versions(&service.catalog, &release.object.uuid)?.pop() {
            Some(other) => other.format,
            // No hub has anything of this object, so there is nothing to hide or to withdraw.
            None => return Ok(()),
        },
    };

    // The record identifies the version, but has no title, parts or decryption key.
    service.store.put_lost_version(ObjectRecord {
        object: release.object,
        origin: service.me,
        standing: ObjectStatus::Own,
        stored: service.log.now(),
        object_root: release.root(),
        header: None,
        format,
        title: String::new(),
        marking: codec::encode(&recover_strictest_marking(service, release)?),
        units: 0,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    })
}

/// The audit part of each view has the marking. Without a view, the decision table gives at least its TLP.
fn recover_strictest_marking(service: &Publisher, release: &LoggedRelease) -> Result<Marking, StoreError> {
    for view in &release.views {
        if let Some(part) = service.store.logs.audit_part(&view.leaf.log, view.leaf.index)?
            && let Ok(audit) = PublishAudit::decode(&part.audit)
        {
            return Ok(audit.strictest);
        }
    }

    let strictest = release.table.classes.iter().map(|class| class.tlp).max();
    Ok(Marking::new(strictest.unwrap_or(Tlp::Red)))
}

pub(super) struct LoggedRelease {
    /// The version, at its RELEASE leaf.
    pub(super) object: ObjectRef,
    /// The encoded decision table, with its extensions.
    pub(super) audit: Vec<u8>,
    pub(super) table: ReleaseAudit,
    /// Empty if the version went to nobody.
    pub(super) views: Vec<ReleasedView>,
    /// The shares of the views whose openings are here.
    pub(super) shares: Vec<PublishShare>,
}

impl LoggedRelease {
    /// `None` without its decision table.
    pub(super) fn read(service: &Publisher, object: &ObjectRef) -> Result<Option<Self>, StoreError> {
        let logs = &service.store.logs;
        let Some(part) = logs.audit_part(&object.log, object.index)? else { return Ok(None) };
        let Ok(table) = ReleaseAudit::from_bytes(&part.audit) else { return Ok(None) };

        let mut views = service.catalog.load_views_of_release(object)?;
        views.retain(|view| view.envelope.is_some());

        let mut shares = Vec::new();
        for view in &views {
            if let Some(opening) = logs.opening(&view.leaf.log, view.leaf.index)? {
                shares.extend(PublishShare::from_bytes(&opening.share).ok());
            }
        }
        Ok(Some(Self { object: *object, audit: part.audit.clone(), table, views, shares }))
    }

    pub(super) fn root(&self) -> ObjectRoot {
        self.shares.first().map_or(UNKNOWN_ROOT, |share| share.object_root)
    }

    pub(super) fn is_import(&self) -> bool {
        self.shares.iter().any(|share| share.origin_proof.is_some())
            || cresset_federation::extract_imported_share(&self.audit).is_some()
    }

    /// The copies of this version that this hub published, in any release.
    pub(super) fn load_own_copies(&self, service: &Publisher) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut copies = service.store.version_records(&self.object.uuid, self.object.version)?;
        copies.retain(|copy| copy.origin == service.me);
        Ok(copies)
    }

    /// Whether this is a "superseded" notice. That has one unit, and follows the release of the next version, or of other content in
    /// the same version. A publish refuses both for anything else.
    pub(super) fn is_supersession_notice(&self, service: &Publisher) -> Result<bool, StoreError> {
        if self.views.is_empty() || !self.table.situation.only || self.table.unit_classes().count() != 1 {
            return Ok(false);
        }

        let ObjectRef { uuid, version, log, index } = self.object;
        let mut others = self.load_own_copies(service)?;
        if others.iter().any(|copy| copy.object == self.object) {
            return Ok(false);
        }
        others.extend(service.store.version_records(&uuid, ObjectVersion(version.0.saturating_add(1)))?);

        for other in &others {
            let is_earlier = other.object.log != log || other.object.index < index;
            if other.origin == service.me && is_earlier && self.differs_from(service, other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn differs_from(&self, service: &Publisher, other: &ObjectRecord) -> Result<bool, StoreError> {
        if other.object.version != self.object.version || other.object_root != UNKNOWN_ROOT {
            return Ok(other.object_root != self.root());
        }

        let table = load_release_table(&service.catalog, other)?;
        Ok(table.is_some_and(|table| table.units != self.table.units || table.classes != self.table.classes))
    }
}
