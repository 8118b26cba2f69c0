//! Derives each member's periods of membership, with their status, from the roster chain.

use std::collections::BTreeMap;

use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;

use crate::formatting::sanitise_for_terminal;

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
