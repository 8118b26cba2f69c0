//! Builds the tree of commands that people see from the declared one, and leads a command line back to its declaration.
//!
//! A moved command is in the tree twice: as a copy at its new place, and hidden at its declared one. Both therefore
//! have the same options and help, and both reach the same handler.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};

use super::spellings::{COMMANDS, EMPTIED, NOUNS, OPTIONS, find_move, join_path, to_shown};

/// Help lists a command's own subcommands before those that moved to it.
const MOVED_ORDER_START: usize = 100;

/// Adds the nouns, copies each moved command to its new place, and hides it at the declared one.
pub(super) fn arrange_commands(declared: Command) -> Command {
    let declared = respell_options(declared, "");
    let sources = hide_moved_subcommands(declared.clone(), "");
    let nouns = NOUNS
        .iter()
        .map(|(name, about)| Command::new(*name).about(*about).subcommand_required(true).arg_required_else_help(true));

    let mut tree = declared.mut_subcommands(|command| mark_earlier_spelling(command, "", false)).subcommands(nouns);
    for (position, &(old, new)) in COMMANDS.iter().enumerate() {
        let Some(source) = old.split(' ').try_fold(&sources, |parent, name| parent.find_subcommand(name)) else {
            continue;
        };
        let (parent, name) = split_path(new);

        // A command that only changes its verb keeps its position.
        let mut copy = source.clone().name(name).hide(false);
        if to_shown(split_path(old).0) != parent {
            copy = copy.display_order(MOVED_ORDER_START + position);
        }

        let target = parent.split_whitespace().try_fold(&mut tree, |parent, name| parent.find_subcommand_mut(name));
        if let Some(target) = target {
            *target = std::mem::take(target).subcommand(copy);
        }
    }
    tree
}

/// Gives options their shown names, with the declared ones as hidden aliases, and every `--out` its short form.
pub(super) fn respell_options(command: Command, path: &str) -> Command {
    let respell = |mut option: Arg| {
        let row = OPTIONS.iter().find(|(owner, old, _)| *owner == path && option.get_long() == Some(*old));
        if let Some(&(_, old, new)) = row {
            option = option.long(new).alias(old);
        }
        if option.get_long() == Some("out") { option.short('o') } else { option }
    };

    command.mut_args(respell).mut_subcommands(|subcommand| {
        let path = join_path(path, subcommand.get_name());
        respell_options(subcommand, &path)
    })
}

/// Converts what the arranged tree has matched in `arguments` into matches of the declared tree.
pub(super) fn to_declared_matches(
    declare: impl FnOnce() -> Command,
    matches: ArgMatches,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<ArgMatches, clap::Error> {
    let levels = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
    let path = Vec::from_iter(levels.map(|(name, _)| name)).join(" ");
    let Some((old, new)) = find_move(&path) else { return Ok(matches) };

    // Global options between the words move in front of them, where one may then stand twice.
    let declared = respell_options(declare(), "").args_override_self(true);
    let arguments = replace_command_words(&declared, arguments, new, old);
    declared.try_get_matches_from(arguments)
}

/// Replaces the words `from` with `to`. Only global options can stand before or between them.
fn replace_command_words(
    program: &Command,
    arguments: impl IntoIterator<Item = OsString>,
    from: &str,
    to: &str,
) -> Vec<OsString> {
    let with_value = program.get_arguments().filter(|option| option.get_action().takes_values());
    let with_value = Vec::from_iter(with_value.filter_map(Arg::get_long).map(|long| format!("--{long}")));

    let mut arguments = arguments.into_iter();
    let mut replaced = Vec::from_iter(arguments.next());
    for word in from.split(' ') {
        while let Some(option) = arguments.next().filter(|argument| argument != word) {
            // An option's value may look like a command.
            let has_value = with_value.iter().any(|long| option == long.as_str());
            replaced.push(option);
            if has_value {
                replaced.extend(arguments.next());
            }
        }
    }

    replaced.extend(to.split(' ').map(OsString::from));
    replaced.extend(arguments);
    replaced
}

/// Hides every command below this one that has a row of its own.
fn hide_moved_subcommands(command: Command, path: &str) -> Command {
    command.mut_subcommands(|subcommand| {
        let path = join_path(path, subcommand.get_name());
        let is_hidden = subcommand.is_hide_set() || COMMANDS.iter().any(|(old, _)| *old == path);
        hide_moved_subcommands(subcommand.hide(is_hidden), &path)
    })
}

/// Hides a command that has moved, and names its new place in its help. A hidden command still lists its subcommands.
fn mark_earlier_spelling(mut command: Command, parent: &str, is_parent_hidden: bool) -> Command {
    let path = join_path(parent, command.get_name());
    let shown = to_shown(&path);
    if shown != path {
        let before = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        command = command.after_help(format!("{before}This is an earlier spelling of `cresset {shown}`."));
    }

    let is_earlier = shown != path || EMPTIED.contains(&path.as_str());
    if is_earlier && !is_parent_hidden {
        command = command.hide(true);
    }
    command.mut_subcommands(|subcommand| mark_earlier_spelling(subcommand, &path, is_earlier))
}

/// Splits a path into that of the parent and the last name.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once(' ').unwrap_or(("", path))
}
