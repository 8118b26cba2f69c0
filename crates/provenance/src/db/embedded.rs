//! The RocksDB back end, with its settings and its lock file.

use std::fs::File;
use std::path::{Path, PathBuf};

use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, ChecksumType, ColumnFamily, ColumnFamilyDescriptor,
    CompactOptions, DB, DBCompressionType, DBIterator, DBPinnableSlice, DBRawIterator, DBRecoveryMode, Direction,
    ErrorKind, IteratorMode, LruCacheOptions, Options, ReadOptions, SliceTransform, WriteBatch, WriteOptions,
};
use rustix::fs::statvfs;
use rustix::process::{Resource, getrlimit};

use crate::error::{Result, StoreError};
use crate::files::lock_exclusively;
use crate::schema::{Cf, prefix_end};

/// Maximum key length in column families that have a prefix filter.
const FILTERED_KEY_BYTES_MAX: usize = 64;

pub(super) struct RocksBackend {
    inner: DB,
    path: PathBuf,
    /// Writes are rejected if less disk space is free.
    reserve_bytes: u64,
}

impl RocksBackend {
    pub(super) fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        let db_options = strict_options(options);
        // Families of a newer schema must not make opening fail before the schema version can be read.
        let mut newer = DB::list_cf(&db_options, path).unwrap_or_default();
        newer.retain(|name| name != "default" && Cf::ALL.iter().all(|cf| cf.name() != name.as_str()));
        let newer = newer.into_iter().map(|name| ColumnFamilyDescriptor::new(name, Options::default()));
        let families = family_descriptors(options).into_iter().chain(newer).chain([default_family_descriptor(options)]);
        let inner = DB::open_cf_descriptors(&db_options, path, families).map_err(|e| classify_error(&e, path))?;
        Ok(Self { inner, path: path.to_owned(), reserve_bytes: options.reserve_bytes })
    }

    pub(super) fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        self.inner.get_cf(self.family(cf), key)
    }

    pub(super) fn get_many(&self, cf: Cf, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, rocksdb::Error> {
        let values = self.inner.batched_multi_get_cf(self.family(cf), keys, false);
        values.into_iter().map(|value| Ok(value?.map(|value| value.to_vec()))).collect()
    }

    pub(super) fn get_pinned(&self, cf: Cf, key: &[u8]) -> Result<Option<DBPinnableSlice<'_>>, rocksdb::Error> {
        self.inner.get_pinned_cf(self.family(cf), key)
    }

    pub(super) fn scan(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> DBIterator<'_> {
        let mode = IteratorMode::From(from.unwrap_or(prefix), Direction::Forward);
        let mut read = read_options_for_prefix(prefix);
        read.set_prefix_same_as_start(cf.filtered_prefix_bytes().is_some_and(|bytes| prefix.len() >= bytes));
        self.inner.iterator_cf_opt(self.family(cf), read, mode)
    }

    pub(super) fn scan_back(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> DBIterator<'_> {
        let mut read = read_options_for_prefix(prefix);
        read.set_iterate_lower_bound(prefix);
        // A seek within the prefix can use its filter, and a seek to the end cannot.
        let is_filtered = cf.filtered_prefix_bytes().is_some_and(|bytes| prefix.len() >= bytes);
        let last = is_filtered.then(|| [prefix, &[u8::MAX; FILTERED_KEY_BYTES_MAX]].concat());
        read.set_prefix_same_as_start(is_filtered);
        let mode =
            from.or(last.as_deref()).map_or(IteratorMode::End, |from| IteratorMode::From(from, Direction::Reverse));
        self.inner.iterator_cf_opt(self.family(cf), read, mode)
    }

    /// With `within_prefix`, each seek uses the family's prefix filter and ends with that prefix.
    pub(super) fn raw_iterator(&self, cf: Cf, within_prefix: bool) -> DBRawIterator<'_> {
        let mut read = ReadOptions::default();
        read.set_prefix_same_as_start(within_prefix);
        self.inner.raw_iterator_cf_opt(self.family(cf), read)
    }

    /// Rejects writes before the disk is full, because they would hang once RocksDB cannot flush its memtables.
    pub(super) fn ensure_disk_space(&self, commit: CommitMode) -> Result<()> {
        let needed = if commit == CommitMode::Unsynced { self.reserve_bytes / 2 } else { self.reserve_bytes };
        match statvfs(&self.path).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)) {
            Ok(free) if free < needed => Err(StoreError::DiskFull { path: self.path.clone() }),
            _ => Ok(()),
        }
    }

    pub(super) fn write(&self, writes: WriteBatch, commit: CommitMode) -> Result<()> {
        let mut options = WriteOptions::default();
        options.set_sync(commit == CommitMode::Synced);
        options.disable_wal(commit == CommitMode::Unlogged);
        self.inner.write_opt(writes, &options).map_err(|e| classify_error(&e, &self.path))
    }

    pub(super) fn flush(&self, cf: Cf) -> Result<()> {
        self.inner.flush_cf(self.family(cf)).map_err(|e| classify_error(&e, &self.path))
    }

    pub(super) fn compact(&self, cf: Cf, prefix: &[u8]) {
        self.inner.compact_range_cf(self.family(cf), Some(prefix), prefix_end(prefix));
    }

    pub(super) fn rewrite_files(&self, cf: Cf) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.inner.compact_range_cf_opt(self.family(cf), None::<&[u8]>, None::<&[u8]>, &options);
    }

    pub(super) fn snapshot_to(&self, path: &Path) -> Result<()> {
        let fault = |e| classify_error(&e, path);
        rocksdb::checkpoint::Checkpoint::new(&self.inner).map_err(fault)?.create_checkpoint(path).map_err(fault)
    }

    /// Bytes of the table and blob files of a family.
    pub(super) fn disk_bytes(&self, cf: Cf) -> u64 {
        let bytes = |name| self.inner.property_int_value_cf(self.family(cf), name).ok().flatten().unwrap_or(0);
        bytes("rocksdb.live-sst-files-size") + bytes("rocksdb.live-blob-file-size")
    }

    pub(super) fn drop_family(&mut self, name: &str) -> Result<bool> {
        if self.inner.cf_handle(name).is_none() {
            return Ok(false);
        }
        self.inner.drop_cf(name).map_err(|e| classify_error(&e, &self.path))?;
        Ok(true)
    }

    pub(super) fn remove_old_info_logs(&self) -> Result<()> {
        for entry in std::fs::read_dir(&self.path).map_err(StoreError::from_io(&self.path))?.flatten() {
            if entry.file_name().to_string_lossy().starts_with("LOG.old") {
                std::fs::remove_file(entry.path()).map_err(StoreError::from_io(entry.path()))?;
            }
        }
        Ok(())
    }

    pub(super) fn family(&self, cf: Cf) -> &ColumnFamily {
        self.inner.cf_handle(cf.name()).expect("every family was opened with the database")
    }
}

