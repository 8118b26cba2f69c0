//! The token with this hub's keys and, while the hub moves to another one, the former token beside it.

use std::sync::Arc;

use cresset_token::{HandoverKeyStore, KeyStore, KeyStoreConfig, KeyStoreError};

use crate::config::Config;

/// The key stores that the configuration names, logged in.
pub(crate) struct KeyStores {
    /// `[keys]`: every new key is made here.
    pub(crate) current: Arc<dyn KeyStore>,
    /// `[former_keys]`: works until its last key has had its time.
    pub(crate) former: Option<Arc<dyn KeyStore>>,
}

impl KeyStores {
    /// Opens them one after the other, each as `open` does.
    pub(crate) fn open(
        config: &Config,
        open: impl Fn(&KeyStoreConfig) -> Result<Arc<dyn KeyStore>, KeyStoreError>,
    ) -> Result<Self, KeyStoreError> {
        Ok(Self { current: open(&config.hub.keys)?, former: config.hub.former_keys.as_ref().map(open).transpose()? })
    }

    /// Both as one.
    pub(crate) fn joined(&self) -> Arc<dyn KeyStore> {
        match &self.former {
            None => self.current.clone(),
            Some(former) => Arc::new(HandoverKeyStore::new(self.current.clone(), former.clone())),
        }
    }
}

/// Opens the hub's keys for a command that ends soon.
pub(crate) fn open(config: &Config) -> Result<Arc<dyn KeyStore>, KeyStoreError> {
    Ok(KeyStores::open(config, cresset_token::open)?.joined())
}
