//! Verifies a bundle's roster chain, with the consortium id as the trust anchor, and derives from it each member's
//! periods of membership.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::ROSTER_FRAME_BYTES_MAX;
use cresset_protocol::log::bundle::roster_path;
use cresset_protocol::log::evidence::{EvidenceShare, ProvenFork};
use cresset_protocol::log::public::KeyEpochShare;
use cresset_protocol::membership::chain::{RosterAcceptance, RosterChain};
use cresset_protocol::membership::roster::{HubEntry, LogEntry, SignedRoster};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::sync::directory::{KnownLog, LogDirectory};

use crate::bundle::Bundle;
use crate::formatting::{format_error, sanitise_for_terminal};
use crate::verdict::{Findings, Verdict};

/// Verifies the rosters in a hub's export, and returns them as a chain. A roster is a signed version of the member
/// list: the first must match the trusted `consortium` id, and each later one is verified against those before it.
/// A missing version ends the chain early. Returns `None` if there is no roster or one is invalid; `findings` is
/// told why.
pub(crate) fn verify_rosters(
    bundle: &Bundle<'_>,
    consortium: &ConsortiumId,
    findings: &mut Findings,
) -> Option<RosterChain> {
    let mut chain: Option<RosterChain> = None;
    for path in bundle.below("roster/") {
        let next = match &chain {
            Some(chain) => RosterVersion(chain.current().version().0 + 1),
            None => RosterVersion(0),
        };
        // Paths sort by version, so a path beyond the expected one means that a version was skipped.
        // A rival roster of the version just read sorts before the expected path, and is not taken for a gap.
        if path > roster_path(next).as_str() {
            findings.of_bundle(Verdict::Incomplete, format!("roster version {next} is not in the bundle"));
            break;
        }

        // Verify this roster and append it. One bad roster discredits the whole chain.
        match verify_and_append_roster(bundle, path, consortium, chain.take()) {
            Ok(longer) => chain = Some(longer),
            Err(reason) => {
                findings.of_bundle(Verdict::Invalid, format!("`{path}`: {reason}"));
                return None;
            }
        }
    }

    match &chain {
        None => {
            findings.of_bundle(Verdict::Unanchored, "the bundle has no roster chain that starts from the consortium id")
        }
        Some(chain) if chain.is_disputed() => {
            let version = chain.current().version();
            let message = format!("unresolved conflict: several rosters of version {version}, each signed by a quorum");
            findings.of_bundle(Verdict::Diverged, message);
        }
        Some(_) => {}
    }

    chain
}

/// Like [`verify_rosters`], with the first finding as the error.
pub(crate) fn verify_rosters_or_fail(bundle: &Bundle<'_>, consortium: &ConsortiumId) -> Result<RosterChain, String> {
    let mut findings = Findings::default();
    let chain = verify_rosters(bundle, consortium, &mut findings);
    chain.ok_or_else(|| findings.into_parts().0.into_iter().next().map_or_default(|finding| finding.what))
}

/// Verifies the roster file at `path` and appends it to `chain`. Without a chain, it must be the founding roster.
fn verify_and_append_roster(
    bundle: &Bundle<'_>,
    path: &str,
    consortium: &ConsortiumId,
    chain: Option<RosterChain>,
) -> Result<RosterChain, String> {
    // The verifier has no clock, so it judges rosters at the time of the export.
    let now = bundle.manifest().created;
    let bytes = bundle.require(path).map_err(|e| e.to_string())?;
    let signed: SignedRoster = codec::decode(&bytes, ROSTER_FRAME_BYTES_MAX).map_err(|e| e.to_string())?;

    let Some(mut chain) = chain else {
        return RosterChain::found(consortium, &signed, &Verifier).map_err(|e| e.to_string());
    };
    let accepted = chain.accept(&signed, now, &Verifier).map_err(|e| e.to_string())?;
    check_roster_file_name(path, &accepted, chain.current().version())?;
    Ok(chain)
}

