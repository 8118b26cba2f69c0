//! Searches hubs' files for leaked values. A file that cannot be read fails the search, unless it has vanished
//! meanwhile: a running database replaces its files.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use anyhow::{Context, Result, ensure};

use crate::process::run_expecting_exit_codes;

/// Fails if any file below a directory holds these bytes.
pub(crate) fn check_no_file_contains(directory: &Path, canary: &[u8], searched: &mut usize) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let kind = entry.file_type()?;
        if kind.is_dir() {
            check_no_file_contains(&path, canary, searched)?;
        } else if kind.is_file() {
            let Some(bytes) = read_if_present(&path)? else { continue };
            ensure!(
                !bytes.windows(canary.len()).any(|window| window == canary),
                "`{}` holds `{}` in the clear",
                path.display(),
                String::from_utf8_lossy(canary)
            );
            *searched += 1;
        }
    }
    Ok(())
}

fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot search `{}`", path.display())),
    }
}

/// Lists the files under `path` that contain `text`, one per line. They may be larger than memory.
pub(crate) fn find_files_containing_text(text: &str, path: &Path) -> Result<String> {
    run_grep("--regexp", OsStr::new(text), path)
}

/// Lists the files under `path` that contain a line of the file `needles`.
pub(crate) fn find_files_containing_needles(needles: &Path, path: &Path) -> Result<String> {
    run_grep("--file", needles.as_os_str(), path)
}

fn run_grep(pattern_option: &str, pattern: &OsStr, path: &Path) -> Result<String> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-rlF", pattern_option]).arg(pattern).arg(path);
    let output = run_expecting_exit_codes(&mut grep, &[0, 1, 2])?;

    // The exit code is 2 for every error, so only the messages tell them apart.
    let below_path = format!("grep: {}", path.join("").display());
    for message in String::from_utf8_lossy(&output.stderr).lines() {
        let has_vanished = message.starts_with(&below_path) && message.ends_with("No such file or directory");
        ensure!(has_vanished, "cannot search `{}`: {message}", path.display());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_file_fails_a_search_and_a_vanished_one_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("table");
        assert_eq!(read_if_present(&path).unwrap(), None);

        // Not even root can read a link to itself.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        for error in [read_if_present(&path).unwrap_err(), find_files_containing_text("canary", &path).unwrap_err()] {
            assert!(error.to_string().starts_with("cannot search"), "{error}");
        }
    }
}
