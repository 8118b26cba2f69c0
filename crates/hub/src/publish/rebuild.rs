//! Rebuilds from this hub's log the rows that its publishes wrote and a restore lost (`protocol-spec/08-storage.md`, 8.15).
//!
//! Other hubs give back views, which ingest stores at their own leaves. Once the opening of their RELEASE is back too, they become the
//! one record that the publish stored. A view stays where it is only while its recipients are
//! [unknown](crate::catalog::ownership::Recipients::Unknown). Every step can be repeated.
//!
//! Beside the copy, a publish writes its owner, idempotency keys, inputs, version numbering and the row of a feed. What
//! remains to be done for a rebuilt copy is left in rows for the withdrawals, because it may need the log writer or
//! other hubs.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;

use cresset_policy::ReleaseAudit;
use cresset_policy::history::{HistoryRecord, first_released};
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId, ObjectRoot, ObjectVersion};
use cresset_protocol::limits::HUBS_MAX;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{ProcessedLeaf, Store, StoreError};
use minicbor::{Decode, Encode};

use super::Publisher;
use super::commit::leaves::{self, derive_publish_key};
use super::intake::identity::load_assigned_version;
use super::supersede::notices::notice_idempotency_key;
use super::versions::history::rebuild_stored_object;
use crate::catalog::ownership::{UNKNOWN_ROOT, load_own_versions, load_release_table};
use crate::catalog::views::ReleasedView;
use crate::catalog::{history, lineage};
use crate::log::records::load_publish_share;
use crate::tables::{self, Table, leaf_name};

/// The most leaves after a RELEASE that belong to it: one view and one key grant for each hub.
const RELEASE_LEAVES_MAX: u64 = 2 * HUBS_MAX as u64;

/// A leaf from which rows follow.
pub(crate) enum PublishLeaf {
    Release(ObjectRef),
    View(ObjectRef),
}

impl PublishLeaf {
    /// The releases and views with an opening in a range, in order. Includes a release that begins before the range and reaches it.
    pub(crate) fn find_in_range(service: &Publisher, log: &LogId, range: Range<u64>) -> Result<Vec<Self>, StoreError> {
        let first = range.start.saturating_sub(RELEASE_LEAVES_MAX);
        let count = usize::try_from(range.end - first).unwrap_or(usize::MAX);

        let mut leaves = Vec::new();
        for (index, opening) in service.store.logs.openings(log, LeafIndex(first), count)? {
            if index.0 >= range.end {
                break;
            }
            leaves.extend(Self::decode_unless_ending_before_index(log, index, &opening.share, range.start));
        }
        Ok(leaves)
    }

    /// Decodes a leaf's share, if it is a release or a view that reaches the index `start` or comes after it.
    fn decode_unless_ending_before_index(log: &LogId, index: LeafIndex, share: &[u8], start: u64) -> Option<Self> {
        if let Ok(release) = ReleaseShare::decode(share) {
            // Each view adds at most two leaves after the RELEASE: its own, and a key grant.
            let last = index.0 + 2 * u64::from(release.views);
            let object = ObjectRef { uuid: release.uuid, version: release.version, log: *log, index };
            return (last >= start).then_some(Self::Release(object));
        }

        if index.0 < start {
            return None;
        }
        let view = PublishShare::from_bytes(share).ok()?;
        Some(Self::View(ObjectRef { uuid: view.uuid, version: view.version, log: *log, index }))
    }

    pub(crate) fn object(&self) -> &ObjectRef {
        match self {
            Self::Release(object) | Self::View(object) => object,
        }
    }

    /// Whether the rows of this leaf are evidently those of a publish. It is cheap, because an upgrade asks it of the whole log.
    pub(crate) fn is_intact(&self, service: &Publisher) -> Result<bool, StoreError> {
        let object = self.object();
        let copies = service.store.version_records(&object.uuid, object.version)?;
        let stored = copies.iter().find(|copy| copy.object == *object);

        Ok(match self {
            Self::View(_) => stored.is_none(),
            Self::Release(_) => {
                stored.is_some_and(|copy| !copy.is_content_lost())
                    && copies.iter().all(|copy| copy.header.is_none())
                    && !is_rebuild_started(&service.store, object)?
            }
        })
    }

    /// Writes the rows. The caller keeps publishes and withdrawals of the object out meanwhile.
    pub(crate) fn rebuild_rows(&self, service: &Publisher) -> Result<(), StoreError> {
        match self {
            Self::Release(object) => match LoggedRelease::read(service, object)? {
                Some(release) => rebuild_release(service, &release),
                None => Ok(()),
            },
            Self::View(object) => restore_rows_from_view(service, object),
        }
    }
}

fn rebuild_release(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    if let Some(record) = HistoryRecord::of_table(&release.audit) {
        return rebuild_history(service, release, &record);
    }
    if release.is_supersession_notice(service)? {
        restore_notice_idempotency_keys(service, release)?;
        return remove_recovered_views(service, release);
    }

    mark_rebuild_started(&service.store, &release.object)?;
    restore_local_copy(service, release)?;
    restore_release_rows(service, release)?;
    mark_finished(&service.store, &release.object)
}

