//! Limits how much of the disk space that is reserved for withdrawals the records of reads may use.

use std::sync::Arc;

use cresset_hub::state::disk_reserve::DiskReserve;
use cresset_provenance::StoreError;
use parking_lot::Mutex;

/// How many rows all clients together may write while the disk is full. They take a few megabytes.
const RESERVE_ROWS_MAX: usize = 10_000;

pub(super) struct RowBudget {
    pub(super) disk: Arc<DiskReserve>,
    spent: Mutex<usize>,
}

impl RowBudget {
    pub(super) fn new(disk: Arc<DiskReserve>) -> Self {
        Self { disk, spent: Mutex::new(0) }
    }

    /// Counts rows that are about to be written, or fails with `DiskFull`.
    pub(super) fn charge(&self, count: usize) -> Result<(), StoreError> {
        let room = self.disk.check_room_for_content();
        if try_spend(&mut self.spent.lock(), count, room.is_err()) { Ok(()) } else { room }
    }
}

fn try_spend(spent: &mut usize, count: usize, is_disk_full: bool) -> bool {
    let total = if is_disk_full { spent.saturating_add(count) } else { 0 };
    if total > RESERVE_ROWS_MAX {
        return false;
    }
    *spent = total;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_writes_use_up_the_budget_and_free_space_renews_it() {
        let mut spent = 0;
        let accepted = (0..RESERVE_ROWS_MAX).filter(|_| try_spend(&mut spent, 100, true)).count();
        assert_eq!(accepted, RESERVE_ROWS_MAX / 100);
        assert!(try_spend(&mut spent, 0, true));

        assert!(try_spend(&mut spent, usize::MAX, false));
        assert!(try_spend(&mut spent, RESERVE_ROWS_MAX, true));
    }
}
