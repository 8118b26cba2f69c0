//! The history of policy changes, read from the local log and its earlier generations.

use cresset_policy::{Layer, PolicyBundle};
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId, NodeHash, PolicyDigest, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::public::PublicShare;
use cresset_provenance::logs::tree::LogTree;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::PolicyService;
use crate::tables::Table;

const ENTRIES_PER_READ: u64 = 1_024;
const CHANGES_MAX: usize = 1_024;
/// Each change has three digests, a name and a few numbers.
const HISTORY_BYTES_MAX: usize = CHANGES_MAX * 512;

/// A policy change, as recorded in a POLICY leaf.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LoggedPolicyChange {
    /// The leaf index; absent while the leaf is queued.
    #[n(0)]
    pub index: Option<LeafIndex>,
    /// The time of the change.
    #[n(1)]
    pub at: UnixSeconds,
    /// The policy bundles in force from then on, baseline first.
    #[n(2)]
    pub bundles: Vec<PolicyDigest>,
    /// The version of the policy engine.
    #[n(3)]
    pub engine: String,
}

impl LoggedPolicyChange {
    /// Reads a POLICY leaf; `None` for any other.
    pub(super) fn read(log: &LogId, entry: &Entry, index: Option<LeafIndex>) -> Option<Self> {
        if entry.leaf.kind != LeafKind::Policy {
            return None;
        }

        let opening = entry.opening.as_ref()?;
        match PublicShare::decode(&entry.leaf, log, &opening.share) {
            Ok(PublicShare::Policy(share)) => {
                Some(Self { index, at: entry.leaf.time, bundles: share.bundles, engine: share.engine })
            }
            _ => None,
        }
    }

    /// The highest bundle above the baseline; the national one if there is one.
    pub(super) fn top_layer_bundle_digest(&self) -> Option<&PolicyDigest> {
        self.bundles.get(1..)?.last()
    }

