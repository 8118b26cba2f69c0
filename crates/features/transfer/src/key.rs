//! The key to which partners encrypt their files for this hub. It is in the store, so backups and standbys have it.

use cresset_crypto::EncryptionKeyPair;
use cresset_federation::{ReceiverKeyPair, ReceivingHub};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;
use zeroize::Zeroizing;

const SEED: &str = "seed";
/// When the key's lifetime began, in POSIX seconds.
const START: &str = "start";

pub(crate) struct TransferKey {
    receiver: ReceivingHub,
    values: TableRows,
    /// Prevents concurrent first calls from generating different keys.
    generation_lock: Mutex<()>,
    /// A copy of the row [`START`], so that the status needs no database.
    start: Mutex<Option<UnixSeconds>>,
}

impl TransferKey {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            receiver: ReceivingHub { consortium: context.hub.membership().consortium(), hub: context.hub.id() },
            values: context.storage.open(Table::TransferKey),
            generation_lock: Mutex::new(()),
            start: Mutex::new(None),
        }
    }

    pub(crate) fn check_exists(&self) -> Result<(), ServiceError> {
        self.load_seed()?.map(drop).ok_or_else(missing_key_error)
    }

    pub(crate) fn load_key_pair(&self) -> Result<ReceiverKeyPair, ServiceError> {
        let pair = EncryptionKeyPair::from_secret_bytes(&self.load_seed()?.ok_or_else(missing_key_error)?);
        Ok(ReceiverKeyPair { receiver: self.receiver, pair: pair.map_err(ServiceError::integrity_error)? })
    }

    pub(crate) fn get_or_generate(&self, now: UnixSeconds) -> Result<ReceiverKeyPair, ServiceError> {
        let _making = self.generation_lock.lock();
        if self.load_seed()?.is_none() {
            self.generate_and_store(now)?;
        }
        self.load_key_pair()
    }

    /// Generates a key in place of the present one.
    pub(crate) fn replace(&self, now: UnixSeconds) -> Result<ReceiverKeyPair, ServiceError> {
        let _making = self.generation_lock.lock();
        self.generate_and_store(now)?;
        self.load_key_pair()
    }

    pub(crate) fn exists(&self) -> Result<bool, ServiceError> {
        Ok(self.load_seed()?.is_some())
    }

    pub(crate) fn start(&self) -> Option<UnixSeconds> {
        *self.start.lock()
    }

    /// Loads the start of the key's lifetime. Earlier releases stored none, so that of their key begins `now`.
    pub(crate) fn load_or_record_start(&self, now: UnixSeconds) -> Result<(), ServiceError> {
        let _making = self.generation_lock.lock();
        if !self.exists()? {
            return Ok(());
        }

        let stored: Option<u64> = self.values.get_json(START)?;
        if stored.is_none() {
            self.values.commit_changes([build_start_row(now)])?;
        }
        *self.start.lock() = Some(stored.map_or(now, UnixSeconds));
        Ok(())
    }

    fn generate_and_store(&self, now: UnixSeconds) -> Result<(), ServiceError> {
        let pair = EncryptionKeyPair::generate().map_err(ServiceError::internal)?;
        let seed_row = (SEED.to_owned(), Some(pair.to_secret_bytes().to_vec()));
        self.values.commit_changes([seed_row, build_start_row(now)])?;
        *self.start.lock() = Some(now);
        Ok(())
    }

    fn load_seed(&self) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.values.get(SEED)?.map(Zeroizing::new))
    }
}

fn build_start_row(start: UnixSeconds) -> (String, Option<Vec<u8>>) {
    (START.to_owned(), Some(start.0.to_string().into_bytes()))
}

fn missing_key_error() -> ServiceError {
    ServiceError::usage_error("this hub has no key for transfers")
        .with_hint("run `cresset transfer key --out FILE`, and give the file to the sender")
}
