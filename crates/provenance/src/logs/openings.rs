//! The data that leaves commit to: commitment openings and auditor-only parts. Both are erasable; the tree verifies without them.

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::backup::BackedUpLeaf;
use cresset_protocol::log::record::{AuditPart, Opening};

use crate::db::{CborRow, decode_row_with_key_number};
use crate::error::Result;
use crate::logs::Logs;
use crate::schema::{Cf, Key};

impl Logs {
    /// Stores private log records recovered from a backup, in one batch. The caller has checked each against its leaf.
    pub fn put_backed_up(&self, log: &LogId, leaves: &[BackedUpLeaf]) -> Result<()> {
        let number = self.log_number(log)?;
        let mut batch = self.db.new_batch();
        for leaf in leaves {
            batch.put_row(Cf::Opening, Key::from_leaf(number, leaf.index), &leaf.opening);
            if let Some(audit) = &leaf.audit {
                batch.put_row(Cf::Audit, Key::from_leaf(number, leaf.index), audit);
            }
        }
        batch.commit()
    }

    /// A leaf's commitment opening (the record that it commits to), if stored.
    pub fn opening(&self, log: &LogId, index: LeafIndex) -> Result<Option<Opening>> {
        self.db.get_row(Cf::Opening, Key::from_leaf(self.log_number(log)?, index))
    }

    /// The auditor-only data of one of this hub's leaves, if stored.
    pub fn audit_part(&self, log: &LogId, index: LeafIndex) -> Result<Option<AuditPart>> {
        self.db.get_row(Cf::Audit, Key::from_leaf(self.log_number(log)?, index))
    }

    /// Up to `limit` commitment openings, in leaf order, starting at `from`.
    pub fn openings(&self, log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, Opening)>> {
        self.read_rows_by_leaf(Cf::Opening, log, from, limit)
    }

    /// The auditor-only data of up to `limit` leaves, in order, starting at `from`.
    pub fn audit_parts(&self, log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, AuditPart)>> {
        self.read_rows_by_leaf(Cf::Audit, log, from, limit)
    }

    /// Erases a leaf's opening and audit part, and compacts their files. The caller first checks that the leaf's kind may be
    /// erased, and appends the ERASE leaf.
    pub fn erase_opening(&self, log: &LogId, index: LeafIndex) -> Result<()> {
        let number = self.log_number(log)?;
        let mut batch = self.db.new_batch();
        batch.delete(Cf::Opening, Key::from_leaf(number, index));
        batch.delete(Cf::Audit, Key::from_leaf(number, index));
        batch.commit()?;
        self.db.compact(Cf::Opening, Key::from_leaf(number, index).as_ref());
        self.db.compact(Cf::Audit, Key::from_leaf(number, index).as_ref());
        Ok(())
    }

    fn read_rows_by_leaf<T: CborRow>(
        &self,
        cf: Cf,
        log: &LogId,
        from: LeafIndex,
        limit: usize,
    ) -> Result<Vec<(LeafIndex, T)>> {
        let number = self.log_number(log)?;
        let start = Key::from_leaf(number, from);
        let rows = self.db.scan(cf, Key::from_log(number).as_ref(), Some(start.as_ref())).take(limit);
        rows.map(|row| decode_row_with_key_number(cf, row?, LeafIndex)).collect()
    }
}
