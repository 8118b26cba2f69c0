//! Passages: the texts of a unit that full-text search covers, each with its kind.
//!
//! Field roles identify titles, tags, descriptions and names; the unit's type says whether a name is an actor's or a product's.
//! Removing fields must never add words or topics, because the index is built from the whole unit.
//!
//! Sigma and YARA rules were validated at intake, so they are not fully parsed here: only their metadata is read, and anything
//! unexpected is skipped.

use std::borrow::Cow;
use std::cell::OnceCell;

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};

use super::fields::text;
use super::json::keys;

/// Longest id of a technique. `T1059.001` has nine bytes.
const TECHNIQUE_ID_BYTES_MAX: usize = 16;

/// Caches lookups of a unit's other fields, since a unit can have a long list of texts that need them.
#[derive(Default)]
struct SiblingFields<'u> {
    galaxy: OnceCell<Option<TopicKind>>,
    has_category: OnceCell<bool>,
    converted: OnceCell<Option<PassageKind>>,
    technique_id: OnceCell<Option<Cow<'u, str>>>,
}

/// Returns the texts that full-text search should index for one part (unit) of a document, in the order of its
/// fields. Each such passage has a kind, such as title or description. `schema` says which role each field plays in
/// the document's format. A deleted element has no passages.
pub fn passages<'u>(schema: &dyn Schema, unit: &'u Unit) -> Vec<Passage<'u>> {
    let mut found = Vec::new();

    // A cache for lookups of the unit's other fields, on which a text's kind can depend.
    let siblings = SiblingFields::default();

    // Skip the vaguer copies of values that the hub derives for redaction.
    for field in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
        add_field_passages(schema, unit, &siblings, field, &mut found);
    }

    // Ask whether the element is deleted only if there is something to discard.
    if !found.is_empty() && !matches!(unit.kind, UnitKind::Container | UnitKind::Tag) && schema.is_deleted(unit) {
        found.clear();
    }
    found
}

/// Adds the passages of one field of `unit` to `found`.
fn add_field_passages<'u>(
    schema: &dyn Schema,
    unit: &'u Unit,
    siblings: &SiblingFields<'u>,
    field: &'u Attribute,
    found: &mut Vec<Passage<'u>>,
) {
    let key = field.last_key();
    if is_never_searched(field, key) {
        return;
    }

    let roles = schema.roles(unit, field);
    if roles.has(FieldRoles::BODY) && !roles.has(FieldRoles::PROSE) {
        // A body that is not prose is the source of a detection rule, of which only the metadata is searched.
        if let Some(source) = text(field) {
            found.extend(extract_passages(&unit.type_name, &source));
        }
    } else if let Some(place) = choose_passage_kind_for_field(unit, siblings, field, key, roles)
        && let Some(text) = text(field)
    {
        // STIX stores an attack technique's id, such as T1566, apart from its name. Index them together.
        found.push(Passage { place, text: append_technique_id(unit, siblings, place, text) });
    }
}

/// Recognises the most common fields without a passage, because looking up their roles would dominate the cost.
fn is_never_searched(field: &Attribute, key: &str) -> bool {
    let has_no_text = field.value == "\"\"" || field.value.starts_with(['t', 'f', 'n', '[', '{']);
    has_no_text || matches!(key, "uuid" | "type" | "category" | "timestamp" | "distribution")
}