/// Checks that a roster is new, and that its file is named for its version: another name could hide a missing version.
fn check_roster_file_name(path: &str, accepted: &RosterAcceptance, version: RosterVersion) -> Result<(), String> {
    let expected_path = roster_path(version);

    // A conflicting roster (twin) has the same stem, followed by its number.
    let has_expected_stem = expected_path.strip_suffix("cbor").is_some_and(|stem| path.starts_with(stem));
    match accepted {
        RosterAcceptance::Known | RosterAcceptance::Rescued(_) => Err("duplicate roster".to_owned()),
        RosterAcceptance::Newer(_) if path == expected_path => Ok(()),
        RosterAcceptance::Twin(_) if has_expected_stem => Ok(()),
        RosterAcceptance::Newer(_) | RosterAcceptance::Twin(_) => {
            Err("the roster's version does not match the file name".to_owned())
        }
    }
}

/// Looks up the roster that a record refers to.
///
/// # Errors
/// Returns INCOMPLETE if the bundle lacks the roster, or INVALID if the consortium's roster of that version is different.
pub(crate) fn find_referenced_roster(
    chain: &RosterChain,
    version: RosterVersion,
    digest: RosterDigest,
) -> Result<&Arc<VerifiedRoster>, (Verdict, String)> {
    if let Some(roster) = chain.by_digest(&digest).filter(|roster| roster.version() == version) {
        return Ok(roster);
    }
    Err(match chain.iter().filter(|roster| roster.version() == version).count() {
        0 => (Verdict::Incomplete, format!("roster version {version} is not in the bundle")),
        1 => (Verdict::Invalid, format!("roster version {version} is not the consortium's")),
        // A bundle contains only the conflicting rosters that were resolved. A hub may have used yet another one for a while.
        _ => (
            Verdict::Incomplete,
            format!("roster version {version} has conflicting variants, and the one referred to is not in the bundle"),
        ),
    })
}

/// Returns a log's entry in the newest roster that lists it. Past key periods never change, so that entry has them all.
pub(crate) fn find_log_entry<'c>(chain: &'c RosterChain, log: &LogId) -> Option<(&'c HubEntry, &'c LogEntry)> {
    chain.in_force().into_iter().rev().find_map(|roster| roster.log(log))
}

/// Names a hub by its domain, or by its id if the current roster does not list it.
pub(crate) fn format_hub_name(chain: &RosterChain, id: &HubId) -> String {
    chain.current().hub(id).map_or_else(|| id.to_string(), |hub| hub.domain.clone())
}

/// Verifies fork evidence against each roster that was in force and lists the log, since the reporting hub may have used any of
/// them. Keys listed only in a conflicting roster are not accepted.
///
/// # Errors
/// Returns the error message for the newest of those rosters.
pub(crate) fn verify_fork_evidence(chain: &RosterChain, share: &EvidenceShare) -> Result<ProvenFork, String> {
    let find_log = |roster: &Arc<VerifiedRoster>| {
        LogDirectory::from_roster(roster.consortium(), roster.body()).log(&share.log).cloned()
    };
    let mut versions: Vec<KnownLog> = chain.in_force().into_iter().filter_map(find_log).collect();
    versions.dedup();

    let mut first_error = None;
    for known in versions.iter().rev() {
        match known.verify_evidence(share, &Verifier) {
            Ok((fork, _)) => return Ok(fork),
            Err(error) => first_error = first_error.or(Some(format_error(error))),
        }
    }
    Err(first_error.unwrap_or_else(|| format!("no roster lists the log {}", share.log)))
}

