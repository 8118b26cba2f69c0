//! Internal command-line support for Cresset's programs: help, completions, output, errors, countries, file kinds, periods, keys and deadlines.

pub mod country;
pub mod deadlines;
mod file_kind;
mod help;
pub mod keys;
mod output;
pub mod period;

use clap::{ArgMatches, Command, Parser};
use clap_complete::Shell;

pub use self::output::{has_json_flag, print_error, print_or_exit, write_whole_file};
pub use file_kind::FileKind;
pub use help::HelpLayout;

/// Parses the program's arguments. Ends the process after `--help`, `completions` and a usage error.
pub fn parse_arguments_or_exit<C: Parser>(help: &HelpLayout) -> C {
    convert_matches_or_exit(&parse_matches_or_exit(help.add_help_and_completions(C::command())))
}

/// Parses the arguments without converting them, for a program that changes its command after [`HelpLayout::add_help_and_completions`].
pub fn parse_matches_or_exit(command: Command) -> ArgMatches {
    let matches = command.clone().try_get_matches().unwrap_or_else(|error| output::exit_with_usage(&error));
    if let Some(shell) = matches.subcommand_matches(help::COMPLETIONS).and_then(|sub| sub.get_one::<Shell>("shell")) {
        print_or_exit(&generate_completions(*shell, command));
        std::process::exit(0);
    }
    matches
}

/// Converts parsed arguments into `C`. Exits on a usage error.
pub fn convert_matches_or_exit<C: Parser>(matches: &ArgMatches) -> C {
    C::from_arg_matches(matches).unwrap_or_else(|error| output::exit_with_usage(&error))
}

fn generate_completions(shell: Shell, command: Command) -> Vec<u8> {
    let mut command = remove_hidden_subcommands(command);
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    script
}

/// Completions would offer hidden commands too. clap cannot remove a subcommand, so its parent is built again.
fn remove_hidden_subcommands(command: Command) -> Command {
    let command = command.mut_subcommands(remove_hidden_subcommands);
    if !command.get_subcommands().any(Command::is_hide_set) {
        return command;
    }

    // clap takes static names, and the process ends after printing the script.
    let leak = |text: &str| -> &'static str { text.to_owned().leak() };
    let rebuilt = Command::new(leak(command.get_name()))
        .about(command.get_about().cloned().unwrap_or_default())
        .args(command.get_arguments().cloned())
        .groups(command.get_groups().cloned())
        .subcommands(command.get_subcommands().filter(|sub| !sub.is_hide_set()).cloned());
    match command.get_version() {
        Some(version) => rebuilt.version(leak(version)).disable_version_flag(command.is_disable_version_flag_set()),
        None => rebuilt,
    }
}
