//! The fence: one small file per log generation, outside the database, that remembers the newest head which may have been
//! signed. It catches a database that was restored from a backup or lost its synced tail.
//!
//! The file has two slots that are written alternately, so a torn write leaves the previous value, and an update costs one data
//! sync with no metadata change. On PostgreSQL the same bytes are a row, and the lease epoch excludes a second writer.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use cresset_protocol::codec;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::writer::FenceValue;
use minicbor::{Decode, Encode};

use crate::error::{PostgresError, Result, StoreError};
use crate::files::{lock_exclusively, private_write_options, read_if_present, write_atomically};
use crate::postgres::{FENCES, PgTables};

/// A log's anti-rollback fence: a record of the newest head that may have been signed, used to detect a restored database.
pub struct Fence {
    file: PathBuf,
    origin: Origin,
    backend: FenceBackend,
}

enum FenceBackend {
    /// The lock is held while the fence is open, so that a second writer fails at start.
    File {
        _lock: File,
    },
    Row(PgTables),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
struct FenceSlot {
    #[n(0)]
    origin: Origin,
    #[n(1)]
    value: FenceValue,
    /// Incremented with each update. The slot with the higher number is current.
    #[n(2)]
    sequence: u64,
}

const SLOT_BYTES: usize = 512;
const DIGEST_BYTES: usize = 32;
const LENGTH_BYTES: usize = 2;
const CONTENT_BYTES_MAX: usize = SLOT_BYTES - DIGEST_BYTES - LENGTH_BYTES;

impl Fence {
    /// Opens the anti-rollback fence of a log generation, creating `dir` if needed.
    ///
    /// # Errors
    /// [`StoreError::Locked`] if another process holds it, or I/O errors.
    pub fn open(dir: &Path, origin: &Origin) -> Result<Self> {
        std::fs::create_dir_all(dir).map_err(StoreError::from_io(dir))?;
        let lock = lock_exclusively(&dir.join(format!("prov-{}.lock", origin.generation())), dir)?;
        Ok(Self::new(FenceBackend::File { _lock: lock }, dir, origin))
    }

    pub(crate) fn open_in_postgres(tables: &PgTables, dir: &Path, origin: &Origin) -> Result<Self> {
        if tables.is_read_only() {
            return Err(PostgresError::ReadOnly.into());
        }
        Ok(Self::new(FenceBackend::Row(tables.clone()), dir, origin))
    }

    fn new(medium: FenceBackend, dir: &Path, origin: &Origin) -> Self {
        let file = dir.join(format!("prov-{}.fence", origin.generation()));
        Self { file, origin: origin.clone(), backend: medium }
    }

    /// The value on disk.
    ///
    /// # Errors
    /// [`StoreError::Inconsistent`] for a damaged file, [`StoreError::Foreign`] for one of another log.
    pub fn read(&self) -> Result<Option<FenceValue>> {
        Ok(self.read_newest_slot()?.map(|slot| slot.value))
    }

    /// Replaces `old` with `new` and syncs. A failed update can safely be retried.
    ///
    /// # Errors
    /// [`StoreError::FenceConflict`] if the file holds another value than `old`.
    pub fn compare_and_swap(&self, old: Option<&FenceValue>, new: &FenceValue) -> Result<()> {
        let newest = self.read_newest_slot()?;
        let current = newest.as_ref().map(|slot| &slot.value);
        // Accept `new` too: an earlier attempt may have written it and failed to sync. The value is unique to this run.
        if current != old && current != Some(new) {
            return Err(StoreError::FenceConflict { path: self.file.clone() });
        }

        let sequence = newest.as_ref().map_or(0, |slot| slot.sequence + 1);
        let slot = FenceSlot { origin: self.origin.clone(), value: *new, sequence };
        if let FenceBackend::Row(tables) = &self.backend {
            // A row write is atomic, so the previous value is not needed. Both slots are filled to match the file format.
            return Ok(tables.put(FENCES, self.file_name_bytes(), &encode_slot(&slot).repeat(2))?);
        }

        if newest.is_none() {
            // A partial file would prevent the next start.
            return write_atomically(&self.file, &[encode_slot(&slot), [0; SLOT_BYTES]].concat());
        }
        self.overwrite_older_slot(&slot).map_err(StoreError::from_io(&self.file))
    }

