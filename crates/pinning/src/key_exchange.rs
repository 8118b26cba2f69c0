//! The one TLS provider of all national connections (the HTTPS API, the console, connectors, mail and PostgreSQL), and
//! the group SecP384r1MLKEM1024 (0x11ed), which rustls 0.23 does not ship.
//!
//! The choice between preferring and requiring a hybrid group holds for the whole process, so that no connection can
//! miss it.
//!
//! SecP384r1MLKEM1024 is the only group between hubs. Both shares are the P-384 point (97 bytes) followed by the
//! ML-KEM-1024 part (key 1,568 bytes from the client, ciphertext 1,568 bytes from the server); the secret is the ECDH x
//! coordinate followed by the ML-KEM secret.

use std::sync::{Arc, OnceLock};

use rustls::crypto::aws_lc_rs::kx_group::{MLKEM1024, SECP256R1, SECP256R1MLKEM768, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{
    ActiveKeyExchange, CompletedKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup, aws_lc_rs,
};
use rustls::ffdhe_groups::FfdheGroup;
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

type Groups = [&'static dyn SupportedKxGroup; 3];

static IS_HYBRID_REQUIRED: OnceLock<bool> = OnceLock::new();

/// Sets whether this process refuses classical key exchange. Call it before the first connection. Later calls change nothing.
pub fn configure_once(is_hybrid_required: bool) {
    IS_HYBRID_REQUIRED.get_or_init(|| is_hybrid_required);

    // The mail library takes only the default provider, and so cannot fall back for a server that rejects a large ClientHello.
    let for_mail = small_hello_provider().unwrap_or_else(provider);
    // This fails only at a later call.
    let _ = CryptoProvider::clone(&for_mail).install_default();
}

/// The hybrid groups first, and then the classical ones unless a hybrid one is required.
pub fn provider() -> Arc<CryptoProvider> {
    if IS_HYBRID_REQUIRED.get() == Some(&true) {
        return hybrid_only_provider();
    }
    build_provider(&[hybrid_groups(), classical_groups()])
}

/// Only the hybrid groups, which need TLS 1.3.
pub fn hybrid_only_provider() -> Arc<CryptoProvider> {
    build_provider(&[hybrid_groups()])
}

/// For an old server or middlebox that rejects a ClientHello with a hybrid key share, which does not fit into one packet. The
/// server can still ask for a hybrid group. `None` if a hybrid one is required.
pub fn small_hello_provider() -> Option<Arc<CryptoProvider>> {
    if IS_HYBRID_REQUIRED.get() == Some(&true) {
        return None;
    }
    Some(build_provider(&[classical_groups(), hybrid_groups()]))
}

/// Whether a group is one of the three hybrid ones.
pub fn is_hybrid(group: NamedGroup) -> bool {
    hybrid_groups().iter().any(|hybrid| hybrid.name() == group)
}

/// A client sends a key share for the first, which most servers have.
fn hybrid_groups() -> Groups {
    [X25519MLKEM768, SECP384R1_MLKEM1024, SECP256R1MLKEM768]
}

fn classical_groups() -> Groups {
    [X25519, SECP384R1, SECP256R1]
}

fn build_provider(groups: &[Groups]) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups: groups.concat(), ..aws_lc_rs::default_provider() })
}

/// The group's number in the TLS registry.
pub const GROUP_CODE: u16 = 0x11ed;

/// The group, for a provider's `kx_groups`.
pub static SECP384R1_MLKEM1024: &dyn SupportedKxGroup = &SecP384r1MlKem1024;

const POINT_BYTES: usize = 97;
/// ML-KEM-1024 keys and ciphertexts have the same length.
const MLKEM1024_BYTES: usize = 1_568;
const BAD_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

#[derive(Debug)]
struct SecP384r1MlKem1024;

impl SupportedKxGroup for SecP384r1MlKem1024 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let ecdh = SECP384R1.start()?;
        let kem = MLKEM1024.start()?;
        let share = [ecdh.pub_key(), kem.pub_key()].concat();
        Ok(Box::new(ActiveHybridKeyExchange { ecdh, kem, share }))
    }

    fn start_and_complete(&self, peer_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (point, kem_key) = split_key_share(peer_share)?;
        let ecdh = SECP384R1.start_and_complete(point)?;
        let kem = MLKEM1024.start_and_complete(kem_key)?;
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ecdh.pub_key.as_slice(), kem.pub_key.as_slice()].concat(),
            secret: combine_secrets(&ecdh.secret, &kem.secret),
        })
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::from(GROUP_CODE)
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

struct ActiveHybridKeyExchange {
    ecdh: Box<dyn ActiveKeyExchange>,
    kem: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl ActiveKeyExchange for ActiveHybridKeyExchange {
    fn complete(self: Box<Self>, peer_share: &[u8]) -> Result<SharedSecret, Error> {
        let (point, ciphertext) = split_key_share(peer_share)?;
        let ecdh = self.ecdh.complete(point)?;
        let kem = self.kem.complete(ciphertext)?;
        Ok(combine_secrets(&ecdh, &kem))
    }

    // `hybrid_component` stays `None`: offering P-384 alone would allow a downgrade to a classical key exchange.

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::from(GROUP_CODE)
    }
}

fn split_key_share(share: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    if share.len() != POINT_BYTES + MLKEM1024_BYTES {
        return Err(BAD_SHARE);
    }
    share.split_at_checked(POINT_BYTES).ok_or(BAD_SHARE)
}

fn combine_secrets(ecdh: &SharedSecret, kem: &SharedSecret) -> SharedSecret {
    // `SharedSecret` wipes itself, and takes the vector without copying it.
    SharedSecret::from([ecdh.secret_bytes(), kem.secret_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_agree_and_shares_have_the_registered_lengths() {
        let client = SECP384R1_MLKEM1024.start().unwrap();
        assert_eq!(client.pub_key().len(), 1_665);
        let server = SECP384R1_MLKEM1024.start_and_complete(client.pub_key()).unwrap();
        assert_eq!(server.pub_key.len(), 1_665);
        let secret = client.complete(&server.pub_key).unwrap();
        assert_eq!(secret.secret_bytes().len(), 48 + 32);
        assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
    }

    #[test]
    fn a_share_of_another_length_is_refused() {
        let share = SECP384R1_MLKEM1024.start().unwrap().pub_key().to_vec();
        for len in [0, POINT_BYTES, MLKEM1024_BYTES, share.len() - 1] {
            assert_eq!(SECP384R1_MLKEM1024.start_and_complete(&share[..len]).err(), Some(BAD_SHARE), "{len}");
        }
        assert!(SECP384R1_MLKEM1024.start().unwrap().hybrid_component().is_none());
    }
}
