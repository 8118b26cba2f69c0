//! `cresset-audit tiles`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use cresset_audit::source::DirectoryBundle;
use cresset_audit::static_log;
use jiff::Timestamp;
use serde_json::json;

use super::rosters::{DOES_NOT_VERIFY, RosterSourceArgs};
use super::streams::print;
use crate::locate::AuditUsageError;

#[derive(Args)]
pub(super) struct VerifyTilesArgs {
    /// The directory with `checkpoint` and `tile`, from `cresset log export-tiles` or a copy of a bucket.
    directory: PathBuf,
    #[command(flatten)]
    rosters: RosterSourceArgs,
}

impl VerifyTilesArgs {
    pub(super) fn verify_and_print_result(self, json: bool) -> Result<u8> {
        if !self.directory.join("checkpoint").is_file() {
            let cause = format!("`{}` contains no checkpoint", self.directory.display());
            let hint = "in a copy of a bucket, specify the directory DOMAIN/prov/GENERATION";
            return Err(AuditUsageError::usage(&cause, hint).into());
        }

        let result =
            static_log::verify(&DirectoryBundle::new(&self.directory), &self.rosters.load_verified_roster_chain()?);
        let output = match &result {
            _ if json => {
                let log = result.as_ref().ok();
                let reason = result.as_ref().err();
                format!("{:#}\n", json!({ "verified": result.is_ok(), "log": log, "reason": reason }))
            }
            Ok(log) => {
                let time = Timestamp::from_second(log.time.cast_signed()).unwrap_or(Timestamp::MAX);
                format!("VERIFIED: {}\n  {} leaves, root {}\n  signed {time}\n", log.origin, log.size, log.root)
            }
            Err(reason) => format!("NOT VERIFIED: {reason}\n"),
        };
        print(&output)?;
        Ok(if result.is_ok() { 0 } else { DOES_NOT_VERIFY })
    }
}
