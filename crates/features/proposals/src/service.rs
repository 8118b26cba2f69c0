//! Stores the open parts, compares them with each connected hub, and imports the rosters that a quorum has signed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_api::routes::run_blocking;
use cresset_crypto::Verifier;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::{Job, Next};
use cresset_hub::log::LocalLog;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::policy::{self, PolicyService};
use cresset_hub::startup::HubServices;
use cresset_hub::tables::{Table, TableRows};
use cresset_network::{NetworkHandle, ProposalHandler, RequestRejection};
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, UnixSeconds};
use cresset_protocol::membership::packet::{PacketPart, PartKind};
use cresset_protocol::membership::proposals::{
    CERTIFICATE_CHAIN, HubReport, MESSAGE_BYTES_MAX, PartDigest, ProposalMessage,
};
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_tasks::JoinSetExt;
use data_encoding::HEXLOWER;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::overview::ProposalOverview;
use crate::parts::{OpenParts, PartVerifier};

/// How often all parts are verified again, which drops the expired ones, and compared with those of each peer.
const REVERIFY_SECONDS: u64 = 600;

/// Carries open packet parts for the officers. Its methods may block.
pub struct ProposalService {
    pub(crate) network: NetworkHandle,
    pub(crate) log: Arc<LocalLog>,
    policy: Arc<PolicyService>,
    rows: TableRows,
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    parts: OpenParts,
    /// The parts that are in the database.
    saved: BTreeSet<PartDigest>,
    /// The membership and time of the last full verification. `None` until the parts are loaded.
    verified: Option<(Arc<MembershipSnapshot>, UnixSeconds)>,
    /// Why a proposal that a quorum has signed is not imported.
    import_error: Option<String>,
}

impl ProposalService {
    /// Creates the service. It loads its parts on first use.
    pub fn new(hub: &HubServices) -> Self {
        Self {
            network: hub.sync.network.clone(),
            log: hub.log.clone(),
            policy: hub.policy.clone(),
            rows: GatewayStorage::from_hub(hub).open(Table::Proposals),
            state: Mutex::default(),
            changed: watch::Sender::new(()),
        }
    }

    fn connected_hubs(&self) -> BTreeSet<HubId> {
        self.network.peers().into_iter().filter(|peer| !peer.limited).map(|peer| peer.hub).collect()
    }

    /// Follows the roster, the clock and this hub's certificate. Returns the parts that are open now.
    pub(crate) fn refresh_and_list_pending_digests(&self) -> Result<BTreeSet<PartDigest>, ServiceError> {
        Ok(self.lock_refreshed_state()?.parts.digests())
    }

    pub(crate) fn refresh_and_build_overview(&self) -> Result<ProposalOverview, ServiceError> {
        let state = self.lock_refreshed_state()?;
        let snapshot = self.log.membership.snapshot();
        Ok(ProposalOverview::new(
            &state.parts,
            &snapshot.roster,
            state.import_error.as_deref(),
            self.is_isolated(),
            self.log.now(),
        ))
    }

    /// Merges a peer's parts, and returns those that it lacks.
    pub(crate) fn merge_and_reply_to_hub(&self, message: &ProposalMessage) -> Result<ProposalMessage, ServiceError> {
        let mut state = self.lock_refreshed_state()?;
        for reason in self.merge_parts_and_import_roster(&mut state, &message.parts)? {
            tracing::debug!(reason, "refused a part from a peer");
        }
        Ok(ProposalMessage::reply_to(message, state.parts.iter(), None))
    }

    /// Merges an officer's rosters and parts, and returns those that the officer lacks.
    pub(crate) fn merge_and_reply_to_officer(
        &self,
        message: &ProposalMessage,
    ) -> Result<ProposalMessage, ServiceError> {
        let mut state = self.lock_refreshed_state()?;
        let imported = self.import_rosters(&message.rosters, &state.parts, &message.parts);
        let mut refusals = Vec::from_iter(imported.err().map(|error| error.message));
        refusals.extend(self.merge_parts_and_import_roster(&mut state, &message.parts)?);
        refusals.extend(state.import_error.clone());

        let membership = &self.log.membership;
        let rosters = Vec::from_iter(membership.chain().list_summaries().iter().map(|summary| summary.digest));
        let load = |digest: &_| membership.roster_by_digest(digest).map(|roster| roster.signed().clone());
        let mut reply = ProposalMessage::reply_with_stored_rosters(message, state.parts.iter(), &rosters, load);
        reply.report = Some(HubReport { refusals, is_isolated: self.is_isolated() });
        Ok(reply)
    }

