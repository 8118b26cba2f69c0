//! Restores the local copy of a release, with as much content as has come back.

use std::io::Write;

use cresset_protocol::codec;
use cresset_protocol::log::private::PublishAudit;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::release::LoggedRelease;
use crate::catalog::ownership::load_own_versions;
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
