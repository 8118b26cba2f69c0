//! Compatibility with released versions (`testnet/releases/README.md`).
//!
//! Freezing a release archives the files that its programs wrote, and records their responses in transcripts. A check repeats those
//! calls with the current programs, which must reproduce every recorded fact.

mod bridge;
mod call;
mod facts;
mod files;
mod freeze;
mod history;
mod http;
mod increments;
mod lake;
mod large;
mod partners;
mod transcript;
mod workspace;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Subcommand;

pub(crate) use self::bridge::PARTNER_ROSTER;
pub(crate) use self::facts::parse_subcommands;
use self::transcript::{Facts, Transcript, is_fact_satisfied};
pub(crate) use self::workspace::UnpackedRelease;
use self::workspace::Workspace;
use crate::eventually::poll_until_some;
use crate::process::Programs;

/// Facts that later versions drop on purpose, in a release's directory.
const CORRECTIONS: &str = "corrections.txt";
/// Begins a line of the corrections with a fact that must hold instead.
const INSTEAD: &str = "instead: ";
/// Begins a line `OLD -> NEW` of the corrections: calls take this upgrade step, and must then give their recorded facts.
const UPGRADE: &str = "upgrade: ";
/// Extension of a transcript, and of the list of calls that it is recorded from.
const TRANSCRIPT: &str = "transcript";
/// Missing facts that an error lists.
const MISSING_SHOWN: usize = 40;
/// How long a hub gets for its background work before an `eventually` call is recorded. A check waits for the facts instead.
const SETTLE: Duration = Duration::from_secs(4);

#[derive(Debug, Subcommand)]
pub(crate) enum ReleaseCommand {
    /// Archive the files that a release writes, and record its responses. Existing files are kept.
    Freeze {
        /// Directory of the release, for example testnet/releases/1.0.0.
        release: PathBuf,
        /// Directory with the released cresset, cresset-pki and cresset-audit.
        #[arg(long, value_name = "DIRECTORY")]
        programs: PathBuf,
    },
    /// Check that the current programs open a frozen release's files and respond compatibly.
    Check {
        /// Directory of the release.
        release: PathBuf,
        /// Check only the transcript with this name.
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
        /// Kill the hub again and again while it migrates. For `data` and `postgres`.
        #[arg(long, requires = "only")]
        killed: bool,
    },
}

/// Runs a command; `scratch` is a directory that does not exist yet.
pub(crate) fn run_release_command(command: &ReleaseCommand, scratch: &Path) -> Result<()> {
    match command {
        ReleaseCommand::Freeze { release, programs } => freeze_archive_and_transcripts(
            &Programs::from_directory(programs)?,
            &std::path::absolute(release)?,
            scratch,
        ),
        ReleaseCommand::Check { release, only, killed } => {
            check_release(&std::path::absolute(release)?, only.as_deref(), *killed, scratch)
        }
    }
}

/// The directories of the frozen releases in a directory, by name.
pub(crate) fn list_frozen_releases(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory).with_context(|| format!("cannot read `{}`", directory.display()))?;
    let mut folders = entries.map(|entry| std::path::absolute(entry?.path())).collect::<Result<Vec<_>, _>>()?;
    folders.retain(|folder| workspace::find_archive(folder).is_some());
    ensure!(!folders.is_empty(), "`{}` holds no frozen release", directory.display());
    folders.sort();
    Ok(folders)
}

fn freeze_archive_and_transcripts(programs: &Programs, release: &Path, scratch: &Path) -> Result<()> {
    let recipe = release.with_file_name("recipe");
    std::fs::create_dir_all(release)?;
    std::fs::create_dir_all(scratch)?;
    if workspace::find_archive(release).is_none() {
        freeze::generate_release_data_archive(programs, &recipe, release, &scratch.join("network"))?;
    }
    for (name, calls) in load_transcripts(&recipe)? {
        let file = release.join(&name).with_extension(TRANSCRIPT);
        if !file.exists() {
            let recorded = replay_transcript(&calls, &[], programs, release, &scratch.join(&name), false)?;
            recorded.check_pinned_paths_exist().with_context(|| name.clone())?;
            std::fs::write(&file, recorded.to_string())?;
            println!("{name}: recorded {} facts of {} calls", recorded.fact_count(), recorded.steps.len());
        }
    }
    Ok(())
}

