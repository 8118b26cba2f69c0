//! Membership: the roster chain, its newest snapshot, who is suspended or blocked, and the sharing groups that this hub can read.
//!
//! `Membership` alone accepts rosters and suspensions. Other code reads an atomically swapped snapshot and subscribes to changes.
//! Only the newest rosters are in memory; the others are in the data directory.
//!
//! First contact: the roster in the welcome bundle may be outdated, and list hubs that were removed since. Nothing is released
//! under it until more than half of its hubs have confirmed it (`protocol-spec/05-membership.md` section 4).

mod accept;
mod conflicts;
pub mod long_file;
pub mod revocation;
pub(crate) mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_network::{NetworkHandle, PeerRosterState, transport};
use cresset_protocol::ids::{HubId, KeyPeriod, LogId, PolicyDigest, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::{ChainError, RosterChain};
use cresset_protocol::membership::roster::{GroupDocument, RosterBody, SignedRoster};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::membership::summary::HubKeys;
use cresset_protocol::membership::suspension::{SuspensionError, Suspensions, standing_digest};
use cresset_protocol::membership::verify::RosterError;
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::CertificateDer;
use thiserror::Error;
use tokio::sync::watch;

use self::conflicts::RivalRosters;
use self::snapshot::{EncryptionKeys, StoredMembership, build_snapshot, build_transport_membership};
use crate::error::ServiceError;
use crate::state::data_dir::{DataDir, DataDirError};
use crate::state::orders::OperatorRestrictions;

pub use self::accept::SwitchError;
pub use self::conflicts::RosterConflict;
pub use self::snapshot::{BlockedHubs, HubBlockReason, MembershipSnapshot};

/// The time for re-verifying stored rosters and suspensions, which were checked against the clock when accepted. A clock that was
/// set back since must neither stop this hub from starting nor reinstate a suspended hub.
const LATER: UnixSeconds = UnixSeconds(u64::MAX);

/// A hub that catches up reads the grants of several logs at once, and those of one time name the same few versions.
const CACHED_ROSTERS_MAX: usize = 4;

/// Verifies and stores rosters and suspensions, and publishes the resulting snapshot.
pub struct Membership {
    me: HubId,
    data_dir: DataDir,
    root: CertificateDer<'static>,
    keys: RwLock<EncryptionKeys>,
    state: Mutex<StoredMembership>,
    snapshot: watch::Sender<Arc<MembershipSnapshot>>,
    transport: watch::Sender<Arc<transport::Membership>>,
    /// Hubs that had the same membership state as this one at some time since the start, with the roster version of that time.
    agreeing: Mutex<BTreeMap<HubId, RosterVersion>>,
    /// The wire version of a valid roster that was rejected because this build does not support that version.
    unsupported: Mutex<Option<u16>>,
    importing: Mutex<()>,
    rivals: RivalRosters,
    /// The archived rosters that were read last.
    old_rosters: Mutex<VecDeque<Arc<VerifiedRoster>>>,
    is_switch_unconfirmed: AtomicBool,
}

impl Membership {
    /// Loads and verifies, at start-up, who belongs to the consortium: the rosters (signed member lists), the
    /// officers' suspensions and our operator's own restrictions. Fails unless the roster in force lists this hub.
    /// `root` is the consortium's root certificate, and `keys` decrypt the descriptions of our sharing groups.
    pub fn open(
        me: HubId,
        data_dir: DataDir,
        root: Vec<u8>,
        keys: Vec<(KeyPeriod, EncryptionKeyPair)>,
        known_groups: Vec<GroupDocument>,
        now: UnixSeconds,
    ) -> Result<Self, MembershipError> {
        let known_groups = known_groups.into_iter().map(|document| (document.id, document)).collect();
        let keys: EncryptionKeys = keys.into_iter().map(|(period, pair)| (period, Arc::new(pair))).collect();

        // The rosters' dates were checked on acceptance. Passing `LATER` for the time lets the hub start even if
        // its clock has been set back since.
        let chain = data_dir.load_roster_chain(LATER, &Verifier)?;
        let roster = chain.effective();
        // Fail even if a conflicting roster lists this hub: no peer would connect, so the start-up check could not run.
        if roster.hub(&me).is_none() {
            return Err(MembershipError::NotListed(roster.version()));
        }

        snapshot::verify_group_grants(&chain, &data_dir)?;

        // Load all that can shut out a listed hub: suspensions, local blocks and revoked certificates.
        let suspensions = load_suspensions(&data_dir, &chain)?;
        let state = StoredMembership { suspensions, restrictions: data_dir.load_operator_restrictions()?, chain };
        let root = CertificateDer::from(root);
        let revocations = Arc::new(revocation::load(&data_dir));

        // The hub's services and its transport each watch their own view of that state.
        let snapshot = build_snapshot(&me, &keys, &known_groups, &state, now);
        let transport = build_transport_membership(&me, &state.chain, &snapshot, &root, revocations)?;

        Ok(Self {
            me,
            rivals: RivalRosters::load(&data_dir),
            is_switch_unconfirmed: data_dir.is_switch_unconfirmed()?.into(),
            data_dir,
            root,
            keys: RwLock::new(keys),
            state: Mutex::new(state),
            snapshot: watch::Sender::new(Arc::new(snapshot)),
            transport: watch::Sender::new(Arc::new(transport)),
            agreeing: Mutex::default(),
            unsupported: Mutex::default(),
            importing: Mutex::default(),
            old_rosters: Mutex::default(),
        })
    }

    /// The newest snapshot.
    pub fn snapshot(&self) -> Arc<MembershipSnapshot> {
        self.snapshot.borrow().clone()
    }

    /// A digest of this hub's membership state.
    pub fn roster_state(&self) -> PeerRosterState {
        let snapshot = self.snapshot();
        let kept_out = standing_digest(&snapshot.suspensions, snapshot.removed_by_conflict.as_deref());
        PeerRosterState { version: snapshot.roster.version(), digest: snapshot.roster.digest(), kept_out }
    }

    pub(crate) fn record_peer_roster_confirmation(&self, hub: HubId, version: RosterVersion) {
        self.agreeing.lock().insert(hub, version);
        self.rivals.forget_follower(&hub);
        self.confirm_switch_if_most_agree();
    }

    /// Whether every other active hub has confirmed that it has the roster in force.
    pub(crate) fn is_roster_known_everywhere(&self) -> bool {
        let snapshot = self.snapshot();
        let version = snapshot.roster.version();
        let agreeing = self.agreeing.lock();
        snapshot.active_hubs().iter().all(|hub| hub.id == self.me || agreeing.get(&hub.id) == Some(&version))
    }

    /// Whether a hub other than `hub` has confirmed the membership state since the start. Until then a revocation may
    /// have been missed.
    pub(crate) fn is_confirmed_by_other_than(&self, hub: &HubId) -> bool {
        self.agreeing.lock().keys().any(|agreeing| agreeing != hub)
    }

    /// The wire version that the consortium has moved to, if this build does not speak it.
    pub fn unsupported_wire_version(&self) -> Option<u16> {
        *self.unsupported.lock()
    }

    /// The log that the newest roster lists for this hub.
    pub fn own_log(&self) -> Option<LogId> {
        self.snapshot().roster.hub(&self.me)?.current_log().map(|log| log.id)
    }

    /// Subscribes to changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<MembershipSnapshot>> {
        self.snapshot.subscribe()
    }

    /// Subscribes to the transport's view of the membership.
    pub fn subscribe_transport(&self) -> watch::Receiver<Arc<transport::Membership>> {
        self.transport.subscribe()
    }

    pub(crate) fn revocations(&self) -> Arc<transport::Revocations> {
        self.transport.borrow().revocations().clone()
    }

    /// Replaces the revocations; full sessions with revoked certificates end.
    fn set_revocations(&self, revocations: transport::Revocations) {
        let _state = self.state.lock();
        let transport = transport::Membership::clone(&self.transport.borrow()).with_revocations(Arc::new(revocations));
        self.transport.send_replace(Arc::new(transport));
    }

    /// The first roster version with a hub whose keys satisfy `predicate`. Used to tell which of two keys is newer.
    pub(crate) fn find_first_version_with_hub(&self, predicate: impl Fn(&HubKeys) -> bool) -> Option<RosterVersion> {
        self.chain().list_key_history().iter().find(|listing| predicate(&listing.keys)).map(|listing| listing.version)
    }

    pub(crate) fn has_roster_conflict(&self) -> bool {
        self.state.lock().chain.is_disputed()
    }

    pub(crate) fn encryption_key(&self, period: KeyPeriod) -> Option<Arc<EncryptionKeyPair>> {
        self.keys.read().get(&period).cloned()
    }

    /// All encryption keys that this hub holds, including those not yet listed.
    pub fn encryption_keys(&self) -> BTreeMap<KeyPeriod, Arc<EncryptionKeyPair>> {
        self.keys.read().clone()
    }

    /// Adds keys for further periods. They must be on disk already.
    pub(crate) fn add_encryption_keys(&self, new_keys: impl IntoIterator<Item = (KeyPeriod, Arc<EncryptionKeyPair>)>) {
        self.keys.write().extend(new_keys);
    }

    /// Forgets the key of a period. It must be deleted from disk already.
    pub(crate) fn forget_encryption_key(&self, period: KeyPeriod) {
        self.keys.write().remove(&period);
    }

    /// Rosters after a version, ascending. They are read one by one, so that a request never copies the whole chain.
    pub(crate) fn read_rosters_after(
        &self,
        version: RosterVersion,
    ) -> impl Iterator<Item = Result<SignedRoster, DataDirError>> + use<> {
        let first = RosterVersion(version.0.saturating_add(1));
        read_rosters_from(self.chain(), self.data_dir.clone(), first).map(|read| Ok(read?.1))
    }

    /// The newest stored version, even if it is in conflict and not in force.
    pub(crate) fn newest_version(&self) -> RosterVersion {
        self.state.lock().chain.current().version()
    }

    /// The chain of rosters as it is now. It may be abridged; [`Self::load_roster`] gives its old versions.
    pub fn chain(&self) -> RosterChain {
        self.state.lock().chain.clone()
    }

    /// All rosters with their versions, conflicting ones included, for audit bundles.
    pub fn read_all_rosters(
        &self,
    ) -> impl Iterator<Item = Result<(RosterVersion, SignedRoster), DataDirError>> + use<> {
        read_rosters_from(self.chain(), self.data_dir.clone(), RosterVersion(0))
    }

    /// Whether any version names this policy bundle, in which case members may have it.
    pub(crate) fn any_roster_names_policy(&self, bundle: &PolicyDigest) -> bool {
        self.chain().list_summaries().iter().any(|summary| summary.policy.as_ref() == Some(bundle))
    }

    /// A roster of any version, if the chain has it.
    pub fn load_roster(&self, digest: &RosterDigest) -> Result<Option<Arc<VerifiedRoster>>, DataDirError> {
        let chain = self.chain();
        if let Some(roster) = chain.by_digest(digest) {
            return Ok(Some(roster.clone()));
        }
        if !chain.contains(digest) {
            return Ok(None);
        }
        if let Some(roster) = self.old_rosters.lock().iter().find(|roster| roster.digest() == *digest) {
            return Ok(Some(roster.clone()));
        }

        let roster = chain.load_roster(digest, &self.data_dir, &Verifier)?;
        let mut cached = self.old_rosters.lock();
        cached.truncate(CACHED_ROSTERS_MAX - 1);
        if let Some(roster) = &roster {
            cached.push_front(roster.clone());
        }
        Ok(roster)
    }

    /// Like [`Self::load_roster`], for callers that ask again later. A roster that cannot be read is logged, and counts as unknown.
    pub fn roster_by_digest(&self, digest: &RosterDigest) -> Option<Arc<VerifiedRoster>> {
        self.load_roster(digest).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read an old roster; import the officers' roster file again");
            None
        })
    }

    /// Checks a version that nobody has signed yet as the successor of what is in force.
    pub fn validate_unsigned_roster(&self, body: &[u8], now: UnixSeconds) -> Result<RosterBody, RosterError> {
        self.state.lock().chain.check_unsigned(body, now)
    }

    /// Checks that more than half of the newest version's active hubs have confirmed it.
    fn check_majority_confirms_roster(&self, named_by: &[HubId], now: UnixSeconds) -> Result<(), ChainError> {
        let chain = &self.state.lock().chain;
        let newest = chain.current().digest();
        let named: Vec<_> = named_by.iter().map(|hub| (*hub, newest)).collect();
        chain.check_first_contact(&named, now)
    }

    /// Changes the operators' restrictions. The change applies even if it cannot be stored, because it may be an emergency.
    pub fn update_restrictions<T>(
        &self,
        now: UnixSeconds,
        update: impl FnOnce(&mut OperatorRestrictions) -> T,
    ) -> Result<T, MembershipError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        let result = update(&mut next.restrictions);

        let views = self.build_snapshots(&next, now)?;
        let restrictions = next.restrictions.clone();
        self.install_state(&mut state, next, views);
        self.data_dir.set_operator_restrictions(&restrictions).map_err(MembershipError::NotKept)?;
        Ok(result)
    }

    /// Like [`Self::update_restrictions`], but the change applies only once it is stored.
    pub(crate) fn relax_restrictions(
        &self,
        now: UnixSeconds,
        update: impl FnOnce(&mut OperatorRestrictions),
    ) -> Result<(), MembershipError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        update(&mut next.restrictions);

        let views = self.build_snapshots(&next, now)?;
        self.data_dir.set_operator_restrictions(&next.restrictions)?;
        self.install_state(&mut state, next, views);
        Ok(())
    }

    fn build_snapshots(
        &self,
        next: &StoredMembership,
        now: UnixSeconds,
    ) -> Result<(MembershipSnapshot, transport::Membership), MembershipError> {
        let known = self.snapshot().groups.clone();
        let snapshot = build_snapshot(&self.me, &self.encryption_keys(), &known, next, now);
        let transport = build_transport_membership(&self.me, &next.chain, &snapshot, &self.root, self.revocations())?;
        Ok((snapshot, transport))
    }

    fn install_state(
        &self,
        state: &mut StoredMembership,
        next: StoredMembership,
        (snapshot, transport): (MembershipSnapshot, transport::Membership),
    ) {
        *state = next;
        self.snapshot.send_replace(Arc::new(snapshot));
        self.transport.send_replace(Arc::new(transport));
    }
}

