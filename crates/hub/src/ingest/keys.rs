//! Finds the keys that decrypt envelopes, and remembers the audiences that this hub is not in.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::envelope::AudienceKey;
use cresset_protocol::envelope::{Addressing, StanzaParams};
use cresset_protocol::ids::{AudienceId, HubId, LogId, UnixSeconds};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_provenance::StoreError;

use super::{IngestService, ReceiveError, ReceivedEnvelope};
use crate::tables::Table;

/// The keys that a batch needs, each unwrapped once.
pub(super) struct AudienceKeys(BTreeMap<(LogId, AudienceId), Result<Option<AudienceKey>, ReceiveError>>);

impl AudienceKeys {
    pub(super) fn load(ingest: &IngestService, batch: &[ReceivedEnvelope]) -> Self {
        let mut keys = BTreeMap::new();
        for received in batch {
            if let Addressing::Audience { audience } = received.header.terms().addressing {
                let name = (received.log, audience);
                keys.entry(name).or_insert_with(|| load_audience_key(ingest, &received.log, &audience));
            }
        }
        Self(keys)
    }

    /// The key of an audience, or `None` if this hub does not have it.
    pub(super) fn get(&self, log: &LogId, audience: &AudienceId) -> Result<Option<&AudienceKey>, ReceiveError> {
        match self.0.get(&(*log, *audience)) {
            Some(Ok(key)) => Ok(key.as_ref()),
            Some(Err(_)) => Err(ReceiveError::AudienceKey),
            None => Ok(None),
        }
    }
}

fn load_audience_key(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<Option<AudienceKey>, ReceiveError> {
    let Some((secret, info)) = ingest.store.keys.audience_key(log, audience)? else { return Ok(None) };
    let key = AudienceKey::from_secret_bytes(secret.as_slice(), &ingest.log.consortium, log, info.serial);
    Ok(Some(key.map_err(|_| ReceiveError::AudienceKey)?))
}

/// Records that this hub is outside an audience, so that its envelopes do not wait for a key.
pub(super) fn record_exclusion_from_audience(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<(), StoreError> {
    Table::AudienceExclusions.open(&ingest.store).set(format!("{log}/{audience}"), &[1])
}

pub(crate) fn is_outside_audience(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<bool, StoreError> {
    Table::AudienceExclusions.open(&ingest.store).contains(format!("{log}/{audience}"))
}

pub(super) fn find_stanza_roster(
    ingest: &IngestService,
    stanzas: &StanzaParams,
) -> Result<Arc<VerifiedRoster>, ReceiveError> {
    let roster = ingest.membership.roster_by_digest(&stanzas.roster_digest);
    roster.filter(|roster| roster.version() == stanzas.roster_version).ok_or(ReceiveError::UnknownRoster)
}

pub(super) fn active_hub_ids(roster: &VerifiedRoster) -> Vec<HubId> {
    let mut ids: Vec<HubId> = roster.active_hubs().map(|hub| hub.id).collect();
    ids.sort();
    ids
}

/// This hub's encryption key at the given time, or `None` if the roster lists none.
pub(super) fn find_own_encryption_key(
    ingest: &IngestService,
    roster: &VerifiedRoster,
    at: UnixSeconds,
) -> Result<Option<Arc<EncryptionKeyPair>>, ReceiveError> {
    let Some(entry) = roster.encryption_key_at(&ingest.me, at) else { return Ok(None) };
    ingest.membership.encryption_key(entry.period).map(Some).ok_or(ReceiveError::KeyNotHeld(entry.period))
}
