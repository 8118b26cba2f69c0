//! Restores what a publish writes beside the copy: its owner, idempotency keys, inputs, version numbering and the row of a feed.

use std::collections::BTreeSet;

use cresset_policy::history::first_released;
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use super::copy::LoggedRelease;
use super::pending;
use crate::catalog::lineage;
use crate::catalog::ownership::load_own_versions;
use crate::publish::Publisher;
use crate::publish::commit::audit_part;
use crate::publish::commit::leaves::derive_publish_key;
use crate::publish::intake::numbering::load_assigned_version;
use crate::publish::supersede::notices::notice_idempotency_key;
use crate::publish::versions::history::rebuild_stored_object;
use crate::tables::Table;

pub(super) fn restore_release_rows(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    let Some(copy) = service.store.objects.object(&release.object)? else { return Ok(()) };
    if release.is_import() {
        return Ok(());
    }

    audit_part::restore_owner_from_table(service, &release.object, &release.audit)?;

    let inputs = audit_part::read_inputs_from_table(&release.audit).or_else(|| collect_parents(&release.shares));
    restore_inputs(service, &copy.object, inputs)?;
    restore_numbering_and_feed_row(service, &copy)?;
    restore_publish_keys(service, release)
}

/// Restores what follows from a recovered view alone.
pub(super) fn restore_rows_from_view(service: &Publisher, view: &ObjectRef) -> Result<(), StoreError> {
    let Some(copy) = service.store.objects.object(view)? else { return Ok(()) };
    let Some(opening) = service.store.logs.opening(&view.log, view.index)? else { return Ok(()) };
    let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(()) };

    // The parent of an import, or of history, is the same object.
    if share.origin_proof.is_some() || first_released(&opening.share).is_some() {
        return Ok(());
    }

    restore_inputs(service, view, share.parents)?;
    restore_numbering_and_feed_row(service, &copy)
}

/// The key of a notice names the last version that its recipients were given.
pub(super) fn restore_notice_idempotency_keys(service: &Publisher, notice: &LoggedRelease) -> Result<(), StoreError> {
    let mut earlier = load_own_versions(&service.catalog, &notice.object.uuid)?;
    earlier.retain(|copy| copy.object.version < notice.object.version);

    for view in &notice.views {
        for copy in earlier.iter().rev() {
            if service.catalog.load_views_of_copy(copy)?.iter().any(|held| !held.hubs.is_disjoint(&view.hubs)) {
                let hubs = Vec::from_iter(view.hubs.iter().copied());
                let key = notice_idempotency_key(&copy.object.uuid, copy.object.version, &hubs);
                service.store.restore_publish_key(&key, &view.leaf.log, view.leaf.index)?;
                break;
            }
        }
    }
    Ok(())
}

fn collect_parents(shares: &[PublishShare]) -> Option<Vec<ParentRef>> {
    let parents: Vec<ParentRef> = shares.iter().filter_map(|share| share.parents.clone()).flatten().collect();
    (!parents.is_empty()).then_some(parents)
}

/// `leaves` is `None` if the log says nothing about inputs. The version then inherits them, as it does in a publish.
fn restore_inputs(service: &Publisher, derived: &ObjectRef, leaves: Option<Vec<ParentRef>>) -> Result<(), StoreError> {
    let ObjectRef { uuid, version, .. } = *derived;
    let Some(leaves) = leaves else {
        let Some(sources) = lineage::load_inherited_sources(&service.store, &uuid, version)? else { return Ok(()) };
        return lineage::store_sources(&service.catalog, uuid, version, sources);
    };

    lineage::store_sources(&service.catalog, uuid, version, BTreeSet::new())?;
    pending::add_inputs(&service.store, derived, &leaves)
}

/// The digest of the source file is in no log, so the same file gets one more version if it states none.
fn restore_numbering_and_feed_row(service: &Publisher, copy: &ObjectRecord) -> Result<(), StoreError> {
    let ObjectRef { uuid, version, .. } = copy.object;
    let feeds = Table::Feeds.open(&service.store);

    let is_edition = service.catalog.is_feed_edition(copy)?;
    if is_edition && !feeds.contains(uuid.hyphenated())? {
        feeds.set(uuid.hyphenated(), &[])?;
    }

    let is_behind = match load_assigned_version(service, &uuid)? {
        Some((last, _)) => last < version.0,
        None => is_edition,
    };
    if is_behind {
        Table::AssignedVersions.open(&service.store).set_number(uuid.hyphenated(), version.0)?;
    }
    Ok(())
}

/// A view gets its key only if the whole version and the envelope are back. Otherwise the same file is released again.
fn restore_publish_keys(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    let Some(content) = service.catalog.open_if_readable(&release.object)? else { return Ok(()) };
    let Some(object) = rebuild_stored_object(service, &content, &release.table) else { return Ok(()) };
    let Ok(plans) = release.table.planned_views(&object) else { return Ok(()) };

    for (plan, view) in plans.iter().zip(&release.views) {
        if let Some(envelope) = &view.envelope
            && service.store.envelopes.holds_envelope(envelope)?
        {
            service.store.restore_publish_key(&derive_publish_key(&object, plan), &view.leaf.log, view.leaf.index)?;
        }
    }
    Ok(())
}
