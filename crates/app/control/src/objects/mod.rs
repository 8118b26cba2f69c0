//! Reading one stored object with its proof.

pub mod commands;
pub mod convert;
mod overview;
mod prefix;
pub mod text;
pub mod types;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_hub::catalog::{Catalog, stored_view};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::response::UnitLabel;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::Store;
use cresset_provenance::objects::ObjectRecord;

use self::types::{Conversion, ObjectInput, ObjectQuery, ObjectResponse, ObjectSummary};
use crate::log::LogQueryService;

const WAIT_S_MAX: u64 = 300;

/// Reads stored objects.
#[derive(Clone)]
pub struct ObjectQueryService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) logs: LogQueryService,
}

/// Request: `wait_s` (at most 300), `version`. The first four or more digits of a UUID name the one served object that
/// has them, and are not waited for.
/// Response: newest version held: `overview`, with its `title`, `tags`, first 200 `values` and the count of
/// `more_values`; units, rebuilt document, anchoring of its leaf, inclusion; `derived_from`, its known inputs as `uuid`
/// and `version`; `queued`, the hubs that have not acknowledged its direct delivery, with the `reason` `not-connected`,
/// `sending` or `not-accepted`.
const SHOW: Operation<ObjectQuery, ObjectResponse> = Operation::get("/v1/objects/{uuid}");

/// Response: the newest version as a `stix` bundle or a `misp` event in `native`, and what that lacks in `losses`.
const CONVERT: Operation<(), Conversion> = Operation::get("/v1/objects/{uuid}/as/{format}");

pub(crate) fn routes(objects: ObjectQueryService) -> Router {
    Routes::new(objects)
        .awaiting(SHOW, async |objects, call, query| {
            let uuid = call.id().to_owned();
            Ok(objects.wait_for_and_load_object(&uuid, query).await?)
        })
        .blocking(CONVERT, |objects, call, ()| {
            convert::convert_stored_object(&objects.catalog, &objects.log.activity, call.id(), call.second_id())
        })
        .finish()
}

impl ObjectQueryService {
    /// Returns the newest stored version of an object with its proof, optionally waiting for it to arrive. `uuid` may be
    /// a prefix.
    pub async fn wait_for_and_load_object(
        &self,
        uuid: &str,
        query: ObjectQuery,
    ) -> Result<ObjectResponse, ServiceError> {
        let uuid = prefix::resolve_uuid(&self.catalog, uuid)?;
        let version = ObjectVersion(query.version.unwrap_or(0));
        let max_wait = Duration::from_secs(query.wait_s.unwrap_or(0).min(WAIT_S_MAX));
        let record = self.wait_for_record(&uuid, version, max_wait).await?;
        self.build_object_response(&record)
    }

    /// Finds an object's newest record, and waits up to `max_wait` if there is none yet.
    async fn wait_for_record(
        &self,
        uuid: &ObjectUuid,
        version: ObjectVersion,
        max_wait: Duration,
    ) -> Result<ObjectRecord, ServiceError> {
        // Subscribe before the first look-up, so that an object that arrives in between is not missed.
        let mut changes = self.catalog.subscribe();
        let arrival = tokio::time::timeout(max_wait, async {
            loop {
                match self.find_newest_record(uuid, version) {
                    Err(error) if error.kind == ErrorKind::NotFound && changes.changed().await.is_ok() => {}
                    outcome => return outcome,
                }
            }
        });
        match arrival.await {
            Ok(outcome) => outcome,
            Err(_timeout) => self.find_newest_record(uuid, version),
        }
    }

    /// Decrypts a stored object for `cresset show`. Returns its content with the evidence of where it came from:
    /// whether it is provably in its publisher's log, and which Member States have confirmed that log entry.
    fn build_object_response(&self, record: &ObjectRecord) -> Result<ObjectResponse, ServiceError> {
        self.log.activity.record_operator_read(record)?;

        // An object is stored as separately labelled units. Rebuild the document in its own format from them.
        let view =
            stored_view::open(&self.catalog, &record.object)?.ok_or_else(|| ServiceError::not_found("the object"))?;
        let document = self.catalog.formats.rebuild(&view).map_err(ServiceError::internal)?;
        let native = serde_json::from_slice(&document).map_err(ServiceError::internal)?;
        let units = view.units().iter().enumerate().map(|(position, unit)| label_unit(position, &unit)).collect();

        let summary = self.catalog.load_summary(record)?;
        let is_exercise = summary.is_some_and(|summary| summary.classes.iter().any(|class| class.exercise));
        let overview = overview::build_overview(self.catalog.formats.schema(&record.format), view.units(), is_exercise);

        // Inputs are the objects from which this one was derived.
        let inputs = self.catalog.load_inputs(record.origin, &record.object)?.into_iter();
        let inputs = inputs.map(|(uuid, version)| ObjectInput { uuid: uuid.hyphenated(), version: version.0 });
        let snapshot = self.log.membership.snapshot();

        Ok(ObjectResponse {
            summary: self.summarise_record(record),
            overview,
            units,
            native,
            anchoring: self.logs.find_witnessing_states(&record.object.log, record.object.index)?,
            included: self.logs.has_valid_inclusion_proof(&record.object.log, record.object.index)?,

            // For our own object, name the recipients that have yet to acknowledge delivery.
            queued: if record.origin == self.log.me {
                self.publisher.find_unacknowledged_recipients(&record.object.uuid)?
            } else {
                Vec::new()
            },
            derived_from: inputs.collect(),

            // Set if the object came from another consortium.
            transferred: self.catalog.find_transfer_origin(&snapshot.roster, &record.origin, view.share())?,
        })
    }

    fn find_newest_record(&self, uuid: &ObjectUuid, version: ObjectVersion) -> Result<ObjectRecord, ServiceError> {
        self.catalog.current_version(uuid)?.live().filter(|record| record.object.version >= version).ok_or_else(|| {
            ServiceError::not_found("the object")
                .with_hint("`cresset list` shows the stored objects; `cresset search VALUE` finds objects by indicator")
        })
    }

    pub(super) fn summarise_record(&self, record: &ObjectRecord) -> ObjectSummary {
        let snapshot = self.log.membership.snapshot();
        let owner = snapshot.roster.hub(&record.origin);
        let marking: Option<Marking> = codec::decode(&record.marking, cresset_protocol::limits::SHARE_BYTES_MAX).ok();
        ObjectSummary {
            uuid: record.object.uuid.hyphenated(),
            version: record.object.version.0,
            origin: self.store.logs.log(&record.object.log).map(|log| log.origin).unwrap_or_default(),
            country: owner.map(|hub| hub.country.to_string()).unwrap_or_default(),
            units: usize::try_from(record.units).unwrap_or(usize::MAX),
            tlp: marking.map(|marking| marking.tlp.to_string()).unwrap_or_default(),
            media_type: record.format.clone(),
            stored_at: record.stored.0,
            leaf: self.logs.load_leaf_position(&record.object.log, record.object.index),
        }
    }
}

pub(super) fn label_unit(position: usize, unit: &Unit) -> UnitLabel {
    let kind = cresset_policy::render::kind_name(unit.kind);
    UnitLabel { position, label: format!("{kind} {}", unit.type_name).into(), tlp: unit.marking.tlp.to_string().into() }
}
