//! Accepts what a consortium's officers sign: rosters, suspensions and revocation lists.
//!
//! A roster is the signed list of the hubs, keys and officers, and its entry function is
//! [`Membership::verify_and_apply_rosters`]. See `protocol-spec/05-membership.md`, 5.3 to 5.5. It does not matter who
//! brings a roster: only its signatures count.
//!
//! # Steps
//!
//! 1. Verify each roster with [`RosterChain::accept`], and add it to a copy of the chain. Stop at the first refusal.
//! 2. Drop the suspensions that the officers now in force have not signed.
//! 3. Derive the snapshots from which the hub and its transport learn who may connect and receive.
//! 4. Archive old versions, and store the chain.
//! 5. Put the new state in force, and notify its subscribers.
//!
//! # What is refused
//!
//! - A roster that is malformed, belongs to another consortium, does not follow a known version, or is dated before its
//!   predecessor or in the future.
//! - One with an invalid signature, or without a quorum of its predecessor's officers. The exception is a *rescue*, in
//!   which a majority of the hubs and the root key replace the officers. It is logged as an error, so that people notice.
//! - One that rewrites the past: it omits a hub, changes past keys of a log, brings back a removed hub, or replaces the
//!   root key without a handover.
//! - A valid chain that the transport cannot use, for example because it demands a wire version that this build lacks.
//!
//! # Invariants
//!
//! - A roster grants nothing before it is on disk. If step 3 or 4 fails, the old state stays in force.
//! - Valid rosters before a refused one are kept, because they may prove a conflict.
//! - Two valid rosters of the newest version (*twins*) are both kept. Until the officers resolve the conflict, the version
//!   before them is in force, and a hub that either does not list as active is suspended.
//! - A twin of a final version is kept beside the chain, as evidence (`conflicts.rs`). So is a successor of only one of two
//!   twins that are resolved.
//! - A known roster changes nothing, and causes no write.
//!
//! # Split chains
//!
//! A hub can leave a chain that has split from the one that most hubs follow (5.5). Both chains are validly signed, so
//! no rule can choose between them. Operators choose, and the other hubs must then confirm the choice before this hub
//! releases anything.
//!
//! # Suspensions
//!
//! A single officer can suspend a hub (5.7).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use cresset_crypto::Verifier;
use cresset_network::transport::{self, ListError, RevocationList, Revocations, Serial};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, SUSPENSION_INTERVAL_SECONDS};
use cresset_protocol::membership::chain::{ChainError, RosterAcceptance, RosterArchive, RosterChain, RosterFile};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{HubEntry, RosterBody, SignedRoster};
use cresset_protocol::membership::snapshot::{RosterValidity, VerifiedRoster};
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionError, VerifiedSuspension};
use cresset_protocol::membership::verify::{RosterError, verify_next};
use thiserror::Error;
use x509_cert::crl::CertificateList;
use x509_cert::der::{DecodePem, Encode as _};

use super::revocation::{
    KEPT_BYTES_MAX, RevocationError, StoredRevocationEntry, StoredRevocations, load_stored, verify_list,
};
use super::snapshot::StoredMembership;
use super::{LATER, Membership, MembershipError, RosterConflict};
use crate::state::data_dir::{DataDir, DataDirError};

/// Why a hub cannot switch to a chain.
#[derive(Debug, Error)]
pub enum SwitchError {
    /// The file does not verify, or its newest version has expired.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The operator has heard another digest.
    #[error("the newest version in the file has the digest {0}, not the one given")]
    Digest(RosterDigest),
    /// The chain would not let this hub work.
    #[error("the newest version in the file is in conflict, or does not list this hub as active")]
    NotActive,
    /// The file has nothing that the hub lacks.
    #[error("this hub already has the newest version in the file")]
    NotNewer,
    /// No switch is needed.
    #[error("the file continues this hub's chain; use `cresset roster import`")]
    NoSplit,
}

