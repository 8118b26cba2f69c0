//! The founding ceremony, and each key holder's actions in it: creating keys, drafting and signing.
//!
//! Key holders pass a directory around. Each adds a signed file that commits to all earlier rounds, so nobody needs
//! another's token. `found` runs all steps on one machine that has every token.

pub(crate) mod display;
mod folder;
mod rounds;
mod step;

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use cresset_crypto::random_bytes;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::roster::Endpoint;
use cresset_protocol::membership::rules::check_body;
use cresset_protocol::membership::spoken::spoken_groups;
use cresset_protocol::membership::welcome::CertificateDer;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::authority::{AuthorityKey, ISSUING_KEY, ROOT_KEY, sign_issuing_certificate, sign_root_certificate};
use crate::certificate::to_pem;
use crate::error::{CeremonyError, PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::report::{self, CommandReport};
use crate::{clock, files, membership};
use folder::{CeremonyDirectory, CeremonyRound, PAGE_FILE, PLAN_BYTES_MAX, PLAN_FILE, TRANSCRIPT_FILE};
use rounds::{CeremonyDraft, CeremonyKeys, CompletedCeremony, TRANSCRIPT_BYTES_MAX, Transcript};
use step::{CeremonyAction, CeremonyPlan, CeremonyPlanFile, SignedCeremonyStep, StepBody, StepSigner};

pub(crate) use folder::{FoundingParts, ID_FILE, ISSUING_FILE, ROOT_FILE, ROSTER_FILE};
pub(crate) use step::{ISSUING, NO_RENEWAL_WARNING, ROOT};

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

    log_in_all(&officers, &issuing, &root)?;
    run_all_steps(&CeremonyDirectory::create_or_reopen(&arguments.out, plan)?, &officers, &issuing, &root)
}

/// Opens the ceremony directory at `path` for the plan in `plan_file`, and returns the officers' roles.
pub(crate) fn begin_or_resume(plan_file: &Path, path: &Path) -> Result<Vec<String>> {
    let plan = read_plan(plan_file)?;
    plan.check_wire_version()?;
    if plan.renewal.is_none() {
        return Err(PkiError::Needs("`desk` in the plan, the issuing service's HOST:PORT or `manual`,"));
    }

    match open_directory_if_plan_exists(path)? {
        Some(begun) if begun.plan == plan => Ok(plan.officers),
        _ => Ok(CeremonyDirectory::create_or_reopen(path, plan)?.plan.officers),
    }
}

/// Runs the steps that the ceremony at `path` still lacks.
pub(crate) fn run_in_one_room(
    path: &Path,
    officers: &[Keyholder],
    issuing: &Keyholder,
    root: &Keyholder,
) -> Result<(ConsortiumId, CommandReport)> {
    let folder = CeremonyDirectory::open(path)?;
    log_in_all(officers, issuing, root)?;
    let report = if folder.is_finished() {
        report_status(&folder, "All steps were done before.")
    } else {
        run_all_steps(&folder, officers, issuing, root)?
    };
    Ok((folder.load_draft()?.consortium(), report))
}

/// Checks every PIN before the first key is made.
fn log_in_all(officers: &[Keyholder], issuing: &Keyholder, root: &Keyholder) -> Result<()> {
    [root, issuing].into_iter().chain(officers).try_for_each(|holder| holder.get_or_open_key_store().map(drop))
}

fn run_all_steps(
    folder: &CeremonyDirectory,
    officers: &[Keyholder],
    issuing: &Keyholder,
    root: &Keyholder,
) -> Result<CommandReport> {
    for officer in officers {
        create_officer_keys(folder, officer)?;
    }
    create_issuing_key(folder, issuing)?;

    create_root_and_draft(folder, root)?;
    let draft = folder.load_draft()?;
    for officer in officers {
        sign_draft_and_save_id(folder, &draft, officer)?;
    }
    finish_ceremony(folder)
}

fn read_plan(path: &Path) -> Result<CeremonyPlan> {
    Ok(CeremonyPlan::parse(&String::from_utf8_lossy(&files::read(path, PLAN_BYTES_MAX)?))?)
}

