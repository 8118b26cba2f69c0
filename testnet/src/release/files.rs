//! The calls that change files of an unpacked release.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};

/// Runs the call with these words. Its paths are relative to `root`.
pub(super) fn run_transcript_file_operation(root: &Path, words: &[&str]) -> Result<()> {
    match words {
        ["remove", directory] => fs::remove_dir_all(root.join(directory))?,
        ["move", from, to] => fs::rename(root.join(from), create_parent_directories_for(root, to)?)?,
        ["copy", from, to] => fs::copy(root.join(from), create_parent_directories_for(root, to)?).map(drop)?,
        ["write", file, word] => fs::write(create_parent_directories_for(root, file)?, word)?,
        ["replace", file, old, new] => {
            let text = fs::read_to_string(root.join(file))?;
            ensure!(text.contains(old), "`{file}` lacks `{old}`");
            fs::write(root.join(file), text.replace(old, new))?;
        }
        _ => bail!("unknown call"),
    }
    Ok(())
}

fn create_parent_directories_for(root: &Path, file: &str) -> Result<PathBuf> {
    let path = root.join(file);
    fs::create_dir_all(path.parent().unwrap_or(root))?;
    Ok(path)
}
