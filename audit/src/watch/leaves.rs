//! Reads one log of a bundle, which may have only some of its leaves.

use std::ops::Range;

use cresset_crypto::Verifier;
use cresset_protocol::ids::LogId;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, Sidecar, decode_leaves};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::tile::{TILE_WIDTH, TileId, parse_number_path};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, LogEntry};
use cresset_protocol::signing::LogKeys;

use super::error::{IntakeError, IntakeResult, ensure_valid, wrap_as_invalid_intake_error};
use super::state::Prerequisite;
use crate::bundle::Bundle;

/// A log in a bundle, with what the roster says about it.
pub(super) struct LogReader<'a> {
    pub(super) bundle: &'a Bundle<'a>,
    pub(super) listed: &'a BundledLog,
    pub(super) chain: &'a RosterChain,
    pub(super) hub: &'a HubEntry,
    pub(super) entry: &'a LogEntry,
}

impl LogReader<'_> {
    pub(super) fn paths(&self) -> LogPaths {
        LogPaths(self.listed.log)
    }

    /// Verifies a checkpoint. `None` if it was signed with expired keys, as by a hub that missed a key change.
    pub(super) fn verify_checkpoint(&self, path: &str, size: u64) -> IntakeResult<Option<SignedCheckpoint>> {
        let note = String::from_utf8(self.bundle.require(path)?).map_err(wrap_as_invalid_intake_error)?;
        let (_, time) = SignedCheckpoint::claims(&note).map_err(wrap_as_invalid_intake_error)?;
        let open = |keys: &LogKeys| SignedCheckpoint::open(&note, &self.listed.origin, keys, &Verifier).ok();
        let Some(signed) = self.entry.keys_at(time).and_then(open) else {
            let mut expired = self.entry.keys.iter().filter(|period| period.until.is_some_and(|until| until <= time));
            ensure_valid(
                expired.any(|period| open(&period.keys).is_some()),
                "a checkpoint's signatures do not verify",
            )?;
            return Ok(None);
        };
        ensure_valid(signed.checkpoint.size.0 == size, "a checkpoint has the wrong size")?;
        Ok(Some(signed))
    }

    /// The size of the bundle's last stored checkpoint, if it is after `position`. Fails if the bundle's leaves start later.
    pub(super) fn find_end_of_new_leaves(
        &self,
        position: u64,
        prerequisite: fn(LogId, u64) -> Prerequisite,
    ) -> IntakeResult<Option<u64>> {
        let Some(end) = self.find_largest_checkpoint().filter(|end| *end > position) else { return Ok(None) };
        ensure_valid(end <= self.listed.size.0, "a checkpoint lies beyond the end of the log")?;

        // An incremental bundle omits old leaves. If that leaves a gap, wait for the bundle that fills it.
        let first_leaf = self.find_first_leaf().unwrap_or(end);
        if first_leaf > position {
            let message = format!(
                "an earlier bundle with leaves {position} to {} of {} is missing",
                first_leaf - 1,
                self.entry.origin
            );
            return Err(IntakeError::Waiting(prerequisite(self.listed.log, first_leaf), message));
        }

        Ok(Some(end))
    }

    /// Returns the largest tree size among the names of the bundle's checkpoint files.
    fn find_largest_checkpoint(&self) -> Option<u64> {
        let prefix = format!("logs/{}/checkpoints/", self.listed.log);
        self.bundle.below(&prefix).filter_map(|path| path.strip_prefix(&prefix)?.parse::<u64>().ok()).max()
    }

    /// Returns the index of the first leaf that the bundle contains.
    fn find_first_leaf(&self) -> Option<u64> {
        let prefix = format!("logs/{}/tile/entries/", self.listed.log);
        let tiles = self.bundle.below(&prefix).filter_map(|path| parse_number_path(path.strip_prefix(&prefix)?));
        tiles.map(|(number, _)| number.saturating_mul(TILE_WIDTH)).min()
    }

    /// The entries of `range` with their indexes, one file at a time. Nothing in them is verified yet.
    pub(super) fn read_entries(&self, range: Range<u64>) -> impl Iterator<Item = IntakeResult<Vec<(u64, Entry)>>> {
        let numbers = range.start / TILE_WIDTH..range.end.div_ceil(TILE_WIDTH);
        numbers.map(move |number| self.read_tile_entries(number, &range))
    }

    fn read_tile_entries(&self, number: u64, range: &Range<u64>) -> IntakeResult<Vec<(u64, Entry)>> {
        let width = TileId { level: 0, index: number }.width_in(self.listed.size);
        let leaves = decode_leaves(&self.bundle.require(&self.paths().leaves(number, width))?)
            .map_err(wrap_as_invalid_intake_error)?;
        ensure_valid(leaves.len() as u64 == width, "a file has the wrong number of leaves")?;
        let sidecar = match self.bundle.read(&self.paths().sidecar(number, width))? {
            Some(bytes) => Sidecar::decode(&bytes).map_err(wrap_as_invalid_intake_error)?,
            None => Sidecar::default(),
        };

        let mut items = sidecar.items.into_iter().peekable();
        let entries = (0..=u8::MAX).zip(leaves).map(|(position, leaf)| {
            let item = items.next_if(|item| item.position == position);
            let (header, opening) = item.map_or((None, None), |item| (item.header, item.opening));
            (number * TILE_WIDTH + u64::from(position), Entry { leaf, header, opening })
        });
        Ok(entries.filter(|(index, _)| range.contains(index)).collect())
    }
}
