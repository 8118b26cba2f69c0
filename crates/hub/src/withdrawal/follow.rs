//! The holder's side of a withdrawal: scans every log for withdrawals, and passes them to `apply.rs`
//! (`protocol-spec/13-withdrawal.md`, 13.1 and 13.2).
//!
//! A withdrawal is ignored if its target is in another hub's log, or if it comes after a fork.
//!
//! The withdrawal of a directly delivered object is a PRIVATE leaf, with a tag (binding) that recipients can compute.
//!
//! The local log may also withdraw a version that was never released to another hub. Its leaf is PRIVATE, with a
//! binding that is derived from the commitment opening of the version's RELEASE. A backup that has the version also has
//! that opening, so the leaf can be matched even if its own opening is lost.

use std::collections::BTreeMap;

use cresset_protocol::ids::{Binding, HeaderDigest, LeafIndex, LogId, NodeHash, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::private::{ReleaseShare, WithdrawCode, WithdrawShare, withdrawal_binding};
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::objects::ObjectRecord;

use cresset_provenance::{Store, StoreError};

use super::{Class, Withdrawals};
use crate::catalog::{Change, Follower, decode_strictest_marking};
use crate::counted_lock::CountedLock;
use crate::tables::{self, Table, leaf_name};

const LEAVES_PER_ROUND: u64 = 8_192;

const OPENINGS_PER_READ: usize = 4_096;

#[derive(Clone, Copy)]
pub(super) struct LoggedWithdrawal {
    /// The withdrawn leaf.
    pub(super) log: LogId,
    pub(super) index: LeafIndex,
    pub(super) class: Class,
    pub(super) at: UnixSeconds,
    /// The copy is destroyed only if a person confirms it.
    pub(super) needs_person: bool,
}

/// A leaf that withdraws or supersedes a view.
struct FoundLeaf<'l> {
    index: LeafIndex,
    leaf: &'l Leaf,
    withdrawal: LoggedWithdrawal,
}

/// The size of a log up to which its withdrawals are applied.
pub(super) fn load_scan_position(store: &Store, log: &LogId) -> Result<u64, StoreError> {
    Ok(Table::WithdrawalPositions.open(store).get_number(log)?.unwrap_or(0))
}

