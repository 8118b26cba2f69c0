//! KEY_EPOCH leaves, which record when a listed key came into use.

use cresset_protocol::domain;
use cresset_protocol::ids::{Binding, KeyPeriod, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{KeyEpochShare, PublicShare};
use cresset_protocol::signing::LogKeys;
use cresset_protocol::suite::Suite;
use cresset_provenance::NewLeaf;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;

use super::{RenewalError, listing};
use crate::lifecycle::LifecycleService;
use crate::log::{is_append_accepted, read_progress_mark, write_progress_mark};
use crate::membership::MembershipSnapshot;
use crate::tables::Table;

/// Keys that have come into use.
enum NewKeys {
    Log { number: u64, keys: Box<LogKeys> },
    Encryption(KeyPeriod),
}

pub(super) fn log_key_changes(lifecycle: &LifecycleService, snapshot: &MembershipSnapshot) -> Result<(), RenewalError> {
    // Nothing is signed until the start-up check passes.
    if !lifecycle.log.writer.status().gate_open {
        return Ok(());
    }

    let Some((hub, log)) = snapshot.roster.log(&lifecycle.log.id) else { return Ok(()) };
    let now = lifecycle.log.now();
    let foreign = lifecycle.renewal.roster_mismatches();

    let in_use = (0u64..).zip(&log.keys).find(|(_, period)| period.covers(now));
    if let Some((number, period)) = in_use
        && !foreign.contains(&listing::LOG)
    {
        append_key_epoch(lifecycle, snapshot, now, NewKeys::Log { number, keys: Box::new(period.keys.clone()) })?;
    }
    if let Some(key) = hub.encryption_key_at(now)
        && !foreign.contains(&listing::ENCRYPTION_KEY)
    {
        append_key_epoch(lifecycle, snapshot, now, NewKeys::Encryption(key.period))?;
    }
    Ok(())
}

/// Logs that `new_keys` are in use, unless their table shows that this is logged already.
///
/// Keys change from period to period. The public log entry (leaf) that this appends tells auditors when a change
/// took effect.
fn append_key_epoch(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    at: UnixSeconds,
    new_keys: NewKeys,
) -> Result<(), RenewalError> {
    let (table, number, log_keys, encryption_period) = match new_keys {
        NewKeys::Log { number, keys } => (Table::LogKeyPeriods, number, Some(*keys), None),
        NewKeys::Encryption(period) => (Table::EncryptionKeyPeriods, period.0, None, Some(period)),
    };
    let last_logged = read_progress_mark(&lifecycle.log, table)?;
    if last_logged >= number {
        return Ok(());
    }

    let share = PublicShare::KeyEpoch(KeyEpochShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        roster_version: snapshot.roster.version(),
        roster_digest: snapshot.roster.digest(),
        log_keys,
        encryption_period,
    });

    // Build the leaf, without the urgent flag (`false`), and date it `at`. Auditors compare the key with the leaf's
    // time, and the next period may have begun since the key was chosen.
    let mut maker = lifecycle.log.leaf_maker(false);
    maker.time = at;

    // The binding ties a leaf to other data, such as encrypted content. This leaf has none, so it is zero.
    let leaf = maker.build_public_leaf(&share, Binding([0; 32]))?;

    // Append the leaf, and only then move the mark. The writer recognises a repeated `key`, so a crash between the
    // two does not log the change twice.
    let name = table.prefix().trim_end_matches('/');
    let key = PublishKey(domain::LOG.digest(&[name.as_bytes(), lifecycle.log.id.as_bytes(), &number.to_be_bytes()]));
    let outcome = lifecycle.log.writer.append_and_wait(vec![NewLeaf { publish_key: Some(key), ..leaf }], Lane::Urgent);
    if !is_append_accepted(&outcome) {
        return Err(RenewalError::NotWritten(format!("{outcome:?}")));
    }

    tracing::info!(name, number, "new keys are in use");
    Ok(write_progress_mark(&lifecycle.log, table, number)?)
}
