//! Compatibility with released versions (`testnet/releases/README.md`).
//!
//! A release is frozen once, with its own programs: an archive of the files they wrote, and transcripts of what they answer about
//! those files. Checking runs the same calls with today's programs, which must still give every recorded fact.

mod call;
mod facts;
mod freeze;
mod transcript;
mod workspace;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;

use self::transcript::Transcript;
use self::workspace::Workspace;
use crate::process::Programs;

/// Facts that later versions drop on purpose, in a release's folder.
const CORRECTIONS: &str = "corrections.txt";
/// Extension of a transcript, and of the list of calls that it is recorded from.
const TRANSCRIPT: &str = "transcript";
/// Missing facts that an error lists.
const MISSING_SHOWN: usize = 40;

#[derive(Debug, Subcommand)]
pub(crate) enum ReleaseCommand {
    /// Archive the files that a release writes, and record its answers. What the folder already holds is kept.
    Freeze {
        /// Folder of the release, for example testnet/releases/1.0.0.
        release: PathBuf,
        /// Directory with the released cresset, cresset-pki and cresset-audit.
        #[arg(long, value_name = "DIRECTORY")]
        programs: PathBuf,
    },
    /// Check that the current programs open a frozen release's files and still give its answers.
    Check {
        /// Folder of the release.
        release: PathBuf,
        /// Check only the transcript with this name.
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
    },
}

/// Runs a command; `scratch` is a directory that does not exist yet.
pub(crate) fn run(command: &ReleaseCommand, scratch: &Path) -> Result<()> {
    match command {
        ReleaseCommand::Freeze { release, programs } => {
            freeze(&Programs::in_directory(programs)?, &std::path::absolute(release)?, scratch)
        }
        ReleaseCommand::Check { release, only } => check(&std::path::absolute(release)?, only.as_deref(), scratch),
    }
}

fn freeze(programs: &Programs, release: &Path, scratch: &Path) -> Result<()> {
    let recipe = release.with_file_name("recipe");
    std::fs::create_dir_all(release)?;
    std::fs::create_dir_all(scratch)?;
    if !release.join(workspace::ARCHIVE).exists() {
        freeze::archive(programs, &recipe, release, &scratch.join("network"))?;
    }
    for (name, calls) in transcripts(&recipe)? {
        let file = release.join(&name).with_extension(TRANSCRIPT);
        if !file.exists() {
            let recorded = replay(&calls, programs, release, &scratch.join(&name))?;
            std::fs::write(&file, recorded.to_string())?;
            println!("{name}: recorded {} facts of {} calls", recorded.fact_count(), recorded.steps.len());
        }
    }
    Ok(())
}

fn check(release: &Path, only: Option<&str>, scratch: &Path) -> Result<()> {
    let programs = Programs::with_keys_in_files()?;
    let corrections = std::fs::read_to_string(release.join(CORRECTIONS)).unwrap_or_default();
    let corrections: BTreeSet<&str> = corrections.lines().collect();
    let mut selected = transcripts(release)?;
    selected.retain(|(name, _)| only.is_none_or(|only| only == name));
    ensure!(!selected.is_empty(), "`{}` has no such transcript", release.display());
    for (name, recorded) in selected {
        let mut missing = recorded.missing_from(&replay(&recorded, &programs, release, &scratch.join(&name))?);
        missing.retain(|fact| !corrections.contains(fact.as_str()));
        ensure!(
            missing.is_empty(),
            "{name}: {} facts of the release no longer hold:\n{}\n\
             hint: if the release's answer was wrong, copy the line into {} under a comment that says why",
            missing.len(),
            missing[..missing.len().min(MISSING_SHOWN)].join("\n"),
            release.join(CORRECTIONS).display(),
        );
        println!("{name}: {} facts of {} calls checked", recorded.fact_count(), recorded.steps.len());
    }
    Ok(())
}

/// Runs a transcript's calls on a fresh copy of the release's files.
fn replay(calls: &Transcript, programs: &Programs, release: &Path, directory: &Path) -> Result<Transcript> {
    let mut workspace = Workspace::unpack(programs, release, directory)?;
    calls.record(|line| call::run(&mut workspace, line).with_context(|| format!("`{line}`")))
}

/// The transcripts of a folder, by name.
fn transcripts(folder: &Path) -> Result<Vec<(String, Transcript)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot read `{}`", folder.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == TRANSCRIPT) {
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            found.push((name, Transcript::parse(&std::fs::read_to_string(&path)?)?));
        }
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(found)
}
