//! Writes a command's result to standard output or a file, and its error to standard error, as text or one line of JSON.
//!
//! A failure to write is neither silent nor destructive.

use std::error::Error;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process;

use clap::error::ErrorKind;
use serde_json::{Value, json};

/// Writes to standard output, and ends the process if that fails. Returns `false` if the reader has closed the pipe.
pub fn print_or_exit(bytes: &[u8]) -> bool {
    let mut stdout = io::stdout().lock();
    exit_if_unwritten(stdout.write_all(bytes).and_then(|()| stdout.flush()))
}

/// Creates or replaces a file. If that fails, an earlier file stays as it was.
///
/// The result has no permission that `mode` or the earlier file lacks.
pub fn write_whole_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let (target, mode) = match fs::metadata(path) {
        // A device or a pipe cannot be replaced.
        Ok(earlier) if !earlier.is_file() => return fs::write(path, bytes),
        Ok(earlier) => (fs::canonicalize(path)?, mode & earlier.permissions().mode()),
        Err(_) => (std::path::absolute(path)?, mode),
    };

    let directory = target.parent().unwrap_or(&target);
    let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(directory)?;
    file.as_file_mut().write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(&target)?;
    Ok(())
}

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
        process::exit(0);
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
    process::exit(USAGE.into())
}

/// Ends the process if a write to standard output has failed. A reader that stops early, such as `head`, is no
/// failure, and gives `false`.
fn exit_if_unwritten(written: io::Result<()>) -> bool {
    const FAILURE: u8 = 1;
    let Err(cause) = written else { return true };
    if cause.kind() == io::ErrorKind::BrokenPipe {
        return false;
    }

    let error = io::Error::other(format!("cannot write to stdout: {cause}"));
    let hint = "the command has run, but its output is lost; make room, and repeat it or check what it has changed";
    print_error(has_json_flag(), &error, Some(hint), FAILURE);
    process::exit(FAILURE.into())
}

fn to_json(error: &str, causes: &[String], hint: Option<&str>, exit_code: u8) -> Value {
    json!({ "error": error, "causes": causes, "hint": hint, "exit_code": exit_code })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_whole_through_its_link_and_stays_private() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("report.html");
        let link = directory.path().join("latest.html");
        write_whole_file(&file, b"last week", 0o600).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();

        // A write in place would reach this handle, and so leave a fragment if it failed.
        let earlier = fs::File::open(&file).unwrap();
        write_whole_file(&link, b"this week", 0o644).unwrap();
        assert_eq!(io::read_to_string(earlier).unwrap(), "last week");

        assert_eq!(fs::read(&file).unwrap(), b"this week");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_full_device_is_an_error() {
        let error = write_whole_file(Path::new("/dev/full"), b"report", 0o644).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
