//! Help that is grouped by task and has an example for every command.

use clap::{Arg, Command, value_parser};
use clap_complete::Shell;

pub(crate) const COMPLETIONS: &str = "completions";

/// What a program adds to the help that clap derives.
#[derive(Clone, Copy, Debug)]
pub struct HelpLayout {
    /// Headings of the top-level help, each with its commands. Commands that are not named appear under "Other".
    pub groups: &'static [(&'static str, &'static [&'static str])],
    /// Whole command lines, with the command directly after the program's name. Each is shown in the help of that command.
    pub examples: &'static [&'static str],
}

impl HelpLayout {
    /// Adds groups, examples, a heading for global options, and the `completions` command.
    pub fn add_help_and_completions(&self, command: Command) -> Command {
        let name = command.get_name().to_owned();
        let shell = Arg::new("shell").value_name("SHELL").required(true).value_parser(value_parser!(Shell));
        let completions = Command::new(COMPLETIONS)
            .about("Print a shell completion script")
            .arg(shell.help("The shell to print it for"))
            .after_help(format!("Example:\n  {name} completions bash > /etc/bash_completion.d/{name}"));
        let command = command
            .mut_args(|arg| if arg.is_global_set() { arg.help_heading("Global options") } else { arg })
            .mut_subcommands(|sub| self.attach_examples_recursively(&name, sub))
            .subcommand(completions);
        let template = format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}Global options:\n{{options}}{{after-help}}",
            self.render_overview(&command)
        );
        command.help_template(template)
    }

    /// Lists defects for a program's tests: commands without a group or an example, and examples that do not parse.
    pub fn find_problems(&self, command: &Command) -> Vec<String> {
        let mut problems = Vec::new();
        for sub in visible_subcommands(command) {
            if !self.is_command_in_help_group(sub) {
                problems.push(format!("`{}` is in no group", sub.get_name()));
            }
            self.find_missing_examples(command.get_name(), sub, &mut problems);
        }
        let grouped = self.groups.iter().flat_map(|(_, names)| *names);
        let unknown = grouped.filter(|name| command.find_subcommand(name).is_none());
        problems.extend(unknown.map(|name| format!("a group names the unknown command `{name}`")));
        for example in self.examples {
            if let Err(error) = command.clone().try_get_matches_from(split_arguments(example)) {
                problems.push(format!("`{example}`: {error}"));
            }
        }
        problems
    }

    fn is_command_in_help_group(&self, command: &Command) -> bool {
        self.groups.iter().any(|(_, names)| names.contains(&command.get_name()))
    }

    fn render_overview(&self, command: &Command) -> String {
        let width = visible_subcommands(command).map(|sub| sub.get_name().len()).max().unwrap_or_default();

        let mut text = String::new();
        for (heading, names) in self.groups {
            let commands: Vec<&Command> = names.iter().filter_map(|name| command.find_subcommand(name)).collect();
            text += &render_section(heading, &commands, width);
        }

        let ungrouped: Vec<&Command> =
            visible_subcommands(command).filter(|sub| !self.is_command_in_help_group(sub)).collect();
        let heading = if self.groups.is_empty() { "Commands" } else { "Other" };
        text + &render_section(heading, &ungrouped, width)
    }

    fn find_examples(&self, path: &str) -> Vec<&'static str> {
        let is_of =
            |example: &&str| example.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
        self.examples.iter().copied().filter(is_of).collect()
    }

    fn attach_examples_recursively(&self, parent: &str, command: Command) -> Command {
        let path = format!("{parent} {}", command.get_name());
        let examples = self.find_examples(&path);
        let command = command.mut_subcommands(|sub| self.attach_examples_recursively(&path, sub));
        let heading = match examples.len() {
            0 => return command,
            1 => "Example",
            _ => "Examples",
        };
        let before = command.get_after_help().map_or_default(|text| format!("{text}\n\n"));
        command.after_help(format!("{before}{heading}:\n  {}", examples.join("\n  ")))
    }

    fn find_missing_examples(&self, parent: &str, command: &Command, problems: &mut Vec<String>) {
        let path = format!("{parent} {}", command.get_name());
        if self.find_examples(&path).is_empty() {
            problems.push(format!("`{path}` has no example"));
        }
        visible_subcommands(command).for_each(|sub| self.find_missing_examples(&path, sub, problems));
    }
}

/// Lists commands under a heading, with their names padded to `width`.
fn render_section(heading: &str, commands: &[&Command], width: usize) -> String {
    let mut lines = String::new();
    for command in commands {
        let about = command.get_about().map_or_default(ToString::to_string);
        lines += &format!("  {:<width$}  {about}\n", command.get_name());
    }
    format!("{heading}:\n{lines}\n")
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|sub| !sub.is_hide_set())
}

/// Splits an example into arguments, up to a redirection or a pipe. Supports only double quotes.
fn split_arguments(example: &str) -> Vec<&str> {
    let parts = example.split('"').enumerate();
    let words = parts.flat_map(|(at, part)| if at % 2 == 0 { part.split_whitespace().collect() } else { vec![part] });
    words.take_while(|word| !matches!(*word, ">" | "|")).collect()
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    const HELP: HelpLayout =
        HelpLayout { groups: &[("Keys", &["key"])], examples: &["tool key new \"two words\" > out"] };

    fn tool() -> Command {
        let key = Command::new("key").about("Manage keys").subcommand(Command::new("new").arg(Arg::new("name")));
        let json = Arg::new("json").long("json").global(true).action(ArgAction::SetTrue);
        Command::new("tool").about("A tool").arg(json).subcommand(key)
    }

    fn help_of(arguments: &[&str]) -> String {
        HELP.add_help_and_completions(tool()).try_get_matches_from(arguments).unwrap_err().to_string()
    }

    #[test]
    fn help_has_groups_examples_and_global_options() {
        let top = help_of(&["tool", "--help"]);
        assert!(top.contains("Keys:\n  key          Manage keys\n\nOther:\n  completions "), "{top}");
        assert!(top.split_once("Global options:\n").unwrap().1.contains("--json"), "{top}");
        let new = help_of(&["tool", "key", "new", "--help"]);
        assert!(new.contains("Global options:\n      --json") && new.contains("Example:\n  tool key new"), "{new}");
    }

    #[test]
    fn gaps_and_wrong_examples_are_found() {
        assert_eq!(HELP.find_problems(&tool()), [""; 0]);
        assert_eq!(HELP.find_problems(&tool().subcommand(Command::new("keys"))).len(), 2);
        assert_eq!(HelpLayout { examples: &["tool key new --size 3"], ..HELP }.find_problems(&tool()).len(), 1);
    }

    #[test]
    fn completions_know_the_commands() {
        let tool = HELP.add_help_and_completions(tool().subcommand(Command::new("keygen").hide(true)));
        let script = String::from_utf8(crate::generate_completions(Shell::Bash, tool)).unwrap();
        assert!(script.contains("--json") && script.contains("new") && !script.contains("keygen"), "{script}");
    }
}
