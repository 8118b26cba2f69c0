//! Detects withdrawals of directly delivered objects. Their PRIVATE log entries carry a tag (binding) that recipients can compute.

use cresset_protocol::codec;
use cresset_protocol::ids::{Binding, LeafIndex, LogId};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::private::{WithdrawCode, withdrawal_binding};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{Store, StoreError};

use super::{Class, Withdrawals};
use crate::catalog::{ChangeKind, Cursor, Follower};
use crate::tables::{Table, leaf_name};

const FEED_PAGE: usize = 4_096;

/// Registers a direct view before it is stored, because a view held for review never appears in the change feed.
pub(crate) fn register_direct_view(store: &Store, log: &LogId, index: LeafIndex) -> Result<(), StoreError> {
    Table::DirectViewsExpected.open(store).set_cbor(leaf_name(log, index), &(log, index))
}

/// The view that a PRIVATE leaf withdraws, if this hub has it.
pub(super) fn find_withdrawn_view(
    store: &Store,
    binding: &Binding,
) -> Result<Option<(LogId, LeafIndex, WithdrawCode)>, StoreError> {
    Table::DirectBindings.open(store).get_cbor(binding)
}

impl Withdrawals {
    /// Indexes the withdrawal bindings of local and received direct views stored since the last call. Returns whether more remain.
    pub(super) fn index_direct_views(&self) -> Result<bool, StoreError> {
        let catalog = self.publisher.catalog();
        let mut views: Vec<(LogId, LeafIndex)> = Table::DirectViewsExpected.open(&self.store).list_cbor("")?;
        let follower = Follower::in_table(catalog.clone(), Table::DirectViewPosition, "");
        let after = follower.load_position()?.unwrap_or(Cursor::START);
        let page = catalog.changes_after(after, FEED_PAGE).next_page()?;

        // Only TLP:RED objects are delivered directly.
        for change in page.items.iter().filter(|change| change.kind == ChangeKind::Stored && is_red(&change.record)) {
            let record = &change.record;
            if record.origin == self.log.me {
                let direct = catalog.load_views_of_copy(record)?.into_iter().filter(|view| view.is_direct);
                views.extend(direct.map(|view| (view.leaf.log, view.leaf.index)));
            } else {
                views.push((record.object.log, record.object.index));
            }
        }

        self.index_bindings_and_rewind_scan(views)?;
        if page.next != after {
            follower.save_position(page.next)?;
        }
        Ok(page.more)
    }

    /// Stores, for each view and each class, the binding that its withdrawal would carry.
    fn index_bindings_and_rewind_scan(&self, views: Vec<(LogId, LeafIndex)>) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        for (log, index) in views {
            let Some(opening) = self.store.logs.opening(&log, index)? else { continue };
            for class in Class::ALL {
                let binding = withdrawal_binding(&opening.r, class);
                update.cursors.push(Table::DirectBindings.cbor_row(binding, &(log, index, WithdrawCode(class))));
            }
            update.cursors.push(Table::DirectViewsExpected.removal(leaf_name(&log, index)));

            // Rescan the log, because the withdrawal may have arrived before the delivery.
            self.rewind_scan_to(&log, index)?;
        }

        if !update.cursors.is_empty() {
            self.store.update(update)?;
        }
        Ok(())
    }
}

fn is_red(record: &ObjectRecord) -> bool {
    codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX).is_ok_and(|marking| marking.tlp == Tlp::Red)
}