impl Membership {
    /// Verifies new versions of the roster, the member list that the consortium's officers sign, and puts the valid
    /// ones in force. Returns whether any was new. They are checked in order: the first refusal is returned as the
    /// error, after the rosters before it have been accepted.
    pub fn verify_and_apply_rosters(
        &self,
        rosters: &[SignedRoster],
        now: UnixSeconds,
    ) -> Result<bool, MembershipError> {
        let mut state = self.state.lock();

        // 1. Verify the rosters on a copy, so that a failure below changes nothing.
        let mut next = state.clone();
        let extension = extend_chain(&mut next.chain, &state.chain, rosters, &self.data_dir, now)?;
        for rival in &extension.rivals {
            self.rivals.add(rival, &self.data_dir);
        }
        if !extension.has_changed {
            return extension.into_result();
        }

        // 2. Suspensions by an officer whose keys changed no longer count.
        next.suspensions.retain(|suspension| suspension.signed().verify(&next.chain, LATER, &Verifier).is_ok());

        // 3. Derive who may connect and receive. This fails if the transport cannot use the roster.
        let snapshots = self.build_snapshots(&next, now);

        // Remember whether the roster failed for its wire version, so that operators can be told to upgrade.
        *self.unsupported.lock() = match &snapshots {
            Err(MembershipError::Transport(transport::MembershipError::NoCommonVersion { min, .. })) => Some(*min),
            _ => None,
        };
        let snapshots = snapshots?;

        // 4. Store the chain before it grants any right.
        next.chain.abridge(&self.data_dir)?;
        self.data_dir.save_roster_chain(&next.chain)?;

        // 5. Put it in force.
        let version = next.chain.effective().version();
        self.install_state(&mut state, next, snapshots);
        tracing::info!(version = version.0, "roster accepted");

        extension.into_result()
    }

    /// The roster conflicts that need an operator's attention.
    pub fn list_roster_conflicts(&self) -> Vec<RosterConflict> {
        self.rivals.list_conflicts(&self.chain(), |digest| self.roster_by_digest(digest))
    }

    /// The valid rosters that conflict with final versions of this hub's chain. Each is evidence for any hub with that chain.
    pub(crate) fn list_rival_rosters(&self) -> Vec<SignedRoster> {
        self.rivals.list()
    }

    /// Whether the rosters that `hub` has sent show that it follows another chain. If so, the alarm names it.
    pub(crate) fn check_peer_follows_rival(&self, hub: HubId, its_rosters: &[SignedRoster]) -> bool {
        self.rivals.check_follower(hub, its_rosters, &self.state.lock().chain)
    }

    /// Verifies a whole chain, whose newest version must have `digest`, and checks that it has split from this hub's.
    pub fn verify_other_chain(
        &self,
        file: &RosterFile,
        digest: &str,
        now: UnixSeconds,
    ) -> Result<RosterChain, SwitchError> {
        let other = RosterChain::verify_file(&self.snapshot().consortium(), file, now, &Verifier)?;
        let newest = other.current();
        if newest.digest().to_string() != digest {
            return Err(SwitchError::Digest(newest.digest()));
        }
        if other.is_disputed() || !newest.is_active(&self.me) {
            return Err(SwitchError::NotActive);
        }
        if newest.validity(now) != RosterValidity::Current {
            return Err(ChainError::Expired(newest.version()).into());
        }

        // An older part of the own chain would undo removals.
        let own = self.chain();
        if own.contains(&newest.digest()) {
            return Err(SwitchError::NotNewer);
        }
        if own.newest().iter().all(|roster| other.contains(&roster.digest())) {
            return Err(SwitchError::NoSplit);
        }
        Ok(other)
    }

    /// Puts a chain from [`Self::verify_other_chain`] in force. Releases wait until most of its hubs have confirmed it.
    pub fn switch_to_chain(&self, other: RosterChain, now: UnixSeconds) -> Result<(), MembershipError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        next.chain = other;
        next.suspensions.retain(|suspension| suspension.signed().verify(&next.chain, LATER, &Verifier).is_ok());
        let snapshots = self.build_snapshots(&next, now)?;

        self.keep_abandoned_rosters(&state.chain, &next.chain)?;
        next.chain.abridge(&self.data_dir)?;
        self.data_dir.mark_switch_unconfirmed()?;
        self.data_dir.save_roster_chain(&next.chain)?;

