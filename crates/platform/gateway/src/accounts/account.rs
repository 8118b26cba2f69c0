//! An account: a person or system that this hub serves, with its policy attributes, rights and API keys.
//!
//! A key has 40 letters and digits, the form that common clients expect. The hub stores digests only.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::ops::Not;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use cresset_crypto::{RandomnessError, random_secret};
use cresset_hub::access::{AccountId, Principal};
use cresset_hub::activity::KeyId;
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::derive_user_number;
use cresset_hub::publish::NewContribution;
use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::assets::Assets;
use cresset_policy::input::Sector;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::domain;
use cresset_protocol::ids::{GroupId, ObjectUuid, ObjectVersion, SpkiDigest, UnixSeconds};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use utoipa::ToSchema;
use zeroize::Zeroizing;

/// Maximum number of valid keys per account, including those being rotated out.
pub(super) const KEYS_MAX: usize = 4;
/// Longest name of a person, system or organisation.
pub(super) const NAME_BYTES_MAX: usize = 200;

/// Key length. It gives 238 bits of entropy, so storing a plain digest is safe.
const KEY_CHARS: usize = 40;
const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// A person or system that may call the HTTPS API.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Account {
    /// The account's pseudonymous id.
    #[n(0)]
    pub id: AccountId,
    /// Name of the person or system, for the operator. Erased with the account.
    #[n(1)]
    pub name: String,
    /// The organisation that it belongs to.
    #[n(2)]
    pub organisation: Organisation,
    /// The client kind that policy rules see.
    #[n(3)]
    pub kind: ClientKind,
    /// Personal clearance for TLP:RED.
    #[n(4)]
    pub cleared: bool,
    /// Whether the account has a need to know for TLP:AMBER.
    #[n(5)]
    pub need_to_know: bool,
    /// Sharing groups whose content the account may read.
    #[n(6)]
    pub groups: BTreeSet<GroupId>,
    /// Digests of its API keys.
    #[n(7)]
    pub keys: Vec<AccountKey>,
    /// Digest of the client certificate's public key.
    #[n(8)]
    pub certificate: Option<SpkiDigest>,
    /// When it was created.
    #[n(9)]
    pub created: UnixSeconds,
    /// When it was disabled.
    #[n(10)]
    pub disabled: Option<UnixSeconds>,
    /// Whether its submissions are published without review.
    #[n(11)]
    pub publishes: bool,
    /// Whether it manages the accounts of its organisation.
    #[cbor(n(12), skip_if = "Not::not")]
    pub administers: bool,
    /// Its subject at the identity provider.
    #[n(13)]
    pub subject: Option<String>,
    /// Whether it may submit events for an operator to review.
    #[cbor(n(14), skip_if = "Not::not")]
    pub contributes: bool,
    /// Whether an operator has granted or revoked the alert role: see [`Account::handles_alerts`].
    #[n(15)]
    pub alerts: Option<bool>,
    /// The address for notifications. Erased with the account.
    #[n(16)]
    pub email: Option<String>,
    /// Restricts the account to the routes for AI assistants, because only those limit what may be sent to a model.
    #[cbor(n(17), skip_if = "Not::not")]
    pub assistant: bool,
    /// An officer's account from a release up to 0.5.0, which opens no route. Its client kind is that of an auditor, to which policy gives no content.
    #[cbor(n(18), skip_if = "Not::not")]
    pub officer: bool,
    /// Whether an operator has asked for arrival times: see [`Account::has_arrival_times`].
    #[cbor(n(19), skip_if = "Not::not")]
    pub arrival_times: bool,
    /// The version in which TAXII serves all STIX objects. Without one, each keeps its own.
    #[n(20)]
    pub stix_version: Option<StixVersion>,
    /// The language of its page, mails and situation report, as a tag such as `de`. Without one, they are in English.
    #[n(21)]
    pub language: Option<String>,
    /// The IANA name of the time zone of those. Without one, they are in UTC.
    #[n(22)]
    pub time_zone: Option<String>,
    /// The constituent organisation's assets, if any. Stored once for all of its accounts.
    #[cbor(skip)]
    pub assets: Option<Arc<Assets>>,
}

