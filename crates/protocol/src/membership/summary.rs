//! What later decisions need to know about a roster version, so that a hub need not keep old versions in memory.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::extensions::PARTNERS_KEY;
use super::roster::HubEntry;
use super::snapshot::VerifiedRoster;
use crate::codec;
use crate::envelope::encryption_key_id;
use crate::ids::{EncryptionKeyId, GroupId, HubId, PolicyDigest, RosterDigest, RosterVersion, SpkiDigest, UnixSeconds};
use crate::signing::MlDsa65PublicKey;

/// One roster, reduced to its identity and to what it changed. A few kilobytes stand for megabytes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct RosterSummary {
    #[n(0)]
    pub version: RosterVersion,
    /// The digest of the body.
    #[n(1)]
    pub digest: RosterDigest,
    /// When it was issued.
    #[n(2)]
    pub issued: UnixSeconds,
    /// The length of the body.
    #[n(3)]
    pub body_bytes: u64,
    /// False for a roster that conflicts with another of its version.
    #[n(4)]
    pub was_in_force: bool,
    /// Whether it changes the officers, their quorum or the root.
    #[n(5)]
    pub changes_authority: bool,
    /// Whether a rescue proof authorises it.
    #[n(6)]
    pub is_rescue: bool,
    /// Whether the version before it listed any hub.
    #[n(7)]
    pub follows_members: bool,
    /// The consortium's policy bundle.
    #[n(8)]
    pub policy: Option<PolicyDigest>,
    /// The encoded body without any field except its partners.
    #[cbor(n(9), with = "minicbor::bytes")]
    pub partners: Vec<u8>,
    /// The sharing groups whose history it grants, without those that it creates.
    #[n(10)]
    pub history_groups: Vec<GroupId>,
    /// The hubs that it admits, or for which it lists other long-term keys than the version before.
    #[n(11)]
    pub key_changes: Vec<HubKeys>,
}

/// The long-term keys of a hub's entry. Log keys are not among them, because every version lists all earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct HubKeys {
    #[n(0)]
    pub hub: HubId,
    /// Whether the version before did not list the hub.
    #[n(1)]
    pub is_new_member: bool,
    /// The accepted TLS keys.
    #[n(2)]
    pub tls_keys: Vec<SpkiDigest>,
    #[n(3)]
    pub authentication_key: MlDsa65PublicKey,
    /// The identifier of the recovery key.
    #[n(4)]
    pub recovery_key: EncryptionKeyId,
}

/// A hub's keys, with the version in force that first listed them together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyListing {
    pub version: RosterVersion,
    /// When it was issued.
    pub issued: UnixSeconds,
    pub keys: HubKeys,
}

impl RosterSummary {
    /// Summarises `roster`. `before` is the version whose officers signed it, and `None` for version 0.
    pub(super) fn new(roster: &VerifiedRoster, before: Option<&VerifiedRoster>, was_in_force: bool) -> Self {
        let body = roster.body();

        let mut key_changes = Vec::new();
        for hub in roster.hubs() {
            let earlier = before.and_then(|before| before.hub(&hub.id));
            if earlier.is_none_or(|earlier| has_other_keys(earlier, hub)) {
                key_changes.push(HubKeys {
                    hub: hub.id,
                    is_new_member: earlier.is_none(),
                    tls_keys: hub.tls_keys.clone(),
                    authentication_key: hub.authentication_key.clone(),
                    recovery_key: encryption_key_id(&hub.recovery_key),
                });
            }
        }

        let mut history_groups = Vec::from_iter(roster.extensions().history_groups.iter().copied());
        history_groups.retain(|id| before.is_some_and(|before| before.group(id).is_some()));

        let fields = codec::map_entries(&roster.signed().body).unwrap_or_default();
        let partners = BTreeMap::from_iter(fields.get(&PARTNERS_KEY).map(|value| (PARTNERS_KEY, *value)));

        Self {
            version: body.version,
            digest: roster.digest(),
            issued: body.issued,
            body_bytes: roster.signed().body.len() as u64,
            was_in_force,
            changes_authority: before.is_some_and(|before| has_other_authority(before, roster)),
            is_rescue: roster.is_rescue(),
            follows_members: before.is_some_and(|before| !before.hubs().is_empty()),
            policy: body.policy,
            partners: codec::encode_map_entries(&partners),
            history_groups,
            key_changes,
        }
    }
}

fn has_other_keys(old: &HubEntry, new: &HubEntry) -> bool {
    old.tls_keys != new.tls_keys
        || old.authentication_key != new.authentication_key
        || old.recovery_key != new.recovery_key
}

/// Whether `new` has other officers or another quorum than `old`, or carries a handover of the root.
pub(super) fn has_other_authority(old: &VerifiedRoster, new: &VerifiedRoster) -> bool {
    old.body().officers != new.body().officers
        || old.body().quorum != new.body().quorum
        || new.extensions().root.is_some()
}
