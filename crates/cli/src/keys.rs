//! The table of all keys of a hub. The deadlines of keys and the cryptographic inventory follow from it.

use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use serde::Serialize;

/// How long a hub uses each encryption key.
pub(crate) const ENCRYPTION_PERIOD_S: u64 = 31 * SECONDS_PER_DAY;
/// The lifetime of keys that change yearly.
pub(crate) const YEAR_DAYS: u64 = 366;

/// One request replaces all four, because a hub's later request overtakes its earlier one.
const RENEW_ALL: &str = "`cresset hub renew --keys log,encryption,tls,authentication --recovery-out FILE`";

/// What an algorithm does, in the terms of CycloneDX.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Primitive {
    /// A digital signature.
    Signature,
    /// Key encapsulation.
    Kem,
    /// Key agreement.
    KeyAgree,
    /// Authenticated encryption.
    Ae,
    /// A block cipher in a mode that the token determines.
    BlockCipher,
    /// A keyed hash.
    Mac,
    /// An unkeyed hash.
    Hash,
    /// None of these.
    Other,
}

/// A cryptographic algorithm with its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Algorithm {
    /// Its usual name.
    pub name: &'static str,
    /// What it does.
    pub primitive: Primitive,
    /// NIST's category of strength against a quantum computer, from 1 to 5; 0 if one breaks it.
    pub quantum_level: u8,
}

const ECDSA_P384: Algorithm = Algorithm { name: "ECDSA-P384", primitive: Primitive::Signature, quantum_level: 0 };
const ED25519: Algorithm = Algorithm { name: "Ed25519", primitive: Primitive::Signature, quantum_level: 0 };
const ML_DSA_65: Algorithm = Algorithm { name: "ML-DSA-65", primitive: Primitive::Signature, quantum_level: 3 };
const ML_KEM_1024: Algorithm = Algorithm { name: "ML-KEM-1024", primitive: Primitive::Kem, quantum_level: 5 };
const ECDH_P384: Algorithm = Algorithm { name: "ECDH-P384", primitive: Primitive::KeyAgree, quantum_level: 0 };
const AES_256: Algorithm = Algorithm { name: "AES-256", primitive: Primitive::BlockCipher, quantum_level: 5 };
const AES_256_GCM: Algorithm = Algorithm { name: "AES-256-GCM", primitive: Primitive::Ae, quantum_level: 5 };
const HMAC_SHA256: Algorithm = Algorithm { name: "HMAC-SHA256", primitive: Primitive::Mac, quantum_level: 5 };
const SHA256: Algorithm = Algorithm { name: "SHA-256", primitive: Primitive::Hash, quantum_level: 2 };
const OPRF: Algorithm = Algorithm { name: "OPRF-ristretto255-SHA512", primitive: Primitive::Other, quantum_level: 0 };
const HYBRID_KEM: &[Algorithm] = &[ML_KEM_1024, ECDH_P384];

/// Where a secret key is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Custody {
    /// In the key store.
    Token,
    /// In the key store, but its ML-DSA key in a wrapped file if the token lacks that algorithm.
    TokenWithMlDsa,
    /// In the data directory, encrypted by the wrapping key.
    Wrapped,
    /// In the store, encrypted by the key-encryption key.
    Store,
    /// In the place that this text names.
    Elsewhere(&'static str),
}

/// How long a key is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// An operator replaces it after this many days.
    Days(u64),
    /// As long as this text says.
    Described(&'static str),
}

/// How a key is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "by", content = "how")]
pub enum Replacement {
    /// By this command or these steps.
    Operator(&'static str),
    /// By the hub itself, on this occasion.
    Hub(&'static str),
    /// Not at all, with this consequence of a leak.
    Nobody(&'static str),
}

impl Replacement {
    /// The command, occasion or consequence.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Operator(text) | Self::Hub(text) | Self::Nobody(text) => text,
        }
    }
}

/// One kind of key that a hub has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HubKey {
    /// Its name in output.
    pub name: &'static str,
    /// What it is for.
    pub purpose: &'static str,
    /// The algorithms that use it.
    pub algorithms: &'static [Algorithm],
    /// Where it is kept.
    pub custody: Custody,
    /// How long it is used.
    pub lifetime: Lifetime,
    /// How it is replaced.
    pub replacement: Replacement,
}

