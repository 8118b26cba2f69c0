//! Exports results as files, and an entity's techniques as a layer of the ATT&CK Navigator.

use std::collections::BTreeMap;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, OutputTarget, ReadLane, Reader};
use cresset_interop::spreadsheet::quote;
use cresset_policy::ExportSurface;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::error::{AnalysisError, QueryError};
use crate::profile::{EntityProfile, OBJECTS_MAX, ProfileRequest, TechniqueUse, build_profile};
use crate::reference::NAMED_KINDS;

/// The file format of an export. Exports never contain TLP:RED.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Export)]
pub enum ResultExportFormat {
    /// CSV, for spreadsheets.
    Csv,
    /// The normal JSON response, as a file.
    Json,
}

/// Returns the `OutputTarget` with which to create the reader for this export format.
pub fn select_output_target(export: Option<ResultExportFormat>) -> OutputTarget {
    match export {
        Some(ResultExportFormat::Csv) => {
            OutputTarget::for_staff(ExportSurface::Csv, CarriedMarkings::Exercise).in_lane(ReadLane::Bulk)
        }
        Some(ResultExportFormat::Json) => OutputTarget::INTERACTIVE.in_lane(ReadLane::Bulk),
        None => OutputTarget::INTERACTIVE,
    }
}

/// Formats a CSV row, escaping cells that a spreadsheet would run as formulas.
pub fn format_csv_row(cells: &[&str]) -> String {
    Vec::from_iter(cells.iter().copied().map(quote)).join(",") + "\r\n"
}

pub(crate) fn yes_or_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}

/// The legend: a label and a colour each.
const CATALOGUED: (&str, &str) = ("Only in catalogues", "#d5d9e0");
const REPORTED: (&str, &str) = ("Only in reports", "#f5c77e");
const BOTH: (&str, &str) = ("In catalogues and reports", "#8fb0f2");

/// Whose techniques to export.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LayerRequest {
    /// An actor, malware or campaign, such as `actor:APT28`.
    pub topic: String,
    /// The part of ATT&CK, such as `ics-attack`. A layer has only one; the default is the one with the most techniques.
    pub domain: Option<String>,
}

/// Builds the ATT&CK Navigator layer of an actor, malware or campaign. Blocks.
///
/// A technique's score is the number of objects that state it.
pub fn build_attack_navigator_layer(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &LayerRequest,
) -> Result<Value, AnalysisError> {
    let topic = Some(request.topic.clone());
    let profile_request = ProfileRequest { topic, limit: Some(OBJECTS_MAX), ..ProfileRequest::default() };
    let subject = build_profile(context, reader, &profile_request)?;

    let uses_techniques = NAMED_KINDS.iter().any(|kind| kind.name() == subject.kind);
    let entity = match &subject.entity {
        Some(entity) if uses_techniques => entity,
        _ => return Err(QueryError::unexpected_value("topic", &request.topic, "an actor, malware or campaign").into()),
    };
    let domain = select_attack_domain(entity, request)?;
    let techniques = entity.iter_distinct_techniques().filter(|technique| technique.domain == domain);
    let entries = Vec::from_iter(techniques.map(|technique| build_layer_entry(entity, technique)));
    // The layer is derived from the reports, so it carries their strictest label.
    let tlp = subject.objects.iter().map(|object| object.tlp).max().unwrap_or(Tlp::Clear).label();
    let description =
        format!("{tlp}. The score is the number of reports that state a technique. {}", subject.coverage.describe());

    Ok(json!({
        "name": subject.name,
        "versions": { "layer": "4.5", "navigator": "5.1.0" },
        "domain": domain,
        "description": description.trim_end(),
        "layout": { "showID": true, "expandedSubtechniques": "annotated" },
        "techniques": entries,
        "legendItems": ([CATALOGUED, BOTH, REPORTED].map(|(label, colour)| json!({ "label": label, "color": colour }))),
        "metadata": [{ "name": "marking", "value": tlp }],
    }))
}

/// Selects the part of ATT&CK for a layer: the requested one, or else the one in which the entity has the most techniques.
fn select_attack_domain<'e>(entity: &'e EntityProfile, request: &LayerRequest) -> Result<&'e str, QueryError> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for technique in entity.iter_distinct_techniques() {
        *counts.entry(&technique.domain).or_default() += 1;
    }

    let selected = match &request.domain {
        Some(requested) => counts.get_key_value(requested.as_str()),
        // In reverse, so that the first name wins a tie.
        None => counts.iter().rev().max_by_key(|(_, count)| **count),
    };
    if let Some((domain, _)) = selected {
        return Ok(domain);
    }

    // The error suggests what to ask for instead.
    Err(match &request.domain {
        Some(requested) if !counts.is_empty() => {
            QueryError::unexpected_value("domain", requested, Vec::from_iter(counts.into_keys()).join(" or "))
        }
        _ if !entity.candidates.is_empty() => {
            QueryError::unexpected_value("topic", &request.topic, entity.candidates.join(" or "))
        }
        _ => QueryError::new("topic", "neither a catalogue nor an object that you may see gives it a technique"),
    })
}

fn build_layer_entry(entity: &EntityProfile, technique: &TechniqueUse) -> Value {
    let (comment, colour) = match (entity.has_catalogued_technique(technique), technique.objects) {
        (true, 0) => CATALOGUED,
        (true, _) => BOTH,
        (false, _) => REPORTED,
    };
    json!({ "techniqueID": technique.id, "score": technique.objects, "color": colour, "comment": comment, "enabled": true })
}
