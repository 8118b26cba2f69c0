//! Applies the leaves that say "this view is superseded" (`protocol-spec/13-withdrawal.md`, 13.8).

use std::collections::BTreeMap;

use cresset_protocol::codec;
use cresset_protocol::ids::{HeaderDigest, HubId, LogId};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_provenance::StoreError;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::Withdrawals;
use crate::catalog::superseded;
use crate::log::erasures::find_version_at_leaf;
use crate::log::records::LeafMaker;
use crate::log::supersession;
use crate::tables::Table;

impl Withdrawals {
    /// Whether a withdrawal of `target`, found in `log`, only supersedes it. A hub that never opened the target cannot tell.
    pub(super) fn is_supersession(&self, log: &LogId, leaf: &Leaf, target: &LeafRef) -> Result<bool, StoreError> {
        let maker = LeafMaker { log, time: leaf.time, ..self.log.leaf_maker(true) };
        let expected = supersession::build_leaf(&self.store, &maker, target)?;
        Ok(expected.is_some_and(|expected| expected.entry.leaf == *leaf))
    }

    /// Stops serving and relaying what the hub `origin` has declared replaced by a newer version. `views` are the
    /// log entries that published the old content. Unlike in a withdrawal, our copies are only hidden, never
    /// destroyed. The caller holds the ingest lock, so that nothing is received meanwhile.
    pub(super) fn apply_supersessions(&self, origin: HubId, views: &[LeafRef]) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        let mut envelopes = Vec::new();
        let mut newest_by_object = BTreeMap::new();

        for view in views {
            // A log may be scanned twice, but each view is handled once.
            if superseded::is_superseded_or_withdrawn(&self.store, &view.leaf)? {
                continue;
            }

            // Mark it as replaced, and note its encrypted message (envelope) and the object version that it
            // carried. Stop fetching it.
            update.cursors.push(Table::EndedViews.empty_row(view.leaf));
            envelopes.push(HeaderDigest(self.store.logs.entry(&view.log, view.index)?.leaf.binding.0));
            self.store.queues.remove_inbox(&view.log, view.index)?;
            if let Some((uuid, version)) = find_version_at_leaf(&self.store, &view.log, view.index)? {
                let last = newest_by_object.entry(uuid).or_insert(version);
                *last = version.max(*last);
            }

            // If we received a copy, state that we have acted: an auditor expects an answer.
            if origin != self.log.me && self.find_copy_at_leaf(&view.log, view.index)?.is_some() {
                update.statements.push(codec::encode(&SlotStatement::Ack { target: *view, at: self.log.now() }));
            }
        }
        if envelopes.is_empty() {
            return Ok(());
        }

        // Hide each object up to its newest superseded version, and check what is derived from it.
        for (uuid, last) in newest_by_object {
            self.hide_versions_up_to(origin, &uuid, last, &mut update)?;
            self.queue_dependents_check_or_hiding(origin, &uuid, Some(last), &mut update)?;
        }

        // Delete the envelopes, write the changes, and wake the task that checks derived objects.
        self.store.envelopes.erase_envelopes(&envelopes)?;
        self.store.update(update)?;
        self.cascading.notify_one();
        Ok(())
    }
}
