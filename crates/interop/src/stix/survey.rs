//! The marking of each object of a document, as far as it follows from labels and from what other objects say about it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Handling, IdentifierRole, Marking, Tlp};

use super::ObjectMarkings;
use super::definition::{Definitions, colour_of};
use super::document::{Document, not_stix, strings};
use super::lattice::{strictest, widest, with};
use super::selector::{Selector, Step};
use super::validate::{is_essential, is_observable, split_id, text};
use super::values::properties;
use crate::format::{ParseError, Warning};
use crate::json::Value;
use crate::labels::{Label, Stated, printable, without_case_and_spaces};

/// Warnings of one document: every object can raise the same.
const WARNINGS_MAX: usize = 20;

/// What is known of one object.
pub(super) struct Facts<'a> {
    pub(super) id: Cow<'a, str>,
    pub(super) uuid: ObjectUuid,
    /// Of the object as a whole.
    pub(super) marking: Marking,
    /// Of properties with granular markings.
    pub(super) parts: BTreeMap<Selector, Marking>,
    /// Whether it states a TLP, or a label that cannot be read.
    pub(super) is_labelled: bool,
    /// Its own TLP, else the strictest that a label of its own or a container implies.
    pub(super) floor: Option<Tlp>,
    /// Objects that it contains.
    contains: Vec<Cow<'a, str>>,
    /// Whether it may be about a person, and no label says whose it is.
    is_personal: bool,
    /// Whether it names a victim when it is a target.
    is_identifying: bool,
}

/// The objects of a document, in order.
pub(super) struct Survey<'a> {
    pub(super) objects: Vec<Facts<'a>>,
    /// The positions of the versions of each id.
    pub(super) by_id: HashMap<Cow<'a, str>, Vec<usize>>,
    /// Ids in `created_by_ref`, each with the widest marking under which it stands there.
    pub(super) creators: BTreeMap<Cow<'a, str>, Marking>,
    /// Of the bundle: it goes wherever any object goes.
    pub(super) widest: Marking,
    /// Of what belongs to no object.
    pub(super) strictest: Marking,
    pub(super) warnings: Vec<Warning>,
}

impl Facts<'_> {
    pub(super) fn type_name(&self) -> &str {
        self.id.rsplit_once("--").map_or("", |(type_name, _)| type_name)
    }

    /// Whether it only explains the objects that use it.
    pub(super) fn is_definition(&self) -> bool {
        matches!(self.type_name(), "marking-definition" | "extension-definition")
    }

    /// The marking of everything at a path, and of all on the way to it.
    pub(super) fn covering(&self, path: &[Step]) -> Marking {
        let parts = self.parts.iter().filter(|(part, _)| part.starts_with(path) || path.starts_with(part));
        parts.fold(self.marking.clone(), |all, (_, marking)| strictest(&all, marking))
    }
}

/// What objects say about others.
#[derive(Default)]
struct Mentions<'a> {
    /// Definitions, each with the widest marking under which it is used.
    used: HashMap<Cow<'a, str>, Marking>,
    targets: HashSet<Cow<'a, str>>,
    senders: HashSet<Cow<'a, str>>,
}

impl<'a> Survey<'a> {
    pub(super) fn of(document: &Document<'_, 'a>) -> Result<Self, ParseError> {
        let mut warnings = Vec::new();
        let is_definition = |object: &Cow<'_, Value<'_>>| text(object, "type").as_deref() == Some("marking-definition");
        let definitions: Vec<_> = document.objects().filter(is_definition).map(Cow::into_owned).collect();
        let mut definitions = Definitions::of(&definitions, &mut warnings);
        // STIX gives a bundle no marking, and some producers do.
        let around =
            document.bundle().map(|bundle| ObjectMarkings::of(bundle, "bundle", &mut definitions, &mut warnings));
        let around = around.iter().flat_map(|it| it.parts.values().chain([&it.whole]));
        let around = around.fold(Stated::default(), |all, stated| stated.and(&all));
        let mut survey = Self {
            objects: Vec::new(),
            by_id: HashMap::new(),
            creators: BTreeMap::new(),
            widest: Marking::unlabelled(),
            strictest: Marking::unlabelled(),
            warnings: Vec::new(),
        };
        let (mut mentions, mut distinct) = (Mentions::default(), BTreeSet::<Marking>::new());
        for object in document.objects() {
            let id = text(&object, "id").ok_or(not_stix("an object has no `id`"))?;
            let mut stated = ObjectMarkings::of(&object, &printable(&id), &mut definitions, &mut warnings);
            stated.whole = stated.whole.and(&around);
            if stated.whole.tlp.is_none() {
                stated.whole.floor = stated.whole.floor.max(colour_in_texts(&object));
            }
            warnings.truncate(WARNINGS_MAX);
            let mut facts = facts(&object, id, &stated)?;
            // Most objects have one of a few markings, and can share its memory.
            facts.marking = distinct.get(&facts.marking).unwrap_or(&facts.marking).clone();
            distinct.insert(facts.marking.clone());
            mentions.add(&object, &facts);
            if let Some(creator) = text(&object, "created_by_ref").filter(|_| !facts.is_definition()) {
                let marking = facts.covering(&[Step::Key("created_by_ref".to_owned())]);
                survey.creators.entry(creator).and_modify(|all| *all = widest(all, &marking)).or_insert(marking);
            }
            survey.by_id.entry(facts.id.clone()).or_default().push(survey.objects.len());
            survey.objects.push(facts);
        }
        survey.warnings = warnings;
        survey.restrict_contents();
        survey.mark_definitions(&mentions);
        survey.assign_roles(&mentions);
        Ok(survey)
    }

