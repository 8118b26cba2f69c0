//! Changes to a hub's roles, vetting date, endpoints and jurisdiction.

use cresset_protocol::ids::Country;
use cresset_protocol::membership::roster::{Endpoint, HubEntry, RosterBody};

use super::arguments::NextArguments;
use super::hubs::find_member_id;
use crate::error::{PkiError, Result};
use crate::request::split_pair;

/// Applies `--roles`, `--vetted`, `--endpoints` and `--jurisdiction`. Signing the roster is their only approval.
pub(super) fn apply_changes(body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    for text in &arguments.roles {
        let (hub, names) = parse_hub_option(body, text, "role list (HUB=ROLE,ROLE)")?;
        hub.roles = names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    }

    for text in &arguments.vetted {
        let expected = "vetting (HUB=YYYY-MM-DD)";
        let (hub, date) = parse_hub_option(body, text, expected)?;
        hub.vet_again = Some(crate::clock::parse_date(date).map_err(|_| PkiError::bad_value(expected, text))?);
    }

    for text in &arguments.endpoints {
        let expected = "list of endpoints (HUB=HOST:PORT[@NETWORK],...)";
        let (hub, list) = parse_hub_option(body, text, expected)?;
        let endpoints = list.split(',').filter(|endpoint| !endpoint.is_empty()).map(str::parse::<Endpoint>);
        hub.endpoints = endpoints.collect::<Result<_, _>>().map_err(|_| PkiError::bad_value(expected, text))?;
    }

    for text in &arguments.jurisdiction {
        let expected = "jurisdiction (HUB=COUNTRY)";
        let (hub, country) = parse_hub_option(body, text, expected)?;
        hub.jurisdiction =
            Country::parse(&country.to_ascii_uppercase()).map_err(|_| PkiError::bad_value(expected, text))?;
    }

    Ok(())
}

fn parse_hub_option<'b, 't>(
    body: &'b mut RosterBody,
    text: &'t str,
    what: &'static str,
) -> Result<(&'b mut HubEntry, &'t str)> {
    let (hub, value) = split_pair(text, what)?;
    let id = find_member_id(body, hub)?;
    let entry = body.hubs.iter_mut().find(|entry| entry.id == id).ok_or_else(|| PkiError::bad_value(what, text))?;
    Ok((entry, value))
}
