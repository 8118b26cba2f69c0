//! The membership snapshots for the hub and its transport, derived from the stored state, with the history that the
//! rosters ask this hub to give or allow it to receive.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use cresset_crypto::group::{GroupError, open_group_document};
use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_federation::{Partner, Partners};
use cresset_network::transport;
use cresset_policy::sharing::group_alias;
use cresset_protocol::ids::{ConsortiumId, GroupId, HubId, KeyPeriod, LeafIndex, LogId, RosterVersion, UnixSeconds};
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::chain::{ChainError, RosterChain};
use cresset_protocol::membership::group::{SealedDocument, StanzaRecipient};
use cresset_protocol::membership::roster::{GroupDocument, GroupEntry, HubEntry, HubStatus};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::membership::summary::RosterSummary;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody, Suspensions};
use cresset_protocol::sync::directory::LogDirectory;
use rustls::pki_types::CertificateDer;

use crate::state::data_dir::{DataDir, DataDirError};
use crate::state::orders::{HubQuarantine, OperatorDecision, OperatorRestrictions, QuarantineTransition};
use crate::text::{escape_untrusted, format_utc_time};

/// An immutable view of the membership under one roster version.
pub struct MembershipSnapshot {
    pub roster: Arc<VerifiedRoster>,
    /// Logs, for the sync engine.
    pub directory: Arc<LogDirectory>,
    /// Group documents that this hub can read.
    pub groups: BTreeMap<GroupId, GroupDocument>,
    /// Members without a log, unless a conflicting roster removes them.
    pub associates: Vec<Associate>,
    /// Suspended or blocked hubs, which receive nothing even if the roster lists them as active.
    pub barred: BlockedHubs,
    /// The hubs that an officer has suspended. `barred` names only the block of one that is also blocked.
    suspended: BTreeSet<HubId>,
    /// The hubs that this hub's operators have blocked.
    pub(crate) blocked: BTreeSet<HubId>,
    /// The quarantines in force, at most one for each hub.
    pub quarantines: Vec<HubQuarantine>,
    /// The latest starts and ends of quarantines, oldest first.
    pub(crate) quarantine_transitions: Vec<QuarantineTransition>,
    /// The emergency stop, if releases are stopped.
    pub stopped: Option<OperatorDecision>,
    /// Whether accounts are refused until an operator has repeated what a restore may have undone.
    pub is_restore_unconfirmed: bool,
    /// Officers' statements that other hubs may still need.
    pub suspensions: Vec<SignedSuspension>,
    /// Hubs that any roster version has named as a partner's importer. Their imports are still shown as imports.
    pub(crate) importers: BTreeSet<HubId>,
    /// The grants of history that are in force.
    pub(crate) history: Vec<HistoryRequest>,
    /// While rosters conflict: the hubs that one of them removes.
    pub(crate) removed_by_conflict: Option<Vec<HubId>>,
}

pub(super) type EncryptionKeys = BTreeMap<KeyPeriod, Arc<EncryptionKeyPair>>;

#[derive(Clone)]
pub(super) struct StoredMembership {
    pub(super) chain: RosterChain,
    pub(super) suspensions: Suspensions,
    pub(super) restrictions: OperatorRestrictions,
}

impl StoredMembership {
    /// The hubs that are suspended or blocked now. Of several reasons the strictest applies.
    pub(super) fn blocked_hubs(&self, now: UnixSeconds) -> BlockedHubs {
        let roster = self.chain.effective();
        let disputed = self.chain.taken_out_by_twins().into_iter().map(|hub| (hub, HubBlockReason::Disputed));
        let suspended = self.suspensions.counting(roster.active_hubs().count(), now);
        let suspended = suspended.into_iter().map(|(hub, body)| (hub, HubBlockReason::Suspended(body.clone())));
        let blocked = self
            .restrictions
            .blocked
            .iter()
            .map(|blocked| (blocked.hub, HubBlockReason::Blocked(blocked.order.clone())));
        disputed.chain(suspended).chain(blocked).collect()
    }
}

impl MembershipSnapshot {
    pub fn consortium(&self) -> ConsortiumId {
        self.roster.consortium()
    }

