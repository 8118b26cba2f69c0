//! A supplement to the recovery file: new encryption keys, encrypted to the offline recovery key, and the wrapped keys of a token
//! without ML-DSA.

use cresset_crypto::{EncryptionKeyPair, HpkeError, hpke_open, hpke_seal};
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::{ConsortiumId, HubId, KeyPeriod};
use cresset_protocol::limits::{KEYS_PER_HUB_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::signing::EncryptionPublicKey;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::state::software_keys::KeySnapshot;

const PERIOD_BYTES: usize = 8;
/// A period and the seed of its key.
const ROW_BYTES: usize = PERIOD_BYTES + 32;

/// The contents of a recovery supplement file.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct RecoverySupplement {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The hub that owns the keys.
    #[n(1)]
    pub hub: HubId,
    /// HPKE encapsulation and ciphertext of rows: period (8 bytes, big-endian), seed (32).
    #[cbor(n(2), with = "minicbor::bytes")]
    pub sealed: Vec<u8>,
    /// The hub's `software_keys`, if it has any.
    #[n(3)]
    pub software_keys: Option<KeySnapshot>,
}

impl RecoverySupplement {
    pub(crate) fn seal<'a>(
        consortium: ConsortiumId,
        hub: HubId,
        recovery_key: &EncryptionPublicKey,
        keys: impl IntoIterator<Item = (KeyPeriod, &'a EncryptionKeyPair)>,
    ) -> Result<Self, HpkeError> {
        let mut rows = Zeroizing::new(Vec::with_capacity(KEYS_PER_HUB_MAX * ROW_BYTES));
        for (period, pair) in keys {
            rows.extend_from_slice(&period.0.to_be_bytes());
            rows.extend_from_slice(&*pair.to_secret_bytes());
        }
        let sealed = hpke_seal(recovery_key, &hpke_info(&consortium, &hub), &[], &rows)?;
        Ok(Self { consortium, hub, sealed, software_keys: None })
    }

    pub fn decrypt_keys(&self, recovery: &EncryptionKeyPair) -> Result<Vec<(KeyPeriod, EncryptionKeyPair)>, HpkeError> {
        let rows = hpke_open(recovery, &hpke_info(&self.consortium, &self.hub), &[], &self.sealed)?;
        let mut keys = Vec::new();
        for row in rows.chunks(ROW_BYTES) {
            let (period, seed) = row.split_first_chunk::<PERIOD_BYTES>().ok_or(HpkeError::Open)?;
            keys.push((KeyPeriod(u64::from_be_bytes(*period)), EncryptionKeyPair::from_secret_bytes(seed)?));
        }
        Ok(keys)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses the file.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, STATEMENT_BYTES_MAX)
    }
}

fn hpke_info(consortium: &ConsortiumId, hub: &HubId) -> Vec<u8> {
    domain::RECOVERY.message(&[consortium.as_bytes(), hub.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_recovery_key_opens_it_and_only_for_its_hub() {
        let recovery = EncryptionKeyPair::generate().unwrap();
        let keys = [3, 4].map(|period| (KeyPeriod(period), EncryptionKeyPair::generate().unwrap()));
        let made = RecoverySupplement::seal(
            ConsortiumId([1; 32]),
            HubId([2; 16]),
            recovery.public(),
            keys.iter().map(|(period, pair)| (*period, pair)),
        );
        let read = RecoverySupplement::from_bytes(&made.unwrap().to_bytes()).unwrap();
        let opened = read.decrypt_keys(&recovery).unwrap();
        let public = |keys: &[(KeyPeriod, EncryptionKeyPair)]| {
            keys.iter().map(|(period, pair)| (*period, pair.public().clone())).collect::<Vec<_>>()
        };
        assert!(public(&opened) == public(&keys));
        assert!(matches!(read.decrypt_keys(&keys[0].1), Err(HpkeError::Open)));
        let stolen = RecoverySupplement { hub: HubId([3; 16]), ..read };
        assert!(matches!(stolen.decrypt_keys(&recovery), Err(HpkeError::Open)));
    }
}
