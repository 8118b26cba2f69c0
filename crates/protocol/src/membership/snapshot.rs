//! A verified roster with the look-ups that transport, sync, policy and audit need.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::extensions::RosterExtensions;
use super::roster::{EncryptionKeyEntry, GroupEntry, HubEntry, HubStatus, LogEntry, RosterBody, SignedRoster};
use crate::ids::{ConsortiumId, Country, GroupId, HubId, LogId, RosterDigest, RosterVersion, SpkiDigest, UnixSeconds};
use crate::limits::{KEYS_PER_HUB_MAX, ROSTER_GRACE_SECONDS};
use crate::log::key_period::LogKeyPeriod;
use crate::signing::LogKeys;

/// A Cross-Border Cyber Hub needs at least this many countries.
const COUNTRIES_MIN: usize = 3;

/// A roster version whose chain and quorum have been verified. Only [`super::verify`] makes one.
#[derive(Clone, Debug)]
pub struct VerifiedRoster {
    body: RosterBody,
    extensions: RosterExtensions,
    signed: SignedRoster,
    digest: RosterDigest,
    consortium: ConsortiumId,
    by_spki: BTreeMap<SpkiDigest, usize>,
    by_log: BTreeMap<LogId, (usize, usize)>,
    by_origin: BTreeMap<String, (usize, usize)>,
}

/// The expiry status of a roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RosterValidity {
    /// In force.
    Current,
    /// Expired less than 14 days ago: membership is honoured, with loud warnings.
    Grace,
    /// Expired for 14 days or more: no new members are accepted, but removals still apply.
    Expired,
}

/// What an operator or officer should know about a valid roster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RosterWarning {
    /// Fewer than three countries.
    #[error("active hubs of only {0} countries; a Cross-Border Cyber Hub has at least 3")]
    FewCountries(usize),
    /// A country with several active hubs, as an exception allows.
    #[error("more than one active hub of {0}, by exception")]
    CountryTwice(Country),
    /// The hub has reached its last listed encryption key, and has none to rotate to.
    #[error("hub {0} has no encryption key after {1}")]
    LastEncryptionKey(HubId, UnixSeconds),
    /// The date that the officers set for vetting this member again has passed.
    #[error("`{0}` is due to be vetted again by the officers")]
    VettingDue(String),
}

impl VerifiedRoster {
    pub(super) fn new(body: RosterBody, signed: SignedRoster, digest: RosterDigest, consortium: ConsortiumId) -> Self {
        let mut by_spki = BTreeMap::new();
        let mut by_log = BTreeMap::new();
        let mut by_origin = BTreeMap::new();
        for (index, hub) in body.hubs.iter().enumerate() {
            by_spki.extend(hub.tls_keys.iter().map(|key| (*key, index)));
            for (position, log) in hub.logs.iter().enumerate() {
                by_log.insert(log.id, (index, position));
                by_origin.insert(log.origin.clone(), (index, position));
            }
        }

        let extensions = RosterExtensions::of(&signed.body);
        Self { body, extensions, signed, digest, consortium, by_spki, by_log, by_origin }
    }

    pub fn body(&self) -> &RosterBody {
        &self.body
    }

    /// The fields under extension keys.
    pub fn extensions(&self) -> &RosterExtensions {
        &self.extensions
    }

    /// The encoded body and its signatures.
    pub fn signed(&self) -> &SignedRoster {
        &self.signed
    }

    /// Whether a rescue proof authorises this roster, instead of a quorum of the previous officers.
    pub(super) fn is_rescue(&self) -> bool {
        self.signed.rescue.is_some()
    }

    /// Digest of the body.
    pub fn digest(&self) -> RosterDigest {
        self.digest
    }

    pub fn version(&self) -> RosterVersion {
        self.body.version
    }

    pub fn consortium(&self) -> ConsortiumId {
        self.consortium
    }

    /// The expiry status at `now`.
    pub fn validity(&self, now: UnixSeconds) -> RosterValidity {
        match now.0.checked_sub(self.body.expires.0) {
            None => RosterValidity::Current,
            Some(late) if late < ROSTER_GRACE_SECONDS => RosterValidity::Grace,
            Some(_) => RosterValidity::Expired,
        }
    }

