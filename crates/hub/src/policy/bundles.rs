//! Which policy bundles should be in force, and the engine that they make.
//!
//! Any hub serves the consortium's bundle by its digest, which the officers signed in the roster.

use std::sync::Arc;

use cresset_network::{NetworkHandle, RequestRejection, RosterRequest, RosterResponse};
use cresset_policy::engine::ENGINE_VERSION;
use cresset_policy::{Engine, EngineError, Layer, PolicyBundle};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{LogId, PolicyDigest};
use cresset_provenance::{Store, StoreError};
use parking_lot::{Mutex, RwLock};

use super::history::{self, LogGenerations, LoggedPolicyChange, load_stored_bundle};
use super::{ActivePolicy, PolicyError, PolicyService};
use crate::config::SecondPersonRule;
use crate::error::{ErrorKind, ServiceError};
use crate::log::LocalLog;
use crate::log::two_person::TwoPersonRule;
use crate::membership::Membership;
use crate::tables::Table;

/// The layers above the baseline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PolicyBundleSelection {
    /// The policy bundle that the roster names.
    pub consortium: Option<PolicyBundle>,
    /// The policy bundle that operators adopted.
    pub national: Option<PolicyBundle>,
}

impl PolicyBundleSelection {
    /// The consortium's bundle in force, under this national one.
    pub(super) fn with_national(policy: &PolicyService, national: Option<PolicyBundle>) -> Result<Self, PolicyError> {
        Ok(Self { consortium: load_consortium_bundle(&policy.store, &policy.membership)?, national })
    }

    /// Every layer, baseline first.
    pub(super) fn bundles(&self) -> Vec<PolicyBundle> {
        let above = self.consortium.iter().chain(&self.national).cloned();
        std::iter::once(PolicyBundle::baseline()).chain(above).collect()
    }

    pub(super) fn has_digests(&self, digests: &[PolicyDigest]) -> bool {
        self.bundles().iter().map(PolicyBundle::digest).eq(digests.iter().copied())
    }

    pub(super) fn build_engine(&self) -> Result<Engine, EngineError> {
        Engine::with_bundles(&self.bundles())
    }

    pub(super) fn consortium_digest(&self) -> Option<PolicyDigest> {
        self.consortium.as_ref().map(PolicyBundle::digest)
    }
}

/// The required bundles: the consortium's from the roster, and the national one from the log.
pub(super) fn load_required_bundles(
    store: &Store,
    log: &LogId,
    membership: &Membership,
) -> Result<PolicyBundleSelection, PolicyError> {
    let consortium = load_consortium_bundle(store, membership)?;
    Ok(PolicyBundleSelection { consortium, national: load_national_bundle(store, log, membership)? })
}

/// Loads the required policy. It blocks releases until the log names it.
fn load_required_policy(local: &LocalLog) -> Result<ActivePolicy, PolicyError> {
    let selection = load_required_bundles(&local.store, &local.id, &local.membership)?;
    let engine = selection.build_engine()?;
    let fault =
        if is_last_logged_policy(&local.store, &local.id, &engine)? { None } else { Some(PolicyError::NotLogged) };
    Ok(ActivePolicy { engine: Arc::new(engine), consortium: selection.consortium_digest(), fault })
}

/// Whether the log names this engine as the one in force.
pub(super) fn is_last_logged_policy(store: &Store, log: &LogId, engine: &Engine) -> Result<bool, StoreError> {
    let changes = history::load_logged_and_queued_changes(store, log)?;
    let names_engine =
        |change: &LoggedPolicyChange| change.bundles == engine.bundles() && change.engine == ENGINE_VERSION;
    Ok(changes.last().is_some_and(names_engine))
}

fn load_consortium_bundle(store: &Store, membership: &Membership) -> Result<Option<PolicyBundle>, PolicyError> {
    let Some(digest) = membership.snapshot().roster.body().policy else { return Ok(None) };
    match load_stored_bundle(store, &digest)? {
        Some(bundle) if bundle.layer == Layer::Consortium => Ok(Some(bundle)),
        Some(_) => Err(PolicyError::NotTheConsortiums(digest)),
        None => Err(PolicyError::ConsortiumMissing(digest)),
    }
}

/// The last national policy bundle that was adopted. A new generation inherits that of the previous one.
fn load_national_bundle(
    store: &Store,
    log: &LogId,
    membership: &Membership,
) -> Result<Option<PolicyBundle>, PolicyError> {
    let change = match find_unlogged_adoption(store, log)? {
        Some(adopted) => Some(adopted),
        None => load_last_policy_change(store, log)?,
    };
    let Some(highest) = change.as_ref().and_then(LoggedPolicyChange::top_layer_bundle_digest) else { return Ok(None) };
    match load_stored_bundle(store, highest)? {
        Some(bundle) => Ok(Some(bundle).filter(|bundle| bundle.layer == Layer::National)),
        // A roster names the missing bundle, so fetch it from peers. Only its content shows whether it is a national bundle.
        None if membership.any_roster_names_policy(highest) => Err(PolicyError::ConsortiumMissing(*highest)),
        None => Err(PolicyError::NationalMissing(*highest)),
    }
}

