//! Cleans up large values stored in pieces or chunks: deletes orphaned rows, and values with missing rows.

use std::collections::BTreeSet;

use crate::db::{PiecesId, PiecesRef, decode_row, owner};
use crate::error::Result;
use crate::own_log::{DurableAppend, PreparedLeaf};
use crate::schema::{Cf, prefix_end, range_end};
use crate::store::Store;

impl Store {
    /// Deletes unreferenced pieces and chunks that a crash left behind. Must run before anything else uses the store.
    pub(crate) fn sweep_pieces(&self) -> Result<()> {
        let mut next_id = self.pieces_from(&[])?;
        let mut chunked = self.db.chunked_payloads()?;
        if next_id.is_none() && chunked.is_empty() {
            return Ok(());
        }

        let referenced = self.all_named_pieces()?;
        chunked.retain(|payload| !referenced.contains(&payload.id));
        self.db.delete_chunked(&chunked)?;

        let mut batch = self.db.batch();
        while let Some(id) = next_id {
            if !referenced.contains(&id) {
                batch.delete_pieces(&id);
            }
            let Some(next_key) = prefix_end(id.as_ref()) else { break };
            next_id = self.pieces_from(&next_key)?;
        }
        batch.commit_unsynced()
    }

    /// The first id at or after `from`. Its empty marker row sorts first, so no piece is read.
    fn pieces_from(&self, from: &[u8]) -> Result<Option<PiecesId>> {
        let rows = self.db.ranges(Cf::Piece, &[(from.to_vec(), range_end(&[]))], 1)?;
        Ok(rows.iter().flatten().next().and_then(|(key, _)| PiecesId::of_key(key)))
    }

    fn all_named_pieces(&self) -> Result<BTreeSet<PiecesId>> {
        let mut referenced = BTreeSet::new();
        for row in self.db.scan(Cf::Large, &[], None) {
            referenced.insert(decode_row::<PiecesRef>(Cf::Large, &row?.1)?.id);
        }
        for row in self.db.scan(Cf::Intake, &[], None) {
            let intake: DurableAppend = decode_row(Cf::Intake, &row?.1)?;
            referenced.extend(intake.leaves.iter().flat_map(PreparedLeaf::pieces).map(|pieces| pieces.id));
        }
        Ok(referenced)
    }

    /// Deletes values with a missing piece, so that they are recovered like any lost value. Returns whether leaves in the durable
    /// queue have missing pieces, which cannot be recovered.
    pub(crate) fn drop_torn(&self) -> Result<bool> {
        let mut batch = self.db.batch();
        for row in self.db.scan(Cf::Large, &[], None) {
            let (key, value) = row?;
            match (owner(&key), decode_row::<PiecesRef>(Cf::Large, &value)) {
                (Some(_), Ok(pieces)) if self.is_whole(&pieces) => {}
                (Some((cf, key)), Ok(_)) => batch.let_go(cf, key)?,
                // The next start deletes any pieces that this row referred to.
                _ => batch.delete(Cf::Large, key),
            }
        }
        batch.commit()?;

        self.has_incomplete_queued_leaves()
    }

    fn has_incomplete_queued_leaves(&self) -> Result<bool> {
        let mut has_incomplete = false;
        for row in self.db.scan(Cf::Intake, &[], None) {
            let is_complete = match decode_row::<DurableAppend>(Cf::Intake, &row?.1) {
                Ok(append) => append.leaves.iter().flat_map(PreparedLeaf::pieces).all(|pieces| self.is_whole(pieces)),
                Err(_) => false,
            };
            has_incomplete |= !is_complete;
        }
        Ok(has_incomplete)
    }

    fn is_whole(&self, pieces: &PiecesRef) -> bool {
        if let Some(payload) = pieces.chunked() {
            return self.db.has_all_chunks(payload).unwrap_or(false);
        }
        let is_there = |number| pieces.piece(&self.db, number).is_ok_and(|piece| piece.is_some());
        u32::try_from(pieces.count()).is_ok_and(|count| (0..count).all(is_there))
    }
}
