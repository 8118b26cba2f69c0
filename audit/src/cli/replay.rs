//! `cresset-audit replay`: prints the verdict as text or JSON, or writes it as an HTML page.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use cresset_audit::page;
use cresset_audit::replay::RetainedData;
use cresset_audit::report::Report;
use cresset_audit::verdict::Verdict;

use super::audit_args::AuditArgs;
use super::streams::print;

#[derive(Args)]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    audit: AuditArgs,
    /// Write the readable report to a file.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Write a summary for decision makers: one printable page that needs no network.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl ReplayArgs {
    /// Replays the bundles, writes the requested reports, and returns the exit code of the verdict.
    pub(super) fn replay_and_write_reports(self, json: bool) -> Result<u8> {
        // Only the HTML page lists single releases.
        let retained = if self.html.is_some() { RetainedData::Releases } else { RetainedData::Nothing };
        let replay = self.audit.replay_bundles(retained)?;
        let report = &replay.report;

        if let Some(path) = &self.report {
            write_output_file(path, "report", &report.to_text())?;
        }
        if let Some(path) = &self.html {
            write_output_file(path, "page", &page::render(&replay))?;
        }

        self.print_result(report, json)?;
        Ok(report.verdict().exit_code_for(self.audit.require))
    }

    /// Prints the report, or only its verdict if the report went to a file.
    fn print_result(&self, report: &Report, json: bool) -> Result<()> {
        let verdict_line = || format!("{} result sha256:{}\n", report.verdict(), report.digest());
        if json {
            print(&report.to_json())?;
            eprint!("{}", verdict_line());
        } else if self.report.is_some() || self.html.is_some() {
            print(&verdict_line())?;
            if report.verdict() == Verdict::SignedOnly {
                eprintln!("{}", report.confirmation_in_words().join("\n"));
            }
        } else {
            print(&report.to_text())?;
        }

        Ok(())
    }
}

fn write_output_file(path: &Path, what: &str, text: &str) -> Result<()> {
    cresset_cli::write_whole_file(path, text.as_bytes(), 0o666)
        .with_context(|| format!("cannot write `{}`", path.display()))?;
    eprintln!("Wrote the {what} to {}", std::path::absolute(path).as_deref().unwrap_or(path).display());
    Ok(())
}
