//! One stored object in another format, with its loss report.

use std::collections::BTreeSet;

use cresset_hub::activity::ActivityLog;
use cresset_hub::catalog::{Catalog, stored_view};
use cresset_hub::error::ServiceError;
use cresset_interop::convert::{MispEvent, StixObjects, to_misp, to_stix};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::{EventPortions, Organisation, ServedEvent, ServerContext};
use cresset_interop::{Formats, Loss, RebuildError};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use serde_json::{Value, json};

use super::types::Conversion;

pub(super) fn convert_stored_object(
    catalog: &Catalog,
    activity: &ActivityLog,
    uuid: &str,
    format: &str,
) -> Result<Conversion, ServiceError> {
    let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(|_| ServiceError::usage_error("invalid UUID"))?;
    let record = catalog.current_version(&uuid)?.live().ok_or_else(|| ServiceError::not_found("the object"))?;
    activity.record_operator_read(&record)?;

    let view = stored_view::open(catalog, &record.object)?.ok_or_else(|| ServiceError::not_found("the object"))?;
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
