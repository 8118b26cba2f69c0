//! The provider's OpenPGP key. It is made at first use and kept encrypted in the database.

use std::sync::Arc;

use cresset_gateway::HttpError;
use zeroize::Zeroizing;

use super::CsafProvider;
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

impl CsafProvider {
    /// Loads or generates the signing key. Blocks.
    pub(super) fn load_or_generate_key(&self) -> Result<Arc<SigningKey>, HttpError> {
        let mut cached = self.key.lock();
        if let Some(key) = &*cached {
            return Ok(key.clone());
        }

        let row = match self.secrets.get(ROW)? {
            Some(stored) => Zeroizing::new(stored),
            None => self.generate_and_store_key()?,
        };
        let key = row.split_first_chunk().and_then(|(created, seed)| {
            SigningKey::from_seed(seed.try_into().ok()?, u32::from_be_bytes(*created)).ok()
        });
        let key = key.ok_or_else(|| HttpError::internal(&"the stored OpenPGP key of the CSAF provider is damaged"))?;
        Ok(cached.insert(Arc::new(key)).clone())
    }

    fn generate_and_store_key(&self) -> Result<Zeroizing<Vec<u8>>, HttpError> {
        let mut row = Zeroizing::new(vec![0; ROW_BYTES]);
        let (created, seed) = row.split_at_mut(4);
        created.copy_from_slice(&to_backdated_timestamp(self.hub.now().0).to_be_bytes());
        aws_lc_rs::rand::fill(seed).map_err(|error| HttpError::internal(&error))?;
        self.secrets.set(ROW, &row)?;
        tracing::info!("generated a new OpenPGP key for the CSAF provider");
        Ok(row)
    }
}
