//! Finds the hub that a command-line argument names.

use cresset_protocol::ids::{Country, HubId};
use cresset_protocol::membership::roster::{HubEntry, RosterBody};
use cresset_protocol::membership::snapshot::FindHubError;

use crate::error::Result;

/// Finds a current member in a draft roster by country, domain or hub id.
pub(super) fn find_member_id(body: &RosterBody, text: &str) -> Result<HubId> {
    let country = Country::parse(&text.to_ascii_uppercase()).ok();
    let fits = |hub: &&HubEntry| {
        hub.status.in_standing()
            && (hub.domain == text
                || Some(hub.country) == country
                || HubId::from_hex(text).is_ok_and(|id| id == hub.id))
    };
    let mut hubs = body.hubs.iter().filter(fits);
    let first = hubs.next().ok_or_else(|| FindHubError::Unknown(text.to_owned()))?;
    match (hubs.next(), country) {
        (Some(_), Some(country)) => Err(FindHubError::Ambiguous(country).into()),
        _ => Ok(first.id),
    }
}