/// A version of STIX that an account can ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize, ToSchema, clap::ValueEnum)]
#[cbor(index_only)]
pub enum StixVersion {
    /// STIX 2.1.
    #[n(0)]
    #[serde(rename = "2.1")]
    #[value(name = "2.1")]
    V21,
}

/// The organisation of an account.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Organisation {
    /// Its UUID, supplied by the operator or generated.
    #[n(0)]
    pub uuid: ObjectUuid,
    #[n(1)]
    pub name: String,
    /// Its sector under NIS2.
    #[n(2)]
    pub sector: Option<Sector>,
    /// A public body rather than a private one.
    #[n(3)]
    pub public_body: bool,
}

impl Organisation {
    /// A private organisation without a sector.
    pub fn new(uuid: ObjectUuid, name: &str) -> Self {
        Self { uuid, name: name.to_owned(), sector: None, public_body: false }
    }
}

/// An API key with its validity.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AccountKey {
    #[n(0)]
    pub digest: KeyDigest,
    /// When it was created.
    #[n(1)]
    pub created: UnixSeconds,
    /// When it expires.
    #[n(2)]
    pub expires: UnixSeconds,
    /// The permissions that the key grants.
    #[cbor(n(3), skip_if = "KeyScope::is_full")]
    pub scope: KeyScope,
}

/// Which of an account's permissions a key grants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum KeyScope {
    /// All of the account's permissions.
    #[default]
    #[n(0)]
    Full,
    /// Read-only: for scripts and feeds, whose keys tend to leak.
    #[n(1)]
    Read,
}

impl KeyScope {
    fn is_full(&self) -> bool {
        *self == Self::Full
    }
}

impl Account {
    /// The account that a sync connector reads as: a system of the hub's own organisation, without credentials.
    pub fn for_connector(name: &str, organisation: Organisation) -> Self {
        let id = AccountId::from_connector_name(name);
        Self { need_to_know: true, ..Self::new(id, name, organisation, ClientKind::Organisation, UnixSeconds(0)) }
    }

    /// An account without credentials or permissions.
    pub(super) fn new(
        id: AccountId,
        name: &str,
        organisation: Organisation,
        kind: ClientKind,
        created: UnixSeconds,
    ) -> Self {
        Self {
            id,
            name: name.to_owned(),
            organisation,
            kind,
            cleared: false,
            need_to_know: false,
            groups: BTreeSet::new(),
            keys: Vec::new(),
            certificate: None,
            created,
            disabled: None,
            publishes: false,
            administers: false,
            subject: None,
            contributes: false,
            alerts: None,
            email: None,
            assistant: false,
            officer: false,
            arrival_times: false,
            stix_version: None,
            language: None,
            time_zone: None,
            assets: None,
        }
    }

    /// What `sharing.toml` calls the source of the objects that it supplies.
    pub fn source(&self) -> String {
        if self.id == AccountId::from_connector_name(&self.name) {
            return self.name.replacen('/', ":", 1);
        }
        format!("account:{}", self.organisation.name)
    }

    /// Describes a document that it submits for an operator.
    pub fn describe_contribution(
        &self,
        media_type: &str,
        (object, version): (ObjectUuid, ObjectVersion),
        title: String,
    ) -> NewContribution {
        NewContribution {
            media_type: media_type.to_owned(),
            object,
            version,
            title,
            organisation: self.organisation.uuid,
            account: self.id,
            source: Some(self.source()),
        }
    }

    /// The number under which the hub records what it publishes.
    pub fn user_number(&self) -> u32 {
        derive_user_number(&self.id)
    }

    /// The account's identity for policy and the access log.
    pub fn principal(&self) -> Principal {
        let client = Client {
            cleared: self.cleared,
            need_to_know: self.need_to_know,
            sector: self.organisation.sector,
            groups: self.groups.clone(),
            public_body: self.organisation.public_body,
            ..Client::new(self.kind)
        };
        Principal { account: self.id, organisation: self.organisation.uuid, client, assets: self.assets.clone() }
    }

