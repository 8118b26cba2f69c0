//! Rules for the whole tree of commands.

use clap::{Arg, Command, CommandFactory};

use super::arguments::{Cli, HELP};

const TOP_LEVEL_MAX: usize = 31;
/// Words for which the tree has `list`, `show`, `add`, `remove`, `approve` or `reject`.
const SYNONYMS: &[&str] = &[
    "ls", "view", "info", "create", "new", "declare", "delete", "rm", "drop", "retract", "accept", "release", "refuse",
    "deny", "decline",
];

fn program() -> Command {
    HELP.add_help_and_completions(Cli::command())
}

/// Every command that some `--help` lists, with its path.
fn list_visible(parent: &Command, path: &str) -> Vec<(String, Command)> {
    let mut found = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", command.get_name()).trim_start().to_owned();
        found.extend(list_visible(command, &path));
        found.push((path, command.clone()));
    }
    found
}

#[test]
fn the_command_line_is_coherent() {
    program().debug_assert();
}

#[test]
fn every_command_has_a_group_and_an_example_that_parses() {
    assert_eq!(HELP.find_problems(&Cli::command()), [""; 0]);
}

#[test]
fn the_help_lists_at_most_31_commands() {
    let help = program().render_help().to_string();
    let overview = help.split_once("Global options:").unwrap().0;
    let listed = overview.lines().filter(|line| line.starts_with("  ")).count();

    assert_eq!(listed, program().get_subcommands().filter(|command| !command.is_hide_set()).count(), "{help}");
    assert!(listed <= TOP_LEVEL_MAX, "put the new command below a noun:\n{help}");
}

#[test]
fn nouns_share_their_verbs() {
    for (path, command) in list_visible(&program(), "") {
        assert!(!SYNONYMS.contains(&command.get_name()), "`{path}`: use list, show, add, remove, approve or reject");

        let has = |verb| command.find_subcommand(verb).is_some_and(|found| !found.is_hide_set());
        assert!(!has("reject") || has("approve") || has("add"), "`{path}` can only say no");
        assert!(!command.is_subcommand_required_set() || !list_visible(&command, "").is_empty(), "`{path}` is empty");
    }
}

#[test]
fn commands_share_their_options() {
    for (path, command) in list_visible(&program(), "") {
        for option in command.get_arguments() {
            let Some(long) = option.get_long() else { continue };
            let value = option.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str());

            assert!(!["offset", "page", "skip"].contains(&long), "`{path} --{long}`: use --cursor");
            assert!(!["write", "output"].contains(&long), "`{path} --{long}`: use --out");
            assert!(!["max", "count"].contains(&long), "`{path} --{long}`: use --limit");
            assert!(long != "from" || value != "FILE", "`{path} --from`: use --file");
            assert_eq!(long == "out", option.get_short() == Some('o'), "`{path} --{long}`");
        }

        // A list's filter by publisher is --from. Elsewhere, --country is the country that something is about.
        let has = |long| command.get_arguments().any(|option| option.get_long() == Some(long));
        assert!(!(has("limit") && has("country")), "`{path} --country`: use --from");
    }
}

#[test]
fn every_since_takes_the_same_forms() {
    let mut options = 0;
    for (path, command) in list_visible(&program(), "") {
        let Some(since) = command.get_arguments().find(|it| it.get_long() == Some("since")) else { continue };
        let alone = Command::new("test").arg(Arg::new("since").value_parser(since.get_value_parser().clone()));
        for form in ["7d", "2026", "2026-12", "2026-12-01", "2026-12-01T08:00:00Z", "1790000000"] {
            assert!(alone.clone().try_get_matches_from(["test", form]).is_ok(), "{path} {form}");
        }
        options += 1;
    }
    assert!(options >= 6);
}

/// The system tests find the commands in the help, so they would miss a hidden one.
#[test]
fn only_the_signer_is_hidden() {
    let mut parents = list_visible(&program(), "");
    parents.push((String::new(), program()));

    let subcommands = parents.iter().flat_map(|(_, parent)| parent.get_subcommands());
    let hidden = subcommands.filter(|command| command.is_hide_set()).map(Command::get_name);
    assert_eq!(Vec::from_iter(hidden), ["signer"]);
}