/// Whether any scan has more to do. Fails with the last error, other than a gap in a log.
fn merge_scan_results(results: Vec<Result<bool, StoreError>>) -> Result<bool, StoreError> {
    let mut any_has_more = false;
    for result in results.into_iter().rev() {
        match result {
            Ok(has_more) => any_has_more |= has_more,
            Err(StoreError::Gap { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(any_has_more)
}

impl Withdrawals {
    /// Looks for withdrawals in the next batch of entries of every hub's log, and applies them to our copies.
    /// Returns whether more entries remain. `intake` is the lock for receiving objects: it keeps one from being
    /// stored between its lookup and the recording of its withdrawal.
    pub(crate) fn apply_withdrawals_from_logs(&self, intake: &CountedLock) -> Result<bool, StoreError> {
        let _following = self.following.lock();
        let snapshot = self.log.membership.snapshot();

        // Withdrawals of directly delivered (TLP:RED) objects do not name their target openly. First update the
        // index by which we recognise them.
        let mut results = vec![self.index_direct_views()];

        // One damaged log must not block withdrawals from the others, so errors are reported only at the end.
        for log in self.store.logs.logs()? {
            if let Some(origin) = snapshot.roster.hub_by_log(&log.id) {
                results.push(self.apply_withdrawals_from_log(origin, &log.id, intake));
            }
        }
        merge_scan_results(results)
    }

    /// Reads the next batch of entries in the log of the hub `origin`, from where the last call stopped, and
    /// applies the withdrawals among them to our copies. Returns whether to go on with another batch. `intake` is
    /// the lock that keeps objects from being received meanwhile.
    fn apply_withdrawals_from_log(
        &self,
        origin: &HubEntry,
        log: &LogId,
        intake: &CountedLock,
    ) -> Result<bool, StoreError> {
        let size = self.store.logs.log_size(log)?.0;
        let start = load_scan_position(&self.store, log)?;
        if start >= size {
            // Nothing is new. The log may even have become shorter, and the position must not stay beyond its end.
            self.rewind_scan_to(log, LeafIndex(size))?;
            return Ok(false);
        }

        let entries = self.store.logs.entries(log, start..size.min(start + LEAVES_PER_ROUND))?;
        let found = self.find_withdrawals(origin, log, start, &entries)?;

        // Another hub's withdrawals hide our copies. Our own are replayed, in case a crash or restore has undone
        // them.
        if origin.id != self.log.me {
            self.apply_received_withdrawals(origin, log, size, found, intake)?;
            for entry in entries.iter().filter(|entry| entry.leaf.kind == LeafKind::Erase) {
                self.cancel_fetch_of_erased_envelope(log, &entry.leaf, intake)?;
            }
        } else if !self.try_apply_own_withdrawals(origin, log, found, intake)? {
            // A local withdrawal is in progress. Keep the position, and scan this batch again later.
            return Ok(false);
        }

        // The position moves last, so that a crash repeats the batch.
        let next = start + entries.len() as u64;
        self.save_scan_position(log, next)?;
        Ok(!entries.is_empty() && next < size)
    }

    /// Applies the withdrawals found in this hub's own log. Returns `false` if they must be scanned again later.
    fn try_apply_own_withdrawals(
        &self,
        me: &HubEntry,
        log: &LogId,
        found: Vec<FoundLeaf<'_>>,
        intake: &CountedLock,
    ) -> Result<bool, StoreError> {
        if found.is_empty() {
            return Ok(true);
        }
        let withdrawals = {
            let _intake = intake.lock();
            self.apply_supersessions_and_return_withdrawals(me, log, found)?
        };

        // A local withdrawal in progress would look like one that a crash interrupted.
        let Some(_ordering) = self.ordering.try_write() else { return Ok(false) };
        self.replay_own_withdrawal_leaves(log, withdrawals)?;
        Ok(true)
    }

    /// Picks out the log entries (leaves) with which the hub `origin` takes back something that it published, or
    /// declares it replaced by a newer version, and finds the target of each. `start` is the log position of the
    /// first of `entries`.
    fn find_withdrawals<'l>(
        &self,
        origin: &HubEntry,
        log: &LogId,
        start: u64,
        entries: &'l [Entry],
    ) -> Result<Vec<FoundLeaf<'l>>, StoreError> {
        let leaves = (start..).map(LeafIndex).zip(entries.iter().map(|entry| &entry.leaf));

        // A version that went to nobody is withdrawn by an urgent private entry, whose target only its own hub can
        // work out. So do that first if this is our log.
        let is_own_log = origin.id == self.log.me;
        let private =
            leaves.clone().filter(|(_, leaf)| is_own_log && leaf.kind == LeafKind::Private && leaf.flags.urgent);
        let own_targets =
            resolve_private_withdrawal_targets(&self.store, log, private, origin.logs.iter().map(|log| log.id))?;

        let mut found = Vec::new();
        for (index, leaf) in leaves {
            // Ignore entries after a fork, the point from which the log has two conflicting signed histories.
            if let Some(withdrawal) = self.resolve_withdrawal(origin, leaf, &own_targets)?
                && !self.store.logs.is_behind_fork(log, index)?
            {
                found.push(FoundLeaf { index, leaf, withdrawal });
            }
        }
        Ok(found)
    }

    /// Applies the withdrawals and supersessions in another hub's log to the copies here.
    fn apply_received_withdrawals(
        &self,
        origin: &HubEntry,
        log: &LogId,
        log_size: u64,
        found: Vec<FoundLeaf<'_>>,
        intake: &CountedLock,
    ) -> Result<(), StoreError> {
        if found.is_empty() {
            return Ok(());
        }

        let _intake = intake.lock();
        let mut copies = Vec::new();
        for FoundLeaf { withdrawal, .. } in self.apply_supersessions_and_return_withdrawals(origin, log, found)? {
            copies.push((withdrawal, self.find_copy_at_leaf(&withdrawal.log, withdrawal.index)?));
        }
        self.hide_copies_and_open_cases(origin.id, log_size, self.extend_to_other_copies(copies)?)
    }

    /// Applies the leaves that only supersede their target, and returns the others.
    fn apply_supersessions_and_return_withdrawals<'l>(
        &self,
        origin: &HubEntry,
        log: &LogId,
        found: Vec<FoundLeaf<'l>>,
    ) -> Result<Vec<FoundLeaf<'l>>, StoreError> {
        let mut superseded = Vec::new();
        let mut withdrawn = Vec::new();
        for found in found {
            let target = self.load_withdrawn_leaf(&found.withdrawal)?;
            match self.recognise_supersession(log, found.leaf, &target)? {
                Some(succession) => superseded.push((found.index, target, succession)),
                None => withdrawn.push(found),
            }
        }

        self.apply_supersessions(origin, *log, &superseded)?;
        Ok(withdrawn)
    }

    /// Applies withdrawals in the local log, and notes that their views need no supersession any more.
    fn replay_own_withdrawal_leaves(&self, log: &LogId, found: Vec<FoundLeaf<'_>>) -> Result<(), StoreError> {
        let mut with_reasons = Vec::new();
        let mut ended = Vec::new();
        for FoundLeaf { index, withdrawal, .. } in found {
            let audit = self.store.logs.audit_part(log, index)?;
            let reason = audit.map(|part| String::from_utf8_lossy(&part.audit).into_owned());
            with_reasons.push((withdrawal, reason.unwrap_or_default()));
            ended.push(Table::EndedViews.empty_row(self.load_withdrawn_leaf(&withdrawal)?.leaf));
        }
        if ended.is_empty() {
            return Ok(());
        }

        self.replay_own_withdrawals(with_reasons)?;
        tables::commit(&self.store, ended)
    }

    fn load_withdrawn_leaf(&self, withdrawal: &LoggedWithdrawal) -> Result<LeafRef, StoreError> {
        let LoggedWithdrawal { log, index, .. } = *withdrawal;
        Ok(LeafRef { log, index, leaf: self.store.logs.entry(&log, index)?.leaf.hash() })
    }

    /// Stops waiting for an envelope that its origin has destroyed, such as an edition of a feed that passed while this hub was away.
    fn cancel_fetch_of_erased_envelope(
        &self,
        log: &LogId,
        erase: &Leaf,
        intake: &CountedLock,
    ) -> Result<(), StoreError> {
        let Some(index) = self.store.logs.index_of(log, &NodeHash(erase.binding.0))? else { return Ok(()) };
        let target = self.store.logs.entry(log, index)?.leaf;
        let _intake = intake.lock();
        if target.kind == LeafKind::Publish && self.store.envelopes.status(&HeaderDigest(target.binding.0))?.is_none() {
            self.store.queues.remove_inbox(log, index)?;
        }
        Ok(())
    }

    /// What a leaf withdraws. A hub can withdraw only from its own logs.
    fn resolve_withdrawal(
        &self,
        origin: &HubEntry,
        leaf: &Leaf,
        own_targets: &BTreeMap<Binding, WithdrawnLeaf>,
    ) -> Result<Option<LoggedWithdrawal>, StoreError> {
        let at = leaf.time.min(self.log.now());
        let target = match (leaf.kind, leaf.flags.withdraw) {
            (LeafKind::Withdraw, Some(class)) => self.find_public_withdrawal_target(origin, leaf, class)?,
            (LeafKind::Private, _) if leaf.flags.urgent => {
                // It withdraws a direct view, or an own version that was never shared.
                let target = match find_withdrawn_view(&self.store, &leaf.binding)? {
                    Some((log, index, class)) => Some((log, index, class.0)),
                    None => own_targets.get(&leaf.binding).copied(),
                };

                // Every recipient can compute the binding, but only the owner may withdraw.
                target.filter(|(log, ..)| origin.logs.iter().any(|own| own.id == *log))
            }
            _ => None,
        };

        let Some((log, index, class)) = target else { return Ok(None) };
        Ok(Some(LoggedWithdrawal { log, index, class, at, needs_person: false }))
    }

    /// Looks up the leaf that a WITHDRAW names by its hash, in every generation of the origin's log.
    fn find_public_withdrawal_target(
        &self,
        origin: &HubEntry,
        leaf: &Leaf,
        class: Class,
    ) -> Result<Option<WithdrawnLeaf>, StoreError> {
        for log in origin.logs.iter().rev().map(|log| log.id) {
            let index =
                self.store.logs.index_of(&log, &NodeHash(leaf.binding.0)).or_else(StoreError::empty_if_unknown_log)?;

            // Only PUBLISH leaves can be withdrawn: a key grant is shared by all objects of its audience.
            if let Some(index) = index
                && self.store.logs.entry(&log, index)?.leaf.kind == LeafKind::Publish
            {
                return Ok(Some((log, index, class)));
            }
        }
        Ok(None)
    }

    pub(super) fn rewind_scan_to(&self, log: &LogId, index: LeafIndex) -> Result<(), StoreError> {
        if index.0 < load_scan_position(&self.store, log)? { self.save_scan_position(log, index.0) } else { Ok(()) }
    }

    fn save_scan_position(&self, log: &LogId, size: u64) -> Result<(), StoreError> {
        Table::WithdrawalPositions.open(&self.store).set_number(log, size)
    }

    /// Indexes the withdrawal bindings of local and received direct views stored since the last call. Returns whether more remain.
    fn index_direct_views(&self) -> Result<bool, StoreError> {
        self.index_bindings_and_rewind_scan(Table::DirectViewsExpected.open(&self.store).list_cbor("")?)?;

        let catalog = &self.catalog;
        Follower::in_table(catalog.clone(), Table::DirectViewPosition, "").process_next_page(|changes| {
            // Only TLP:RED objects are delivered directly.
            let mut views = Vec::new();
            for record in changes.iter().filter_map(Change::stored_record).filter(|record| is_red(record)) {
                if record.origin == self.log.me {
                    let direct = catalog.load_views_of_copy(record)?.into_iter().filter(|view| view.is_direct);
                    views.extend(direct.map(|view| (view.leaf.log, view.leaf.index)));
                } else {
                    views.push((record.object.log, record.object.index));
                }
            }
            self.index_bindings_and_rewind_scan(views)
        })
    }

    /// Stores, for each view and each class, the binding that its withdrawal would carry.
    fn index_bindings_and_rewind_scan(&self, views: Vec<(LogId, LeafIndex)>) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        for (log, index) in views {
            let Some(opening) = self.store.logs.opening(&log, index)? else { continue };
            for class in Class::ALL {
                let binding = withdrawal_binding(&opening.r, class);
                rows.push(Table::DirectBindings.cbor_row(binding, &(log, index, WithdrawCode(class))));
            }
            rows.push(Table::DirectViewsExpected.removal(leaf_name(&log, index)));

            // Rescan the log, because the withdrawal may have arrived before the delivery.
            self.rewind_scan_to(&log, index)?;
        }

        tables::commit(&self.store, rows)
    }
}