/// Whether the keys in a key-change record are valid at `at` in the roster that it names. True if that roster is missing.
pub(crate) fn is_key_epoch_listed(chain: &RosterChain, log: &LogId, share: &KeyEpochShare, at: UnixSeconds) -> bool {
    let Some(roster) = chain.by_digest(&share.roster_digest) else { return true };
    let Some((hub, log)) = roster.log(log) else { return false };
    let signs = share.log_keys.as_ref().is_none_or(|keys| log.keys_at(at) == Some(keys));
    let in_use = hub.encryption_key_at(at).map(|key| key.period);
    signs && share.encryption_period.is_none_or(|period| in_use == Some(period))
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberListing {
    pub(crate) kind: MemberKind,
    pub(crate) country: Option<String>,
    pub(crate) name: String,
    pub(crate) status: &'static str,
    pub(crate) roles: String,
}

cresset_protocol::states! {
    #[derive(PartialOrd, Ord)]
    pub(crate) enum MemberKind {
        Hub = "hub",
        Associate = "associate",
        Officer = "officer",
        Root = "root",
    }
}

/// A period in which consecutive rosters list a member with the same status and roles.
pub(crate) struct MembershipPeriod {
    pub(crate) listing: MemberListing,
    /// The first roster version of the period. `since` is its issue time.
    pub(crate) roster: u64,
    pub(crate) since: u64,
    /// The issue time of the roster that ended the period.
    pub(crate) until: Option<u64>,
}

/// Returns all membership periods, sorted by kind, country, name and time.
pub(crate) fn list_membership_periods(chain: &RosterChain) -> Vec<MembershipPeriod> {
    // The root is not a member, so it is listed only if it has changed.
    let lists_root = !chain.root_replacements().is_empty();

    let mut periods: Vec<MembershipPeriod> = Vec::new();
    // The position in `periods` of each period that has not ended yet.
    let mut ongoing: BTreeMap<MemberListing, usize> = BTreeMap::new();
    for roster in chain.in_force() {
        let mut listings = list_members(roster);
        if lists_root {
            listings.push(build_root_ca_listing(roster));
        }

        let version = roster.version().0;
        let issued = roster.body().issued.0;

        // An unchanged listing continues its period. Any other, such as one with a new status, starts a new one.
        let mut previous = std::mem::take(&mut ongoing);
        for listing in listings {
            if let Some(position) = previous.remove(&listing) {
                ongoing.insert(listing, position);
            } else {
                ongoing.insert(listing.clone(), periods.len());
                periods.push(MembershipPeriod { listing, roster: version, since: issued, until: None });
            }
        }

        // What this roster no longer lists has ended.
        for position in previous.into_values() {
            if let Some(period) = periods.get_mut(position) {
                period.until = Some(issued);
            }
        }
    }

    // The sort is stable, so each member's periods stay in order of time.
    periods.sort_by_cached_key(|period| {
        (period.listing.kind, period.listing.country.clone(), period.listing.name.clone())
    });
    periods
}

fn build_root_ca_listing(roster: &VerifiedRoster) -> MemberListing {
    let roles = format!("certificate {}", data_encoding::HEXLOWER.encode(&roster.body().root_certificate));
    MemberListing { kind: MemberKind::Root, country: None, name: "root CA".to_owned(), status: "active", roles }
}

/// Flattens a roster, the consortium's signed member list, into uniform rows for the auditor's report. Names and
/// roles that are free text are made safe to print. Only hubs can have another status than active.
fn list_members(roster: &VerifiedRoster) -> Vec<MemberListing> {
    let body = roster.body();
    let mut listings = Vec::new();

    // Hubs are the national nodes that exchange data.
    for hub in &body.hubs {
        let roles: Vec<String> = hub.roles.iter().map(|role| sanitise_for_terminal(role)).collect();
        listings.push(MemberListing {
            kind: MemberKind::Hub,
            country: Some(hub.country.to_string()),
            name: sanitise_for_terminal(&hub.domain),
            status: hub.status.word(),
            roles: roles.join(" "),
        });
    }

    // Associates are members without a hub, such as a coordinator or an auditor.
    for associate in &body.associates {
        listings.push(MemberListing {
            kind: MemberKind::Associate,
            country: Some(associate.jurisdiction.to_string()),
            name: sanitise_for_terminal(&associate.name),
            status: "active",
            roles: associate.role.word().to_owned(),
        });
    }

    // Officers hold the keys that sign the roster. They are listed under their role, without a country.
    for officer in &body.officers {
        listings.push(MemberListing {
            kind: MemberKind::Officer,
            country: None,
            name: sanitise_for_terminal(&officer.role),
            status: "active",
            roles: String::new(),
        });
    }

    listings
}
