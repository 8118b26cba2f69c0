//! One side of a migration: rows, data keys and fences as sorted pairs, whatever the back end.

use std::io::ErrorKind;
use std::path::Path;

use self::KeyAndFenceStorage::{Directories, Tables};
use crate::db::{Db, MOVE_KEY, StoreLock, StoreOptions};
use crate::erasure::{KEK, RESTORED, segments};
use crate::error::{Result, StoreError};
use crate::files::{create_private_folder, list_entries, read_if_present, sync_folder, write_atomically};
use crate::open::open_and_upgrade_embedded;
use crate::postgres::{Databases, Durability, FENCES, KeySlots, Lease, PagedRows, PostgresBatch, Row};
use crate::record::{IDENTITY_KEY, StoreIdentity};
use crate::schema::{Cf, SLOTS_PER_SEGMENT, parse_trailing_number, range_end};

type Rows<'a> = Box<dyn Iterator<Item = Result<Row>> + 'a>;

/// The directories of an embedded store.
#[derive(Clone, Copy, Debug)]
pub struct EmbeddedStorePaths<'a> {
    /// The database, `db/`.
    pub database: &'a Path,
    /// The data keys, `erase/`.
    pub data_keys: &'a Path,
    /// The anti-rollback fence files, `fence/`.
    pub fences: &'a Path,
}

#[derive(Clone, Copy)]
pub(super) enum MigrationPart {
    Family(Cf),
    Kek,
    Slots,
    Fences,
}

pub(super) struct MigrationSide<'a> {
    pub(super) db: Db,
    keys_and_fences: KeyAndFenceStorage<'a>,
}

/// Where the data keys and anti-rollback fences are stored.
enum KeyAndFenceStorage<'a> {
    Directories(EmbeddedStorePaths<'a>),
    Tables(&'a Databases, KeySlots),
}

impl MigrationPart {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Cf::ALL.iter().copied().map(Self::Family).chain([Self::Kek, Self::Slots, Self::Fences])
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Family(cf) => cf.name(),
            Self::Kek | Self::Slots => "data keys",
            Self::Fences => "fences",
        }
    }
}

impl<'a> MigrationSide<'a> {
    pub(super) fn open_embedded(directories: &EmbeddedStorePaths<'a>) -> Result<Self> {
        let path = directories.database;
        std::fs::create_dir_all(path).map_err(StoreError::from_io(path))?;
        let db = open_and_upgrade_embedded(path, &StoreOptions::default(), StoreLock::acquire(path)?)?;
        Ok(Self { db, keys_and_fences: Directories(*directories) })
    }

    pub(super) fn open_postgres(lease: &'a Lease, path: &Path) -> Self {
        let databases = &lease.databases;
        Self {
            db: Db::from_postgres(databases.clone(), path),
            keys_and_fences: Tables(databases, KeySlots::new(databases)),
        }
    }

    /// Whether the store has no data apart from internal metadata.
    pub(super) fn is_empty(&self) -> Result<bool> {
        self.has_no_data_in(MigrationPart::all())
    }

    /// Whether the store has no identity, and no data in `parts` apart from internal metadata.
    pub(super) fn has_no_data_in(&self, parts: impl Iterator<Item = MigrationPart>) -> Result<bool> {
        for part in parts.filter(|part| !matches!(part, MigrationPart::Family(Cf::Meta))) {
            if self.read_rows(part)?.next().transpose()?.is_some() {
                return Ok(false);
            }
        }
        Ok(self.read_identity()?.is_none())
    }

    pub(super) fn is_other_hub_than(&self, other: &Self) -> Result<bool> {
        let (Some(own), Some(other)) = (self.read_identity()?, other.read_identity()?) else { return Ok(false) };
        Ok(own.consortium != other.consortium || own.hub != other.hub)
    }

    fn read_identity(&self) -> Result<Option<StoreIdentity>> {
        self.db.get_row(Cf::Meta, IDENTITY_KEY)
    }

