//! Migration between tokens: new keys are generated on the new token, and old keys stay usable until they are retired.

use std::sync::Arc;

use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::signing::{
    MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
};
use zeroize::Zeroizing;

use crate::error::KeyStoreError;
use crate::keystore::{KeyName, KeyStore};

/// Combines a new and a former key store. Keys are looked up in the new store first.
pub struct HandoverKeyStore {
    next: Arc<dyn KeyStore>,
    former: Arc<dyn KeyStore>,
}

impl HandoverKeyStore {
    /// Joins the store that the keys move to with the one that they come from.
    pub fn new(next: Arc<dyn KeyStore>, former: Arc<dyn KeyStore>) -> Self {
        Self { next, former }
    }

    fn call_with_fallback<T>(
        &self,
        operation: impl Fn(&dyn KeyStore) -> Result<T, KeyStoreError>,
    ) -> Result<T, KeyStoreError> {
        match operation(&*self.next) {
            Err(KeyStoreError::NotFound { .. }) => operation(&*self.former),
            result => result,
        }
    }
}

/// Fails if the former store has a key of this name, which would become ambiguous.
fn check_name_unused<K>(name: &KeyName, former: Result<K, KeyStoreError>) -> Result<(), KeyStoreError> {
    match former {
        Ok(_) => Err(KeyStoreError::AlreadyExists { name: name.as_str().to_owned() }),
        Err(KeyStoreError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

impl KeyStore for HandoverKeyStore {
    fn pq_custody(&self) -> PqCustody {
        self.next.pq_custody()
    }

    fn trouble(&self) -> Option<&'static str> {
        self.next.trouble().or_else(|| self.former.trouble())
    }

    /// Probes both tokens. It is enough that one of them has the key.
    fn probe(&self, wrapping_key: &KeyName) -> Result<(), KeyStoreError> {
        match (self.next.probe(wrapping_key), self.former.probe(wrapping_key)) {
            (Err(KeyStoreError::NotFound { .. }), other) | (other, Err(KeyStoreError::NotFound { .. })) => other,
            (next, former) => next.and(former),
        }
    }

    fn generate_p384(&self, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
        check_name_unused(name, self.former.p384(name))?;
        self.next.generate_p384(name)
    }

    fn generate_ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
        check_name_unused(name, self.former.ml_dsa_65(name))?;
        self.next.generate_ml_dsa_65(name)
    }

    fn generate_ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey, KeyStoreError> {
        check_name_unused(name, self.former.ml_dsa_87(name))?;
        self.next.generate_ml_dsa_87(name)
    }

    /// The former store may keep a wrapping key of the same name, to unwrap older secrets.
    fn generate_wrapping(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.next.generate_wrapping(name)
    }

    fn p384(&self, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
        self.call_with_fallback(|store| store.p384(name))
    }

    fn ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
        self.call_with_fallback(|store| store.ml_dsa_65(name))
    }

    fn ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey, KeyStoreError> {
        self.call_with_fallback(|store| store.ml_dsa_87(name))
    }

    fn sign_p384(&self, name: &KeyName, message: &[u8]) -> Result<P384Signature, KeyStoreError> {
        self.call_with_fallback(|store| store.sign_p384(name, message))
    }

    fn sign_ml_dsa_65(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa65Signature, KeyStoreError> {
        self.call_with_fallback(|store| store.sign_ml_dsa_65(name, message))
    }

    fn sign_ml_dsa_87(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa87Signature, KeyStoreError> {
        self.call_with_fallback(|store| store.sign_ml_dsa_87(name, message))
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        self.call_with_fallback(|store| store.wrap(name, context, secret))
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
        match self.next.unwrap(name, context, wrapped) {
            Err(KeyStoreError::NotFound { .. } | KeyStoreError::NotAuthentic { .. }) => {
                self.former.unwrap(name, context, wrapped)
            }
            answer => answer,
        }
    }

    fn destroy(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.former.destroy(name)?;
        self.next.destroy(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::FileKeyStore;

    fn name(name: &str) -> KeyName {
        KeyName::new(name).unwrap()
    }

    /// Both stores have a wrapping key; the former also has the key `tls`.
    fn stores() -> (tempfile::TempDir, Arc<dyn KeyStore>, Arc<dyn KeyStore>, HandoverKeyStore) {
        let directory = tempfile::tempdir().unwrap();
        let open = |name| -> Arc<dyn KeyStore> { Arc::new(FileKeyStore::open(directory.path().join(name)).unwrap()) };
        let next = open("next");
        let former = open("former");
        former.generate_p384(&name("tls")).unwrap();
        former.generate_wrapping(&name("wrap")).unwrap();
        let both = HandoverKeyStore::new(next.clone(), former.clone());
        (directory, next, former, both)
    }

    #[test]
    fn old_keys_work_on_and_new_ones_are_made_in_the_new_store() {
        let (_directory, next, former, both) = stores();
        both.sign_p384(&name("tls"), b"message").unwrap();
        let taken = both.generate_p384(&name("tls"));
        assert!(matches!(taken, Err(KeyStoreError::AlreadyExists { .. })), "{taken:?}");
        let key = both.generate_p384(&name("tls-2")).unwrap();
        assert_eq!((next.p384(&name("tls-2")).unwrap(), both.p384(&name("tls-2")).unwrap()), (key.clone(), key));
        both.destroy(&name("tls")).unwrap();
        assert!(matches!(former.p384(&name("tls")), Err(KeyStoreError::NotFound { .. })));
        both.generate_p384(&name("tls")).unwrap();
        next.p384(&name("tls")).unwrap();
    }

    #[test]
    fn what_either_store_wrapped_opens() {
        let (_directory, next, former, both) = stores();
        let old = both.wrap(&name("wrap"), b"context", &[7; 32]).unwrap();
        assert_eq!(former.unwrap(&name("wrap"), b"context", &old).unwrap().as_slice(), [7; 32]);
        both.generate_wrapping(&name("wrap")).unwrap();
        assert_eq!(both.unwrap(&name("wrap"), b"context", &old).unwrap().as_slice(), [7; 32]);
        let new = both.wrap(&name("wrap"), b"context", &[7; 32]).unwrap();
        assert_eq!(next.unwrap(&name("wrap"), b"context", &new).unwrap().as_slice(), [7; 32]);
        let foreign = both.unwrap(&name("wrap"), b"another context", &old);
        assert!(matches!(foreign, Err(KeyStoreError::NotAuthentic { .. })));
    }
}
