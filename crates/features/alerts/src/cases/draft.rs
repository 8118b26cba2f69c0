//! Drafts the document of a note or of an addition to a case from its form, and finds the hubs that may get it.
//!
//! An empty field counts as absent. The publisher checks the labels of the document against the marking of each input.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::DerivationInput;
use cresset_hub::publish::may_quote;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::text::format_utc_time;
use cresset_interop::alert::{FieldErrors, TEXT_CHARS_MAX};
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::misp::served::is_annotation_event;
use cresset_policy::MarkingClass;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::notes::{TimelineEntry, read_timeline_entries};
use crate::case_identity::{ADDITION_TITLE, NOTE_TITLE, derive_element_id, is_case, new_note_id};
use crate::error::AlertError;
use crate::forms::AlertFormParser;
use crate::service::AlertService;

/// A document that is ready for a dry run, and the options to publish it with.
#[derive(Clone, Debug)]
pub struct PublishDraft {
    /// A MISP event.
    pub document: Vec<u8>,
    /// Its recipients by domain, and its inputs.
    pub query: PublishQuery,
}

/// What a note inherits from an object that it names.
struct InheritedLimits {
    marking: Marking,
    /// The other hubs that are known to hold the object.
    holders: BTreeSet<HubId>,
}

/// What a note inherits from all the objects that it names.
struct NoteBasis {
    marking: Marking,
    holders: BTreeSet<HubId>,
    inputs: Vec<DerivationInput>,
    part_markings: Vec<Marking>,
}

/// The validated fields of a [`NoteForm`].
struct ParsedNote<'f> {
    text: &'f str,
    about: ObjectUuid,
    /// The object that is added to the case `about`.
    object: Option<ObjectUuid>,
    label: Option<Tlp>,
    replaces: Option<ObjectUuid>,
    /// The current version of the note `replaces`.
    earlier: Option<TimelineEntry>,
}

#[derive(Clone, Copy)]
struct NoteTimes {
    created: u64,
    modified: u64,
}

impl AlertService {
    /// Turns an analyst's note on a shared object, or an addition to a joint case, into a document ready to
    /// publish. A note can reveal what it talks about. So it inherits at least the top-level marking (TLP label and
    /// handling rules) of each object that it names, can go only to the hubs known to hold them all, and is
    /// withdrawn with any of them. For example, a note on a TLP:AMBER event that two hubs have is at least AMBER,
    /// and reaches no third hub.
    pub fn draft_note(&self, reader: &Reader<'_>, form: &NoteForm) -> Result<PublishDraft, AlertError> {
        let note = self.resolve_note_form(reader, form)?;

        // The author may raise the inherited label, but not lower it.
        let NoteBasis { marking, holders, inputs, part_markings } =
            self.load_restrictions_inherited_by_note(reader, &note)?;
        if note.label.is_some_and(|label| label < marking.tlp) {
            return Err(FieldErrors::of("label", format!("is weaker than the inherited {}", marking.tlp)).into());
        }
        let recipients = self.select_note_recipients(&note, &marking, holders)?;

        // An edited note keeps its id and its creation time, and by default its label.
        let id = note.replaces.unwrap_or_else(|| new_note_id(&note.about));
        let (created, default_label) = match &note.earlier {
            Some(earlier) => (earlier.at, earlier.tlp),
            None => (self.now(), Tlp::Clear),
        };
        let label = note.label.unwrap_or(default_label);

        // The marking lists the recipients, which fails for TLP:RED if they would learn of each other that way.
        let listed_hubs = self.list_hubs_for_marking(&note, &marking, label, &recipients)?;

        // If the text could quote a more restricted part of the object, the author must have chosen a label.
        self.require_label_if_parts_stricter(&note, &marking, &part_markings)?;

        // Write the note as a MISP event, with the stricter of the inherited and the chosen label.
        let mut event = build_tag_and_distribution_fields(&raise_tlp(&marking, label), &listed_hubs);
        add_note_fields(&mut event, &note, &id, NoteTimes { created, modified: self.now() });
        let mut draft = self.build_addressed_draft(&event.into(), &recipients);

        // Record the named objects as its sources, so that withdrawing one withdraws the note.
        draft.query.derived_from = Some(inputs.into_iter().collect());
        Ok(draft)
    }

