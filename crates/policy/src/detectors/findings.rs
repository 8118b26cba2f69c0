//! What a unit holds of persons, in classes: what rules and records may know of its values.

use std::collections::BTreeSet;

use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::marking::IdentifierRole;

use super::Victims;
use super::field::text;
use super::text::{Found, any_identifier, readings};
use crate::input::{Findings, PersonalData};

/// Classes of personal data in a unit, as far as it is somebody's, beside what its object says of victims.
///
/// An attacker's identifiers are nobody's personal data here: units that differ in them alone stay in one class.
pub fn findings(unit: &Unit, role: IdentifierRole, victims: &Victims) -> Findings {
    let mut found = Findings {
        victim_countries: victims.countries.clone(),
        victim_sectors: victims.sectors.clone(),
        ..Findings::default()
    };
    if role == IdentifierRole::Attacker {
        return found;
    }
    found.personal_data.extend(class_of_type(unit));
    for attribute in &unit.attributes {
        match attribute.coarser_of() {
            Some((path, form)) if matches!(path.last(), Some(PathStep::Key(field)) if field == "value") => {
                found.coarser.insert(form);
            }
            Some(_) => {}
            None => {
                if let Some(text) = text(attribute) {
                    readings(&text).iter().for_each(|text| add_classes(text, &mut found.personal_data));
                }
            }
        }
    }
    found
}

fn add_classes(text: &str, classes: &mut BTreeSet<PersonalData>) {
    any_identifier(text, &mut |found| {
        classes.insert(match found {
            Found::Mailbox(_) => PersonalData::EmailAddress,
            Found::Phone(_) => PersonalData::Telephone,
            Found::BankAccount(_) | Found::PaymentCard(_) => PersonalData::Payment,
            Found::Address(..) => PersonalData::IpAddress,
        });
        false
    });
}

/// What a unit's identifier is by its type (MISP's names), where that could be a person's.
pub(super) fn class_of_type(unit: &Unit) -> Option<PersonalData> {
    Some(match unit.type_name.as_str() {
        "ip-src" | "ip-dst" | "ip-src|port" | "ip-dst|port" => PersonalData::IpAddress,
        "phone-number" => PersonalData::Telephone,
        "iban" | "bic" | "cc-number" | "bank-account-nr" | "aba-rtn" | "prtn" | "btc" | "xmr" | "dash" => {
            PersonalData::Payment
        }
        "target-user" | "jabber-id" | "github-username" | "twitter-id" | "frequent-flyer-number" => {
            PersonalData::Account
        }
        "first-name" | "middle-name" | "last-name" | "full-name" | "whois-registrant-name" => PersonalData::Name,
        "identity-card-number" | "passport-number" | "visa-number" | "redress-number" => PersonalData::IdentityDocument,
        "email"
        | "email-src"
        | "email-dst"
        | "email-reply-to"
        | "target-email"
        | "whois-registrant-email"
        | "dns-soa-email" => PersonalData::EmailAddress,
        _ => return None,
    })
}
