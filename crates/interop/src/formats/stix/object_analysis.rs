//! Reads what each object of a document states by itself: its labels, its references, and whom it may identify.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::OBJECT_MARKINGS_MAX;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use jiff::Timestamp;

use super::document::{OutsideObjects, StixDocument, not_stix_error, read_string_list};
use super::links::{self, StixReference};
use super::marking_definitions::MarkingDefinitions;
use super::object_markings::{
    ObjectMarkings, Selector, Step, add_limits, keep_only_restrictions, merge_strictest, unrestricted_marking,
};
use super::validate::{is_essential_property, is_observable, read_timestamp, split_id};
use super::values::iter_properties;
use crate::formats::format::{ParseError, Warning};
use crate::formats::signs;
use crate::values::json::{self, Value};
use crate::values::labelling::{StatedHandling, escape_for_display, lowercase_and_remove_whitespace};

/// Maximum number of warnings per document, since every object can raise the same one.
pub(super) const WARNINGS_MAX: usize = 20;
/// Maximum number of properties with a granular marking per document. Each becomes a unit.
const MARKED_PROPERTIES_MAX: usize = 1 << 18;
/// Maximum number of distinct markings, including intermediate ones before inheritance.
const MARKINGS_MAX: usize = 2 * OBJECT_MARKINGS_MAX;

/// The labels, references and computed marking of one object.
pub(super) struct ObjectAnalysis<'a> {
    pub(super) id: Cow<'a, str>,
    type_name: Cow<'a, str>,
    pub(super) uuid: ObjectUuid,
    /// The marking of the object as a whole.
    pub(super) marking: Marking,
    /// What granular markings add for single properties.
    pub(super) parts: BTreeMap<Selector, Marking>,
    /// Whether it states a TLP, or a label that cannot be read.
    pub(super) is_labelled: bool,
    /// Whether the label is the producer's rather than the publisher's. If so, other objects cannot change it.
    pub(super) has_own_label: bool,
    /// The least restrictive label allowed by its text and by the objects that refer to it.
    pub(super) floor: Option<Tlp>,
    /// Whether it has another owner, and so can only restrict.
    pub(super) is_foreign: bool,
    pub(super) modified: Option<Timestamp>,
    pub(super) stated: Rc<StatedHandling>,
    /// A minimum marking imposed from outside the object.
    pub(super) imposed: Option<Marking>,
    /// The restriction that it has, or will have through the objects that it depends on.
    pub(super) restriction: Option<Tlp>,
    pub(super) links: Vec<StixReference<'a>>,
    pub(super) creator: Option<Cow<'a, str>>,
    /// Whether it may describe a person, and no label states the identifier role.
    pub(super) is_personal: bool,
    /// Whether it would identify a victim if it were targeted.
    pub(super) is_identifying: bool,
    pub(super) placeholder: Option<Placeholder>,
}

impl ObjectAnalysis<'_> {
    pub(super) fn type_name(&self) -> &str {
        &self.type_name
    }

    pub(super) fn is_marking_or_extension_definition(&self) -> bool {
        matches!(self.type_name(), "marking-definition" | "extension-definition")
    }

    /// The strictest marking of the value at `path`, its ancestors and its descendants.
    pub(super) fn strictest_marking_at(&self, path: &[Step]) -> Marking {
        let parts = self.parts.iter().filter(|(part, _)| part.starts_with(path) || path.starts_with(part));
        parts.fold(self.marking.clone(), |all, (_, marking)| merge_strictest(&all, marking))
    }

    /// The granular marking that selects exactly the value at `path`.
    pub(super) fn granular_marking_at(&self, path: &[json::Step<'_>]) -> Option<&Marking> {
        if self.parts.is_empty() {
            return None;
        }
        let selector: Selector = path.iter().copied().map(Step::from).collect();
        self.parts.get(&selector)
    }

    /// Whether it is an unlabelled definition, which is shared wherever the objects that use it are.
    pub(super) fn is_unlabelled_definition(&self) -> bool {
        self.is_marking_or_extension_definition() && !self.is_labelled
    }
}

