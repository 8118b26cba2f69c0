//! Joins the table of all keys with this hub's key store and dates.

use cresset_cli::deadlines::Deadline;
use cresset_cli::keys::{Algorithm, Custody, HUB_KEYS, HubKey, Lifetime, Replacement};
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::KeyStoreConfig;
use serde::Serialize;

/// The keys of one hub.
#[derive(Debug, Serialize)]
pub(super) struct Inventory {
    /// The hub's domain.
    pub(super) hub: String,
    pub(super) keys: Vec<InventoryEntry>,
}

#[derive(Debug, Serialize)]
pub(super) struct InventoryEntry {
    pub(super) name: &'static str,
    pub(super) purpose: &'static str,
    pub(super) algorithms: &'static [Algorithm],
    pub(super) custody: &'static str,
    pub(super) lifetime: String,
    /// When an operator must have replaced it, in POSIX seconds.
    pub(super) due: Option<u64>,
    pub(super) replacement: Replacement,
}

/// What holds the hub's signing keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyStoreKind {
    Files,
    Token,
    TokenWithoutMlDsa,
}

impl KeyStoreKind {
    /// `listed` is what the roster says about the hub's post-quantum keys.
    pub(super) fn new(config: &KeyStoreConfig, listed: PqCustody) -> Self {
        match config {
            KeyStoreConfig::File(_) => Self::Files,
            KeyStoreConfig::Pkcs11(_) if listed == PqCustody::Token => Self::Token,
            KeyStoreConfig::Pkcs11(_) => Self::TokenWithoutMlDsa,
        }
    }
}

impl Inventory {
    pub(super) fn new(domain: &str, store: KeyStoreKind, deadlines: &[Deadline]) -> Self {
        let keys = HUB_KEYS.iter().map(|key| InventoryEntry::new(key, store, deadlines)).collect();
        Self { hub: domain.to_owned(), keys }
    }
}

impl InventoryEntry {
    fn new(key: &HubKey, store: KeyStoreKind, deadlines: &[Deadline]) -> Self {
        let own_deadlines = deadlines.iter().filter(|deadline| deadline.kind.key() == Some(key));
        let lifetime = match key.lifetime {
            Lifetime::Days(days) => format!("{days} days"),
            Lifetime::Described(text) => text.to_owned(),
        };

        Self {
            name: key.name,
            purpose: key.purpose,
            algorithms: key.algorithms,
            custody: describe_custody(key.custody, store),
            lifetime,
            due: own_deadlines.map(|deadline| deadline.at).min(),
            replacement: key.replacement,
        }
    }
}

fn describe_custody(custody: Custody, store: KeyStoreKind) -> &'static str {
    match custody {
        Custody::Token | Custody::TokenWithMlDsa if store == KeyStoreKind::Files => "in unencrypted key files",
        Custody::TokenWithMlDsa if store == KeyStoreKind::TokenWithoutMlDsa => {
            "ML-DSA in a file that the token wraps, as the roster states; any other part on the token"
        }
        Custody::Token | Custody::TokenWithMlDsa => "on the token",
        Custody::Wrapped => "on disk under the wrapping key, and in memory",
        Custody::Store => "in the store, under the key-encryption key",
        Custody::Elsewhere(place) => place,
    }
}
