//! Verifies the new private records of the exporting hub's own log, and evaluates its release decisions again.

use cresset_policy::BundleSet;
use cresset_policy::history::HistoryRecord;
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::{ErasedExtent, PublicShare};
use cresset_protocol::log::record::Opening;

use super::logs::{IntakeError, IntakeResult, LogReader, NewFindings, ensure_valid, wrap_as_invalid_intake_error};
use super::state::{FindingKind, Prerequisite, PrivateProgress, StoredTree, WatchedLog};
use crate::formatting::{format_count, format_error, sanitise_for_terminal};
use crate::policy::find_release_fault;
use crate::records::decisions::{NO_GRANT, find_grant_violation};
use crate::release::{ReleaseEvaluation, decode_audit_part, evaluate_release};
use crate::verdict::{Findings, Verdict};

/// Continues the running audit of a hub with the private records, such as sharing decisions, in its latest export.
/// Starts where the previous export ended, and advances the position in `log`, so that each record is checked once.
/// `tree` is our own verified Merkle tree of the log. Faulty records are added to `findings`.
pub(super) fn check_private_records(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    findings: &mut NewFindings,
) -> IntakeResult<()> {
    let progress = &mut log.private;
    let Some(end) = reader.find_end_of_new_leaves(progress.size, Prerequisite::PrivateRecords)? else { return Ok(()) };
    let policies = load_policies(reader)?;

    // Only leaves that are already verified and stored in `tree` can authenticate a record.
    for entries in reader.read_entries(progress.size..end.min(log.verified.size)) {
        for (index, entry) in entries? {
            // Level 0 of the tree holds the hashes of the log's entries (leaves).
            ensure_valid(entry.leaf.hash() == tree.read_node(0, index)?, "the leaves do not match their checkpoint")?;

            // An entry only commits to its record. Check the record if the export reveals it, or else note it as
            // missing.
            if let Some(opening) = &entry.opening {
                for (verdict, message) in check_record(reader, progress, &policies, index, &entry.leaf, opening)? {
                    let kind =
                        if verdict == Verdict::Invalid { FindingKind::Invalid } else { FindingKind::NotReplayed };
                    let message = format!("leaf {index}: {}", sanitise_for_terminal(&message));
                    findings.push((kind, reader.entry.origin.clone(), message));
                }
            } else {
                progress.unopened.insert(index);
            }
            progress.size = index + 1;
        }
    }

    // A later ERASE leaf may excuse a missing record, so report them only at the end of the log.
    if progress.size == reader.listed.size.0
        && let Some(&first) = progress.unopened.first()
    {
        let missing = format_count(std::mem::take(&mut progress.unopened).len() as u64, "private record");
        let message = format!("{missing} neither shown nor erased, the first at leaf {first}");
        findings.push((FindingKind::NotReplayed, reader.entry.origin.clone(), message));
    }
    Ok(())
}

fn load_policies(reader: &LogReader<'_>) -> IntakeResult<BundleSet> {
    let mut findings = Findings::default();
    let policies = crate::replay_inputs::load_policies(std::slice::from_ref(reader.bundle), &mut findings);
    match findings.into_parts().0.pop() {
        Some(finding) => Err(IntakeError::Unreadable(finding.what)),
        None => Ok(policies),
    }
}

/// Checks one record against its leaf, and evaluates it again if it is a release decision.
///
/// Returns the faults of the record itself. An error means that the bundle misrepresents the record.
fn check_record(
    reader: &LogReader<'_>,
    progress: &mut PrivateProgress,
    policies: &BundleSet,
    index: u64,
    leaf: &Leaf,
    opening: &Opening,
) -> IntakeResult<Vec<(Verdict, String)>> {
    opening
        .check(&reader.bundle.manifest().consortium, &reader.listed.log, leaf)
        .map_err(wrap_as_invalid_intake_error)?;

    if leaf.kind.opening_is_public() {
        // Private records depend on changes of policy, and on erasures.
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
        Err(error) => return Ok(vec![(Verdict::Invalid, format_error(error))]),
    };

    // The inputs and results of the decision are in a table that only auditors get.
    let bytes = reader.bundle.read(&reader.paths().audit(LeafIndex(index)))?;
    let audit_part = bytes.map(|bytes| decode_audit_part(&bytes, opening)).transpose().map_err(IntakeError::Invalid)?;
    let table_bytes = audit_part.as_ref().map(|part| part.audit.as_slice());

    // The decision must name the policy that was in force, and that policy must give the logged results.
    let chain = Some(reader.chain);
    let policy_fault = find_release_fault(progress.policy.as_deref(), &share, chain, policies);
    let evaluation =
        evaluate_release(LeafIndex(index), leaf, share, table_bytes, Some(&reader.hub.id), chain, policies);

    // Giving older objects to a hub that joined later also needs a grant that allows it.
    let grant_fault = find_history_grant_violation(reader, &evaluation, table_bytes);

    let mut faults = evaluation.faults;
    if let Some(fault) = grant_fault {
        faults.push((Verdict::Invalid, fault));
    }
    if let Some(fault) = policy_fault {
        faults.push((Verdict::Invalid, fault.to_owned()));
    }

    progress.releases += 1;
    Ok(faults)
}

/// Checks that a release of earlier objects to a new member has a grant in the roster.
fn find_history_grant_violation(
    reader: &LogReader<'_>,
    evaluation: &ReleaseEvaluation,
    table_bytes: Option<&[u8]>,
) -> Option<String> {
    let table = evaluation.table.as_ref().filter(|table| table.is_history())?;
    match table_bytes.and_then(HistoryRecord::of_table) {
        Some(record) => find_grant_violation(reader.chain, &evaluation.open.share, table, &record),
        None => Some(NO_GRANT.to_owned()),
    }
}
