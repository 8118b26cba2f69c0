//! The store with its parts, its identity and the state of its disk.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use cresset_protocol::log::checkpoint::Origin;
use cresset_token::keystore::{KeyName, KeyStore};
use parking_lot::Mutex;

use crate::catalog::Catalog;
use crate::cursors::Cursors;
use crate::db::{Db, StorageProblem, StoreCounts};
use crate::envelopes::Envelopes;
use crate::erasure::{DataKeys, KEK};
use crate::error::{Result, StoreError};
use crate::fence::Fence;
use crate::files::read_if_present;
use crate::keys::Keys;
use crate::logs::{Logs, load_log_numbers};
use crate::objects::Objects;
use crate::policies::Policies;
use crate::postgres::KeySlots;
use crate::queues::Queues;
use crate::record::IDENTITY_KEY;
use crate::schema::{Cf, Key};
use crate::sightings::Sightings;

pub use crate::db::StoreOptions;
pub use crate::record::StoreIdentity;

/// Everything that a hub keeps on disk. Cheap to share in an `Arc`; safe from many threads.
///
/// Each field is one part. The methods of the store itself are those that span several parts.
pub struct Store {
    /// This hub's log and all mirrors.
    pub logs: Arc<Logs>,
    /// Encrypted envelopes, as exchanged between hubs.
    pub envelopes: Arc<Envelopes>,
    /// Data keys and audience keys.
    pub keys: Arc<Keys>,
    /// Small named values, such as sync positions.
    pub cursors: Arc<Cursors>,
    /// Current versions, the index and the change feed.
    pub catalog: Arc<Catalog>,
    /// Records and payloads.
    pub objects: Arc<Objects>,
    /// Durable work queues.
    pub queues: Arc<Queues>,
    /// Sightings of attributes.
    pub sightings: Arc<Sightings>,
    /// Policy bundles, approvals and the access log.
    pub policies: Arc<Policies>,
    pub(crate) db: Arc<Db>,
}

/// Size of the test write that checks the disk: one block.
const PROBE_BYTES: usize = 4_096;

impl Store {
    /// Builds the parts of a store around an open database. All share the database, and each holds the other parts
    /// that it uses, so they are built in order of dependency.
    ///
    /// The data keys, which decrypt the stored objects, are not attached yet.
    pub(crate) fn from_db(db: Db) -> Result<Self> {
        let db = Arc::new(db);

        // These two depend on no other part. Rows refer to a log by a short number, so load that mapping.
        let logs = Arc::new(Logs { db: db.clone(), numbers: load_log_numbers(&db)?.into(), edges: Mutex::default() });
        let keys = Arc::new(Keys {
            db: db.clone(),
            data_keys: OnceLock::new(),
            locked_keys: OnceLock::new(),
            unreadable: Mutex::default(),
        });

        // The search catalog, then the objects that it lists, and then the queues that hold objects.
        let catalog = Arc::new(Catalog {
            db: db.clone(),
            logs: logs.clone(),
            keys: keys.clone(),
            catalog_rows: 0.into(),
            filter: OnceLock::new(),
        });
        let objects =
            Arc::new(Objects { db: db.clone(), logs: logs.clone(), keys: keys.clone(), catalog: catalog.clone() });
        let queues = Queues { db: db.clone(), logs: logs.clone(), keys: keys.clone(), objects: objects.clone() };

        // No other part uses the remaining ones.
        Ok(Self {
            envelopes: Arc::new(Envelopes { db: db.clone(), logs: logs.clone(), keys: keys.clone() }),
            cursors: Arc::new(Cursors { db: db.clone(), keys: keys.clone(), observer: OnceLock::new() }),
            queues: Arc::new(queues),
            sightings: Arc::new(Sightings { db: db.clone(), changes: Arc::default() }),
            policies: Arc::new(Policies { db: db.clone() }),
            logs,
            keys,
            catalog,
            objects,
            db,
        })
    }

    /// Binds the directory to a hub and its log. Fails if it belongs to another hub. A new log generation replaces the former one.
    ///
    /// # Errors
    /// [`StoreError::Foreign`].
    pub fn bind(&self, identity: &StoreIdentity) -> Result<()> {
        let _commit = self.db.lock_commit();
        match self.identity()? {
            Some(bound) if bound.consortium != identity.consortium => Err(StoreError::Foreign { what: "consortium" }),
            Some(bound) if bound.hub != identity.hub => Err(StoreError::Foreign { what: "hub" }),
            // Skip the write, so that a node can start on a full disk.
            Some(bound) if bound.log == identity.log => Ok(()),
            _ => self.db.write(|batch| batch.put_row(Cf::Meta, IDENTITY_KEY, identity)),
        }
    }

