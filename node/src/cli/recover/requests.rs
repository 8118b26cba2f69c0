//! `cresset hub recover --request`: asks the officers for a new certificate, or for new keys.

use std::path::Path;

use cresset_api::{Output, Table, files};
use cresset_hub::lifecycle::new_token::{NewTokenError, move_to_new_token};
use cresset_hub::lifecycle::renewal::request::build_certificate_request;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_token::KeyStore;
use data_encoding::HEXLOWER;
use serde::Serialize;

use super::key_files::RecoveryKeys;
use crate::cli::error::NodeCommandResult;
use crate::config::Config;
use crate::{key_stores, storage};

#[derive(Serialize)]
struct RequestReport {
    request: String,
    digest: String,
}

/// Writes the request for a welcome bundle with a new certificate.
pub(super) fn request_welcome(
    keys: &dyn KeyStore,
    recovery: &RecoveryKeys,
    path: &Path,
    output: Output,
) -> NodeCommandResult {
    files::refuse_overwriting_recovery_file(path)?;

    let log = recovery.manifest.value();
    let request = build_certificate_request(keys, log.consortium, log.hub, system_clock()())?;
    files::write(path, &request.to_bytes())?;

    let report = RequestReport { request: path.display().to_string(), digest: HEXLOWER.encode(&request.digest()) };
    Ok(output.print_success(&report, |report| {
        format!(
            "{} written, digest {}.\nNext: the officers run `cresset-pki issue --request FILE --welcome WELCOME`; then `cresset hub recover` with \
             --welcome.\n",
            report.request, report.digest
        )
    })?)
}

/// Moves the hub to an empty token, and writes the request to list that token's keys.
pub(super) fn request_new_keys(
    config: &Config,
    recovery: &RecoveryKeys,
    path: &Path,
    supplement: Option<&Path>,
    output: Output,
) -> NodeCommandResult {
    files::refuse_overwriting_recovery_file(path)?;
    supplement.map(files::refuse_overwriting_recovery_file).transpose()?;

    if config.hub.former_keys.is_some() {
        return Err(NewTokenError::FormerKeys.into());
    }
    let backend = storage::open_for_writing(&config.hub)?;
    let data_dir = DataDir::from_backend(&backend, &config.hub);
    if matches!(data_dir.load_manifest(), Err(DataDirError::Missing { .. })) {
        return Err(NewTokenError::NoData.into());
    }
    let escrow = recovery.open_escrow(&data_dir)?;

    // The open store keeps a daemon from starting meanwhile.
    let store = storage::open_store(&config.hub, &backend)?;
    let keys = key_stores::open(config)?;
    let prepared = move_to_new_token(&config.hub, &backend, &store, &keys, escrow, system_clock()())?;

    if let Some(supplement) = supplement {
        files::write(supplement, &prepared.supplement.to_bytes())?;
    }
    files::write(path, &prepared.request.to_bytes())?;

    let report = RequestReport {
        request: path.display().to_string(),
        digest: HEXLOWER.encode(&prepared.request.body().digest()),
    };
    Ok(output.print_success(&report, |report| format_recovery_request(report, supplement))?)
}

fn format_recovery_request(report: &RequestReport, supplement: Option<&Path>) -> String {
    let mut table = Table::new(2);
    table.add_row(["request", &report.request]);
    table.add_row(["digest", &report.digest]);
    if let Some(path) = supplement {
        table.add_row(["for recovery", &format!("{}: keep it with the recovery file", path.display())]);
    }

    format!(
        "The new token now opens this hub's data. Its signing keys wait for the officers.\n{}\nNext:\n  \
         1. Send the request to the officers within 14 days, and read the digest to each of them by telephone.\n  \
         2. They run `cresset-pki continue FILE`, and another hub imports their roster.\n  \
         3. Run `cresset hub recover --recovery-key FILE` with --welcome FILE or --desk HOST:PORT.\n",
        table.render()
    )
}