/// Registers a direct view before it is stored, because a view held for review never appears in the change feed.
pub(crate) fn register_direct_view(store: &Store, log: &LogId, index: LeafIndex) -> Result<(), StoreError> {
    Table::DirectViewsExpected.open(store).set_cbor(leaf_name(log, index), &(log, index))
}

/// The view that a PRIVATE leaf withdraws, if this hub has it.
fn find_withdrawn_view(
    store: &Store,
    binding: &Binding,
) -> Result<Option<(LogId, LeafIndex, WithdrawCode)>, StoreError> {
    Table::DirectBindings.open(store).get_cbor(binding)
}

fn is_red(record: &ObjectRecord) -> bool {
    decode_strictest_marking(record).is_some_and(|marking| marking.tlp == Tlp::Red)
}

type WithdrawnLeaf = (LogId, LeafIndex, Class);

/// Finds out what this hub's private log entries (`leaves`) withdraw. Such an entry shows only an opaque tag, its
/// binding, by which the result is keyed. The target is named in its opening, a secret record stored beside it. If
/// a restore has lost that, the target is searched for in this hub's current and earlier logs (`generations`).
fn resolve_private_withdrawal_targets<'l>(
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
            found.extend(
                find_targets_by_binding(store, generation, &unopened).or_else(StoreError::empty_if_unknown_log)?,
            );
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
