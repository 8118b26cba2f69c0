//! The hub's key stores: the current token, and during a migration also the former one.

use std::sync::Arc;

use cresset_token::{HandoverKeyStore, KeyStore, KeyStoreConfig, KeyStoreError};

use crate::config::Config;

pub(crate) struct KeyStores {
    /// `[keys]`: every new key is made here.
    pub(crate) current: Arc<dyn KeyStore>,
    /// `[former_keys]`: used until its last key has expired.
    pub(crate) former: Option<Arc<dyn KeyStore>>,
}

impl KeyStores {
    pub(crate) fn open(
        config: &Config,
        open: impl Fn(&KeyStoreConfig) -> Result<Arc<dyn KeyStore>, KeyStoreError>,
    ) -> Result<Self, KeyStoreError> {
        check_secrets_outside(config)?;
        Ok(Self { current: open(&config.hub.keys)?, former: config.hub.former_keys.as_ref().map(open).transpose()? })
    }

    pub(crate) fn to_combined_store(&self) -> Arc<dyn KeyStore> {
        match &self.former {
            None => self.current.clone(),
            Some(former) => Arc::new(HandoverKeyStore::new(self.current.clone(), former.clone())),
        }
    }
}

/// Opens the hub's keys in this process, for a short-lived command.
pub(crate) fn open(config: &Config) -> Result<Arc<dyn KeyStore>, KeyStoreError> {
    Ok(KeyStores::open(config, cresset_token::open)?.to_combined_store())
}

/// Refuses a token's secret that lies in the data directory.
pub(crate) fn check_secrets_outside(config: &Config) -> Result<(), KeyStoreError> {
    let mut stores = std::iter::once(&config.hub.keys).chain(&config.hub.former_keys);
    stores.try_for_each(|keys| cresset_token::check_secret_outside(keys, &config.hub.data_dir))
}
