//! The handle to the stored objects, and the context that their payloads are encrypted under.

use std::sync::Arc;

use crate::catalog::Catalog;
use crate::db::Db;
use crate::erasure::EncryptionContext;
use crate::keys::Keys;
use crate::logs::Logs;
use crate::record::ObjectRef;

/// Records and encrypted payloads of objects.
pub struct Objects {
    pub(crate) db: Arc<Db>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) catalog: Arc<Catalog>,
}

/// Binds a payload's ciphertext to its object. Omits the leaf index, which is not yet known when this hub encrypts its own object.
pub(crate) fn payload_encryption_context(object: &ObjectRef) -> EncryptionContext {
    let ObjectRef { uuid, version, log, .. } = object;
    EncryptionContext::new(&[b"payload", uuid.as_bytes(), &version.0.to_be_bytes(), log.as_bytes()])
}