/// The stored suspensions that still verify; officers may have changed since.
pub fn load_suspensions(data_dir: &DataDir, chain: &RosterChain) -> Result<Suspensions, DataDirError> {
    let mut suspensions = Suspensions::new();
    for statement in data_dir.load_suspensions()? {
        let verified = statement.verify(chain, LATER, &Verifier);
        if let Err(error) = verified.and_then(|suspension| suspensions.accept(suspension)) {
            tracing::info!(%error, "ignoring a stored suspension that no longer verifies");
        }
    }
    Ok(suspensions)
}

/// Why membership cannot be established or changed.
#[derive(Debug, Error)]
pub enum MembershipError {
    /// The newest roster does not list this hub.
    #[error("roster version {0} does not list this hub\nhint: import the roster that enrols it")]
    NotListed(RosterVersion),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A roster breaks a rule.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// The change is in force but not stored, so a restart loses it.
    #[error("the change is in force, but cannot be saved to disk: repeat it before this node restarts")]
    NotKept(#[source] DataDirError),
    /// A suspension breaks a rule.
    #[error(transparent)]
    Suspension(#[from] SuspensionError),
    /// The transport cannot use the roster.
    #[error(transparent)]
    Transport(#[from] transport::MembershipError),
}

/// The rosters of `chain` from `first` on, conflicting ones included. Each is read only when it is asked for.
fn read_rosters_from(
    chain: RosterChain,
    data_dir: DataDir,
    first: RosterVersion,
) -> impl Iterator<Item = Result<(RosterVersion, SignedRoster), DataDirError>> {
    let summaries = chain.list_summaries().into_iter().filter(move |summary| summary.version >= first);
    summaries.map(move |summary| {
        let roster = chain.load_roster(&summary.digest, &data_dir, &Verifier)?;
        Ok((summary.version, roster.ok_or(ChainError::Archive(summary.version))?.signed().clone()))
    })
}

/// Holds releases back until a majority has confirmed the first roster.
#[derive(Clone)]
pub struct FirstContactCheck {
    membership: Arc<Membership>,
    network: NetworkHandle,
}

impl FirstContactCheck {
    /// Counts the peers of `network` as confirmations.
    pub fn new(membership: Arc<Membership>, network: NetworkHandle) -> Self {
        Self { membership, network }
    }

    /// Fails until a majority has confirmed the roster. After that it always succeeds, since the roster only moves
    /// forward.
    pub fn require_confirmed_roster(&self, now: UnixSeconds) -> Result<(), ServiceError> {
        let awaits = self.membership.data_dir.is_roster_unconfirmed();
        if !awaits.map_err(|error| ServiceError::retryable_error(error.to_string()))? {
            return Ok(());
        }
        // A peer gets an unrestricted session only if it has the same newest roster, so such a session is a confirmation.
        let agreeing = self.network.full_peers().into_iter().map(|peer| peer.hub);
        let named_by: Vec<HubId> = agreeing.chain([self.membership.me]).collect();
        self.membership.check_majority_confirms_roster(&named_by, now).map_err(|error| {
            ServiceError::retryable_error(format!("the roster is not confirmed yet: {error}")).with_hint(
                "the hub continues automatically once enough other hubs are connected; `cresset peer list` shows them",
            )
        })?;
        tracing::info!(hubs = named_by.len(), "a majority of the hubs has confirmed the roster");
        self.membership.data_dir.mark_roster_confirmed().map_err(ServiceError::from)
    }
}
