//! Detects, in the local log, the withdrawal of a version that was never released to another hub.
//!
//! Its leaf is PRIVATE, with a binding that is derived from the commitment opening of the version's RELEASE. A backup that has the
//! version also has that opening, so the leaf can be matched even if its own opening is lost.

use std::collections::BTreeMap;

use cresset_protocol::ids::{Binding, LeafIndex, LogId};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::private::{ReleaseShare, WithdrawShare, withdrawal_binding};
use cresset_provenance::{Store, StoreError};

use super::Class;

const OPENINGS_PER_READ: usize = 4_096;

pub(super) type WithdrawnLeaf = (LogId, LeafIndex, Class);

/// Finds out what this hub's private log entries (`leaves`) withdraw. Such an entry shows only an opaque tag, its
/// binding, by which the result is keyed. The target is named in its opening, a secret record stored beside it. If
/// a restore has lost that, the target is searched for in this hub's current and earlier logs (`generations`).
pub(super) fn resolve_private_withdrawal_targets<'l>(
    store: &Store,
    log: &LogId,
    leaves: impl Iterator<Item = (LeafIndex, &'l Leaf)>,
    generations: impl Iterator<Item = LogId>,
) -> Result<BTreeMap<Binding, WithdrawnLeaf>, StoreError> {
    let mut found = BTreeMap::new();
    let mut unopened = Vec::new();
    for (index, leaf) in leaves {
        let Some(opening) = store.logs.opening(log, index)? else {
            unopened.push(leaf.binding);
            continue;
        };

        // Not every private leaf is a withdrawal.
        if let Ok(share) = WithdrawShare::decode(&opening.share) {
            found.insert(leaf.binding, (share.target_log.unwrap_or(*log), share.target, share.reason.0));
        }
    }

    // Drop targets that we do not have: a hub that was recovered without a backup may lack an earlier log.
    found.retain(|_, (log, index, _)| store.logs.log_size(log).is_ok_and(|size| index.0 < size.0));

    // A binding is derived from its target's opening, so the remaining targets can be found by trying those.
    if !unopened.is_empty() {
        unopened.sort_unstable();
        for generation in generations {
            match find_targets_by_binding(store, generation, &unopened) {
                Err(StoreError::UnknownLog { .. }) => {}
                targets => found.extend(targets?),
            }
        }
    }
    Ok(found)
}

/// Finds the never-shared versions that were withdrawn, by computing their possible bindings. `bindings` must be sorted.
fn find_targets_by_binding(
    store: &Store,
    log: LogId,
    bindings: &[Binding],
) -> Result<Vec<(Binding, WithdrawnLeaf)>, StoreError> {
    let mut found = Vec::new();
    let mut from = LeafIndex(0);
    loop {
        let openings = store.logs.openings(&log, from, OPENINGS_PER_READ)?;
        let Some((last, _)) = openings.last() else { return Ok(found) };
        from = LeafIndex(last.0 + 1);

        for (index, opening) in openings {
            if ReleaseShare::decode(&opening.share).is_ok_and(|release| release.views == 0) {
                let possible = Class::ALL.map(|class| (withdrawal_binding(&opening.r, class), (log, index, class)));
                found.extend(possible.into_iter().filter(|(binding, _)| bindings.binary_search(binding).is_ok()));
            }
        }
    }
}
