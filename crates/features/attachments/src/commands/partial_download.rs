//! A partial download, which is renamed to its final name only when it is complete and its digest matches.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use rustix::fs::{Advice, fadvise};

const BUFFER_BYTES: usize = 1 << 20;
/// Bytes between syncs. Syncing gigabytes at once would stall the log of a hub on the same disk for seconds.
const SYNC_BYTES: u64 = 8 << 20;

pub(super) struct PartialDownload {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    file: File,
    hash: Context,
}

impl PartialDownload {
    /// Opens or creates the partial file with mode 0600, and hashes any content from an earlier run.
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(&path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another command is writing it"),
            TryLockError::Error(error) => error,
        })?;
        let (hash, bytes) = hash_file(&mut file)?;
        Ok(Self { path, bytes, file, hash })
    }

    pub(super) fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.write_all(piece)?;
        self.hash.update(piece);

        let before = self.bytes;
        self.bytes += piece.len() as u64;
        if before / SYNC_BYTES != self.bytes / SYNC_BYTES {
            self.file.sync_data()?;
            // Best effort: leave the page cache to the hub's database.
            let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        }
        Ok(())
    }

    /// Renames the file to `name` if its digest matches. Otherwise deletes it and returns `false`.
    pub(super) fn verify_and_rename_or_delete(self, sha256: &str, name: &Path, overwrites: bool) -> io::Result<bool> {
        if HEXLOWER.encode(self.hash.finish().as_ref()) != sha256 {
            return fs::remove_file(&self.path).map(|()| false);
        }
        self.file.sync_all()?;

        // Unlike renaming, linking fails if the name was taken meanwhile. Some file systems have no links.
        if !overwrites && fs::hard_link(&self.path, name).is_ok() {
            return fs::remove_file(&self.path).map(|()| true);
        }
        if !overwrites && name.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        fs::rename(&self.path, name).map(|()| true)
    }
}

/// Hashes a file, and returns the unfinished SHA-256 state and the number of bytes read.
pub(super) fn hash_file(file: &mut File) -> io::Result<(Context, u64)> {
    let mut hash = Context::new(&SHA256);
    let mut bytes = 0;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            return Ok((hash, bytes));
        }
        hash.update(buffer.get(..count).unwrap_or_default());
        bytes += count as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn a_part_is_resumed_checked_and_overwrites_nothing_unasked() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("part");
        let name = directory.path().join("name");
        let with = |piece: &[u8]| {
            let mut part = PartialDownload::open(path.clone()).unwrap();
            part.append(piece).unwrap();
            part
        };
        assert!(!with(b"abx").verify_and_rename_or_delete(OF_ABC, &name, false).unwrap());
        assert!(!path.exists() && !name.exists());

        let first = with(b"a");
        assert!(PartialDownload::open(path.clone()).is_err(), "two commands write one file");
        drop(first);
        fs::write(&name, "precious").unwrap();
        assert_eq!(
            with(b"bc").verify_and_rename_or_delete(OF_ABC, &name, false).unwrap_err().kind(),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(fs::read(&name).unwrap(), b"precious");
        assert!(with(b"").verify_and_rename_or_delete(OF_ABC, &name, true).unwrap());
        assert_eq!((fs::read(&name).unwrap(), path.exists()), (b"abc".to_vec(), false));
    }
}