/// The topic kind of a MISP galaxy's clusters. Galaxies made from STIX have names that end in the STIX type.
pub fn kind_of_galaxy(galaxy: &str) -> Option<TopicKind> {
    let ends_with = |ends: &[&str]| ends.iter().any(|end| galaxy.ends_with(end));
    Some(match galaxy {
        "android" | "backdoor" | "banker" | "botnet" | "cryptominers" | "exploit-kit" | "malpedia" | "ransomware"
        | "rat" | "stalkerware" | "stealer" | "tds" | "wiper" | "mitre-ics-software" | "tidal-software" => {
            TopicKind::Malware
        }
        "mitre-ics-groups" | "tidal-groups" => TopicKind::Actor,
        _ if ends_with(&["threat-actor", "intrusion-set", "activity-group"]) => TopicKind::Actor,
        _ if ends_with(&["malware", "tool"]) => TopicKind::Malware,
        _ if ends_with(&["campaign", "campaigns"]) => TopicKind::Campaign,
        _ if ends_with(&["attack-pattern", "techniques"]) => TopicKind::Technique,
        _ if ends_with(&["vulnerability"]) => TopicKind::Vulnerability,
        _ => return None,
    })
}

/// Decides which kind of passage a field is, by its roles or else by its last `key`. `None` if full-text search
/// skips it.
fn choose_passage_kind_for_field(
    unit: &Unit,
    siblings: &SiblingFields<'_>,
    field: &Attribute,
    key: &str,
    roles: FieldRoles,
) -> Option<PassageKind> {
    let has_role = |role| roles.has(role);
    if has_role(FieldRoles::TITLE) {
        return Some(PassageKind::Title);
    }
    if has_role(FieldRoles::LABEL) {
        return Some(PassageKind::Tag);
    }
    if has_role(FieldRoles::VALUE) {
        return choose_passage_kind_for_value(unit, siblings, field, roles);
    }
    choose_passage_kind_by_key(unit, siblings, field, key, roles)
}

/// Decides as what full-text search indexes a field that is not a title, tag or value: for example as a description,
/// a name, or a topic such as a malware family. Returns `None` if it is not indexed. `key` is the last key of the
/// field's path, `roles` is what its format says about it, and `siblings` caches lookups of the other fields in
/// `unit`.
fn choose_passage_kind_by_key(
    unit: &Unit,
    siblings: &SiblingFields<'_>,
    field: &Attribute,
    key: &str,
    roles: FieldRoles,
) -> Option<PassageKind> {
    match key {
        // A rule's values are covered by value search.
        "mentions" => None,
        _ if is_description(roles) => Some(PassageKind::Description),

        // Names in STIX and MISP. The type of their element says what they name.
        "name" if unit.kind == UnitKind::Object && keys(field).eq(["objects", "name"]) => {
            classify_stix_name(&unit.type_name, roles)
        }
        "name" if unit.type_name == "EventReport" => Some(PassageKind::Name),

        // An entry of a MISP catalogue (galaxy), whose `type` says whether it is an actor, malware or the like.
        "value" if unit.type_name == "GalaxyCluster" && keys(field).nth_back(1) == Some("GalaxyCluster") => {
            let kind = *siblings.galaxy.get_or_init(|| kind_of_galaxy(&text(unit.find_field("type")?)?));
            Some(kind.map_or(PassageKind::Name, PassageKind::Topic))
        }

        // MISP attributes that were exported to STIX.
        "x_misp_value" => classify_converted_attribute(unit, siblings),
        "x_misp_comment" => Some(PassageKind::Description),

        // Fields of IntelMQ, CSAF and catalogues such as ATT&CK.
        "malware.name" => Some(PassageKind::Topic(TopicKind::Malware)),
        "classification.type" | "classification.identifier" | "extra.tags" => Some(PassageKind::Tag),
        "model_numbers" | "skus" => Some(PassageKind::Topic(TopicKind::Product)),
        "synonyms" | "x_mitre_aliases" | "external_id" => Some(PassageKind::Name),

        _ => is_searchable_name(roles).then_some(PassageKind::Name),
    }
}

/// Whether a field with these roles is prose or a comment.
fn is_description(roles: FieldRoles) -> bool {
    // Free text that also has the role `TIME` is a catch-all of unknown content, such as a feed's raw field.
    let is_prose = roles.has(FieldRoles::PROSE) && roles.has(FieldRoles::FREE_TEXT) && !roles.has(FieldRoles::TIME);
    is_prose || roles.has(FieldRoles::COMMENT)
}

