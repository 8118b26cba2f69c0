//! Audience keys, each shared by one set of recipient hubs, and the key grants that distribute them.
//!
//! A key serves one set of members under one roster version, for one day. After a restart its secret is still in the store, but the
//! set is not: a new key grant is made, so a restored hub never resumes an old key.

pub mod expiry;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_crypto::RandomnessError;
use cresset_crypto::envelope::{
    AudienceKey, EncryptError, KeyDerivationError, Recipient, RosterKeyContext, encrypt_grant,
};
use cresset_protocol::codec;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::envelope::{KeyGrantShare, RelayScope};
use cresset_protocol::ids::{GrantSerial, HubId, KeyPeriod, RosterDigest, UnixSeconds};
use cresset_protocol::limits::{AUDIENCE_ENVELOPES_MAX, GRANTS_PER_HOUR_MAX};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_protocol::suite::Suite;
use cresset_provenance::keys::{AUDIENCE_LIFE_S, AudienceKeyInfo};
use cresset_provenance::{NewLeaf, Store, StoreError};
use parking_lot::{Mutex, MutexGuard};
use thiserror::Error;

use crate::log::records::{LeafMaker, build_blinded_record};
use crate::membership::MembershipSnapshot;

const HOUR_S: u64 = 3_600;

/// The audiences in use.
#[derive(Default)]
pub struct AudienceKeyManager {
    state: Mutex<AudienceKeyState>,
    granting: Mutex<()>,
}

#[derive(Default)]
struct AudienceKeyState {
    open: BTreeMap<(RosterDigest, BTreeSet<HubId>), ActiveAudienceKey>,
    last_serial: u64,
    grants: Vec<UnixSeconds>,
}

struct ActiveAudienceKey {
    key: Arc<AudienceKey>,
    until: UnixSeconds,
    envelopes: u64,
    /// Whether its key grant is durably logged. Until then only the publish that grants the key may use it.
    logged: bool,
}

/// The encryption key for a set of recipient hubs, and the log entry that distributes it, to be logged before its first use.
pub struct GrantedAudienceKey {
    pub key: Arc<AudienceKey>,
    /// KEYGRANT leaf; absent if it is in the log already.
    pub(crate) grant: Option<NewLeaf>,
}

impl AudienceKeyManager {
    /// Takes the lock for new key grants, unless all these audiences have keys. A key is shared only once its grant is durable, or
    /// an envelope could outlive a grant that was never logged.
    pub(crate) fn lock_for_new_grants<'a>(
        &self,
        snapshot: &MembershipSnapshot,
        me: HubId,
        now: UnixSeconds,
        audiences: impl Iterator<Item = &'a [HubId]>,
    ) -> Option<MutexGuard<'_, ()>> {
        let in_force = self.all_have_logged_keys(snapshot, me, now, audiences);
        (!in_force).then(|| self.granting.lock())
    }

    /// Whether each of these sets of recipient hubs has a key whose distribution is already logged.
    pub(crate) fn all_have_logged_keys<'a>(
        &self,
        snapshot: &MembershipSnapshot,
        me: HubId,
        now: UnixSeconds,
        mut audiences: impl Iterator<Item = &'a [HubId]>,
    ) -> bool {
        let state = self.state.lock();
        audiences.all(|members| {
            let name = (snapshot.roster.digest(), members_including_self(me, members));
            state.open.get(&name).is_some_and(|open| open.is_in_force(now))
        })
    }

    /// Returns the key with which to encrypt for a set of recipient hubs (an audience). `members` need not include
    /// this hub. If they have no valid key, generates one and also returns its grant: the log entry that gives the
    /// key to the members, which the caller has to append.
    pub(crate) fn get_or_grant_key(
        &self,
        store: &Store,
        maker: &LeafMaker<'_>,
        snapshot: &MembershipSnapshot,
        me: HubId,
        members: &[HubId],
    ) -> Result<GrantedAudienceKey, AudienceError> {
        let members = members_including_self(me, members);
        let mut state = self.state.lock();
        let audience = (snapshot.roster.digest(), members.clone());

        // Reuse this audience's key while it is valid. Each use counts towards the key's limit.
        if let Some(open) = state.open.get_mut(&audience).filter(|open| open.is_in_force(maker.time)) {
            open.envelopes += 1;
            return Ok(GrantedAudienceKey { key: open.key.clone(), grant: None });
        }

        // Otherwise generate one, within the hourly limit.
        state.count_grant_against_limit(maker.time)?;

        // Serials always increase, even across restarts and restores.
        state.last_serial = store.highest_grant_serial(maker.log)?.0.max(state.last_serial) + 1;
        let serial = GrantSerial(state.last_serial);
        let key = AudienceKey::generate(maker.consortium, maker.log, serial)?;
        let until = UnixSeconds(maker.time.0 + AUDIENCE_LIFE_S);

        // Encrypt it for the members, and keep it in the store.
        let grant = build_grant_leaf(maker, snapshot, &key, &members, until)?;
        let info = AudienceKeyInfo { serial, granted: maker.time, destroy_after: None };
        store.keys.put_audience_key(maker.log, key.id(), key.secret_bytes(), info)?;

        // Forget expired keys, and those made under an earlier member list (roster): each new roster starts new
        // audiences.
        state.open.retain(|(digest, _), open| *digest == snapshot.roster.digest() && open.is_in_force(maker.time));

        // Other publishes get the key only once its grant is logged.
        let key = Arc::new(key);
        state.open.insert(audience, ActiveAudienceKey { key: key.clone(), until, envelopes: 1, logged: false });
        Ok(GrantedAudienceKey { key, grant: Some(grant) })
    }

    /// Shares a key once its key grant is durably logged.
    pub fn mark_grant_logged(&self, key: &AudienceKey) {
        let mut state = self.state.lock();
        state.open.values_mut().filter(|open| open.key.id() == key.id()).for_each(|open| open.logged = true);
    }

    /// Forgets an audience whose key grant was not logged, so that it does not count towards the hourly limit.
    pub fn discard_unlogged_key(&self, key: &AudienceKey) {
        let mut state = self.state.lock();
        state.grants.pop();
        state.open.retain(|_, open| open.key.id() != key.id());
    }
}

