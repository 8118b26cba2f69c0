//! Changes to a hub's endpoints and jurisdiction.

use cresset_protocol::ids::Country;
use cresset_protocol::membership::roster::{Endpoint, HubEntry, RosterBody};

use super::arguments::NextArguments;
use super::hubs::find;
use crate::error::PkiError;

/// Applies `--endpoints` and `--jurisdiction`. Signing the roster is their only approval.
pub(super) fn change(body: &mut RosterBody, arguments: &NextArguments) -> Result<(), PkiError> {
    for text in &arguments.endpoints {
        let what = "list of endpoints (HUB=HOST:PORT[@NETWORK],...)";
        let (hub, list) = split(body, text, what)?;
        let endpoints = list.split(',').filter(|endpoint| !endpoint.is_empty()).map(str::parse::<Endpoint>);
        hub.endpoints = endpoints.collect::<Result<_, _>>().map_err(|_| bad(text, what))?;
    }
    for text in &arguments.jurisdiction {
        let what = "jurisdiction (HUB=COUNTRY)";
        let (hub, country) = split(body, text, what)?;
        hub.jurisdiction = Country::parse(&country.to_ascii_uppercase()).map_err(|_| bad(text, what))?;
    }
    Ok(())
}

fn split<'b, 't>(
    body: &'b mut RosterBody,
    text: &'t str,
    what: &'static str,
) -> Result<(&'b mut HubEntry, &'t str), PkiError> {
    let (hub, value) = text.split_once('=').ok_or_else(|| bad(text, what))?;
    let id = find(body, hub)?;
    let entry = body.hubs.iter_mut().find(|entry| entry.id == id).ok_or_else(|| bad(text, what))?;
    Ok((entry, value))
}

fn bad(text: &str, what: &'static str) -> PkiError {
    PkiError::BadValue { what, value: text.to_owned() }
}
