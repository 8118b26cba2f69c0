//! Reading one stored object: with its proof and an overview, or converted to another format.

pub mod commands;
mod exhibit;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_hub::activity::ActivityLog;
use cresset_hub::catalog::{Catalog, Query, TransferOrigin, extract_short_title};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::queued::QueuedRecipient;
use cresset_hub::publish::response::{LeafPosition, UnitLabel};
use cresset_interop::convert::{MispEvent, StixObjects, to_misp, to_stix};
use cresset_interop::fields::{labels, texts};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::{EventPortions, Organisation, ServedEvent, ServerContext};
use cresset_interop::{FormatCategory, Formats, Loss, RebuildError};
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::Store;
use cresset_provenance::objects::ObjectRecord;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::log::{Anchoring, LogQueryService};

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

/// Request: `sent_to`, a hub whose view alone is enclosed.
/// Response: the exhibit of the newest version as `file`, in Base64, and the number of `views` that it encloses.
const EXHIBIT: Operation<ExhibitQuery, ExhibitResponse> = Operation::get("/v1/objects/{uuid}/exhibit");

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExhibitQuery {
    sent_to: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ExhibitResponse {
    /// In Base64.
    file: String,
    /// How many views it encloses.
    views: usize,
}

pub(crate) fn routes(objects: ObjectQueryService) -> Router {
    Routes::new(objects)
        .awaiting(SHOW, async |objects, call, query| {
            let uuid = call.id().to_owned();
            Ok(objects.wait_for_and_load_object(&uuid, query).await?)
        })
        .blocking(CONVERT, |objects, call, ()| {
            convert_stored_object(&objects.catalog, &objects.log.activity, call.id(), call.second_id())
        })
        .blocking(EXHIBIT, |objects, call, query| {
            let uuid = resolve_uuid(&objects.catalog, call.id())?;
            objects.build_exhibit(&objects.find_newest_record(&uuid, ObjectVersion(0))?, &query)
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
        let uuid = resolve_uuid(&self.catalog, uuid)?;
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
        let view = self.catalog.open(&record.object)?.ok_or_else(|| ServiceError::not_found("the object"))?;
        let document = self.catalog.formats.rebuild(&view).map_err(ServiceError::internal)?;
        let native = serde_json::from_slice(&document).map_err(ServiceError::internal)?;
        let units = view.units().iter().enumerate().map(|(position, unit)| label_unit(position, &unit)).collect();

        let summary = self.catalog.load_summary(record)?;
        let is_exercise = summary.is_some_and(|summary| summary.classes.iter().any(|class| class.exercise));
        let overview = build_overview(self.catalog.formats.schema(&record.format), view.units(), is_exercise);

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
            origin: self.store.logs.log(&record.object.log).map_or_default(|log| log.origin),
            country: owner.map_or_default(|hub| hub.country.to_string()),
            units: usize::try_from(record.units).unwrap_or(usize::MAX),
            tlp: marking.map_or_default(|marking| marking.tlp.to_string()),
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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conversion {
    /// A STIX bundle or a MISP event, with the labels that apply to each part.
    pub native: Value,
    /// What the conversion could not express.
    pub losses: Vec<String>,
}

/// One stored object, own or received.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectSummary {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Origin line (name) of the publisher's log.
    pub origin: String,
    /// Country of the owner.
    pub country: String,
    /// Number of the object's units (separately labelled parts) stored here.
    pub units: usize,
    /// Strictest TLP among those units.
    pub tlp: String,
    pub media_type: String,
    /// When it was stored, POSIX seconds.
    pub stored_at: u64,
    /// The log leaf that records the object's publication.
    pub leaf: LeafPosition,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectQuery {
    /// Seconds to wait for the object to arrive from another hub.
    pub wait_s: Option<u64>,
    /// This version or a newer one.
    pub version: Option<u64>,
}

/// The newest version of an object that this hub holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectResponse {
    pub summary: ObjectSummary,
    /// What an analyst reads first.
    #[serde(default)]
    pub overview: ObjectOverview,
    /// Each unit held, with its marking.
    pub units: Vec<UnitLabel>,
    /// The native document rebuilt from what this hub holds.
    pub native: Value,
    /// Whether the object's log leaf is signed, and witnessed by other hubs.
    pub anchoring: Anchoring,
    /// Whether the leaf's inclusion in the owner's log was verified for this response.
    pub included: bool,
    /// The hubs that have not acknowledged its direct delivery from this hub.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queued: Vec<QueuedRecipient>,
    /// The objects that it is derived from. For another hub's object, only those that the owner disclosed to this hub.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub derived_from: Vec<ObjectInput>,
    /// The origin of an object imported from another consortium. The summary then names the hub that imported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transferred: Option<TransferOrigin>,
}

/// An object's title, tags and first values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ObjectOverview {
    /// The shortened title; empty if it has none.
    pub title: String,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// The first tags on the object as a whole.
    pub tags: Vec<String>,
    /// The first indicators, names and texts.
    pub values: Vec<ObjectValue>,
    /// How many more it has.
    pub more_values: usize,
}

/// An indicator, a name or a text in an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectValue {
    /// The format's name for its type, such as `ip-dst`.
    #[serde(rename = "type")]
    pub type_name: String,
    /// The shortened value.
    pub value: String,
    /// Its label.
    pub tlp: String,
    /// Its shortened comment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

/// A version that an object is derived from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectInput {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
}

impl ObjectResponse {
    /// The rule file or signed file that the document wraps; empty if it is withheld.
    pub fn extract_wrapped_file(&self) -> Option<Vec<u8>> {
        Formats::default().get(&self.summary.media_type).ok()?.file_in(&self.native)
    }
}

fn convert_stored_object(
    catalog: &Catalog,
    activity: &ActivityLog,
    uuid: &str,
    format: &str,
) -> Result<Conversion, ServiceError> {
    let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(|_| ServiceError::usage_error("invalid UUID"))?;
    let record = catalog.current_version(&uuid)?.live().ok_or_else(|| ServiceError::not_found("the object"))?;
    activity.record_operator_read(&record)?;

    let view = catalog.open(&record.object)?.ok_or_else(|| ServiceError::not_found("the object"))?;
    convert_view(&catalog.formats, view, record.stored, format)
}

/// Converts a view to `stix` or `misp`. `stored` is the time at which this hub stored the object.
pub fn convert_view(
    formats: &Formats,
    view: VerifiedView,
    stored: UnixSeconds,
    format: &str,
) -> Result<Conversion, ServiceError> {
    let converted = match format {
        "stix" => to_stix_bundle(formats, &view),
        "misp" => to_misp_event(formats, view, stored),
        _ => return Err(ServiceError::usage_error("objects convert to `stix` and `misp` only")),
    };
    let converted = converted.map_err(ServiceError::internal)?;
    let (native, losses) =
        converted.ok_or_else(|| ServiceError::usage_error("the object has no indicator to convert"))?;
    Ok(Conversion { native, losses: losses.into_iter().map(|loss| loss.what).collect() })
}

/// The converted document and what it could not express; `None` if there is nothing to convert.
type ConversionResult = Result<Option<(Value, Vec<Loss>)>, RebuildError>;

fn to_stix_bundle(formats: &Formats, view: &VerifiedView) -> ConversionResult {
    let StixObjects { objects, losses } = to_stix(formats, view)?;
    let versions: BTreeSet<&str> = objects.iter().map(|object| object.spec_version).collect();
    let values = objects.iter().map(|object| serde_json::from_str::<Value>(&object.json));
    let values = values.collect::<Result<Vec<_>, _>>().map_err(|_| RebuildError::Number)?;
    let mut bundle = json!({ "type": "bundle", "id": format!("bundle--{}", uuid::Uuid::new_v4()), "objects": values });
    // In STIX 2.0 the bundle states the version, and not its objects.
    if versions == BTreeSet::from(["2.0"])
        && let Some(members) = bundle.as_object_mut()
    {
        members.insert("spec_version".to_owned(), "2.0".into());
    }
    Ok((!objects.is_empty()).then_some((bundle, losses)))
}

fn to_misp_event(formats: &Formats, view: VerifiedView, published: UnixSeconds) -> ConversionResult {
    let converted = match view.share().media_type == MISP_MEDIA_TYPE {
        true => Some(MispEvent { losses: formats.get(MISP_MEDIA_TYPE)?.losses(&view), view }),
        false => to_misp(formats, &view)?,
    };
    let Some(MispEvent { view, losses }) = converted else { return Ok(None) };
    let uuid = uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_URL, b"cresset/unnamed-source");
    let unnamed = Organisation { uuid: ObjectUuid(uuid.into_bytes()), name: "Unnamed source".to_owned() };
    let portions = EventPortions::new(view, ServerContext { host: &unnamed, creator: &unnamed, published })?;
    let event = ServedEvent::joined(portions.iter())?;
    Ok(event.map(|event| (event.into_document(), losses)))
}

