//! Derives an attribute's identifier role (attacker or victim) from its category, type and tags, never from free text.

use cresset_protocol::object::marking::IdentifierRole;

/// Marks the role as unknown at the source. Not in the `cresset` namespace, whose unknown tags older releases hold for review.
pub(crate) const UNKNOWN_ROLE_TAG: &str = "source:identifier=\"unknown\"";

pub(super) fn derive_role(category: &str, type_name: &str) -> IdentifierRole {
    if category == "Targeting data" || type_name.starts_with("target-") {
        return IdentifierRole::Victim;
    }
    if !could_be_personal(type_name) || WALLETS.contains(&type_name) {
        // Any attribute in the `Person` category describes a person, whatever its type.
        return if category == "Person" { IdentifierRole::Unknown } else { IdentifierRole::Attacker };
    }
    if ATTACKER_CATEGORIES.contains(&category) && !is_recipient_type(type_name) {
        return IdentifierRole::Attacker;
    }
    IdentifierRole::Unknown
}

/// Whether an attribute is a social network account that its author marked as malicious with `to_ids`.
pub(super) fn is_malicious_social_account(category: &str, type_name: &str, to_ids: bool) -> bool {
    to_ids && category == "Social network" && matches!(type_name, "github-username" | "twitter-id" | "jabber-id")
}

/// Wallets are assumed to receive a ransom, unless their position in the event indicates otherwise.
const WALLETS: [&str; 2] = ["btc", "xmr"];

/// Combines the derived role with a tagged role. The tag resolves an unknown role; otherwise the stricter role wins.
pub(super) fn combine_with_tagged_role(role: IdentifierRole, stated: Option<IdentifierRole>) -> IdentifierRole {
    match (role, stated) {
        (IdentifierRole::Unknown, Some(stated)) => stated,
        (role, stated) => role.max(stated.unwrap_or_default()),
    }
}

/// Categories that describe what the attacker uses.
const ATTACKER_CATEGORIES: [&str; 9] = [
    "Network activity",
    "Payload delivery",
    "Payload installation",
    "Payload type",
    "Artifacts dropped",
    "Persistence mechanism",
    "Antivirus detection",
    "External analysis",
    "Attribution",
];

/// Types that may identify a person.
const PERSONAL: [&str; 22] = [
    "ip-src",
    "ip-dst",
    "ip-src|port",
    "ip-dst|port",
    "phone-number",
    "iban",
    "bic",
    "cc-number",
    "bank-account-nr",
    "aba-rtn",
    "prtn",
    "xmr",
    "btc",
    "jabber-id",
    "github-username",
    "twitter-id",
    "dns-soa-email",
    "email",
    "user-agent",
    "mac-address",
    "hostname",
    "chrome-extension-id",
];

/// Prefixes of the MISP types in the `Person` category.
const PERSONAL_PREFIXES: [&str; 22] = [
    "email",
    "whois-registrant",
    "first-name",
    "middle-name",
    "last-name",
    "full-name",
    "date-of-birth",
    "place-of-birth",
    "gender",
    "passport-",
    "visa-number",
    "redress-number",
    "nationality",
    "issue-date-of-the-visa",
    "primary-residence",
    "country-of-residence",
    "special-service-request",
    "frequent-flyer-number",
    "travel-details",
    "payment-details",
    "passenger-name-record",
    "identity-card-number",
];

pub(super) fn could_be_personal(type_name: &str) -> bool {
    PERSONAL.contains(&type_name) || PERSONAL_PREFIXES.iter().any(|prefix| type_name.starts_with(prefix))
}

/// The recipient of a message is rarely the attacker.
fn is_recipient_type(type_name: &str) -> bool {
    matches!(type_name, "email-dst" | "email-dst-display-name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_answers_what_is_open_and_overrules_nothing() {
        let [attacker, unknown, victim] = [IdentifierRole::Attacker, IdentifierRole::Unknown, IdentifierRole::Victim];
        assert_eq!(
            combine_with_tagged_role(unknown, IdentifierRole::of_tag("cresset:identifier=\"attacker\"")),
            attacker
        );
        assert_eq!(combine_with_tagged_role(unknown, None), unknown);
        assert_eq!(combine_with_tagged_role(victim, Some(attacker)), victim);
        assert_eq!(combine_with_tagged_role(attacker, Some(victim)), victim);
        assert_eq!(IdentifierRole::of_tag("cresset:identifier=\"unknown\""), None);
    }

    #[test]
    fn category_and_type_decide_the_role() {
        let check =
            |category, type_name, role| assert_eq!(derive_role(category, type_name), role, "{category} {type_name}");
        check("Network activity", "ip-dst", IdentifierRole::Attacker);
        check("Payload delivery", "email-src", IdentifierRole::Attacker);
        check("Payload delivery", "sha256", IdentifierRole::Attacker);
        check("Other", "comment", IdentifierRole::Attacker);
        check("Targeting data", "ip-dst", IdentifierRole::Victim);
        check("Targeting data", "target-machine", IdentifierRole::Victim);
        check("Other", "target-user", IdentifierRole::Victim);
        check("Payload delivery", "email-dst", IdentifierRole::Unknown);
        check("Person", "full-name", IdentifierRole::Unknown);
        check("Person", "text", IdentifierRole::Unknown);
        check("Social network", "email-src", IdentifierRole::Unknown);
        check("Financial fraud", "iban", IdentifierRole::Unknown);
        check("Financial fraud", "btc", IdentifierRole::Attacker);
        check("Targeting data", "btc", IdentifierRole::Victim);
        check("", "ip-src", IdentifierRole::Unknown);
    }
}