/// The operators' last change, if a restore has cut it from the log. It is in force whether or not a peer gives it back.
fn find_unlogged_adoption(store: &Store, log: &LogId) -> Result<Option<LoggedPolicyChange>, StoreError> {
    let row = Table::PolicyAdopted.open(store).get_cbor::<(LogId, LoggedPolicyChange)>("")?;
    let Some((adopted_in, adopted)) = row else { return Ok(None) };

    // The journal may be older than the log.
    for generation in LogGenerations::load_up_to(store, log)?.logs {
        let last = history::load_and_cache_logged_changes(store, &generation)?.pop();
        if last.is_some_and(|last| generation != adopted_in || last.index >= adopted.index) {
            return Ok(None);
        }
        if generation == adopted_in {
            break;
        }
    }
    Ok(Some(adopted))
}

pub(super) fn load_last_policy_change(store: &Store, log: &LogId) -> Result<Option<LoggedPolicyChange>, PolicyError> {
    if let Some(change) = history::load_logged_and_queued_changes(store, log)?.pop() {
        return Ok(Some(change));
    }

    let generations = LogGenerations::load_up_to(store, log)?;
    for before in generations.logs.iter().skip(1) {
        if let Some(change) = history::load_and_cache_logged_changes(store, before)?.pop() {
            return Ok(Some(change));
        }
    }
    generations.missing.map_or(Ok(None), |origin| Err(PolicyError::HistoryMissing(origin)))
}

/// The usable part of the last policy, for a hub that cannot release.
fn build_fallback_engine(store: &Store, log: &LogId) -> Result<(Engine, Option<PolicyDigest>), EngineError> {
    let changes = history::load_logged_and_queued_changes(store, log).unwrap_or_default();
    let digests = changes.last().map_or_default(|change| change.bundles.as_slice());
    let load = |digest: &PolicyDigest| load_stored_bundle(store, digest).ok().flatten();
    let above = digests.iter().skip(1).filter_map(load);
    let mut bundles: Vec<PolicyBundle> = std::iter::once(PolicyBundle::baseline()).chain(above).collect();

    // If the newest national policy bundle was lost with the disk, the one before it restricts readers more than none does.
    let highest = changes.iter().rev().map_while(LoggedPolicyChange::top_layer_bundle_digest).find_map(load);
    let earlier = highest.filter(|bundle| bundle.layer == Layer::National && !bundles.contains(bundle));
    bundles.extend(earlier);

    let consortium = bundles.iter().find(|bundle| bundle.layer == Layer::Consortium).map(PolicyBundle::digest);
    match Engine::with_bundles(&bundles) {
        Ok(engine) => Ok((engine, consortium)),
        Err(_) => Ok((Engine::baseline()?, None)),
    }
}

/// Stores a national policy bundle so that it survives a restore.
pub(super) fn store_national_bundle(store: &Store, digest: &PolicyDigest, bytes: &[u8]) -> Result<(), StoreError> {
    Table::NationalPolicies.open(store).set(digest, bytes)?;
    store.policies.put_policy(digest, bytes)
}

/// Stores the national policy bundles that were restored from the journal.
pub(crate) fn restore_national_bundles(store: &Store) -> Result<(), StoreError> {
    for (_, bytes) in Table::NationalPolicies.open(store).read_range("", "", usize::MAX)? {
        if let Ok(bundle) = PolicyBundle::from_bytes(&bytes) {
            store.policies.put_policy(&bundle.digest(), &bytes)?;
        }
    }
    Ok(())
}

impl PolicyService {
    /// Starts with the last policy in force. An error blocks releases, not the start, so the hub still receives.
    pub fn open(local: Arc<LocalLog>, second_person: SecondPersonRule) -> Result<Self, EngineError> {
        let in_force = match load_required_policy(&local) {
            Ok(required) => required,
            Err(fault) => {
                tracing::error!(%fault, "cannot apply the required policy");
                let (engine, consortium) = build_fallback_engine(&local.store, &local.id)?;
                ActivePolicy { engine: Arc::new(engine), consortium, fault: Some(fault) }
            }
        };

        Ok(Self {
            second_person,
            store: local.store.clone(),
            membership: local.membership.clone(),
            log: local,
            in_force: RwLock::new(in_force),
            decision_lock: RwLock::default(),
            change_lock: Mutex::default(),
            operators: TwoPersonRule::default(),
            reloaded: Mutex::default(),
        })
    }

