//! Distributes the consortium's policy bundle. Any hub serves it by its digest, which the officers signed in the
//! roster.

use cresset_network::{NetworkHandle, RequestRejection, RosterRequest, RosterResponse};
use cresset_policy::{Engine, EngineError, Layer, PolicyBundle};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::PolicyDigest;
use cresset_provenance::{Store, StoreError};

use super::{PolicyService, history};
use crate::error::{ErrorKind, ServiceError};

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
    let bundle = history::load_stored_bundle(&policy.store, digest).map_err(|error| {
        tracing::error!(%error, "a policy bundle cannot be read");
        RequestRejection::Failed
    })?;
    let is_public =
        |bundle: &PolicyBundle| bundle.layer == Layer::Consortium && policy.membership.any_roster_names_policy(digest);
    bundle.filter(is_public).map(|bundle| bundle.to_bytes()).ok_or(RequestRejection::NotFound)
}

/// Whether this hub has the bundle.
pub fn is_bundle_stored(policy: &PolicyService, digest: &PolicyDigest) -> Result<bool, StoreError> {
    Ok(history::load_stored_bundle(&policy.store, digest)?.is_some())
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
