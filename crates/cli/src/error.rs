//! Errors on stderr: text for people, or one line of JSON.

use std::error::Error;
use std::io;

use clap::error::ErrorKind;
use serde_json::{Value, json};

/// Whether `--json` is among the arguments. Works when they cannot be parsed.
pub fn has_json_flag() -> bool {
    std::env::args_os().skip(1).take_while(|argument| argument != "--").any(|argument| argument == "--json")
}

/// Prints an error with its causes and what to do about it.
pub fn print_error(json: bool, error: &dyn Error, hint: Option<&str>, exit_code: u8) {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let causes: Vec<String> = causes.map(|cause| cause.to_string().trim().to_owned()).collect();
    if json {
        eprintln!("{}", to_json(&error.to_string(), &causes, hint, exit_code));
        return;
    }
    eprintln!("error: {}", [vec![error.to_string()], causes].concat().join(": "));
    if let Some(hint) = hint {
        eprintln!("hint: {hint}");
    }
}

/// Prints help or a usage error, as JSON if `--json` is among the arguments, and ends the process.
pub(crate) fn exit_with_usage(error: &clap::Error) -> ! {
    const USAGE: u8 = 2;
    if !error.use_stderr() {
        exit_if_unwritten(error.print());
        std::process::exit(0);
    }
    if !has_json_flag() {
        error.exit();
    }

    let text = match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => "a command is missing".to_owned(),
        _ => error.to_string(),
    };
    // The first paragraph says what is wrong; usage and tips follow it.
    let message = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
    let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
    eprintln!("{}", to_json(&message, &[], Some("run the command with --help"), USAGE));
    std::process::exit(USAGE.into())
}

/// Ends the process if a write to standard output has failed. A reader that stops early, such as `head`, is no
/// failure, and gives `false`.
pub(crate) fn exit_if_unwritten(written: io::Result<()>) -> bool {
    const FAILURE: u8 = 1;
    let Err(cause) = written else { return true };
    if cause.kind() == io::ErrorKind::BrokenPipe {
        return false;
    }

    let error = io::Error::other(format!("cannot write to stdout: {cause}"));
    let hint = "the command has run, but its output is lost; make room, and repeat it or check what it has changed";
    print_error(has_json_flag(), &error, Some(hint), FAILURE);
    std::process::exit(FAILURE.into())
}

fn to_json(error: &str, causes: &[String], hint: Option<&str>, exit_code: u8) -> Value {
    json!({ "error": error, "causes": causes, "hint": hint, "exit_code": exit_code })
}