fn members_including_self(me: HubId, members: &[HubId]) -> BTreeSet<HubId> {
    members.iter().copied().chain([me]).collect()
}

impl ActiveAudienceKey {
    fn is_in_force(&self, now: UnixSeconds) -> bool {
        self.logged && now < self.until && self.envelopes < AUDIENCE_ENVELOPES_MAX
    }
}

impl AudienceKeyState {
    fn count_grant_against_limit(&mut self, now: UnixSeconds) -> Result<(), AudienceError> {
        self.grants.retain(|at| now.0.saturating_sub(at.0) < HOUR_S);
        if self.grants.len() >= GRANTS_PER_HOUR_MAX as usize {
            return Err(AudienceError::TooManyGrants);
        }
        self.grants.push(now);
        Ok(())
    }
}

/// The keys of all active hubs in one period, each marked as a member or not.
fn collect_recipient_keys<'a>(
    snapshot: &'a MembershipSnapshot,
    members: &BTreeSet<HubId>,
    now: UnixSeconds,
) -> Result<(KeyPeriod, Vec<Recipient<'a>>), AudienceError> {
    let mut period = None;
    let mut out = Vec::new();
    for hub in snapshot.active_hubs() {
        let entry = hub.encryption_key_at(now).ok_or(AudienceError::NoKey(hub.id))?;
        period = period.max(Some(entry.period));
        out.push(Recipient { hub: hub.id, key: &entry.key, member: members.contains(&hub.id) });
    }
    Ok((period.unwrap_or(KeyPeriod(0)), out))
}

/// Keys of the named hubs only: for TLP:RED.
pub(crate) fn encryption_keys_of_hubs(
    snapshot: &MembershipSnapshot,
    hubs: &[HubId],
    now: UnixSeconds,
) -> Result<(KeyPeriod, Vec<EncryptionPublicKey>), AudienceError> {
    let members: BTreeSet<HubId> = hubs.iter().copied().collect();
    let (period, all) = collect_recipient_keys(snapshot, &members, now)?;
    Ok((period, all.into_iter().filter(|recipient| recipient.member).map(|recipient| recipient.key.clone()).collect()))
}

/// Identifies the roster and key period for which an envelope's stanzas are encrypted.
pub(crate) fn roster_key_context(snapshot: &MembershipSnapshot, period: KeyPeriod) -> RosterKeyContext {
    RosterKeyContext { version: snapshot.roster.version(), digest: snapshot.roster.digest(), period }
}

/// Builds the KEYGRANT log entry (leaf) that hands a new shared key to `members`, so that they can decrypt what
/// this hub sends them until `use_until`. The key travels encrypted for each member. The caller appends the entry.
fn build_grant_leaf(
    maker: &LeafMaker<'_>,
    snapshot: &MembershipSnapshot,
    key: &AudienceKey,
    members: &BTreeSet<HubId>,
    use_until: UnixSeconds,
) -> Result<NewLeaf, AudienceError> {
    // Look up the members' current public keys.
    let (period, recipients) = collect_recipient_keys(snapshot, members, maker.time)?;

    // Describe the grant. The record is blinded with random bytes, so its hash in the public log reveals nothing.
    let share = KeyGrantShare {
        kind: KindTag,
        suite: Suite::Hybrid2026.code(),
        audience: *key.id(),
        serial: key.serial(),
        roster_version: snapshot.roster.version(),
        members: members.clone(),
        use_until,
        replaces: None,
    };
    let record = build_blinded_record(codec::encode(&share), Vec::new())?;

    // Encrypt the key. The envelope has an empty payload and reveals no recipient, so every hub may relay it.
    let draft = maker.draft_envelope(RelayScope::Members, &record.opening, b"");
    let mut body = Vec::new();
    let header = encrypt_grant(&draft, &roster_key_context(snapshot, period), &recipients, key, &mut body)?;

    Ok(maker.build_announced_leaf(LeafKind::KeyGrant, record, &header, body))
}

/// Why there is no audience key.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum AudienceError {
    /// The hourly limit on grants is reached.
    TooManyGrants,
    /// A hub without a key in force.
    #[error("the roster holds no encryption key in force for hub `{0}`")]
    NoKey(HubId),
    /// Encryption failed.
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
    /// Key derivation failed.
    #[error(transparent)]
    Derivation(#[from] KeyDerivationError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Diagnostic for AudienceError {
    fn problem(&self) -> Problem {
        match self {
            Self::TooManyGrants => Problem::hinted(
                format!("more than {GRANTS_PER_HOUR_MAX} audiences in an hour"),
                "publish to fewer different sets of hubs",
            ),
            Self::Store(error) => error.problem(),
            Self::NoKey(..) | Self::Encrypt(..) | Self::Derivation(..) | Self::Randomness(..) => Problem::new(self),
        }
    }
}
