//! The restrictions on one element: its labels and role, those of the elements that it refers to, and MISP's flags.
//!
//! Identifier roles (attacker or victim) are derived from categories, types, tags and the event's structure, never from
//! free text. The structure counts, because the attributes of a `victim` object have ordinary types and categories.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::IdentifierRole;

use super::labels::{self, is_empty_value, is_true, tag_name, tag_names, uuid_at};
use super::schema::MispModel;
use crate::formats::format::{ParseError, Warning};
use crate::values::json::{Kind, Value};
use crate::values::labelling::{Label, StatedHandling, lowercase_and_remove_whitespace};

/// The context that the members of a list inherit.
pub(super) struct ListContext<'o> {
    pub(super) element: &'o Value<'o>,
    /// The combined labels of that element and its ancestors.
    pub(super) labels: &'o StatedHandling,
    /// The victims that the event names.
    pub(super) attack_targets: &'o AttackTargets,
    /// The event's identity, if the list belongs directly to the event.
    pub(super) event: Option<&'o EventIdentity>,
}

impl ListContext<'_> {
    /// The reason, if any, why the event's marking does not apply to a member.
    pub(super) fn find_foreign_reason(&self, member: &Value<'_>, model: MispModel) -> Option<ForeignReason> {
        self.event?.find_marking_exclusion_reason(member, model)
    }
}

pub(super) const fn unit_kind(model: MispModel) -> UnitKind {
    match model {
        MispModel::Attribute => UnitKind::Attribute,
        MispModel::Object => UnitKind::Object,
        MispModel::Tag => UnitKind::Tag,
        _ => UnitKind::Other,
    }
}

/// Works out the sharing restrictions of one member of a list in a MISP event, such as an attribute or a tag. They
/// combine its own labels, such as `tlp:amber`, with those of the `parent` that contains it. `model` is the kind of
/// member, and `place` names it in `warnings`.
pub(super) fn read_member_labels(
    member: &Value<'_>,
    model: MispModel,
    place: &str,
    parent: &ListContext<'_>,
    warnings: &mut Vec<Warning>,
) -> Result<StatedHandling, ParseError> {
    let mut labels = match (model, &member.kind) {
        // A tag starts with the labels of the element that it is attached to.
        (MispModel::Tag, _) => parent.labels.clone(),
        (_, Kind::Object(_)) => labels::read_element_labels(member, place, parent.labels, warnings)?,
        _ => {
            // A member that is not a JSON object has no readable labels, so it is held for review.
            warnings.push(Warning::NoElement { place: place.to_owned() });
            parent.labels.merge(&StatedHandling::held_for_review())
        }
    };

    // The role says whose value this is. The more protected one wins, such as victim over attacker.
    labels.role = labels.role.max(match model {
        MispModel::Object => parent.attack_targets.infer_object_role(member),
        MispModel::Attribute | MispModel::Proposal => Some(derive_attribute_role(member, parent)),
        _ => None,
    });

    // A galaxy is a catalogue, and clusters are its entries. MISP shows it only to those who see one of them.
    if model == MispModel::Galaxy {
        let galaxy = ListContext { element: member, labels: &labels, event: None, ..*parent };
        if let Some(cluster_labels) = find_common_cluster_labels(&galaxy)? {
            labels = cluster_labels;
        }
    }

    // Do not share what MISP itself never sends to other servers, or what does not belong to this event.
    let is_local = is_never_synchronised(member, model) || parent.find_foreign_reason(member, model).is_some();
    Ok(if is_local { labels.limit_to_own_organisation() } else { labels })
}

/// The labels that all clusters of a galaxy have. MISP shows a galaxy only to those who see one of its clusters.
fn find_common_cluster_labels(galaxy: &ListContext<'_>) -> Result<Option<StatedHandling>, ParseError> {
    let mut shared: Option<StatedHandling> = None;
    for cluster in galaxy.element.members_at("GalaxyCluster") {
        // The clusters raise their own warnings.
        let labels = read_member_labels(&cluster, MispModel::Cluster, "", galaxy, &mut Vec::new())?;
        match &shared {
            Some(first) if first.to_marking()? != labels.to_marking()? => return Ok(None),
            _ => shared = Some(labels),
        }
    }
    Ok(shared)
}

fn derive_attribute_role(attribute: &Value<'_>, around: &ListContext<'_>) -> IdentifierRole {
    let text = |field: &str| attribute.text_at(field).unwrap_or_default();
    let category = text("category");
    let type_name = text("type");

    let by_type = if is_malicious_social_account(&category, &type_name, is_true(attribute.get("to_ids"))) {
        IdentifierRole::Attacker
    } else {
        derive_role(&category, &type_name)
    };

    let is_open = tag_names(attribute).any(|tag| tag == UNKNOWN_ROLE_TAG);
    let by_type = if is_open { by_type.max(IdentifierRole::Unknown) } else { by_type };
    let stated =
        tag_names(attribute).filter_map(|tag| IdentifierRole::of_tag(&lowercase_and_remove_whitespace(&tag))).max();
    combine_with_tagged_role(by_type.max(around.attack_targets.infer_attribute_role(around.element, attribute)), stated)
}