/// Whether a field with these roles is a proper name, other than that of the document's own creator.
fn is_searchable_name(roles: FieldRoles) -> bool {
    let is_creator = roles.has(FieldRoles::ATTRIBUTION) && roles.has(FieldRoles::PUBLIC);
    roles.has(FieldRoles::NAME) && !roles.has(FieldRoles::PROSE) && !is_creator
}

/// Only names and free text are passages. Addresses, hashes and the like are covered by value search.
fn choose_passage_kind_for_value(
    unit: &Unit,
    siblings: &SiblingFields<'_>,
    field: &Attribute,
    roles: FieldRoles,
) -> Option<PassageKind> {
    // An advisory repeats a product for each version and build.
    let has_category = || *siblings.has_category.get_or_init(|| unit.find_field("category").and_then(text).is_some());
    let is_listed_product = || has_category() || keys(field).any(|key| key == "full_product_names");
    let has_space = || text(field).is_some_and(|text| text.contains(|c: char| c.is_whitespace() || c.is_control()));

    if let Some(kind) = map_attribute_to_topic_kind(&unit.type_name) {
        return Some(PassageKind::Topic(kind));
    }
    Some(match unit.type_name.as_str() {
        "product" if is_listed_product() => PassageKind::Topic(TopicKind::Product),
        "product" | "vendor" | "advisory-id" | "campaign-id" => PassageKind::Name,
        _ if roles.has(FieldRoles::FREE_TEXT) || has_space() => PassageKind::Description,
        _ => return None,
    })
}

/// The topic kind of a type of MISP attribute.
fn map_attribute_to_topic_kind(type_name: &str) -> Option<TopicKind> {
    Some(match type_name {
        "threat-actor" => TopicKind::Actor,
        "malware-type" => TopicKind::Malware,
        "campaign-name" => TopicKind::Campaign,
        "vulnerability" => TopicKind::Vulnerability,
        "cpe" => TopicKind::Product,
        _ => return None,
    })
}

/// MISP exports an attribute that STIX has no type for as a custom object. Older versions put its type into the object's type.
fn classify_converted_attribute(unit: &Unit, siblings: &SiblingFields<'_>) -> Option<PassageKind> {
    *siblings.converted.get_or_init(|| {
        let stated = unit.find_field("x_misp_type").and_then(text);
        match stated.as_deref().or(unit.type_name.strip_prefix("x-misp-object-"))? {
            "text" | "comment" | "other" => Some(PassageKind::Description),
            "campaign-id" => Some(PassageKind::Name),
            type_name => map_attribute_to_topic_kind(type_name).map(PassageKind::Topic),
        }
    })
}

fn classify_stix_name(type_name: &str, roles: FieldRoles) -> Option<PassageKind> {
    Some(match type_name {
        "threat-actor" | "intrusion-set" => PassageKind::Topic(TopicKind::Actor),
        "malware" | "tool" => PassageKind::Topic(TopicKind::Malware),
        "campaign" => PassageKind::Topic(TopicKind::Campaign),
        "attack-pattern" => PassageKind::Topic(TopicKind::Technique),
        "vulnerability" => PassageKind::Topic(TopicKind::Vulnerability),
        "software" => PassageKind::Topic(TopicKind::Product),
        "course-of-action" | "location" => PassageKind::Name,
        _ if roles.has(FieldRoles::NAME) => PassageKind::Name,
        _ => return None,
    })
}

