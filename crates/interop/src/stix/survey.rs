//! Computes the marking of each object in a document from its labels and from the objects that refer to it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::OBJECT_MARKINGS_MAX;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use jiff::Timestamp;

use super::anonymous::{Placeholder, placeholder};
use super::document::{StixDocument, not_stix, strings};
use super::inheritance::{self, InheritanceNode};
use super::lattice::{restriction, strictest, unrestricted, widest, with};
use super::links::{self, ReferenceKind, StixReference};
use super::meanings::MarkingDefinitions;
use super::object_markings::{ObjectMarkings, restricting};
use super::selector::{Selector, Step};
use super::stored::OutsideObjects;
use super::validate::{is_essential, is_observable, split_id, text, time};
use super::values::properties;
use super::versions::VersionGroups;
use super::well_known::{colour_of, is_well_known};
use crate::format::{ParseError, Warning};
use crate::json::Value;
use crate::labelling::{StatedHandling, printable, without_case_and_spaces};
use crate::signs;

/// Maximum number of warnings per document, since every object can raise the same one.
const WARNINGS_MAX: usize = 20;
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
    is_foreign: bool,
    modified: Option<Timestamp>,
    stated: Rc<StatedHandling>,
    /// A minimum marking imposed from outside the object.
    imposed: Option<Marking>,
    /// The restriction that it has, or will have through the objects that it depends on.
    restriction: Option<Tlp>,
    links: Vec<StixReference<'a>>,
    creator: Option<Cow<'a, str>>,
    /// Whether it may describe a person, and no label states the identifier role.
    is_personal: bool,
    /// Whether it would identify a victim if it were targeted.
    is_identifying: bool,
    placeholder: Option<Placeholder>,
}

/// The analysed objects of a document in order, followed by the outside objects that affect it.
pub(super) struct MarkingAnalysis<'a> {
    pub(super) objects: Vec<ObjectAnalysis<'a>>,
    /// The number of objects that belong to the document.
    own: usize,
    /// The positions of the versions of each id, ascending.
    pub(super) by_id: HashMap<Cow<'a, str>, Vec<usize>>,
    /// The `created_by_ref` ids in the document, each with the least restrictive marking of any such reference.
    pub(super) creators: BTreeMap<Cow<'a, str>, Marking>,
    /// The least restrictive marking. The bundle gets it, so that it accompanies every object.
    pub(super) widest: Marking,
    /// The strictest marking, used for data that belongs to no object.
    pub(super) strictest: Marking,
    /// The marking definitions that hold an object of the document for review.
    pub(super) unreadable: BTreeSet<String>,
    pub(super) warnings: Vec<Warning>,
}

impl ObjectAnalysis<'_> {
    pub(super) fn type_name(&self) -> &str {
        &self.type_name
    }

    pub(super) fn is_definition(&self) -> bool {
        matches!(self.type_name(), "marking-definition" | "extension-definition")
    }

    /// The strictest marking of the value at `path`, its ancestors and its descendants.
    pub(super) fn covering(&self, path: &[Step]) -> Marking {
        let parts = self.parts.iter().filter(|(part, _)| part.starts_with(path) || path.starts_with(part));
        parts.fold(self.marking.clone(), |all, (_, marking)| strictest(&all, marking))
    }

    /// Whether it is an unlabelled definition, which is shared wherever the objects that use it are.
    fn follows_users(&self) -> bool {
        self.is_definition() && !self.is_labelled
    }
}

/// Facts collected from the references between objects.
#[derive(Default)]
struct ObjectMentions<'a> {
    /// Each use of a definition: its id, the using object's position, and the limits of the properties that it marks.
    used: Vec<(Cow<'a, str>, usize, Option<Marking>)>,
    targets: HashSet<Cow<'a, str>>,
    senders: HashSet<Cow<'a, str>>,
    /// The names of campaigns.
    campaigns: HashSet<Cow<'a, str>>,
}

struct ObjectAnalyser<'a> {
    definitions: MarkingDefinitions,
    markings: StatedMarkingCache,
    mentions: ObjectMentions<'a>,
    objects: Vec<ObjectAnalysis<'a>>,
    marked_properties: usize,
    warnings: Vec<Warning>,
}

/// Interns markings, because most objects have one of only a few.
#[derive(Default)]
struct StatedMarkingCache(BTreeMap<Rc<StatedHandling>, Marking>);

