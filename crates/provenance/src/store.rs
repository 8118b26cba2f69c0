//! Opening the store, its identity, and the state shared by all operations.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use cresset_protocol::ids::{ConsortiumId, HubId, LogId};
use minicbor::{Decode, Encode};

use crate::db::{Db, DiskTrouble};
use crate::erasure::DataKeys;
use crate::error::{Result, StoreError};
use crate::migration::{PLAINTEXT_INDEX, upgrade_schema};
use crate::schema::{Cf, Key, LocalLog};
use crate::tree::Edges;
use crate::unreadable::Item;

/// Everything that a hub keeps on disk, behind typed operations. Cheap to share in an `Arc`; safe from many threads.
pub struct Store {
    pub(crate) db: Arc<Db>,
    pub(crate) logs: RwLock<BTreeMap<LogId, LocalLog>>,
    pub(crate) sighting_changes: Arc<Mutex<crate::sightings::RecentChanges>>,
    pub(crate) edges: Mutex<BTreeMap<LocalLog, Edges>>,
    /// Serialises read-modify-write commits; RocksDB orders the batches themselves.
    pub(crate) commit: Mutex<()>,
    pub(crate) data_keys: OnceLock<DataKeys>,
    /// Directory of the data keys, for a check without the token.
    pub(crate) locked_keys: OnceLock<PathBuf>,
    pub(crate) unreadable: Mutex<BTreeSet<Item>>,
    pub(crate) catalog_rows: AtomicU64,
}

/// Whoever holds it may open, change or replace a database. RocksDB's own lock is in the folder that a repair replaces.
pub(crate) struct StoreLock(#[expect(dead_code, reason = "held, not read")] File);

impl StoreLock {
    /// # Errors
    /// [`StoreError::Locked`] while another process, or another [`Store`] of this one, has the database.
    pub(crate) fn take(path: &Path) -> Result<Self> {
        let lock_path = path.with_extension("lock");
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&lock_path);
        let file = file.map_err(StoreError::io(&lock_path))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => Err(StoreError::Locked { path: path.to_owned() }),
            Err(TryLockError::Error(source)) => Err(StoreError::Io { path: lock_path, source }),
        }
    }
}

/// Memory and file limits.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Cache of blocks, indexes and filters of all column families.
    pub cache_bytes: usize,
    /// Unflushed rows of all column families.
    pub memtable_bytes: usize,
    /// Open files.
    pub open_files: i32,
    /// Free room on the disk below which writes are refused, so that what is in memory always finds a place.
    pub reserve_bytes: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { cache_bytes: 16 << 20, memtable_bytes: 16 << 20, open_files: 256, reserve_bytes: 64 << 20 }
    }
}

/// Whom a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Identity {
    /// The consortium.
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The hub.
    #[n(1)]
    pub hub: HubId,
    /// The log that it writes now.
    #[n(2)]
    pub log: LogId,
}

/// What a disk writes at a time.
const PROBE_BYTES: usize = 4_096;
pub(crate) const IDENTITY_KEY: &[u8] = b"identity";

impl Store {
    /// Creates the database, or opens the one that is there.
    ///
    /// # Errors
    /// [`StoreError::Locked`], [`StoreError::NewerSchema`], [`StoreError::Damaged`], [`StoreError::DiskFull`] or others.
    pub fn create(path: &Path, options: &StoreOptions) -> Result<Self> {
        std::fs::create_dir_all(path).map_err(StoreError::io(path))?;
        Self::open_any(path, options)
    }