/// Whether MISP itself keeps an element from other servers, whatever its distribution.
fn is_never_synchronised(element: &Value<'_>, model: MispModel) -> bool {
    let is_local = |element: &Value<'_>| is_true(element.get("local")) || is_true(element.get("local_only"));
    match model {
        MispModel::Local => true,
        // Older MISP versions nest the tag in a link record; check the flags on both.
        MispModel::Tag => [Some(element), element.get("Tag")]
            .into_iter()
            .flatten()
            .any(|tag| is_local(tag) || is_false(tag.get("exportable"))),
        // Clusters that ship with MISP are never published, and are public all the same.
        MispModel::Cluster => {
            is_local(element) || is_false(element.get("default")) && is_false(element.get("published"))
        }
        MispModel::Galaxy => is_local(element),
        _ => false,
    }
}

fn is_false(flag: Option<&Value<'_>>) -> bool {
    flag.is_some_and(|flag| matches!(flag.raw, "false" | "0" | "\"0\"" | "\"false\""))
}

/// The labels of an event's referenced elements, by UUID.
///
/// MISP embeds a copy of a reference's target, with its value but without its tags, so a reference could otherwise bypass
/// them.
#[derive(Default)]
pub(super) struct ReferencedLabels {
    referenced_uuids: BTreeSet<ObjectUuid>,
    labels: BTreeMap<ObjectUuid, StatedHandling>,
}

/// Fields that name another element: of references, relationships, sightings, proposals and notes.
const NAMES: [&str; 5] = ["referenced_uuid", "related_object_uuid", "attribute_uuid", "old_uuid", "object_uuid"];
/// The reference fields whose target may be embedded. `COPIES` lists the keys of the embedded copies.
const COPIED: [&str; 2] = ["referenced_uuid", "related_object_uuid"];
pub const COPIES: [&str; 3] = ["Attribute", "Object", "related_object"];

impl ReferencedLabels {
    pub(super) fn from_event(event: &ListContext<'_>) -> Result<Self, ParseError> {
        let mut referenced = Self::default();

        // Each of the `NAMES` ends in this way unless it is escaped, and a long list would be parsed again to look for them.
        let text = event.element.raw;
        if !text.contains("_uuid\"") && !text.contains("\\u") {
            return Ok(referenced);
        }

        collect_referenced_uuids(event.element, &mut referenced.referenced_uuids);
        if !referenced.referenced_uuids.is_empty() {
            referenced.record_referenced_member_labels(event)?;
        }
        Ok(referenced)
    }

    fn record_referenced_member_labels(&mut self, around: &ListContext<'_>) -> Result<(), ParseError> {
        for (key, field) in around.element.fields() {
            let Some(model) = MispModel::from_list_key(key) else { continue };
            for member in field.members() {
                let member = &*member;
                // Discard warnings, because the main traversal reports them.
                let labels = read_member_labels(member, model, "", around, &mut Vec::new())?;
                self.record_referenced_member_labels(&ListContext {
                    element: member,
                    labels: &labels,
                    event: None,
                    ..*around
                })?;
                if let Some(uuid) = uuid_at(member, "uuid").filter(|uuid| self.referenced_uuids.contains(uuid)) {
                    let known = self.labels.entry(uuid).or_default();
                    *known = known.merge(&labels);
                }
            }
        }
        Ok(())
    }

    /// Adds the labels of an element's targets. A copy from another event has unknown labels, so it is not shared.
    pub(super) fn merge_target_labels(&self, labels: StatedHandling, element: &Value<'_>) -> StatedHandling {
        let target_labels = |name: &&str| self.labels.get(&uuid_at(element, name)?);
        let all = NAMES.iter().filter_map(target_labels).fold(labels, |all, target_labels| all.merge(target_labels));
        let holds_copy = COPIES.iter().any(|copy| element.get(copy).is_some_and(Value::is_object));
        if holds_copy && COPIED.iter().find_map(target_labels).is_none() {
            all.limit_to_own_organisation()
        } else {
            all
        }
    }
}

fn collect_referenced_uuids(value: &Value<'_>, named: &mut BTreeSet<ObjectUuid>) {
    if value.is_object() {
        named.extend(NAMES.iter().filter_map(|name| uuid_at(value, name)));
        value.fields().for_each(|(_, field)| collect_referenced_uuids(field, named));
    } else if value.is_array() {
        value.members().for_each(|member| collect_referenced_uuids(&member, named));
    }
}

