//! Decrypts the objects of one lake part (a range of the change feed), and encodes them as Parquet files.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use cresset_hub::log::read_only::ReadOnlyLogs;
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_provenance::StoreError;
use tokio_util::sync::CancellationToken;

use super::scan::{FeedScanner, LakeObject, LakeVersion};
use super::threads;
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
        let work = || -> Result<(u64, u64), LakeError> {
            let mut batch = files.batch();
            let mut sums = (0, 0);
            while let Some(member) = members.get(next.fetch_add(1, Ordering::Relaxed)) {
                sums = add(sums, self.add_member(&mut batch, member)?);
            }
            batch.finish()?;
            Ok(sums)
        };
        let sums = threads::run(members.len(), work).into_iter().collect::<Result<Vec<_>, _>>()?;
        let (objects, sightings) = sums.into_iter().fold((0, 0), add);
        Ok(RenderedPart { files: files.finish()?, objects, sightings })
    }

    /// Returns the fingerprints of the rows that were added.
    fn add_member(&self, batch: &mut RowBatch<'_>, member: &LakeObject) -> Result<(u64, u64), LakeError> {
        if self.stop.is_cancelled() {
            return Err(LakeError::Interrupted);
        }
        let (sightings, fingerprint) = self.scanner.sightings(member)?;
        if self.scope == RenderScope::Sightings && sightings.is_empty() {
            return Ok((0, 0));
        }
        // An embargo or a retention limit may have ended since the scan; the next update then finds the difference.
        let opened = self.scanner.reader.open_uncached(&member.current.handle)?;
        let Some(opened) = opened.filter(|it| it.grant().digest() == member.current.grant) else { return Ok((0, 0)) };
        let current = self.version(&member.current)?;
        let earlier = member.earlier.iter().map(|version| self.version(version)).collect::<Result<Vec<_>, _>>()?;
        let mut object =
            ObjectRowBuilder::new(self.scanner.context.access.formats(), opened.view(), &current, &earlier);
        if self.scope == RenderScope::All {
            object.add_content(batch)?;
        }
        if !sightings.is_empty() {
            self.add_sightings(batch, &mut object, &sightings)?;
        }
        Ok((member.fingerprint, fingerprint))
    }

    fn add_sightings(
        &self,
        batch: &mut RowBatch<'_>,
        object: &mut ObjectRowBuilder<'_>,
        sightings: &[VisibleSighting],
    ) -> Result<(), LakeError> {
        let info = &self.scanner.context.hub;
        let membership = info.membership();
        let sightings = sightings.iter().map(|sighting| {
            let (hub, marking) = match &sighting.reported.reporter {
                SightingReporter::Account { .. } => (Some(info.id()), None),
                SightingReporter::Hub { hub, marking, is_passed_on } => {
                    (Some(*hub).filter(|_| !is_passed_on), Some(marking))
                }
            };
            let hub = hub.filter(|_| sighting.is_attributable).and_then(|hub| membership.roster.hub(&hub));
            (sighting, hub.map(|hub| hub.domain.as_str()), marking)
        });
        Ok(object.add_sightings(batch, sightings)?)
    }

    fn version(&self, visible: &LakeVersion) -> Result<VersionProvenance, StoreError> {
        let object = visible.handle.object;
        let membership = self.scanner.context.hub.membership();
        let mut version = VersionProvenance { number: object.version, stored: visible.handle.stored, leaf: None };
        let Some((hub, log)) = membership.roster.log(&object.log).filter(|_| !visible.is_anonymous) else {
            return Ok(version);
        };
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

fn add(one: (u64, u64), other: (u64, u64)) -> (u64, u64) {
    (one.0.wrapping_add(other.0), one.1.wrapping_add(other.1))
}