impl HubKey {
    /// When a key that began at `since` must be replaced; `None` if its lifetime is not a number of days.
    pub fn compute_expiry(&self, since: UnixSeconds) -> Option<UnixSeconds> {
        let Lifetime::Days(days) = self.lifetime else { return None };
        Some(UnixSeconds(since.0.saturating_add(days * SECONDS_PER_DAY)))
    }
}

pub const HUB_KEYS: &[HubKey] = &[
    LOG,
    AUTHENTICATION,
    TLS,
    ENCRYPTION,
    RECOVERY,
    TRANSFER,
    HTTPS,
    WRAPPING,
    ACCOUNT,
    MATCHING,
    SESSION,
    AUDIENCE,
    DATA,
    ATTACHMENT,
    GROUP,
    KEY_ENCRYPTION,
    PSEUDONYM,
    CSAF,
];

pub(crate) const LOG: HubKey = HubKey {
    name: "log",
    purpose: "signs the hub's log",
    algorithms: &[ML_DSA_65, ECDSA_P384],
    custody: Custody::TokenWithMlDsa,
    lifetime: Lifetime::Days(YEAR_DAYS),
    replacement: Replacement::Operator(RENEW_ALL),
};

pub(crate) const AUTHENTICATION: HubKey = HubKey {
    name: "authentication",
    purpose: "proves the hub's identity to other hubs",
    algorithms: &[ML_DSA_65],
    custody: Custody::TokenWithMlDsa,
    lifetime: Lifetime::Days(YEAR_DAYS),
    replacement: Replacement::Operator(RENEW_ALL),
};

pub(crate) const TLS: HubKey = HubKey {
    name: "tls",
    purpose: "belongs to the certificate that other hubs see",
    algorithms: &[ECDSA_P384],
    custody: Custody::Token,
    lifetime: Lifetime::Days(YEAR_DAYS),
    replacement: Replacement::Operator(RENEW_ALL),
};

pub(crate) const ENCRYPTION: HubKey = HubKey {
    name: "encryption",
    purpose: "opens what other hubs send",
    algorithms: HYBRID_KEM,
    custody: Custody::Wrapped,
    lifetime: Lifetime::Described("31 days each, listed a year ahead; 366 days if the roster lists only one"),
    replacement: Replacement::Operator(RENEW_ALL),
};

pub(crate) const RECOVERY: HubKey = HubKey {
    name: "recovery",
    purpose: "opens supplements, the escrow, and the records that other hubs keep for this one",
    algorithms: HYBRID_KEM,
    custody: Custody::Elsewhere("in the recovery file, offline"),
    lifetime: Lifetime::Days(5 * YEAR_DAYS),
    replacement: Replacement::Operator("`cresset hub renew --keys recovery --recovery-key-out FILE`"),
};

pub(crate) const TRANSFER: HubKey = HubKey {
    name: "transfer",
    purpose: "opens partners' transfer files, if the hub imports any",
    algorithms: HYBRID_KEM,
    custody: Custody::Store,
    lifetime: Lifetime::Days(YEAR_DAYS),
    replacement: Replacement::Operator("`cresset transfer key --replace --out FILE`, and give the file to each sender"),
};

pub(crate) const HTTPS: HubKey = HubKey {
    name: "https",
    purpose: "identifies the HTTPS API and the console; a configured certificate may have another algorithm",
    algorithms: &[ECDSA_P384],
    custody: Custody::Elsewhere("in an unencrypted file; on PostgreSQL, the self-signed one is in the database"),
    lifetime: Lifetime::Described("that of its certificate; five years if that is self-signed"),
    replacement: Replacement::Operator("replace its files: docs/guides/operator.md#deadlines"),
};

