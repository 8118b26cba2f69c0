//! Validation of a single roster body, independent of its predecessors (`protocol-spec/05-membership.md` section 3).

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::digest::p384_spki_digest;
use super::group::document_len;
use super::roster::{Associate, HubEntry, HubStatus, LogEntry, RosterBody};
use super::syntax::{exception_country, is_domain, is_host, is_name, is_role};
use crate::diagnostic::ensure;
use crate::ids::{Country, GroupId, HubId, LogId, SpkiDigest};
use crate::limits::{
    ASSOCIATES_MAX, ENDPOINTS_PER_HUB_MAX, EXCEPTIONS_MAX, GROUPS_MAX, HUBS_MAX, KEYS_PER_HUB_MAX, OFFICERS_MAX,
    ROLES_PER_HUB_MAX, ROSTER_LIFETIME_SECONDS_MAX,
};
use crate::log::checkpoint::Origin;
use crate::signing::{EncryptionPublicKey, MlDsa65PublicKey, P384PublicKey};

/// Validates a roster body: format, order, limits, uniqueness, quorum and founding rules.
pub fn check_body(body: &RosterBody) -> Result<(), RosterBodyError> {
    check_metadata(body)?;
    check_lineage(body)?;
    check_officers(body)?;

    check_ascending(body.hubs.iter().map(|hub| hub.id), "hubs")?;
    body.hubs.iter().try_for_each(check_hub)?;

    // No key may be used twice, even for different purposes.
    SeenKeys::default().insert_roster_keys(body)?;
    check_domains_unique(body)?;
    check_countries_and_hub_count(body)?;

    check_associates(body)?;
    check_groups(body)
}

/// Validates the entry of a joining hub: format, order, limits and uniqueness of its keys.
pub fn check_newcomer(hub: &HubEntry) -> Result<(), RosterBodyError> {
    check_hub(hub)?;
    SeenKeys::default().insert_hub_keys(hub)
}

/// Checks that the roster does not already use any key of a joining hub, for any purpose.
///
/// # Errors
/// [`RosterBodyError::Reused`].
pub fn check_new_keys(body: &RosterBody, hub: &HubEntry) -> Result<(), RosterBodyError> {
    let mut seen = SeenKeys::default();
    seen.insert_roster_keys(body)?;
    seen.insert_hub_keys(hub)
}

/// Checks that the roster does not already use an encryption key.
///
/// # Errors
/// [`RosterBodyError::Reused`].
pub fn check_new_encryption_key(body: &RosterBody, key: &EncryptionPublicKey) -> Result<(), RosterBodyError> {
    let mut seen = SeenKeys::default();
    seen.insert_roster_keys(body)?;
    seen.insert_encryption_key(key)
}

/// The number of stanzas in each group document: one per active or suspended hub, and one per officer.
pub fn stanza_count(body: &RosterBody) -> usize {
    body.member_hubs().count() + body.officers.len()
}

impl HubStatus {
    /// Whether the hub is still a member, either active or suspended.
    pub const fn in_standing(self) -> bool {
        matches!(self, Self::Active | Self::Suspended)
    }

    /// The lower-case display name.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Suspended => "suspended",
            Self::Removed => "removed",
            Self::Left => "left",
        }
    }
}

/// Checks the roster's name, lifetime, suites and protocol versions, and the order of its predecessors.
fn check_metadata(body: &RosterBody) -> Result<(), RosterBodyError> {
    check_syntax("name", &body.name, is_name)?;
    let lifetime = body.expires.0.saturating_sub(body.issued.0);
    ensure((1..=ROSTER_LIFETIME_SECONDS_MAX).contains(&lifetime), RosterBodyError::Lifetime)?;

    ensure(!body.suites.is_empty(), RosterBodyError::Missing("suites"))?;
    check_ascending(body.suites.iter(), "suites")?;
    check_ascending(body.predecessors.iter(), "predecessors")?;
    if body.versions.min == 0 || body.versions.min > body.versions.max {
        return Err(RosterBodyError::ProtocolVersions);
    }
    Ok(())
}