    /// When each member last signed its log, as far as this hub knows. Officers need this to judge a recovery request.
    pub(crate) fn load_checkpoint_times(&self) -> Result<Vec<(HubId, UnixSeconds)>, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let mut times = Vec::new();
        for hub in snapshot.roster.hubs() {
            let Some(log) = hub.current_log() else { continue };
            times.extend(self.log.logs().head(&log.id)?.map(|head| (hub.id, head.timestamp)));
        }
        Ok(times)
    }

    /// Adds a request for new keys, in place of the hub's earlier one.
    pub(crate) fn submit_renewal(&self, bytes: Vec<u8>) -> Result<(), ServiceError> {
        let part = PacketPart { kind: PartKind::RENEWAL, bytes };
        let digest = PartDigest::of(&part);
        let mut state = self.lock_refreshed_state()?;
        let refusal = self.merge_parts_and_import_roster(&mut state, &[part])?.pop();
        if state.saved.contains(&digest) {
            return Ok(());
        }
        let reason = refusal.as_deref().unwrap_or("it has no new keys, or is no newer than the request that waits");
        Err(ServiceError::usage_error(format!("the hubs cannot carry this request: {reason}"))
            .with_hint("repeat `cresset hub renew` with `--out FILE`, and send that file to an officer"))
    }

    fn is_isolated(&self) -> bool {
        self.connected_hubs().is_empty() && self.log.membership.snapshot().roster.active_hubs().count() > 1
    }

    fn lock_refreshed_state(&self) -> Result<MutexGuard<'_, State>, ServiceError> {
        let own = self.log.data_dir.load_certificates().ok().map(|certificates| {
            let chain: Vec<_> = certificates.chain.into_iter().map(CertificateDer).collect();
            PacketPart { kind: CERTIFICATE_CHAIN, bytes: codec::encode(&chain) }
        });
        let mut state = self.state.lock();
        self.merge_parts_and_import_roster(&mut state, own.as_slice())?;
        Ok(state)
    }

    /// Merges and stores parts, and imports the roster that they complete. Returns why parts were refused.
    fn merge_parts_and_import_roster(
        &self,
        state: &mut State,
        offered: &[PacketPart],
    ) -> Result<Vec<String>, ServiceError> {
        // Another hub may have assembled the roster in force and withheld its bundle. Save that before it is dropped.
        let in_force = self.log.membership.snapshot().roster.body().policy;
        if let Err(error) = self.import_policy_if_missing(in_force, &state.parts, offered) {
            tracing::debug!(%error, "cannot supply the roster's policy bundle");
        }

        let verifier = self.reverify_if_stale(state)?;
        let refusals = state.parts.verify_merge_and_prune(offered, &verifier);

        state.import_error = None;
        if let Some(roster) = state.parts.assemble_signed_roster(verifier.snapshot.roster.body().quorum as usize) {
            state.import_error = self.import_rosters(&[roster], &state.parts, &[]).err().map(|error| error.message);
            self.reverify_if_stale(state)?;
        }

        self.save_changed_parts(state)?;
        Ok(refusals)
    }

    /// Verifies all parts again if the membership has changed or time has passed.
    fn reverify_if_stale(&self, state: &mut State) -> Result<PartVerifier, ServiceError> {
        let verifier = PartVerifier::new(&self.log.membership, self.log.now());
        if let Some((snapshot, verified_at)) = &state.verified {
            let has_same_membership = Arc::ptr_eq(snapshot, &verifier.snapshot);
            if has_same_membership && verified_at.0.abs_diff(verifier.now.0) < REVERIFY_SECONDS {
                return Ok(verifier);
            }
        }

        let parts: Vec<PacketPart> = match &state.verified {
            Some(_) => state.parts.iter().map(|(_, part)| part.clone()).collect(),
            // On first use, the parts come from the database.
            None => self.load_saved_parts(state)?,
        };

        // Merging into an empty set drops the parts that no longer verify.
        state.parts = OpenParts::default();
        state.parts.verify_merge_and_prune(&parts, &verifier);
        state.verified = Some((verifier.snapshot.clone(), verifier.now));

        // Makes the peer tasks compare their parts again.
        self.changed.send_replace(());
        Ok(verifier)
    }

    /// Loads the stored parts, and records in `state` that they are saved.
    fn load_saved_parts(&self, state: &mut State) -> Result<Vec<PacketPart>, ServiceError> {
        let rows = self.rows.read_range("", "", usize::MAX)?;
        let parts: Vec<PacketPart> =
            rows.iter().filter_map(|(_, bytes)| codec::decode(bytes, MESSAGE_BYTES_MAX).ok()).collect();
        state.saved = parts.iter().map(PartDigest::of).collect();
        Ok(parts)
    }

    fn save_changed_parts(&self, state: &mut State) -> Result<(), ServiceError> {
        let open = state.parts.digests();
        if open == state.saved {
            return Ok(());
        }

        let removed = state.saved.difference(&open).map(|digest| (HEXLOWER.encode(&digest.0), None));
        let new = state.parts.iter().filter(|(digest, _)| !state.saved.contains(digest));
        let added = new.map(|(digest, part)| (HEXLOWER.encode(&digest.0), Some(codec::encode(part))));
        self.rows.commit_changes(removed.chain(added))?;

        state.saved = open;
        self.changed.send_replace(());
        Ok(())
    }

    /// Imports signed rosters, unless they change to a policy bundle that is missing: that would stop releases at every hub.
    fn import_rosters(
        &self,
        rosters: &[SignedRoster],
        held: &OpenParts,
        offered: &[PacketPart],
    ) -> Result<(), ServiceError> {
        let now = self.log.now();
        let mut chain = self.log.membership.chain();
        let before = chain.effective().body().policy;
        // `accept` below stops at the same roster, and reports why.
        for roster in rosters {
            match chain.accept(roster, now, &Verifier) {
                Ok(_) | Err(RosterError::Archived(_)) => {}
                Err(_) => break,
            }
        }
        let after = chain.effective().body().policy;
        if after != before {
            self.import_policy_if_missing(after, held, offered)?;
        }
        self.log.membership.verify_and_apply_rosters(rosters, now).map(drop).map_err(ServiceError::integrity_error)
    }

    /// Imports the bundle that a verified roster names from the parts, unless the hub has it.
    fn import_policy_if_missing(
        &self,
        named: Option<PolicyDigest>,
        held: &OpenParts,
        offered: &[PacketPart],
    ) -> Result<(), ServiceError> {
        let Some(digest) = named else { return Ok(()) };
        if policy::is_bundle_stored(&self.policy, &digest)? {
            return Ok(());
        }

        let parts = held.iter().map(|(_, part)| part).chain(offered).filter(|part| part.kind == PartKind::POLICY);
        let mut bundles = parts.filter_map(|part| PolicyBundle::from_bytes(&part.bytes).ok());
        let bundle = bundles.find(|bundle| bundle.digest() == digest).ok_or_else(|| {
            ServiceError::retryable_error(format!(
                "the new roster waits for policy bundle {digest}: an officer runs `cresset-pki continue BUNDLE`"
            ))
        })?;
        policy::import_bundle(&self.policy, &bundle)?;
        Ok(())
    }
}