        // What other hubs have confirmed or followed concerns the abandoned chain. The lock keeps a late confirmation of that
        // from being counted before the new chain is in force.
        let mut agreeing = self.agreeing.lock();
        agreeing.clear();
        self.rivals.forget_followers();
        self.is_switch_unconfirmed.store(true, Ordering::SeqCst);

        let version = next.chain.effective().version();
        self.install_state(&mut state, next, snapshots);
        tracing::error!(version = version.0, "operators have moved this hub to another chain of rosters");
        Ok(())
    }

    /// Whether this hub has switched to a chain that most hubs have yet to confirm. Nothing may leave it meanwhile.
    pub(crate) fn is_switch_unconfirmed(&self) -> bool {
        self.is_switch_unconfirmed.load(Ordering::SeqCst)
    }

    /// Ends the wait after a switch once more than half of the active hubs, this one among them, have shown the same roster.
    /// Open sessions would not do, because those of the abandoned chain may last.
    pub(super) fn confirm_switch_if_most_agree(&self) {
        if !self.is_switch_unconfirmed() {
            return;
        }

        let agreeing = self.agreeing.lock();
        let roster = self.snapshot().roster.clone();
        let agrees = |hub: &&HubEntry| hub.id == self.me || agreeing.get(&hub.id) == Some(&roster.version());
        if roster.active_hubs().filter(agrees).count() * 2 <= roster.active_hubs().count() {
            return;
        }

        // If the mark stays, the hub only waits again after a restart.
        if let Err(error) = cresset_tasks::block_in_place(|| self.data_dir.mark_switch_confirmed()) {
            tracing::error!(%error, "cannot store that the switch to another chain is confirmed");
        }
        self.is_switch_unconfirmed.store(false, Ordering::SeqCst);
        tracing::info!("a majority of the hubs has confirmed the chain of rosters to which this hub was switched");
    }

    /// Archives the rosters of `own` that `other` lacks, since this hub's log may name them. The first is the evidence of the split.
    fn keep_abandoned_rosters(&self, own: &RosterChain, other: &RosterChain) -> Result<(), DataDirError> {
        for roster in own.iter().filter(|roster| !other.contains(&roster.digest())) {
            self.data_dir.store(roster)?;
        }

        let first = own.list_summaries().into_iter().find(|summary| !other.contains(&summary.digest));
        if let Some(first) = first
            && let Some(roster) = own.load_roster(&first.digest, &self.data_dir, &Verifier)?
        {
            self.rivals.add(roster.signed(), &self.data_dir);
        }
        Ok(())
    }

    /// Verifies and applies officers' suspensions of hubs. A refused one does not block the others: the first
    /// refusal is returned after all valid ones are in force.
    pub fn accept_suspensions(&self, statements: &[SignedSuspension], now: UnixSeconds) -> Result<(), MembershipError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        next.suspensions.retain(|known| !has_suspension_cooldown_elapsed(known, now));

        // Add the valid statements that are new, and remember the first refusal.
        let known: Vec<&SignedSuspension> = state.suspensions.iter().map(VerifiedSuspension::signed).collect();
        let mut accepted = Vec::new();
        let mut first_refusal = None;
        for statement in statements.iter().filter(|statement| !known.contains(statement)) {
            match verify_and_add_suspension(&mut next, statement, now) {
                Ok(Some(suspension)) => {
                    log_suspension(&suspension, now);
                    accepted.push(suspension.signed().clone());
                }
                Ok(None) => {}
                Err(error) => first_refusal = first_refusal.or(Some(error)),
            }
        }

        if !accepted.is_empty() {
            let current: Vec<_> = next.suspensions.iter().map(|suspension| suspension.signed().clone()).collect();
            let views = self.build_snapshots(&next, now)?;

            // Apply before storing: a suspension must take effect even if the disk fails.
            self.install_state(&mut state, next, views);
            self.data_dir.set_suspensions(&current).map_err(MembershipError::NotKept)?;
            self.data_dir.add_past_suspensions(&accepted)?;
        }

        match first_refusal {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }

    /// Ends expired suspensions, and drops those that no longer need to be passed on.
    pub(crate) fn expire_suspensions(&self, now: UnixSeconds) {
        // A slow write holds the lock. Try again on the next tick, without blocking the caller.
        let Some(mut state) = self.state.try_lock() else { return };

        let snapshot = self.snapshot();
        let news = state.suspensions.iter().filter(|suspension| suspension.is_news(now)).count();
        if state.blocked_hubs(now) == snapshot.barred && news == snapshot.suspensions.len() {
            return;
        }

        let same = state.clone();
        match self.build_snapshots(&same, now) {
            Ok(views) => self.install_state(&mut state, same, views),
            Err(error) => tracing::error!(%error, "cannot apply the expiry of a suspension"),
        }
    }
}

