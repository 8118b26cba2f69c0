//! The ceremony that founds a consortium.
//!
//! Key holders pass a directory around. Each adds a signed file that commits to all earlier rounds, so nobody needs another's
//! token. `found` runs all steps on one machine that has every token.

mod arguments;
mod display;
mod folder;
pub(crate) mod inspect;
mod parts;
mod plan;
mod progress;
mod rounds;
mod step;
mod transcript;
mod turns;

use std::path::Path;

use cresset_protocol::membership::spoken::spoken_groups;
use serde_json::json;

pub(crate) use self::arguments::CeremonyCommand;
use self::arguments::{DraftArguments, FoundArguments, IdArguments, KeysArguments, SignArguments, VerifyArguments};
use self::folder::{CeremonyDirectory, PAGE_FILE, PLAN_BYTES_MAX, TRANSCRIPT_FILE};
pub(crate) use self::folder::{ID_FILE, ISSUING_FILE, ROOT_FILE, ROSTER_FILE};
pub(crate) use self::parts::FoundingParts;
use self::plan::{CeremonyPlan, CeremonyPlanFile};
pub(crate) use self::plan::{ISSUING, NO_RENEWAL_WARNING, ROOT};
pub(crate) use self::progress::{CeremonyProgress, finish_if_complete, load_progress, run_due_steps};
use self::rounds::CompletedCeremony;
use self::transcript::{TRANSCRIPT_BYTES_MAX, Transcript};
use crate::certificate::to_pem;
use crate::error::{CeremonyError, PkiError, Result};
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::{clock, consent, files, membership};

const SIGN_QUESTION: &str = "Do all officers see these keys and this id, and do you sign?";

pub(crate) fn run_ceremony_command(command: &CeremonyCommand) -> Result<CommandReport> {
    match command {
        CeremonyCommand::Found(arguments) => run_whole_ceremony(arguments),
        CeremonyCommand::Keys(arguments) => create_keys(arguments),
        CeremonyCommand::Draft(arguments) => create_draft(arguments),
        CeremonyCommand::Sign(arguments) => confirm_and_sign_draft(arguments),
        CeremonyCommand::Status(arguments) => {
            Ok(report_status(&CeremonyDirectory::open(&arguments.folder)?, "Plan and steps so far."))
        }
        CeremonyCommand::Finish(arguments) => finish_ceremony(&CeremonyDirectory::open(&arguments.folder)?),
        CeremonyCommand::Verify(arguments) => verify_transcript(arguments),
        CeremonyCommand::Id(arguments) => show_consortium_id(arguments),
    }
}

fn run_whole_ceremony(arguments: &FoundArguments) -> Result<CommandReport> {
    let root = Keyholder::open(&arguments.root)?;
    let issuing = Keyholder::open(&arguments.issuing)?;
    let officers: Vec<_> = arguments.officer.iter().map(|path| Keyholder::open(path)).collect::<Result<_, _>>()?;
    let plan = resolve_plan(arguments, &officers)?;

    // Every PIN is checked before the first key is made.
    [&root, &issuing].into_iter().chain(&officers).try_for_each(|holder| holder.get_or_open_key_store().map(drop))?;

    let folder = CeremonyDirectory::create_or_reopen(&arguments.out, plan)?;
    for officer in &officers {
        turns::create_officer_keys(&folder, officer)?;
    }
    turns::create_issuing_key(&folder, &issuing)?;

    turns::create_root_and_draft(&folder, &root)?;
    let draft = folder.load_draft()?;
    for officer in &officers {
        turns::sign_draft_and_save_id(&folder, &draft, officer)?;
    }
    finish_ceremony(&folder)
}

