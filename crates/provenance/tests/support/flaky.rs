//! A token that can be made unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::signing::{
    MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
};
use cresset_token::{KeyName, KeyStore, KeyStoreError};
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
    fn generate_p384(&self, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
        self.inner.generate_p384(name)
    }
    fn generate_ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
        self.inner.generate_ml_dsa_65(name)
    }
    fn generate_ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey, KeyStoreError> {
        self.inner.generate_ml_dsa_87(name)
    }
    fn generate_wrapping(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.inner.generate_wrapping(name)
    }
    fn p384(&self, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
        self.inner.p384(name)
    }
    fn ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
        self.inner.ml_dsa_65(name)
    }
    fn ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey, KeyStoreError> {
        self.inner.ml_dsa_87(name)
    }
    fn sign_p384(&self, name: &KeyName, message: &[u8]) -> Result<P384Signature, KeyStoreError> {
        self.check()?;
        self.inner.sign_p384(name, message)
    }
    fn sign_ml_dsa_65(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa65Signature, KeyStoreError> {
        self.check()?;
        self.inner.sign_ml_dsa_65(name, message)
    }
    fn sign_ml_dsa_87(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa87Signature, KeyStoreError> {
        self.inner.sign_ml_dsa_87(name, message)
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
