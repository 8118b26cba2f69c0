//! A recording of a disk's writes and flushes, and the disk as a power cut after any of them could leave it.
//!
//! Format: Linux `Documentation/admin-guide/device-mapper/log-writes.rst`, little-endian. A header is followed by entries, each in
//! its own sector and followed by its data.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;

/// The header: magic, version, number of entries, sector size.
pub(super) const TITLE_BYTES: usize = 28;
const MAGIC: u64 = 0x006a_7366_7773_6872;
const SECTOR: usize = 512;
const FLUSH: u64 = 1;
const FUA: u64 = 2;
const DISCARD: u64 = 4;
/// The unit of atomic disk writes.
pub(super) const BLOCK: usize = 4_096;
const BLOCK_SECTORS: u64 = (BLOCK / SECTOR) as u64;

/// The content of a disk, block by block.
pub(super) type Blocks<'a> = Vec<&'a [u8]>;

/// The entry count from the header, or `None` if the header is not written yet.
pub(super) fn parse_entry_count(title: &[u8; TITLE_BYTES]) -> Option<u64> {
    (read_u64(title, 0)? == MAGIC).then(|| read_u64(title, 16))?
}

/// What a power cut does to the writes since the last flush. All others are on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnflushedWriteOutcome {
    /// The disk had written them all.
    Kept,
    /// None of them had left its cache.
    Lost,
    /// A random subset of the blocks was written.
    Scattered,
}

impl UnflushedWriteOutcome {
    /// Decides whether one unflushed block reaches the disk.
    fn should_keep_block(self, random: &mut SeededRandom) -> bool {
        match self {
            Self::Kept => true,
            Self::Lost => false,
            Self::Scattered => random.next_bool_per_mille(500),
        }
    }
}

pub(super) struct WriteLog {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
}

struct Entry {
    flags: u64,
    /// Where on the disk.
    at: usize,
    /// Where in the recording.
    data: std::ops::Range<usize>,
}

impl WriteLog {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let bytes = std::fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))?;
        Self::parse(bytes).with_context(|| format!("invalid disk recording `{}`", path.display()))
    }

    fn parse(bytes: Vec<u8>) -> Result<Self> {
        let title = bytes.first_chunk().context("it is empty")?;
        let count = parse_entry_count(title).context("missing header")?;
        let mut log = Vec::new();
        let mut at = SECTOR;
        for _ in 0..count {
            let field = |n: usize| read_u64(&bytes, at + 8 * n).context("it ends early");
            let sector = field(0)?;
            let sectors = field(1)?;
            let flags = field(2)?;
            let start = at + SECTOR;
            let len = if flags & DISCARD == 0 { usize::try_from(sectors)? * SECTOR } else { 0 };
            ensure!(start + len <= bytes.len(), "it ends early");
            ensure!(sector % BLOCK_SECTORS == 0 && len % BLOCK == 0, "it has a write of a part of a block");
            log.push(Entry { flags, at: usize::try_from(sector)? * SECTOR, data: start..start + len });
            at = start + len;
        }
        Ok(Self { bytes, entries: log })
    }

    /// Number of writes and flushes.
    pub(super) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Rebuilds the disk as a power cut after `cut` entries leaves it, starting from the content `before`. `fate`
    /// decides about the writes since the last flush.
    pub(super) fn replay_until<'a>(
        &'a self,
        cut: u64,
        before: &'a [u8],
        fate: UnflushedWriteOutcome,
        random: &mut SeededRandom,
    ) -> Result<Blocks<'a>> {
        let recorded =
            usize::try_from(cut).ok().and_then(|cut| self.entries.get(..cut)).context("a cut after the end")?;
        let flushed = recorded.iter().rposition(|entry| entry.flags & FLUSH != 0).map_or(0, |last| last + 1);

        let mut disk: Blocks<'a> = before.chunks(BLOCK).collect();
        for (number, entry) in recorded.iter().enumerate() {
            // A write with FUA (force unit access) bypasses the disk's cache.
            let is_durable = number < flushed || entry.flags & FUA != 0;
            self.apply_write(entry, &mut disk, || is_durable || fate.should_keep_block(random))?;
        }
        Ok(disk)
    }

    /// Puts the blocks of one write on `disk`, and asks `survives` for each whether it got there.
    fn apply_write<'a>(
        &'a self,
        entry: &Entry,
        disk: &mut [&'a [u8]],
        mut survives: impl FnMut() -> bool,
    ) -> Result<()> {
        let written = self.bytes[entry.data.clone()].chunks(BLOCK);
        let first = entry.at / BLOCK;
        let target = disk.get_mut(first..first + written.len()).context("a write beyond the disk")?;

        for (to, from) in target.iter_mut().zip(written) {
            if survives() {
                *to = from;
            }
        }
        Ok(())
    }
}

fn read_u64(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes of one block each, filled with their number; 0 is a flush.
    fn recording(writes: &[u8]) -> WriteLog {
        let mut bytes = vec![0; SECTOR];
        bytes[..8].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[8] = 1;
        bytes[16] = writes.len() as u8;
        for write in writes {
            let mut entry = vec![0; SECTOR];
            if *write == 0 {
                entry[16] = 1;
            } else {
                entry[0] = (*write - 1) * 8;
                entry[8] = 8;
            }
            bytes.extend(entry);
            bytes.extend(vec![*write; if *write == 0 { 0 } else { BLOCK }]);
        }
        WriteLog::parse(bytes).unwrap()
    }

    fn first_bytes(disk: &Blocks<'_>) -> Vec<u8> {
        disk.iter().map(|block| block[0]).collect()
    }

    #[test]
    fn a_cut_spares_what_was_flushed_and_nothing_else() {
        let log = recording(&[1, 0, 2, 3]);
        let before = vec![0; 3 * BLOCK];
        let mut random = SeededRandom::new(1);
        let mut after = |cut, fate| first_bytes(&log.replay_until(cut, &before, fate, &mut random).unwrap());
        assert_eq!(after(4, UnflushedWriteOutcome::Kept), [1, 2, 3]);
        assert_eq!(after(4, UnflushedWriteOutcome::Lost), [1, 0, 0]);
        assert_eq!(after(1, UnflushedWriteOutcome::Lost), [0, 0, 0]);
        let scattered: std::collections::BTreeSet<_> =
            (0..64).map(|_| after(4, UnflushedWriteOutcome::Scattered)).collect();
        assert_eq!(scattered.into_iter().collect::<Vec<_>>(), [[1, 0, 0], [1, 0, 3], [1, 2, 0], [1, 2, 3]]);
        assert!(log.replay_until(5, &before, UnflushedWriteOutcome::Kept, &mut random).is_err());
    }

    #[test]
    fn a_recording_that_ends_early_is_refused() {
        let log = recording(&[1, 0, 2]);
        for len in [0, 20, SECTOR, log.bytes.len() - 1] {
            assert!(WriteLog::parse(log.bytes[..len].to_vec()).is_err(), "{len}");
        }
    }
}