    /// An object without a label is no wider than a report, grouping or observation that contains it.
    fn restrict_contents(&mut self) {
        for floor in [Tlp::Red, Tlp::AmberStrict, Tlp::Amber, Tlp::Green] {
            let sources = self.objects.iter_mut().filter(|facts| facts.floor == Some(floor));
            let mut open: Vec<_> = sources.flat_map(|facts| std::mem::take(&mut facts.contains)).collect();
            let mut seen = HashSet::new();
            while let Some(id) = open.pop() {
                for at in self.by_id.get(&id).filter(|_| seen.insert(id)).into_iter().flatten() {
                    if let Some(facts) = self.objects.get_mut(*at).filter(|facts| !facts.is_labelled) {
                        facts.floor = facts.floor.max(Some(floor));
                        if floor >= Tlp::Amber {
                            // Stated, so that no default for the source lifts it.
                            facts.marking = with(&facts.marking, Handling::new(floor.max(Tlp::AmberStrict)));
                        }
                        open.append(&mut facts.contains);
                    }
                }
            }
        }
    }

    /// A definition without a label goes wherever something that uses it goes.
    fn mark_definitions(&mut self, mentions: &Mentions<'_>) {
        let content = self.objects.iter().filter(|facts| facts.is_labelled || !facts.is_definition());
        let markings: BTreeSet<Marking> = content.map(|facts| facts.marking.clone()).collect();
        let all = |combine: fn(&Marking, &Marking) -> Marking| {
            markings.iter().cloned().reduce(|all, marking| combine(&all, &marking)).unwrap_or_else(Marking::unlabelled)
        };
        (self.widest, self.strictest) = (all(widest), all(strictest));
        for facts in self.objects.iter_mut().filter(|facts| facts.is_definition() && !facts.is_labelled) {
            let unused = if colour_of(&facts.id).is_some() { &self.widest } else { &self.strictest };
            // Its own marking counts only where a container has raised it.
            let own = Some(&facts.marking).filter(|own| !own.tlp_is_default && colour_of(&facts.id).is_none());
            facts.marking = mentions.used.get(&facts.id).or(own).unwrap_or(unused).clone();
        }
    }

    fn assign_roles(&mut self, mentions: &Mentions<'_>) {
        for facts in &mut self.objects {
            let is_explained = mentions.senders.contains(&facts.id) || self.creators.contains_key(&facts.id);
            if facts.is_identifying && mentions.targets.contains(&facts.id) {
                facts.marking = with_role(&facts.marking, IdentifierRole::Victim);
            } else if facts.is_personal && !is_explained {
                facts.marking = with_role(&facts.marking, IdentifierRole::Unknown);
            }
        }
    }
}

impl<'a> Mentions<'a> {
    fn add(&mut self, object: &Value<'a>, facts: &Facts<'a>) {
        let mut uses = |id: Cow<'a, str>, marking: Marking| {
            self.used.entry(id).and_modify(|all| *all = widest(all, &marking)).or_insert(marking);
        };
        let extensions = properties(object.get("extensions")).map(|(key, _)| Cow::Owned(key.to_owned()));
        // What a definition itself uses follows it only if it has a label of its own.
        if facts.is_labelled || !facts.is_definition() {
            for id in strings(object, "object_marking_refs").into_iter().chain(extensions) {
                uses(id, facts.marking.clone());
            }
        }
        for entry in object.get("granular_markings").into_iter().flat_map(Value::members) {
            text(&entry, "marking_ref").into_iter().for_each(|id| uses(id, granular_marking(facts, &entry)));
        }
        match facts.type_name() {
            "relationship" if text(object, "relationship_type").is_some_and(|it| VICTIM_RELATIONS.contains(&&*it)) => {
                self.targets.extend(text(object, "target_ref"));
            }
            "email-message" => self.senders.extend(["from_ref", "sender_ref"].iter().filter_map(|it| text(object, it))),
            _ => {}
        }
    }
}