/// Facts collected from the references between objects.
#[derive(Default)]
pub(super) struct ObjectMentions<'a> {
    /// Each use of a definition: its id, the using object's position, and the limits of the properties that it marks.
    pub(super) used: Vec<(Cow<'a, str>, usize, Option<Marking>)>,
    pub(super) targets: HashSet<Cow<'a, str>>,
    pub(super) senders: HashSet<Cow<'a, str>>,
    /// The names of campaigns.
    pub(super) campaigns: HashSet<Cow<'a, str>>,
}

/// What is known about an object apart from its own text.
struct ObjectContext<'c> {
    bundle_labels: &'c StatedHandling,
    has_publisher_label: bool,
    is_foreign: bool,
    /// A minimum marking imposed from outside the object.
    imposed: Option<&'c Marking>,
}

pub(super) struct ObjectAnalyser<'a> {
    pub(super) definitions: MarkingDefinitions,
    pub(super) markings: StatedMarkingCache,
    pub(super) mentions: ObjectMentions<'a>,
    pub(super) objects: Vec<ObjectAnalysis<'a>>,
    marked_properties: usize,
    pub(super) warnings: Vec<Warning>,
}

/// Interns markings, because most objects have one of only a few.
#[derive(Default)]
pub(super) struct StatedMarkingCache(BTreeMap<Rc<StatedHandling>, Marking>);

impl StatedMarkingCache {
    pub(super) fn intern(&mut self, stated: &StatedHandling) -> Result<(Rc<StatedHandling>, Marking), ParseError> {
        if let Some((known, marking)) = self.0.get_key_value(stated) {
            return Ok((known.clone(), marking.clone()));
        }
        if self.0.len() == MARKINGS_MAX {
            return Err(ParseError::TooMany { what: "different markings", max: MARKINGS_MAX });
        }

        let marking = stated.to_marking()?;
        let stated = Rc::new(stated.clone());
        self.0.insert(stated.clone(), marking.clone());
        Ok((stated, marking))
    }
}

impl<'a> ObjectAnalyser<'a> {
    /// Starts by reading all marking definitions, because an object may refer to one that comes after it.
    pub(super) fn new(document: &StixDocument<'_, 'a>, outside: &OutsideObjects<'a>) -> Self {
        let mut definitions = MarkingDefinitions::new(outside.answers.clone(), outside.ignores_missing);
        let mut warnings = Vec::new();
        let outside_values = outside.objects.iter().map(|object| Cow::Borrowed(&object.value));
        for object in document.objects().chain(outside_values) {
            definitions.add_if_marking_definition(&object, &mut warnings);
            warnings.truncate(WARNINGS_MAX);
        }

        Self {
            definitions,
            markings: StatedMarkingCache::default(),
            mentions: ObjectMentions::default(),
            objects: Vec::new(),
            marked_properties: 0,
            warnings,
        }
    }

    /// Merges all markings on the bundle itself. STIX defines none, but some producers add them.
    pub(super) fn read_bundle_labels(&mut self, document: &StixDocument<'_, 'a>) -> StatedHandling {
        let Some(bundle) = document.bundle() else { return StatedHandling::default() };

        let markings = ObjectMarkings::from_object(bundle, "bundle", &mut self.definitions, &mut self.warnings);
        markings
            .parts
            .values()
            .chain([&markings.whole])
            .fold(StatedHandling::default(), |all, stated| stated.merge(&all))
    }

    /// Analyses the document's objects, each of which must have a valid id. `imposed` is in document order.
    pub(super) fn add_document_objects(
        &mut self,
        document: &StixDocument<'_, 'a>,
        bundle_labels: &StatedHandling,
        imposed: &[Marking],
    ) -> Result<(), ParseError> {
        let labelled_by_publisher: HashSet<Cow<'a, str>> = document.publisher_labelled_ids().collect();
        for (position, object) in document.objects().enumerate() {
            let id = object.text_at("id").ok_or(not_stix_error("an object has no `id`"))?;
            split_id(&id).ok_or(not_stix_error("an object has an invalid `id`"))?;

            let context = ObjectContext {
                bundle_labels,
                has_publisher_label: labelled_by_publisher.contains(&id),
                is_foreign: false,
                imposed: imposed.get(position),
            };
            self.analyse_and_add_object(&object, &context)?;
        }
        Ok(())
    }