    /// Drafts the unchanged next version of this hub's `entry` in a `case`, for all hubs that a new entry would reach.
    /// `None` unless those are its `recipients` and more, or if nobody but its author may widen it.
    pub(super) fn draft_entry_for_more_hubs(
        &self,
        reader: &Reader<'_>,
        case: ObjectUuid,
        opened: &AuthorisedView,
        recipients: &BTreeSet<HubId>,
    ) -> Result<Option<PublishDraft>, AlertError> {
        let id = opened.handle().object.uuid;
        let entry = self.find_replaced_note(reader, &case, &id)?;
        let object = find_added_object_id(&entry);
        let note =
            ParsedNote { text: &entry.text, about: case, object, label: None, replaces: Some(id), earlier: None };

        let NoteBasis { marking, mut holders, inputs, .. } = self.load_restrictions_inherited_by_note(reader, &note)?;
        holders.retain(|hub| allows_hub(&marking, hub));
        if holders == *recipients || !holders.is_superset(recipients) {
            return Ok(None);
        }

        // An author who chose a stricter label or fewer hubs did not write for whoever takes part in the case.
        let Some(container) = opened.view().units().first() else { return Ok(None) };
        let has_left_out_hubs = holders.difference(recipients).any(|hub| allows_hub(&container.marking, hub));
        if entry.tlp == Tlp::Red || entry.tlp != marking.tlp || has_left_out_hubs {
            return Ok(None);
        }

        // It keeps the restrictions that it has inherited before, except for the list of hubs.
        let listed_hubs = self.list_hubs_for_marking(&note, &marking, entry.tlp, &holders)?;
        let mut event = build_tag_and_distribution_fields(&marking.merge(&container.marking), &listed_hubs);
        let modified = if entry.changed { self.now() } else { entry.at };
        add_note_fields(&mut event, &note, &id, NoteTimes { created: entry.at, modified });

        let mut draft = self.build_addressed_draft(&event.into(), &holders);
        draft.query.derived_from = Some(inputs.into_iter().collect());
        Ok(Some(draft))
    }

    /// Opens the objects that a note names, and combines their limits.
    fn load_restrictions_inherited_by_note(
        &self,
        reader: &Reader<'_>,
        note: &ParsedNote<'_>,
    ) -> Result<NoteBasis, AlertError> {
        let subject = open_annotatable_object(reader, "about", &note.about)?;
        let InheritedLimits { mut marking, mut holders } =
            self.compute_inherited_marking_and_recipients("about", &subject, note.text)?;
        let mut inputs = vec![subject.handle().as_input()];
        let mut part_markings = Vec::from_iter(subject.view().units().markings().cloned());

        // An addition to a case also inherits the limits of the added object.
        if let Some(object) = &note.object {
            let added = open_annotatable_object(reader, "object", object)?;
            let limits = self.compute_inherited_marking_and_recipients("object", &added, note.text)?;
            marking = marking.merge(&limits.marking);
            holders.retain(|hub| limits.holders.contains(hub));
            inputs.push(added.handle().as_input());
            part_markings.extend(added.view().units().markings().cloned());
        }

        // A next version may still have the values that the note took from other objects.
        if let Some(id) = &note.replaces
            && let Some(earlier) = reader.current_handle(id).map_err(ServiceError::from)?
        {
            let replaced_object = note.earlier.as_ref().and_then(find_added_object_id);
            let quoted = reader.list_visible_inputs(&earlier).map_err(ServiceError::from)?;
            let quoted = quoted.iter().filter(|input| Some(input.object.uuid) != replaced_object);
            inputs.extend(quoted.map(|input| input.as_input()));
        }
        Ok(NoteBasis { marking, holders, inputs, part_markings })
    }

    /// Lists the hubs that a note's marking names. Fails if recipients of TLP:RED would learn of each other from it.
    fn list_hubs_for_marking(
        &self,
        note: &ParsedNote<'_>,
        marking: &Marking,
        label: Tlp,
        recipients: &BTreeSet<HubId>,
    ) -> Result<BTreeSet<HubId>, AlertError> {
        let mut listed_hubs = recipients.clone();
        listed_hubs.insert(self.hub.id());
        listed_hubs.retain(|hub| allows_hub(marking, hub));

        let reveals_recipients = recipients.len() > 1 && marking.releasable_to_hubs.as_ref() != Some(&listed_hubs);
        if marking.tlp.max(label) == Tlp::Red && reveals_recipients {
            let field = if note.object.is_some() { "object" } else { "about" };
            let reason = "a TLP:RED note would name its several recipients to each other; send a request";
            return Err(FieldErrors::of(field, reason).into());
        }
        Ok(listed_hubs)
    }