    /// Opens an existing database.
    ///
    /// # Errors
    /// As [`Store::create`], and [`StoreError::Absent`].
    pub fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        // RocksDB would create an empty database in the place of a lost or mistyped one.
        if !path.join("CURRENT").is_file() {
            return Err(StoreError::Absent { path: path.to_owned() });
        }
        Self::open_any(path, options)
    }

    fn open_any(path: &Path, options: &StoreOptions) -> Result<Self> {
        Self::open_locked(path, options, StoreLock::take(path)?)
    }

    pub(crate) fn open_locked(path: &Path, options: &StoreOptions, lock: StoreLock) -> Result<Self> {
        let db = open_embedded(path, options, lock)?;
        db.refuse_if_moved()?;
        let store = Self::on(db)?;
        store.remove_interrupted_backup();
        // A full or damaged disk must not keep a node from starting.
        if let Err(error) = store.sweep_pieces() {
            tracing::warn!(%error, "pieces of large values that nobody needs stay on the disk until the next start");
        }
        Ok(store)
    }

    pub(crate) fn on(db: Db) -> Result<Self> {
        Ok(Self {
            logs: RwLock::new(crate::logs::load_numbers(&db)?),
            db: Arc::new(db),
            sighting_changes: Arc::default(),
            edges: Mutex::default(),
            commit: Mutex::default(),
            data_keys: OnceLock::new(),
            locked_keys: OnceLock::new(),
            unreadable: Mutex::default(),
            catalog_rows: AtomicU64::new(0),
        })
    }

    /// Binds the directory to a hub and its log. Fails if it belongs to others; another log of the same hub replaces
    /// the former one (a new generation).
    ///
    /// # Errors
    /// [`StoreError::Foreign`].
    pub fn bind(&self, identity: &Identity) -> Result<()> {
        let _commit = self.lock_commit();
        match self.identity()? {
            Some(bound) if bound.consortium != identity.consortium => {
                return Err(StoreError::Foreign { what: "consortium" });
            }
            Some(bound) if bound.hub != identity.hub => return Err(StoreError::Foreign { what: "hub" }),
            // A full disk takes no write, and a node has to start on it.
            Some(bound) if bound.log == identity.log => return Ok(()),
            _ => {}
        }
        let mut batch = self.db.batch();
        batch.put_row(Cf::Meta, Key::bytes(IDENTITY_KEY), identity);
        batch.commit()
    }

    /// Whom the directory belongs to, if it is bound.
    ///
    /// # Errors
    /// The database's.
    pub fn identity(&self) -> Result<Option<Identity>> {
        self.db.get_row(Cf::Meta, Key::bytes(IDENTITY_KEY))
    }

    /// Gives the store the keys of opened objects; without them payloads and audience keys stay closed. After a migration from
    /// schema 5 this encrypts the titles and values that were stored in the clear.
    pub fn attach_data_keys(&self, keys: DataKeys) {
        // Attached once at start-up; a second attempt has nothing to add.
        let _ = self.data_keys.set(keys);
        // A full or damaged disk must not keep a node from starting.
        if let Err(error) = self.encrypt_plaintext_rows() {
            tracing::error!(%error, "titles and values from before the upgrade are still unencrypted; the next start tries again");
        }
    }

    pub(crate) fn data_keys(&self) -> Result<&DataKeys> {
        self.data_keys.get().ok_or_else(|| StoreError::DataKeys { path: self.db.path().to_owned() })
    }

    /// What keeps the disk from working as it should, if anything does.
    pub fn trouble(&self) -> Option<DiskTrouble> {
        self.db.trouble()
    }

    /// Writes one small row, so that a disk that takes writes again is noticed.
    ///
    /// # Errors
    /// The disk's.
    pub fn try_writing(&self) -> Result<()> {
        let mut batch = self.db.batch();
        batch.put(Cf::Cursor, "disk/probe", []);
        batch.commit()
    }

    /// Writes and syncs a small file beside the database. Where this works and the database still refuses, only opening it anew
    /// helps: after a failed sync it never writes again, since what of its last write is on disk cannot be known. With PostgreSQL
    /// there is nothing to try.
    ///
    /// # Errors
    /// The disk's.
    pub fn try_disk(&self) -> Result<()> {
        if self.is_postgres() {
            return Ok(());
        }
        let path = self.path().with_extension("probe");
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&[0; PROBE_BYTES])?;
            file.sync_all()
        });
        // Removed also where it could not be written whole.
        written.and(std::fs::remove_file(&path)).map_err(StoreError::io(&path))
    }

    /// Bytes on disk of all logs: leaves with headers, tiles, indexes and notes. Openings, payloads and what has not been
    /// written into tables yet are not in it.
    pub fn log_bytes(&self) -> u64 {
        let families =
            [Cf::Bundle, Cf::Tail, Cf::Tile, Cf::Edge, Cf::LeafByHash, Cf::LeafByHeader, Cf::Checkpoint, Cf::Head];
        families.into_iter().map(|cf| self.db.bytes(cf)).sum()
    }

    /// Directory of the database.
    pub fn path(&self) -> &Path {
        self.db.path()
    }

    /// A consistent copy for an auditor, by hard links on the same file system.
    ///
    /// # Errors
    /// The database's.
    pub fn snapshot_to(&self, path: &Path) -> Result<()> {
        self.db.snapshot_to(path)
    }

    pub(crate) fn lock_commit(&self) -> MutexGuard<'_, ()> {
        // The guarded value is empty: a panicked holder leaves nothing half done.
        self.commit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Opens RocksDB at the current schema.
pub(crate) fn open_embedded(path: &Path, options: &StoreOptions, lock: StoreLock) -> Result<Db> {
    let mut db = Db::open(path, options)?;
    upgrade_schema(&db)?;
    if db.drop_family(PLAINTEXT_INDEX)? {
        // RocksDB's manifest quotes the first and last key of each file, until opening writes a new one.
        drop(db);
        db = Db::open(path, options)?;
    }
    Ok(db.holding(lock))
}
