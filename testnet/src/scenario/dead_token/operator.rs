//! Commands as an operator types them in the hub's directory, and checks of what they say.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::audit::list_files_recursively;
use crate::hub::Hub;
use crate::process::run_expecting_exit_codes;

/// Runs `line`, whose words are separated by spaces. Returns all that it printed, which must contain `expected`.
pub(super) fn run_expecting(hub: Hub<'_>, line: &str, codes: &[i32], expected: &str) -> Result<String> {
    let mut command = hub.command(&Vec::from_iter(line.split(' ')));
    let output = run_expecting_exit_codes(command.current_dir(&hub.site.directory), codes)?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(text.contains(expected), "`cresset {line}` does not say `{expected}`:\n{text}");
    Ok(text)
}

/// Checks that a command fails with this exit code and message, and leaves the hub's keys as they are.
pub(super) fn check_refused(hub: Hub<'_>, line: &str, code: i32, expected: &str) -> Result<()> {
    let before = read_key_files(hub)?;
    run_expecting(hub, line, &[code], expected)?;
    ensure!(read_key_files(hub)? == before, "`cresset {line}` failed, but changed files");
    Ok(())
}

fn read_key_files(hub: Hub<'_>) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let folders = ["data/keys", "data/erase", "data/roster", "software-keys", "private-keys"];
    let mut files = BTreeMap::new();
    for folder in folders.iter().map(|name| hub.site.directory.join(name)).filter(|folder| folder.exists()) {
        for path in list_files_recursively(&folder)? {
            files.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(files)
}

/// Checks the verdict of one of `doctor`'s checks.
pub(super) fn check_doctor_verdict(hub: Hub<'_>, name: &str, verdict: &str) -> Result<()> {
    let report: Value = serde_json::from_slice(&hub.run_cli(&["--json", "doctor"], &[0, 1])?.stdout)?;
    let checks = report["checks"].as_array().context("no checks")?;
    let check = checks.iter().find(|check| check["check"] == name).with_context(|| format!("no check `{name}`"))?;
    ensure!(check["verdict"] == verdict, "doctor says {check}");
    Ok(())
}
