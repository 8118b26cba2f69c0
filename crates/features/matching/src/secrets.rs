//! Stores keys, blinding factors and queried values, each under its own key. Destroying that key makes backups unreadable too.

use cresset_crypto::random_secret;
use cresset_gateway::storage::{DocumentQueue, GatewayStorage};
use cresset_hub::error::ServiceError;
use cresset_hub::tables::Table;
use cresset_provenance::queues::QueueNumber;
use zeroize::Zeroizing;

pub(crate) type Seed = Zeroizing<[u8; 32]>;

/// Secrets by number. Numbers are never reused.
pub(crate) struct MatchSecretStore(DocumentQueue);

pub(crate) fn new_seed() -> Result<Seed, ServiceError> {
    random_secret().map_err(ServiceError::internal)
}

impl MatchSecretStore {
    pub(crate) fn new(storage: &GatewayStorage) -> Self {
        Self(storage.queue(Table::MatchingSecrets))
    }

    /// Stores a secret that is destroyed at `until`, even if no record refers to it.
    pub(crate) fn put(&self, secret: &[u8], until: u64) -> Result<u64, ServiceError> {
        Ok(self.0.push(until.to_be_bytes().to_vec(), secret.to_vec())?.0)
    }

    /// Returns `None` if the secret was destroyed.
    pub(crate) fn get(&self, number: u64) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.0.read_document(QueueNumber(number))?.map(Zeroizing::new))
    }

    pub(crate) fn load_seed(&self, number: u64) -> Result<Option<Seed>, ServiceError> {
        Ok(self.get(number)?.and_then(|bytes| <[u8; 32]>::try_from(bytes.as_slice()).ok()).map(Zeroizing::new))
    }

    pub(crate) fn destroy(&self, numbers: &[u64]) -> Result<(), ServiceError> {
        self.destroy_where(|number, _| numbers.contains(&number))
    }

    pub(crate) fn destroy_expired(&self, now: u64) -> Result<(), ServiceError> {
        self.destroy_where(|_, until| until <= now)
    }

    /// Destroys the secrets that `is_due` selects. Skips other features' entries, which share the id sequence.
    fn destroy_where(&self, is_due: impl Fn(u64, u64) -> bool) -> Result<(), ServiceError> {
        let until = |entry: &[u8]| entry.try_into().map_or(0, u64::from_be_bytes);
        let due = self.0.load_entries()?.into_iter().filter(|(number, entry)| is_due(number.0, until(entry)));
        let due = Vec::from_iter(due.map(|(number, _)| number));
        if due.is_empty() { Ok(()) } else { Ok(self.0.remove(&due)?) }
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.0.load_entries().unwrap().len()
    }
}
