//! Starts the next generation of the local log after a loss or a fork.
//!
//! The hub requests it with new keys, the officers list it in a roster, and the node restarts with it.
//!
//! Publishes that were cut off when a generation ended, or that a restored hub decided under an outdated policy, are
//! repeated. Their leaves are bound to the old log or policy. Each object is decided again under the current roster and
//! policy, with the same idempotency keys.

use std::sync::Arc;
use std::time::Duration;

use cresset_interop::ParsedObject;
use cresset_policy::{Overrides, ReleaseAudit};
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::{HubId, NodeHash, TreeSize};
use cresset_protocol::log::manifest::{EndReason, LogManifest, PreviousGeneration};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::renewal::SuccessionRequest;
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::restored::ClosedPublish;
use cresset_tasks::block_in_place;
use cresset_token::{KeyStore, KeyStoreError};
use thiserror::Error;

use super::LifecycleService;
use super::pull::{self, CommonPrefixError};
use crate::catalog::stored_view;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::lifecycle::renewal::connection_keys::find_authentication_key_name;
use crate::log::status::LogStatus;
use crate::log::{is_append_accepted, log_keys};
use crate::order::PublishParameters;
use crate::publish::plan::imported;
use crate::publish::{self, ExecutionOutcome, ForeignView, InputError, InputErrorKind, PlannedPublish, PublishError};
use crate::state::data_dir::{DataDir, DataDirError};
use crate::sync::gate;

const GATE_PERIOD: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);

/// A request to the officers for a new log generation.
pub struct NextGeneration {
    /// Bytes of the request file.
    pub request: Vec<u8>,
    pub manifest: Canonical<LogManifest>,
    /// Where the current log ends.
    pub before: PreviousGeneration,
}

/// Generates keys, manifest and request. It may be called again; the officers list one of the requests.
///
/// The request fixes where the log ends, so nothing more is signed, and publishes are queued for the next generation.
pub async fn request_next_generation(
    lifecycle: &Arc<LifecycleService>,
    keys: &dyn KeyStore,
    reason: EndReason,
) -> Result<NextGeneration, SuccessionError> {
    let previous_status = lifecycle.log.state.status();
    let was_signing = previous_status == LogStatus::Writer && !lifecycle.log.writer.status().halted;

    // Set first, so that nothing resumes the writer.
    lifecycle.log.state.set_status(LogStatus::Ending);
    block_in_place(|| lifecycle.log.writer.pause());
    let result = create_next_generation(lifecycle, keys, reason).await;

    // If no request was stored, the log goes on as before.
    if !lifecycle.log.data_dir.awaits_next_generation()? {
        lifecycle.log.state.set_status(previous_status);
        if was_signing {
            block_in_place(|| lifecycle.log.writer.resume())?;
        }
    }
    result
}

/// Generates the keys and the manifest of the next log generation, signs the request for it, and stores the
/// manifest.
///
/// A hub that cannot continue its log starts a new one, its next generation. The manifest names the new log's
/// keys and the point at which the old log ends.
async fn create_next_generation(
    lifecycle: &Arc<LifecycleService>,
    keys: &dyn KeyStore,
    reason: EndReason,
) -> Result<NextGeneration, SuccessionError> {
    // The old log ends at the last size and root hash that no peer contradicts.
    let (size, root) = find_last_common_tree(lifecycle).await?;

    // The new log gets the next name (origin), and signing keys for its first key period, number 0.
    let origin = lifecycle.log.origin.next_generation().map_err(|_| SuccessionError::Generations)?;
    let names = log_keys::key_names_for_period(&origin, 0)?;
    let new_keys = block_in_place(|| log_keys::ensure_log_keys(keys, &names))?;

    // The prologue links the new log to the end of the old one.
    let before = PreviousGeneration { log: lifecycle.log.id, origin: lifecycle.log.origin.clone(), size, root, reason };
    let manifest = Canonical::new(LogManifest {
        consortium: lifecycle.log.consortium,
        hub: lifecycle.me,
        origin,
        keys: new_keys,
        prologue: Some(before.clone()),
        created: lifecycle.log.now(),
    });

    // The request asks the consortium's officers to put the new log on the member list.
    // The listed authentication key shows who asks, and the new log keys prove their possession.
    let message = SuccessionRequest::signing_bytes(manifest.bytes());
    let authentication = block_in_place(|| find_authentication_key_name(lifecycle, keys))?;
    let request = block_in_place(|| -> Result<SuccessionRequest, KeyStoreError> {
        Ok(SuccessionRequest {
            manifest: manifest.bytes().to_vec(),
            authentication: keys.sign_ml_dsa_65(&authentication, &message)?,
            log: log_keys::sign(keys, &names, &message)?,
        })
    })?;

    // Keep the manifest. The hub switches to it at a restart, once it is listed.
    lifecycle.log.data_dir.add_next_manifest(&manifest)?;
    Ok(NextGeneration { request: request.to_bytes(), manifest, before })
}

