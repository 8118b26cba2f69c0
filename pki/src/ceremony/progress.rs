//! Ceremony support for `init`, `continue` and `status`: finds whose turn it is and runs the user's steps.

use std::path::Path;

use cresset_protocol::ids::ConsortiumId;

use super::folder::{CeremonyDirectory, CeremonyRound, PLAN_FILE};
use super::plan::{ISSUING, ROOT};
use super::{ID_FILE, SIGN_QUESTION, display, turns};
use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::{consent, files};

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
        display::describe_draft(&folder.load_draft()?).iter().for_each(|line| eprintln!("{line}"));
        eprintln!("This certifies your key. The officers must see the same.");
    }
    Ok(())
}

fn run_root_steps(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<()> {
    turns::create_root_and_draft(folder, holder)?;

    let draft = folder.load_draft()?;
    display::describe_draft(&draft).iter().for_each(|line| eprintln!("{line}"));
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
    display::describe_draft(&draft).iter().for_each(|line| eprintln!("{line}"));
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
    super::finish_ceremony(&folder).map(|_| true)
}

fn open_directory_if_plan_exists(path: &Path) -> Result<Option<CeremonyDirectory>> {
    if !path.join(PLAN_FILE).exists() {
        return Ok(None);
    }
    CeremonyDirectory::open(path).map(Some)
}
