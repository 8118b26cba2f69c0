//! Describes a ceremony for people: its files, the consortium id as digits and QR code, and the printed summary.

use cresset_protocol::codec;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::roster::{Officer, WIRE_VERSION};
use cresset_protocol::membership::spoken::{read_consortium_id, spoken_groups};
use data_encoding::HEXLOWER;
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use sha2::{Digest, Sha256};

use super::rounds::{CeremonyDraft, CompletedCeremony, Transcript};
use super::step::{CeremonyAction, CeremonyPlan, STEP_BYTES_MAX, SignedCeremonyStep, StepBody};
use crate::clock;
use crate::report::{InspectResult, short_hex};

const GROUPS_PER_LINE: usize = 4;

/// Describes roster version 0 and the CAs, for participants to compare before signing.
pub(super) fn describe_draft(draft: &CeremonyDraft) -> Vec<String> {
    let body = &draft.body;
    let consortium = draft.consortium();
    let renewal = RosterExtensions::of(&draft.bytes).renewal;
    let mut lines = vec![
        format!("`{}`", body.name),
        format!("  consortium id  {consortium}"),
        format!("  root SHA-256   {}", HEXLOWER.encode(&body.root_certificate)),
        format!("  issuing CA     {}", HEXLOWER.encode(&Sha256::digest(&draft.issuing))),
        format!("  issued         {}", clock::format_time(body.issued)),
        format!("  expires        {}", clock::format_time(body.expires)),
        format!("  desk           {}", renewal.map_or_else(|| "not chosen".to_owned(), |renewal| renewal.to_string())),
        format!("  wire version   {}", body.versions.min),
        format!("  quorum         {} of {} officers", body.quorum, body.officers.len()),
        format!("  withstands     {}", describe_stolen_key_tolerance(body.quorum as usize, body.officers.len())),
    ];
    lines.extend(body.officers.iter().map(|officer| format!("    {}", format_officer(officer))));
    lines
}

pub(super) fn print_draft(draft: &CeremonyDraft) {
    describe_draft(draft).iter().for_each(|line| eprintln!("{line}"));
    eprintln!("The consortium id, for reading aloud:");
    format_id_for_reading_aloud(&draft.consortium()).iter().for_each(|line| eprintln!("  {line}"));
}

/// Says how many stolen officers' keys a quorum withstands. Two quorums of m among n share 2m - n officers, so that many can sign
/// two rosters of one version, each with the help of honest officers who see only one.
fn describe_stolen_key_tolerance(quorum: usize, officers: usize) -> String {
    match (2 * quorum).saturating_sub(officers + 1) {
        0 => "no stolen key: one officer who signs twice can split the hubs; 3 of 4 or 4 of 5 is safer".to_owned(),
        1 => "1 stolen officer's key".to_owned(),
        count => format!("{count} stolen officers' keys"),
    }
}

fn format_officer(officer: &Officer) -> String {
    let p384 = short_hex(p384_spki_digest(&officer.keys.p384).as_bytes());
    let ml_dsa = short_hex(&Sha256::digest(officer.keys.ml_dsa_87.as_bytes()));
    format!("{:<16} p-384 {p384}  ml-dsa-87 {ml_dsa}", officer.role)
}

/// Formats the consortium id as lines of digit groups, for reading aloud.
pub(super) fn format_id_for_reading_aloud(id: &ConsortiumId) -> Vec<String> {
    spoken_groups(id).chunks(GROUPS_PER_LINE).map(|groups| groups.join(" ")).collect()
}

/// The background of a QR code. Scanners need dark modules on a light background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QrBackground {
    /// Light text on a dark background.
    Terminal,
    Paper,
}

/// The id as a QR code of half-height blocks.
pub(super) fn render_qr_code(id: &ConsortiumId, surface: QrBackground) -> Vec<String> {
    // Upper case makes it smaller, and 64 alphanumeric characters always fit.
    let code = QrCode::with_error_correction_level(id.to_string().to_uppercase(), EcLevel::L);
    let (dark, light) = match surface {
        QrBackground::Terminal => (Dense1x2::Light, Dense1x2::Dark),
        QrBackground::Paper => (Dense1x2::Dark, Dense1x2::Light),
    };
    let drawn = code.map(|code| code.render().dark_color(dark).light_color(light).build());
    drawn.unwrap_or_default().lines().map(|line| line.trim_end().to_owned()).collect()
}

pub(super) fn describe_step(step: &StepBody) -> String {
    let what = match &step.act {
        CeremonyAction::OfficerKeys(officer) => {
            format!("made keys: {}", format_officer(officer).trim_start_matches(&officer.role).trim())
        }
        CeremonyAction::IssuingKey(key) => {
            format!("made its key: p-384 {}", short_hex(p384_spki_digest(key).as_bytes()))
        }
        CeremonyAction::Draft { root, issuing, .. } => format!(
            "certified itself ({}) and the issuing CA ({}), wrote version 0",
            short_hex(&Sha256::digest(&root.0)),
            short_hex(&Sha256::digest(&issuing.0))
        ),
        CeremonyAction::RosterSignature(_) => "signed version 0".to_owned(),
    };
    format!("{}  {:<12} {what}  [{}]", clock::format_time(step.at), step.role, step.tool)
}