    /// Analyses stored and skipped objects. Only the skipped ones were in the bundle, and get its labels.
    pub(super) fn add_outside_objects(
        &mut self,
        outside: &OutsideObjects<'a>,
        bundle_labels: &StatedHandling,
    ) -> Result<(), ParseError> {
        let no_labels = StatedHandling::default();
        for object in &outside.objects {
            let context = ObjectContext {
                bundle_labels: if object.is_skipped { bundle_labels } else { &no_labels },
                has_publisher_label: object.has_publisher_label,
                is_foreign: object.is_foreign,
                imposed: object.floor,
            };
            self.analyse_and_add_object(&object.value, &context)?;
        }
        Ok(())
    }

    /// Reads what one STIX object says about itself, and appends these facts to `self.objects`: its labels, its
    /// references, and whether it may identify a person or victim. The marking (handling rules) recorded here is
    /// the starting point; a later step adds what the object inherits from others.
    fn analyse_and_add_object(&mut self, object: &Value<'a>, context: &ObjectContext<'_>) -> Result<(), ParseError> {
        let ObjectContext { bundle_labels, has_publisher_label, is_foreign, imposed } = *context;
        let id = object.text_at("id").unwrap_or_default();
        let type_name = object.text_at("type").unwrap_or_default();

        // Combine the object's own labels, the bundle's, and those of the properties that it cannot do without.
        let explicit =
            ObjectMarkings::from_object(object, &escape_for_display(&id), &mut self.definitions, &mut self.warnings);
        self.warnings.truncate(WARNINGS_MAX);

        let mut whole = explicit.whole.merge(bundle_labels);

        // Without a TLP label, a TLP written in the object's texts is the minimum for any label added later.
        if whole.tlp.is_none() {
            whole.floor = whole.floor.max(find_tlp_in_texts(object));
        }

        let is_labelled = whole.tlp.is_some() || whole.held.is_some();
        let parts = self.apply_granular_markings(&type_name, explicit.parts, &mut whole)?;

        // Only the roles above `Attacker`, such as a victim, need protection.
        let role = read_role_from_labels(object);
        if role > Some(IdentifierRole::Attacker) {
            whole.role = whole.role.max(role);
        }

        let (stated, marking) = self.markings.intern(&whole)?;

        // Record what later steps need to pass markings between objects, and to protect people and victims.
        let class = object.text_at("identity_class").unwrap_or_default();
        let is_personal = matches!(&*type_name, "email-addr" | "user-account") || class == "individual";
        let ignores_creator = is_foreign || type_name.ends_with("-definition");
        let facts = ObjectAnalysis {
            uuid: split_id(&id).map_or(ObjectUuid([0; 16]), |(_, uuid)| uuid),
            marking,
            is_labelled,

            // A label that was added on publishing is not the author's, so inheritance can still tighten it.
            has_own_label: is_labelled && !has_publisher_label,
            floor: None,
            is_foreign,
            modified: read_timestamp(object, "modified"),
            stated,
            imposed: imposed.cloned(),
            restriction: None,
            links: links::collect_references(object, &type_name, &parts),
            parts,
            creator: if ignores_creator { None } else { object.text_at("created_by_ref") },
            is_personal: is_personal && role.is_none(),
            is_identifying: can_identify_victim(&type_name, &class),
            placeholder: if type_name == "identity" { classify_placeholder_identity(object) } else { None },
            id,
            type_name,
        };

        self.mentions.record_object_mentions(object, &facts, self.objects.len());
        self.objects.push(facts);
        Ok(())
    }