/// Appends a technique's id to its name, since STIX stores them separately.
fn append_technique_id<'u>(
    unit: &'u Unit,
    siblings: &SiblingFields<'u>,
    place: PassageKind,
    name: Cow<'u, str>,
) -> Cow<'u, str> {
    if place != PassageKind::Topic(TopicKind::Technique) {
        return name;
    }
    let id = siblings.technique_id.get_or_init(|| {
        let ids = unit.attributes.iter().filter(|field| field.last_key() == "external_id");
        ids.filter_map(text).find(|id| id.starts_with('T') && id.len() <= TECHNIQUE_ID_BYTES_MAX)
    });
    match id.as_deref() {
        Some(id) if !name.contains(id) => format!("{name} - {id}").into(),
        _ => name,
    }
}

/// A searchable text of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passage<'u> {
    pub place: PassageKind,
    pub text: Cow<'u, str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassageKind {
    /// The title of the object.
    Title,
    /// A tag or a classification.
    Tag,
    /// The name of a topic.
    Topic(TopicKind),
    /// Another name, an alias or an id.
    Name,
    /// A description, comment or report, or a value that is text.
    Description,
}

cresset_protocol::states! {
    /// The kind of a topic.
    #[derive(PartialOrd, Ord, Hash)]
    TopicKind {
        /// A threat actor or intrusion set.
        Actor = "actor",
        /// Malware or a tool.
        Malware = "malware",
        /// A campaign.
        Campaign = "campaign",
        /// A technique of ATT&CK.
        Technique = "technique",
        /// A vulnerability with a CVE id.
        Vulnerability = "vulnerability",
        /// Software or a device.
        Product = "product",
    }
}

impl PassageKind {
    /// Its name in responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Title => "title",
            Self::Tag => "tag",
            Self::Topic(kind) => kind.name(),
            Self::Name => "name",
            Self::Description => "description",
        }
    }
}

impl TopicKind {
    /// Every kind.
    pub const ALL: [Self; 6] =
        [Self::Actor, Self::Malware, Self::Campaign, Self::Technique, Self::Vulnerability, Self::Product];

    /// The heading of a list of such topics.
    pub const fn heading(self) -> &'static str {
        match self {
            Self::Actor => "Actors",
            Self::Malware => "Malware",
            Self::Campaign => "Campaigns",
            Self::Technique => "Techniques",
            Self::Vulnerability => "Vulnerabilities",
            Self::Product => "Products",
        }
    }

    /// Looks up a kind by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name.trim()))
    }
}

fn extract_passages(type_name: &str, source: &str) -> Vec<Passage<'static>> {
    let found = match type_name {
        "sigma" => read_sigma_metadata(source),
        "yara" => read_yara_metadata(source),
        _ => Vec::new(),
    };
    let passage = |(place, text): (PassageKind, &str)| {
        let text = text.trim().trim_matches(['"', '\'']);
        (!text.is_empty()).then(|| Passage { place, text: text.to_owned().into() })
    };
    found.into_iter().filter_map(passage).collect()
}

fn read_sigma_metadata(source: &str) -> Vec<(PassageKind, &str)> {
    let description = find_yaml_value(source, "description").trim_start().trim_start_matches(['|', '>', '-', '+']);
    let lines = find_yaml_value(source, "tags").lines().filter_map(|line| line.split('#').next());
    let tags = lines.flat_map(|line| line.split(['[', ']', ','])).map(|tag| tag.trim().trim_start_matches('-'));
    std::iter::once((PassageKind::Description, description)).chain(tags.map(|tag| (PassageKind::Tag, tag))).collect()
}

/// All that follows a key of the outermost mapping, up to the next one.
fn find_yaml_value<'s>(source: &'s str, key: &str) -> &'s str {
    let mut start = None;
    let mut end = 0;
    for line in source.split_inclusive('\n') {
        if start.is_some() && line.starts_with(char::is_alphabetic) {
            break;
        }
        if line.strip_prefix(key).is_some_and(|rest| rest.starts_with(':')) {
            start = Some(end + key.len() + 1);
        }
        end += line.len();
    }
    start.and_then(|start| source.get(start..end)).unwrap_or_default()
}