fn read_options_for_prefix(prefix: &[u8]) -> ReadOptions {
    let mut read = ReadOptions::default();
    if let Some(end) = prefix_end(prefix) {
        read.set_iterate_upper_bound(end);
    }
    read
}

pub(super) fn classify_error(error: &rocksdb::Error, path: &Path) -> StoreError {
    let detail = error.to_string();
    let path = path.to_owned();
    match error.kind() {
        ErrorKind::Corruption => StoreError::Damaged { detail },
        // RocksDB reports a full disk only in the message text.
        _ if detail.contains("No space left") => StoreError::DiskFull { path },
        ErrorKind::IOError if detail.contains("lock") && detail.contains("LOCK") => StoreError::Locked { path },
        _ => StoreError::Database { detail },
    }
}

/// How durable a batch is when its commit returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitMode {
    Synced,
    Unsynced,
    Unlogged,
}

/// Limits on memory and disk space.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Cache of blocks, indexes and filters, shared by the column families.
    pub cache_bytes: usize,
    /// Unflushed rows of all column families.
    pub memtable_bytes: usize,
    /// Writes are rejected below this much free disk space, so that memtables can always be flushed.
    pub reserve_bytes: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { cache_bytes: 16 << 20, memtable_bytes: 16 << 20, reserve_bytes: 64 << 20 }
    }
}

