//! The ceremony that founds a consortium, run by `cresset-pki ceremony` or by `init` and `continue`.
//!
//! Key holders pass a directory around. Each adds a signed file that commits to all earlier rounds, so nobody needs
//! another's token. `found` runs all steps on one machine that has every token.

pub(crate) mod display;
mod folder;
mod parts;
mod plan;
mod rounds;
mod step;
mod turns;

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::spoken::spoken_groups;
use data_encoding::HEXLOWER;
use serde_json::json;

use self::folder::{CeremonyDirectory, CeremonyRound, PAGE_FILE, PLAN_BYTES_MAX, PLAN_FILE, TRANSCRIPT_FILE};
use self::plan::{CeremonyPlan, CeremonyPlanFile};
use self::rounds::{CompletedCeremony, TRANSCRIPT_BYTES_MAX, Transcript};
use crate::certificate::to_pem;
use crate::error::{CeremonyError, PkiError, Result};
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::{clock, consent, files, membership};

pub(crate) use self::folder::{ID_FILE, ISSUING_FILE, ROOT_FILE, ROSTER_FILE};
pub(crate) use self::parts::FoundingParts;
pub(crate) use self::plan::{ISSUING, NO_RENEWAL_WARNING, ROOT};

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
    display::print_draft(&folder.load_draft()?);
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
    display::print_draft(&draft);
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

    let consortium = ceremony.draft.consortium();
    let path_of = |name| folder.path.join(name);
    files::write(&path_of(ROOT_FILE), to_pem(&[&ceremony.draft.root])?.as_bytes())?;
    files::write(&path_of(ISSUING_FILE), to_pem(&[&ceremony.draft.issuing])?.as_bytes())?;
    files::write(&path_of(ROSTER_FILE), &ceremony.chain.to_file().to_bytes())?;
    files::write(&path_of(TRANSCRIPT_FILE), &cresset_protocol::codec::encode(&transcript))?;
    files::write(&path_of(PAGE_FILE), display::render_summary_page(&ceremony).as_bytes())?;

    // Written last, because this file marks the ceremony as finished.
    files::write(&path_of(ID_FILE), format!("{consortium}\n").as_bytes())?;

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
    Ok(CommandReport::new(lines, ceremony_to_json(&ceremony, &folder.path)))
}

fn verify_transcript(arguments: &VerifyArguments) -> Result<CommandReport> {
    let transcript = Transcript::from_bytes(&files::read(&arguments.transcript, TRANSCRIPT_BYTES_MAX)?)?;
    let founded = transcript.verify()?;
    let found = founded.draft.consortium();
    let mut lines: Vec<_> = transcript.decode_steps()?.iter().map(display::describe_step).collect();
    lines.push(format!("Every step verifies. Transcript {}", HEXLOWER.encode(&founded.head)));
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
        "root_certificate_sha256": HEXLOWER.encode(&body.root_certificate),
        "officers": body.officers.iter().map(|officer| &officer.role).collect::<Vec<_>>(), "quorum": body.quorum,
        "issued": clock::format_time(body.issued), "expires": body.expires.0, "transcript": HEXLOWER.encode(&founded.head),
        "directory": place,
    })
}

#[derive(Subcommand)]
pub(crate) enum CeremonyCommand {
    /// Run the whole ceremony on one machine that has all tokens.
    Found(FoundArguments),
    /// Create the keys of an officer or of the issuing CA.
    Keys(KeysArguments),
    /// Create the root's key, certify the issuing CA, and write version 0 of the roster.
    Draft(DraftArguments),
    /// Show version 0 of the roster, and sign it.
    Sign(SignArguments),
    /// Show which key holder must do the next ceremony step.
    Status(FolderArguments),
    /// Write roster, certificates and transcript, after all officers have signed.
    Finish(FolderArguments),
    /// Verify a ceremony from its transcript.
    Verify(VerifyArguments),
    /// Show a consortium id as digits and as a QR code.
    Id(IdArguments),
}

#[derive(Args)]
#[command(group(ArgGroup::new("terms").required(true).args(["plan", "name"])))]
pub(crate) struct FoundArguments {
    /// Plan file with name, officers, quorum, days and wire version.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["quorum", "days", "wire_version"])]
    plan: Option<PathBuf>,
    /// Name of the consortium, if there is no plan file.
    #[arg(long)]
    name: Option<String>,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
    /// Configuration of the issuing CA's key store.
    #[arg(long, value_name = "CONFIG")]
    issuing: PathBuf,
    /// Configuration of an officer's key store; once per officer.
    #[arg(long, value_name = "CONFIG", required = true)]
    officer: Vec<PathBuf>,
    /// Number of officers who must sign a roster [default: a majority].
    #[arg(long)]
    quorum: Option<u32>,
    /// Days for which roster version 0 is valid.
    #[arg(long, default_value_t = 365)]
    days: u64,
    /// Wire version that every hub must support [default: 3].
    #[arg(long, value_name = "N")]
    wire_version: Option<u16>,
    /// Address at which hubs will renew their certificates, or `manual`.
    #[arg(long, value_name = "HOST:PORT|manual")]
    desk: Option<CertificateRenewal>,
    /// New directory for the public files, or the directory of the interrupted ceremony.
    #[arg(long, value_name = "DIRECTORY")]
    out: PathBuf,
}

#[derive(Args)]
pub(crate) struct FolderArguments {
    /// Ceremony directory, containing `plan.toml`.
    #[arg(value_name = "DIRECTORY")]
    folder: PathBuf,
}