    /// All hubs, including removed ones, sorted by id.
    pub fn hubs(&self) -> &[HubEntry] {
        &self.body.hubs
    }

    /// The active hubs, sorted by id. A key grant lists its encrypted keys in this order.
    pub fn active_hubs(&self) -> impl Iterator<Item = &HubEntry> {
        self.body.hubs.iter().filter(|hub| hub.status == HubStatus::Active)
    }

    /// Looks up a hub by id, regardless of its status.
    pub fn hub(&self, id: &HubId) -> Option<&HubEntry> {
        let index = self.body.hubs.binary_search_by_key(id, |hub| hub.id).ok()?;
        self.body.hubs.get(index)
    }

    /// Whether the hub is an active member.
    pub fn is_active(&self, id: &HubId) -> bool {
        self.hub(id).is_some_and(|hub| hub.status == HubStatus::Active)
    }

    /// The hub that a TLS key belongs to.
    pub fn hub_by_spki(&self, spki: &SpkiDigest) -> Option<&HubEntry> {
        self.body.hubs.get(*self.by_spki.get(spki)?)
    }

    /// The hub that a log belongs to.
    pub fn hub_by_log(&self, log: &LogId) -> Option<&HubEntry> {
        self.log(log).map(|(hub, _)| hub)
    }

    pub fn log(&self, log: &LogId) -> Option<(&HubEntry, &LogEntry)> {
        self.log_at_position(*self.by_log.get(log)?)
    }

    pub fn log_by_origin(&self, origin: &str) -> Option<(&HubEntry, &LogEntry)> {
        self.log_at_position(*self.by_origin.get(origin)?)
    }

    /// All logs with their hubs, including removed hubs, sorted by hub and generation.
    pub fn logs(&self) -> impl Iterator<Item = (&HubEntry, &LogEntry)> {
        self.body.hubs.iter().flat_map(|hub| hub.logs.iter().map(move |log| (hub, log)))
    }

    /// Keys that a checkpoint of this log with this time stamp must be signed with.
    pub fn log_keys(&self, log: &LogId, timestamp: UnixSeconds) -> Option<&LogKeys> {
        self.log(log)?.1.keys_at(timestamp)
    }

    /// Looks up a hub by domain, preferring a current member to a former one.
    pub fn hub_by_domain(&self, domain: &str) -> Option<&HubEntry> {
        let of_domain = || self.body.hubs.iter().filter(|hub| hub.domain == domain);
        of_domain().find(|hub| hub.status.in_standing()).or_else(|| of_domain().next_back())
    }

    /// The active and suspended hubs of a country.
    pub fn hubs_in(&self, country: Country) -> impl Iterator<Item = &HubEntry> {
        self.body.hubs.iter().filter(move |hub| hub.country == country && hub.status.in_standing())
    }

    /// A hub by what a person typed: country code in either case, domain, or hexadecimal hub id.
    ///
    /// # Errors
    /// [`FindHubError`] if none or more than one fits.
    pub fn find(&self, text: &str) -> Result<&HubEntry, FindHubError> {
        let unknown = || FindHubError::Unknown(text.to_owned());
        if let Ok(country) = Country::parse(&text.to_ascii_uppercase()) {
            let mut hubs = self.hubs_in(country);
            let first = hubs.next().ok_or_else(unknown)?;
            return if hubs.next().is_none() { Ok(first) } else { Err(FindHubError::Ambiguous(country)) };
        }

        if let Ok(id) = HubId::from_hex(text) {
            return self.hub(&id).ok_or_else(unknown);
        }
        self.hub_by_domain(text).ok_or_else(unknown)
    }

    /// Encryption key of a hub in force at a moment.
    pub fn encryption_key_at(&self, hub: &HubId, at: UnixSeconds) -> Option<&EncryptionKeyEntry> {
        self.hub(hub)?.encryption_key_at(at)
    }

    pub fn group(&self, id: &GroupId) -> Option<&GroupEntry> {
        self.body.groups.iter().find(|group| group.id == *id)
    }

