//! A token that can be made unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_protocol::membership::roster::PqCustody;
use cresset_token::{KeyKind, KeyName, KeyStore, KeyStoreError};
use zeroize::Zeroizing;

/// A key store that refuses to sign while `away` is set.
pub(crate) struct Flaky {
    pub(crate) inner: Arc<dyn KeyStore>,
    pub(crate) away: Arc<AtomicBool>,
}

impl Flaky {
    fn check(&self) -> Result<(), KeyStoreError> {
        if self.away.load(Ordering::SeqCst) { Err(KeyStoreError::NotFound { name: "away".into() }) } else { Ok(()) }
    }
}

impl KeyStore for Flaky {
    fn pq_custody(&self) -> PqCustody {
        self.inner.pq_custody()
    }
    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        self.inner.generate(name, kind)
    }
    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        self.inner.public_key(name, kind)
    }
    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        self.check()?;
        self.inner.sign(name, kind, message)
    }
    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        self.inner.wrap(name, context, secret)
    }
    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
        self.inner.unwrap(name, context, wrapped)
    }
    fn destroy(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.inner.destroy(name)
    }
}
