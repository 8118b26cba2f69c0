//! `cresset-audit timestamps`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use cresset_audit::timestamps::{self, TimestampAuthorities, TimestampsError};
use cresset_audit::verdict::Verdict;

use super::streams::{print, read_file_with_size_limit};
use crate::locate::{AuditUsageError, open_bundle_source};

/// Maximum size of the certificate file. A system's whole trust store has about 250 kB.
const AUTHORITIES_BYTES_MAX: usize = 4 << 20;

#[derive(Args)]
pub(super) struct TimestampsArgs {
    /// Bundle archive or directory.
    bundle: PathBuf,
    /// Certificates of the time-stamp authority or its CA (PEM or DER), from a source that you trust.
    #[arg(long, value_name = "FILE")]
    authority: PathBuf,
    /// Report a gap if a leaf gets no time stamp within this duration.
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = cresset_cli::duration::parse_seconds)]
    within: u64,
}

impl TimestampsArgs {
    /// Verifies the bundle's time stamps, prints the result, and returns the exit code.
    pub(super) fn verify_and_print_result(self, json: bool) -> Result<u8> {
        let authorities = self.load_authorities()?;

        let result = match timestamps::verify(&*open_bundle_source(&self.bundle)?, &authorities, self.within) {
            Err(TimestampsError::Bundle(fault)) => return Err(AuditUsageError::unreadable(&self.bundle, &fault).into()),
            other => other?,
        };

        let code = result.defect().map_or(0, Verdict::exit_code);
        if json {
            let output = serde_json::json!({
                "format": "cresset-audit-timestamps/1",
                "verdict": result.defect().map_or("STAMPED", Verdict::name),
                "exit_code": code,
                "within": result.within,
                "logs": result.logs,
            });
            print(&format!("{output:#}\n"))?;
        } else {
            print(&format!("{result}\n"))?;
        }
        Ok(code)
    }

    /// Reads the certificates of the trusted time-stamp authorities.
    fn load_authorities(&self) -> Result<TimestampAuthorities> {
        let certificates = read_file_with_size_limit(&self.authority, AUTHORITIES_BYTES_MAX)?;
        let Some(authorities) = TimestampAuthorities::parse(&certificates) else {
            let cause = format!("`{}` contains no valid certificate", self.authority.display());
            let hint = "get the time-stamp authority's certificate, or its CA's, in PEM or DER";
            return Err(AuditUsageError::usage(&cause, hint).into());
        };
        Ok(authorities)
    }
}