    /// Fails if the store's data keys are not in the configured database.
    pub(super) fn check_data_key_location(&self) -> Result<()> {
        match &self.keys_and_fences {
            Tables(_, slots) if slots.read_wrapped_kek()?.is_none() => Ok(slots.ensure_never_had_keys()?),
            _ => Ok(()),
        }
    }

    /// Whether the data keys came from a backup, and the hub has not run since.
    pub(super) fn is_restored(&self) -> Result<bool> {
        match &self.keys_and_fences {
            Directories(paths) => Ok(paths.data_keys.join(RESTORED).exists()),
            Tables(_, slots) => Ok(slots.are_restored_from_backup()?),
        }
    }

    pub(super) fn mark_restored(&self) -> Result<()> {
        match &self.keys_and_fences {
            Directories(paths) => write_private_file(paths.data_keys, RESTORED, b""),
            Tables(_, slots) => Ok(slots.set_restored(true)?),
        }
    }

    /// Reads one part of the store as sorted rows, which are the same for both back ends.
    pub(super) fn read_rows(&self, part: MigrationPart) -> Result<Rows<'_>> {
        Ok(match (part, &self.keys_and_fences) {
            (MigrationPart::Family(cf), _) => self.read_family(cf),
            (MigrationPart::Kek, Directories(paths)) => kek_to_rows(read_if_present(&paths.data_keys.join(KEK))?),
            (MigrationPart::Kek, Tables(_, slots)) => kek_to_rows(slots.read_wrapped_kek()?),
            (MigrationPart::Slots, Directories(paths)) => {
                let files = segments::list(paths.data_keys)?.into_iter();
                flatten_rows(files.map(|(segment, path)| segments::read_used_slots(segment, &path)))
            }
            (MigrationPart::Slots, Tables(_, slots)) => {
                let segments = 0..slots.find_next_unused_id()?.div_ceil(SLOTS_PER_SEGMENT);
                flatten_rows(segments.map(|segment| Ok(slots.read_segment(segment)?)))
            }
            (MigrationPart::Fences, Directories(paths)) => {
                Box::new(read_fence_files(paths.fences)?.into_iter().map(Ok))
            }
            (MigrationPart::Fences, Tables(databases, _)) => {
                Box::new(PagedRows::scan_forward(&databases.main, FENCES, &[], None).map(|row| Ok(row?)))
            }
        })
    }

    /// Reads a column family without the migration's marker, which differs between the two sides.
    fn read_family(&self, cf: Cf) -> Rows<'_> {
        let rows = self.db.scan(cf, &[], None).map(|row| row.map(|(key, value)| (key.into(), value.into())));
        let is_marker = move |(key, _): &Row| cf == Cf::Meta && key == MOVE_KEY;
        Box::new(rows.filter(move |row| !row.as_ref().is_ok_and(is_marker)))
    }

    /// Writes rows that were read from the same part of the other side.
    pub(super) fn write_rows(&self, part: MigrationPart, rows: &[Row]) -> Result<()> {
        let slots = || rows.iter().filter_map(|(id, slot)| Some((parse_trailing_number(id)?, slot.as_slice())));
        match (part, &self.keys_and_fences) {
            (MigrationPart::Family(cf), _) => self.db.import_rows(cf, rows),
            (MigrationPart::Kek, Directories(paths)) => {
                rows.iter().try_for_each(|(_, kek)| write_private_file(paths.data_keys, KEK, kek))
            }
            (MigrationPart::Kek, Tables(_, key_slots)) => {
                Ok(rows.iter().try_for_each(|(_, kek)| key_slots.set_kek(kek))?)
            }
            (MigrationPart::Slots, Directories(paths)) => {
                create_private_folder(paths.data_keys)?;
                segments::write_slots(paths.data_keys, &slots().collect::<Vec<_>>())
            }
            (MigrationPart::Slots, Tables(_, key_slots)) => Ok(key_slots.put(slots())?),
            (MigrationPart::Fences, Directories(paths)) => rows.iter().try_for_each(|(name, content)| {
                let name = str::from_utf8(name).ok().filter(|name| is_fence_file_name(name));
                write_private_file(paths.fences, name.ok_or(StoreError::Inconsistent { what: "fence" })?, content)
            }),
            (MigrationPart::Fences, Tables(databases, _)) => {
                Ok(rows.iter().try_for_each(|(name, content)| databases.main.put(FENCES, name, content))?)
            }
        }
    }

    /// Deletes everything but the mark of the migration.
    pub(super) fn clear_except_migration_marker(&self) -> Result<()> {
        let mut batch = self.db.new_batch();
        let mark = self.db.get(Cf::Meta, MOVE_KEY)?;
        Cf::ALL.iter().for_each(|cf| batch.delete_prefixed_rows_from(*cf, &[], &[]));
        mark.iter().for_each(|mark| batch.put(Cf::Meta, MOVE_KEY, mark));
        batch.commit()?;

        // An earlier copy may hold what has been erased since.
        Cf::ALL.iter().for_each(|cf| self.db.compact(*cf, &[]));
        self.delete_data_keys()?;
        match &self.keys_and_fences {
            Directories(paths) => delete_fences(paths.fences),
            Tables(databases, _) => {
                let mut writes = PostgresBatch::default();
                writes.delete_range(FENCES, &[], &range_end(&[]));
                Ok(databases.main.commit(writes, Durability::Replicated)?)
            }
        }
    }

    pub(super) fn delete_data_keys(&self) -> Result<()> {
        match &self.keys_and_fences {
            Directories(paths) if !paths.data_keys.exists() => Ok(()),
            Directories(paths) => {
                let others = [KEK, RESTORED].map(|name| paths.data_keys.join(name));
                segments::list(paths.data_keys)?
                    .into_values()
                    .chain(others)
                    .try_for_each(|path| remove_file_if_present(&path))?;
                sync_folder(paths.data_keys)
            }
            Tables(_, slots) => Ok(slots.delete_slots_and_kek().and_then(|()| slots.set_restored(false))?),
        }
    }
}