    /// A hub's effective status. Suspensions and blocks can only reduce what the roster grants.
    pub fn status(&self, hub: &HubEntry) -> HubStatus {
        match hub.status {
            HubStatus::Active if self.barred.contains_key(&hub.id) => HubStatus::Suspended,
            status => status,
        }
    }

    /// Whether a hub may be given anything.
    pub fn may_receive(&self, hub: &HubId) -> bool {
        self.roster.hub(hub).is_some_and(|hub| self.status(hub) == HubStatus::Active)
    }

    /// The quarantine of a hub, if one is in force.
    pub fn quarantine_of(&self, hub: &HubId) -> Option<&HubQuarantine> {
        self.quarantines.iter().find(|quarantine| quarantine.hub == *hub)
    }

    /// Whether a leaf in a log of `origin` is in quarantine.
    pub fn is_quarantined(&self, origin: &HubId, log: &LogId, index: LeafIndex) -> bool {
        self.quarantine_of(origin).is_some_and(|quarantine| quarantine.covers(log, index))
    }

    /// Whether a hub is in quarantine, suspended or removed, so that an intruder may have used its keys.
    pub(crate) fn may_be_compromised(&self, hub: &HubId) -> bool {
        let status = self.roster.hub(hub).map(|entry| entry.status);
        matches!(status, Some(HubStatus::Suspended | HubStatus::Removed))
            || self.suspended.contains(hub)
            || self.removed_by_conflict.as_ref().is_some_and(|removed| removed.contains(hub))
            || self.quarantine_of(hub).is_some()
    }

    /// Whether a hub that has this roster admits objects of an origin. An officer's suspension cuts the origin off, but does not
    /// affect what it has delivered before.
    pub fn admits_objects_from_hub(&self, origin: &HubId) -> bool {
        self.roster.is_active(origin)
    }

    /// The partners in the roster.
    pub fn partners(&self) -> Vec<Partner> {
        Partners::from_roster(&self.roster).unwrap_or_default().all().to_vec()
    }

    /// Hubs that the roster lists as active, in ascending id.
    pub fn active_hubs(&self) -> Vec<&HubEntry> {
        let mut hubs: Vec<&HubEntry> = self.roster.active_hubs().collect();
        hubs.sort_by_key(|hub| hub.id);
        hubs
    }

    /// Groups that a hub is in, as far as this hub knows.
    pub fn groups_of(&self, hub: &HubEntry) -> BTreeSet<GroupId> {
        self.groups.values().filter(|group| group.has_member(hub)).map(|group| group.id).collect()
    }

    /// The groups of a hub, also under the aliases by which limits name them. A name that two groups share stands for neither.
    pub(crate) fn groups_and_aliases_of(&self, hub: &HubEntry) -> BTreeSet<GroupId> {
        let mut ids = BTreeSet::new();
        for group in self.groups.values().filter(|group| group.has_member(hub)) {
            ids.extend([group.id, group_alias(&group.id.to_string())]);
            if self.groups.values().filter(|other| other.name == group.name).count() == 1 {
                ids.insert(group_alias(&group.name));
            }
        }
        ids
    }

    /// Groups that list a hub but exclude it because of where it keeps its post-quantum keys.
    pub(crate) fn groups_rejecting_hub_key_storage(&self, hub: &HubEntry) -> BTreeSet<GroupId> {
        let refuses = |group: &&GroupDocument| group.members.contains(&hub.id) && group.refuses(hub);
        self.groups.values().filter(refuses).map(|group| group.id).collect()
    }
}

