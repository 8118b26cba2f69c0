//! Derives identifier roles (attacker or victim) from categories, types, tags and the event's structure, never from free text.
//!
//! The structure counts, because the attributes of a `victim` object have ordinary types and categories.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::IdentifierRole;

use super::labels::uuid_at;
use crate::values::json::Value;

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

fn could_be_personal(type_name: &str) -> bool {
    PERSONAL.contains(&type_name) || PERSONAL_PREFIXES.iter().any(|prefix| type_name.starts_with(prefix))
}

/// The recipient of a message is rarely the attacker.
fn is_recipient_type(type_name: &str) -> bool {
    matches!(type_name, "email-dst" | "email-dst-display-name")
}

/// The elements that object references mark as attack targets.
#[derive(Default)]
pub(super) struct AttackTargets(BTreeSet<ObjectUuid>);

/// Relationship types whose target is attacked. `ATTACKED_BY` lists the inverse types.
const ATTACKS: [&str; 5] = ["targets", "affects", "impacts", "compromised", "attacking-other-group"];
const ATTACKED_BY: [&str; 4] = ["targeted-by", "is-targeted-by", "affected-by", "impacted-by"];

impl AttackTargets {
    pub(super) fn from_event(event: &Value<'_>) -> Self {
        let mut attacked = Self::default();
        for object in event.members_at("Object") {
            for reference in object.members_at("ObjectReference") {
                let relationship = read_text_field(&reference, "relationship_type");
                if ATTACKS.contains(&relationship.as_str()) {
                    attacked.0.extend(uuid_at(&reference, "referenced_uuid"));
                } else if ATTACKED_BY.contains(&relationship.as_str()) {
                    attacked.0.extend(uuid_at(&object, "uuid"));
                }
            }
        }
        attacked
    }

    fn contains(&self, element: &Value<'_>) -> bool {
        !self.0.is_empty() && uuid_at(element, "uuid").is_some_and(|uuid| self.0.contains(&uuid))
    }

    /// The identifier role that applies to a whole object, if it implies one.
    pub(super) fn infer_object_role(&self, object: &Value<'_>) -> Option<IdentifierRole> {
        let name = read_text_field(object, "name");
        let is_victim =
            OF_VICTIMS.contains(&name.as_str()) || OF_SOMEBODY.contains(&name.as_str()) && self.contains(object);

        let stated = object.members_at("Attribute").filter(|attribute| {
            matches!(read_text_field(attribute, "object_relation").as_str(), "role" | "perspective")
        });
        let stated =
            stated.filter_map(|attribute| match read_text_field(&attribute, "value").to_ascii_lowercase().as_str() {
                "victim" | "target" => Some(IdentifierRole::Victim),
                "witness" | "informant" | "impersonated" => Some(IdentifierRole::Bystander),
                _ => None,
            });
        stated.chain(is_victim.then_some(IdentifierRole::Victim)).max()
    }

    /// The identifier role implied by an attribute's relation to its object and by references to it.
    pub(super) fn infer_attribute_role(&self, parent: &Value<'_>, attribute: &Value<'_>) -> IdentifierRole {
        // Skip long names, which match no template and would be decoded again for each attribute.
        let object = parent.get("name").filter(|name| name.raw.len() <= TEMPLATE_BYTES_MAX).and_then(Value::text);
        let object = object.unwrap_or_default().into_owned();
        let relation = read_text_field(attribute, "object_relation");

        if is_victim_relation(&object, &relation) || (can_identify_victim(attribute) && self.contains(attribute)) {
            return IdentifierRole::Victim;
        }

        // These templates store names, passwords and addresses as plain `text` attributes.
        let is_about_person = !relation.is_empty() && OF_PERSONS.contains(&object.as_str());
        if is_about_person { IdentifierRole::Unknown } else { IdentifierRole::Attacker }
    }
}

/// Whether an attribute with this `relation` to an object of this `template` holds a victim's identifier.
fn is_victim_relation(template: &str, relation: &str) -> bool {
    let folded = relation.to_ascii_lowercase();
    folded.starts_with("victim") || folded.starts_with("targeted") || VICTIMS_IN_OBJECTS.contains(&(template, relation))
}

/// Whether an attribute's type names a host or a person.
fn can_identify_victim(attribute: &Value<'_>) -> bool {
    let type_name = read_text_field(attribute, "type");
    matches!(type_name.as_str(), "domain" | "domain|ip" | "hostname|port") || could_be_personal(&type_name)
}