#[derive(Args)]
#[command(group(ArgGroup::new("holder").required(true).args(["officer", "issuing"])))]
pub(crate) struct KeysArguments {
    /// Ceremony directory, containing `plan.toml`.
    #[arg(value_name = "DIRECTORY")]
    folder: PathBuf,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: Option<PathBuf>,
    /// Configuration of the issuing CA's key store.
    #[arg(long, value_name = "CONFIG")]
    issuing: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct DraftArguments {
    /// Ceremony directory.
    #[arg(value_name = "DIRECTORY")]
    folder: PathBuf,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
}

#[derive(Args)]
pub(crate) struct SignArguments {
    /// Ceremony directory.
    #[arg(value_name = "DIRECTORY")]
    folder: PathBuf,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Args)]
pub(crate) struct VerifyArguments {
    /// Transcript of the ceremony.
    transcript: PathBuf,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
}

#[derive(Args)]
pub(crate) struct IdArguments {
    /// Consortium id: hexadecimal, digits, or a file with it.
    #[arg(value_name = "ID")]
    consortium: String,
}

pub(crate) struct CeremonyProgress {
    pub(crate) name: String,
    /// What is missing, and from whom; `None` when all steps are there.
    pub(crate) waiting: Option<(&'static str, Vec<String>)>,
    /// Whether the key holders in `waiting` have yet to create their keys.
    pub(crate) is_first_step: bool,
    /// Whether the plan says how certificates are renewed.
    pub(crate) has_renewal: bool,
}

/// `None` if the folder holds no plan.
pub(crate) fn load_progress(path: &Path) -> Result<Option<CeremonyProgress>> {
    Ok(open_directory_if_plan_exists(path)?.map(|folder| CeremonyProgress {
        waiting: folder.find_incomplete_round().map(|(round, roles)| (round.missing_output_phrase(), roles)),
        is_first_step: folder.find_incomplete_round().is_some_and(|(round, _)| round < CeremonyRound::Signature),
        has_renewal: folder.plan.renewal.is_some(),
        name: folder.plan.name,
    }))
}

/// Runs all due steps of this role and describes them. Existing steps are checked against the holder's keys. The root and
/// each signing officer save the consortium id that they were shown.
pub(crate) fn run_due_steps(path: &Path, role: &str, holder: &Keyholder) -> Result<Vec<String>> {
    // A key holder who arrives after the founding, for example with a new token, has no steps to run.
    let Some(folder) = open_directory_if_plan_exists(path)?.filter(|folder| !folder.is_finished()) else {
        return Ok(Vec::new());
    };

    // The steps to report are those whose file is absent now and present afterwards.
    let mut new_steps = vec![
        (CeremonyRound::Keys, "Created your keys."),
        (CeremonyRound::Draft, "Certified the issuing CA, and wrote version 0."),
        (CeremonyRound::Signature, "Signed version 0."),
    ];
    new_steps.retain(|(round, _)| !folder.step_path(role, *round).exists());

    match role {
        ISSUING => run_issuing_steps(&folder, holder)?,
        ROOT if has_reached_round(&folder, CeremonyRound::Draft) => run_root_steps(&folder, holder)?,
        _ if folder.plan.officers.iter().any(|officer| officer == role) => run_officer_steps(&folder, holder)?,
        _ => {}
    }

    new_steps.retain(|(round, _)| folder.step_path(role, *round).exists());
    Ok(new_steps.into_iter().map(|(_, text)| text.to_owned()).collect())
}

fn run_issuing_steps(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<()> {
    turns::create_issuing_key(folder, holder)?;
    if has_reached_round(folder, CeremonyRound::Signature) {
        display::print_draft(&folder.load_draft()?);
        eprintln!("This certifies your key. The officers must see the same.");
    }
    Ok(())
}

fn run_root_steps(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<()> {
    turns::create_root_and_draft(folder, holder)?;

    let draft = folder.load_draft()?;
    display::print_draft(&draft);
    eprintln!("Compare this with what the officers see before they sign. Then lock the root's token away.");
    files::write(&holder.directory.join(ID_FILE), format!("{}\n", draft.consortium()).as_bytes())
}

fn run_officer_steps(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<()> {
    turns::create_officer_keys(folder, holder)?;
    if !has_reached_round(folder, CeremonyRound::Signature) {
        return Ok(());
    }

    let draft = folder.load_draft()?;
    crate::officer::check_is_among_officers(holder, &draft.body.officers)?;
    display::print_draft(&draft);
    if consent::ask_yes_no(SIGN_QUESTION) {
        turns::sign_draft_and_save_id(folder, &draft, holder)?;
    }
    Ok(())
}

/// Whether all rounds before `round` are complete.
fn has_reached_round(folder: &CeremonyDirectory, round: CeremonyRound) -> bool {
    folder.find_incomplete_round().is_none_or(|(incomplete_round, _)| incomplete_round >= round)
}

/// Writes the consortium's public files once all steps are there, and returns whether it did. Fails for another consortium id.
pub(crate) fn finish_if_complete(path: &Path, consortium: &ConsortiumId) -> Result<bool> {
    if path.join(ID_FILE).exists() {
        return Ok(false);
    }
    let Some(folder) = open_directory_if_plan_exists(path)?.filter(|folder| folder.find_incomplete_round().is_none())
    else {
        return Ok(false);
    };
    crate::membership::check_consortium(consortium, &folder.load_draft()?.consortium())?;
    finish_ceremony(&folder).map(|_| true)
}

fn open_directory_if_plan_exists(path: &Path) -> Result<Option<CeremonyDirectory>> {
    if !path.join(PLAN_FILE).exists() {
        return Ok(None);
    }
    CeremonyDirectory::open(path).map(Some)
}