/// Changes within this time share one exchange.
const BATCH_PERIOD: Duration = Duration::from_millis(500);
/// How often to look for new peers and a new roster or certificate, and to retry a failed exchange.
const POLL_PERIOD: Duration = Duration::from_secs(3);

impl ProposalHandler for ProposalService {
    fn respond(&self, request: ProposalMessage) -> Result<ProposalMessage, RequestRejection> {
        self.merge_and_reply_to_hub(&request).map_err(|_| RequestRejection::Failed)
    }
}

/// Runs one task for each connected hub, so that a slow one delays no other. Dropping the future ends them.
pub(crate) async fn run_peer_exchanges(service: Arc<ProposalService>) {
    let mut tasks = JoinSet::new();
    let mut followed = BTreeMap::<HubId, AbortHandle>::new();
    let mut job = Job::new(&service.log.jobs, "open proposals");

    loop {
        let listing = service.clone();
        let refreshed = run_blocking(move || listing.refresh_and_list_pending_digests()).await;
        job.record(refreshed.map(drop));

        // Stop the tasks of disconnected hubs, and remove ended tasks from the set.
        let connected = service.connected_hubs();
        for (hub, task) in &followed {
            if !connected.contains(hub) {
                task.abort();
            }
        }
        followed.retain(|hub, _| connected.contains(hub));
        while tasks.try_join_next().is_some() {}

        for hub in connected {
            followed.entry(hub).or_insert_with(|| tasks.spawn_boxed(keep_peer_in_sync(service.clone(), hub)));
        }
        job.wait(Next::After(POLL_PERIOD)).await;
    }
}

async fn keep_peer_in_sync(service: Arc<ProposalService>, hub: HubId) {
    let mut changes = service.changed.subscribe();
    loop {
        changes.mark_unchanged();
        if let Err(error) = exchange_proposal_documents_with_peer(&service, hub).await {
            tracing::debug!(%hub, %error, "cannot exchange proposals with a peer; retrying");
            sleep(POLL_PERIOD).await;
            continue;
        }

        // The service has the sender, so this cannot fail.
        let _ = changes.changed().await;
        sleep(BATCH_PERIOD).await;
    }
}

/// Fetches the parts that this hub lacks, then sends those that the peer lacks.
async fn exchange_proposal_documents_with_peer(service: &Arc<ProposalService>, hub: HubId) -> Result<(), ServiceError> {
    let listing = service.clone();
    let known_parts = run_blocking(move || listing.refresh_and_list_pending_digests()).await?;
    let request = ProposalMessage { known_parts, ..ProposalMessage::default() };
    let response = service.network.exchange_proposals(hub, &request).await.map_err(ServiceError::retryable_error)?;

    let merging = service.clone();
    let missing = run_blocking(move || merging.merge_and_reply_to_hub(&response)).await?;
    if !missing.parts.is_empty() {
        service.network.exchange_proposals(hub, &missing).await.map_err(ServiceError::retryable_error)?;
    }
    Ok(())
}