    /// Writes and syncs a slot. The file's two slots take turns, so a torn write leaves the previous value intact.
    fn overwrite_older_slot(&self, slot: &FenceSlot) -> std::io::Result<()> {
        let offset = (slot.sequence % 2) * SLOT_BYTES as u64;
        let file = private_write_options().open(&self.file)?;
        file.write_all_at(&encode_slot(slot), offset)?;
        file.sync_data()
    }

    fn file_name_bytes(&self) -> &[u8] {
        self.file.file_name().unwrap_or_default().as_encoded_bytes()
    }

    fn read_content(&self) -> Result<Option<Vec<u8>>> {
        match &self.backend {
            FenceBackend::Row(tables) => Ok(tables.get(FENCES, self.file_name_bytes())?),
            FenceBackend::File { .. } => read_if_present(&self.file),
        }
    }

    fn read_newest_slot(&self) -> Result<Option<FenceSlot>> {
        let Some(bytes) = self.read_content()? else { return Ok(None) };
        let (slots, rest) = bytes.as_chunks::<SLOT_BYTES>();
        if slots.len() != 2 || !rest.is_empty() {
            return Err(StoreError::Inconsistent { what: "fence" });
        }
        // A torn write corrupts only the older slot. Two corrupt slots are an error, never an empty fence.
        let newest = slots.iter().filter_map(decode_slot).max_by_key(|slot| slot.sequence);
        let newest = newest.ok_or(StoreError::Inconsistent { what: "fence" })?;
        if newest.origin != self.origin {
            return Err(StoreError::Foreign { what: "fence" });
        }
        Ok(Some(newest))
    }

