//! Lets gateways keep a draft as a patch, and mark only a part of it.

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::{CatalogSummary, DraftProfile, Query, SearchTerm};
use crate::publish::Publisher;

/// A version of a local object to which a draft adds. Its content is unfiltered: never serve it without a reader.
pub struct DraftBase<'a> {
    publisher: &'a Publisher,
    record: ObjectRecord,
    /// Only the live version can be searched.
    is_live: bool,
}

impl Publisher {
    /// The profile of units that [`Self::parse_single_object`] has marked.
    pub fn build_draft_profile(&self, units: &Units) -> Option<DraftProfile> {
        let summary = CatalogSummary::from_units(units, self.find_format(None).schema())?;
        let marking = units.first()?.marking.clone();
        let unrestricted = DraftProfile::unrestricted_markings(&marking);
        let restricted = units.iter().map(|unit| unit.marking.clone()).filter(|own| !unrestricted.contains(own));
        Some(DraftProfile::new(&self.detectors(), summary, &marking, restricted.collect()))
    }

    /// A version that this hub published, even if it is withdrawn or superseded; `None` once it is erased.
    pub fn find_draft_base(
        &self,
        id: &ObjectUuid,
        version: ObjectVersion,
    ) -> Result<Option<DraftBase<'_>>, StoreError> {
        let is_base = |record: &ObjectRecord| {
            record.origin == self.me && record.object.version == version && record.data_key.is_some()
        };
        if let Some(record) = self.catalog.current_version(id)?.live().filter(is_base) {
            return Ok(Some(DraftBase { publisher: self, record, is_live: true }));
        }
        let record = self.catalog.load_version_history(id)?.into_iter().find(is_base);
        Ok(record.map(|record| DraftBase { publisher: self, record, is_live: false }))
    }
}

impl DraftBase<'_> {
    /// Its size in units.
    pub fn unit_count(&self) -> u64 {
        self.record.units
    }

    /// Its profile, assuming that no unit is restricted. Otherwise no part matches the profile, which has the strictest marking of
    /// any unit in place of the object's.
    pub fn profile(&self) -> Result<Option<DraftProfile>, StoreError> {
        let Ok(strictest) = codec::decode::<Marking>(&self.record.marking, SHARE_BYTES_MAX) else { return Ok(None) };
        let summary = self.publisher.catalog.load_summary(&self.record)?;
        Ok(summary.map(|summary| DraftProfile::new(&self.publisher.detectors(), summary, &strictest, Vec::new())))
    }

    pub fn may_contain_any(&self, terms: &[SearchTerm]) -> Result<bool, StoreError> {
        let id = self.record.object.uuid;
        let query = Query { uuids: id..=id, terms: vec![terms.to_vec()], ..Query::default() };
        Ok(!self.is_live || self.publisher.catalog.scan(&query).next().transpose()?.is_some())
    }

    /// All its units; `None` unless it is complete and readable.
    pub fn open(&self) -> Result<Option<VerifiedView>, StoreError> {
        Ok(self.publisher.catalog.open_if_readable(&self.record.object)?.filter(VerifiedView::is_full))
    }

    /// Its top-level units and at least the elements that have any of the terms. `None` unless it is live, complete and stored in
    /// chunks.
    pub fn open_part(&self, terms: &[SearchTerm]) -> Result<Option<VerifiedView>, StoreError> {
        let chunked = match self.publisher.store.objects.chunked(&self.record.object) {
            Err(error) if error.is_of_one_payload() => None,
            chunked => chunked?,
        };
        if !self.is_live || !chunked.is_some_and(|chunked| chunked.is_full()) {
            return Ok(None);
        }
        Ok(self.publisher.catalog.open_matching(&self.record, terms)?.map(|part| part.view))
    }
}