    /// Whom the directory belongs to, if it is bound.
    pub fn identity(&self) -> Result<Option<StoreIdentity>> {
        self.db.get_row(Cf::Meta, Key::from_bytes(IDENTITY_KEY))
    }

    /// The current storage problem, if any.
    pub fn trouble(&self) -> Option<StorageProblem> {
        self.db.current_problem()
    }

    /// Writes one small row, to detect that the disk is writable again.
    pub fn try_writing(&self) -> Result<()> {
        self.db.write(|batch| batch.put(Cf::Cursor, "disk/probe", []))
    }

    /// Writes and syncs a small file next to the database; does nothing on PostgreSQL. If this succeeds but database writes still
    /// fail, reopen the store: RocksDB stops writing after a failed sync, because the state on disk is unknown.
    pub fn try_disk(&self) -> Result<()> {
        if self.is_postgres() {
            return Ok(());
        }
        let path = self.path().with_extension("probe");
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&[0; PROBE_BYTES])?;
            file.sync_all()
        });
        // Remove the file even if the write failed.
        written.and(std::fs::remove_file(&path)).map_err(StoreError::from_io(&path))
    }

    /// Disk usage of all logs' leaves, headers, tiles, indexes and checkpoints. Excludes openings, payloads and unflushed data.
    pub fn log_bytes(&self) -> u64 {
        let families =
            [Cf::Bundle, Cf::Tail, Cf::Tile, Cf::Edge, Cf::LeafByHash, Cf::LeafByHeader, Cf::Checkpoint, Cf::Head];
        families.into_iter().map(|cf| self.db.disk_bytes(cf)).sum()
    }

    /// Read and write counts since the database was opened.
    pub fn counts(&self) -> StoreCounts {
        self.db.counters.load_counts()
    }

    /// Directory of the database.
    pub fn path(&self) -> &Path {
        self.db.path()
    }

    /// A consistent copy for an auditor, by hard links on the same file system.
    pub fn snapshot_to(&self, path: &Path) -> Result<()> {
        self.db.snapshot_to(path)
    }

    /// Whether the store is in PostgreSQL. Snapshots and repair then fail with [`PostgresError::EmbeddedOnly`](crate::error::PostgresError::EmbeddedOnly)'s message.
    pub fn is_postgres(&self) -> bool {
        self.db.postgres_databases().is_some()
    }

    /// Whether the store was opened with [`Store::open_replica`].
    pub fn is_read_only(&self) -> bool {
        self.db.is_read_only()
    }

    /// [`DataKeys::open`] for either back end; with PostgreSQL, `dir` only appears in messages. A replica creates nothing.
    pub fn open_data_keys(&self, dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<DataKeys> {
        match self.db.postgres_databases() {
            Some(databases) => DataKeys::open_in_postgres(KeySlots::new(databases), dir, keys, name),
            None => DataKeys::open(dir, keys, name),
        }
    }

    /// The key-encryption key as the token has wrapped it; `None` if there is none. PostgreSQL ignores `dir`.
    pub fn read_wrapped_kek(&self, dir: &Path) -> Result<Option<Vec<u8>>> {
        match self.db.postgres_databases() {
            Some(databases) => Ok(KeySlots::new(databases).read_wrapped_kek()?),
            None => read_if_present(&dir.join(KEK)),
        }
    }

    /// [`DataKeys::rewrap`] for either back end.
    pub fn rewrap_data_keys(&self, dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<()> {
        match self.db.postgres_databases() {
            Some(databases) => DataKeys::rewrap_in_postgres(&KeySlots::new(databases), keys, name),
            None => DataKeys::rewrap(dir, keys, name),
        }
    }

    /// [`DataKeys::after_restore`] for either back end.
    pub fn after_restore(&self, dir: &Path, handle: impl FnOnce() -> Result<()>) -> Result<()> {
        let Some(databases) = self.db.postgres_databases() else { return DataKeys::after_restore(dir, handle) };
        let slots = KeySlots::new(databases);
        if slots.are_restored_from_backup()? {
            handle()?;
            slots.set_restored(false)?;
        }
        Ok(())
    }

    /// [`Fence::open`] for either back end; with PostgreSQL, `dir` only appears in messages. [`crate::LogWriter`] calls this itself.
    pub fn open_fence(&self, dir: &Path, origin: &Origin) -> Result<Fence> {
        match self.db.postgres_databases() {
            Some(databases) => Fence::open_in_postgres(&databases.main, dir, origin),
            None => Fence::open(dir, origin),
        }
    }
}