/// Checks that version 0 has no history or members, and that every later version names its consortium and predecessors.
fn check_lineage(body: &RosterBody) -> Result<(), RosterBodyError> {
    if body.version.0 > 0 {
        // A roster that resolves a conflict has two predecessors.
        let has_predecessors = matches!(body.predecessors.len(), 1 | 2);
        return ensure(body.consortium.is_some() && has_predecessors, RosterBodyError::Lineage);
    }

    let has_no_history = body.consortium.is_none() && body.predecessors.is_empty();
    let has_no_members = body.hubs.is_empty() && body.associates.is_empty() && body.groups.is_empty();
    let has_no_rules = body.policy.is_none() && body.exceptions.is_empty();
    ensure(has_no_history && has_no_members && has_no_rules, RosterBodyError::Founding)
}

fn check_officers(body: &RosterBody) -> Result<(), RosterBodyError> {
    let officers = body.officers.len();
    check_limit(officers, OFFICERS_MAX, "officers")?;
    check_ascending(body.officers.iter().map(|officer| &officer.role), "officers")?;
    body.officers.iter().try_for_each(|officer| check_syntax("role", &officer.role, is_role))?;

    // A quorum must be a majority, so that any two quorums share an officer.
    let quorum = body.quorum as usize;
    if quorum * 2 <= officers || quorum > officers {
        return Err(RosterBodyError::Quorum { quorum: body.quorum, officers });
    }

    let distinct: BTreeSet<_> = body.officers.iter().map(|officer| &officer.keys.ml_dsa_87).collect();
    ensure(distinct.len() == officers, RosterBodyError::Reused("officer key"))
}

fn check_hub(hub: &HubEntry) -> Result<(), RosterBodyError> {
    check_syntax("domain", &hub.domain, is_domain)?;
    check_limit(hub.roles.len(), ROLES_PER_HUB_MAX, "roles")?;
    hub.roles.iter().try_for_each(|role| check_syntax("role", role, is_role))?;

    check_limit(hub.endpoints.len(), ENDPOINTS_PER_HUB_MAX, "endpoints")?;
    for endpoint in &hub.endpoints {
        check_syntax("network", &endpoint.network, is_role)?;
        if !is_host(&endpoint.host) || endpoint.port == 0 {
            let value = format!("{}:{}", endpoint.host, endpoint.port);
            return Err(RosterBodyError::Syntax { what: "endpoint", value });
        }
    }

    check_nonempty_within_limit(hub.tls_keys.len(), "tls keys")?;
    check_ascending(hub.tls_keys.iter(), "tls keys")?;
    check_nonempty_within_limit(hub.encryption_keys.len(), "encryption keys")?;
    check_ascending(hub.encryption_keys.iter().map(|key| key.period), "encryption keys")?;
    check_ascending(hub.encryption_keys.iter().map(|key| key.active_from), "encryption keys")?;

    check_logs(hub)
}

fn check_logs(hub: &HubEntry) -> Result<(), RosterBodyError> {
    check_nonempty_within_limit(hub.logs.len(), "logs")?;
    let mut origins = Vec::new();
    for log in &hub.logs {
        let origin = Origin::parse(&log.origin);
        origins.push(origin.map_err(|_| RosterBodyError::Syntax { what: "origin", value: log.origin.clone() })?);
        check_log_key_periods(log)?;
    }

    check_ascending(origins.iter().map(Origin::generation), "logs")?;
    match origins.last() {
        Some(origin) if origin.domain() == hub.domain => Ok(()),
        _ => Err(RosterBodyError::OriginOutsideDomain { domain: hub.domain.clone() }),
    }
}

fn check_log_key_periods(log: &LogEntry) -> Result<(), RosterBodyError> {
    check_nonempty_within_limit(log.keys.len(), "log keys")?;
    let have_length = log.keys.iter().all(|period| period.until.is_none_or(|until| period.from < until));
    let ascend = log.keys.is_sorted_by(|earlier, later| earlier.until.is_some_and(|until| until <= later.from));
    if have_length && ascend { Ok(()) } else { Err(RosterBodyError::LogPeriods { origin: log.origin.clone() }) }
}

#[derive(Default)]
struct SeenKeys<'a> {
    spki: BTreeSet<SpkiDigest>,
    ml_dsa_65: BTreeSet<&'a MlDsa65PublicKey>,
    encryption: BTreeSet<&'a EncryptionPublicKey>,
    log_ids: BTreeSet<LogId>,
    origins: BTreeSet<&'a str>,
}