impl StatedMarkingCache {
    fn of(&mut self, stated: &StatedHandling) -> Result<(Rc<StatedHandling>, Marking), ParseError> {
        if let Some((known, marking)) = self.0.get_key_value(stated) {
            return Ok((known.clone(), marking.clone()));
        }
        if self.0.len() == MARKINGS_MAX {
            return Err(ParseError::TooMany { what: "different markings", max: MARKINGS_MAX });
        }
        let (stated, marking) = (Rc::new(stated.clone()), stated.marking()?);
        self.0.insert(stated.clone(), marking.clone());
        Ok((stated, marking))
    }
}

impl<'a> MarkingAnalysis<'a> {
    /// `imposed` holds the markings that the document's objects received after parsing, in document order.
    pub(super) fn of(
        document: &StixDocument<'_, 'a>,
        outside: &OutsideObjects<'a>,
        imposed: &[Marking],
    ) -> Result<Self, ParseError> {
        let mut definitions = MarkingDefinitions::new(outside.answers.clone(), outside.ignores_missing);
        let mut warnings = Vec::new();
        for object in document.objects().chain(outside.objects.iter().map(|it| Cow::Borrowed(&it.value))) {
            definitions.add(&object, &mut warnings);
            warnings.truncate(WARNINGS_MAX);
        }
        // STIX defines no markings for bundles, but some producers add them.
        let around =
            document.bundle().map(|bundle| ObjectMarkings::of(bundle, "bundle", &mut definitions, &mut warnings));
        let around = around.iter().flat_map(|it| it.parts.values().chain([&it.whole]));
        let around = around.fold(StatedHandling::default(), |all, stated| stated.and(&all));
        let (markings, mentions, objects) = Default::default();
        let mut reader = ObjectAnalyser { definitions, markings, mentions, objects, marked_properties: 0, warnings };
        let labelled = HashSet::<Cow<'a, str>>::from_iter(document.labelled());
        let mut imposed = imposed.iter();
        for object in document.objects() {
            let id = text(&object, "id").ok_or(not_stix("an object has no `id`"))?;
            split_id(&id).ok_or(not_stix("an object has an invalid `id`"))?;
            reader.add(&object, &around, labelled.contains(&id), false, imposed.next())?;
        }
        let own = reader.objects.len();
        let unreadable = reader.definitions.take_unreadable();
        let mut warnings = std::mem::take(&mut reader.warnings);
        let nothing = StatedHandling::default();
        for object in &outside.objects {
            let around = if object.is_skipped { &around } else { &nothing };
            reader.add(&object.value, around, object.has_publisher_label, object.is_foreign, object.floor)?;
        }
        // Keep these warnings, because an object outside the document may be why it is held for review.
        warnings.extend(reader.warnings.into_iter().filter(|it| matches!(it, Warning::MissingDefinition { .. })));
        let mut by_id = HashMap::<_, Vec<_>>::new();
        (0..).zip(&reader.objects).for_each(|(at, facts)| by_id.entry(facts.id.clone()).or_default().push(at));
        let widest = Marking::unlabelled();
        let strictest = Marking::unlabelled();
        let creators = BTreeMap::new();
        let mut survey =
            Self { objects: reader.objects, own, by_id, creators, widest, strictest, unreadable, warnings };
        let versions = survey.versions(&HashSet::new());
        let heirs = (!outside.objects.is_empty()).then(|| survey.versions(&survey.heirs()));
        survey.inherit(heirs.as_ref().unwrap_or(&versions), &mut reader.markings)?;
        survey.impose();
        survey.release_skipped(outside);
        versions.share(&mut survey.objects, |facts| &mut facts.marking);
        survey.find_creators();
        survey.mark_definitions(&reader.mentions);
        survey.assign_roles(&reader.mentions);
        Ok(survey)
    }

    pub(super) fn own(&self) -> &[ObjectAnalysis<'a>] {
        self.objects.get(..self.own).unwrap_or_default()
    }

    pub(super) fn outside(&self) -> &[ObjectAnalysis<'a>] {
        self.objects.get(self.own..).unwrap_or_default()
    }