/// The result of adding rosters to a chain.
struct ChainExtension {
    has_changed: bool,
    /// Valid rosters that conflict with a version of the chain, and that the chain does not keep.
    rivals: Vec<SignedRoster>,
    /// Why a roster was refused. Those after it were not examined.
    refusal: Option<RosterError>,
}

impl ChainExtension {
    fn into_result(self) -> Result<bool, MembershipError> {
        match self.refusal {
            Some(error) => Err(error.into()),
            None => Ok(self.has_changed),
        }
    }
}

/// Verifies rosters (signed member lists) and adds them to `chain`, the history of their versions, which begins as
/// a copy of `original`. Stops at the first refusal, but keeps what was added before it. Returns whether the chain
/// has changed, and the refusal if there was one.
fn extend_chain(
    chain: &mut RosterChain,
    original: &RosterChain,
    rosters: &[SignedRoster],
    data_dir: &DataDir,
    now: UnixSeconds,
) -> Result<ChainExtension, DataDirError> {
    let mut has_changed = false;
    let mut rivals = Vec::new();

    for signed in rosters {
        match data_dir.accept_roster(chain, signed, now)? {
            Ok(RosterAcceptance::Known) => {}

            // A new version, or a known one that has gained a rescue proof from the hubs and the root key.
            Ok(RosterAcceptance::Newer(roster) | RosterAcceptance::Rescued(roster)) => {
                log_authority_changes(&roster);
                has_changed = true;
            }

            // Validly signed, but different from a known roster with the same version number.
            Ok(RosterAcceptance::Twin(_)) => {
                tracing::error!(
                    "two valid rosters of one version: if it is the newest, no newer rights are given until officers resolve it"
                );
                // A conflict in an older version changes nothing, however often it is sent.
                has_changed |= roster_digests(chain).ne(roster_digests(original));
                if !chain.contains(&roster_digest(&signed.body)) {
                    rivals.push(signed.clone());
                }
            }
            Err(error) => {
                if follows_resolved_twin(chain, signed, &error, data_dir, now)? {
                    rivals.push(signed.clone());
                }
                return Ok(ChainExtension { has_changed, rivals, refusal: Some(error) });
            }
        }
    }

    Ok(ChainExtension { has_changed, rivals, refusal: None })
}

/// Whether `signed` was refused only because it continues one of two twins that `chain` has resolved. A hub that saw it first
/// has made that twin final, and so is split from this one.
fn follows_resolved_twin(
    chain: &RosterChain,
    signed: &SignedRoster,
    refusal: &RosterError,
    data_dir: &DataDir,
    now: UnixSeconds,
) -> Result<bool, DataDirError> {
    let RosterError::UnresolvedTwin(version) = refusal else { return Ok(false) };
    if *version >= chain.current().version() {
        return Ok(false);
    }

    let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
    let Some(predecessor) = body.predecessors.first() else { return Ok(false) };
    let twin = chain.load_roster(predecessor, data_dir, &Verifier)?;
    Ok(twin.is_some_and(|twin| verify_next(&twin, signed, now, &Verifier).is_ok()))
}

fn roster_digests(chain: &RosterChain) -> impl Iterator<Item = RosterDigest> {
    chain.iter().map(|roster| roster.digest())
}

/// Alerts operators to a roster that replaces the officers without their quorum, or replaces the root key.
fn log_authority_changes(roster: &VerifiedRoster) {
    let version = roster.version();
    if roster.signed().rescue.is_some() {
        let digest = roster.digest();
        tracing::error!(%version, %digest, "the officers were replaced by hubs and the root key, without the officers' quorum; if you did not expect this, call other hubs");
    }
    if roster.extensions().root.is_some() {
        tracing::warn!(version = version.0, "the old root and the officers have replaced the root key");
    }
}

