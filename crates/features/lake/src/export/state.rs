//! Keeps a lake's files and its manifest consistent.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::AccessService;
use cresset_provenance::catalog::Cursor;
use serde::{Deserialize, Serialize};

use super::render::{RenderScope, RenderedPart};
use super::scan::{EMPTY, FORMAT, LakePart, MANIFEST, Manifest, ManifestPart, file_path, parse_part_number};
use crate::error::LakeError;
use crate::tables::{Table, encode_empty_file};
use crate::target::LakeTarget;

/// The result of updating a lake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeSummary {
    /// Row count per table, or the number of log entries (leaves) for a log export.
    pub rows: BTreeMap<String, u64>,
    /// Files that this update wrote.
    pub files_written: u64,
}

pub(super) struct LakeState {
    hub: String,
    pub(super) account: Option<String>,
    pub(super) parts: Vec<LakePart>,
    files: BTreeSet<(Table, u64)>,
    pub(super) manifest_bytes: Option<Vec<u8>>,
    pub(super) files_written: u64,
}

impl LakeState {
    /// Reconciles a manifest with the existing files. Drops parts that predate a restore of the hub or have another format.
    pub(super) fn load_or_reset(
        target: &dyn LakeTarget,
        access: &AccessService,
        manifest: Manifest,
    ) -> Result<Self, LakeError> {
        let mut files = BTreeSet::new();
        for table in Table::ALL {
            for path in target.list(table.name())? {
                if let Some(number) = parse_part_number(table, &path) {
                    files.insert((table, number));
                }
            }
        }

        let parts = if manifest.format == FORMAT {
            Self::restore_parts(manifest.parts, &files, access)?
        } else {
            // Another format has other rows for the same objects, so nothing can be reused.
            for (table, number) in &files {
                target.delete(&file_path(*table, *number))?;
            }
            files.clear();
            Vec::new()
        };

        Ok(Self { hub: manifest.hub, account: manifest.account, parts, files, manifest_bytes: None, files_written: 0 })
    }

    /// Works out what an earlier export has written, so that it can be continued. An export consists of numbered
    /// parts, each covering the next range of the hub's history. `entries` describes them as saved in its index
    /// file (manifest); `files` has the table and part number of each file that really exists. Returns the parts up
    /// to the first entry that is invalid or out of order.
    fn restore_parts(
        entries: Vec<ManifestPart>,
        files: &BTreeSet<(Table, u64)>,
        access: &AccessService,
    ) -> Result<Vec<LakePart>, LakeError> {
        let mut parts = Vec::new();
        let mut previous_end = Cursor::START;
        let mut previous_number = EMPTY;

        for mut entry in entries {
            // A position that was saved before the hub was restored from a backup no longer decodes.
            let Some(end) = access.decode_cursor(&entry.until)? else { break };

            // Both the numbers and the end positions must increase from part to part.
            let has_valid_number = (previous_number + 1..u64::from(u32::MAX)).contains(&entry.number);
            if end <= previous_end || !has_valid_number {
                break;
            }

            // If the files are not those that the manifest lists, clear the fingerprint to force a rewrite.
            let tables_with_file = Table::ALL.into_iter().filter(|table| files.contains(&(*table, entry.number)));
            if !tables_with_file.eq(entry.rows.keys().copied()) {
                entry.objects = None;
            }

            // Each part begins where the one before it ended.
            previous_number = entry.number;
            parts.push(LakePart::new(previous_end, end, entry));
            previous_end = end;
        }

        Ok(parts)
    }

    /// Writes the manifest if it has changed.
    pub(super) fn save_manifest(&mut self, target: &dyn LakeTarget, access: &AccessService) -> Result<(), LakeError> {
        let mut parts = Vec::new();
        for part in &mut self.parts {
            part.written.until = access.encode_cursor(part.until)?;
            parts.push(part.written.clone());
        }
        let manifest = Manifest { format: FORMAT, hub: self.hub.clone(), account: self.account.clone(), parts };
        let bytes = serde_json::to_vec(&manifest).unwrap_or_default();
        if self.manifest_bytes.as_ref() != Some(&bytes) {
            target.put(MANIFEST, bytes.clone())?;
            self.manifest_bytes = Some(bytes);
        }
        Ok(())
    }

