//! The provider's OpenPGP key. It is made at first use and kept encrypted in the database.

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::error::ServiceError;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::openpgp::SigningKey;

/// The database row with the key's creation time, followed by its seed.
const ROW: &str = "key";
const ROW_BYTES: usize = 4 + 32;
/// Timestamps are backdated by this much, because clients reject times that are in the future by their own clock.
const CLOCK_SKEW_SECONDS: u64 = 600;

/// Converts to an OpenPGP timestamp, backdated to allow for clock skew.
pub(super) fn to_backdated_timestamp(seconds: u64) -> u32 {
    seconds.saturating_sub(CLOCK_SKEW_SECONDS).try_into().unwrap_or(u32::MAX)
}

/// The stored key. It is read for each request, so that a gateway process stops using one that the writer has replaced.
pub struct ProviderKey {
    hub: HubInfo,
    secrets: TableRows,
    /// Prevents concurrent first calls from generating different keys, and a read from recording a former key's start.
    row_lock: Mutex<()>,
    /// When the key that was last read or written was made, so that the status needs no database.
    start: Mutex<Option<UnixSeconds>>,
}

impl ProviderKey {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            hub: context.hub.clone(),
            secrets: context.storage.open(Table::CsafKey),
            row_lock: Mutex::new(()),
            start: Mutex::new(None),
        }
    }

    /// When the key's lifetime began; `None` if the hub has no key. Does not block.
    pub fn start(&self) -> Option<UnixSeconds> {
        *self.start.lock()
    }

    /// Whether the hub has a key, even a damaged one. Blocks.
    pub fn exists(&self) -> Result<bool, ServiceError> {
        Ok(self.read_row()?.is_some())
    }

    /// Generates a key in place of the present one, and returns its fingerprint. Blocks.
    pub fn replace(&self) -> Result<String, ServiceError> {
        let _writing = self.row_lock.lock();
        Ok(self.generate_and_store()?.fingerprint())
    }

    /// Loads or generates the signing key. Blocks.
    pub(crate) fn load_or_generate(&self) -> Result<SigningKey, ServiceError> {
        let _writing = self.row_lock.lock();
        match self.read_row()? {
            Some(row) => self.decode_and_record_start(&row),
            None => self.generate_and_store(),
        }
    }

    /// Loads the start of the key's lifetime, if there is a key. Blocks.
    pub(crate) fn load_start(&self) -> Result<(), ServiceError> {
        let _reading = self.row_lock.lock();
        if let Some(row) = self.read_row()? {
            self.decode_and_record_start(&row)?;
        }
        Ok(())
    }

    fn read_row(&self) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.secrets.get(ROW)?.map(Zeroizing::new))
    }

    fn decode_and_record_start(&self, row: &[u8]) -> Result<SigningKey, ServiceError> {
        let (created, seed) = row.split_first_chunk::<4>().ok_or_else(damaged_key_error)?;
        let created = u32::from_be_bytes(*created);
        let seed: &[u8; 32] = seed.try_into().map_err(|_| damaged_key_error())?;
        let key = SigningKey::from_seed(seed, created).map_err(|_| damaged_key_error())?;

        *self.start.lock() = Some(UnixSeconds(u64::from(created) + CLOCK_SKEW_SECONDS));
        Ok(key)
    }

    fn generate_and_store(&self) -> Result<SigningKey, ServiceError> {
        let mut row = Zeroizing::new(vec![0; ROW_BYTES]);
        let (created, seed) = row.split_at_mut(4);
        created.copy_from_slice(&to_backdated_timestamp(self.hub.now().0).to_be_bytes());
        aws_lc_rs::rand::fill(seed).map_err(ServiceError::internal)?;

        self.secrets.set(ROW, &row)?;
        tracing::info!("generated a new OpenPGP key for the CSAF provider");
        self.decode_and_record_start(&row)
    }
}

fn damaged_key_error() -> ServiceError {
    ServiceError::internal("the stored OpenPGP key of the CSAF provider is damaged")
        .with_hint("run `cresset connector csaf key --replace`")
}
