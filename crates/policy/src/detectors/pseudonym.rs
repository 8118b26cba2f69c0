//! Keyed pseudonyms. They are stable within an object, and cannot be linked to their identifiers without the hub's key.
//!
//! They differ between objects. Otherwise anyone who can get the hub to publish could submit guesses and compare pseudonyms.

use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

/// A hub's pseudonym key. It must never leave the hub, because it allows brute-forcing the identifiers.
#[derive(Clone)]
pub struct PseudonymKey(Zeroizing<[u8; 32]>);

/// Length of the truncated MAC: enough to avoid collisions between a hub's identifiers.
const SHOWN_BYTES: usize = 16;

impl PseudonymKey {
    /// Creates a key from 32 random bytes.
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(Zeroizing::new(*secret))
    }

    /// The case-insensitive pseudonym of an identifier in an object. For MISP's `address|port`, only the address is used.
    pub(super) fn derive_pseudonym(&self, object: &ObjectUuid, identifier: &str) -> String {
        let normalised = identifier.split('|').next().unwrap_or_default().trim().to_lowercase();
        let mut mac = Hmac::<Sha256>::new_from_slice(&*self.0).expect("HMAC takes keys of any length");
        mac.update(&domain::PSEUDONYM.message(&[&object.0, normalised.as_bytes()]));
        let hex: String =
            mac.finalize().into_bytes().iter().take(SHOWN_BYTES).map(|byte| format!("{byte:02x}")).collect();
        format!("pseudonym-{hex}")
    }
}

impl std::fmt::Debug for PseudonymKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PseudonymKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ObjectUuid = ObjectUuid([1; 16]);

    #[test]
    fn one_identifier_has_one_pseudonym_in_one_object_under_one_key() {
        let key = PseudonymKey::new(&[7; 32]);
        let jane = key.derive_pseudonym(&ONE, "jane.doe@agency.example");
        assert_eq!(jane, key.derive_pseudonym(&ONE, " Jane.Doe@Agency.example"));
        assert_eq!(key.derive_pseudonym(&ONE, "192.0.2.1|443"), key.derive_pseudonym(&ONE, "192.0.2.1"));
        assert_ne!(jane, key.derive_pseudonym(&ONE, "john.doe@agency.example"));
        assert_ne!(jane, PseudonymKey::new(&[8; 32]).derive_pseudonym(&ONE, "jane.doe@agency.example"));
        assert!(!format!("{key:?}").contains('7'));
    }

    /// An object full of candidates, published by the same hub, tells nothing about another object's victim.
    #[test]
    fn candidates_in_another_object_come_out_as_something_else() {
        let key = PseudonymKey::new(&[7; 32]);
        assert_ne!(key.derive_pseudonym(&ONE, "192.0.2.1"), key.derive_pseudonym(&ObjectUuid([2; 16]), "192.0.2.1"));
    }
}