impl<'a> SeenKeys<'a> {
    fn insert_roster_keys(&mut self, body: &'a RosterBody) -> Result<(), RosterBodyError> {
        for officer in &body.officers {
            self.insert_p384_key(&officer.keys.p384)?;
            self.insert_encryption_key(&officer.encryption)?;
        }
        body.associates.iter().try_for_each(|associate| self.insert_encryption_key(&associate.encryption))?;
        body.hubs.iter().try_for_each(|hub| self.insert_hub_keys(hub))
    }

    fn insert_hub_keys(&mut self, hub: &'a HubEntry) -> Result<(), RosterBodyError> {
        hub.tls_keys.iter().try_for_each(|key| self.insert_unique_spki(*key, "tls key"))?;
        self.insert_ml_dsa_65_key(&hub.authentication_key)?;
        self.insert_encryption_key(&hub.recovery_key)?;
        hub.encryption_keys.iter().try_for_each(|key| self.insert_encryption_key(&key.key))?;
        hub.logs.iter().try_for_each(|log| self.insert_unique_log(log))
    }

    fn insert_unique_spki(&mut self, digest: SpkiDigest, what: &'static str) -> Result<(), RosterBodyError> {
        check_not_reused(self.spki.insert(digest), what)
    }

    fn insert_p384_key(&mut self, key: &P384PublicKey) -> Result<(), RosterBodyError> {
        self.insert_unique_spki(p384_spki_digest(key), "p-384 key")
    }

    fn insert_ml_dsa_65_key(&mut self, key: &'a MlDsa65PublicKey) -> Result<(), RosterBodyError> {
        check_not_reused(self.ml_dsa_65.insert(key), "ml-dsa-65 key")
    }

    fn insert_encryption_key(&mut self, key: &'a EncryptionPublicKey) -> Result<(), RosterBodyError> {
        check_not_reused(self.encryption.insert(key), "encryption key")
    }

    fn insert_unique_log(&mut self, log: &'a LogEntry) -> Result<(), RosterBodyError> {
        check_not_reused(self.log_ids.insert(log.id), "log id")?;
        check_not_reused(self.origins.insert(&log.origin), "log origin")?;
        for period in &log.keys {
            self.insert_p384_key(&period.keys.p384)?;
            self.insert_ml_dsa_65_key(&period.keys.ml_dsa_65)?;
        }
        Ok(())
    }
}

fn check_not_reused(inserted: bool, what: &'static str) -> Result<(), RosterBodyError> {
    ensure(inserted, RosterBodyError::Reused(what))
}

fn check_domains_unique(body: &RosterBody) -> Result<(), RosterBodyError> {
    let mut domains = BTreeSet::new();
    let mut in_standing = body.member_hubs();
    in_standing.try_for_each(|hub| check_not_reused(domains.insert(&hub.domain), "domain"))
}

fn check_countries_and_hub_count(body: &RosterBody) -> Result<(), RosterBodyError> {
    check_limit(body.exceptions.len(), EXCEPTIONS_MAX, "exceptions")?;
    let mut excepted = BTreeSet::new();
    for text in &body.exceptions {
        let country = exception_country(text);
        excepted.insert(country.ok_or_else(|| RosterBodyError::Syntax { what: "exception", value: text.clone() })?);
    }

    let mut active: BTreeMap<Country, HubId> = BTreeMap::new();
    for hub in body.hubs.iter().filter(|hub| hub.status == HubStatus::Active) {
        if active.insert(hub.country, hub.id).is_some() && !excepted.contains(&hub.country) {
            return Err(RosterBodyError::CountryTwice(hub.country));
        }
    }

    check_limit(body.hubs.len(), HUBS_MAX, "hubs")
}

fn check_associates(body: &RosterBody) -> Result<(), RosterBodyError> {
    check_limit(body.associates.len(), ASSOCIATES_MAX, "associates")?;
    check_ascending(body.associates.iter().map(|associate| &associate.name), "associates")?;
    for Associate { name, .. } in &body.associates {
        check_syntax("associate", name, is_role)?;
        if body.officer(name).is_some() {
            return Err(RosterBodyError::Reused("name of an officer or associate"));
        }
    }
    Ok(())
}

