//! Stored import state per partner. It is keyed by consortium id, so renaming a partner in the roster has no effect.

use std::collections::BTreeMap;

use cresset_crypto::Verifier;
use cresset_federation::{PartnerLogHeads, PublicationDigest};
use cresset_gateway::storage::{GatewayStorage, KeyValueStore};
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, ObjectUuid, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::chain::RosterFile;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::history::{FileNumbering, ObjectImportHistory, PublicationState};
use super::members::PartnerMembers;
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
    pub(super) values: KeyValueStore,
    /// Each partner's excluded hubs, under a separate key prefix because they survive a restore.
    members: KeyValueStore,
}

impl PartnerStore {
    pub(super) fn new(storage: &GatewayStorage, partner: ConsortiumId) -> Self {
        Self {
            partner,
            values: storage.key_value_store(Dataset::TransferImports).with_prefix(&format!("{partner}/")),
            members: storage.key_value_store(Dataset::TransferMembers),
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
        decode_or_default(self.members.get(&self.partner.to_string())?, |bytes| minicbor::decode(bytes))
    }

    pub(super) fn set_members(&self, members: &PartnerMembers) -> Result<(), ServiceError> {
        Ok(self.members.set(&self.partner.to_string(), &codec::encode(members))?)
    }

    pub(super) fn load_publication(
        &self,
        digest: &PublicationDigest,
    ) -> Result<Option<PublicationState>, ServiceError> {
        self.values
            .get(&publication_row_key(digest))?
            .map(|bytes| minicbor::decode(&bytes).map_err(damaged_state_error))
            .transpose()
    }

    pub(super) fn load_history(&self, uuid: &ObjectUuid) -> Result<ObjectImportHistory, ServiceError> {
        decode_or_default(self.values.get(&history_row_key(uuid))?, |bytes| codec::decode(bytes, HISTORY_BYTES_MAX))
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
