//! Stored import state per partner. It is keyed by consortium id, so renaming a partner in the roster has no effect.
//!
//! It includes which of the partner's hubs are suspended or removed, by its own signed rosters and suspensions.

use std::collections::{BTreeMap, BTreeSet};

use cresset_crypto::Verifier;
use cresset_federation::{PartnerLogHeads, PublicationDigest};
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::error::ServiceError;
use cresset_hub::membership::HubBlockReason;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::SUSPENSION_INTERVAL_SECONDS;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionError, Suspensions};
use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::history::{FileNumbering, ObjectImportHistory, PublicationState};
use super::status::{ImportTotals, PartnerLogFork, RejectedFile, SkippedObject};

const STATE: &str = "state";
const HEADS: &str = "heads";
const CHAIN: &str = "chain";
/// Upper bound on the encoded size of an [`ObjectImportHistory`].
const HISTORY_BYTES_MAX: usize = 4 << 10;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PartnerImportState {
    /// By the sender's hub id.
    pub(super) senders: BTreeMap<String, SenderState>,
    pub(super) last_imported: Option<u64>,
    pub(super) totals: ImportTotals,
    pub(super) set_aside: Vec<RejectedFile>,
    pub(super) skipped: Vec<SkippedObject>,
    pub(super) forks: Vec<PartnerLogFork>,
}

impl PartnerImportState {
    /// The file numbering of the most recent sender.
    pub(super) fn newest_numbering(&self) -> Option<&FileNumbering> {
        self.senders.values().map(|sender| &sender.numbering).max_by_key(|numbering| numbering.latest)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SenderState {
    pub(super) domain: String,
    pub(super) numbering: FileNumbering,
    /// The first file whose objects were skipped because another hub took over the partner. If that is undone, they are missing.
    pub(super) left_out_from: Option<u64>,
}

pub(super) fn push_evicting_oldest<T>(list: &mut Vec<T>, entry: T, max: usize) {
    list.push(entry);
    list.drain(..list.len().saturating_sub(max));
}

/// Changes that are written atomically with the [`PartnerImportState`].
#[derive(Default)]
pub(super) struct ImportChanges<'a> {
    pub(super) heads: Option<&'a PartnerLogHeads>,
    pub(super) chain: Option<&'a RosterChain>,
    pub(super) publications: BTreeMap<PublicationDigest, PublicationState>,
    pub(super) histories: BTreeMap<ObjectUuid, ObjectImportHistory>,
}

pub(super) struct PartnerStore {
    pub(super) partner: ConsortiumId,
    pub(super) values: TableRows,
    /// Each partner's excluded hubs, under a separate key prefix because they survive a restore.
    members: TableRows,
}

impl PartnerStore {
    pub(super) fn new(storage: &GatewayStorage, partner: ConsortiumId) -> Self {
        Self {
            partner,
            values: storage.open(Table::TransferImports).with_prefix(format!("{partner}/")),
            members: storage.open(Table::TransferMembers),
        }
    }

    pub(super) fn load_state(&self) -> Result<PartnerImportState, ServiceError> {
        decode_or_default(self.values.get(STATE)?, |bytes| serde_json::from_slice(bytes))
    }

    pub(super) fn load_heads(&self) -> Result<PartnerLogHeads, ServiceError> {
        decode_or_default(self.values.get(HEADS)?, PartnerLogHeads::from_bytes)
    }

    /// Loads and reverifies the partner's roster chain. Times are not rechecked, because they were checked on arrival.
    pub(super) fn load_chain(&self) -> Result<Option<RosterChain>, ServiceError> {
        let Some(bytes) = self.values.get(CHAIN)? else { return Ok(None) };
        let file = RosterFile::from_bytes(&bytes).map_err(damaged_state_error)?;
        RosterChain::verify_file(&self.partner, &file, UnixSeconds(u64::MAX), &Verifier)
            .map(Some)
            .map_err(damaged_state_error)
    }

    pub(super) fn load_members(&self) -> Result<PartnerMembers, ServiceError> {
        decode_or_default(self.members.get(self.partner)?, |bytes| minicbor::decode(bytes))
    }