    /// Returns the markings of the properties that can be withheld by themselves. Any other granular marking is merged into `whole`.
    fn apply_granular_markings(
        &mut self,
        type_name: &str,
        granular: BTreeMap<Selector, StatedHandling>,
        whole: &mut StatedHandling,
    ) -> Result<BTreeMap<Selector, Marking>, ParseError> {
        let mut parts = BTreeMap::new();
        for (selector, part) in granular {
            if can_withhold_selected_property(type_name, &selector) {
                // This only adds to the object's marking, so the strict defaults for unlabelled objects must not apply.
                let limits =
                    StatedHandling { tlp: part.tlp.or(Some(Tlp::Clear)), pap: part.pap.or(Some(Pap::Clear)), ..part };
                let (_, marking) = self.markings.intern(&limits)?;
                parts.insert(selector, marking);
            } else if selector.is_empty() {
                *whole = whole.merge(&part);
            } else {
                // The marking of an essential property restricts the object, but does not count as its label.
                *whole = whole.merge(&keep_only_restrictions(&part));
            }
        }

        self.marked_properties += parts.len();
        if self.marked_properties > MARKED_PROPERTIES_MAX {
            return Err(ParseError::TooMany { what: "properties with a granular marking", max: MARKED_PROPERTIES_MAX });
        }
        Ok(parts)
    }
}

/// Whether an object would identify a victim if it were targeted. A sector or a country identifies nobody.
fn can_identify_victim(type_name: &str, identity_class: &str) -> bool {
    matches!(identity_class, "individual" | "organization" | "system")
        || type_name == "infrastructure"
        || (is_observable(type_name) && type_name != "software")
}

/// Whether an object can be shared without the selected part. Names and content get placeholders, and lists can shrink.
fn can_withhold_selected_property(type_name: &str, selector: &[Step]) -> bool {
    match selector {
        [Step::Key(key)] if key == "name" || key == "content" => true,
        [Step::Key(key), _] if key == "object_refs" => true,
        [Step::Key(key), ..] => !is_essential_property(type_name, key),
        _ => false,
    }
}

impl<'a> ObjectMentions<'a> {
    /// Records the victims, definitions, campaigns and senders that the object at `position` mentions.
    fn record_object_mentions(&mut self, object: &Value<'a>, facts: &ObjectAnalysis<'a>, position: usize) {
        if facts.type_name() == "relationship"
            && let Some(relation) = object.text_at("relationship_type")
            && VICTIM_RELATIONS.contains(&&*relation)
        {
            self.targets.extend(object.text_at("target_ref"));
        }
        self.add_definition_uses(object, facts, position);

        // Campaign names and senders exempt objects from protection, so another owner's objects do not count.
        if facts.type_name() == "campaign" && !facts.is_foreign {
            self.campaigns.extend(object.text_at("name"));
        }
        if facts.type_name() == "email-message" && !facts.is_foreign {
            self.senders.extend(object.text_at("from_ref"));
            self.senders.extend(object.text_at("sender_ref"));
        }
    }

    /// Records the marking and extension definitions that the object at `position` uses.
    fn add_definition_uses(&mut self, object: &Value<'a>, facts: &ObjectAnalysis<'a>, position: usize) {
        // A definition's own marking references count as uses only if it has its own label.
        if !facts.is_unlabelled_definition() {
            let extension_ids = iter_properties(object.get("extensions")).map(|(key, _)| Cow::Owned(key.to_owned()));
            for id in read_string_list(object, "object_marking_refs").into_iter().chain(extension_ids) {
                self.used.push((id, position, None));
            }
        }

        let Some(entries) = object.get("granular_markings") else { return };
        for entry in entries.members() {
            if let Some(id) = entry.text_at("marking_ref") {
                self.used.push((id, position, Some(combine_selected_part_limits(&facts.parts, &entry))));
            }
        }
    }
}

const VICTIM_RELATIONS: [&str; 2] = ["targets", "compromises"];