/// Loads the plan file or builds a plan from the arguments, and checks that it lists exactly these officers.
fn resolve_plan(arguments: &FoundArguments, officers: &[Keyholder]) -> Result<CeremonyPlan> {
    let mut roles = officers.iter().map(|officer| officer.role().map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;
    let plan = match (&arguments.plan, &arguments.name) {
        (Some(path), _) => read_plan(path)?,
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
        (Some(officer), _) => create_officer_keys(&folder, &Keyholder::open(officer)?)?,
        (None, Some(issuing)) => create_issuing_key(&folder, &Keyholder::open(issuing)?)?,
        (None, None) => return Err(PkiError::Needs("--officer or --issuing")),
    };
    Ok(report_status(&folder, &format!("Keys created. Give {} to the others.", path.display())))
}

fn create_draft(arguments: &DraftArguments) -> Result<CommandReport> {
    let folder = CeremonyDirectory::open(&arguments.folder)?;
    let path = create_root_and_draft(&folder, &Keyholder::open(&arguments.root)?)?;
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
    keyholder::check_is_among_officers(&holder, &draft.body.officers)?;
    display::print_draft(&draft);
    report::require_confirmation(SIGN_QUESTION, arguments.yes)?;
    let path = sign_draft_and_save_id(&folder, &draft, &holder)?;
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

/// The issuing service that the plan in this folder names.
pub(crate) fn find_planned_service(path: &Path) -> Result<Option<Endpoint>> {
    match open_directory_if_plan_exists(path)?.and_then(|folder| folder.plan.renewal) {
        Some(CertificateRenewal::Desk(address)) => Ok(Some(address)),
        _ => Ok(None),
    }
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
    create_issuing_key(folder, holder)?;
    if has_reached_round(folder, CeremonyRound::Signature) {
        display::print_draft(&folder.load_draft()?);
        eprintln!("This certifies your key. The officers must see the same.");
    }
    Ok(())
}

fn run_root_steps(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<()> {
    create_root_and_draft(folder, holder)?;

    let draft = folder.load_draft()?;
    display::print_draft(&draft);
    eprintln!("Compare this with what the officers see before they sign. Then lock the root's token away.");
    files::write(&holder.directory.join(ID_FILE), format!("{}\n", draft.consortium()).as_bytes())
}

fn run_officer_steps(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<()> {
    create_officer_keys(folder, holder)?;
    if !has_reached_round(folder, CeremonyRound::Signature) {
        return Ok(());
    }

    let draft = folder.load_draft()?;
    keyholder::check_is_among_officers(holder, &draft.body.officers)?;
    display::print_draft(&draft);
    if report::ask_yes_no(SIGN_QUESTION) {
        sign_draft_and_save_id(folder, &draft, holder)?;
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
    membership::check_consortium(consortium, &folder.load_draft()?.consortium())?;
    finish_ceremony(&folder).map(|_| true)
}

fn open_directory_if_plan_exists(path: &Path) -> Result<Option<CeremonyDirectory>> {
    if !path.join(PLAN_FILE).exists() {
        return Ok(None);
    }
    CeremonyDirectory::open(path).map(Some)
}

fn create_officer_keys(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<PathBuf> {
    folder.plan.check_wire_version()?;
    let role = holder.role()?;
    if !folder.plan.officers.iter().any(|officer| officer == role) {
        return Err(CeremonyError::OtherOfficers.into());
    }
    let make = || {
        let act = CeremonyAction::OfficerKeys(keyholder::ensure_officer_keys(holder)?);
        sign_as_officer(holder, &StepBody::new(folder.plan.initial_digest(), role, act))
    };
    folder.create_or_verify_own_step(role, CeremonyRound::Keys, || load_officer_signer(holder), make)
}

fn create_issuing_key(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<PathBuf> {
    let make = || {
        let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ISSUING_KEY)?;
        let act = CeremonyAction::IssuingKey(key.public_key().clone());
        sign_as_authority(holder, ISSUING_KEY, &StepBody::new(folder.plan.initial_digest(), ISSUING, act))
    };
    folder.create_or_verify_own_step(ISSUING, CeremonyRound::Keys, || load_authority_signer(holder, ISSUING_KEY), make)
}

/// Creates the root key, certifies the issuing CA and writes roster version 0. The root token is then locked away.
fn create_root_and_draft(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<PathBuf> {
    let founding_keys = folder.load_keys()?;
    let make_step = || create_draft_step(&founding_keys, holder);
    folder.create_or_verify_own_step(ROOT, CeremonyRound::Draft, || load_authority_signer(holder, ROOT_KEY), make_step)
}

/// Creates the root key, both CA certificates and roster version 0, and signs them as the root's step.
fn create_draft_step(founding_keys: &CeremonyKeys, holder: &Keyholder) -> Result<SignedCeremonyStep> {
    founding_keys.plan.check_wire_version()?;

    let now = clock::now();
    let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ROOT_KEY)?;
    let ml_dsa = keyholder::open_or_create_root_ml_dsa_key(holder.get_or_open_key_store()?)?;
    let root = sign_root_certificate(&key, ml_dsa.as_ref(), &founding_keys.plan.name, now)?;
    let issuing = sign_issuing_certificate(&key, &founding_keys.issuing, &founding_keys.plan.name, now)?;

    let roster = founding_keys.build_roster_body(&root, random_bytes()?, now);
    check_body(&roster)?;
    let body = founding_keys.encode_roster_body(&roster)?;
    let act = CeremonyAction::Draft { root: CertificateDer(root), issuing: CertificateDer(issuing), body };

    // Verify the step as the officers will, so that an invalid one is never written.
    let step = sign_as_authority(holder, ROOT_KEY, &StepBody::new(founding_keys.head, ROOT, act))?;
    CeremonyDraft::verify_draft_round(founding_keys, &step)?;
    Ok(step)
}

/// Signs roster version 0, which the officer has confirmed. Saves the consortium id locally, since the shared directory is
/// untrusted.
fn sign_draft_and_save_id(folder: &CeremonyDirectory, draft: &CeremonyDraft, holder: &Keyholder) -> Result<PathBuf> {
    let role = holder.role()?;
    let make = || {
        let signature =
            keyholder::record_and_sign_roster(holder, &draft.consortium(), draft.body.version, draft.digest())?;
        sign_as_officer(holder, &StepBody::new(draft.head, role, CeremonyAction::RosterSignature(signature.signatures)))
    };
    let path =
        folder.create_or_verify_own_step(role, CeremonyRound::Signature, || load_officer_signer(holder), make)?;
    files::write(&holder.directory.join(ID_FILE), format!("{}\n", draft.consortium()).as_bytes())?;
    Ok(path)
}

fn load_officer_signer(holder: &Keyholder) -> Result<StepSigner> {
    Ok(StepSigner::Officer(keyholder::load_officer_public_keys(holder)?))
}

fn load_authority_signer(holder: &Keyholder, name: &str) -> Result<StepSigner> {
    Ok(StepSigner::Authority(AuthorityKey::open(holder.get_or_open_key_store()?, name)?.public_key().clone()))
}

fn sign_as_officer(holder: &Keyholder, step: &StepBody) -> Result<SignedCeremonyStep> {
    Ok(step.attach_officer_signatures(keyholder::sign_as_officer(holder, &step.signing_bytes())?))
}

fn sign_as_authority(holder: &Keyholder, key: &str, step: &StepBody) -> Result<SignedCeremonyStep> {
    Ok(step.attach_authority_signature(holder.sign_p384(key, &step.signing_bytes())?))
}

#[cfg(test)]
mod tests {
    use cresset_crypto::EncryptionKeyPair;
    use cresset_protocol::membership::roster::RosterBody;
    use cresset_protocol::signing::P384PublicKey;

    use super::*;

    /// The root's holder writes the draft alone, so the officers must reject any deviation from the plan and keys.
    #[test]
    fn a_dishonest_root_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let holder = |name: &str, role: &str| {
            let path = directory.path().join(name).join("holder.toml");
            std::fs::create_dir(path.parent().unwrap()).unwrap();
            std::fs::write(&path, format!("{role}[keystore]\nkind = \"file\"\ndirectory = \"keys\"\n")).unwrap();
            Keyholder::open(&path).unwrap()
        };
        let plan = CeremonyPlan::parse("name = \"Test\"\nofficers = [\"officer-1\"]").unwrap();
        let folder = CeremonyDirectory::create_or_reopen(&directory.path().join("folder"), plan).unwrap();
        create_officer_keys(&folder, &holder("officer-1", "role = \"officer-1\"\n")).unwrap();
        create_issuing_key(&folder, &holder("issuing", "")).unwrap();
        let seated = folder.load_keys().unwrap();
        let root = holder("root", "");
        let now = clock::now();
        let key = AuthorityKey::open_or_create(root.get_or_open_key_store().unwrap(), ROOT_KEY).unwrap();
        let certificate = sign_root_certificate(&key, None, "Test", now).unwrap();

        let draft = |certified: &P384PublicKey, change: &dyn Fn(&mut RosterBody)| {
            let issuing = CertificateDer(sign_issuing_certificate(&key, certified, "Test", now).unwrap());
            let mut body = seated.build_roster_body(&certificate, [1; 32], now);
            change(&mut body);
            let act = CeremonyAction::Draft {
                root: CertificateDer(certificate.clone()),
                issuing,
                body: seated.encode_roster_body(&body).unwrap(),
            };
            let step = sign_as_authority(&root, ROOT_KEY, &StepBody::new(seated.head, ROOT, act)).unwrap();
            CeremonyDraft::verify_draft_round(&seated, &step).err()
        };
        assert!(draft(&seated.issuing, &|_| {}).is_none());
        assert!(matches!(draft(key.public_key(), &|_| {}), Some(CeremonyError::OtherIssuingKey)));
        let other = EncryptionKeyPair::generate().unwrap().public().clone();
        let changes: [&dyn Fn(&mut RosterBody); 4] = [
            &|body| body.name = "Other".to_owned(),
            &|body| body.expires.0 += 1,
            &|body| body.root_certificate = [2; 32],
            &|body| body.officers[0].encryption = other.clone(),
        ];
        for change in changes {
            assert!(matches!(draft(&seated.issuing, change), Some(CeremonyError::NotAsPlanned)));
        }
    }
}
