//! New keys, certificates and revocation lists.

use serde::{Deserialize, Serialize};

/// Keys of a hub that change through the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// The pair that signs the log.
    Log,
    /// A year of encryption keys.
    Encryption,
    /// The key of the certificate.
    Tls,
    /// The key that proves who is at the other end of a connection.
    Authentication,
}

/// `POST /v1/renewal` makes the request for new keys and a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RenewalOrder {
    /// Which keys are to change; without any a new certificate is enough.
    pub keys: Vec<KeyKind>,
    /// Let the next encryption key begin as soon as the officers list it.
    pub at_once: bool,
}

impl Default for RenewalOrder {
    fn default() -> Self {
        Self { keys: vec![KeyKind::Log, KeyKind::Encryption], at_once: false }
    }
}

/// The request, for the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RenewalAnswer {
    /// Whether new log keys are asked for.
    pub log_keys: bool,
    /// Whether a new TLS key is asked for.
    pub tls_key: bool,
    /// Whether a new authentication key is asked for.
    pub authentication_key: bool,
    /// Periods of the new encryption keys.
    pub encryption_periods: Vec<u64>,
    /// Digest of the request in hexadecimal, for a second channel.
    pub digest: String,
    /// The request file in hexadecimal.
    pub request: String,
    /// The new encryption keys under the recovery key and the wrapped software keys, in hexadecimal, if there are any.
    pub supplement: Option<String>,
}

/// `POST /v1/crl` takes in the issuing CA's revocation list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevocationAnswer {
    /// How many certificates it names.
    pub entries: usize,
    /// How many of them count; rosters up to the one in force overrule the others.
    pub counting: usize,
    /// Version of the roster in force.
    pub roster: u64,
    /// POSIX seconds at which the next one is due.
    pub next_update: u64,
}