/// Upper bound for the template names below, even with every letter escaped.
const TEMPLATE_BYTES_MAX: usize = 256;

/// Templates that describe a victim and nothing else.
const OF_VICTIMS: [&str; 2] = ["victim", "target-system"];

/// Templates for a person, organisation or machine. Other targets, such as vulnerabilities, are not victims.
const OF_SOMEBODY: [&str; 10] = [
    "device",
    "domain-ip",
    "email",
    "employee",
    "identity",
    "ip-port",
    "legal-entity",
    "organization",
    "person",
    "user-account",
];

/// Templates that hold personal data without implying a role.
const OF_PERSONS: [&str; 4] = ["credential", "employee", "person", "user-account"];

/// Attributes that hold a victim's identifier in an object about the attack.
const VICTIMS_IN_OBJECTS: [(&str, &str); 8] = [
    ("ddos", "domain-dst"),
    ("ddos", "ip-dst"),
    ("intelmq_event", "source.local_hostname"),
    ("intelmq_event", "source.local_ip"),
    ("phishing", "target"),
    ("phishing-kit", "target"),
    ("ransomware-group-post", "entity-name"),
    ("ransomware-group-post", "website"),
];

fn read_text_field(element: &Value<'_>, field: &str) -> String {
    element.text_at(field).unwrap_or_default().into_owned()
}

/// Whether an object names another element as a target.
pub fn object_references_attack_target(object: &Value<'_>) -> bool {
    object
        .members_at("ObjectReference")
        .any(|reference| ATTACKS.contains(&read_text_field(&reference, "relationship_type").as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::json::parse;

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

    #[test]
    fn an_object_says_whose_its_identifiers_are() {
        let check = |json: &str, expected| {
            assert_eq!(
                AttackTargets::default().infer_object_role(&parse(json.as_bytes()).unwrap()),
                expected,
                "{json}"
            );
        };
        check(r#"{"name":"victim"}"#, Some(IdentifierRole::Victim));
        check(r#"{"name":"target-system"}"#, Some(IdentifierRole::Victim));
        check(r#"{"name":"file"}"#, None);
        let person =
            |role| format!(r#"{{"name":"person","Attribute":[{{"object_relation":"role","value":"{role}"}}]}}"#);
        check(&person("Victim"), Some(IdentifierRole::Victim));
        check(&person("Witness"), Some(IdentifierRole::Bystander));
        check(&person("Suspect"), None);
    }

    #[test]
    fn an_attribute_has_the_role_of_its_place_in_the_object() {
        let check = |object: &str, relation: &str, expected| {
            let object = format!(r#"{{"name":"{object}"}}"#);
            let attribute = format!(r#"{{"type":"text","object_relation":"{relation}"}}"#);
            let around = parse(object.as_bytes()).unwrap();
            let inside = parse(attribute.as_bytes()).unwrap();
            assert_eq!(
                AttackTargets::default().infer_attribute_role(&around, &inside),
                expected,
                "{object} {attribute}"
            );
        };
        check("ddos", "ip-dst", IdentifierRole::Victim);
        check("ddos", "ip-src", IdentifierRole::Attacker);
        check("diamond", "Victim", IdentifierRole::Victim);
        check("credential", "password", IdentifierRole::Unknown);
        check("file", "filename", IdentifierRole::Attacker);
    }

    #[test]
    fn a_reference_says_who_was_attacked() {
        let uuid = |digit: &str| "11111111-1111-4111-8111-111111111111".replace('1', digit);
        let reference = |relationship: &str| {
            let object = serde_json::json!({
                "uuid": uuid("2"), "name": "device",
                "ObjectReference": [{ "referenced_uuid": uuid("3"), "relationship_type": relationship }],
            });
            serde_json::json!({ "Object": [object] }).to_string()
        };
        let attacked = |relationship: &str| {
            let event = reference(relationship);
            let attacked = AttackTargets::from_event(&parse(event.as_bytes()).unwrap());
            let has = |digit: &str| {
                let host = serde_json::json!({ "uuid": uuid(digit), "type": "domain" }).to_string();
                attacked.infer_attribute_role(&parse(b"{}").unwrap(), &parse(host.as_bytes()).unwrap())
            };
            (has("2"), has("3"))
        };
        let attacker = IdentifierRole::Attacker;
        let victim = IdentifierRole::Victim;
        assert_eq!(attacked("targets"), (attacker, victim));
        assert_eq!(attacked("targeted-by"), (victim, attacker));
        assert_eq!(attacked("connected-to"), (attacker, attacker));
    }
}
