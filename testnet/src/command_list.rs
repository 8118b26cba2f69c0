//! The commands of `cresset`, with the hidden ones that its help does not list.

use std::process::Command;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::process::run_expecting_exit_codes;

const USAGE: i32 = 2;

/// A command in the output of `cresset commands`.
#[derive(Deserialize)]
pub(crate) struct ListedCommand {
    /// Its first spelling, which `commands.toml` uses.
    pub(crate) declared: String,
    /// Its spelling in the help.
    shown: String,
    /// Whether it does nothing without a subcommand.
    pub(crate) group: bool,
    /// The options that its help does not list, as `--NAME` or `--NAME VALUE`.
    pub(crate) hidden_options: Vec<String>,
}

/// Empty for a release up to 0.4.0, whose help lists all of its commands.
pub(crate) fn list_commands(mut cresset: Command) -> Result<Vec<ListedCommand>> {
    #[derive(Deserialize)]
    struct CommandList {
        commands: Vec<ListedCommand>,
    }

    let output = run_expecting_exit_codes(cresset.args(["--json", "commands"]), &[0, USAGE])?;
    if !output.status.success() {
        return Ok(Vec::new());
    }
    let list: CommandList =
        serde_json::from_slice(&output.stdout).context("unexpected output of `cresset commands`")?;
    Ok(list.commands)
}

/// Spells a command line, which begins with a declared command, as the help does.
pub(crate) fn to_shown_spelling(commands: &[ListedCommand], line: &str) -> String {
    let matching = commands.iter().filter_map(|command| Some((command, line.strip_prefix(&command.declared)?)));
    let whole_words = matching.filter(|(_, rest)| rest.is_empty() || rest.starts_with(' '));
    let closest = whole_words.min_by_key(|(_, rest)| rest.len());
    closest.map_or_else(|| line.to_owned(), |(command, rest)| format!("{}{rest}", command.shown))
}
