//! Cleans up large values stored in pieces or chunks: deletes orphaned rows, and values with missing rows.

use std::collections::BTreeSet;

use crate::db::{PiecesId, PiecesRef, decode_row, split_large_value_key};
use crate::error::Result;
use crate::own_log::DurableAppend;
use crate::schema::{Cf, prefix_end, range_end};
use crate::store::Store;

impl Store {
    /// Deletes unreferenced pieces and chunks that a crash left behind. Must run before anything else uses the store.
    pub(crate) fn delete_orphaned_pieces(&self) -> Result<()> {
        let mut next_id = self.find_next_pieces_id(&[])?;
        let mut chunked = self.db.list_chunked_payloads()?;
        if next_id.is_none() && chunked.is_empty() {
            return Ok(());
        }

        let referenced = self.list_referenced_pieces()?;
        chunked.retain(|payload| !referenced.contains(&payload.id));
        self.db.delete_chunked_payloads(&chunked)?;

        let mut batch = self.db.new_batch();
        while let Some(id) = next_id {
            if !referenced.contains(&id) {
                batch.delete_pieces(&id);
            }
            let Some(next_key) = prefix_end(id.as_ref()) else { break };
            next_id = self.find_next_pieces_id(&next_key)?;
        }
        batch.commit_unsynced()
    }

    /// The first id at or after `from`. Its empty marker row sorts first, so no piece is read.
    fn find_next_pieces_id(&self, from: &[u8]) -> Result<Option<PiecesId>> {
        let rows = self.db.read_ranges(Cf::Piece, &[(from.to_vec(), range_end(&[]))], 1)?;
        Ok(rows.iter().flatten().next().and_then(|(key, _)| PiecesId::from_key(key)))
    }

    fn list_referenced_pieces(&self) -> Result<BTreeSet<PiecesId>> {
        let mut referenced = BTreeSet::new();
        for row in self.db.scan(Cf::Large, &[], None) {
            referenced.insert(decode_row::<PiecesRef>(Cf::Large, &row?.1)?.id);
        }
        for intake in self.db.scan_rows::<DurableAppend>(Cf::Intake, &[], None) {
            referenced.extend(intake?.pieces().map(|pieces| pieces.id));
        }
        Ok(referenced)
    }

    /// Deletes values with a missing piece, so that they are recovered like any lost value. Returns whether leaves in the durable
    /// queue have missing pieces, which cannot be recovered.
    pub(crate) fn delete_incomplete_values(&self) -> Result<bool> {
        let mut batch = self.db.new_batch();
        for row in self.db.scan(Cf::Large, &[], None) {
            let (key, value) = row?;
            match (split_large_value_key(&key), decode_row::<PiecesRef>(Cf::Large, &value)) {
                (Some(_), Ok(pieces)) if self.has_all_pieces(&pieces) => {}
                (Some((cf, key)), Ok(_)) => batch.delete_stored_bytes(cf, key)?,
                // The next start deletes any pieces that this row referred to.
                _ => batch.delete(Cf::Large, key),
            }
        }
        batch.commit()?;

        let mut has_incomplete = false;
        for row in self.db.scan(Cf::Intake, &[], None) {
            let append = decode_row::<DurableAppend>(Cf::Intake, &row?.1);
            has_incomplete |= !append.is_ok_and(|append| append.pieces().all(|pieces| self.has_all_pieces(pieces)));
        }
        Ok(has_incomplete)
    }

    fn has_all_pieces(&self, pieces: &PiecesRef) -> bool {
        if let Some(payload) = pieces.chunked_id() {
            return self.db.has_all_chunks(payload).unwrap_or(false);
        }
        let is_there = |number| pieces.read_piece(&self.db, number).is_ok_and(|piece| piece.is_some());
        u32::try_from(pieces.piece_count()).is_ok_and(|count| (0..count).all(is_there))
    }
}
