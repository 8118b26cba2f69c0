//! `cresset commands`: every command, hidden or not, for the tools that must not miss one.

use clap::Command;
use cresset_api::Table;
use cresset_cli::HelpLayout;
use serde::Serialize;

use super::spellings::{COMMANDS, OPTIONS, join_path, to_shown};
use super::tree::respell_options;

#[derive(Serialize)]
pub(super) struct CommandList {
    pub(super) commands: Vec<ListedCommand>,
    /// The commands and options whose spelling has changed.
    renamed: Vec<Renaming>,
}

#[derive(Serialize)]
pub(super) struct ListedCommand {
    /// Its first spelling, which `commands.toml` uses.
    pub(super) declared: String,
    /// Its spelling in `--help`.
    pub(super) shown: String,
    /// Whether it does nothing without a subcommand.
    group: bool,
    /// The options that it takes and `--help` does not list, as `--NAME` or `--NAME VALUE`.
    hidden_options: Vec<String>,
}

#[derive(Serialize)]
struct Renaming {
    earlier: String,
    current: String,
}

impl CommandList {
    pub(super) fn render(&self) -> String {
        let mut table = Table::with_heading(0, &["command", "earlier spelling"]);
        for ListedCommand { declared, shown, .. } in &self.commands {
            table.add_row([shown, if declared == shown { "" } else { declared }]);
        }
        table.render()
    }
}

/// Lists the commands of the declared tree, and `completions`.
pub(super) fn list_commands(declared: Command) -> CommandList {
    let mut commands = Vec::new();
    collect_subcommands(&HelpLayout::NONE.add_help_and_completions(respell_options(declared, "")), "", &mut commands);

    let moved = COMMANDS.iter().map(|(old, new)| Renaming { earlier: (*old).to_owned(), current: (*new).to_owned() });
    let options = OPTIONS.iter().map(|(command, old, new)| Renaming {
        earlier: format!("{command} --{old}"),
        current: format!("{} --{new}", to_shown(command)),
    });
    CommandList { commands, renamed: moved.chain(options).collect() }
}

fn collect_subcommands(parent: &Command, path: &str, commands: &mut Vec<ListedCommand>) {
    for command in parent.get_subcommands() {
        let declared = join_path(path, command.get_name());
        commands.push(ListedCommand {
            declared: declared.clone(),
            shown: to_shown(&declared),
            group: command.is_subcommand_required_set(),
            hidden_options: list_hidden_options(command),
        });
        collect_subcommands(command, &declared, commands);
    }
}

fn list_hidden_options(command: &Command) -> Vec<String> {
    let mut options = Vec::new();
    for option in command.get_arguments() {
        let operand = if option.get_action().takes_values() { " VALUE" } else { "" };
        options.extend(option.get_aliases().unwrap_or_default().iter().map(|alias| format!("--{alias}{operand}")));
    }
    options
}