/// Builds a read-only picture of the consortium at `now`: who is a member, who is suspended or blocked, and which
/// sharing groups this hub can read. The rest of the hub consults this snapshot instead of the stored chain of
/// rosters (signed member lists).
pub(super) fn build_snapshot(
    me: &HubId,
    keys: &EncryptionKeys,
    known_groups: &BTreeMap<GroupId, GroupDocument>,
    state: &StoredMembership,
    now: UnixSeconds,
) -> MembershipSnapshot {
    let roster = state.chain.effective();

    // Group descriptions are encrypted, so we get only those that we know already or that our keys open.
    let groups = read_group_documents(me, keys, known_groups, &roster);

    let directory = LogDirectory::from_roster(roster.consortium(), roster.body());

    // Keep the suspension statements that other hubs may still need to hear of.
    let suspensions = state.suspensions.iter().filter(|suspension| suspension.is_news(now));
    MembershipSnapshot {
        directory: Arc::new(directory),

        // Which late joiners are entitled to older objects.
        history: collect_history_grants(&state.chain, &groups),
        groups,
        associates: state.chain.associates(),
        barred: state.blocked_hubs(now),
        suspended: state.suspensions.counting(roster.active_hubs().count(), now).into_keys().collect(),
        blocked: state.restrictions.blocked.iter().map(|block| block.hub).collect(),
        quarantines: state.restrictions.quarantines.clone().unwrap_or_default(),
        quarantine_transitions: state.restrictions.quarantine_transitions.clone().unwrap_or_default(),

        // The operator's emergency stop, if there is one.
        stopped: state.restrictions.releases.clone(),
        is_restore_unconfirmed: state.restrictions.unconfirmed_restore.is_some(),
        suspensions: suspensions.map(|suspension| suspension.signed().clone()).collect(),

        // While two valid rosters of one version (twins) conflict: the hubs that they take out.
        removed_by_conflict: state.chain.is_disputed().then(|| state.chain.taken_out_by_twins()),
        importers: collect_importers(&state.chain),
        roster,
    }
}

/// The documents of the roster's sharing groups that this hub can read. A faulty one is logged and left out.
fn read_group_documents(
    me: &HubId,
    keys: &EncryptionKeys,
    known_groups: &BTreeMap<GroupId, GroupDocument>,
    roster: &VerifiedRoster,
) -> BTreeMap<GroupId, GroupDocument> {
    let mut groups = BTreeMap::new();
    for entry in &roster.body().groups {
        // Reuse a document that has not changed, since the key that decrypts it may have been destroyed.
        let document = match known_groups.get(&entry.id) {
            Some(known) if known.commitment() == entry.commitment => Ok(Some(known.clone())),
            _ => decrypt_group_document(me, keys, roster, entry),
        };

        match document {
            Ok(Some(document)) => {
                groups.insert(document.id, document);
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(group = %entry.id, %error, "a group document cannot be read"),
        }
    }
    groups
}

fn collect_importers(chain: &RosterChain) -> BTreeSet<HubId> {
    let summaries = chain.list_summaries();
    let partners = summaries.iter().filter_map(|summary| Partners::from_roster_body(&summary.partners).ok());
    partners.flat_map(|partners| Vec::from_iter(partners.all().iter().map(|partner| partner.hub))).collect()
}

/// Decrypts a sharing group's document. `None` if this hub is not a member, or no longer has the key.
fn decrypt_group_document(
    me: &HubId,
    keys: &EncryptionKeys,
    roster: &VerifiedRoster,
    entry: &GroupEntry,
) -> Result<Option<GroupDocument>, GroupError> {
    let Ok(sealed) = SealedDocument::parse(&entry.document) else { return Ok(None) };
    let Some(key) = roster.encryption_key_at(me, sealed.sealed_at) else { return Ok(None) };
    let Some(pair) = keys.get(&key.period) else { return Ok(None) };
    open_group_document(roster.body(), &roster.consortium(), entry, &StanzaRecipient::Hub(*me), pair)
}

/// Who may connect, and with which rights. If this hub is suspended, all its sessions are limited.
pub(super) fn build_transport_membership(
    me: &HubId,
    chain: &RosterChain,
    snapshot: &MembershipSnapshot,
    root: &CertificateDer<'static>,
    revocations: Arc<transport::Revocations>,
) -> Result<transport::Membership, transport::MembershipError> {
    let membership = transport::Membership::of_chain(chain, root)?
        .with_key_history(&chain.list_key_history())
        .with_revocations(revocations);

    let is_out = !snapshot.may_receive(me);
    Ok(membership.restrict(|member| match (member.status, snapshot.barred.get(&member.hub)) {
        (HubStatus::Active | HubStatus::Suspended, Some(HubBlockReason::Blocked(_))) => HubStatus::Removed,
        // A suspended hub keeps a limited session, to learn of its reinstatement.
        (HubStatus::Active, Some(HubBlockReason::Suspended(_) | HubBlockReason::Disputed)) => HubStatus::Suspended,
        (HubStatus::Active, None) if is_out => HubStatus::Suspended,
        (status, _) => status,
    }))
}

/// The hubs that are suspended or blocked.
pub type BlockedHubs = BTreeMap<HubId, HubBlockReason>;

/// Why a hub is suspended or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubBlockReason {
    /// Suspended by one officer.
    Suspended(SuspensionBody),
    /// One of two conflicting rosters no longer lists it as active.
    Disputed,
    Blocked(OperatorDecision),
}

