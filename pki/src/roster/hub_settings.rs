//! Changes to a hub's roles, vetting date, endpoints and jurisdiction.

use cresset_protocol::ids::Country;
use cresset_protocol::membership::roster::{Endpoint, HubEntry, RosterBody};

use super::arguments::NextArguments;
use super::hubs::find_member_id;
use crate::error::{PkiError, Result};
use crate::request::split_name_value_option;

/// Applies the options `--roles`, `--vetted`, `--endpoints` and `--jurisdiction` to `body`, the draft of the next
/// member list. Each has the form `HUB=VALUE`, may be repeated, and replaces that hub's old value. The hub need not
/// request these changes: the officers' signatures on the list are their only approval.
pub(super) fn apply_changes(body: &mut RosterBody, arguments: &NextArguments) -> Result<()> {
    for text in &arguments.roles {
        replace_roles(body, text)?;
    }

    // The date is when the hub's next vetting is due.
    for text in &arguments.vetted {
        set_vetting_date(body, text)?;
    }

    // The addresses at which other hubs reach it. An empty list removes them all.
    for text in &arguments.endpoints {
        replace_endpoints(body, text)?;
    }

    // The country whose law applies to the hub.
    for text in &arguments.jurisdiction {
        set_jurisdiction(body, text)?;
    }

    Ok(())
}

fn replace_roles(body: &mut RosterBody, text: &str) -> Result<()> {
    let (hub, names) = parse_hub_option(body, text, "role list (HUB=ROLE,ROLE)")?;
    hub.roles = names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    Ok(())
}

fn set_vetting_date(body: &mut RosterBody, text: &str) -> Result<()> {
    let expected = "vetting (HUB=YYYY-MM-DD)";
    let (hub, date) = parse_hub_option(body, text, expected)?;
    hub.vet_again = Some(crate::clock::parse_date(date).map_err(|_| PkiError::bad_value(expected, text))?);
    Ok(())
}

fn replace_endpoints(body: &mut RosterBody, text: &str) -> Result<()> {
    let expected = "list of endpoints (HUB=HOST:PORT[@NETWORK],...)";
    let (hub, list) = parse_hub_option(body, text, expected)?;
    let endpoints = list.split(',').filter(|endpoint| !endpoint.is_empty()).map(str::parse::<Endpoint>);
    hub.endpoints = endpoints.collect::<Result<_, _>>().map_err(|_| PkiError::bad_value(expected, text))?;
    Ok(())
}

fn set_jurisdiction(body: &mut RosterBody, text: &str) -> Result<()> {
    let expected = "jurisdiction (HUB=COUNTRY)";
    let (hub, country) = parse_hub_option(body, text, expected)?;
    hub.jurisdiction =
        Country::parse(&country.to_ascii_uppercase()).map_err(|_| PkiError::bad_value(expected, text))?;
    Ok(())
}

/// Splits `HUB=VALUE` into the hub's entry and the value. `what` describes the expected form in the error.
fn parse_hub_option<'b, 't>(
    body: &'b mut RosterBody,
    text: &'t str,
    what: &'static str,
) -> Result<(&'b mut HubEntry, &'t str)> {
    let (hub, value) = split_name_value_option(text, what)?;
    let id = find_member_id(body, hub)?;
    let entry = body.hubs.iter_mut().find(|entry| entry.id == id).ok_or_else(|| PkiError::bad_value(what, text))?;
    Ok((entry, value))
}