fn check_groups(body: &RosterBody) -> Result<(), RosterBodyError> {
    check_limit(body.groups.len(), GROUPS_MAX, "groups")?;
    check_ascending(body.groups.iter().map(|group| group.id), "groups")?;

    let expected = document_len(stanza_count(body));
    for group in &body.groups {
        if group.version == 0 || group.document.len() != expected {
            return Err(RosterBodyError::GroupDocument { group: group.id, len: group.document.len(), expected });
        }
    }
    Ok(())
}

fn check_nonempty_within_limit(count: usize, what: &'static str) -> Result<(), RosterBodyError> {
    check_limit(count, KEYS_PER_HUB_MAX, what)?;
    if count == 0 { Err(RosterBodyError::Missing(what)) } else { Ok(()) }
}

fn check_limit(count: usize, max: usize, what: &'static str) -> Result<(), RosterBodyError> {
    if count > max { Err(RosterBodyError::TooMany { what, count, max }) } else { Ok(()) }
}

fn check_syntax(what: &'static str, value: &str, is_valid: fn(&str) -> bool) -> Result<(), RosterBodyError> {
    if is_valid(value) { Ok(()) } else { Err(RosterBodyError::Syntax { what, value: value.to_owned() }) }
}

fn check_ascending<T: Ord>(items: impl Iterator<Item = T>, what: &'static str) -> Result<(), RosterBodyError> {
    ensure(items.is_sorted_by(|a, b| a < b), RosterBodyError::Order(what))
}

/// Why a roster body is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RosterBodyError {
    /// A text is not of its required form.
    #[error("invalid {what} `{value}`")]
    Syntax {
        /// The name of the field.
        what: &'static str,
        /// As received.
        value: String,
    },
    /// Not issued before it expires, or longer than the limit.
    #[error("the roster must expire after it is issued, and within 400 days")]
    Lifetime,
    /// A list that needs a member is empty.
    #[error("{0} are missing")]
    Missing(&'static str),
    /// A list is longer than its limit.
    #[error("{count} {what} where at most {max} are allowed")]
    TooMany {
        /// Which list.
        what: &'static str,
        /// The actual length.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// A list is unsorted or contains duplicates.
    #[error("{0} are not sorted, or contain duplicates")]
    Order(&'static str),
    /// A key, id or name that must be unique occurs twice.
    #[error("a {0} occurs twice")]
    Reused(&'static str),
    /// Version 0 names a consortium, predecessor, hub, group, policy or exception.
    #[error("version 0 must not list a consortium id, predecessor, hub, associate, group, policy or exception")]
    Founding,
    /// A later version lacks the consortium or has no or more than two predecessors.
    #[error("a version after 0 must list its consortium id and either one predecessor or two conflicting rosters")]
    Lineage,
    /// The quorum is not a majority of the officers, or more than all.
    #[error("a quorum of {quorum} is not a majority of {officers} officers")]
    Quorum {
        /// As received.
        quorum: u32,
        /// Officers listed.
        officers: usize,
    },
    /// Empty or zero-based range of protocol versions.
    #[error("invalid range of protocol versions: expected 1 <= min <= max")]
    ProtocolVersions,
    /// The origin of a hub's current log is outside the hub's domain.
    #[error("the name of the newest log of `{domain}` is not under this domain")]
    OriginOutsideDomain {
        /// The hub's domain.
        domain: String,
    },
    /// Key periods of a log overlap, are empty, or an earlier one is open.
    #[error("key periods of `{origin}` overlap or are empty")]
    LogPeriods {
        /// The log.
        origin: String,
    },
    /// More than one active hub of a country without a stated exception.
    #[error("country {0} has more than one active hub and no exception")]
    CountryTwice(Country),
    /// A group document of the wrong size, or version 0.
    #[error("document of group {group} has {len} bytes, not {expected}, or its version is 0")]
    GroupDocument {
        group: GroupId,
        /// Bytes received.
        len: usize,
        /// The length implied by the number of hubs and officers.
        expected: usize,
    },
}