    /// Whether a recipient of `from` might not receive `id`. Always true within the document, as detectors have yet to run.
    pub(super) fn may_be_hidden(&self, id: &str, from: &ObjectAnalysis<'_>) -> bool {
        let Some(versions) = self.by_id.get(id) else { return false };
        let is_stricter = |target: &ObjectAnalysis<'_>| {
            !from.marking.at_least_as_strict_as(&target.marking) || target.restriction > restriction(&from.marking)
        };
        let mut targets = versions.iter().take(VERSIONS_COMPARED).filter_map(|at| self.objects.get(*at));
        versions.first().is_some_and(|at| *at < self.own)
            || versions.len() > VERSIONS_COMPARED
            || targets.any(is_stricter)
    }

    /// The document's unlabelled members and creators. They inherit within it, whatever their stored versions state.
    fn heirs(&self) -> HashSet<&str> {
        let links = self.own().iter().flat_map(|facts| &facts.links);
        let links = links.filter(|link| matches!(link.relation, ReferenceKind::Member | ReferenceKind::Creator));
        let named: HashSet<&str> = links.map(|link| &*link.target).collect();
        let open = self.own().iter().filter(|facts| !facts.has_own_label);
        open.map(|facts| &*facts.id).filter(|id| named.contains(id)).collect()
    }

    /// Groups the versions of each id. For ids in `heirs`, stored versions with their own label form a separate group.
    fn versions(&self, heirs: &HashSet<&str>) -> VersionGroups {
        let version = |at: &usize| {
            self.objects.get(*at).map(|facts| (*at, facts.modified, facts.has_own_label && !facts.is_foreign))
        };
        let groups = self.by_id.iter().flat_map(|(id, all)| {
            let versions = all.iter().filter_map(version);
            let (apart, others): (Vec<_>, Vec<_>) =
                versions.partition(|(at, _, has_label)| *has_label && *at >= self.own && heirs.contains(&**id));
            [apart, others]
        });
        VersionGroups::of(self.objects.len(), groups)
    }

    /// Applies inherited markings to objects without their own label.
    fn inherit(&mut self, versions: &VersionGroups, markings: &mut StatedMarkingCache) -> Result<(), ParseError> {
        let node = |id: &str| self.by_id.get(id)?.first().map(|at| versions.of_id(*at));
        let mut graph = inheritance::InheritanceGraph::new(self.objects.len());
        for (at, facts) in self.objects.iter().enumerate().filter(|(_, facts)| !facts.is_definition()) {
            let description = InheritanceNode {
                type_name: facts.type_name(),
                stated: match facts.is_foreign {
                    true => markings.of(&restricting(&facts.stated))?.0,
                    false => facts.stated.clone(),
                },
                is_foreign: facts.is_foreign,
                has_own_label: facts.has_own_label,
                is_personal: facts.is_personal,
                imposed: facts.imposed.as_ref().and_then(restriction),
            };
            let links = facts.links.iter().filter_map(|link| Some((node(&link.target)?, link)));
            graph.add(versions.node(at), versions.of_id(at), description, links);
        }
        let outcomes = graph.solve(&mut |stated| Ok(markings.of(stated)?.0))?;
        for (at, facts) in self.objects.iter_mut().enumerate() {
            let Some(outcome) = outcomes.get(versions.node(at)) else { continue };
            facts.restriction = outcome.restriction;
            if facts.has_own_label || facts.is_definition() {
                continue;
            }
            let inherited = outcome.inherited.as_ref();
            let mut stated = inherited.map_or_else(|| StatedHandling::clone(&facts.stated), |it| facts.stated.and(it));
            if outcome.floor > stated.tlp.max(stated.floor) && at < self.own && self.warnings.len() < WARNINGS_MAX {
                let place = printable(&facts.id);
                self.warnings.extend(outcome.floor.map(|floor| Warning::NamedByRestricted { place, floor }));
            }
            stated.floor = stated.floor.max(outcome.floor);
            facts.floor = stated.floor.max(stated.tlp);
            (facts.stated, facts.marking) = markings.of(&stated)?;
        }
        Ok(())
    }

    /// Applies imposed markings. Skips unlabelled definitions, and uses only the identifier role of a default marking.
    fn impose(&mut self) {
        for facts in self.objects.iter_mut().filter(|facts| !facts.follows_users()) {
            facts.marking = match &facts.imposed {
                Some(imposed) if !imposed.tlp_is_default => strictest(&facts.marking, imposed),
                Some(imposed) => {
                    imposed.identifier_role.iter().fold(facts.marking.clone(), |it, role| with_role(&it, *role))
                }
                None => continue,
            };
        }
    }

    /// A skipped object cannot get the publisher's label, so its missing label must not restrict objects that refer to it.
    fn release_skipped(&mut self, outside: &OutsideObjects<'_>) {
        for (facts, object) in self.objects.iter_mut().skip(self.own).zip(&outside.objects) {
            if object.is_skipped && facts.marking.tlp_is_default && restriction(&facts.marking).is_none() {
                facts.marking = unrestricted();
            }
        }
    }

    fn find_creators(&mut self) {
        let property = [Step::Key("created_by_ref".to_owned())];
        for facts in self.objects.iter().take(self.own) {
            if let Some(creator) = &facts.creator {
                let marking = facts.covering(&property);
                self.creators.entry(creator.clone()).and_modify(|all| *all = widest(all, &marking)).or_insert(marking);
            }
        }
    }

    /// Gives each unlabelled definition the least restrictive marking of the objects that use it.
    fn mark_definitions(&mut self, mentions: &ObjectMentions<'_>) {
        let content = self.own().iter().filter(|facts| !facts.follows_users());
        let markings: BTreeSet<Marking> = content.map(|facts| facts.marking.clone()).collect();
        let all = |combine: fn(&Marking, &Marking) -> Marking| {
            markings.iter().cloned().reduce(|all, marking| combine(&all, &marking)).unwrap_or_else(Marking::unlabelled)
        };
        (self.widest, self.strictest) = (all(widest), all(strictest));
        let mut used = HashMap::<&str, Marking>::new();
        for (id, user, limits) in &mentions.used {
            let Some(user) = self.objects.get(*user) else { continue };
            let marking = limits.as_ref().map_or_else(|| user.marking.clone(), |it| strictest(&user.marking, it));
            used.entry(id).and_modify(|all| *all = widest(all, &marking)).or_insert(marking);
        }
        for facts in self.objects.iter_mut().filter(|facts| facts.follows_users()) {
            let unused = if is_well_known(&facts.id) { &self.widest } else { &self.strictest };
            let own = Some(&facts.marking).filter(|own| !own.tlp_is_default && colour_of(&facts.id).is_none());
            facts.marking = used.get(&*facts.id).or(own).unwrap_or(unused).clone();
        }
    }

    fn assign_roles(&mut self, mentions: &ObjectMentions<'_>) {
        let creators: HashSet<_> = self.objects.iter().filter_map(|facts| facts.creator.clone()).collect();
        for facts in &mut self.objects {
            let is_explained = mentions.senders.contains(&facts.id) || creators.contains(&facts.id);
            let is_anonymous = match &facts.placeholder {
                Some(Placeholder::Generic) => true,
                Some(Placeholder::Campaign(name)) => mentions.campaigns.contains(name.as_str()),
                None => false,
            };
            if facts.is_identifying && !is_anonymous && mentions.targets.contains(&facts.id) {
                facts.marking = with_role(&facts.marking, IdentifierRole::Victim);
            } else if facts.is_personal && !is_explained {
                facts.marking = with_role(&facts.marking, IdentifierRole::Unknown);
            }
        }
    }
}

