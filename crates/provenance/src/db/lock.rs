//! The lock file beside an embedded database.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::Path;

use crate::error::{Result, StoreError};

/// Required to open, change or replace a database. RocksDB's own lock is inside the directory that a repair replaces.
pub(crate) struct StoreLock(#[expect(dead_code, reason = "held, not read")] File);

impl StoreLock {
    /// # Errors
    /// [`StoreError::Locked`] while another process, or another [`Store`](crate::Store) of this one, has the database.
    pub(crate) fn acquire(path: &Path) -> Result<Self> {
        let lock_path = path.with_extension("lock");
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&lock_path);
        let file = file.map_err(StoreError::from_io(&lock_path))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => Err(StoreError::Locked { path: path.to_owned() }),
            Err(TryLockError::Error(source)) => Err(StoreError::Io { path: lock_path, source }),
        }
    }
}
