//! The key to which partners encrypt their files for this hub. It is in the store, so backups and standbys have it.

use cresset_crypto::EncryptionKeyPair;
use cresset_federation::{ReceiverKeyPair, ReceivingHub};
use cresset_gateway::GatewayContext;
use cresset_gateway::storage::KeyValueStore;
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use parking_lot::Mutex;
use zeroize::Zeroizing;

const SEED: &str = "seed";

pub(crate) struct TransferKey {
    receiver: ReceivingHub,
    values: KeyValueStore,
    /// Prevents concurrent first calls from generating different keys.
    generation_lock: Mutex<()>,
}

impl TransferKey {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            receiver: ReceivingHub { consortium: context.hub.membership().consortium(), hub: context.hub.id() },
            values: context.storage.key_value_store(Dataset::TransferKey).to_encrypted(),
            generation_lock: Mutex::new(()),
        }
    }

    pub(crate) fn check_exists(&self) -> Result<(), ServiceError> {
        self.load_seed()?.map(drop).ok_or_else(missing_key_error)
    }

    pub(crate) fn load_key_pair(&self) -> Result<ReceiverKeyPair, ServiceError> {
        let pair = EncryptionKeyPair::from_secret_bytes(&self.load_seed()?.ok_or_else(missing_key_error)?);
        Ok(ReceiverKeyPair { receiver: self.receiver, pair: pair.map_err(ServiceError::integrity_error)? })
    }

    pub(crate) fn get_or_generate(&self) -> Result<ReceiverKeyPair, ServiceError> {
        let _making = self.generation_lock.lock();
        if self.load_seed()?.is_none() {
            let pair = EncryptionKeyPair::generate().map_err(ServiceError::internal)?;
            self.values.commit_changes([(SEED.to_owned(), Some(pair.to_secret_bytes().to_vec()))])?;
        }
        self.load_key_pair()
    }

    fn load_seed(&self) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.values.get(SEED)?.map(Zeroizing::new))
    }
}

fn missing_key_error() -> ServiceError {
    ServiceError::usage_error("this hub has no key for transfers")
        .with_hint("run `cresset transfer key --out FILE`, and give the file to the sender")
}