/// Relationships whose target is a victim.
const VICTIM_RELATIONS: [&str; 2] = ["targets", "compromises"];

/// The marking of an entry of `granular_markings`: it names what it marks.
pub(super) fn granular_marking(facts: &Facts<'_>, entry: &Value<'_>) -> Marking {
    let selectors = strings(entry, "selectors").into_iter().filter_map(|text| super::selector::parse(&text));
    let marking_at = |selector: Selector| {
        let on_the_way = (1..=selector.len()).filter_map(|depth| facts.parts.get(selector.get(..depth)?));
        on_the_way.fold(facts.marking.clone(), |all, marking| strictest(&all, marking))
    };
    selectors.map(marking_at).fold(facts.marking.clone(), |all, marking| strictest(&all, &marking))
}

pub(super) fn with_role(marking: &Marking, role: IdentifierRole) -> Marking {
    with(marking, Handling { identifier_role: Some(role), ..Handling::new(Tlp::Clear) })
}

/// The role that the labels of an object state.
pub(super) fn stated_role(object: &Value<'_>) -> Option<IdentifierRole> {
    let labels = strings(object, "labels");
    labels.iter().filter_map(|label| IdentifierRole::of_tag(&without_case_and_spaces(label))).max()
}

/// The strictest TLP that the title or the text of an object names.
fn colour_in_texts(object: &Value<'_>) -> Option<Tlp> {
    let is_definition = text(object, "type").is_some_and(|name| name.ends_with("-definition"));
    let keys = ["name", "description", "abstract", "content"].into_iter().filter(|_| !is_definition);
    keys.filter_map(|key| Label::colour_in_bytes(text(object, key)?.as_bytes())).max()
}

fn facts<'a>(object: &Value<'a>, id: Cow<'a, str>, stated: &ObjectMarkings) -> Result<Facts<'a>, ParseError> {
    let (type_name, uuid) = split_id(&id).ok_or(not_stix("an object has an invalid `id`"))?;
    let (mut marking, mut parts) = (stated.at(&[])?, BTreeMap::new());
    for selector in stated.parts.keys() {
        let part = stated.at(selector)?;
        match selector.as_slice() {
            // A placeholder stands in for these, and a list can lose members.
            [Step::Key(key)] if key == "name" || key == "content" => drop(parts.insert(selector.clone(), part)),
            [Step::Key(key), _] if key == "object_refs" => drop(parts.insert(selector.clone(), part)),
            [Step::Key(key), ..] if !is_essential(type_name, key) => drop(parts.insert(selector.clone(), part)),
            _ => marking = strictest(&marking, &part),
        }
    }
    let answer = stated_role(object);
    if let Some(role) = answer.filter(|role| *role > IdentifierRole::Attacker) {
        marking = with_role(&marking, role);
    }
    let class = text(object, "identity_class").unwrap_or_default();
    let is_personal = matches!(type_name, "email-addr" | "user-account") || class == "individual";
    let contains = match type_name {
        "report" | "grouping" | "observed-data" => strings(object, "object_refs"),
        _ if is_observable(type_name) => {
            let references = properties(Some(object)).filter(|(key, _)| *key != "object_marking_refs");
            let references = references.filter(|(key, _)| key.ends_with("_ref") || key.ends_with("_refs"));
            references.flat_map(|(key, value)| value.text().into_iter().chain(strings(object, key))).collect()
        }
        _ => Vec::new(),
    };
    let is_labelled = stated.whole.tlp.is_some() || stated.whole.held.is_some();
    Ok(Facts {
        uuid,
        floor: if is_labelled { Some(marking.tlp) } else { stated.whole.floor },
        marking,
        parts,
        is_labelled,
        contains,
        is_personal: is_personal && answer.is_none(),
        // A sector or a country identifies nobody.
        is_identifying: matches!(&*class, "individual" | "organization" | "system")
            || type_name == "infrastructure"
            || (is_observable(type_name) && type_name != "software"),
        id,
    })
}