const WRAPPING: HubKey = HubKey {
    name: "wrapping",
    purpose: "encrypts the secrets in the data directory; a card without AES uses ECDH and a separate secret",
    algorithms: &[AES_256],
    custody: Custody::Token,
    lifetime: Lifetime::Described("that of the token"),
    replacement: Replacement::Operator("move to another token: docs/guides/rotate.md#move-to-another-token"),
};

const ACCOUNT: HubKey = HubKey {
    name: "account",
    purpose: "lets an account use the HTTPS API",
    algorithms: &[SHA256],
    custody: Custody::Elsewhere("with the client; the hub keeps a digest"),
    lifetime: Lifetime::Described("set for each key; see `cresset account list`"),
    replacement: Replacement::Operator("`cresset account key ACCOUNT`"),
};

const MATCHING: HubKey = HubKey {
    name: "matching",
    purpose: "makes the tags of the offer for private matching, if the hub has one",
    algorithms: &[OPRF],
    custody: Custody::Store,
    lifetime: Lifetime::Described("one day"),
    replacement: Replacement::Hub("daily, or now with `cresset match refresh`"),
};

const SESSION: HubKey = HubKey {
    name: "session",
    purpose: "agrees on the encryption of a connection to another hub",
    algorithms: HYBRID_KEM,
    custody: Custody::Elsewhere("in memory"),
    lifetime: Lifetime::Described("one connection"),
    replacement: Replacement::Hub("with each connection"),
};

const AUDIENCE: HubKey = HubKey {
    name: "audience",
    purpose: "encrypts what one hub sends to one set of hubs",
    algorithms: &[AES_256_GCM],
    custody: Custody::Store,
    lifetime: Lifetime::Described("encrypts for one day"),
    replacement: Replacement::Hub("daily, and with each roster version"),
};

const DATA: HubKey = HubKey {
    name: "data",
    purpose: "encrypts one stored object; erasure destroys it",
    algorithms: &[AES_256_GCM],
    custody: Custody::Store,
    lifetime: Lifetime::Described("that of its object"),
    replacement: Replacement::Hub("each version of an object gets its own"),
};

const ATTACHMENT: HubKey = HubKey {
    name: "attachment",
    purpose: "encrypts the content of one attachment",
    algorithms: &[AES_256_GCM],
    custody: Custody::Store,
    lifetime: Lifetime::Described("that of its attachment"),
    replacement: Replacement::Hub("each attachment gets its own"),
};

const GROUP: HubKey = HubKey {
    name: "group",
    purpose: "encrypts the hub's copy of the sharing groups",
    algorithms: &[AES_256_GCM],
    custody: Custody::Wrapped,
    lifetime: Lifetime::Described("that of the copy"),
    replacement: Replacement::Hub("each time the copy is written"),
};

const KEY_ENCRYPTION: HubKey = HubKey {
    name: "key-encryption",
    purpose: "encrypts the keys in the store, and yields the keys of its index",
    algorithms: &[AES_256_GCM, HMAC_SHA256],
    custody: Custody::Wrapped,
    lifetime: Lifetime::Described("that of the hub"),
    replacement: Replacement::Nobody("whoever has it opens every later disk or backup that they obtain"),
};

const PSEUDONYM: HubKey = HubKey {
    name: "pseudonym",
    purpose: "yields pseudonyms, the salts of published objects, and the digests of the suppression list",
    algorithms: &[HMAC_SHA256],
    custody: Custody::Wrapped,
    lifetime: Lifetime::Described("that of the hub"),
    replacement: Replacement::Nobody("whoever has it can confirm a guessed value or file"),
};

pub(crate) const CSAF: HubKey = HubKey {
    name: "csaf",
    purpose: "signs the advisories of the CSAF provider, once a client has used that",
    algorithms: &[ED25519],
    custody: Custody::Store,
    lifetime: Lifetime::Days(2 * YEAR_DAYS),
    replacement: Replacement::Operator(
        "`cresset connector csaf key --replace`, and tell the provider's clients the fingerprint",
    ),
};