    pub(super) fn set_members(&self, members: &PartnerMembers) -> Result<(), ServiceError> {
        Ok(self.members.set_cbor(self.partner, members)?)
    }

    pub(super) fn load_publication(
        &self,
        digest: &PublicationDigest,
    ) -> Result<Option<PublicationState>, ServiceError> {
        self.values
            .get(publication_row_key(digest))?
            .map(|bytes| minicbor::decode(&bytes).map_err(damaged_state_error))
            .transpose()
    }

    pub(super) fn load_history(&self, uuid: &ObjectUuid) -> Result<ObjectImportHistory, ServiceError> {
        decode_or_default(self.values.get(history_row_key(uuid))?, |bytes| codec::decode(bytes, HISTORY_BYTES_MAX))
    }

    pub(super) fn save_state_and_changes(
        &self,
        state: &PartnerImportState,
        changes: ImportChanges<'_>,
    ) -> Result<(), ServiceError> {
        let mut rows = vec![(STATE.to_owned(), serde_json::to_vec(state).map_err(ServiceError::internal)?)];
        rows.extend(changes.heads.map(|heads| (HEADS.to_owned(), heads.to_bytes())));
        rows.extend(changes.chain.map(|chain| (CHAIN.to_owned(), chain.to_file().to_bytes())));
        rows.extend(changes.publications.iter().map(|(digest, row)| (publication_row_key(digest), codec::encode(row))));
        rows.extend(changes.histories.iter().map(|(uuid, history)| (history_row_key(uuid), codec::encode(history))));
        Ok(self.values.commit_changes(rows.into_iter().map(|(name, value)| (name, Some(value))))?)
    }
}

/// Returns the known exclusions of a partner's hubs. Empty unless this hub imports from that partner.
pub(crate) fn load_partner_members(
    storage: &GatewayStorage,
    partner: ConsortiumId,
) -> Result<PartnerMembers, ServiceError> {
    PartnerStore::new(storage, partner).load_members()
}

pub(super) fn publication_row_key(digest: &PublicationDigest) -> String {
    format!("publication/{}", HEXLOWER.encode(&digest.0))
}

pub(super) fn history_row_key(uuid: &ObjectUuid) -> String {
    format!("object/{uuid}")
}

fn decode_or_default<T: Default, E: std::fmt::Display>(
    row: Option<Vec<u8>>,
    decode: impl FnOnce(&[u8]) -> Result<T, E>,
) -> Result<T, ServiceError> {
    row.map_or_else(|| Ok(T::default()), |bytes| decode(&bytes).map_err(damaged_state_error))
}

fn damaged_state_error(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::integrity_error(format!("the stored state of this transfer is damaged: {error}"))
        .with_hint("run `cresset log fsck`, and restore a backup")
}

/// A partner's signed suspensions and the resulting exclusions, which are stored so that reads need no signature checks.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct PartnerMembers {
    #[n(0)]
    statements: Vec<SignedSuspension>,
    #[n(1)]
    exclusions: Vec<HubExclusion>,
    /// The newest roster from which the exclusions were derived.
    #[n(2)]
    roster: Option<(RosterVersion, RosterDigest)>,
}

/// A period in which no objects are exchanged with a hub.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
struct HubExclusion {
    #[n(0)]
    hub: HubId,
    #[n(1)]
    from: UnixSeconds,
    /// When the exclusion ends; `None` if only a new roster can end it.
    #[n(2)]
    until: Option<UnixSeconds>,
    #[n(3)]
    reason: String,
}

impl PartnerMembers {
    /// Returns the reason if the hub is currently excluded.
    pub(crate) fn exclusion_reason(&self, hub: &HubId, now: UnixSeconds) -> Option<&str> {
        let applies = |entry: &&HubExclusion| {
            entry.hub == *hub && entry.from <= now && entry.until.is_none_or(|until| now < until)
        };
        self.exclusions.iter().find(applies).map(|exclusion| exclusion.reason.as_str())
    }