/// Minimum size of a value stored in a blob file instead of the LSM tree. Compaction seldom rewrites blobs.
const BLOB_BYTES_MIN: u64 = 512;
const BLOB_FILE_BYTES: u64 = 64 << 20;
/// The oldest fraction of blob files that compaction garbage-collects. Keys are random, so every compaction touches all of them,
/// and RocksDB's default of 0.25 rewrites each blob several times. Most blobs expire in file order anyway.
const BLOB_GC_AGE_CUTOFF: f64 = 0.05;
/// Enough for a terabyte of tables.
const OPEN_FILES_MAX: u64 = 16_384;
/// Maximum number of level-0 tables of pieces before writes stall.
const PIECE_TABLES_MAX: i32 = 10_000;
/// Few cache shards, because a block larger than its shard is never cached, and a full table's filter has about 2 MB.
const CACHE_SHARD_BITS: i32 = 1;
/// Memtables of all families share one budget, and each takes memory in blocks of this size however little it holds.
const ARENA_BLOCK_BYTES: usize = 64 << 10;
/// Share of a memtable for its filter. Nearly every lookup on the write path is for a key that is not there.
const MEMTABLE_FILTER_RATIO: f64 = 0.01;
/// In newer table formats, a checksum also depends on the block's position, so `crate::rot` could not use it to correct a byte.
const TABLE_FORMAT: i32 = 5;

/// Options for normal operation, which fail on corruption.
fn strict_options(options: &StoreOptions) -> Options {
    let mut db = common_options(options);
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    // A power cut may tear the last unsynced write. Corruption earlier in the log is an error.
    db.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    db.set_paranoid_checks(true);
    db
}

/// Options for reading a damaged database, which skip corrupt records.
pub(super) fn tolerant_options(options: &StoreOptions) -> Options {
    let mut db = common_options(options);
    db.set_wal_recovery_mode(DBRecoveryMode::SkipAnyCorruptedRecord);
    db.set_paranoid_checks(false);
    db
}

fn common_options(options: &StoreOptions) -> Options {
    // Without this, every iterator over a family with a prefix filter could skip rows beyond its first prefix.
    let db = Options::default().get_options_from_string("prefix_seek_opt_in_only=true");
    let mut db = db.expect("RocksDB has had this option since version 9.8");
    db.set_max_background_jobs(2);
    db.set_db_write_buffer_size(options.memtable_bytes);
    db.set_max_total_wal_size(options.memtable_bytes as u64 * 2);
    // A look-up in a closed table reloads its filter. The rest of the process's files are left for connections.
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    db.set_max_open_files((files_max / 4).min(OPEN_FILES_MAX) as i32);
    // Without a size, RocksDB's diagnostic log rotates only at a start, and each erasure adds over 100 KiB to it.
    db.set_max_log_file_size(2 << 20);
    db.set_keep_log_file_num(2);
    db
}

/// Every family, sharing one cache.
pub(super) fn family_descriptors(options: &StoreOptions) -> Vec<ColumnFamilyDescriptor> {
    let mut cache = LruCacheOptions::default();
    cache.set_capacity(options.cache_bytes);
    cache.set_num_shard_bits(CACHE_SHARD_BITS);
    let cache = Cache::new_lru_cache_opts(&cache);
    let descriptor = |cf: &Cf| ColumnFamilyDescriptor::new(cf.name(), family_options(*cf, options, &cache));
    Cf::ALL.iter().map(descriptor).collect()
}

/// RocksDB's own family, which stays empty. After a full disk, RocksDB writes again only once the largest write buffer of
/// any family would fit, and this family's would be 64 MiB.
fn default_family_descriptor(options: &StoreOptions) -> ColumnFamilyDescriptor {
    let mut family = Options::default();
    family.set_write_buffer_size(options.memtable_bytes);
    ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, family)
}

