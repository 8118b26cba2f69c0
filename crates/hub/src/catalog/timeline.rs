//! Scans in the order of storing.

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{Direction, Position, TimeScan};

use super::{Catalog, Query};

/// Which objects are wanted in the order of storing. The default is all of them, newest first.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// Their terms, origins and times.
    pub query: Query,
    /// Media types of which they have one; empty for any.
    pub formats: Vec<String>,
    /// Labels of which one is the strictest that is shown of them; empty for any.
    pub tlps: Vec<Tlp>,
    /// Their order.
    pub direction: Direction,
    /// The last object of the page before.
    pub after: Option<Position>,
}

impl Catalog {
    /// The objects that a timeline may select. Its terms, formats and labels have to be confirmed.
    pub(crate) fn scan_by_time(&self, timeline: &Timeline) -> Result<TimeScan<'_>, StoreError> {
        let Timeline { query, formats, tlps, direction, after } = timeline;
        let hasher = self.hasher()?;
        let mut groups = self.groups(query)?;
        let filters = [
            Vec::from_iter(query.format.iter().map(|format| hasher.format(format))),
            Vec::from_iter(formats.iter().map(|format| hasher.format(format))),
            Vec::from_iter(tlps.iter().map(|tlp| hasher.tlp(*tlp))),
        ];
        groups.extend(filters.into_iter().filter(|group| !group.is_empty()));
        self.store.catalog.scan_by_time(query.with_terms(groups), *direction, *after)
    }
}
