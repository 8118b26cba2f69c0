//! Builds the exhibit of a stored version from this hub's logs (`protocol-spec/25-exhibits.md`).

use cresset_hub::error::ServiceError;
use cresset_hub::publish::exhibit::{build_too_large_error, select_leaves};
use cresset_hub::tables::Table;
use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::exhibit::{EXHIBIT_BYTES_MAX, Exhibit, ExhibitRecord, RecordStamp};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::merkle::prove_inclusion;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::view;
use cresset_provenance::objects::ObjectRecord;
use cresset_timestamp::parse_response_path;
use data_encoding::BASE64;

use super::{ExhibitQuery, ExhibitResponse, ObjectQueryService};
use crate::export::bundle::{list_timestamp_paths, row_name};

impl ObjectQueryService {
    pub(super) fn build_exhibit(
        &self,
        record: &ObjectRecord,
        query: &ExhibitQuery,
    ) -> Result<ExhibitResponse, ServiceError> {
        let roster = &self.log.membership.snapshot().roster;
        let sent_to = query.sent_to.as_deref().map(|name| roster.find(name).map(|hub| hub.id)).transpose();
        let leaves = select_leaves(&self.publisher, record, sent_to.map_err(ServiceError::not_found_with_message)?)?;
        self.log.activity.record_operator_read(record)?;

        let mut records = Vec::new();
        for ((log, index), view) in leaves {
            records.extend(self.load_exhibit_record(log, index, view)?);
        }
        if records.is_empty() {
            let error = ServiceError::not_found("the record behind this version's log entry");
            return Err(error.with_hint("`cresset log prove` still proves the entry itself"));
        }

        let views = records.iter().filter(|record| record.view.is_some()).count();
        let rosters = self.log.membership.chain().to_file().to_bytes().into();
        let file = Exhibit { object: record.object.uuid, rosters, records }.to_bytes();
        if file.len() > EXHIBIT_BYTES_MAX {
            return Err(build_too_large_error());
        }
        Ok(ExhibitResponse { file: BASE64.encode(&file), views })
    }

    /// `None` if the leaf's opening was erased or lost.
    fn load_exhibit_record(
        &self,
        log: LogId,
        index: LeafIndex,
        view: Option<Vec<u8>>,
    ) -> Result<Option<ExhibitRecord>, ServiceError> {
        let Some(opening) = self.store.logs.opening(&log, index)? else { return Ok(None) };
        let is_release = RecordKind::of_share(&opening.share) == Some(RecordKind::Release);

        // A view that no longer fits its record, as after an erasure, would void the whole exhibit.
        let share = PublishShare::from_bytes(&opening.share);
        let view = view.filter(|payload| share.is_ok_and(|share| view::verify(payload, &share).is_ok()));

        Ok(Some(ExhibitRecord {
            log,
            proof: self.logs.prove_leaf(&log, index)?,
            opening,
            table: if is_release { self.store.logs.audit_part(&log, index)? } else { None },
            statements: Vec::new(),
            view: view.map(Into::into),
            stamp: self.load_earliest_stamp(&log, index)?,
        }))
    }

    fn load_earliest_stamp(&self, log: &LogId, index: LeafIndex) -> Result<Option<RecordStamp>, ServiceError> {
        let tree = self.store.logs.tree(log)?;
        for path in list_timestamp_paths(&self.store, log, 0..=tree.size().0)? {
            if let Some((_, size)) = parse_response_path(&path)
                && size > TreeSize(index.0)
                && let Some(response) = Table::Timestamps.open(&self.store).get(row_name(&path))?
            {
                let path = prove_inclusion(&tree, index, size).map_err(ServiceError::integrity_error)?;
                return Ok(Some(RecordStamp { size, path, response: response.into() }));
            }
        }
        Ok(None)
    }
}