/// Loads the plan file or builds a plan from the arguments, and checks that it lists exactly these officers.
fn resolve_plan(arguments: &FoundArguments, officers: &[Keyholder]) -> Result<CeremonyPlan> {
    let mut roles = officers.iter().map(|officer| officer.role().map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;
    let plan = match (&arguments.plan, &arguments.name) {
        (Some(path), _) => CeremonyPlan::parse(&String::from_utf8_lossy(&files::read(path, PLAN_BYTES_MAX)?))?,
        (None, name) => {
            let name = name.clone().unwrap_or_default();
            let plan_file = CeremonyPlanFile {
                name,
                officers: roles.clone(),
                quorum: arguments.quorum,
                days: arguments.days,
                desk: None,
                wire_version: arguments.wire_version,
            };
            CeremonyPlan::new(&plan_file)?
        }
    };
    let plan = plan.with_renewal(arguments.desk.as_ref())?;
    plan.check_wire_version()?;

    roles.sort_unstable();
    if plan.officers == roles { Ok(plan) } else { Err(CeremonyError::OtherOfficers.into()) }
}

fn create_keys(arguments: &KeysArguments) -> Result<CommandReport> {
    let folder = CeremonyDirectory::open(&arguments.folder)?;
    let path = match (&arguments.officer, &arguments.issuing) {
        (Some(officer), _) => turns::create_officer_keys(&folder, &Keyholder::open(officer)?)?,
        (None, Some(issuing)) => turns::create_issuing_key(&folder, &Keyholder::open(issuing)?)?,
        (None, None) => return Err(PkiError::Needs("--officer or --issuing")),
    };
    Ok(report_status(&folder, &format!("Keys created. Give {} to the others.", path.display())))
}

fn create_draft(arguments: &DraftArguments) -> Result<CommandReport> {
    let folder = CeremonyDirectory::open(&arguments.folder)?;
    let path = turns::create_root_and_draft(&folder, &Keyholder::open(&arguments.root)?)?;
    display::describe_draft(&folder.load_draft()?).iter().for_each(|line| eprintln!("{line}"));
    let line = format!(
        "Version 0 is written. Give {} to the officers, and compare root and id with what they see; then lock the token away.",
        path.display()
    );
    Ok(report_status(&folder, &line))
}

/// Shows the draft, so that the officer can compare it with the others, and signs after confirmation.
fn confirm_and_sign_draft(arguments: &SignArguments) -> Result<CommandReport> {
    let folder = CeremonyDirectory::open(&arguments.folder)?;
    let draft = folder.load_draft()?;
    let holder = Keyholder::open(&arguments.officer)?;
    crate::officer::check_is_among_officers(&holder, &draft.body.officers)?;
    display::describe_draft(&draft).iter().for_each(|line| eprintln!("{line}"));
    consent::require_confirmation(SIGN_QUESTION, arguments.yes)?;
    let path = turns::sign_draft_and_save_id(&folder, &draft, &holder)?;
    Ok(report_status(&folder, &format!("Signed. Give {} to the others.", path.display())))
}

fn report_status(folder: &CeremonyDirectory, line: &str) -> CommandReport {
    let next = folder.describe_next_step();
    let turn = match &next {
        Some(turn) => turn,
        None if folder.is_finished() => "nothing, the consortium is founded",
        None => "anybody: `cresset-pki ceremony finish`",
    };
    let json =
        json!({ "name": folder.plan.name, "officers": folder.plan.officers, "directory": folder.path, "next": next });
    CommandReport::new(vec![line.to_owned(), format!("Next: {turn}")], json)
}

/// Verifies the whole transcript, and writes the new consortium's public files into the ceremony directory.
fn finish_ceremony(folder: &CeremonyDirectory) -> Result<CommandReport> {
    // Do not overwrite the roster chain, which may have grown since.
    if folder.is_finished() {
        return Err(PkiError::Exists { path: folder.path.join(ID_FILE) });
    }

    let transcript = folder.load_transcript()?;
    let ceremony = transcript.verify()?;
    write_public_files(folder, &transcript, &ceremony)?;
    Ok(report_founded_consortium(folder, &ceremony))
}

/// Writes the certificates, roster, transcript, summary page and id of the new consortium.
fn write_public_files(folder: &CeremonyDirectory, transcript: &Transcript, ceremony: &CompletedCeremony) -> Result<()> {
    let consortium = ceremony.draft.consortium();
    let path_of = |name| folder.path.join(name);
    files::write(&path_of(ROOT_FILE), to_pem(&[&ceremony.draft.root])?.as_bytes())?;
    files::write(&path_of(ISSUING_FILE), to_pem(&[&ceremony.draft.issuing])?.as_bytes())?;
    files::write(&path_of(ROSTER_FILE), &ceremony.chain.to_file().to_bytes())?;
    files::write(&path_of(TRANSCRIPT_FILE), &cresset_protocol::codec::encode(transcript))?;
    files::write(&path_of(PAGE_FILE), display::render_summary_page(ceremony).as_bytes())?;

    // Written last, because this file marks the ceremony as finished.
    files::write(&path_of(ID_FILE), format!("{consortium}\n").as_bytes())?;
    Ok(())
}

/// Describes the new consortium, and says what its founders do next.
fn report_founded_consortium(folder: &CeremonyDirectory, ceremony: &CompletedCeremony) -> CommandReport {
    let mut lines = vec![format!("Founded {}", display::describe_draft(&ceremony.draft).join("\n"))];
    lines.push(format!("  public files   {}", folder.path.display()));
    if folder.plan.renewal.is_none() {
        lines.push(format!("warning: {NO_RENEWAL_WARNING}"));
    }

    lines.push(format!("Next: print {}, and have everybody present sign it.", folder.path.join(PAGE_FILE).display()));
    lines.push(
        "Give the consortium id to every hub over a second channel; all other files are verified against it."
            .to_owned(),
    );
    CommandReport::new(lines, ceremony_to_json(ceremony, &folder.path))
}

fn verify_transcript(arguments: &VerifyArguments) -> Result<CommandReport> {
    let transcript = Transcript::from_bytes(&files::read(&arguments.transcript, TRANSCRIPT_BYTES_MAX)?)?;
    let founded = transcript.verify()?;
    let found = founded.draft.consortium();
    let mut lines: Vec<_> = transcript.decode_steps()?.iter().map(display::describe_step).collect();
    lines.push(format!("Every step verifies. Transcript {}", display::format_digest(&founded.head)));
    match &arguments.consortium {
        Some(text) => {
            membership::check_consortium(&membership::parse_or_read_consortium_id(text)?, &found)?;
            lines.push(format!("It founded consortium {found}, the one you named."));
        }
        None => lines.push(format!("It founded consortium {found}: compare that with the id that you were given.")),
    }
    Ok(CommandReport::new(lines, ceremony_to_json(&founded, &arguments.transcript)))
}

fn show_consortium_id(arguments: &IdArguments) -> Result<CommandReport> {
    let id = membership::parse_or_read_consortium_id(&arguments.consortium)?;
    let mut lines = vec![id.to_string(), String::new()];
    lines.extend(display::format_id_for_reading_aloud(&id));
    lines.extend(display::render_qr_code(&id, display::QrBackground::Terminal));
    Ok(CommandReport::new(lines, json!({ "consortium": id.to_string(), "spoken": spoken_groups(&id) })))
}

fn ceremony_to_json(founded: &CompletedCeremony, place: &Path) -> serde_json::Value {
    let body = &founded.draft.body;
    json!({
        "consortium": founded.draft.consortium().to_string(), "name": body.name,
        "root_certificate_sha256": data_encoding::HEXLOWER.encode(&body.root_certificate),
        "officers": body.officers.iter().map(|officer| &officer.role).collect::<Vec<_>>(), "quorum": body.quorum,
        "issued": clock::format_time(body.issued), "expires": body.expires.0, "transcript": display::format_digest(&founded.head),
        "directory": place,
    })
}