/// The wrapped key-encryption key, if there is one, as a row with an empty key.
fn kek_to_rows<'a>(wrapped: Option<Vec<u8>>) -> Rows<'a> {
    Box::new(wrapped.into_iter().map(|wrapped| Ok((Vec::new(), wrapped))))
}

fn flatten_rows<'a>(chunks: impl Iterator<Item = Result<Vec<Row>>> + 'a) -> Rows<'a> {
    Box::new(chunks.flat_map(|chunk| match chunk {
        Ok(rows) => rows.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }))
}

fn is_fence_file_name(name: &str) -> bool {
    name.strip_prefix("prov-").and_then(|rest| rest.strip_suffix(".fence")).is_some_and(|n| n.parse::<u64>().is_ok())
}

pub(super) fn delete_fences(dir: &Path) -> Result<()> {
    read_fence_files(dir)?
        .iter()
        .try_for_each(|(name, _)| remove_file_if_present(&dir.join(&*String::from_utf8_lossy(name))))
}

fn read_fence_files(dir: &Path) -> Result<Vec<Row>> {
    let mut files = Vec::new();
    for entry in list_entries(dir)? {
        if let Some(name) = entry.file_name().into_string().ok().filter(|name| is_fence_file_name(name)) {
            files.push((name.into_bytes(), std::fs::read(entry.path()).map_err(StoreError::from_io(entry.path()))?));
        }
    }
    files.sort();
    Ok(files)
}

fn write_private_file(dir: &Path, name: &str, content: &[u8]) -> Result<()> {
    create_private_folder(dir)?;
    write_atomically(&dir.join(name), content)
}

fn remove_file_if_present(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StoreError::from_io(path)),
    }
}