/// Verifies a suspension and adds it to `state`. Returns `None` if it changes nothing.
fn verify_and_add_suspension(
    state: &mut StoredMembership,
    statement: &SignedSuspension,
    now: UnixSeconds,
) -> Result<Option<VerifiedSuspension>, SuspensionError> {
    let suspension = statement.verify(&state.chain, now, &Verifier)?;

    // An expired suspension changes nothing, and repeating it must not cause writes.
    if !suspension.is_news(now) {
        return Ok(None);
    }

    let is_new = state.suspensions.accept(suspension.clone())?;
    Ok(is_new.then_some(suspension))
}

/// Whether a suspension is too old to stop the officer from issuing another.
fn has_suspension_cooldown_elapsed(suspension: &VerifiedSuspension, now: UnixSeconds) -> bool {
    now.0.saturating_sub(suspension.body().issued.0) >= SUSPENSION_INTERVAL_SECONDS
}

fn log_suspension(suspension: &VerifiedSuspension, now: UnixSeconds) {
    let body = suspension.body();
    if now < body.until {
        let until = body.until.0;
        let reason = &body.reason;
        tracing::warn!(hub = %body.hub, officer = body.role, until, reason, "an officer suspends a hub");
    } else {
        tracing::info!(hub = %body.hub, officer = body.role, "a suspension is lifted");
    }
}

/// The result of importing a list.
pub struct ImportedRevocationList {
    pub list: RevocationList,
    /// How many of its entries apply.
    pub entries_in_force: usize,
    /// The roster version in force, which overrules the other entries.
    pub roster: RosterVersion,
}

/// Verifies, stores and applies a certificate revocation list, PEM or DER. An entry applies until a newer roster
/// lists the hub's key again.
pub fn import_list(
    membership: &Membership,
    bytes: &[u8],
    now: UnixSeconds,
) -> Result<ImportedRevocationList, RevocationError> {
    let _import_lock = membership.importing.lock();
    let der = match <CertificateList>::from_pem(bytes) {
        Ok(list) => list.to_der().map_err(|_| ListError::Encoding)?,
        Err(_) => bytes.to_vec(),
    };
    let list = verify_list(&membership.data_dir, &der, now)?;

    // Replaying an old list must not undo a revocation.
    if let Some(stored) = load_stored(&membership.data_dir)?
        && verify_list(&membership.data_dir, &stored.list, now).is_ok_and(|stored| stored.follows(&list))
    {
        return Err(RevocationError::Older);
    }

    // Merge it with the earlier lists, and store the result before it applies.
    let roster = membership.snapshot().roster.clone();
    let entries = merge_entries(&list, &membership.revocations(), &roster);

    let rows =
        entries.iter().map(|(serial, last)| StoredRevocationEntry { serial: serial.as_bytes().to_vec(), last: *last });
    let encoded = codec::encode(&StoredRevocations { list: der, entries: rows.collect() });
    if encoded.len() > KEPT_BYTES_MAX {
        return Err(RevocationError::TooMany);
    }
    membership.data_dir.set_revocations(&encoded)?;

    let revocations = Revocations::new(entries);
    let counting = list.entries.iter().filter(|(serial, _)| revocations.refuses(serial, roster.version())).count();
    membership.set_revocations(revocations);
    Ok(ImportedRevocationList { list, entries_in_force: counting, roster: roster.version() })
}

/// Finds the last roster version under which each entry applies. A roster issued after a revocation overrules it.
fn merge_entries(
    list: &RevocationList,
    previous: &Revocations,
    roster: &VerifiedRoster,
) -> BTreeMap<Serial, RosterVersion> {
    let mut entries = BTreeMap::new();
    for (serial, revoked_at) in &list.entries {
        let last_version = match previous.counts_until(serial) {
            Some(version) => version,
            None if *revoked_at < roster.body().issued => RosterVersion(0),
            None => roster.version(),
        };
        entries.insert(serial.clone(), last_version);
    }

    // An entry that left the list never applies again, or a stolen CA key could remove and re-add entries.
    for serial in previous.serials() {
        entries.entry(serial.clone()).or_insert(RosterVersion(0));
    }
    entries
}
