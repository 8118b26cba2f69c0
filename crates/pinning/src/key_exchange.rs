//! The one TLS provider of all national connections: the HTTPS API, the console, connectors, mail and PostgreSQL.
//!
//! The choice between preferring and requiring a hybrid group holds for the whole process, so that no connection can miss it.

use std::sync::{Arc, OnceLock};

use rustls::NamedGroup;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP256R1MLKEM768, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};

use crate::secp384r1_mlkem1024::SECP384R1_MLKEM1024;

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
    Arc::new(CryptoProvider { kx_groups: groups.concat(), ..rustls::crypto::aws_lc_rs::default_provider() })
}
