//! Compares the program's commands with the cases, so that a new command cannot be forgotten.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::cases::Case;
use crate::process::{Programs, run};

/// Commands that read, set up, add or allow. A restore that undoes one of them serves nothing that was taken away.
const NOT_RESTRICTING: &str = "\
    account add, account enable, account export, account grant, account list, \
    alert ack, alert answer, alert ask, alert early-warning, alert list, alert messages, alert send, alert show, \
    attachment add, attachment approve, attachment drop, attachment get, attachment list, \
    backup, benign allow, benign list, blocklist accept, blocklist status, \
    completions, concerns, config check, console link, contacts, contacts copy, contacts renew, \
    contribution list, contribution publish, contribution show, doctor, enrol finish, enrol request, evidence, \
    exploited import, exploited list, exploited show, export, gate open, held, impact, init, \
    lake export, lake status, legal-hold list, list, log, log export-tiles, log fsck, log prove, lookup, \
    marking, match approve, match ask, match list, match reveal, match show, migrate, \
    misp list, misp pull, misp push, misp status, misp test, next-generation, notify status, notify test, \
    openapi, orders, peer unblock, peers, plan approve, plan show, \
    policy check, policy explain, policy history, policy show, policy test, policy what-got, policy why-not, \
    publish reassess, publish waiting, recover, related, release start, renew, report, restore, \
    review list, review release, review show, roster consent, run, search, show, siem status, status, \
    sites accept, sites list, subject allow, subject find, taxii poll, taxii status, \
    transfer key, transfer resend, transfer resume, transfer status, withdrawals, withdrawals allow";

/// Commands that are not run, each with one that survives in the same way: as a version, a withdrawal or a row of the journal.
const COVERED_BY: &[(&str, &str)] = &[
    ("alert false-positive", "alert clear"),
    ("alert update", "alert clear"),
    ("contacts state", "contacts erase"),
    ("misp withdraw", "withdraw"),
    ("policy rollback", "policy adopt"),
    ("publish confirm", "publish"),
    ("transfer import-roster", "benign add"),
];

/// Fails if the program has a command that is not classified, or lacks one that is. Returns the number of commands.
pub(super) fn check<'c>(programs: &Programs, cases: impl Iterator<Item = &'c Case>) -> Result<usize> {
    let mut commands = BTreeSet::new();
    collect(programs, "", &mut commands)?;
    let commands: BTreeSet<&str> = commands.iter().map(String::as_str).collect();
    let command_of = |case: &Case| {
        let line = format!("{} ", case.order);
        commands.iter().copied().rfind(|command| line.starts_with(&format!("{command} ")))
    };
    let tested: BTreeSet<&str> = cases.filter_map(command_of).collect();
    let covered = COVERED_BY.iter().filter(|(_, other)| tested.contains(other)).map(|(command, _)| *command);
    let known: BTreeSet<&str> = NOT_RESTRICTING.split(", ").chain(covered).chain(tested.iter().copied()).collect();
    let unknown = &commands - &known;
    ensure!(unknown.is_empty(), "give each of {unknown:?} a case, or list it in {} if it restricts nothing", file!());
    ensure!(known == commands, "these commands no longer exist: {:?}", &known - &commands);
    Ok(commands.len())
}

/// Adds a command and all below it, as their help lists them.
fn collect(programs: &Programs, command: &str, commands: &mut BTreeSet<String>) -> Result<()> {
    let output = run(programs.command("cresset").args(command.split_whitespace()).arg("--help"), &[0])?;
    let help = String::from_utf8(output.stdout)?;
    let is_group = help.lines().any(|line| line.starts_with("Usage:") && line.ends_with("<COMMAND>"));
    if !is_group && !command.is_empty() {
        commands.insert(command.to_owned());
    }
    let sections = help.split("\n\n").filter(|section| command.is_empty() || section.starts_with("Commands:"));
    let rows = sections.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    for (name, _) in rows {
        if name.starts_with(char::is_lowercase) && !name.contains(' ') && name != "help" {
            collect(programs, format!("{command} {name}").trim(), commands)?;
        }
    }
    Ok(())
}