/// Returns once the roster lists the requested next log generation.
pub async fn wait_for_next_generation_listing(lifecycle: &LifecycleService) {
    let mut changes = lifecycle.membership.subscribe();
    loop {
        let roster = changes.borrow_and_update().roster.clone();
        match find_listed_manifest(&lifecycle.log.data_dir, &roster, &lifecycle.me) {
            Ok(Some(_)) => return,
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "the next generation's manifest cannot be read"),
        }
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Switches to a next generation that the roster lists. Call it before the log is opened.
pub fn adopt_listed_generation(data_dir: &DataDir, roster: &VerifiedRoster, me: &HubId) -> Result<(), DataDirError> {
    find_listed_manifest(data_dir, roster, me)?.map_or(Ok(()), |next| data_dir.adopt_next_manifest(&next))
}

fn find_listed_manifest(
    data_dir: &DataDir,
    roster: &VerifiedRoster,
    me: &HubId,
) -> Result<Option<Canonical<LogManifest>>, DataDirError> {
    let current = roster.hub(me).and_then(|hub| hub.current_log());
    current.map_or(Ok(None), |log| data_dir.load_next_manifest(&log.id))
}

/// The largest signed tree that neither a connected peer nor fork evidence contradicts.
async fn find_last_common_tree(lifecycle: &Arc<LifecycleService>) -> Result<(TreeSize, NodeHash), SuccessionError> {
    let signed = lifecycle.store.logs.signed_size(&lifecycle.log.id)?;
    let held = lifecycle.log.size()?;
    let mut size = lifecycle.store.logs.frozen_at(&lifecycle.log.id)?.unwrap_or(signed).min(signed).min(held);

    for peer in lifecycle.network.full_peers() {
        if let Ok(Some(head)) = gate::fetch_own_head_from(&lifecycle.sync, peer.hub).await {
            match pull::find_common_log_prefix_size(lifecycle, peer.hub, &head, size).await {
                Ok(common) => size = common,
                // Treat it as not connected: one hub must not be able to block another.
                Err(error @ CommonPrefixError::NoAnswer(_)) => {
                    tracing::warn!(%error, "ignoring a peer's copy of the log")
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    Ok((size, lifecycle.store.logs.tree(&lifecycle.log.id)?.frontier_at(size)?.root()))
}

/// Why a new log generation cannot be requested.
#[derive(Debug, Error)]
pub enum SuccessionError {
    /// A peer contradicts this log without proving where the histories diverge.
    #[error(transparent)]
    Shared(#[from] CommonPrefixError),
    /// The generation numbers are used up.
    #[error("this log has reached the highest generation number")]
    Generations,
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Repeats such publishes whenever there are any. Only the start and a recovery of the log add them.
pub async fn run_republish_loop(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    let job = job.woken_by(&lifecycle.log.state.publishes_closed);
    job.run(Next::After(RETRY), || {
        if !lifecycle.log.is_gate_open() {
            return Ok(Next::After(GATE_PERIOD));
        }
        match republish_pending(&lifecycle)? {
            0 => Ok(Next::Notice),
            left => Err(ServiceError::retryable_error(format!("{left} objects are still waiting to be republished"))),
        }
    })
    .await;
}

enum RepublishError {
    /// A newer version was published, or the object is damaged.
    Permanent(String),
    /// The roster, the policy, a key or the writer may allow it later. It was acknowledged, so it is kept.
    Temporary(String),
}

/// Tries each pending publish once, and returns how many are left.
fn republish_pending(lifecycle: &LifecycleService) -> Result<usize, StoreError> {
    let mut left = 0;
    for number in lifecycle.store.closed_publishes()? {
        match load_and_republish(lifecycle, number) {
            Ok(()) => {}
            Err(RepublishError::Permanent(reason)) => tracing::error!(%reason, "giving up on republishing an object"),
            Err(RepublishError::Temporary(reason)) => {
                tracing::info!(%reason, "cannot republish an object yet");
                left += 1;
                continue;
            }
        }
        lifecycle.store.finish_closed_publish(number)?;
    }
    Ok(left)
}

/// Repeats the pending publish with this number. An inconsistent record is a permanent error.
fn load_and_republish(lifecycle: &LifecycleService, number: QueueNumber) -> Result<(), RepublishError> {
    match lifecycle.store.closed_publish(number) {
        Ok(closed) => republish_object(lifecycle, &closed),
        Err(error @ StoreError::Inconsistent { .. }) => Err(permanent_error(error)),
        Err(error) => Err(RepublishError::Temporary(error.to_string())),
    }
}

/// Plans a cut-off publish again with its original parameters, under the current roster and policy, and executes
/// it.
///
/// A publish is cut off if its log has ended, or a restored hub decided it under an outdated policy. Its audit
/// record still says how it was released.
fn republish_object(lifecycle: &LifecycleService, closed: &ClosedPublish) -> Result<(), RepublishError> {
    // Load the stored content, and recover the publisher's choices, such as the recipients, from the audit record.
    let view = stored_view::open_from_bytes(&lifecycle.publisher.catalog, &closed.object).map_err(permanent_error)?;
    let original = ReleaseAudit::from_bytes(&closed.audit.audit).map_err(permanent_error)?;
    let parameters = PublishParameters::from_release_audit(&original, Overrides::of_record(&closed.audit.audit));

    // An object imported from another consortium carries its origin's proof, and is sent as it is stored.
    if view.share().origin_proof.is_some() {
        return republish_import(lifecycle, closed, &parameters);
    }

    // Rebuild the object from what is stored.
    let object = publish::versions::history::rebuild_stored_object(&lifecycle.publisher, &view, &original);
    let mut object = object.ok_or_else(|| RepublishError::Permanent("the object is not complete".to_owned()))?;
    let was_kept_at_home = original.groups_of_recipients().is_empty();
    // The default TLP for unlabelled objects may have changed.
    lifecycle.publisher.policy().current_engine().label(&mut object);

    // Ask policy again which hub gets which part; the answer is a plan. Drop the plans that now reach no hub,
    // unless the original was also only stored here.
    let parsed = ParsedObject { object, warnings: Vec::new() };
    let mut plans = publish::plan_already_marked_object(&lifecycle.publisher, parsed, &parameters)
        .map_err(classify_publish_error)?;
    plans.retain(|planned| was_kept_at_home || !planned.plan.releases_nothing());

    // Reuse the original salt seed. Otherwise the root hash changes, and recipients see two contents for one version.
    for planned in &mut plans {
        planned.seed = view.seed().cloned();
        planned.store_unreleased = was_kept_at_home;

        // Keep the original approval, which is valid only if the same units go to the same hubs.
        planned.plan.audit.approval = original.approval.clone();
        if planned.plan.audit.check_approval().is_err() {
            planned.plan.audit.approval = None;
        }
    }

    // Log the new decision, and send the object.
    execute_plans(lifecycle, plans)
}

/// Plans and executes the publish of an imported object again.
fn republish_import(
    lifecycle: &LifecycleService,
    closed: &ClosedPublish,
    parameters: &PublishParameters,
) -> Result<(), RepublishError> {
    let foreign = ForeignView::from_stored(&lifecycle.publisher, &closed.object).map_err(permanent_error)?;
    let results =
        imported::plan_imports(&lifecycle.publisher, vec![foreign], parameters).map_err(classify_publish_error)?;
    let plans = results.into_iter().collect::<Result<_, _>>().map_err(classify_publish_error)?;
    execute_plans(lifecycle, plans)
}

fn execute_plans(lifecycle: &LifecycleService, plans: Vec<PlannedPublish>) -> Result<(), RepublishError> {
    match publish::execute_plans(&lifecycle.publisher, plans).into_iter().next() {
        Some(ExecutionOutcome::Published(published)) if is_append_accepted(&published.answer) => Ok(()),
        Some(ExecutionOutcome::Published(_)) => {
            Err(RepublishError::Temporary("the log does not accept entries at the moment".to_owned()))
        }
        Some(ExecutionOutcome::Refused(_, error)) => Err(classify_publish_error(error)),
        Some(ExecutionOutcome::Unreleased(_)) | None => {
            Err(RepublishError::Temporary("the current roster and policy allow no recipient".to_owned()))
        }
    }
}

fn classify_publish_error(error: PublishError) -> RepublishError {
    match error {
        PublishError::OldVersion { .. }
        | PublishError::Withdrawn { .. }
        | PublishError::Input(InputError { fault: InputErrorKind::Withdrawn | InputErrorKind::Stricter(_), .. })
        | PublishError::ForeignObject { .. }
        | PublishError::Imported { .. }
        | PublishError::OtherContent { .. } => RepublishError::Permanent(error.to_string()),
        error => RepublishError::Temporary(error.to_string()),
    }
}

fn permanent_error(error: impl ToString) -> RepublishError {
    RepublishError::Permanent(error.to_string())
}