/// The combined limits of everything that a granular marking selects. They also apply to the entry, which names those parts.
pub(super) fn combine_selected_part_limits(parts: &BTreeMap<Selector, Marking>, entry: &Value<'_>) -> Marking {
    let selectors = Vec::from_iter(
        read_string_list(entry, "selectors").iter().filter_map(|text| super::object_markings::parse_selector(text)),
    );
    let paths =
        selectors.iter().flat_map(|selector| (1..=selector.len()).filter_map(move |depth| selector.get(..depth)));
    let limits = paths.filter_map(|path| parts.get(path)).cloned();
    limits.reduce(|all, limits| merge_strictest(&all, &limits)).unwrap_or_else(unrestricted_marking)
}

pub(super) fn add_identifier_role_to_marking(marking: &Marking, role: IdentifierRole) -> Marking {
    add_limits(marking, HandlingRules { identifier_role: Some(role), ..HandlingRules::new(Tlp::Clear) })
}

pub(super) fn read_role_from_labels(object: &Value<'_>) -> Option<IdentifierRole> {
    let labels = read_string_list(object, "labels");
    labels.iter().filter_map(|label| IdentifierRole::of_tag(&lowercase_and_remove_whitespace(label))).max()
}

/// The strictest TLP clearly stated in an object's text, which the publisher's label must not undercut. Other signs are read later.
fn find_tlp_in_texts(object: &Value<'_>) -> Option<Tlp> {
    if object.text_at("type").is_some_and(|name| name.ends_with("-definition")) {
        return None;
    }

    let keys = ["name", "description", "abstract", "content"].into_iter();
    let has_tlp = |text: &Cow<'_, str>| text.as_bytes().windows(3).any(|word| word.eq_ignore_ascii_case(b"tlp"));
    keys.filter_map(|key| signs::in_text(&object.text_at(key).filter(has_tlp)?).tlp).max()
}

/// Properties that cannot identify an organisation. Any other, such as a description, might.
#[rustfmt::skip] // A table.
const IMPERSONAL_PROPERTIES: &[&str] = &[
    "confidence", "created", "created_by_ref", "id", "identity_class", "lang", "modified", "name", "object_marking_refs", "revoked",
    "sectors", "spec_version", "type", "x_cta_country",
];

/// Words used in placeholder names. "Target" is excluded because it is also a company.
#[rustfmt::skip] // A table.
const PLACEHOLDER_WORDS: &[&str] = &[
    "anonymous", "industry", "information", "organisation", "organisations", "organization", "organizations", "sector", "sectors",
    "targeted", "targeting", "undisclosed", "unknown", "unnamed", "victim", "victims",
];

/// An organisation name that may be a placeholder.
///
/// STIX requires an identity to have a name, so producers invent one to state only the sectors and countries of victims.
pub(super) enum Placeholder {
    /// Generic words and its own sectors, such as `Targeting Information` or `Energy sector`.
    Generic,
    /// `Identity (NAME)`, which reveals nothing if a campaign has that name.
    Campaign(String),
}

/// Classifies an identity's placeholder name; `None` for any other object.
fn classify_placeholder_identity(object: &Value<'_>) -> Option<Placeholder> {
    let is_impersonal = object.text_at("identity_class")? == "organization"
        && object.fields().all(|(key, _)| IMPERSONAL_PROPERTIES.contains(&key));
    if !is_impersonal {
        return None;
    }

    let name = object.text_at("name")?;
    if let Some(campaign) = name.strip_prefix("Identity (").and_then(|rest| rest.strip_suffix(')')) {
        return Some(Placeholder::Campaign(campaign.to_owned()));
    }

    let name = name.to_lowercase();
    let sectors = read_string_list(object, "sectors").join(" ").to_lowercase();
    let sectors: HashSet<&str> = split_words(&sectors).collect();
    // Beside other words, "Identity" can be part of a company's name.
    let is_generic = name == "identity"
        || split_words(&name).all(|word| PLACEHOLDER_WORDS.contains(&word) || sectors.contains(word));
    is_generic.then_some(Placeholder::Generic)
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
}
