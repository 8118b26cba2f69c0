//! Decrypts the objects of one lake part (a range of the change feed), and encodes them as Parquet files.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use cresset_hub::log::read_only::ReadOnlyLogs;
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_provenance::StoreError;
use tokio_util::sync::CancellationToken;

use super::scan;
use super::scan::{FeedScanner, LakeObject, LakeVersion};
use crate::error::LakeError;
use crate::tables::{LeafProvenance, ObjectRowBuilder, PartFiles, RowBatch, Table, VersionProvenance};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RenderScope {
    All,
    /// Only the sightings table, so that a new sighting of an old object does not rewrite the other tables.
    Sightings,
}

pub(super) struct RenderedPart {
    /// Each table's file content and row count.
    pub(super) files: BTreeMap<Table, (Vec<u8>, u64)>,
    /// Fingerprints of the rows that were actually encoded.
    pub(super) objects: u64,
    pub(super) sightings: u64,
}

/// The fingerprints of some objects' rows, and of their sightings. Both are zero for no rows.
#[derive(Clone, Copy, Default)]
struct Fingerprints {
    objects: u64,
    sightings: u64,
}

pub(super) struct ParquetRenderer<'a> {
    pub(super) scanner: &'a FeedScanner<'a>,
    /// Used only to read log leaves, which contain no object content.
    pub(super) logs: ReadOnlyLogs<'a>,
    pub(super) scope: RenderScope,
    pub(super) stop: &'a CancellationToken,
}

impl ParquetRenderer<'_> {
    /// Decrypting and verifying is most of the work, so the objects are spread over threads.
    pub(super) fn render(&self, members: &[LakeObject]) -> Result<RenderedPart, LakeError> {
        let files = PartFiles::default();
        let next = AtomicUsize::new(0);
        let work = || -> Result<Fingerprints, LakeError> {
            let mut batch = files.start_batch();
            let mut sums = Fingerprints::default();
            while let Some(member) = members.get(next.fetch_add(1, Ordering::Relaxed)) {
                sums = add_fingerprints(sums, self.add_object_rows(&mut batch, member)?);
            }
            batch.finish()?;
            Ok(sums)
        };

        let sums = scan::run_in_parallel(members.len(), work).into_iter().collect::<Result<Vec<_>, _>>()?;
        let Fingerprints { objects, sightings } = sums.into_iter().fold(Fingerprints::default(), add_fingerprints);
        Ok(RenderedPart { files: files.finish()?, objects, sightings })
    }

    /// Decrypts one stored object, such as a MISP event, and adds it to `batch` as table rows for export, along
    /// with its sightings (reports that its values were seen). Returns fingerprints of the added rows, by which a
    /// later update tells whether the files are still current. They are zero if the object is skipped.
    fn add_object_rows(&self, batch: &mut RowBatch<'_>, member: &LakeObject) -> Result<Fingerprints, LakeError> {
        if self.stop.is_cancelled() {
            return Err(LakeError::Interrupted);
        }

        // If only sightings are being rewritten, an object without any need not be decrypted.
        let (sightings, sightings_fingerprint) = self.scanner.load_sightings_with_fingerprint(member)?;
        if self.scope == RenderScope::Sightings && sightings.is_empty() {
            return Ok(Fingerprints::default());
        }

        // The grant says which parts of the object may be read. It may have changed since `member` was selected, if
        // an embargo or retention period has ended. Skip the object then; the next update finds the difference.
        let opened = match self.scanner.reader.open_uncached(&member.current.handle)? {
            Some(opened) if opened.grant().digest() == member.current.grant => opened,
            _ => return Ok(Fingerprints::default()),
        };

        // The rows say which hub published the object, for its current version and the earlier ones.
        let current = self.load_provenance(&member.current)?;
        let earlier =
            member.earlier.iter().map(|version| self.load_provenance(version)).collect::<Result<Vec<_>, _>>()?;
        let mut builder =
            ObjectRowBuilder::new(self.scanner.context.access.formats(), opened.view(), &current, &earlier);
        if self.scope == RenderScope::All {
            builder.add_rows_except_sightings(batch)?;
        }
        if !sightings.is_empty() {
            self.add_sighting_rows(batch, &mut builder, &sightings)?;
        }

        Ok(Fingerprints { objects: member.fingerprint, sightings: sightings_fingerprint })
    }

    fn add_sighting_rows(
        &self,
        batch: &mut RowBatch<'_>,
        object: &mut ObjectRowBuilder<'_>,
        sightings: &[VisibleSighting],
    ) -> Result<(), LakeError> {
        let info = &self.scanner.context.hub;
        let membership = info.membership();
        let sightings = sightings.iter().map(|sighting| {
            // A hub that only passed a sighting on is not its reporter.
            let (hub, marking) = match &sighting.reported.reporter {
                SightingReporter::Account { .. } => (Some(info.id()), None),
                SightingReporter::Hub { marking, is_passed_on: true, .. } => (None, Some(marking)),
                SightingReporter::Hub { hub, marking, .. } => (Some(*hub), Some(marking)),
            };
            let hub = match hub {
                Some(hub) if sighting.is_attributable => membership.roster.hub(&hub),
                _ => None,
            };
            (sighting, hub.map(|hub| hub.domain.as_str()), marking)
        });
        Ok(object.add_sightings(batch, sightings)?)
    }

    fn load_provenance(&self, visible: &LakeVersion) -> Result<VersionProvenance, StoreError> {
        let object = visible.handle.object;
        let membership = self.scanner.context.hub.membership();
        let mut version = VersionProvenance { number: object.version, stored: visible.handle.stored, leaf: None };
        if visible.is_anonymous {
            return Ok(version);
        }

        let Some((hub, log)) = membership.roster.log(&object.log) else { return Ok(version) };
        let index = object.index.0;
        version.leaf = self.logs.entries(&object.log, index..index + 1)?.first().map(|entry| LeafProvenance {
            hub: hub.domain.clone(),
            country: hub.country.to_string(),
            log: log.origin.clone(),
            index,
            time: entry.leaf.time,
            hash: entry.leaf.hash().to_string(),
        });
        Ok(version)
    }
}

fn add_fingerprints(one: Fingerprints, other: Fingerprints) -> Fingerprints {
    Fingerprints {
        objects: one.objects.wrapping_add(other.objects),
        sightings: one.sightings.wrapping_add(other.sightings),
    }
}