fn read_yara_metadata(source: &str) -> Vec<(PassageKind, &str)> {
    let is_header = |line: &&str| ["rule ", "private ", "global "].iter().any(|start| line.starts_with(start));
    let header = source.lines().map(str::trim_start).find(is_header).and_then(|line| line.split('{').next());
    let tags = header.and_then(|header| header.split_once(':')).map_or_default(|(_, tags)| tags);
    let mut found: Vec<_> = tags.split_whitespace().map(|tag| (PassageKind::Tag, tag)).collect();

    let mut rest = source.split_once("meta:").map_or_default(|(_, rest)| rest);
    while let Some((key, value, after)) = parse_yara_field(rest) {
        match classify_yara_field(&key.to_ascii_lowercase()) {
            Some(PassageKind::Description) => found.push((PassageKind::Description, value)),
            Some(place) => found.extend(value.split(',').map(|name| (place, name))),
            None => {}
        }
        rest = after;
    }
    found
}

/// The key and value of the next field of `meta`, and what follows it. `None` at the end of the section.
fn parse_yara_field(text: &str) -> Option<(&str, &str, &str)> {
    let text = skip_whitespace_and_comments(text)?;
    let (key, rest) = text.split_at_checked(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?)?;
    let rest = rest.trim_start().strip_prefix('=')?.trim_start();

    let (value, after) = match rest.strip_prefix('"') {
        Some(quoted) => split_at_closing_quote(quoted)?,
        None => rest.split_once(char::is_whitespace)?,
    };
    Some((key, value, after))
}

/// Returns the text from its first token on. `None` if a comment does not end.
fn skip_whitespace_and_comments(mut text: &str) -> Option<&str> {
    loop {
        text = text.trim_start();
        let comment_end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return Some(text),
        };
        (_, text) = text.split_once(comment_end)?;
    }
}

/// Splits a text at the first quotation mark that no backslash escapes.
fn split_at_closing_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c: char| {
        let is_end = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// YARA prescribes no keys. These are the ones that public rule sets use.
fn classify_yara_field(key: &str) -> Option<PassageKind> {
    Some(match key {
        "description" | "desc" | "comment" => PassageKind::Description,
        "actor" | "threat_actor" | "adversary" => PassageKind::Topic(TopicKind::Actor),
        "malware" | "malware_family" | "malware_name" | "family" | "malpedia_family" | "tool" => {
            PassageKind::Topic(TopicKind::Malware)
        }
        "campaign" => PassageKind::Topic(TopicKind::Campaign),
        "threat_name" | "cve" | "technique" | "attack" => PassageKind::Name,
        "tags" => PassageKind::Tag,
        _ if key.starts_with("mitre") => PassageKind::Name,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::cti::PathStep;
    use cresset_protocol::object::marking::{Marking, Tlp};
    use cresset_protocol::object::schema::MispSchema;
    use cresset_test_support::growth::assert_linear;

    use super::*;

    #[test]
    fn a_long_list_in_the_place_of_a_name_costs_linear_time() {
        let field = |key: &str, ordinal: u32, value: &str| Attribute {
            path: vec![PathStep::Key("GalaxyCluster".into()), PathStep::Key(key.into()), PathStep::Ordinal(ordinal)],
            value: format!("\"{value}\""),
        };
        assert_linear("names of a cluster", 16_384, |size| {
            let mut attributes = Vec::from_iter((0..).take(size).map(|ordinal| field("value", ordinal, "Phishing")));
            attributes.extend([field("type", 0, "mitre-attack-pattern"), field("external_id", 0, "T1566")]);
            let type_name = "GalaxyCluster".to_owned();
            let marking = Marking::new(Tlp::Green);
            let unit = Unit { kind: UnitKind::Other, type_name, uuid: None, marking, attributes };
            let found = passages(&MispSchema, &unit);
            assert_eq!(found.iter().filter(|passage| passage.text == "Phishing - T1566").count(), size);
        });
    }
}