impl fmt::Display for HubBlockReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspended(body) => {
                write!(
                    f,
                    "suspended by `{}` until {}: {}",
                    escape_untrusted(&body.role),
                    format_utc_time(body.until.0),
                    escape_untrusted(&body.reason)
                )
            }
            Self::Disputed => {
                f.write_str("suspended: the officers signed two rosters, and one of them does not list it as active")
            }
            Self::Blocked(order) => write!(f, "blocked here by {order}"),
        }
    }
}

/// A grant of history that is in force.
#[derive(Clone, Debug)]
pub(crate) struct HistoryRequest {
    /// The sharing group, or `None` for what went to the whole consortium.
    pub(crate) group: Option<GroupId>,
    /// The roster version that made the grant.
    pub(crate) version: RosterVersion,
    pub(crate) since: UnixSeconds,
    /// The hubs that were admitted, or all members of the group.
    pub(crate) hubs: BTreeSet<HubId>,
}

/// The grants in force. Those for founding members and new groups are left out, because nothing precedes them.
fn collect_history_grants(chain: &RosterChain, groups: &BTreeMap<GroupId, GroupDocument>) -> Vec<HistoryRequest> {
    let mut requests = collect_member_history_grants(chain);

    // The latest grant for each sharing group.
    let current = chain.effective();
    let mut by_group = BTreeMap::new();
    for summary in list_versions_after_first_members(chain) {
        let version = summary.version;
        for group in summary.history_groups.iter().filter_map(|id| groups.get(id)) {
            let hubs = current.hubs().iter().filter(|hub| group.has_member(hub)).map(|hub| hub.id).collect();
            by_group
                .insert(group.id, HistoryRequest { group: Some(group.id), version, since: group.history_from, hubs });
        }
    }

    requests.extend(by_group.into_values());
    requests
}

/// Checks the latest grant of each group's history against its signed roster. The stored summaries are not signed, and only a quorum
/// may grant history.
pub(super) fn verify_group_grants(chain: &RosterChain, data_dir: &DataDir) -> Result<(), DataDirError> {
    let mut latest = BTreeMap::new();
    for summary in list_versions_after_first_members(chain) {
        latest.extend(summary.history_groups.iter().map(|group| (*group, (summary.version, summary.digest))));
    }

    for (group, (version, digest)) in latest {
        let roster = chain.load_roster(&digest, data_dir, &Verifier)?;
        if !roster.is_some_and(|roster| roster.extensions().history_groups.contains(&group)) {
            return Err(ChainError::Archive(version).into());
        }
    }
    Ok(())
}

/// The grants for new members. Hubs that joined in the same version, with history from the same date, share one.
fn collect_member_history_grants(chain: &RosterChain) -> Vec<HistoryRequest> {
    let current = chain.effective();

    let mut admitted = BTreeMap::<_, BTreeSet<HubId>>::new();
    for summary in list_versions_after_first_members(chain) {
        for grant in &current.extensions().history {
            if summary.key_changes.iter().any(|keys| keys.is_new_member && keys.hub == grant.hub) {
                admitted.entry((summary.version, grant.from)).or_default().insert(grant.hub);
            }
        }
    }

    admitted.into_iter().map(|((version, since), hubs)| HistoryRequest { group: None, version, since, hubs }).collect()
}

/// Each version that was in force and whose predecessor listed any hubs.
fn list_versions_after_first_members(chain: &RosterChain) -> impl Iterator<Item = Arc<RosterSummary>> {
    chain.list_summaries().into_iter().filter(|summary| summary.was_in_force && summary.follows_members)
}
