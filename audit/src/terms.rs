//! Derives each member's periods of membership, with their status, from the roster chain.

use std::collections::BTreeMap;

use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;

use crate::words::plain;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberListing {
    pub(crate) kind: MemberKind,
    pub(crate) country: Option<String>,
    pub(crate) name: String,
    pub(crate) status: &'static str,
    pub(crate) roles: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemberKind {
    Hub,
    Associate,
    Officer,
    Root,
}

/// A period in which consecutive rosters list a member with the same status and roles.
pub(crate) struct MembershipPeriod {
    pub(crate) standing: MemberListing,
    /// The first roster version of the period. `since` is its issue time.
    pub(crate) roster: u64,
    pub(crate) since: u64,
    /// The issue time of the roster that ended the period.
    pub(crate) until: Option<u64>,
}

/// Returns all membership periods, sorted by kind, country, name and time.
pub(crate) fn terms(chain: &RosterChain) -> Vec<MembershipPeriod> {
    let mut terms: Vec<MembershipPeriod> = Vec::new();
    let mut open: BTreeMap<MemberListing, usize> = BTreeMap::new();
    // The root is no member, so it is listed only if it has changed.
    let lists_root = !chain.root_replacements().is_empty();
    for roster in chain.in_force() {
        let issued = roster.body().issued.0;
        let mut before = std::mem::take(&mut open);
        for standing in member_listings(roster).chain(lists_root.then(|| root_listing(roster))) {
            let at = before.remove(&standing).unwrap_or_else(|| {
                let roster = roster.version().0;
                terms.push(MembershipPeriod { standing: standing.clone(), roster, since: issued, until: None });
                terms.len() - 1
            });
            open.insert(standing, at);
        }
        for at in before.into_values() {
            if let Some(ended) = terms.get_mut(at) {
                ended.until = Some(issued);
            }
        }
    }
    terms.sort_by_cached_key(|MembershipPeriod { standing, .. }| {
        (standing.kind, standing.country.clone(), standing.name.clone())
    });
    terms
}

fn root_listing(roster: &VerifiedRoster) -> MemberListing {
    let roles = format!("certificate {}", data_encoding::HEXLOWER.encode(&roster.body().root_certificate));
    MemberListing { kind: MemberKind::Root, country: None, name: "root CA".to_owned(), status: "active", roles }
}

fn member_listings(roster: &VerifiedRoster) -> impl Iterator<Item = MemberListing> {
    let body = roster.body();
    let active = |kind, country, name: &str, roles: String| MemberListing {
        kind,
        country,
        name: plain(name),
        status: "active",
        roles,
    };
    let hubs = body.hubs.iter().map(move |hub| {
        let status = hub.status.word();
        let roles: Vec<String> = hub.roles.iter().map(|role| plain(role)).collect();
        MemberListing { status, ..active(MemberKind::Hub, Some(hub.country.to_string()), &hub.domain, roles.join(" ")) }
    });
    let associates = body.associates.iter().map(move |associate| {
        let country = Some(associate.jurisdiction.to_string());
        active(MemberKind::Associate, country, &associate.name, associate.role.word().to_owned())
    });
    let officers =
        body.officers.iter().map(move |officer| active(MemberKind::Officer, None, &officer.role, String::new()));
    hubs.chain(associates).chain(officers)
}
