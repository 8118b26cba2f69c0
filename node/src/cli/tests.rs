//! Rules for the whole tree of commands, and the earlier spellings.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory, FromArgMatches};

use super::arguments::Cli;
use super::command_list::list_commands;
use super::help::HELP;
use super::spellings::{COMMANDS, EMPTIED, OPTIONS, find_move, join_path, to_shown};
use super::tree::{arrange_commands, to_declared_matches};

const TOP_LEVEL_MAX: usize = 30;
/// Words for which the tree has `list`, `show`, `add`, `remove`, `approve` or `reject`.
const SYNONYMS: &[&str] = &[
    "ls", "view", "info", "create", "new", "declare", "delete", "rm", "drop", "retract", "accept", "release", "refuse",
    "deny", "decline",
];

fn program() -> Command {
    HELP.add_help_and_completions(arrange_commands(Cli::command()))
}

/// Every command that some `--help` lists, with its path.
fn list_visible(parent: &Command, path: &str) -> Vec<(String, Command)> {
    let mut found = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = join_path(path, command.get_name());
        found.extend(list_visible(command, &path));
        found.push((path, command.clone()));
    }
    found
}

fn find<'c>(root: &'c Command, path: &str) -> &'c Command {
    let found = path.split(' ').try_fold(root, |parent, name| parent.find_subcommand(name));
    found.unwrap_or_else(|| panic!("there is no `{path}`"))
}

/// What a command line means, as the debug text of its arguments.
fn parse(program: &Command, line: &str) -> String {
    let parts = line.split('"').enumerate();
    let words = parts.flat_map(|(at, part)| if at % 2 == 0 { part.split_whitespace().collect() } else { vec![part] });
    let words = Vec::from_iter(words.take_while(|word| !matches!(*word, ">" | "|")).map(OsString::from));

    let matches = program.clone().try_get_matches_from(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
    let matches = to_declared_matches(Cli::command, matches, words).unwrap();
    format!("{:?}", Cli::from_arg_matches(&matches).unwrap())
}

#[test]
fn the_command_line_is_coherent() {
    program().debug_assert();
}

#[test]
fn every_command_has_a_group_and_an_example_that_parses() {
    assert_eq!(HELP.find_problems(&arrange_commands(Cli::command())), [""; 0]);
}

#[test]
fn the_help_lists_at_most_30_commands() {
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

#[test]
fn every_declared_command_is_shown_once_and_keeps_its_place() {
    let program = program();
    let visible = Vec::from_iter(list_visible(&program, "").into_iter().map(|(path, _)| path));
    assert_eq!(BTreeSet::from_iter(&visible).len(), visible.len());

    for listed in list_commands(Cli::command()).commands {
        let (declared, shown) = (listed.declared.as_str(), listed.shown.as_str());
        let is_unlisted = ["signer", "commands"].contains(&declared) || EMPTIED.contains(&declared);
        assert_eq!(visible.contains(&listed.shown), !is_unlisted, "{shown}");
        assert!(declared == shown || !visible.contains(&listed.declared), "{declared}");

        let options = |path| format!("{:?}", Vec::from_iter(find(&program, path).get_arguments()));
        assert_eq!(options(declared), options(shown));
    }
}

#[test]
fn every_earlier_spelling_has_help_that_names_the_current_one() {
    let program = program();
    for (old, new) in COMMANDS {
        assert_eq!(to_shown(old), *new);

        let words = ["cresset"].into_iter().chain(old.split(' ')).chain(["--help"]);
        let help = program.clone().try_get_matches_from(words).unwrap_err().to_string();
        assert!(help.contains(&format!("Usage: cresset {old}")), "{help}");
        assert!(help.contains(&format!("earlier spelling of `cresset {new}`")), "{help}");
    }
}

#[test]
fn every_example_means_the_same_in_its_earlier_spelling() {
    let program = program();
    let mut untested = BTreeSet::from_iter(COMMANDS.iter().map(|(old, _)| *old));
    for example in HELP.examples {
        let line = example.strip_prefix("cresset ").unwrap();
        let Some((old, new)) = find_move(line) else { continue };
        let earlier = example.replacen(new, old, 1);

        // A period such as `7d` is read relative to the clock, which may tick between the two.
        let is_same = || parse(&program, example) == parse(&program, &earlier);
        assert!(is_same() || is_same(), "`{example}` differs from `{earlier}`");
        untested.remove(old);
    }
    assert_eq!(untested, BTreeSet::new());
}

#[test]
fn earlier_options_are_hidden_aliases() {
    let program = program();
    for &(command, old, new) in OPTIONS {
        let option = find(&program, command).get_arguments().find(|option| option.get_long() == Some(new));
        assert_eq!(option.and_then(Arg::get_aliases), Some(vec![old]), "{command}");
    }
    assert_eq!(parse(&program, "cresset search --country EE,LU"), parse(&program, "cresset search --from EE,LU"));
    assert_eq!(parse(&program, "cresset evidence --write out"), parse(&program, "cresset audit evidence -o out"));
}

#[test]
fn global_options_may_stand_anywhere_and_values_may_look_like_commands() {
    let program = program();
    let expected = parse(&program, "cresset --json --config hub backup hub");
    for line in [
        "cresset --json --config hub hub backup hub",
        "cresset hub --config=hub --json backup hub",
        "cresset --json hub --json backup --config hub hub",
        "cresset --config backup hub --config hub backup --json -- hub",
    ] {
        assert_eq!(parse(&program, line), expected, "{line}");
    }

    assert!(parse(&program, "cresset review --json waiting").contains("command: Some(Waiting)"));
    assert!(parse(&program, "cresset publish review waiting.json").contains("command: None"));
}
