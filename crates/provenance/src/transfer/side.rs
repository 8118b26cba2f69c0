//! One side of a migration: rows, data keys and fences as sorted pairs, whatever the back end.

use std::io::ErrorKind;
use std::path::Path;

use self::KeyAndFenceStorage::{Directories, Tables};
use crate::db::{Db, MOVE_KEY, StoreLock, StoreOptions};
use crate::erasure::{KEK, RESTORED, segments};
use crate::error::{Result, StoreError};
use crate::files::{create_private, entries, read_if_present, sync_folder, write_whole};
use crate::open::open_embedded;
use crate::postgres::{Databases, Durability, FENCES, KeySlots, Lease, PagedRows, PostgresBatch, Row};
use crate::record::{IDENTITY_KEY, StoreIdentity};
use crate::schema::{Cf, SLOTS_PER_SEGMENT, last_number, range_end};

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
    rest: KeyAndFenceStorage<'a>,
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
    pub(super) fn embedded(directories: &EmbeddedStorePaths<'a>) -> Result<Self> {
        let path = directories.database;
        std::fs::create_dir_all(path).map_err(StoreError::io(path))?;
        let db = open_embedded(path, &StoreOptions::default(), StoreLock::take(path)?)?;
        Ok(Self { db, rest: Directories(*directories) })
    }

    pub(super) fn postgres(lease: &'a Lease, path: &Path) -> Self {
        let databases = &lease.databases;
        Self { db: Db::postgres(databases.clone(), path), rest: Tables(databases, KeySlots::new(databases)) }
    }

    /// Whether the store has no data apart from internal metadata.
    pub(super) fn is_empty(&self) -> Result<bool> {
        self.has_none_of(MigrationPart::all())
    }

    /// Whether the store has no identity, and no data in `parts` apart from internal metadata.
    pub(super) fn has_none_of(&self, parts: impl Iterator<Item = MigrationPart>) -> Result<bool> {
        for part in parts.filter(|part| !matches!(part, MigrationPart::Family(Cf::Meta))) {
            if self.rows(part)?.next().transpose()?.is_some() {
                return Ok(false);
            }
        }
        Ok(self.identity()?.is_none())
    }

    pub(super) fn is_other_hub_than(&self, other: &Self) -> Result<bool> {
        let both = self.identity()?.zip(other.identity()?);
        Ok(both.is_some_and(|(own, other)| (own.consortium, own.hub) != (other.consortium, other.hub)))
    }

    fn identity(&self) -> Result<Option<StoreIdentity>> {
        self.db.get_row(Cf::Meta, IDENTITY_KEY)
    }

    /// Fails if the store's data keys are not in the configured database.
    pub(super) fn check_keys(&self) -> Result<()> {
        match &self.rest {
            Tables(_, slots) if slots.kek()?.is_none() => Ok(slots.ensure_never_used()?),
            _ => Ok(()),
        }
    }

    /// Whether the data keys came from a backup, and the hub has not run since.
    pub(super) fn is_restored(&self) -> Result<bool> {
        match &self.rest {
            Directories(at) => Ok(at.data_keys.join(RESTORED).exists()),
            Tables(_, slots) => Ok(slots.are_restored()?),
        }
    }

    pub(super) fn mark_restored(&self) -> Result<()> {
        match &self.rest {
            Directories(at) => write(at.data_keys, RESTORED, b""),
            Tables(_, slots) => Ok(slots.set_restored(true)?),
        }
    }

    pub(super) fn rows(&self, part: MigrationPart) -> Result<Rows<'_>> {
        let kek = |wrapped: Option<Vec<u8>>| Box::new(wrapped.into_iter().map(|wrapped| Ok((Vec::new(), wrapped))));
        Ok(match (part, &self.rest) {
            (MigrationPart::Family(cf), _) => {
                let rows = self.db.scan(cf, &[], None).map(|row| row.map(|(key, value)| (key.into(), value.into())));
                let is_marker = move |(key, _): &Row| cf == Cf::Meta && key == MOVE_KEY;
                Box::new(rows.filter(move |row| !row.as_ref().is_ok_and(is_marker)))
            }
            (MigrationPart::Kek, Directories(at)) => kek(read_if_present(&at.data_keys.join(KEK))?),
            (MigrationPart::Kek, Tables(_, slots)) => kek(slots.kek()?),
            (MigrationPart::Slots, Directories(at)) => {
                let files = segments::list(at.data_keys)?.into_iter();
                flatten(files.map(|(segment, path)| segments::used_slots(segment, &path)))
            }
            (MigrationPart::Slots, Tables(_, slots)) => {
                let segments = 0..slots.next_id()?.div_ceil(SLOTS_PER_SEGMENT);
                flatten(segments.map(|segment| Ok(slots.segment(segment)?)))
            }
            (MigrationPart::Fences, Directories(at)) => Box::new(fence_files(at.fences)?.into_iter().map(Ok)),
            (MigrationPart::Fences, Tables(databases, _)) => {
                Box::new(PagedRows::forward(&databases.main, FENCES, &[], None).map(|row| Ok(row?)))
            }
        })
    }

    pub(super) fn write(&self, part: MigrationPart, rows: &[Row]) -> Result<()> {
        let slots = || rows.iter().filter_map(|(id, slot)| Some((last_number(id)?, slot.as_slice())));
        match (part, &self.rest) {
            (MigrationPart::Family(cf), _) => self.db.load(cf, rows),
            (MigrationPart::Kek, Directories(at)) => rows.iter().try_for_each(|(_, kek)| write(at.data_keys, KEK, kek)),
            (MigrationPart::Kek, Tables(_, to)) => Ok(rows.iter().try_for_each(|(_, kek)| to.set_kek(kek))?),
            (MigrationPart::Slots, Directories(at)) => {
                create_private(at.data_keys)?;
                segments::write_slots(at.data_keys, &slots().collect::<Vec<_>>())
            }
            (MigrationPart::Slots, Tables(_, to)) => Ok(to.put(slots())?),
            (MigrationPart::Fences, Directories(at)) => rows.iter().try_for_each(|(name, content)| {
                let name = str::from_utf8(name).ok().filter(|name| is_fence(name));
                write(at.fences, name.ok_or(StoreError::Inconsistent { what: "fence" })?, content)
            }),
            (MigrationPart::Fences, Tables(databases, _)) => {
                Ok(rows.iter().try_for_each(|(name, content)| databases.main.put(FENCES, name, content))?)
            }
        }
    }

    /// Deletes everything but the mark of the migration.
    pub(super) fn clear(&self) -> Result<()> {
        let mut batch = self.db.batch();
        let mark = self.db.get(Cf::Meta, MOVE_KEY)?;
        Cf::ALL.iter().for_each(|cf| batch.delete_from(*cf, &[], &[]));
        mark.iter().for_each(|mark| batch.put(Cf::Meta, MOVE_KEY, mark));
        batch.commit()?;
        // An earlier copy may hold what has been erased since.
        Cf::ALL.iter().for_each(|cf| self.db.compact(*cf, &[]));
        self.delete_data_keys()?;
        match &self.rest {
            Directories(at) => delete_fences(at.fences),
            Tables(databases, _) => {
                let mut writes = PostgresBatch::default();
                writes.delete_range(FENCES, &[], &range_end(&[]));
                Ok(databases.main.commit(writes, Durability::Replicated)?)
            }
        }
    }

    pub(super) fn delete_data_keys(&self) -> Result<()> {
        match &self.rest {
            Directories(at) if !at.data_keys.exists() => Ok(()),
            Directories(at) => {
                let others = [KEK, RESTORED].map(|name| at.data_keys.join(name));
                segments::list(at.data_keys)?.into_values().chain(others).try_for_each(|path| remove(&path))?;
                sync_folder(at.data_keys)
            }
            Tables(_, slots) => Ok(slots.clear().and_then(|()| slots.set_restored(false))?),
        }
    }
}

fn flatten<'a>(chunks: impl Iterator<Item = Result<Vec<Row>>> + 'a) -> Rows<'a> {
    Box::new(chunks.flat_map(|chunk| match chunk {
        Ok(rows) => rows.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }))
}

fn is_fence(name: &str) -> bool {
    name.strip_prefix("prov-").and_then(|rest| rest.strip_suffix(".fence")).is_some_and(|n| n.parse::<u64>().is_ok())
}

pub(super) fn delete_fences(dir: &Path) -> Result<()> {
    fence_files(dir)?.iter().try_for_each(|(name, _)| remove(&dir.join(&*String::from_utf8_lossy(name))))
}

fn fence_files(dir: &Path) -> Result<Vec<Row>> {
    let mut files = Vec::new();
    for entry in entries(dir)? {
        if let Some(name) = entry.file_name().into_string().ok().filter(|name| is_fence(name)) {
            files.push((name.into_bytes(), std::fs::read(entry.path()).map_err(StoreError::io(entry.path()))?));
        }
    }
    files.sort();
    Ok(files)
}

fn write(dir: &Path, name: &str, content: &[u8]) -> Result<()> {
    create_private(dir)?;
    write_whole(&dir.join(name), content)
}

fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StoreError::io(path)),
    }
}