    /// Deletes the files of parts that `keep` rejects. Works on a full target because it writes no manifest; [`Self::load_or_reset`] detects
    /// the missing files.
    pub(super) fn delete_part_files_except(
        &mut self,
        target: &dyn LakeTarget,
        keep: impl Fn(&LakePart) -> bool,
    ) -> Result<(), LakeError> {
        let kept: BTreeSet<u64> = self.parts.iter().filter(|part| keep(part)).map(|part| part.written.number).collect();
        let others = self.files.iter().filter(|(_, number)| *number != EMPTY && !kept.contains(number));
        others.copied().collect::<Vec<_>>().into_iter().try_for_each(|file| self.delete_file(target, file))
    }

    pub(super) fn write_missing_empty_files(&mut self, target: &dyn LakeTarget) -> Result<(), LakeError> {
        for table in Table::ALL {
            if !self.files.contains(&(table, EMPTY)) {
                self.write_file(target, (table, EMPTY), encode_empty_file(table)?)?;
            }
        }
        Ok(())
    }

    /// Writes the newly `rendered` Parquet files of one part of the export (a range of the hub's history) over its
    /// old ones. `position` is the part's index in `self.parts`. Also updates `written`, the record of what its
    /// files contain, but only in memory: the caller saves it in the export's manifest.
    pub(super) fn replace_part_files(
        &mut self,
        target: &dyn LakeTarget,
        position: usize,
        scope: RenderScope,
        mut rendered: RenderedPart,
    ) -> Result<(), LakeError> {
        let Some(mut written) = self.parts.get(position).map(|part| part.written.clone()) else { return Ok(()) };

        // Write the file of every table, or only that of the sightings if nothing else has changed.
        for table in Table::ALL.into_iter().filter(|table| scope == RenderScope::All || *table == Table::Sightings) {
            // A table without rows has no file.
            if let Some((content, rows)) = rendered.files.remove(&table) {
                self.write_file(target, (table, written.number), content)?;
                written.rows.insert(table, rows);
            } else {
                self.delete_file(target, (table, written.number))?;
                written.rows.remove(&table);
            }
        }

        // Record the fingerprints of the new content, against which the next update compares.
        written.sightings = Some(rendered.sightings);
        if scope == RenderScope::All {
            written.objects = Some(rendered.objects);
        }

        if let Some(part) = self.parts.get_mut(position) {
            // Treat what was written as what is expected, so that the part counts as current. An object that was
            // unreadable is then retried only when the part is next scanned, not on every update.
            part.objects = written.objects.unwrap_or_default();
            part.sightings = rendered.sightings;
            part.written = written;
            part.is_stale = false;
        }
        Ok(())
    }

    pub(super) fn summarise(&self) -> LakeSummary {
        let rows = |table| {
            let counts = self.parts.iter().filter_map(|part| part.written.rows.get(&table));
            counts.copied().fold(0, u64::saturating_add)
        };
        let rows = Table::ALL.into_iter().map(|table| (table.name().to_owned(), rows(table))).collect();
        LakeSummary { rows, files_written: self.files_written }
    }

    fn write_file(&mut self, target: &dyn LakeTarget, file: (Table, u64), content: Vec<u8>) -> Result<(), LakeError> {
        // Record the file first, because a failed request may still have created it.
        self.files.insert(file);
        self.files_written += 1;
        target.put(&file_path(file.0, file.1), content)
    }

    fn delete_file(&mut self, target: &dyn LakeTarget, file: (Table, u64)) -> Result<(), LakeError> {
        if self.files.contains(&file) {
            target.delete(&file_path(file.0, file.1))?;
            self.files.remove(&file);
        }
        Ok(())
    }
}
