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
    making: Mutex<()>,
}

impl TransferKey {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            receiver: ReceivingHub { consortium: context.hub.membership().consortium(), hub: context.hub.id() },
            values: context.storage.key_values(Dataset::TransferKey).encrypted(),
            making: Mutex::new(()),
        }
    }

    pub(crate) fn check(&self) -> Result<(), ServiceError> {
        self.seed()?.map(drop).ok_or_else(missing)
    }

    pub(crate) fn get(&self) -> Result<ReceiverKeyPair, ServiceError> {
        let pair = EncryptionKeyPair::from_secret_bytes(&self.seed()?.ok_or_else(missing)?);
        Ok(ReceiverKeyPair { receiver: self.receiver, pair: pair.map_err(ServiceError::integrity)? })
    }

    pub(crate) fn get_or_make(&self) -> Result<ReceiverKeyPair, ServiceError> {
        let _making = self.making.lock();
        if self.seed()?.is_none() {
            let pair = EncryptionKeyPair::generate().map_err(ServiceError::internal)?;
            self.values.apply([(SEED.to_owned(), Some(pair.to_secret_bytes().to_vec()))])?;
        }
        self.get()
    }

    fn seed(&self) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.values.get(SEED)?.map(Zeroizing::new))
    }
}

fn missing() -> ServiceError {
    ServiceError::usage("this hub has no key for transfers")
        .hint("run `cresset transfer key --out FILE`, and give the file to the sender")
}
