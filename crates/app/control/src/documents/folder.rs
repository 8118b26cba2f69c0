//! Selects the files that `cresset publish` reads from a directory.

use std::fs;
use std::path::{Path, PathBuf};

use cresset_api::CommandError;

/// Maximum number of files in a directory. The largest public MISP feeds have a few thousand.
const FILES_MAX: usize = 200_000;
/// Accepted extensions, before an optional `.gz`.
const JSON: &[&str] = &[".json", ".jsonl", ".ndjson"];
const RULES: &[&str] = &[".yml", ".yaml", ".yar", ".yara"];
const LISTS: &[&str] = &[".csv", ".tsv", ".txt", ".xlsx", ".ods"];
/// The index of a MISP feed. Its `hashes.csv` is left out by its extension.
const MANIFEST: &str = "manifest.json";

/// Returns the JSON files directly in a directory or, if there are none, all rule files below it. Lists and other files are
/// included only if `--format` asks for them, because any directory may contain private notes.
pub(crate) fn list_publishable_files(folder: &Path, format: Option<&str>) -> Result<Vec<PathBuf>, CommandError> {
    let choices: &[(&[&str], bool)] = match format.map(str::to_lowercase).as_deref() {
        None => &[(JSON, false), (RULES, true)],
        Some("sigma") => &[(&[".yml", ".yaml"], true)],
        Some("yara") => &[(&[".yar", ".yara"], true)],
        Some("list") => &[(LISTS, false)],
        Some("file") => &[(&[""], false)],
        Some(_) => &[(JSON, false)],
    };
    for (endings, with_subfolders) in choices {
        let files = find_files_by_ending(folder, endings, *with_subfolders)?;
        if !files.is_empty() {
            return Ok(files);
        }
    }
    let hint = "name the folder that has the *.json, *.jsonl or *.ndjson files, or the Sigma or YARA rules; for a folder of \
                lists add `--format list`";
    Err(CommandError::input_error(folder, "it has no files to publish", hint))
}

/// Finds the files to publish when the user names a directory: those in `root` whose names have one of `endings`,
/// such as `.json`, sorted by path. Skips hidden files and `manifest.json`, which is only the index of a feed.
/// Fails if a folder cannot be read or there are too many files.
fn find_files_by_ending(root: &Path, endings: &[&str], with_subfolders: bool) -> Result<Vec<PathBuf>, CommandError> {
    let mut folders = vec![root.to_owned()];
    let mut files = Vec::new();

    // Walk the tree with a stack of the folders that are still to be read.
    while let Some(folder) = folders.pop() {
        let read_error = |source| CommandError::file_error(&folder, source);
        for entry in fs::read_dir(&folder).map_err(read_error)? {
            let entry = entry.map_err(read_error)?;

            let Some(name) = normalise_name_unless_ignored(&entry) else { continue };

            // Links to folders are not followed: they can form a loop.
            if with_subfolders && entry.file_type().map_err(read_error)?.is_dir() {
                folders.push(entry.path());
            } else if endings.iter().any(|end| name.ends_with(end)) && !entry.path().is_dir() {
                files.push(entry.path());
            }

            // Check the limit on the way, so that a huge tree fails early.
            check_file_count(root, files.len())?;
        }
    }

    files.sort();
    Ok(files)
}

/// Refuses a folder with more files than one command may publish.
fn check_file_count(root: &Path, count: usize) -> Result<(), CommandError> {
    if count > FILES_MAX {
        let cause = format!("it has more than {FILES_MAX} files");
        return Err(CommandError::input_error(root, cause, "publish it in parts"));
    }
    Ok(())
}

/// Returns a name in lower case and without `.gz`, or `None` for a hidden file or a feed's manifest.
fn normalise_name_unless_ignored(entry: &fs::DirEntry) -> Option<String> {
    let name = entry.file_name().to_string_lossy().to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    if name.starts_with('.') || name == MANIFEST {
        return None;
    }
    Some(name.to_owned())
}
