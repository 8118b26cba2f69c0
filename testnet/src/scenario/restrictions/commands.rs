//! Compares the program's commands with the cases, so that a new command cannot be forgotten.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::cases::RestrictionCase;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::release::parse_subcommands;

pub(crate) const TABLES: &[&str] = &[
    include_str!("../../../../crates/app/control/commands.toml"),
    include_str!("../../../../crates/features/alerts/commands.toml"),
    include_str!("../../../../crates/features/analysis/commands.toml"),
    include_str!("../../../../crates/features/attachments/commands.toml"),
    include_str!("../../../../crates/features/constituents/commands.toml"),
    include_str!("../../../../crates/features/csaf/commands.toml"),
    include_str!("../../../../crates/features/feeds/commands.toml"),
    include_str!("../../../../crates/features/lake/commands.toml"),
    include_str!("../../../../crates/features/matching/commands.toml"),
    include_str!("../../../../crates/features/misp/commands.toml"),
    include_str!("../../../../crates/features/notify/commands.toml"),
    include_str!("../../../../crates/features/report/commands.toml"),
    include_str!("../../../../crates/features/siem/commands.toml"),
    include_str!("../../../../crates/features/taxii/commands.toml"),
    include_str!("../../../../crates/features/transfer/commands.toml"),
];

/// The commands of one crate that need no case.
#[derive(Deserialize)]
struct CommandTable {
    /// Commands that read, set up, add or allow. Undoing them in a restore exposes nothing.
    not_restricting: Vec<String>,
    /// Maps each untested command to a tested one that is persisted the same way: as a version, withdrawal or journal row.
    #[serde(default)]
    covered_by: BTreeMap<String, String>,
}

/// Fails if the program has a command that is not classified, or lacks one that is. Returns the number of commands.
pub(super) fn check_all_commands_are_classified<'c>(
    programs: &Programs,
    cases: impl Iterator<Item = &'c RestrictionCase>,
) -> Result<usize> {
    let listed = list_commands(programs, &[])?;
    let commands: BTreeSet<&str> = listed.iter().map(String::as_str).collect();

    let tested = cases.filter_map(|case| find_command(&commands, &case.command)).collect();
    let tables = TABLES.iter().copied().map(toml::from_str).collect::<Result<Vec<CommandTable>, _>>()?;
    let known = list_classified_commands(&tested, &tables);

    let unknown = &commands - &known;
    ensure!(unknown.is_empty(), "give each of {unknown:?} a case, or list it in commands.toml if it restricts nothing");
    ensure!(known == commands, "these commands no longer exist: {:?}", &known - &commands);
    Ok(commands.len())
}

/// The commands at and below `path` that do more than group others.
fn list_commands(programs: &Programs, path: &[&str]) -> Result<Vec<String>> {
    let output = run_expecting_exit_codes(programs.command("cresset").args(path).arg("--help"), &[0])?;
    let help = String::from_utf8(output.stdout)?;

    let needs_subcommand = help.lines().any(|line| line.starts_with("Usage:") && line.ends_with("<COMMAND>"));
    let mut commands = Vec::new();
    if !path.is_empty() && !needs_subcommand {
        commands.push(path.join(" "));
    }

    for subcommand in parse_subcommands(&help) {
        commands.extend(list_commands(programs, &[path, &[subcommand]].concat())?);
    }
    Ok(commands)
}

/// Finds the longest of `commands` with which a command line begins.
fn find_command<'a>(commands: &BTreeSet<&'a str>, line: &str) -> Option<&'a str> {
    let line = format!("{line} ");
    commands.iter().copied().rfind(|command| line.starts_with(&format!("{command} ")))
}

/// The commands that are tested, are covered by a tested one, or restrict nothing.
fn list_classified_commands<'a>(tested: &BTreeSet<&'a str>, tables: &'a [CommandTable]) -> BTreeSet<&'a str> {
    let mut known = tested.clone();
    for table in tables {
        let covered = table.covered_by.iter().filter(|(_, other)| tested.contains(other.as_str()));
        known.extend(covered.map(|(command, _)| command).chain(&table.not_restricting).map(String::as_str));
    }
    known
}