/// Replays a release's transcripts with the current programs, and fails if a recorded fact no longer holds. With
/// `killed`, the hub is first killed repeatedly while it migrates.
fn check_release(release: &Path, only: Option<&str>, killed: bool, scratch: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;

    // Corrections name facts that were dropped on purpose, and facts that must hold instead.
    let corrections = std::fs::read_to_string(release.join(CORRECTIONS)).unwrap_or_default();
    let corrections: BTreeSet<&str> = corrections.lines().collect();
    let upgrades = Vec::from_iter(corrections.iter().filter_map(|line| line.strip_prefix(UPGRADE)?.split_once(" -> ")));

    for (name, recorded) in load_corrected_transcripts(release, only, &corrections)? {
        let needs_postgres = recorded.steps.iter().any(|(call, _)| call.starts_with("postgres "));
        if needs_postgres && crate::postgres::find_newest_program_directory().is_none() {
            crate::skip::report_skip_or_fail(&format!("the transcript `{name}`"), "PostgreSQL", "postgres")?;
            continue;
        }

        let replayed = replay_transcript(&recorded, &upgrades, &programs, release, &scratch.join(&name), killed)?;
        let mut missing = recorded.list_missing_facts(&replayed);
        missing.retain(|fact| !corrections.contains(fact.as_str()));
        check_no_recorded_facts_missing(release, &name, &missing)?;
        println!("{name}: {} facts of {} calls checked", recorded.fact_count(), recorded.steps.len());
    }
    Ok(())
}

/// Loads a release's transcripts, or `only` one, with the facts that `corrections` require instead of dropped ones.
fn load_corrected_transcripts(
    release: &Path,
    only: Option<&str>,
    corrections: &BTreeSet<&str>,
) -> Result<Vec<(String, Transcript)>> {
    let mut selected = load_transcripts(release)?;
    for replacement in corrections.iter().filter_map(|line| line.strip_prefix(INSTEAD)) {
        let mut is_used = false;
        for (_, recorded) in &mut selected {
            is_used |= recorded.add_required_fact(replacement);
        }
        ensure!(is_used, "{CORRECTIONS}: no transcript has the call of `{replacement}`");
    }

    selected.retain(|(name, _)| only.is_none_or(|only| only == name));
    ensure!(!selected.is_empty(), "`{}` has no such transcript", release.display());
    Ok(selected)
}

/// Fails with the first of the `missing` facts of the transcript `name`, if there are any.
fn check_no_recorded_facts_missing(release: &Path, name: &str, missing: &[String]) -> Result<()> {
    ensure!(
        missing.is_empty(),
        "{name}: {} facts of the release no longer hold:\n{}\n\
             hint: if the release's answer was wrong, copy the line into {} under a comment that says why",
        missing.len(),
        missing[..missing.len().min(MISSING_SHOWN)].join("\n"),
        release.join(CORRECTIONS).display(),
    );
    Ok(())
}

/// Runs a transcript's calls on a fresh copy of the release's files. With `kill`, its migration is interrupted first.
fn replay_transcript(
    calls: &Transcript,
    upgrades: &[(&str, &str)],
    programs: &Programs,
    release: &Path,
    directory: &Path,
    mut kill: bool,
) -> Result<Transcript> {
    let mut workspace = Workspace::unpack(programs, release, directory)?;
    calls.rerecord_calls(|line, recorded| {
        // These calls put the store in place.
        if !line.starts_with("postgres ") && !line.starts_with("remove ") && std::mem::take(&mut kill) {
            println!("killed the hub {} times", workspace.kill_repeatedly_during_startup()?);
        }
        let line = upgrades.iter().fold(line.to_owned(), |line, (old, new)| line.replace(old, new));
        run_call_until_settled(&mut workspace, &line, recorded).with_context(|| format!("`{line}`"))
    })
}

fn run_call_until_settled(workspace: &mut Workspace, line: &str, recorded: &Facts) -> Result<Facts> {
    if line.starts_with(call::EVENTUALLY) {
        if recorded.is_empty() {
            std::thread::sleep(SETTLE);
        }
        let settled = poll_until_some("the recorded answer", call::DEADLINE, || {
            Ok(Some(call::run_transcript_line(workspace, line)?)
                .filter(|now| recorded.iter().all(|fact| is_fact_satisfied(fact, now))))
        });
        // On timeout, fall through and call once more to report the missing facts.
        if settled.is_ok() {
            return settled;
        }
    }
    call::run_transcript_line(workspace, line)
}

/// The transcripts of a directory, by name.
fn load_transcripts(folder: &Path) -> Result<Vec<(String, Transcript)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot read `{}`", folder.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == TRANSCRIPT) {
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            found.push((name, Transcript::parse(&read_with_includes(&path)?)?));
        }
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(found)
}

/// The text of a file, with each line `include FILE` replaced by the text of that file beside it.
fn read_with_includes(path: &Path) -> Result<String> {
    let read = |path: &Path| std::fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()));
    let expand = |line: &str| match line.strip_prefix("include ") {
        Some(name) => read(&path.with_file_name(name)),
        None => Ok(format!("{line}\n")),
    };
    read(path)?.lines().map(expand).collect()
}