const VALUES_MAX: usize = 200;
const TAGS_MAX: usize = 50;
const TEXT_CHARS_MAX: usize = 1_000;
/// The fields that can stand for a unit, the best first.
const TELLING_ROLES: [FieldRoles; 5] =
    [FieldRoles::VALUE, FieldRoles::NAME, FieldRoles::BODY, FieldRoles::PROSE, FieldRoles::DESCRIPTION];

fn build_overview(schema: &dyn Schema, units: &Units, exercise: bool) -> ObjectOverview {
    let title = extract_short_title(schema, units);
    let tags = labels(schema, units, FieldRoles::OBJECT_LABEL);

    let mut found = units.iter().filter_map(|unit| pick_value(schema, &unit));
    let values = found.by_ref().take(VALUES_MAX).collect();

    ObjectOverview {
        title,
        exercise,
        tags: tags.iter().take(TAGS_MAX).map(|tag| shorten(tag)).collect(),
        values,
        more_values: found.count(),
    }
}

/// `None` for a tag, a deleted element, and a unit that has nothing to read but the object's title.
fn pick_value(schema: &dyn Schema, unit: &Unit) -> Option<ObjectValue> {
    if unit.kind == UnitKind::Tag || schema.is_deleted(unit) {
        return None;
    }

    let title = texts(schema, unit, FieldRoles::TITLE).next();
    let is_telling = |text: &str| !text.trim().is_empty() && title.as_deref() != Some(text);
    let value = TELLING_ROLES.iter().find_map(|role| texts(schema, unit, *role).find(|text| is_telling(text)))?;
    let comment = texts(schema, unit, FieldRoles::COMMENT).find(|text| is_telling(text) && *text != value);

    Some(ObjectValue {
        type_name: unit.type_name.clone(),
        value: shorten(&value),
        tlp: unit.marking.tlp.to_string(),
        comment: comment.map(|comment| shorten(&comment)),
    })
}

