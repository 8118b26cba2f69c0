//! Takes one object's records out of replayed bundles, and leaves everything about other objects behind.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid, TreeSize};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::bundle::{LogPaths, Sidecar, decode_leaves};
use cresset_protocol::log::exhibit::{EXHIBIT_BYTES_MAX, Exhibit, ExhibitRecord, RecordStamp};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::merkle::prove_inclusion;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::slot::{SlotAudit, SlotShare};
use cresset_protocol::log::tile::{TILE_WIDTH, TileId};
use cresset_timestamp::{RESPONSE_BYTES_MAX, response_path};

use super::verify::verify;
use crate::anchor::{Replica, Replicas};
use crate::bundle::FileCheck;
use crate::history::{AuditHistory, is_supersession};
use crate::policy::decode_audit_part;
use crate::replay::open_bundles;
use crate::request::ReplayOptions;
use crate::source::BundleSource;
use crate::verdict::Findings;

type Records = BTreeMap<(LogId, u64), ExhibitRecord>;

/// Builds the exhibit of an object from the `sources` of a replay that has retained it. The views of `document`, an
/// exhibit from a hub, are added. Returns `None` if no bundle shows a release of the object.
///
/// # Errors
/// A bundle has changed since the replay, or `document` does not fit the records.
pub fn build(
    sources: &[&dyn BundleSource],
    history: &AuditHistory,
    object: ObjectUuid,
    document: Option<Exhibit>,
) -> Result<Option<Exhibit>> {
    let mut releases = history.list_audited_releases();
    releases.retain(|(_, release)| release.object == object);
    if releases.is_empty() {
        return Ok(None);
    }
    let bundles = open_bundles(sources, 0, FileCheck::WhenRead, &ReplayOptions::default(), &mut Findings::default())?;
    let replicas = Replicas::from_bundles(&bundles);

    // A view whose opening was erased can no longer be tied to the object, unless the document brings it.
    let mut records = Records::new();
    for record in document.into_iter().flat_map(|document| document.records).filter(|record| record.view.is_some()) {
        records.insert((record.log, ProofFile::parse(&record.proof)?.index.0), record);
    }
    for (log, release) in &releases {
        for index in release.views.iter().map(|(index, _)| *index).chain([release.leaf]) {
            add_record(&mut records, &replicas, (log.id, index), &BTreeSet::new())?;
        }
    }

    // A supersession is logged like a withdrawal, but takes nothing back.
    let targets: BTreeSet<(LogId, u64)> = records.keys().copied().collect();
    for (log, release) in &releases {
        for event in log.events_for_release(release) {
            if targets.contains(&(log.id, event.target)) && !is_supersession(event) {
                add_record(&mut records, &replicas, (event.log, event.leaf), &targets)?;
            }
        }
    }

    let rosters = history.chain.to_file().to_bytes().into();
    let exhibit = Exhibit { object, rosters, records: records.into_values().collect() };
    ensure!(exhibit.to_bytes().len() <= EXHIBIT_BYTES_MAX, "it would be longer than {EXHIBIT_BYTES_MAX} bytes");

    // An owner's full copy can verify against a view's record, but may have what was withheld from every recipient.
    for document in verify(&exhibit, &history.chain.founding().consortium(), None)?.documents {
        let of_version = releases.iter().filter(|(_, release)| release.version == document.share().version);
        let most = of_version.flat_map(|(_, release)| &release.portions).map(|portion| portion.units).max();
        ensure!(Some(document.units().len() as u64) <= most, "the document has more units than any hub was given");
    }
    Ok(Some(exhibit))
}

/// Adds a leaf, if its hub's bundle has the opening. Of a slot, only the statements about `targets` are taken.
fn add_record(
    records: &mut Records,
    replicas: &Replicas<'_>,
    (log, index): (LogId, u64),
    targets: &BTreeSet<(LogId, u64)>,
) -> Result<()> {
    let replica = replicas.primaries().find(|replica| replica.listed.log == log).context("a bundle has changed")?;
    let Some(mut record) = read_record(replica, LeafIndex(index))? else { return Ok(()) };

    let kind = RecordKind::of_share(&record.opening.share);
    if matches!(kind, Some(RecordKind::Release | RecordKind::Slot)) {
        let bytes = replica.bundle.require(&LogPaths(log).audit(LeafIndex(index)))?;
        record.table = Some(decode_audit_part(&bytes, &record.opening).map_err(anyhow::Error::msg)?);
    }

    // A slot's audit part has the hub's statements about all objects, and must stay behind.
    if let Some(part) = record.table.take_if(|_| kind == Some(RecordKind::Slot)) {
        let share: SlotShare = codec::decode(&record.opening.share, SHARE_BYTES_MAX)?;
        let slot = SlotAudit::decode(&part.audit)?.slot(share.start)?;
        for target_log in BTreeSet::from_iter(targets.iter().map(|(log, _)| log)) {
            let about_log = slot.statements_about(target_log)?.into_iter().flatten();
            let about_object = about_log.filter(|one| targets.contains(&(*target_log, one.statement.target().index.0)));
            record.statements.extend(about_object);
        }
    }

    record.view = records.remove(&(log, index)).and_then(|known| known.view);
    records.insert((log, index), record);
    Ok(())
}

/// Reads a leaf's opening, with its proof under the newest checkpoint and its earliest time stamp.
fn read_record(replica: &Replica<'_>, index: LeafIndex) -> Result<Option<ExhibitRecord>> {
    let Replica { bundle, listed } = *replica;
    let paths = LogPaths(listed.log);
    let file = index.0 / TILE_WIDTH;
    let position = (index.0 % TILE_WIDTH) as u8;
    let width = TileId { level: 0, index: file }.width_in(listed.size);

    let Some(sidecar) = bundle.read(&paths.sidecar(file, width))? else { return Ok(None) };
    let Some(opening) = Sidecar::decode(&sidecar)?.get(position).and_then(|item| item.opening.clone()) else {
        return Ok(None);
    };

    let tree = replica.open_tree();
    let leaves = decode_leaves(&bundle.require(&paths.leaves(file, width))?)?;
    let proof = ProofFile {
        leaf: *leaves.get(usize::from(position)).context("a bundle has changed")?,
        index,
        path: prove_inclusion(&tree, index, listed.size)?,
        note: String::from_utf8(bundle.require(&paths.checkpoint())?)?,
    };

    let mut stamp = None;
    let covering = (listed.log, TreeSize(index.0 + 1))..=(listed.log, listed.size);
    if let Some(&(_, size)) = bundle.list_time_stamps()?.range(covering).next()
        && let Some(response) =
            bundle.read_file_outside_manifest(&response_path(&listed.log, size), RESPONSE_BYTES_MAX)?
    {
        stamp = Some(RecordStamp { size, path: prove_inclusion(&tree, index, size)?, response: response.into() });
    }

    let proof = proof.to_text();
    Ok(Some(ExhibitRecord { log: listed.log, proof, opening, table: None, statements: Vec::new(), view: None, stamp }))
}
