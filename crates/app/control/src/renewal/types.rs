//! New keys, certificates and revocation lists.

use std::ops::Not;

use serde::{Deserialize, Serialize};

/// Keys of a hub that change through the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// The key pair that signs the log.
    Log,
    /// A year of encryption keys.
    Encryption,
    /// The key of the hub's TLS certificate.
    Tls,
    /// The key that authenticates this hub to its peers.
    Authentication,
    /// The offline recovery key, and with it the encryption keys.
    Recovery,
}

/// `POST /v1/renewal` makes the request for new keys and a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyRenewalRequest {
    /// The keys to replace. If empty, only a new certificate is requested.
    pub keys: Vec<KeyKind>,
    /// Use the new encryption key as soon as the roster lists it.
    pub at_once: bool,
    /// With `recovery` in `keys`: the public half of the new recovery key, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// Replace the log, encryption, TLS, authentication, transfer and CSAF keys, and reuse none that exists.
    #[serde(skip_serializing_if = "Not::not")]
    pub after_leak: bool,
    /// With `after_leak`: destroy the signing keys of an earlier request.
    #[serde(skip_serializing_if = "Not::not")]
    pub discard_waiting_keys: bool,
}

impl Default for KeyRenewalRequest {
    fn default() -> Self {
        Self {
            keys: vec![KeyKind::Log, KeyKind::Encryption],
            at_once: false,
            recovery_key: None,
            after_leak: false,
            discard_waiting_keys: false,
        }
    }
}

/// The renewal request, to be sent to the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyRenewalResponse {
    /// Whether new log keys are asked for.
    pub log_keys: bool,
    /// Whether a new TLS key is asked for.
    pub tls_key: bool,
    /// Whether a new authentication key is asked for.
    pub authentication_key: bool,
    pub encryption_periods: Vec<u64>,
    /// Hexadecimal digest of the request, to compare over a second channel.
    pub digest: String,
    /// The request file in hexadecimal.
    pub request: String,
    /// The recovery supplement in hexadecimal: the new encryption keys encrypted to the recovery key, and the wrapped software
    /// keys.
    pub supplement: Option<String>,
    /// With a new recovery key: the log's manifest in hexadecimal, for the new recovery file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<String>,
    /// After a leak: the fingerprint of the new key for transfers, if the hub had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer_key: Option<String>,
    /// After a leak: the fingerprint of the CSAF provider's new key, if the hub had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub csaf_key: Option<String>,
}

/// The response of `POST /v1/crl`, which imports the issuing CA's revocation list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevocationResponse {
    /// Number of revoked certificates.
    pub entries: usize,
    /// Number of revocations in effect. A roster signed after a revocation overrides it.
    pub counting: usize,
    /// Version of the roster in force.
    pub roster: u64,
    /// When the next list is due, in POSIX seconds.
    pub next_update: u64,
}