/// A history release has no copy of its own. Its key ties it to the copy of the earlier release.
fn rebuild_history(service: &Publisher, release: &LoggedRelease, record: &HistoryRecord) -> Result<(), StoreError> {
    let ObjectRef { uuid, version, log, index } = release.object;
    let mut copies = service.store.version_records(&uuid, version)?;
    copies.retain(|copy| copy.object.log == record.parent.log && copy.object.index <= record.parent.index);
    let Some(earlier) = copies.iter().rfind(|copy| copy.header.is_none()) else { return Ok(()) };

    let known = history::load_history_releases(&service.store, earlier)?;
    if known.iter().all(|other| other.object != release.object) {
        mark_rebuild_started(&service.store, &earlier.object)?;
        service.store.restore_publish_key(
            &history::history_release_idempotency_key(&earlier.object, known.len()),
            &log,
            index,
        )?;
    }

    keep_most_complete_copy(service, release, &earlier.object)?;
    mark_finished(&service.store, &earlier.object)
}

/// Orders the copies of a version by how much they show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fullness {
    is_full: bool,
    units: u64,
}

/// Leaves one record at the RELEASE leaf, and none that is served at the leaves of its views.
fn restore_local_copy(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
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
fn keep_most_complete_copy(service: &Publisher, release: &LoggedRelease, target: &ObjectRef) -> Result<(), StoreError> {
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

fn remove_recovered_views(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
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

struct LoggedRelease {
    /// The version, at its RELEASE leaf.
    object: ObjectRef,
    /// The encoded decision table, with its extensions.
    audit: Vec<u8>,
    table: ReleaseAudit,
    /// Empty if the version went to nobody.
    views: Vec<ReleasedView>,
    /// The shares of the views whose openings are here.
    shares: Vec<PublishShare>,
}

impl LoggedRelease {
    /// `None` without its decision table.
    fn read(service: &Publisher, object: &ObjectRef) -> Result<Option<Self>, StoreError> {
        let logs = &service.store.logs;
        let Some(part) = logs.audit_part(&object.log, object.index)? else { return Ok(None) };
        let Ok(table) = ReleaseAudit::from_bytes(&part.audit) else { return Ok(None) };

        let mut views = service.catalog.load_views_of_release(object)?;
        views.retain(|view| view.envelope.is_some());

        let mut shares = Vec::new();
        for view in &views {
            shares.extend(load_publish_share(&service.store, &view.leaf.log, view.leaf.index)?);
        }
        Ok(Some(Self { object: *object, audit: part.audit, table, views, shares }))
    }

    fn root(&self) -> ObjectRoot {
        self.shares.first().map_or(UNKNOWN_ROOT, |share| share.object_root)
    }

    fn is_import(&self) -> bool {
        self.shares.iter().any(|share| share.origin_proof.is_some())
            || cresset_federation::extract_imported_share(&self.audit).is_some()
    }

    /// The copies of this version that this hub published, in any release.
    fn load_own_copies(&self, service: &Publisher) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut copies = service.store.version_records(&self.object.uuid, self.object.version)?;
        copies.retain(|copy| copy.origin == service.me);
        Ok(copies)
    }

    /// Whether this is a "superseded" notice. That has one unit, and follows the release of the next version, or of other content in
    /// the same version. A publish refuses both for anything else.
    fn is_supersession_notice(&self, service: &Publisher) -> Result<bool, StoreError> {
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

fn restore_release_rows(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    let Some(copy) = service.store.objects.object(&release.object)? else { return Ok(()) };
    if release.is_import() {
        return Ok(());
    }

    leaves::restore_owner_from_table(service, &release.object, &release.audit)?;

    let inputs = leaves::read_inputs_from_table(&release.audit).or_else(|| collect_parents(&release.shares));
    restore_inputs(service, &copy.object, inputs)?;
    restore_numbering_and_feed_row(service, &copy)?;
    restore_publish_keys(service, release)
}

/// Restores what follows from a recovered view alone.
fn restore_rows_from_view(service: &Publisher, view: &ObjectRef) -> Result<(), StoreError> {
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
fn restore_notice_idempotency_keys(service: &Publisher, notice: &LoggedRelease) -> Result<(), StoreError> {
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
    add_inputs(&service.store, derived, &leaves)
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

/// An input that is known only by its leaf, until this hub has received it again.
#[derive(Encode, Decode)]
pub(crate) struct PendingInput {
    #[n(0)]
    pub(crate) derived: ObjectRef,
    #[n(1)]
    pub(crate) leaf: ParentRef,
}

/// Not synced: the first write of the copy syncs it.
fn mark_rebuild_started(store: &Store, copy: &ObjectRef) -> Result<(), StoreError> {
    Table::RebuildsBegun.open(store).set(row_name(copy), &[])
}

fn is_rebuild_started(store: &Store, copy: &ObjectRef) -> Result<bool, StoreError> {
    Table::RebuildsBegun.open(store).contains(row_name(copy))
}

/// Hands a copy on to withdrawals, if its rebuilding was begun.
fn mark_finished(store: &Store, copy: &ObjectRef) -> Result<(), StoreError> {
    if !is_rebuild_started(store, copy)? {
        return Ok(());
    }

    Table::RebuiltCopies.open(store).set_cbor(row_name(copy), copy)?;
    Table::RebuildsBegun.open(store).remove(row_name(copy))
}

fn add_inputs(store: &Store, derived: &ObjectRef, leaves: &[ParentRef]) -> Result<(), StoreError> {
    let prefix = row_name(derived);
    tables::commit(
        store,
        leaves.iter().map(|leaf| {
            let input = PendingInput { derived: *derived, leaf: *leaf };
            Table::RebuiltInputs.cbor_row(format!("{prefix}/{}", leaf.leaf), &input)
        }),
    )
}

fn row_name(copy: &ObjectRef) -> String {
    format!("{}/{}", copy.uuid, leaf_name(&copy.log, copy.index))
}
