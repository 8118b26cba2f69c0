//! Stops serving a received version whose successor has arrived but cannot be read (`protocol-spec/24-patches.md`, 24.4).

use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{Store, StoreError};

use super::{Withdrawals, rows};

/// Key prefix for such copies. It tells them from copies that were hidden for a data subject.
const OUTDATED: &str = "withdrawal/outdated/";

/// Whether a copy is kept, and hidden because it is outdated.
pub(crate) fn is_outdated(store: &Store, record: &ObjectRecord) -> Result<bool, StoreError> {
    Ok(record.data_key.is_some() && store.cursors.cursor(&row(record))?.is_some())
}

impl Withdrawals {
    pub(crate) fn hide_outdated(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        self.hide_in(record, &mut update)?;
        update.cursors.push((row(record), Some(Vec::new())));
        self.store.update(update)
    }
}

fn row(record: &ObjectRecord) -> String {
    rows::of_leaf(OUTDATED, &record.object.log, record.object.index)
}
