//! Finds victims from an event's structure, because the attributes of a `victim` object have ordinary types and categories.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::IdentifierRole;

use crate::formats::misp::labels::uuid_at;
use crate::formats::misp::roles::could_be_personal;
use crate::values::json::Value;

/// The elements that object references mark as attack targets.
#[derive(Default)]
pub(super) struct AttackTargets(BTreeSet<ObjectUuid>);

/// Relationship types whose target is attacked. `ATTACKED_BY` lists the inverse types.
const ATTACKS: [&str; 5] = ["targets", "affects", "impacts", "compromised", "attacking-other-group"];
const ATTACKED_BY: [&str; 4] = ["targeted-by", "is-targeted-by", "affected-by", "impacted-by"];

impl AttackTargets {
    pub(super) fn from_event(event: &Value<'_>) -> Self {
        let mut attacked = Self::default();
        for object in members(event, "Object") {
            for reference in members(&object, "ObjectReference") {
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

        let stated = members(object, "Attribute").filter(|attribute| {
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

fn members<'v, 'a>(element: &'v Value<'a>, key: &str) -> impl Iterator<Item = Cow<'v, Value<'a>>> {
    element.get(key).into_iter().flat_map(Value::members)
}

fn read_text_field(element: &Value<'_>, field: &str) -> String {
    element.text_at(field).unwrap_or_default().into_owned()
}

/// Whether an object names another element as a target.
pub fn object_references_attack_target(object: &Value<'_>) -> bool {
    members(object, "ObjectReference")
        .any(|reference| ATTACKS.contains(&read_text_field(&reference, "relationship_type").as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::json::parse;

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