    /// Validates the form of a note, and loads the note that it replaces, if any.
    fn resolve_note_form<'f>(&self, reader: &Reader<'_>, form: &'f NoteForm) -> Result<ParsedNote<'f>, AlertError> {
        let mut parser = AlertFormParser::new(self.now());
        let text = form.text.trim();
        let about = parser.parse_uuid("about", &form.about);
        let about = parser.require_field("about", about).unwrap_or(ObjectUuid([0; 16]));
        let mut object = parser.parse_uuid("object", &form.object);
        let replaces = parser.parse_uuid("replaces", &form.replaces);
        let label = parser.parse_label(&form.label);

        // The next version of an addition keeps its object, unless the form names another.
        let mut earlier = None;
        if let Some(id) = &replaces {
            let entry = self.find_replaced_note(reader, &about, id)?;
            object = object.or_else(|| find_added_object_id(&entry));
            earlier = Some(entry);
        }

        let note = ParsedNote { text, about, object, label, replaces, earlier };
        check_note_content(&mut parser.faults, &note);
        parser.faults.into_result()?;
        Ok(note)
    }

    /// Narrows `holders` to the hubs that may get the note. Fails if none is left.
    fn select_note_recipients(
        &self,
        note: &ParsedNote<'_>,
        marking: &Marking,
        mut holders: BTreeSet<HubId>,
    ) -> Result<BTreeSet<HubId>, AlertError> {
        holders.retain(|hub| allows_hub(marking, hub));

        // A new version goes no further than the note that it replaces.
        if let Some(id) = &note.replaces {
            let earlier_recipients = self.publisher.find_unit_recipients(id, None)?;
            holders.retain(|hub| earlier_recipients.contains_key(hub));
        }

        if holders.is_empty() {
            return Err(no_recipient_error(note).into());
        }
        Ok(holders)
    }

    /// Requires an explicit label if the note's text could quote a part that is marked more strictly than the note.
    fn require_label_if_parts_stricter(
        &self,
        note: &ParsedNote<'_>,
        marking: &Marking,
        parts: &[Marking],
    ) -> Result<(), AlertError> {
        if note.text.is_empty() || note.label.is_some() {
            return Ok(());
        }

        if parts.iter().any(|part| is_part_stricter_than_note(part, marking, UnixSeconds(self.now()))) {
            let reason = format!(
                "the object has parts that the recipients may not have; choose {} or a stricter label to confirm that the \
                 text quotes none",
                marking.tlp
            );
            return Err(FieldErrors::of("label", reason).into());
        }
        Ok(())
    }

    pub(super) fn build_addressed_draft(&self, event: &Value, hubs: &BTreeSet<HubId>) -> PublishDraft {
        let domains = Vec::from_iter(self.list_sorted_hub_names(hubs).into_iter().map(|hub| hub.domain));
        let query = PublishQuery { to: Some(domains.join(",")), only: true, ..PublishQuery::default() };
        PublishDraft { document: json!({ "Event": event }).to_string().into_bytes(), query }
    }

    /// Works out the marking and the possible recipients that a note inherits from `object`. Errors name the form's
    /// `field`.
    ///
    /// A text may quote any part of the object, so it is marked like the strictest one, and goes only to the hubs
    /// that have that.
    fn compute_inherited_marking_and_recipients(
        &self,
        field: &str,
        object: &AuthorisedView,
        text: &str,
    ) -> Result<InheritedLimits, AlertError> {
        let units = object.view().units();
        let container = units.first().ok_or_else(|| no_such_object_error(field))?.marking.clone();
        let visible_tlp = object.grant().strictest_tlp();

        let holders = self.find_strictest_tlp_per_holder(field, object)?;

        // A label above what the author sees would reveal that hidden parts exist.
        let quotable_tlp = if text.is_empty() { container.tlp } else { visible_tlp };
        let tlp = holders.values().map(|tlp| quotable_tlp.min(*tlp)).max().unwrap_or(container.tlp);
        let holders = holders.into_iter().filter(|(_, held_tlp)| *held_tlp >= tlp).map(|(hub, _)| hub).collect();
        Ok(InheritedLimits { marking: raise_tlp(&container, tlp), holders })
    }