/// Maximum number of stored versions compared for each reference.
const VERSIONS_COMPARED: usize = 8;

impl<'a> ObjectAnalyser<'a> {
    fn add(
        &mut self,
        object: &Value<'a>,
        around: &StatedHandling,
        has_publisher_label: bool,
        is_foreign: bool,
        imposed: Option<&Marking>,
    ) -> Result<(), ParseError> {
        let id = text(object, "id").unwrap_or_default();
        let type_name = text(object, "type").unwrap_or_default();
        let stated = ObjectMarkings::of(object, &printable(&id), &mut self.definitions, &mut self.warnings);
        self.warnings.truncate(WARNINGS_MAX);
        let mut whole = stated.whole.and(around);
        let is_labelled = whole.tlp.is_some() || whole.held.is_some();
        if whole.tlp.is_none() {
            whole.floor = whole.floor.max(colour_in_texts(object));
        }
        let mut parts = BTreeMap::new();
        for (selector, part) in stated.parts {
            if is_removable(&type_name, &selector) {
                let limits =
                    StatedHandling { tlp: part.tlp.or(Some(Tlp::Clear)), pap: part.pap.or(Some(Pap::Clear)), ..part };
                parts.insert(selector, self.markings.of(&limits)?.1);
            } else {
                whole = whole.and(&if selector.is_empty() { part } else { restricting(&part) });
            }
        }
        self.marked_properties += parts.len();
        if self.marked_properties > MARKED_PROPERTIES_MAX {
            return Err(ParseError::TooMany { what: "properties with a granular marking", max: MARKED_PROPERTIES_MAX });
        }
        let answer = stated_role(object);
        whole.role = whole.role.max(answer.filter(|role| *role > IdentifierRole::Attacker));
        let (stated, marking) = self.markings.of(&whole)?;
        let class = text(object, "identity_class").unwrap_or_default();
        let is_personal = matches!(&*type_name, "email-addr" | "user-account") || class == "individual";
        let facts = ObjectAnalysis {
            uuid: split_id(&id).map_or(ObjectUuid([0; 16]), |(_, uuid)| uuid),
            marking,
            is_labelled,
            has_own_label: is_labelled && !has_publisher_label,
            floor: None,
            is_foreign,
            modified: time(object, "modified"),
            stated,
            imposed: imposed.cloned(),
            restriction: None,
            links: links::of(object, &type_name, &parts),
            parts,
            creator: text(object, "created_by_ref").filter(|_| !is_foreign && !type_name.ends_with("-definition")),
            is_personal: is_personal && answer.is_none(),
            // A sector or a country identifies nobody.
            is_identifying: matches!(&*class, "individual" | "organization" | "system")
                || type_name == "infrastructure"
                || (is_observable(&type_name) && type_name != "software"),
            placeholder: (type_name == "identity").then(|| placeholder(object)).flatten(),
            id,
            type_name,
        };
        self.mentions.add(object, &facts, self.objects.len());
        self.objects.push(facts);
        Ok(())
    }
}

