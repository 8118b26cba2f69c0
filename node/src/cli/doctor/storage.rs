//! Checks the storage back end and its backups.

use cresset_control::disk::backup::read_last_backup_time_beside;
use cresset_control::status::backups::{check_backup_age, list_failed_verifications};
use cresset_control::status::types::StatusResponse;
use cresset_hub::config::BackendKind;
use cresset_hub::state::clock::system_clock;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_token::TokenCheck as Finding;

use crate::config::Config;
use crate::storage;

const CHECK: &str = "database";

/// Reports nothing for a correctly configured embedded store.
pub(super) fn check_storage(config: &Config) -> Vec<Finding> {
    let judge = |status: String| match config.hub.storage.single_server {
        true => Finding::warn(
            CHECK,
            status,
            "with single_server, acknowledged writes are lost if that server is lost, unless its disks are replicated synchronously",
        ),
        false => Finding::ok(CHECK, status),
    };
    match storage::check_and_describe_databases(&config.hub) {
        Ok(databases) => databases.into_iter().map(judge).collect(),
        Err(error) => vec![Finding::fail(CHECK, error.problem().one_line(), "see docs/guides/high-availability.md")],
    }
}

/// Lists the failed verifications, and judges the age of the last good backup.
pub(super) fn check_backups(config: &Config, status: Option<&StatusResponse>) -> Vec<Finding> {
    let mut findings = list_failed_verifications(&config.hub.fence_dir());
    findings.extend(check_last_backup(config, status));
    findings
}

/// Reports nothing if there is no database yet, or if it is PostgreSQL and the writer does not answer here.
fn check_last_backup(config: &Config, status: Option<&StatusResponse>) -> Option<Finding> {
    let database = config.hub.database_dir();
    let last = match status {
        Some(status) => status.last_backup,
        None if config.hub.storage.backend == BackendKind::Embedded && database.exists() => {
            read_last_backup_time_beside(&database)
        }
        None => return None,
    };
    Some(check_backup_age(last, system_clock()()))
}
