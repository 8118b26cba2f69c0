//! Identifies the systems and accounts that a batch's units refer to.

use cresset_protocol::object::cti::{Attribute, PathStep, Unit};

use super::harmonization::parse_integer;
use super::schema::field_key_within_event;
use crate::values::fields::text;
use crate::values::observable::Observable;

/// The fields of `source` and `destination` that say whose system or account it is.
const IDENTIFYING: [&str; 7] = ["ip", "network", "asn", "fqdn", "reverse_dns", "url", "account"];

/// Whether a batch's container marks it as a victim notification.
pub(crate) fn is_notification(container: &Unit) -> bool {
    container.attributes.iter().any(|field| matches!(field.path.as_slice(), [PathStep::Key(key)] if key == "notify"))
}

pub(crate) fn belongs_to_event(unit: &Unit) -> bool {
    unit.attributes.first().is_some_and(|field| field_key_within_event(field).is_some())
}

/// The identifiers of the endpoint that a unit describes. Prefers the source, because an infected system's destination is the
/// attacker's server. The target of an attack has its own unit.
pub(crate) fn read_endpoint_identifiers(unit: &Unit) -> Vec<Observable> {
    let has_source = unit.attributes.iter().any(|field| identifying_field_name(field, "source.").is_some());
    let side = if has_source { "source." } else { "destination." };
    let identifiers = unit.attributes.iter().filter_map(|field| read_identifier(field, side));
    identifiers.flat_map(|value| value.parts().into_iter().chain([value])).collect()
}

/// The value of a field that identifies the endpoint on this `side`, unless it is generalised.
fn read_identifier(field: &Attribute, side: &str) -> Option<Observable> {
    let name = identifying_field_name(field, side)?;
    let value = text(field)?;
    if field.coarser_of().is_some() {
        return None;
    }

    match name {
        "asn" => u32::try_from(parse_integer(&value)?).ok().map(Observable::AutonomousSystem),
        // A user name can look like a domain.
        "account" if !value.contains('@') => None,
        _ => Some(Observable::read(&value)),
    }
}

fn identifying_field_name<'f>(field: &'f Attribute, side: &str) -> Option<&'f str> {
    field_key_within_event(field)?.strip_prefix(side).filter(|name| IDENTIFYING.contains(name))
}