    /// Whether this account's permissions are a subset of `other`'s.
    ///
    /// An organisation's administrator learns the API key of every account that they create or rekey. With the
    /// administrator as `other`, this check ensures that holding such a key gains them nothing.
    pub(super) fn has_no_more_rights_than(&self, other: &Self) -> bool {
        // Destructure exhaustively, so that a new permission cannot be forgotten here.
        let Self {
            id: _,
            name: _,
            organisation: Organisation { uuid, name: _, sector, public_body },
            kind,
            cleared,
            need_to_know,
            groups,
            keys: _,
            certificate: _,
            created: _,
            disabled: _,
            publishes,
            administers,
            subject: _,
            contributes,
            alerts: _,
            email: _,
            assistant,
            officer,
            // These choose the form of a response, and permit nothing.
            arrival_times: _,
            stix_version: _,
            language: _,
            time_zone: _,
            // The same for all accounts of one organisation and kind.
            assets: _,
        } = self;

        // These attributes have no "more" or "less": another value gives access to other things. They must be
        // equal.
        let is_same_organisation = *uuid == other.organisation.uuid
            && *sector == other.organisation.sector
            && *public_body == other.organisation.public_body;
        let is_same_kind = *kind == other.kind && *officer == other.officer;

        // For booleans, `a <= b` means that `a` implies `b`.
        let reads_no_more =
            *cleared <= other.cleared && *need_to_know <= other.need_to_know && groups.is_subset(&other.groups);
        let does_no_more = *publishes <= other.publishes
            && *contributes <= other.may_write()
            && *administers <= other.administers
            && self.handles_alerts() <= other.handles_alerts();

        // An AI assistant's account may only read. That flag takes rights away, so this comparison is reversed.
        let is_as_restricted = *assistant >= other.assistant;

        is_same_organisation && is_same_kind && reads_no_more && does_no_more && is_as_restricted
    }

    /// A request to withdraw an object in this account's name.
    pub fn build_withdrawal_request(&self, uuid: ObjectUuid, class: Class, reason: &str) -> LocalWithdrawalRequest {
        LocalWithdrawalRequest { uuid, class, reason: reason.to_owned(), by: format!("account {}", self.id) }
    }

    /// Whether it may submit anything, with or without review.
    pub fn may_write(&self) -> bool {
        self.publishes || self.contributes
    }

    /// Whether MISP's `timestamp` is the time at which something became visible at this hub, so that a poll misses
    /// nothing. An account that writes needs the authors' timestamps for its edits, and keeps them by default.
    pub fn has_arrival_times(&self) -> bool {
        self.arrival_times || !self.may_write()
    }

    /// Whether the account has the alert role, which lets it acknowledge alerts and, if it publishes, clear and relay them. Within
    /// the hub's own organisation, people have the role by default and systems only if an operator grants it.
    pub fn handles_alerts(&self) -> bool {
        self.kind.is_own() && self.alerts.unwrap_or(self.kind == ClientKind::Person)
    }

    /// Whether it was made by [`Account::for_connector`], so that nobody can sign in as it.
    pub fn is_connector(&self) -> bool {
        self.id == AccountId::from_connector_name(&self.name)
    }

    /// Whether it may see its own victims, but has no assets by which to tell them.
    pub fn needs_assets(&self) -> bool {
        self.is_constituent() && self.need_to_know && self.assets.is_none() && self.is_enabled()
    }

    /// Whether the account belongs to an organisation that the hub serves.
    pub fn is_constituent(&self) -> bool {
        self.kind == ClientKind::Constituent
    }

    /// Disables the account. One that is already disabled keeps its earlier date.
    pub(super) fn disable(&mut self, now: UnixSeconds) {
        self.disabled.get_or_insert(now);
    }

    pub fn is_enabled(&self) -> bool {
        self.disabled.is_none()
    }
}

/// A new key, shown once.
pub(crate) struct ApiKey(Zeroizing<String>);

impl ApiKey {
    pub(crate) fn generate() -> Result<Self, RandomnessError> {
        let mut text = Zeroizing::new(String::with_capacity(KEY_CHARS));
        while text.len() < KEY_CHARS {
            let random = random_secret::<64>()?;
            // Rejection sampling: bytes beyond the last whole multiple of the alphabet would bias the result.
            let unbiased = random.iter().filter(|byte| usize::from(**byte) < 256 / ALPHABET.len() * ALPHABET.len());
            let letters = unbiased.filter_map(|byte| ALPHABET.get(usize::from(*byte) % ALPHABET.len()));
            let missing = KEY_CHARS - text.len();
            text.extend(letters.take(missing).map(|letter| char::from(*letter)));
        }
        Ok(Self(text))
    }