/// Renders the paper record of the ceremony that founds a consortium. The page is printed, signed by hand by
/// everybody present, and kept with the device that holds the root CA's key.
pub(super) fn render_summary_page(ceremony: &CompletedCeremony) -> String {
    let roster = &ceremony.draft.body;
    let id = ceremony.draft.consortium();
    let mut lines =
        vec![format!("FOUNDING OF `{}`, {}", roster.name, clock::format_time(roster.issued)), String::new()];

    // The id is the trust anchor from which every member list (roster) is verified. Show it in three forms, with
    // the long hexadecimal one split over two lines.
    lines.push("Consortium id, in hexadecimal, in digits for the telephone, and to scan:".to_owned());
    let hex = id.to_string();
    let (first_half, second_half) = hex.split_at(hex.len() / 2);
    lines.push(format!("  {first_half}"));
    lines.push(format!("  {second_half}"));
    lines.extend(format_id_for_reading_aloud(&id).iter().map(|groups| format!("  {groups}")));
    lines.extend(render_qr_code(&id, QrBackground::Paper));

    // The fingerprints of what was created, and the officers, who hold the keys that sign member lists.
    lines.push(format!("Root certificate, SHA-256  {}", short_hex(&roster.root_certificate)));
    lines.push(format!("Transcript, SHA-256        {}", short_hex(&ceremony.head)));
    lines.push(format!("Officers, {} of {} sign every roster:", roster.quorum, roster.officers.len()));
    for officer in &roster.officers {
        lines.push(format!("  {}", format_officer(officer)));
    }

    lines.push(String::new());
    lines.push("Present (role, signature by hand):".to_owned());
    for officer in &roster.officers {
        lines.push(format!("  {:<16} ______________________________", officer.role));
    }
    lines.push("  witness          ______________________________".to_owned());

    lines.join("\n") + "\n"
}

pub(crate) fn inspect_consortium_id(bytes: &[u8]) -> InspectResult {
    let Ok(id) = read_consortium_id(&String::from_utf8_lossy(bytes)) else { return Ok(None) };
    let mut lines = vec![format!("Consortium id {id}"), "  by telephone".to_owned()];
    lines.extend(format_id_for_reading_aloud(&id).iter().map(|groups| format!("    {groups}")));
    Ok(Some(("consortium-id", lines)))
}

pub(crate) fn inspect_plan(bytes: &[u8]) -> InspectResult {
    let Ok(plan) = CeremonyPlan::parse(&String::from_utf8_lossy(bytes)) else { return Ok(None) };
    let lines = vec![
        format!("Plan to found `{}`", plan.name),
        format!("  officers  {}", plan.officers.join(", ")),
        format!("  quorum    {} of {}", plan.quorum, plan.officers.len()),
        format!("            withstands {}", describe_stolen_key_tolerance(plan.quorum as usize, plan.officers.len())),
        format!("  validity  {} days", plan.days),
        format!("  wire      version {}", plan.wire_version.unwrap_or(WIRE_VERSION)),
        format!("  desk      {}", plan.renewal.map_or_else(|| "not chosen".to_owned(), |renewal| renewal.to_string())),
    ];
    Ok(Some(("ceremony-plan", lines)))
}

pub(crate) fn inspect_step(bytes: &[u8]) -> InspectResult {
    let Ok(step) = codec::decode::<SignedCeremonyStep>(bytes, STEP_BYTES_MAX) else { return Ok(None) };
    let Ok(body) = step.decode_unverified() else { return Ok(None) };
    let title = "Step of a ceremony (checked by the steps after it, and by `ceremony verify`)".to_owned();
    Ok(Some(("ceremony-step", vec![title, format!("  {}", describe_step(&body))])))
}

/// Verifies a transcript and lists its steps.
pub(crate) fn inspect_transcript(bytes: &[u8]) -> InspectResult {
    let Ok(transcript) = Transcript::from_bytes(bytes) else { return Ok(None) };
    let founded = transcript.verify()?;
    let mut lines = vec![format!("Transcript of the founding of {}; every step verifies", founded.draft.consortium())];
    lines.extend(transcript.decode_steps()?.iter().map(|step| format!("  {}", describe_step(step))));
    Ok(Some(("ceremony-transcript", lines)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_majority_withstands_no_stolen_key() {
        for (quorum, officers, start) in [(2, 3, "no "), (3, 5, "no "), (3, 4, "1 "), (4, 5, "2 ")] {
            assert!(describe_stolen_key_tolerance(quorum, officers).starts_with(start), "{quorum} of {officers}");
        }
    }
}