    /// Updates which of a partner consortium's hubs are excluded, from its chain of rosters (member lists) and from
    /// new signed suspensions. An invalid suspension is reported, but the others still apply.
    pub(super) fn apply_rosters_and_suspensions(
        &mut self,
        chain: &RosterChain,
        statements: &[SignedSuspension],
        now: UnixSeconds,
    ) -> Result<(), SuspensionError> {
        let newest = chain.current();
        // Refuse a chain that is older than one seen before. Restoring a backup rolls the stored chain back, and that
        // must not reinstate any hub.
        if let Some((version, digest)) = self.roster
            && version > newest.version()
        {
            return Err(SuspensionError::UnknownRoster(digest));
        }
        self.roster = Some((newest.version(), newest.digest()));

        // Start from the stored suspensions that are still valid. Try every new one; `and` keeps the first error.
        let mut suspensions = Suspensions::new();
        for stored in &self.statements {
            // The suspension's time was checked on arrival, but the officer who signed it may have been replaced since.
            if let Err(error) = verify_and_add_suspension(&mut suspensions, stored, chain, UnixSeconds(u64::MAX)) {
                tracing::info!(%error, "a partner's suspension is no longer valid");
            }
        }

        let mut outcome = Ok(());
        for statement in statements.iter().filter(|statement| !self.statements.contains(statement)) {
            outcome = outcome.and(verify_and_add_suspension(&mut suspensions, statement, chain, now));
        }

        // Forget old suspensions, and derive the exclusions from the rest.
        suspensions.retain(|stored| now.0.saturating_sub(stored.body().issued.0) < SUSPENSION_INTERVAL_SECONDS);
        self.statements = suspensions.iter().map(|stored| stored.signed().clone()).collect();
        self.exclusions = list_roster_exclusions(chain);
        self.exclusions.extend(list_suspension_periods(chain, &suspensions));
        outcome
    }
}

/// Verifies a suspension against the partner's rosters, and adds it.
fn verify_and_add_suspension(
    suspensions: &mut Suspensions,
    statement: &SignedSuspension,
    chain: &RosterChain,
    now: UnixSeconds,
) -> Result<(), SuspensionError> {
    suspensions.accept(statement.verify(chain, now, &Verifier)?).map(drop)
}

/// Lists the hubs that the roster excludes. That has no end: only a new roster can change it.
fn list_roster_exclusions(chain: &RosterChain) -> Vec<HubExclusion> {
    let roster = chain.effective();
    let disputed = chain.taken_out_by_twins();
    let mut exclusions = Vec::new();
    for hub in roster.hubs() {
        let state = match hub.status {
            HubStatus::Active if disputed.contains(&hub.id) => HubBlockReason::Disputed.to_string(),
            HubStatus::Active => continue,
            HubStatus::Suspended => "suspended by the quorum of officers".to_owned(),
            _ => "no longer a member".to_owned(),
        };
        exclusions.push(HubExclusion::new(chain, hub.id, UnixSeconds(0), None, &state));
    }
    exclusions
}

/// Lists the periods for which single officers have suspended hubs.
fn list_suspension_periods(chain: &RosterChain, suspensions: &Suspensions) -> Vec<HubExclusion> {
    let roster = chain.effective();
    let mut exclusions = Vec::new();

    // An officer's concurrent suspensions are limited, so one may take effect when another ends.
    let start_times =
        BTreeSet::from_iter(suspensions.iter().map(|suspension| suspension.body().until).chain([UnixSeconds(0)]));
    let mut listed = BTreeSet::new();
    for from in start_times {
        for (hub, body) in suspensions.counting(roster.active_hubs().count(), from) {
            // List each suspension once, from the first time at which it takes effect.
            if listed.insert((hub, body.until)) {
                let state = HubBlockReason::Suspended(body.clone()).to_string();
                exclusions.push(HubExclusion::new(chain, hub, from, Some(body.until), &state));
            }
        }
    }

    exclusions
}

impl HubExclusion {
    /// Creates an exclusion whose reason names the hub and its `state`.
    fn new(chain: &RosterChain, hub: HubId, from: UnixSeconds, until: Option<UnixSeconds>, state: &str) -> Self {
        let roster = chain.effective();
        let domain = roster.hub(&hub).map_or("", |hub| hub.domain.as_str());
        Self { hub, from, until, reason: format!("the partner's hub {domain} is {state}") }
    }
}
