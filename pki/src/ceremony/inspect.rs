//! `inspect` output for ceremony files.

use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::membership::roster::WIRE_VERSION;
use cresset_protocol::membership::spoken::read_consortium_id;

use super::display;
use super::plan::CeremonyPlan;
use super::step::{STEP_BYTES_MAX, SignedCeremonyStep};
use super::transcript::Transcript;
use crate::report::InspectResult;

pub(crate) fn inspect_consortium_id(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(id) = read_consortium_id(&String::from_utf8_lossy(bytes)) else { return Ok(None) };
    let mut lines = vec![format!("Consortium id {id}"), "  by telephone".to_owned()];
    lines.extend(display::format_id_for_reading_aloud(&id).iter().map(|groups| format!("    {groups}")));
    Ok(Some(("consortium-id", lines)))
}

pub(crate) fn inspect_plan(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(plan) = CeremonyPlan::parse(&String::from_utf8_lossy(bytes)) else { return Ok(None) };
    let lines = vec![
        format!("Plan to found `{}`", plan.name),
        format!("  officers  {}", plan.officers.join(", ")),
        format!("  quorum    {} of {}", plan.quorum, plan.officers.len()),
        format!(
            "            withstands {}",
            super::display::describe_stolen_key_tolerance(plan.quorum as usize, plan.officers.len())
        ),
        format!("  validity  {} days", plan.days),
        format!("  wire      version {}", plan.wire_version.unwrap_or(WIRE_VERSION)),
        format!("  desk      {}", plan.renewal.map_or_else(|| "not chosen".to_owned(), |desk| desk.to_string())),
    ];
    Ok(Some(("ceremony-plan", lines)))
}

pub(crate) fn inspect_step(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(step) = codec::decode::<SignedCeremonyStep>(bytes, STEP_BYTES_MAX) else { return Ok(None) };
    let Ok(body) = step.decode_unverified() else { return Ok(None) };
    let title = "Step of a ceremony (checked by the steps after it, and by `ceremony verify`)".to_owned();
    Ok(Some(("ceremony-step", vec![title, format!("  {}", display::describe_step(&body))])))
}

/// Verifies a transcript and lists its steps.
pub(crate) fn inspect_transcript(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(transcript) = Transcript::from_bytes(bytes) else { return Ok(None) };
    let founded = transcript.verify()?;
    let mut lines = vec![format!("Transcript of the founding of {}; every step verifies", founded.draft.consortium())];
    lines.extend(transcript.decode_steps()?.iter().map(|step| format!("  {}", display::describe_step(step))));
    Ok(Some(("ceremony-transcript", lines)))
}