/// The UUIDs of the elements that may be embedded in this one.
pub fn embedded_uuids(element: &Value<'_>) -> impl Iterator<Item = ObjectUuid> {
    COPIED.iter().filter_map(|name| uuid_at(element, name))
}

/// Why the enclosing event's marking does not apply to an element.
///
/// MISP's extended view merges the attributes, objects, reports, proposals, galaxies and tags of other events into one,
/// without the distribution of those events (`Event::__mergeExtensions`). A flattened export lists the attributes of
/// objects without the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ForeignReason {
    /// It belongs, or may belong, to another event.
    OtherEvent,
    /// It belongs to an object or attribute, but is listed outside it.
    Detached,
}

/// How the elements of one event refer to it.
#[derive(Default)]
pub(super) struct EventIdentity {
    uuid: Option<ObjectUuid>,
    /// The event's ID on the server that exported it.
    id: Option<String>,
    /// The event's ID at this hub, which clients send back with new elements.
    served_id: String,
    is_extended_view: bool,
}

impl EventIdentity {
    pub(super) fn from_event(event: &Value<'_>, served_id: String) -> Self {
        Self {
            uuid: uuid_at(event, "uuid"),
            id: read_database_id(event, "id").filter(|id| *id != served_id),
            served_id,
            is_extended_view: event.get("extensionEvents").is_some_and(|events| !is_empty_value(events)),
        }
    }

    /// Says why the event's marking does not apply to a member of one of its own lists, or returns `None` if it
    /// does.
    fn find_marking_exclusion_reason(&self, element: &Value<'_>, model: MispModel) -> Option<ForeignReason> {
        if self.may_belong_to_other_event(element, model) {
            return Some(ForeignReason::OtherEvent);
        }

        let is_detached = match model {
            MispModel::Attribute => read_database_id(element, "object_id").is_some(),
            MispModel::Proposal => {
                read_database_id(element, "old_id").is_some() && uuid_at(element, "old_uuid").is_none()
            }
            _ => false,
        };
        is_detached.then_some(ForeignReason::Detached)
    }

    fn may_belong_to_other_event(&self, element: &Value<'_>, model: MispModel) -> bool {
        match model {
            // Galaxies and tags do not name their source event. Labels are kept, because they apply to the whole view.
            MispModel::Galaxy => self.is_extended_view,
            MispModel::Tag => {
                self.is_extended_view && tag_name(element).is_none_or(|name| Label::from_tag(&name) == Label::Other)
            }
            MispModel::Proposal => self.may_have_other_event_id(element),
            MispModel::Attribute | MispModel::Object | MispModel::Report => {
                let nested = element.get("Event").and_then(|event| uuid_at(event, "uuid"));
                let named = nested.or_else(|| uuid_at(element, "event_uuid"));
                self.may_have_other_event_id(element) || named.is_some_and(|uuid| Some(uuid) != self.uuid)
            }
            _ => false,
        }
    }

    fn may_have_other_event_id(&self, element: &Value<'_>) -> bool {
        match (read_database_id(element, "event_id"), &self.id) {
            (Some(stated), _) if stated == self.served_id => false,
            (Some(stated), Some(id)) => stated != *id,
            _ => self.is_extended_view,
        }
    }
}

/// A database id; MISP writes 0 for none.
fn read_database_id(element: &Value<'_>, field: &str) -> Option<String> {
    element.get(field)?.text_or_number().filter(|number| !matches!(number.as_ref(), "" | "0")).map(Into::into)
}

/// Marks the role as unknown at the source. Not in the `cresset` namespace, whose unknown tags older releases hold for review.
pub(crate) const UNKNOWN_ROLE_TAG: &str = "source:identifier=\"unknown\"";

fn derive_role(category: &str, type_name: &str) -> IdentifierRole {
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
fn is_malicious_social_account(category: &str, type_name: &str, to_ids: bool) -> bool {
    to_ids && category == "Social network" && matches!(type_name, "github-username" | "twitter-id" | "jabber-id")
}

/// Wallets are assumed to receive a ransom, unless their position in the event indicates otherwise.
const WALLETS: [&str; 2] = ["btc", "xmr"];

/// Combines the derived role with a tagged role. The tag resolves an unknown role; otherwise the stricter role wins.
fn combine_with_tagged_role(role: IdentifierRole, stated: Option<IdentifierRole>) -> IdentifierRole {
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
    fn infer_object_role(&self, object: &Value<'_>) -> Option<IdentifierRole> {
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
    fn infer_attribute_role(&self, parent: &Value<'_>, attribute: &Value<'_>) -> IdentifierRole {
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
