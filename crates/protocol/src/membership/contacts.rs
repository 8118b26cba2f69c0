//! The emergency contacts of hubs (`protocol-spec/05-membership.md` section 17).
//!
//! Contacts are personal data, so they are never hashed into a leaf, listed in a roster or printed by `Debug`. A card is sent
//! encrypted, replaced as a whole, and erased by destroying its data key.

use std::fmt;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::syntax::{is_name, is_role};
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, HubId, UnixSeconds};
use crate::limits::{CONTACT_LIST_MAX, CONTACTS_BYTES_MAX, CONTACTS_PER_HUB_MAX, HUBS_MAX};
use crate::log::kinds::{KindTag, RecordKind};
use crate::suite::Suite;

/// Contact details of a person or team.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Contact {
    /// The contact's role id, for example `duty-officer`.
    #[n(0)]
    pub role: String,
    /// Name of the person or team.
    #[n(1)]
    pub name: String,
    /// Telephone numbers, international.
    #[n(2)]
    pub phones: Vec<String>,
    /// E-mail addresses.
    #[n(3)]
    pub emails: Vec<String>,
    /// Hours of availability, for example `24/7`.
    #[n(4)]
    pub hours: String,
    /// Languages spoken, two or three lower-case letters (ISO 639).
    #[n(5)]
    pub languages: Vec<String>,
}

/// All contacts of one hub. An empty card withdraws them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ContactCard {
    /// When the hub last confirmed that the card is correct.
    #[n(0)]
    pub confirmed: UnixSeconds,
    #[n(1)]
    pub contacts: Vec<Contact>,
}

/// The log record for a contact card. It contains only the time, and none of the content.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ContactsShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Contacts.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// When the card was sent. A hub keeps the latest and no other.
    #[n(2)]
    pub issued: UnixSeconds,
}

/// All cards that a hub holds: what it hands to an associate who may read them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ContactDirectory {
    /// In ascending hub id.
    #[n(0)]
    pub cards: Vec<(HubId, ContactCard)>,
}

/// A contact directory, encrypted to an associate.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SealedContactDirectory {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The hub that made it.
    #[n(1)]
    pub from: HubId,
    /// Name of the associate.
    #[n(2)]
    pub to: String,
    /// HPKE encapsulation and ciphertext of the canonical [`ContactDirectory`].
    #[cbor(n(3), with = "minicbor::bytes")]
    pub sealed: Vec<u8>,
}

impl Contact {
    fn check(&self) -> Result<(), ContactError> {
        let Self { role, name, phones, emails, hours, languages } = self;
        ensure(is_role(role), ContactError::Malformed("role"))?;
        ensure(is_name(name), ContactError::Malformed("name"))?;
        ensure(is_name(hours), ContactError::Malformed("hours"))?;

        let longest = phones.len().max(emails.len()).max(languages.len());
        ensure(longest <= CONTACT_LIST_MAX, ContactError::Malformed("list (too many entries)"))?;
        ensure(phones.iter().all(|phone| is_phone(phone)), ContactError::Malformed("telephone number"))?;
        ensure(emails.iter().all(|email| is_email(email)), ContactError::Malformed("e-mail address"))?;
        ensure(languages.iter().all(|language| is_language_code(language)), ContactError::Malformed("language"))?;

        if phones.is_empty() && emails.is_empty() { Err(ContactError::Unreachable) } else { Ok(()) }
    }
}

impl ContactCard {
    /// Validates all contacts.
    ///
    /// # Errors
    /// The first invalid field. The error never includes its value.
    pub fn check(&self) -> Result<(), ContactError> {
        ensure(self.contacts.len() <= CONTACTS_PER_HUB_MAX, ContactError::TooMany(self.contacts.len()))?;
        self.contacts.iter().try_for_each(Contact::check)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses and checks a card.
    ///
    /// # Errors
    /// Not canonical, too large, or as [`ContactCard::check`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ContactError> {
        let card: Self = codec::decode(bytes, CONTACTS_BYTES_MAX)?;
        card.check()?;
        Ok(card)
    }
}

impl ContactDirectory {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses and checks a directory.
    ///
    /// # Errors
    /// Not canonical, too large, out of order, or as [`ContactCard::check`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ContactError> {
        let directory: Self = codec::decode(bytes, HUBS_MAX * CONTACTS_BYTES_MAX)?;
        ensure(directory.cards.is_sorted_by(|a, b| a.0 < b.0), ContactError::Order)?;
        directory.cards.iter().try_for_each(|(_, card)| card.check())?;
        Ok(directory)
    }
}

impl SealedContactDirectory {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a copy. It is opened with the associate's key.
    ///
    /// # Errors
    /// Not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ContactError> {
        Ok(codec::decode(bytes, HUBS_MAX * CONTACTS_BYTES_MAX + OVERHEAD_BYTES_MAX)?)
    }

    /// HPKE info: label, suite (2 bytes), consortium id, hub id, name of the associate.
    pub fn info(suite: Suite, consortium: &ConsortiumId, from: &HubId, to: &str) -> Vec<u8> {
        let suite = suite.code().to_be_bytes();
        domain::CONTACTS.message(&[&suite, consortium.as_bytes(), from.as_bytes(), to.as_bytes()])
    }
}

/// HPKE encapsulation and tag, and the CBOR around them.
const OVERHEAD_BYTES_MAX: usize = 4 << 10;
const PHONE_BYTES_MAX: usize = 32;
/// RFC 5321 section 4.5.3.1.3, without the angle brackets.
const EMAIL_BYTES_MAX: usize = 254;

/// Accepts `+` followed by digits, with optional separators.
fn is_phone(text: &str) -> bool {
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    let grouped =
        |rest: &str| rest.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b' ' | b'-' | b'(' | b')'));
    text.len() <= PHONE_BYTES_MAX && (4..=15).contains(&digits) && text.strip_prefix('+').is_some_and(grouped)
}

fn is_email(text: &str) -> bool {
    let plain =
        |part: &str| !part.is_empty() && part.chars().all(|c| !c.is_control() && !c.is_whitespace() && c != '@');
    text.len() <= EMAIL_BYTES_MAX && text.split_once('@').is_some_and(|(local, domain)| plain(local) && plain(domain))
}

fn is_language_code(text: &str) -> bool {
    (2..=3).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_lowercase())
}

impl fmt::Debug for Contact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contact").finish_non_exhaustive()
    }
}

/// Why contacts are rejected. Errors omit the values, which are personal data.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ContactError {
    /// Not canonical.
    #[error("contacts: {0}")]
    Codec(#[from] CodecError),
    /// More than a card holds.
    #[error("{0} contacts are more than the {CONTACTS_PER_HUB_MAX} that a hub may have")]
    TooMany(usize),
    /// The named field is invalid.
    #[error("a contact has a malformed {0}")]
    Malformed(&'static str),
    #[error("a contact has neither telephone number nor e-mail address")]
    Unreachable,
    /// Hubs out of order.
    #[error("contact cards are not sorted by hub, or contain duplicates")]
    Order,
}