    /// The plaintext key, to be shown to its owner.
    pub(crate) fn expose_plaintext(&self) -> &str {
        &self.0
    }

    pub(crate) fn digest(&self) -> KeyDigest {
        KeyDigest::digest(&self.0)
    }
}

/// Digest of a key, compared in constant time.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct KeyDigest(#[cbor(n(0), with = "minicbor::bytes")] [u8; 32]);

impl PartialEq for KeyDigest {
    fn eq(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl Eq for KeyDigest {}

impl Hash for KeyDigest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0);
    }
}

impl KeyDigest {
    /// Digest of a presented key; `None` if the key is malformed.
    pub(crate) fn from_presented_key(text: &str) -> Option<Self> {
        let is_key = text.len() == KEY_CHARS && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_key.then(|| Self::digest(text))
    }

    /// What the activity record calls the key.
    pub(crate) fn id(&self) -> KeyId {
        KeyId(self.0.first_chunk().map_or(0, |first| u64::from_be_bytes(*first)))
    }

    fn digest(key: &str) -> Self {
        Self(domain::AT_REST.digest(&[b"api key", key.as_bytes()]))
    }
}

pub(super) type Result<T, E = AccountError> = std::result::Result<T, E>;

/// Why accounts cannot be read or changed.
#[derive(Debug, Error)]
pub enum AccountError {
    /// The file cannot be read or written.
    #[error(transparent)]
    File(#[from] DataDirError),
    /// A change cannot be written, but what it revokes is in force.
    #[error("access is revoked, but only in memory")]
    RevokedInMemory(#[source] DataDirError),
    /// No key or id can be generated.
    #[error("the system's random number generator failed")]
    Randomness(#[from] RandomnessError),
    /// No such account, or none that the caller manages.
    #[error("no such account")]
    NotFound,
    #[error("this hub is not a member of the sharing group `{0}`")]
    UnknownGroup(String),
    /// The request would give a constituent permission to publish.
    #[error("only accounts of the hub's own organisation can publish")]
    ConstituentPublishes,
    /// The request is invalid, or exceeds a limit or the caller's rights.
    #[error("{0}")]
    Invalid(String),
}

impl AccountError {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }
}

impl From<AccountError> for ServiceError {
    fn from(error: AccountError) -> Self {
        let message = error.to_string();
        match error {
            AccountError::File(error) => error.into(),
            AccountError::RevokedInMemory(cause) => {
                let mut error = Self::from(cause).with_hint(
                    "the hub stores the revocation as soon as it can write; until then a restart undoes it, and gateway \
                     processes do not know of it. Nothing else was changed",
                );
                error.message = format!("{message}: {}", error.message);
                error
            }
            AccountError::Randomness(_) => Self::internal(message),
            AccountError::NotFound => {
                Self::not_found_with_message(message).with_hint("`cresset account list` shows the account ids")
            }
            AccountError::UnknownGroup(_) => {
                Self::usage_error(message).with_hint("`cresset status` lists this hub's groups")
            }
            AccountError::ConstituentPublishes => Self::usage_error(message).with_hint(
                "with --contributes it submits events for you to publish: `cresset review contribution list`",
            ),
            AccountError::Invalid(_) => Self::usage_error(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_40_characters_and_is_found_by_its_digest() {
        let one = ApiKey::generate().unwrap();
        let other = ApiKey::generate().unwrap();
        assert_eq!(one.expose_plaintext().len(), 40);
        assert_eq!(KeyDigest::from_presented_key(one.expose_plaintext()), Some(one.digest()));
        assert_ne!(one.digest(), other.digest());
    }

    #[test]
    fn a_malformed_key_has_no_digest() {
        let short = "a".repeat(39);
        let spaced = format!("{short} ");
        for text in ["", short.as_str(), spaced.as_str(), &"ü".repeat(20), &"a".repeat(41)] {
            assert_eq!(KeyDigest::from_presented_key(text), None, "{text}");
        }
    }
}
