//! What a new version must know of an earlier one to share units with it.

use std::io::Read;
use std::{panic, thread};

use cresset_protocol::hash::sha256;
use cresset_protocol::object::view::parts::join;

use super::front::parse_front;
use super::manifest::{Location, UnitRange};
use super::reader::{ChunkedView, StoredUnit};
use crate::db::ChunkedId;
use crate::error::{Result, StoreError};

/// From this many ranges of units on, two threads decrypt a payload.
const TWO_THREADS_RANGES_MIN: usize = 32;

/// The digest and place of each unit of a stored version. Digests confirm guesses, so keep them only until the next
/// version is stored.
pub struct BaseUnits {
    id: ChunkedId,
    pub(super) units: Vec<StoredUnit>,
    pub(super) digests: Vec<[u8; 32]>,
}

impl BaseUnits {
    pub(super) fn read(view: &ChunkedView) -> Result<Self> {
        Self::read_ranges(view, view.manifest.split_runs_by_chunk(), drop)
    }

    /// Whether they were read from this very copy.
    pub(super) fn are_of(&self, view: &ChunkedView) -> bool {
        self.id.uuid == view.id.uuid && self.id.id == view.id.id
    }

    /// Passes the bytes of each unit on to `take`.
    fn read_ranges(
        view: &ChunkedView,
        ranges: Vec<(Location, UnitRange)>,
        mut take: impl FnMut(Vec<u8>),
    ) -> Result<Self> {
        let mut base = Self { id: view.id, units: Vec::new(), digests: Vec::new() };
        for unit in view.read_units(ranges) {
            let (unit, bytes) = unit?;
            base.units.push(unit);
            base.digests.push(sha256(&[&bytes]));
            take(bytes);
        }
        Ok(base)
    }
}

impl ChunkedView {
    /// The length of the payload.
    pub fn payload_bytes(&self) -> Result<u64> {
        parse_front(self.bytes_before_payload()).map(|(.., length)| length).ok_or(StoreError::PayloadLost)
    }

    /// Decrypts the view once for both uses of a base: its payload for a patch, and its units for
    /// [`Objects::store_view`](crate::objects::Objects::store_view). Briefly needs twice the payload's size in memory.
    pub fn read_as_base(&self) -> Result<(Vec<u8>, BaseUnits)> {
        self.report_if_failed(self.read_payload_and_units())
    }

    fn read_payload_and_units(&self) -> Result<(Vec<u8>, BaseUnits)> {
        let read = |ranges: &[(Location, UnitRange)]| {
            let mut encoded = Vec::new();
            BaseUnits::read_ranges(self, ranges.to_vec(), |bytes| encoded.push(bytes)).map(|base| (base, encoded))
        };

        let ranges = self.manifest.split_runs_by_chunk();
        let (first, second) = ranges.split_at(ranges.len() / 2);
        let (first, second) = thread::scope(|scope| {
            if ranges.len() >= TWO_THREADS_RANGES_MIN
                && let Ok(worker) = thread::Builder::new().spawn_scoped(scope, || read(second))
            {
                return (read(first), worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
            }
            (read(first), read(second))
        });

        let (mut base, encoded) = first?;
        let (later, later_encoded) = second?;
        base.units.extend(later.units);
        base.digests.extend(later.digests);

        let mut payload = Vec::with_capacity(usize::try_from(self.payload_bytes()?).unwrap_or_default());
        let mut joined = join(self.read_proof()?, encoded.into_iter().chain(later_encoded).map(Ok));
        joined.read_to_end(&mut payload).map_err(StoreError::of_stream)?;
        Ok((payload, base))
    }
}