    /// The engine for these bundles above today's baseline. `None` if one is lost or does not load.
    pub(crate) fn build_earlier_engine(&self, digests: &[PolicyDigest]) -> Option<Engine> {
        let mut bundles = vec![PolicyBundle::baseline()];
        for digest in digests.iter().skip(1) {
            bundles.push(load_stored_bundle(&self.store, digest).ok()??);
        }
        Engine::with_bundles(&bundles).ok()
    }

    /// In a read-only process, loads the policy that the writer has put in force. After an error nothing may be served.
    pub fn reload(&self) -> Result<(), PolicyError> {
        let mut reloaded = self.reloaded.lock();
        let (size, has_changed) = history::detect_policy_changes_since(&self.store, &self.log.id, reloaded.take())?;
        if has_changed {
            let selection = load_required_bundles(&self.store, &self.log.id, &self.membership)?;
            if !selection.has_digests(self.current_engine().bundles()) {
                let engine = Arc::new(selection.build_engine()?);
                *self.in_force.write() =
                    ActivePolicy { engine, consortium: selection.consortium_digest(), fault: None };
            }
        }
        *reloaded = Some(size);
        Ok(())
    }
}

/// Asks connected hubs in turn. Returns whether the policy bundle was fetched.
pub(super) async fn fetch_and_store_bundle(
    policy: &PolicyService,
    network: &NetworkHandle,
    digest: &PolicyDigest,
) -> bool {
    for peer in network.peers() {
        match network.roster(peer.hub, RosterRequest::Policy(*digest)).await {
            Ok(RosterResponse::Policy(bytes)) => match store_bundle_if_digest_matches(&policy.store, digest, &bytes) {
                Ok(true) => {
                    tracing::info!(%digest, hub = %peer.hub, "received the consortium's policy bundle");
                    return true;
                }
                Ok(false) => tracing::warn!(%digest, hub = %peer.hub, "a hub sent the wrong policy bundle"),
                Err(error) => tracing::error!(%error, "cannot store a policy bundle"),
            },
            answer => tracing::debug!(%digest, hub = %peer.hub, ?answer, "a hub does not have the policy bundle"),
        }
    }
    false
}

/// Stores a peer's response if it is the requested bundle.
pub(super) fn store_bundle_if_digest_matches(
    store: &Store,
    digest: &PolicyDigest,
    bytes: &[u8],
) -> Result<bool, StoreError> {
    let bundle = PolicyBundle::from_bytes(bytes).ok();
    let is_requested = bundle.is_some_and(|bundle| bundle.layer == Layer::Consortium && bundle.digest() == *digest);
    if is_requested {
        store.policies.put_policy(digest, bytes)?;
    }
    Ok(is_requested)
}

/// Serves the consortium's policy bundle. National bundles are never served.
pub fn serve_bundle(policy: &PolicyService, digest: &PolicyDigest) -> Result<Vec<u8>, RequestRejection> {
    let bundle = load_stored_bundle(&policy.store, digest).map_err(|error| {
        tracing::error!(%error, "a policy bundle cannot be read");
        RequestRejection::Failed
    })?;
    let is_public =
        |bundle: &PolicyBundle| bundle.layer == Layer::Consortium && policy.membership.any_roster_names_policy(digest);
    bundle.filter(is_public).map(|bundle| bundle.to_bytes()).ok_or(RequestRejection::NotFound)
}

/// Whether this hub has the bundle.
pub fn is_bundle_stored(policy: &PolicyService, digest: &PolicyDigest) -> Result<bool, StoreError> {
    Ok(load_stored_bundle(&policy.store, digest)?.is_some())
}

/// Stores the officers' bundle, which may arrive before the roster that names it.
pub fn import_bundle(policy: &PolicyService, bundle: &PolicyBundle) -> Result<PolicyDigest, ImportError> {
    if bundle.layer != Layer::Consortium {
        return Err(ImportError::Layer);
    }
    Engine::with_bundles(&[PolicyBundle::baseline(), bundle.clone()])?;
    let digest = bundle.digest();
    policy.store.policies.put_policy(&digest, &bundle.to_bytes())?;
    Ok(digest)
}

/// Why a policy bundle is not imported.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.problem())]
pub enum ImportError {
    /// The policy bundle is not of the consortium layer.
    Layer,
    /// The policy bundle does not load.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Diagnostic for ImportError {
    fn problem(&self) -> Problem {
        match self {
            Self::Layer => {
                Problem::hinted("this is not a consortium bundle", "use `cresset policy adopt` for a national policy")
            }
            Self::Engine(error) => error.problem(),
            Self::Store(error) => error.problem(),
        }
    }
}

impl From<ImportError> for ServiceError {
    fn from(fault: ImportError) -> Self {
        match fault {
            ImportError::Store(fault) => fault.into(),
            fault => Self::from_diagnostic(ErrorKind::Invalid, &fault),
        }
    }
}
