//! Keeps disk space for restrictions: withdrawals, revocations, and the log entries that carry them.
//!
//! New content stops well before the database does, and the space in between is the reserve. Other programs do not
//! respect it, so a ballast file holds more, and gives it up in portions: a program that is still writing takes only one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_provenance::StoreError;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::config::{BackendKind, HubConfig};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};

/// With less free space, no new content is accepted.
const CONTENT_FLOOR_BYTES: u64 = 64 << 20;
/// A release of ballast restores this much free space, which is too little for new content.
const PORTION_BYTES: u64 = 48 << 20;
/// With less free space, ballast is released.
const RELEASE_BELOW_BYTES: u64 = 32 << 20;
/// With less free space, the database refuses writes. It needs the rest to flush its memtables.
pub(crate) const DATABASE_FLOOR_BYTES: u64 = 24 << 20;

const BALLAST_FILE: &str = "ballast";
/// The portions in a whole ballast file. The last is kept for a start, because opening the database writes.
const PORTIONS: u64 = 3;
/// With this much free space, the ballast is made only after [`BALLAST_DELAY`], so that short trials leave none behind.
const AMPLE_BYTES: u64 = 2 << 30;
const BALLAST_DELAY: Duration = Duration::from_secs(600);
const TICK: Duration = Duration::from_secs(1);

/// The free space and the ballast file of the data directory.
pub struct DiskReserve {
    directory: PathBuf,
    /// False on PostgreSQL, whose server has a disk of its own.
    has_database: bool,
    /// The largest size that the ballast has had in this run. The lock is held while the file changes.
    largest_ballast: Mutex<u64>,
}

impl DiskReserve {
    /// Describes the reserve of a hub, and writes nothing.
    pub fn new(config: &HubConfig) -> Self {
        let has_database = config.storage.backend == BackendKind::Embedded;
        Self { directory: config.data_dir.clone(), has_database, largest_ballast: Mutex::new(0) }
    }

    /// The free space, without the ballast.
    pub fn free_bytes(&self) -> io::Result<u64> {
        measure_free_bytes(&self.directory)
    }

    /// Whether only the reserve is left, so that new content has to wait.
    pub fn is_full(&self) -> bool {
        self.has_database && self.free_bytes().is_ok_and(|free| free < CONTENT_FLOOR_BYTES)
    }

    /// Fails if only the reserve is left.
    pub fn check_room_for_content(&self) -> Result<(), StoreError> {
        if self.is_full() { Err(StoreError::DiskFull { path: self.directory.clone() }) } else { Ok(()) }
    }

    /// Releases a portion of the ballast if the reserve is nearly used up.
    pub fn refill(&self) {
        let mut largest = self.largest_ballast.lock();
        *largest = self.ballast_bytes().max(*largest);
        if self.free_bytes().is_ok_and(|free| free < RELEASE_BELOW_BYTES) {
            self.release_ballast(PORTION_BYTES, *largest / PORTIONS);
        }
    }

    /// Restores the whole reserve, if need be from the last portion: opening the database takes about 20 MiB at once.
    pub fn refill_for_start(&self) {
        self.release_ballast(CONTENT_FLOOR_BYTES, 0);
    }

    /// Releases and rebuilds the ballast as free space changes. Never returns.
    pub async fn maintain_ballast(self: Arc<Self>, job: Job<'_>) {
        let started = Instant::now();
        job.repeat(Next::After(TICK), || {
            self.refill();
            self.grow_ballast(started.elapsed()).map_err(|error| {
                ServiceError::internal(format!("cannot allocate the ballast file: {error}"))
                    .with_hint("withdrawals stop if another program fills the disk")
            })
        })
        .await;
    }

    /// Shortens the ballast until `wanted_bytes` are free, but not below `kept_bytes`.
    fn release_ballast(&self, wanted_bytes: u64, kept_bytes: u64) {
        let Ok(free) = self.free_bytes() else { return };
        let Some(size) = plan_freeing(wanted_bytes.saturating_sub(free), self.ballast_bytes(), kept_bytes) else {
            return;
        };
        match self.open_ballast().and_then(|file| file.set_len(size).and_then(|()| file.sync_all())) {
            Ok(()) => tracing::warn!(left_bytes = size, "the disk is full: released a part of the ballast file"),
            Err(error) => tracing::error!(%error, "the disk is full, and the ballast file cannot be shortened"),
        }
    }

    fn grow_ballast(&self, uptime: Duration) -> io::Result<()> {
        let _changing = self.largest_ballast.lock();
        let free = self.free_bytes()?;
        let ballast = self.ballast_bytes();
        let can_wait = ballast == 0 && free >= AMPLE_BYTES && uptime < BALLAST_DELAY;
        if !self.has_database || can_wait {
            return Ok(());
        }

        let Some(size) = plan_growth(free, ballast) else { return Ok(()) };
        Ok(fallocate(self.open_ballast()?, FallocateFlags::empty(), 0, size)?)
    }

    fn ballast_bytes(&self) -> u64 {
        fs::metadata(self.directory.join(BALLAST_FILE)).map_or(0, |file| file.len())
    }

    fn open_ballast(&self) -> io::Result<File> {
        File::options().write(true).create(true).truncate(false).mode(0o600).open(self.directory.join(BALLAST_FILE))
    }
}

/// The bytes that an unprivileged process can still write to the file system of `path`.
pub fn measure_free_bytes(path: &Path) -> io::Result<u64> {
    let disk = statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The size to shrink the ballast to, if any.
fn plan_freeing(lacking: u64, ballast: u64, kept: u64) -> Option<u64> {
    if lacking == 0 || ballast <= kept {
        return None;
    }
    Some(ballast.saturating_sub(lacking).max(kept))
}

/// The size to grow the ballast to, if any. It takes at most half of the room for content.
fn plan_growth(free: u64, ballast: u64) -> Option<u64> {
    let room = free.saturating_add(ballast).saturating_sub(CONTENT_FLOOR_BYTES);
    let size = (room / 2).min(PORTIONS * PORTION_BYTES);
    (size > ballast && size >= PORTION_BYTES).then_some(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn ballast_is_released_in_portions_and_the_last_only_for_a_start() {
        assert_eq!(plan_freeing(0, 144 * MIB, 48 * MIB), None);
        assert_eq!(plan_freeing(18 * MIB, 144 * MIB, 48 * MIB), Some(126 * MIB));
        assert_eq!(plan_freeing(48 * MIB, 60 * MIB, 48 * MIB), Some(48 * MIB));
        assert_eq!(plan_freeing(48 * MIB, 48 * MIB, 48 * MIB), None);
        assert_eq!(plan_freeing(64 * MIB, 48 * MIB, 0), Some(0));
    }

    #[test]
    fn ballast_never_fills_a_small_disk_or_takes_back_the_reserve() {
        assert_eq!(plan_growth(u64::MAX, 0), Some(144 * MIB));
        assert_eq!(plan_growth(256 * MIB, 0), Some(96 * MIB));
        assert_eq!(plan_growth(160 * MIB, 96 * MIB), None);
        assert_eq!(plan_growth(150 * MIB, 0), None);
        assert_eq!(plan_growth(48 * MIB, 96 * MIB), None);
    }
}
