//! Migration between tokens: new keys are generated on the new token, and old keys stay usable until they are retired.

use std::sync::Arc;

use cresset_protocol::membership::roster::PqCustody;
use zeroize::Zeroizing;

use crate::error::{KeyStoreError, Result};
use crate::keystore::{KeyKind, KeyName, KeyStore};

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

    fn call_with_fallback<T>(&self, operation: impl Fn(&dyn KeyStore) -> Result<T>) -> Result<T> {
        match operation(&*self.next) {
            Err(KeyStoreError::NotFound { .. }) => operation(&*self.former),
            result => result,
        }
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
    fn probe(&self, wrapping_key: &KeyName) -> Result<()> {
        match (self.next.probe(wrapping_key), self.former.probe(wrapping_key)) {
            (Err(KeyStoreError::NotFound { .. }), other) | (other, Err(KeyStoreError::NotFound { .. })) => other,
            (next, former) => next.and(former),
        }
    }

    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        // A second signing key of one name would be ambiguous. A former wrapping key may stay, to unwrap older secrets.
        if kind != KeyKind::Wrapping {
            match self.former.public_key(name, kind) {
                Ok(_) => return Err(KeyStoreError::AlreadyExists { name: name.as_str().to_owned() }),
                Err(KeyStoreError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        self.next.generate(name, kind)
    }

    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        self.call_with_fallback(|store| store.public_key(name, kind))
    }

    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>> {
        self.call_with_fallback(|store| store.sign(name, kind, message))
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        self.call_with_fallback(|store| store.wrap(name, context, secret))
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        match self.next.unwrap(name, context, wrapped) {
            Err(KeyStoreError::NotFound { .. } | KeyStoreError::NotAuthentic { .. }) => {
                self.former.unwrap(name, context, wrapped)
            }
            answer => answer,
        }
    }

    fn destroy(&self, name: &KeyName) -> Result<()> {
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
