//! Compares the program's commands with the cases, so that a new command cannot be forgotten.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::cases::RestrictionCase;
use crate::command_list::list_commands;
use crate::process::Programs;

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
    include_str!("../../../../crates/features/proposals/commands.toml"),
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
    let listed = list_commands(programs.command("cresset"))?;
    let commands = listed.iter().filter(|command| !command.group);
    let commands: BTreeSet<&str> = commands.map(|command| command.declared.as_str()).collect();

    let tested = cases.filter_map(|case| find_command(&commands, &case.command)).collect();
    let tables = TABLES.iter().copied().map(toml::from_str).collect::<Result<Vec<CommandTable>, _>>()?;
    let known = list_classified_commands(&tested, &tables);

    let unknown = &commands - &known;
    ensure!(unknown.is_empty(), "give each of {unknown:?} a case, or list it in commands.toml if it restricts nothing");
    ensure!(known == commands, "these commands no longer exist: {:?}", &known - &commands);
    Ok(commands.len())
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
