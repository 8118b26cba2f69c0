//! Steps that this machine cannot run are reported, and `make test` lists the reports.

use std::fs::File;
use std::io::Write;

use anyhow::{Result, ensure};

/// Reports that `step` is skipped because `what` is missing; an error if `CRESSET_REQUIRE` lists `requirement`.
pub(crate) fn report_skip_or_fail(step: &str, what: &str, requirement: &str) -> Result<()> {
    let required = std::env::var("CRESSET_REQUIRE").unwrap_or_default();
    let is_required = required.split(',').any(|entry| entry == requirement);
    ensure!(!is_required, "{step} needs {what}, and CRESSET_REQUIRE demands it");
    println!("SKIPPED: {step} needs {what}");
    if let Some(list) = std::env::var_os("CRESSET_SKIPS") {
        File::options().append(true).open(list)?.write_all(format!("{step} needs {what}\n").as_bytes())?;
    }
    Ok(())
}