    /// The path of the fence file, for diagnostics.
    pub fn path(&self) -> &Path {
        &self.file
    }
}

/// Encodes a slot as the content's SHA-256, its length, the content, and zero padding.
fn encode_slot(slot: &FenceSlot) -> [u8; SLOT_BYTES] {
    let content = codec::encode(slot);
    let length = u16::try_from(content.len()).unwrap_or(u16::MAX);
    let parts = [digest(&SHA256, &content).as_ref(), &length.to_be_bytes(), &content].concat();
    let mut out = [0; SLOT_BYTES];
    // An origin has at most 128 bytes, so the content is always shorter than a slot.
    out.iter_mut().zip(parts).for_each(|(to, from)| *to = from);
    out
}

fn decode_slot(bytes: &[u8; SLOT_BYTES]) -> Option<FenceSlot> {
    let (expected, rest) = bytes.split_first_chunk::<DIGEST_BYTES>()?;
    let (length, rest) = rest.split_first_chunk::<LENGTH_BYTES>()?;
    let content = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    if digest(&SHA256, content).as_ref() != expected {
        return None;
    }
    codec::decode(content, CONTENT_BYTES_MAX).ok()
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{NodeHash, TreeSize};
    use cresset_protocol::log::writer::{BootId, Head};

    use super::*;

    fn origin(domain: &str) -> Origin {
        Origin::new(domain, 1).unwrap()
    }

    fn value(size: u64) -> FenceValue {
        let head = Head { size: TreeSize(size), root: NodeHash([size as u8; 32]) };
        FenceValue { generation: 1, head, boot: BootId([7; 16]) }
    }

    #[test]
    fn a_fence_moves_only_from_the_expected_value() {
        let dir = tempfile::tempdir().unwrap();
        let fence = Fence::open(dir.path(), &origin("at.example")).unwrap();
        assert_eq!(fence.read().unwrap(), None);
        fence.compare_and_swap(None, &value(1)).unwrap();
        assert!(matches!(fence.compare_and_swap(None, &value(2)), Err(StoreError::FenceConflict { .. })));
        assert!(matches!(fence.compare_and_swap(Some(&value(3)), &value(2)), Err(StoreError::FenceConflict { .. })));
        fence.compare_and_swap(Some(&value(1)), &value(2)).unwrap();
        assert_eq!(fence.read().unwrap(), Some(value(2)));
    }

    #[test]
    fn a_torn_write_leaves_the_former_value() {
        let dir = tempfile::tempdir().unwrap();
        let fence = Fence::open(dir.path(), &origin("at.example")).unwrap();
        for size in 1..=3 {
            let old = fence.read().unwrap();
            fence.compare_and_swap(old.as_ref(), &value(size)).unwrap();
        }
        let good = std::fs::read(fence.path()).unwrap();
        // The third value is in the first slot again.
        for at in 0..DIGEST_BYTES + LENGTH_BYTES + 40 {
            let mut torn = good.clone();
            torn[at] ^= 0x10;
            std::fs::write(fence.path(), torn).unwrap();
            assert_eq!(fence.read().unwrap(), Some(value(2)), "byte {at}");
        }
        let mut older = good;
        older[SLOT_BYTES] ^= 1;
        std::fs::write(fence.path(), older).unwrap();
        assert_eq!(fence.read().unwrap(), Some(value(3)));
    }

    #[test]
    fn a_damaged_or_foreign_fence_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let fence = Fence::open(dir.path(), &origin("at.example")).unwrap();
        fence.compare_and_swap(None, &value(1)).unwrap();
        let good = std::fs::read(fence.path()).unwrap();
        let spoilt = [&[good[0] ^ 1], &good[1..]].concat();
        for bad in [&good[..good.len() - 1], &[], &spoilt] {
            std::fs::write(fence.path(), bad).unwrap();
            assert!(matches!(fence.read(), Err(StoreError::Inconsistent { what: "fence" })));
        }
        std::fs::write(fence.path(), &good).unwrap();
        drop(fence);
        let other = Fence::open(dir.path(), &origin("lu.example")).unwrap();
        assert!(matches!(other.read(), Err(StoreError::Foreign { what: "fence" })));
    }

    #[test]
    fn the_file_has_the_bytes_of_the_specification() {
        let dir = tempfile::tempdir().unwrap();
        let fence = Fence::open(dir.path(), &origin("at.example")).unwrap();
        let head = Head { size: TreeSize(7), root: NodeHash([7; 32]) };
        fence.compare_and_swap(None, &FenceValue { generation: 1, head, boot: BootId([9; 16]) }).unwrap();
        let content = format!(
            "a3007161742e6578616d706c652f70726f762f3101a3000101a20007015820{}0250{}0200",
            "07".repeat(32),
            "09".repeat(16)
        );
        let bytes = std::fs::read(fence.path()).unwrap();
        let content_bytes = content.len() / 2;
        assert_eq!(bytes.len(), 2 * SLOT_BYTES);
        assert_eq!(bytes[DIGEST_BYTES..DIGEST_BYTES + 2], (content_bytes as u16).to_be_bytes());
        let found = &bytes[DIGEST_BYTES + 2..DIGEST_BYTES + 2 + content_bytes];
        assert_eq!(data_encoding::HEXLOWER.encode(found), content);
        assert!(bytes[DIGEST_BYTES + 2 + content_bytes..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_second_writer_is_refused_at_start() {
        let dir = tempfile::tempdir().unwrap();
        let _first = Fence::open(dir.path(), &origin("at.example")).unwrap();
        assert!(matches!(Fence::open(dir.path(), &origin("at.example")), Err(StoreError::Locked { .. })));
    }
}
