//! Verifies the new private records of the exporting hub's own log, and evaluates its release decisions again.

use cresset_policy::BundleSet;
use cresset_policy::history::HistoryRecord;
use cresset_protocol::codec;
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::{ErasedExtent, PublicShare};
use cresset_protocol::log::record::{AuditPart, Opening};

use super::error::{IntakeError, IntakeResult, invalid, require};
use super::leaves::LogReader;
use super::logs::NewFindings;
use super::state::{FindingKind, Prerequisite, PrivateProgress, WatchedLog};
use super::tree::StoredTree;
use crate::bundle::AUDIT_FRAME_BYTES;
use crate::finding::Findings;
use crate::policy::PolicyTracker;
use crate::records::history::{NO_GRANT, excess};
use crate::release::judge;
use crate::verdict::Verdict;
use crate::words::{chain, count, plain};

pub(super) fn check(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    found: &mut NewFindings,
) -> IntakeResult<()> {
    let progress = &mut log.private;
    let Some(end) = reader.end_after(progress.size, Prerequisite::PrivateRecords)? else { return Ok(()) };
    let policies = policies(reader)?;
    for entries in reader.entries(progress.size..end.min(log.verified.size)) {
        for (index, entry) in entries? {
            require(entry.leaf.hash() == tree.node(0, index)?, "the leaves do not match their checkpoint")?;
            if let Some(opening) = &entry.opening {
                for (verdict, what) in check_record(reader, progress, &policies, index, &entry.leaf, opening)? {
                    let kind =
                        if verdict == Verdict::Invalid { FindingKind::Invalid } else { FindingKind::NotReplayed };
                    found.push((kind, reader.entry.origin.clone(), format!("leaf {index}: {}", plain(&what))));
                }
            } else {
                progress.unopened.insert(index);
            }
            progress.size = index + 1;
        }
    }
    if let Some(first) = progress.unopened.first().copied().filter(|_| progress.size == reader.listed.size.0) {
        let missing = count(std::mem::take(&mut progress.unopened).len() as u64, "private record");
        let what = format!("{missing} neither shown nor erased, the first at leaf {first}");
        found.push((FindingKind::NotReplayed, reader.entry.origin.clone(), what));
    }
    Ok(())
}

fn policies(reader: &LogReader<'_>) -> IntakeResult<BundleSet> {
    let mut findings = Findings::default();
    let policies = crate::replay::policies(std::slice::from_ref(reader.bundle), &mut findings);
    match findings.into_parts().0.pop() {
        Some(finding) => Err(IntakeError::Unreadable(finding.what)),
        None => Ok(policies),
    }
}

/// Returns the faults of the record itself. An error means that the bundle misrepresents the record.
fn check_record(
    reader: &LogReader<'_>,
    progress: &mut PrivateProgress,
    policies: &BundleSet,
    index: u64,
    leaf: &Leaf,
    opening: &Opening,
) -> IntakeResult<Vec<(Verdict, String)>> {
    opening.check(&reader.bundle.manifest().consortium, &reader.listed.log, leaf).map_err(invalid)?;
    if leaf.kind.opening_is_public() {
        match PublicShare::decode(leaf, &reader.listed.log, &opening.share) {
            Ok(PublicShare::Policy(share)) => progress.policy = Some(share.bundles),
            Ok(PublicShare::Erase(share))
                if share.target_log.is_none() && share.extent == ErasedExtent::PayloadAndOpening =>
            {
                progress.unopened.remove(&share.target.0);
            }
            _ => {}
        }
        return Ok(Vec::new());
    }
    if RecordKind::of_share(&opening.share) != Some(RecordKind::Release) {
        return Ok(Vec::new());
    }
    let share = match ReleaseShare::decode(&opening.share) {
        Ok(share) => share,
        Err(error) => return Ok(vec![(Verdict::Invalid, chain(&error))]),
    };
    let mut table = None;
    if let Some(bytes) = reader.bundle.read(&reader.paths().audit(LeafIndex(index)))? {
        let part: AuditPart = codec::decode(&bytes, RELEASE_AUDIT_BYTES_MAX + AUDIT_FRAME_BYTES).map_err(invalid)?;
        part.check(opening).map_err(invalid)?;
        table = Some(part);
    }
    let table = table.as_ref().map(|part| part.audit.as_slice());
    let wrong_policy = PolicyTracker::resume(progress.policy.clone()).fault(&share, Some(reader.chain), policies);
    let judged = judge(LeafIndex(index), leaf, share, table, Some(&reader.hub.id), Some(reader.chain), policies);
    let mut faults = judged.faults;
    if let Some(decided) = judged.table.filter(|decided| decided.is_history()) {
        let fault = match table.and_then(HistoryRecord::of_table) {
            Some(record) => excess(reader.chain, &judged.open.share, &decided, &record),
            None => Some(NO_GRANT.to_owned()),
        };
        faults.extend(fault.map(|what| (Verdict::Invalid, what)));
    }
    faults.extend(wrong_policy.map(|what| (Verdict::Invalid, what.to_owned())));
    progress.releases += 1;
    Ok(faults)
}