    /// Maps each member that holds `object` to the strictest label that it has. Only the publisher knows that exactly.
    fn find_strictest_tlp_per_holder(
        &self,
        field: &str,
        object: &AuthorisedView,
    ) -> Result<BTreeMap<HubId, Tlp>, AlertError> {
        let handle = object.handle();
        let mut holders = if self.is_published_here(handle) {
            self.publisher.find_unit_recipients(&handle.object.uuid, None)?
        } else {
            let hubs = self.publisher.find_other_holders(&handle.object.uuid).map_err(ServiceError::from)?;
            if object.grant().is_anonymous() && hubs.len() < 2 {
                return Err(FieldErrors::of(field, "the only recipient would be its source, which is withheld").into());
            }
            let visible_tlp = object.grant().strictest_tlp();
            hubs.into_iter().map(|hub| (hub, visible_tlp)).collect()
        };

        let snapshot = self.hub.membership();
        holders.retain(|hub, _| snapshot.roster.hub(hub).is_some());
        Ok(holders)
    }

    /// The note that is to be replaced. The next version keeps its time, object, label and recipients.
    fn find_replaced_note(
        &self,
        reader: &Reader<'_>,
        about: &ObjectUuid,
        id: &ObjectUuid,
    ) -> Result<TimelineEntry, AlertError> {
        let earlier = match reader.get(id).map_err(ServiceError::from)? {
            Some(note) if is_annotation_event(id) => read_timeline_entries(&self.hub, reader, about, &note)?,
            _ => Vec::new(),
        };
        match earlier.into_iter().next() {
            Some(entry) if entry.replaceable => Ok(entry),
            Some(_) => Err(FieldErrors::of("replaces", "only the hub that wrote a note can change it").into()),
            None => Err(FieldErrors::of("replaces", "there is no such note about this object").into()),
        }
    }
}

/// Fills a MISP event with a note: a `Note` element for its text, and a `Relationship` for an added object.
fn add_note_fields(event: &mut Map<String, Value>, note: &ParsedNote<'_>, id: &ObjectUuid, times: NoteTimes) {
    let title = if is_case(&note.about) { ADDITION_TITLE } else { NOTE_TITLE };
    event.insert("uuid".into(), id.hyphenated().into());
    event.insert("info".into(), title.into());
    event.insert("extends_uuid".into(), note.about.hyphenated().into());
    event.insert("published".into(), true.into());

    if !note.text.is_empty() {
        let element = build_annotation(derive_element_id(id, 1), &note.about, times, &[("note", note.text)]);
        event.insert("Note".into(), Value::Array(vec![element]));
    }

    if let Some(object) = note.object {
        let object = object.hyphenated();
        let link =
            [("relationship_type", "includes"), ("related_object_type", "Event"), ("related_object_uuid", &object)];
        let element = build_annotation(derive_element_id(id, 2), &note.about, times, &link);
        event.insert("Relationship".into(), Value::Array(vec![element]));
    }
}

/// Builds a MISP annotation of the event `about`, with `fields` after those that all annotations have.
fn build_annotation(id: ObjectUuid, about: &ObjectUuid, times: NoteTimes, fields: &[(&str, &str)]) -> Value {
    let id = id.hyphenated();
    let about = about.hyphenated();
    let created = format_misp_time(times.created);
    let modified = format_misp_time(times.modified);
    let common = [
        ("uuid", id.as_str()),
        ("object_uuid", &about),
        ("object_type", "Event"),
        ("created", &created),
        ("modified", &modified),
    ];
    common.iter().chain(fields).copied().collect()
}

/// Checks that a note has a valid text, or adds another object to a case.
fn check_note_content(faults: &mut FieldErrors, note: &ParsedNote<'_>) {
    validate_text_field(faults, "text", note.text, TEXT_CHARS_MAX);
    if note.text.is_empty() && note.object.is_none() && faults.reason("object").is_none() {
        faults.add("text", if is_case(&note.about) { "write a note, or name an object" } else { "is required" });
    }
    if note.object.is_some_and(|object| !is_case(&note.about) || object == note.about) {
        faults.add("object", "only a case takes another object");
    }
}