    /// The national bundle, if any. The bundle's own layer decides; otherwise a roster could disable a national policy by naming
    /// it. Rosters are consulted only if this disk lost the bundle.
    pub(super) fn find_national_bundle(&self, policy: &PolicyService) -> Result<Option<PolicyDigest>, StoreError> {
        let Some(highest) = self.top_layer_bundle_digest() else { return Ok(None) };
        let is_national = match load_stored_bundle(&policy.store, highest)? {
            Some(bundle) => bundle.layer == Layer::National,
            None => !policy.membership.any_roster_names_policy(highest),
        };
        Ok(is_national.then_some(*highest))
    }
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct CachedPolicyHistory {
    #[n(0)]
    size: TreeSize,
    /// The root of that prefix, since a restore may replace its leaves.
    #[n(1)]
    root: NodeHash,
    #[n(2)]
    changes: Vec<LoggedPolicyChange>,
}

/// All changes in the current log, oldest first, including durably queued ones.
pub fn load_logged_and_queued_changes(store: &Store, log: &LogId) -> Result<Vec<LoggedPolicyChange>, StoreError> {
    // Read the queue first: a leaf that is sequenced meanwhile is then seen twice, never missed.
    let queued = store.queued_entries(LeafKind::Policy)?;
    let mut changes = load_and_cache_logged_changes(store, log)?;
    for change in queued.iter().filter_map(|entry| LoggedPolicyChange::read(log, entry, None)) {
        if !changes.iter().any(|logged| logged.at == change.at && logged.bundles == change.bundles) {
            changes.push(change);
        }
    }
    Ok(changes)
}

/// The size of a log, and whether a change may have been queued or logged since it had the size `known`.
pub(super) fn detect_policy_changes_since(
    store: &Store,
    log: &LogId,
    known: Option<TreeSize>,
) -> Result<(TreeSize, bool), StoreError> {
    // Read the queue first, so that a leaf that is sequenced meanwhile is never missed.
    let is_queued = !store.queued_entries(LeafKind::Policy)?.is_empty();
    let size = store.logs.log_size(log)?;
    let may_have_changed = match known {
        Some(known) if !is_queued && known <= size => may_have_policy_leaf_between(store, log, known, size)?,
        _ => true,
    };
    Ok((size, may_have_changed))
}

/// Whether the leaves that were added between two sizes of a log include a POLICY leaf, or some are missing.
fn may_have_policy_leaf_between(
    store: &Store,
    log: &LogId,
    start: TreeSize,
    end: TreeSize,
) -> Result<bool, StoreError> {
    let mut at = start.0;
    while at < end.0 {
        let entries = store.logs.entries(log, at..(at + ENTRIES_PER_READ).min(end.0))?;
        if entries.is_empty() || entries.iter().any(|entry| entry.leaf.kind == LeafKind::Policy) {
            return Ok(true);
        }
        at += entries.len() as u64;
    }
    Ok(false)
}

pub(super) struct LogGenerations {
    /// The newest first.
    pub(super) logs: Vec<LogId>,
    /// The earlier log generation that this disk lacks, if any. Its policy is unknown.
    pub(super) missing: Option<String>,
}

impl LogGenerations {
    pub(super) fn load_up_to(store: &Store, newest: &LogId) -> Result<Self, StoreError> {
        let mut logs = vec![*newest];
        let mut manifest = store.logs.log(newest)?.manifest;
        while let Some(before) = LogManifest::decode(&manifest).ok().and_then(|this| this.value().prologue.clone()) {
            match store.logs.log_size(&before.log) {
                Ok(size) if size >= before.size && !logs.contains(&before.log) => {}
                Ok(_) | Err(StoreError::UnknownLog { .. }) => {
                    return Ok(Self { logs, missing: Some(before.origin.to_string()) });
                }
                Err(error) => return Err(error),
            }
            manifest = store.logs.log(&before.log)?.manifest;
            logs.push(before.log);
        }
        Ok(Self { logs, missing: None })
    }
}

/// All changes in a log, oldest first. Reads only the leaves added since the last call.
pub(super) fn load_and_cache_logged_changes(store: &Store, log: &LogId) -> Result<Vec<LoggedPolicyChange>, StoreError> {
    let size = store.logs.log_size(log)?;
    let tree = store.logs.tree(log)?;

    // Continue where the cache ends, or else from the start of the log.
    let (mut next_index, mut changes) = match load_valid_cache(store, log, &tree, size)? {
        Some(cached) => (cached.size.0, cached.changes),
        None => (0, Vec::new()),
    };
    if next_index == size.0 {
        return Ok(changes);
    }
    while next_index < size.0 {
        let entries = store.logs.entries(log, next_index..(next_index + ENTRIES_PER_READ).min(size.0))?;
        if entries.is_empty() {
            return Err(StoreError::Inconsistent { what: "log" });
        }
        for entry in entries {
            changes.extend(LoggedPolicyChange::read(log, &entry, Some(LeafIndex(next_index))));
            next_index += 1;
        }
    }

    // Keep only the newest changes, so that the cached row stays within its size limit.
    changes.drain(..changes.len().saturating_sub(CHANGES_MAX));
    let history = CachedPolicyHistory { size, root: tree.frontier_at(size)?.root(), changes };
    if !store.is_read_only() {
        Table::PolicyHistories.open(store).set_cbor(log, &history)?;
    }
    Ok(history.changes)
}

/// The cached history, if the log still begins with the same leaves. A restore may have replaced them.
fn load_valid_cache(
    store: &Store,
    log: &LogId,
    tree: &LogTree<'_>,
    size: TreeSize,
) -> Result<Option<CachedPolicyHistory>, StoreError> {
    let Some(row) = Table::PolicyHistories.open(store).get(log)? else { return Ok(None) };
    let Ok(cached) = codec::decode::<CachedPolicyHistory>(&row, HISTORY_BYTES_MAX) else { return Ok(None) };
    let is_prefix =
        cached.size <= size && tree.frontier_at(cached.size).is_ok_and(|frontier| frontier.root() == cached.root);
    Ok(is_prefix.then_some(cached))
}

pub fn load_stored_bundle(store: &Store, digest: &PolicyDigest) -> Result<Option<PolicyBundle>, StoreError> {
    let bytes = store.policies.policy(digest)?;
    Ok(bytes.and_then(|bytes| PolicyBundle::from_bytes(&bytes).ok()).filter(|bundle| bundle.digest() == *digest))
}