/// Builds the options for the table files of one column family: cache, filter and checksums.
fn table_options(cf: Cf, cache: &Cache) -> BlockBasedOptions {
    let mut block = BlockBasedOptions::default();
    if matches!(cf, Cf::Chunk | Cf::Extract) {
        // One large object would fill the whole cache, and decrypting these rows costs more than reading them from the page cache.
        block.disable_cache();
    } else {
        block.set_block_cache(cache);
    }

    let prefix_bytes = cf.filtered_prefix_bytes();
    if !cf.is_only_scanned() {
        block.set_bloom_filter(10.0, false);
        block.set_whole_key_filtering(prefix_bytes.is_none());
    }

    block.set_cache_index_and_filter_blocks(!cf.is_randomly_accessed());
    block.set_checksum_type(ChecksumType::CRC32c);
    block.set_format_version(TABLE_FORMAT);
    block
}

/// Builds the options of one column family, tuned to how it is read and to the size of its values.
fn family_options(cf: Cf, options: &StoreOptions, cache: &Cache) -> Options {
    let mut family = Options::default();
    family.set_block_based_table_factory(&table_options(cf, cache));
    family.set_write_buffer_size(options.memtable_bytes / 4);
    family.set_arena_block_size(ARENA_BLOCK_BYTES);
    configure_filters(&mut family, cf);

    // Most keys are random, so each compaction of level 0 rewrites the whole next level: that must not be much larger than level 0.
    family.set_max_bytes_for_level_base(options.memtable_bytes as u64);
    if matches!(cf, Cf::Piece | Cf::Chunk) {
        // Large values arrive in bursts, which should never stall the writes of other families.
        family.set_write_buffer_size(options.memtable_bytes);
        family.set_level_zero_slowdown_writes_trigger(PIECE_TABLES_MAX);
        family.set_level_zero_stop_writes_trigger(PIECE_TABLES_MAX);
    }

    family.set_compression_type(if cf.is_incompressible() { DBCompressionType::None } else { DBCompressionType::Lz4 });
    if cf.has_blob_files() {
        configure_blob_files(&mut family, cf);
    }
    family
}

/// Sets up the Bloom filters for look-ups by whole key or by prefix.
fn configure_filters(family: &mut Options, cf: Cf) {
    let prefix_bytes = cf.filtered_prefix_bytes();
    if !cf.is_only_scanned() {
        family.set_memtable_whole_key_filtering(prefix_bytes.is_none());
        family.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
    }
    if let Some(bytes) = prefix_bytes {
        family.set_prefix_extractor(SliceTransform::create_fixed_prefix(bytes));
    }
}

/// Keeps large values in blob files, outside the tables.
fn configure_blob_files(family: &mut Options, cf: Cf) {
    family.set_enable_blob_files(true);
    family.set_min_blob_size(BLOB_BYTES_MIN);
    family.set_blob_file_size(BLOB_FILE_BYTES);

    // A value's pieces have their own blob files and are deleted together, so no garbage collection is needed.
    family.set_enable_blob_gc(cf != Cf::Piece);
    family.set_blob_gc_age_cutoff(BLOB_GC_AGE_CUTOFF);

    let compression = if cf == Cf::Audit { DBCompressionType::Zstd } else { DBCompressionType::None };
    family.set_blob_compression_type(compression);
}

/// Required to open, change or replace a database. RocksDB's own lock is inside the directory that a repair replaces.
pub(crate) struct StoreLock(#[expect(dead_code, reason = "held, not read")] File);

impl StoreLock {
    /// # Errors
    /// [`StoreError::Locked`] while another process, or another [`Store`](crate::Store) of this one, has the database.
    pub(crate) fn acquire(path: &Path) -> Result<Self> {
        lock_exclusively(&path.with_extension("lock"), path).map(Self)
    }
}