    /// Warnings for operators and officers about this roster.
    pub fn warnings(&self, now: UnixSeconds) -> Vec<RosterWarning> {
        let mut warnings = Vec::new();

        let mut countries = BTreeSet::new();
        for hub in self.active_hubs() {
            if !countries.insert(hub.country) {
                warnings.push(RosterWarning::CountryTwice(hub.country));
            }
            warnings.extend(hub.list_warnings(now));
        }

        for associate in &self.body.associates {
            if associate.vet_again <= now {
                warnings.push(RosterWarning::VettingDue(associate.name.clone()));
            }
        }

        if countries.len() < COUNTRIES_MIN {
            warnings.push(RosterWarning::FewCountries(countries.len()));
        }

        warnings
    }

    fn log_at_position(&self, (hub, log): (usize, usize)) -> Option<(&HubEntry, &LogEntry)> {
        let hub = self.body.hubs.get(hub)?;
        Some((hub, hub.logs.get(log)?))
    }
}

impl LogEntry {
    /// Keys in force at a checkpoint's time stamp.
    pub fn keys_at(&self, timestamp: UnixSeconds) -> Option<&LogKeys> {
        LogKeyPeriod::keys_at(&self.keys, timestamp)
    }
}

impl HubEntry {
    /// Warns if this hub is running out of encryption keys, or is due to be vetted again.
    fn list_warnings(&self, now: UnixSeconds) -> Vec<RosterWarning> {
        let mut warnings = Vec::new();

        // The hub has rotated to the last of its listed keys, and has none left to rotate to.
        if let [_, .., last_key] = self.encryption_keys.as_slice()
            && last_key.active_from < now
        {
            warnings.push(RosterWarning::LastEncryptionKey(self.id, last_key.active_from));
        }

        if self.vet_again.is_some_and(|due| due <= now) {
            warnings.push(RosterWarning::VettingDue(self.domain.clone()));
        }
        warnings
    }

    /// The log that the hub writes: its newest generation.
    pub fn current_log(&self) -> Option<&LogEntry> {
        self.logs.last()
    }

    /// Ends the open key period of the current log at `at`, but at least one second after the period began.
    pub(super) fn close_log_key_period(&mut self, at: UnixSeconds) {
        let Some(period) = self.logs.last_mut().and_then(|log| log.keys.last_mut()) else { return };
        if period.until.is_none() {
            let earliest_end = UnixSeconds(period.from.0.saturating_add(1));
            period.until = Some(at.max(earliest_end));
        }
    }

    /// Ends the last key period of the current log at `changeover`, and lists `keys` from then on.
    pub(super) fn change_log_keys(&mut self, keys: &LogKeys, changeover: UnixSeconds) {
        let Some(log) = self.logs.last_mut() else { return };
        if let Some(current) = log.keys.last_mut() {
            current.until = Some(changeover);
        }
        log.keys.push(LogKeyPeriod { from: changeover, until: None, keys: keys.clone() });
    }

    /// Lists `keys` in place of those that would start later. If the list is full, the oldest are dropped.
    pub(super) fn add_encryption_keys(&mut self, keys: &[EncryptionKeyEntry]) {
        if let Some(first) = keys.first() {
            self.encryption_keys.retain(|key| key.active_from < first.active_from);
        }
        self.encryption_keys.extend_from_slice(keys);

        let surplus = self.encryption_keys.len().saturating_sub(KEYS_PER_HUB_MAX);
        self.encryption_keys.drain(..surplus);
    }

    /// Encryption key in force: the last that has become active.
    pub fn encryption_key_at(&self, at: UnixSeconds) -> Option<&EncryptionKeyEntry> {
        self.encryption_keys.iter().rev().find(|key| key.active_from <= at)
    }
}

/// Why a name does not identify exactly one hub.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FindHubError {
    /// No such hub.
    #[error("no hub `{0}` in the roster")]
    Unknown(String),
    /// A country with several hubs.
    #[error("country {0} has more than one hub; name it by domain or hub id")]
    Ambiguous(Country),
}
