//! The writer of the hub's own log at start, and the first leaves of a new log.

use std::sync::Arc;

use cresset_network::transport::Clock;
use cresset_protocol::codec::Canonical;
use cresset_protocol::domain;
use cresset_protocol::ids::{Binding, LogId};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::manifest::{LogManifest, PreviousGeneration};
use cresset_protocol::log::public::{ContinuesShare, GenesisShare, PublicShare, RosterShare};
use cresset_protocol::log::writer::WriterTiming;
use cresset_protocol::suite::Suite;
use cresset_provenance::log_writer::{Lane, LogWriterConfig};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{LogWriter, NewLeaf, Store, StoreError, WriterEvent};
use cresset_token::KeyStore;
use tokio::sync::mpsc;

use super::StartError;
use crate::config::HubConfig;
use crate::lifecycle::{LifecycleService, pull};
use crate::log::log_keys;
use crate::log::status::LogStatus;
use crate::membership::Membership;
use crate::policy;

/// Builds the writer of this hub's log with the keys that the roster lists for it. It stays paused until [`start_or_request_recovery`].
///
/// The writer appends entries to the log and signs it. Peers accept only the keys in the roster, the signed member
/// list, so this fails if the roster lacks the log, or has no current keys for a log that is still open.
#[allow(clippy::too_many_arguments, reason = "one call, at start")]
pub(super) fn build_paused_writer(
    config: &HubConfig,
    store: &Arc<Store>,
    keys: Arc<dyn KeyStore>,
    membership: &Membership,
    log: LogId,
    clock: Clock,
    events: mpsc::Sender<WriterEvent>,
) -> Result<LogWriter, StartError> {
    let snapshot = membership.snapshot();

    // A hub that has left has no current keys, but must still start to serve its log and its auditor.
    let is_closed = store.logs.is_closed(&log)?;
    let listed = match snapshot.roster.log(&log) {
        Some((_, listed)) if is_closed || listed.keys_at(clock()).is_some() => listed,
        _ => return Err(StartError::LogNotListed),
    };

    let origin = Origin::parse(&listed.origin).map_err(|_| StartError::LogNotListed)?;
    let writer_config = LogWriterConfig {
        log,
        origin,

        // A read-only replica never signs.
        keys: if store.is_read_only() { Vec::new() } else { log_keys::find_signing_periods(&*keys, listed)? },
        active_hubs: snapshot.active_hubs().len(),
        pace: WriterTiming {
            sign_wait_ms: config.log.sign_wait_s.saturating_mul(1_000),
            gate_wait_ms: config.log.gate_wait_s.saturating_mul(1_000),
            ..WriterTiming::default()
        },

        // The fence records each signing outside the database, so that a restore to an older state is noticed.
        fence_dir: config.fence_dir(),
        clock,
    };

    // Pass the writer's events to the task that announces new signatures to peers.
    let forward = Box::new(move |event| {
        // Sending fails only if that task has ended, which means that the node is stopping.
        let _ = events.blocking_send(event);
    });
    Ok(LogWriter::paused(store.clone(), keys, writer_config, forward))
}

/// Starts the log writer, unless the log has to be recovered from peers first, or waits for its next generation.
pub(super) fn start_or_request_recovery(
    lifecycle: &LifecycleService,
    manifest: &Canonical<LogManifest>,
) -> Result<(), StartError> {
    let previous_generation = manifest.value().prologue.as_ref();
    mark_log_begun_or_lost(lifecycle, previous_generation)?;

    if pull::is_recovery_needed(lifecycle)? {
        // The recovery task resumes the writer when the log is complete.
        lifecycle.log.state.peer_is_ahead.notify_one();
        return Ok(());
    }
    if lifecycle.log.data_dir.awaits_next_generation()? {
        lifecycle.log.state.set_status(LogStatus::Ending);
        return Ok(());
    }

    let is_new = lifecycle.log.size()?.0 == 0;
    if is_new && let Some(previous) = previous_generation {
        close_previous_generation(lifecycle, previous)?;
    }

    policy::dequeue_outdated_publishes(&lifecycle.store, &lifecycle.log.id)?;
    lifecycle.log.writer.resume()?;
    if is_new { append_first_leaves(lifecycle, manifest) } else { Ok(()) }
}