/// Whether an object can be shared without the selected part. Names and content get placeholders, and lists can shrink.
fn is_removable(type_name: &str, selector: &[Step]) -> bool {
    match selector {
        [Step::Key(key)] if key == "name" || key == "content" => true,
        [Step::Key(key), _] if key == "object_refs" => true,
        [Step::Key(key), ..] => !is_essential(type_name, key),
        _ => false,
    }
}

impl<'a> ObjectMentions<'a> {
    fn add(&mut self, object: &Value<'a>, facts: &ObjectAnalysis<'a>, at: usize) {
        let relation = text(object, "relationship_type").filter(|_| facts.type_name() == "relationship");
        if relation.is_some_and(|it| VICTIM_RELATIONS.contains(&&*it)) {
            self.targets.extend(text(object, "target_ref"));
        }
        let extensions = properties(object.get("extensions")).map(|(key, _)| Cow::Owned(key.to_owned()));
        // A definition's own marking references count as uses only if it has its own label.
        if !facts.follows_users() {
            self.used
                .extend(strings(object, "object_marking_refs").into_iter().chain(extensions).map(|id| (id, at, None)));
        }
        for entry in object.get("granular_markings").into_iter().flat_map(Value::members) {
            self.used
                .extend(text(&entry, "marking_ref").map(|id| (id, at, Some(selected_limits(&facts.parts, &entry)))));
        }
        if facts.type_name() == "campaign" && !facts.is_foreign {
            self.campaigns.extend(text(object, "name"));
        }
        if facts.type_name() == "email-message" && !facts.is_foreign {
            self.senders.extend(["from_ref", "sender_ref"].iter().filter_map(|it| text(object, it)));
        }
    }
}

const VICTIM_RELATIONS: [&str; 2] = ["targets", "compromises"];

/// The combined limits of everything that a granular marking selects. They also apply to the entry, which names those parts.
pub(super) fn selected_limits(parts: &BTreeMap<Selector, Marking>, entry: &Value<'_>) -> Marking {
    let selectors = Vec::from_iter(strings(entry, "selectors").iter().filter_map(|text| super::selector::parse(text)));
    let paths =
        selectors.iter().flat_map(|selector| (1..=selector.len()).filter_map(move |depth| selector.get(..depth)));
    let limits = paths.filter_map(|path| parts.get(path)).cloned();
    limits.reduce(|all, limits| strictest(&all, &limits)).unwrap_or_else(unrestricted)
}

pub(super) fn with_role(marking: &Marking, role: IdentifierRole) -> Marking {
    with(marking, HandlingRules { identifier_role: Some(role), ..HandlingRules::new(Tlp::Clear) })
}

pub(super) fn stated_role(object: &Value<'_>) -> Option<IdentifierRole> {
    let labels = strings(object, "labels");
    labels.iter().filter_map(|label| IdentifierRole::of_tag(&without_case_and_spaces(label))).max()
}

/// The strictest TLP clearly stated in an object's text, which the publisher's label must not undercut. Other signs are read later.
fn colour_in_texts(object: &Value<'_>) -> Option<Tlp> {
    let is_definition = text(object, "type").is_some_and(|name| name.ends_with("-definition"));
    let keys = ["name", "description", "abstract", "content"].into_iter().filter(|_| !is_definition);
    let has_tlp = |text: &Cow<'_, str>| text.as_bytes().windows(3).any(|word| word.eq_ignore_ascii_case(b"tlp"));
    keys.filter_map(|key| signs::in_text(&text(object, key).filter(has_tlp)?).tlp).max()
}