/// Returns the id of the object that `entry` adds to a case, if any.
fn find_added_object_id(entry: &TimelineEntry) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&entry.object.as_ref()?.id).ok()
}

/// The error for a note that no other hub may get.
fn no_recipient_error(note: &ParsedNote<'_>) -> FieldErrors {
    match note.object {
        Some(_) => {
            FieldErrors::of("object", "no other hub of the case is known to hold it; its hub has to share it with them")
        }
        None => FieldErrors::of("about", "no other hub has this object"),
    }
}

fn open_annotatable_object(reader: &Reader<'_>, field: &str, id: &ObjectUuid) -> Result<AuthorisedView, AlertError> {
    let object = reader.get(id).map_err(ServiceError::from)?.ok_or_else(|| no_such_object_error(field))?;
    if object.handle().is_auxiliary() || is_annotation_event(id) {
        return Err(FieldErrors::of(field, "is itself a note or a message; name the object that it is about").into());
    }
    // Who reads these depends on the victims in them, which a marking cannot pass on.
    if object.grant().kind() != ObjectKind::Intelligence {
        return Err(FieldErrors::of(field, "telemetry and victim notifications take no notes; send a request").into());
    }
    Ok(object)
}

fn no_such_object_error(field: &str) -> FieldErrors {
    FieldErrors::of(field, "there is no such object")
}

/// Whether the marking's list of permitted hubs, if it has one, includes `hub`.
fn allows_hub(marking: &Marking, hub: &HubId) -> bool {
    marking.releasable_to_hubs.as_ref().is_none_or(|allowed| allowed.contains(hub))
}

/// Whether a part of an object has a restriction that a note with this marking would not pass on.
fn is_part_stricter_than_note(part: &Marking, note: &Marking, now: UnixSeconds) -> bool {
    // A note's tags cannot state whom a value identifies.
    let note = MarkingClass { identifier_role: IdentifierRole::Attacker, ..MarkingClass::from(note) };
    !may_quote(&note, &MarkingClass::from(part), now)
}

fn raise_tlp(marking: &Marking, tlp: Tlp) -> Marking {
    let floor = HandlingRules { pap: marking.pap, ..HandlingRules::new(tlp) };
    Marking::stated(floor).map_or_else(|_| Marking::new(Tlp::Red), |floor| marking.merge(&floor))
}

pub(super) fn validate_text_field(faults: &mut FieldErrors, field: &str, text: &str, chars_max: usize) {
    let chars = text.chars().count();
    if chars > chars_max {
        faults.add(field, format!("has {chars} characters; at most {chars_max} are allowed"));
    }
    if text.contains(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t')) {
        faults.add(field, "must not contain control characters");
    }
}

fn format_misp_time(seconds: u64) -> String {
    format_utc_time(seconds).replace('T', " ").replace('Z', "")
}

/// A new joint case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CaseForm {
    /// The title, on one line. Required.
    pub title: String,
    /// What the case is about, as plain text.
    pub description: String,
    /// TLP: `clear`, `green`, `amber`, `amber+strict` or `red`. Required.
    pub label: String,
    /// The other hubs that take part, by country or domain. Required.
    pub to: Vec<String>,
    /// Whether the case is part of an exercise.
    pub exercise: bool,
}

/// A note on an object, or an addition to a case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NoteForm {
    /// UUID of the object or case. Required.
    pub about: String,
    /// Plain text. Required without `object`.
    pub text: String,
    /// UUID of an object to add to the case.
    pub object: String,
    /// A TLP that is stricter than the inherited one.
    pub label: String,
    /// UUID of an earlier note of this hub, of which this is the next version.
    pub replaces: String,
}

/// The beginning of the tag that names the only hubs which may have an event.
pub const HUBS_TAG_PREFIX: &str = "cresset:releasable-to-hubs=";

/// The tag that keeps an event among `hubs`. Unlike a list of recipients, it also binds their connectors and later releases.
pub fn format_hubs_tag(hubs: &BTreeSet<HubId>) -> String {
    format!("{HUBS_TAG_PREFIX}\"{}\"", join_with_commas(hubs))
}