fn shorten(text: &str) -> String {
    let mut characters = text.chars();
    let start = String::from_iter(characters.by_ref().take(TEXT_CHARS_MAX));
    if characters.next().is_some() { start + " [...]" } else { start }
}

const DIGITS_MIN: usize = 4;
const LOWEST: &str = "00000000-0000-0000-0000-000000000000";
const HIGHEST: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

/// Reads a whole UUID, or completes a prefix. Only objects that the operator can show count, so one that is held,
/// withdrawn or in quarantine neither matches nor makes a prefix ambiguous.
fn resolve_uuid(catalog: &Catalog, text: &str) -> Result<ObjectUuid, ServiceError> {
    if let Ok(uuid) = ObjectUuid::parse_hyphenated(text) {
        return Ok(uuid);
    }
    let uuids = parse_prefix(text).ok_or_else(|| {
        ServiceError::usage_error("invalid UUID")
            .with_hint(format!("give a whole UUID, or at least its first {DIGITS_MIN} digits"))
    })?;

    let mut found = None;
    for record in catalog.scan(&Query { uuids, ..Default::default() }) {
        let record = record?;
        let uuid = record.object.uuid;
        let is_internal = catalog.formats.category(&record.format) == FormatCategory::Internal;
        if is_internal || catalog.current_version(&uuid)?.live().is_none() {
            continue;
        }

        if found.replace(uuid).is_some_and(|first| first != uuid) {
            let error = ServiceError::usage_error(format!("several objects have a UUID that begins with {text}"));
            return Err(error.with_hint("give more digits"));
        }
    }

    found.ok_or_else(|| {
        ServiceError::not_found("the object")
            .with_hint("`cresset list` shows the stored objects; to wait for one, give its whole UUID")
    })
}

/// The UUIDs that begin with `text`.
fn parse_prefix(text: &str) -> Option<RangeInclusive<ObjectUuid>> {
    let complete = |filler: &str| ObjectUuid::parse_hyphenated(&format!("{text}{}", filler.get(text.len()..)?)).ok();
    if text.len() < DIGITS_MIN {
        return None;
    }
    Some(complete(LOWEST)?..=complete(HIGHEST)?)
}