/// Marks the log as lost if the database has no head of it, although the data directory remembers that it has begun.
fn mark_log_begun_or_lost(
    lifecycle: &LifecycleService,
    previous_generation: Option<&PreviousGeneration>,
) -> Result<(), StartError> {
    if lifecycle.store.logs.head(&lifecycle.log.id)?.is_some() {
        lifecycle.log.data_dir.mark_log_generation_signed(&lifecycle.log.origin)?;
    } else if lifecycle.log.data_dir.has_log_begun(&lifecycle.log.origin)? {
        // If the database predates this log generation, close the previous one, so that its queued publishes are redone.
        if let Some(previous) = previous_generation
            && !matches!(pull::is_recovery_needed(lifecycle), Ok(true))
        {
            close_previous_generation(lifecycle, previous)?;
        }
        pull::mark_whole_log_lost(&lifecycle.store)?;
    }
    Ok(())
}

/// Closes the previous log generation where the new one says, if this disk has it.
fn close_previous_generation(lifecycle: &LifecycleService, before: &PreviousGeneration) -> Result<(), StartError> {
    match lifecycle.store.close_generation(&before.log, before.size) {
        Ok(cut) => {
            tracing::warn!(origin = %before.origin, size = %before.size, cut, "closed the previous log generation")
        }
        Err(StoreError::UnknownLog { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn append_first_leaves(lifecycle: &LifecycleService, manifest: &Canonical<LogManifest>) -> Result<(), StartError> {
    let maker = lifecycle.log.leaf_maker(false);
    let shares = build_initial_log_entry_contents(lifecycle, manifest);

    // After a restart before the first flush these leaves are still queued; the idempotency key prevents duplicates.
    let key = PublishKey(domain::LOG.digest(&[b"opening", manifest.bytes()]));
    let build_leaf = |share: &PublicShare| {
        let binding = share.binding().unwrap_or(Binding([0; 32]));
        maker.build_public_leaf(share, binding).map(|leaf| NewLeaf { publish_key: Some(key), ..leaf })
    };
    let leaves: Result<Vec<_>, _> = shares.iter().map(build_leaf).collect();

    let is_first = lifecycle.store.publish_state(&key)?.is_none();
    lifecycle.log.writer.append(leaves?, Lane::Urgent, Box::new(|answer| tracing::info!(?answer, "log opened")));
    if is_first {
        lifecycle.publisher.policy().mark_policy_logged();
    }
    Ok(())
}

/// Returns the public contents (shares) of the entries with which every new log begins, in their order.
///
/// They tell peers and auditors whose log this is, which earlier log it continues, and under which rules and member
/// list (roster) it starts.
fn build_initial_log_entry_contents(
    lifecycle: &LifecycleService,
    manifest: &Canonical<LogManifest>,
) -> Vec<PublicShare> {
    let suite = Suite::Hybrid2026;
    let roster = lifecycle.membership.snapshot().roster.clone();

    // The manifest, which identifies the log and its keys, is logged twice.
    let mut shares = Vec::new();
    for copy in [0, 1] {
        shares.push(PublicShare::Genesis(GenesisShare {
            kind: KindTag,
            suite,
            copy,
            manifest: manifest.bytes().to_vec(),
        }));
    }

    // A log that replaces an earlier one says where and why that one ended.
    if let Some(before) = manifest.value().prologue.clone() {
        shares.push(PublicShare::Continues(ContinuesShare {
            kind: KindTag,
            suite,
            log: before.log,
            origin: before.origin,
            size: before.size,
            root: before.root,
            reason: before.reason,
            roster_version: roster.version(),
            roster_digest: roster.digest(),
        }));
    }

    // Then the sharing policy, if it is known, and the member list in force.
    if let Some(engine) = lifecycle.publisher.policy().initial_engine() {
        shares.push(PublicShare::Policy(policy::build_policy_share(&engine)));
    }

    shares.push(PublicShare::Roster(RosterShare {
        kind: KindTag,
        suite,
        version: roster.version(),
        digest: roster.digest(),
        successor: None,
    }));
    shares
}