/// The fields that give an event `marking`, and keep it among `hubs` whatever recipients are chosen later.
fn build_tag_and_distribution_fields(marking: &Marking, hubs: &BTreeSet<HubId>) -> Map<String, Value> {
    let mut tags = vec![marking.tlp.label().to_lowercase(), marking.pap.label().to_owned(), format_hubs_tag(hubs)];
    if marking.strip_attribution {
        tags.push("tlp:ex:chr".to_owned());
    }
    if marking.exercise {
        tags.push("exercise:cresset".to_owned());
    }
    tags.extend(format_condition_tags(marking));

    let mut fields = Map::new();
    fields.insert("Tag".into(), tags.iter().map(|name| json!({ "name": name })).collect());

    // In MISP, distribution 4 is one sharing group, and 0 is the own organisation only.
    if let Some(groups) = &marking.groups {
        if let Some(group) = groups.first() {
            fields.insert("distribution".into(), "4".into());
            fields.insert("SharingGroup".into(), json!({ "uuid": ObjectUuid(group.0).hyphenated() }));
        } else {
            fields.insert("distribution".into(), "0".into());
        }
    }
    fields
}

/// Writes the marking's limits on recipients, time and use as `cresset:` tags.
fn format_condition_tags(marking: &Marking) -> Vec<String> {
    let mut conditions = vec![
        ("releasable-to", marking.releasable_to.as_ref().map_or_default(join_with_commas)),
        ("not-releasable-to", join_with_commas(&marking.not_releasable_to)),
        ("not-releasable-to-hubs", join_with_commas(&marking.not_releasable_to_hubs)),
        ("not-before", marking.not_before.map_or_default(|end| format_utc_time(end.0))),
        ("destroy-by", marking.destroy_by.map_or_default(|limit| format_utc_time(limit.0))),
    ];

    // Consent to private matching and a copyright notice concern only the object's own content.
    let purposes = marking.purposes.iter().filter(|purpose| *purpose != MATCHABLE_PURPOSE);
    let licences = marking.licences.iter().filter(|licence| !licence.contains(char::is_whitespace));
    conditions.extend(purposes.map(|term| ("purpose", term.clone())));
    conditions.extend(licences.map(|term| ("licence", term.clone())));
    conditions.extend(marking.lawful_bases.iter().map(|term| ("lawful-basis", term.clone())));

    conditions.retain(|(_, value)| !value.is_empty());
    conditions.iter().map(|(predicate, value)| format!("cresset:{predicate}=\"{value}\"")).collect()
}

fn join_with_commas<T: ToString>(items: &BTreeSet<T>) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_protocol::ids::{Country, GroupId, UnixSeconds};
    use cresset_protocol::object::marking::{HandlingRules, Pap, Tlp};

    use super::*;

    #[test]
    fn every_restriction_is_read_back() {
        let hub = |byte: &str| HubId::from_hex(&byte.repeat(HubId::LEN)).unwrap();
        let country = |code| BTreeSet::from([Country::parse(code).unwrap()]);
        let hubs = BTreeSet::from([hub("ab"), hub("cd")]);
        let marking = Marking::stated(HandlingRules {
            pap: Pap::Red,
            releasable_to: Some(country("EE")),
            not_releasable_to: country("LU"),
            releasable_to_hubs: Some(hubs.clone()),
            not_releasable_to_hubs: [hub("ef")].into(),
            groups: Some([GroupId([0x11; 16])].into()),
            purposes: ["defence".to_owned()].into(),
            lawful_bases: ["gdpr-6-1-e".to_owned()].into(),
            licences: ["internal-use".to_owned()].into(),
            exercise: true,
            strip_attribution: true,
            not_before: Some(UnixSeconds(1_800_000_000)),
            destroy_by: Some(UnixSeconds(1_900_000_000)),
            ..HandlingRules::new(Tlp::AmberStrict)
        })
        .unwrap();
        let mut event = build_tag_and_distribution_fields(&marking, &hubs);
        event.insert("uuid".into(), ObjectUuid([1; 16]).hyphenated().into());
        event.insert("info".into(), "Note".into());
        assert_eq!(MispFormat.parse(json!({ "Event": event }).to_string().as_bytes()).unwrap().marking, marking);
    }
}
