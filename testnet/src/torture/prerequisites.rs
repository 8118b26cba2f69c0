//! Prerequisites of the torture tests. If one is missing, the test is reported as skipped.

use std::path::Path;

use anyhow::Result;

use crate::skip::report_skip_or_fail;

/// Whether this process may mount file systems and finds these programs. Says what is missing; an error where
/// `CRESSET_REQUIRE` lists it.
pub(super) fn check_prerequisites_or_report_skip(torture: &str, programs: &[&str]) -> Result<bool> {
    let Some(missing) = find_missing_prerequisite(programs) else { return Ok(true) };
    report_skip_or_fail(&format!("torture {torture}"), missing, missing)?;
    Ok(false)
}

fn find_missing_prerequisite<'a>(programs: &[&'a str]) -> Option<&'a str> {
    if !rustix::process::geteuid().is_root() {
        return Some("root");
    }
    if !Path::new("/dev/loop-control").exists() {
        return Some("loop devices");
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    programs.iter().copied().find(|program| !std::env::split_paths(&path).any(|folder| folder.join(program).is_file()))
}
