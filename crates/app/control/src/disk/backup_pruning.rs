//! `backup --keep`: decides which backups are old, without trusting this machine's clock alone.

use std::path::Path;

use cresset_hub::state::confirmed_clock::load_confirmed_time;
use cresset_hub::text::format_utc_time;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_provenance::backup::{BackupCheck, prune_backups};
use cresset_provenance::{Store, StoreError};

use super::types::PrunedBackups;

/// How far the clock may be ahead of the stored evidence for it. Other hubs sign every ten minutes.
const EVIDENCE_AGE_MAX_S: u64 = 3_600;

/// Deletes the backups that are more than `keep_s` older than their `successor`. If that fails, adds a warning.
pub(super) fn prune_or_warn(
    store: &Store,
    directory: &Path,
    successor: &BackupCheck,
    keep_s: u64,
    warnings: &mut Vec<String>,
) -> Option<PrunedBackups> {
    let cause = match prune_by_age(store, directory, successor, keep_s, warnings) {
        Ok(pruned) => return Some(pruned),
        Err(StoreError::Unusable(problem)) => problem.one_line(),
        Err(error) => error.with_causes(),
    };
    warnings.push(format!("the old backups cannot be deleted: {cause}"));
    None
}

fn prune_by_age(
    store: &Store,
    directory: &Path,
    successor: &BackupCheck,
    keep_s: u64,
    warnings: &mut Vec<String>,
) -> Result<PrunedBackups, StoreError> {
    let manifest = successor.manifest.as_ref().ok_or(StoreError::Inconsistent { what: "manifest of a backup" })?;

    // The confirmed time follows a wrong clock after a day, because erasure must not wait for ever. Backups can wait.
    let evidence = [load_confirmed_time(store)?, find_newest_peer_time(store, &manifest.identity.log)?];
    let Some(attested) = evidence.into_iter().flatten().min() else {
        return Err(StoreError::Unusable(Problem::hinted("nothing confirms this machine's clock", "start the hub")));
    };

    let mut now = manifest.created;
    if now.0.saturating_sub(attested.0) > EVIDENCE_AGE_MAX_S {
        now = attested;
        warnings.push(format!(
            "other hubs have not confirmed this machine's clock, so the age of backups is counted only up to {}",
            format_utc_time(now.0)
        ));
    }

    let outcome = prune_backups(directory, successor, UnixSeconds(now.0.saturating_sub(keep_s)))?;
    Ok(PrunedBackups { deleted: outcome.deleted, kept: outcome.kept })
}

/// The latest time that is signed in a log other than `own`.
fn find_newest_peer_time(store: &Store, own: &LogId) -> Result<Option<UnixSeconds>, StoreError> {
    let mut newest = None;
    for log in store.logs.logs()? {
        if log.id != *own {
            newest = newest.max(store.logs.head(&log.id)?.map(|head| head.timestamp));
        }
    }
    Ok(newest)
}
