//! Drafts the document of a case or a note, and finds the hubs that may get it.

use std::collections::BTreeSet;

use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::may_quote;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::text::time;
use cresset_interop::alert::{FieldErrors, TEXT_CHARS_MAX, TITLE_CHARS_MAX};
use cresset_interop::misp::server::is_annotation_event;
use cresset_policy::MarkingClass;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use serde_json::{Value, json};

use super::forms::{CaseForm, NoteForm};
use super::identity::{ADDITION_TITLE, DESCRIPTION_REPORT, NOTE_TITLE, element_id, is_case, new_case_id, new_note_id};
use super::labels::{hubs_tag, label_fields};
use super::notes::entries;
use super::views::TimelineEntry;
use crate::compose::AlertFormParser;
use crate::error::AlertError;
use crate::service::AlertService;

/// Lets people find cases in searches and in MISP. Programs go by the UUID.
const CASE_TAG: &str = "joint-case";
/// MISP's `analysis` of an ongoing event.
const ONGOING: &str = "1";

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

impl AlertService {
    /// Drafts a new case, which goes to the named hubs only.
    pub fn draft_case(&self, form: &CaseForm) -> Result<PublishDraft, AlertError> {
        let mut parser = AlertFormParser::new(self.now());
        let title = form.title.trim();
        let description = form.description.trim();
        parser.required("title", Some(title).filter(|title| !title.is_empty()));
        check_text(&mut parser.faults, "title", title, TITLE_CHARS_MAX);
        if title.contains(['\n', '\r']) {
            parser.faults.add("title", "must be one line");
        }
        check_text(&mut parser.faults, "description", description, TEXT_CHARS_MAX);
        let label = parser.label(&form.label);
        let tlp = parser.required("label", label).unwrap_or(Tlp::Red);
        let hubs = self.address(&form.to, &[], &mut parser.faults).to;
        if hubs.is_empty() {
            parser.faults.add("to", "name at least one other hub");
        }
        parser.faults.into_result()?;
        let participants = hubs.iter().copied().chain([self.hub.id()]).collect();
        let tags = [tlp.label().to_lowercase(), CASE_TAG.to_owned(), hubs_tag(&participants)].into_iter();
        let tags = tags.chain(form.exercise.then(|| "exercise:cresset".to_owned()));
        let report = (!description.is_empty()).then(|| json!({ "name": DESCRIPTION_REPORT, "content": description }));
        let event = json!({
            "uuid": new_case_id().hyphenated(),
            "info": title,
            "date": time(self.now()).get(.."2027-01-15".len()),
            "analysis": ONGOING,
            "published": true,
            "Tag": Vec::from_iter(tags.map(|name| json!({ "name": name }))),
            "EventReport": Vec::from_iter(report),
        });
        Ok(self.addressed_draft(&event, &hubs))
    }

    /// Drafts a note, or an addition to a case. It is marked at least as strictly as each object that it names, can go only to the
    /// hubs that are known to hold them all, and is withdrawn with any of them.
    pub fn draft_note(&self, reader: &Reader<'_>, form: &NoteForm) -> Result<PublishDraft, AlertError> {
        let mut parser = AlertFormParser::new(self.now());
        let text = form.text.trim();
        let about = parser.uuid("about", &form.about);
        let about = parser.required("about", about).unwrap_or(ObjectUuid([0; 16]));
        let object = parser.uuid("object", &form.object);
        let replaces = parser.uuid("replaces", &form.replaces);
        let label = parser.label(&form.label);
        let earlier = replaces.map(|id| self.replaced(reader, &about, &id)).transpose()?;
        let added = earlier.as_ref().and_then(|entry| ObjectUuid::parse_hyphenated(&entry.object.as_ref()?.id).ok());
        let object = object.or(added);
        check_text(&mut parser.faults, "text", text, TEXT_CHARS_MAX);
        if text.is_empty() && object.is_none() && parser.faults.reason("object").is_none() {
            parser.faults.add("text", if is_case(&about) { "write a note, or name an object" } else { "is required" });
        }
        if object.is_some_and(|object| !is_case(&about) || object == about) {
            parser.faults.add("object", "only a case takes another object");
        }
        parser.faults.into_result()?;

        let subject = open(reader, "about", &about)?;
        let InheritedLimits { mut marking, mut holders } = self.inherited("about", &subject, text)?;
        let mut inputs = vec![subject.handle().as_input()];
        let mut parts = Vec::from_iter(subject.view().units().markings().cloned());
        if let Some(object) = &object {
            let added = open(reader, "object", object)?;
            let limits = self.inherited("object", &added, text)?;
            marking = marking.merge(&limits.marking);
            holders.retain(|hub| limits.holders.contains(hub));
            inputs.push(added.handle().as_input());
            parts.extend(added.view().units().markings().cloned());
        }
        if label.is_some_and(|label| label < marking.tlp) {
            return Err(FieldErrors::of("label", format!("is weaker than the inherited {}", marking.tlp)).into());
        }
        holders.retain(|hub| marking.releasable_to_hubs.as_ref().is_none_or(|allowed| allowed.contains(hub)));
        if let Some(id) = &replaces {
            let reached = self.publisher.holders(id, None)?;
            holders.retain(|hub| reached.contains_key(hub));
        }
        if holders.is_empty() {
            let (field, reason) = match object {
                Some(_) => {
                    ("object", "no other hub of the case is known to hold it; its hub has to share it with them")
                }
                None => ("about", "no other hub has this object"),
            };
            return Err(FieldErrors::of(field, reason).into());
        }
        let id = replaces.unwrap_or_else(|| new_note_id(&about));
        let created = earlier.as_ref().map_or_else(|| self.now(), |entry| entry.at);

        let mut allowed = holders.clone();
        allowed.insert(self.hub.id());
        allowed.retain(|hub| marking.releasable_to_hubs.as_ref().is_none_or(|named| named.contains(hub)));
        let chosen = label.or(earlier.map(|entry| entry.tlp)).unwrap_or(Tlp::Clear);
        // The marking lists the recipients, and those of TLP:RED must not learn of each other.
        if marking.tlp.max(chosen) == Tlp::Red
            && holders.len() > 1
            && marking.releasable_to_hubs.as_ref() != Some(&allowed)
        {
            let reason = "a TLP:RED note would name its several recipients to each other; send a request";
            return Err(FieldErrors::of(if object.is_some() { "object" } else { "about" }, reason).into());
        }
        if !text.is_empty()
            && label.is_none()
            && parts.iter().any(|part| is_stricter(part, &marking, UnixSeconds(self.now())))
        {
            let reason = format!(
                "the object has parts that the recipients may not have; choose {} or a stricter label to confirm that the \
                 text quotes none",
                marking.tlp
            );
            return Err(FieldErrors::of("label", reason).into());
        }
        let marking = raised(&marking, chosen);
        let mut event = label_fields(&marking, &allowed);
        let element = |number: u8, fields: &[(&str, &str)]| {
            let id = element_id(&id, number).hyphenated();
            let about = about.hyphenated();
            let [created, modified] = [created, self.now()].map(misp_time);
            let common = [
                ("uuid", id.as_str()),
                ("object_uuid", &about),
                ("object_type", "Event"),
                ("created", &created),
                ("modified", &modified),
            ];
            Value::Array(vec![common.iter().chain(fields).copied().collect()])
        };
        event.insert("uuid".into(), id.hyphenated().into());
        event.insert("info".into(), if is_case(&about) { ADDITION_TITLE } else { NOTE_TITLE }.into());
        event.insert("extends_uuid".into(), about.hyphenated().into());
        event.insert("published".into(), true.into());
        if !text.is_empty() {
            event.insert("Note".into(), element(1, &[("note", text)]));
        }
        if let Some(object) = object.map(|object| object.hyphenated()) {
            let link =
                [("relationship_type", "includes"), ("related_object_type", "Event"), ("related_object_uuid", &object)];
            event.insert("Relationship".into(), element(2, &link));
        }
        let mut draft = self.addressed_draft(&event.into(), &holders);
        draft.query.derived_from = Some(inputs.into_iter().collect());
        Ok(draft)
    }

    fn addressed_draft(&self, event: &Value, hubs: &BTreeSet<HubId>) -> PublishDraft {
        let domains = Vec::from_iter(self.names_of(hubs).into_iter().map(|hub| hub.domain));
        let query = PublishQuery { to: Some(domains.join(",")), only: true, ..PublishQuery::default() };
        PublishDraft { document: json!({ "Event": event }).to_string().into_bytes(), query }
    }

    /// A text may quote any part of the object, so it is marked like the strictest one, and goes only to the hubs that have that.
    fn inherited(&self, field: &str, shown: &AuthorisedView, text: &str) -> Result<InheritedLimits, AlertError> {
        let handle = shown.handle();
        let units = shown.view().units();
        let container = units.first().ok_or_else(|| absent(field))?.marking.clone();
        let visible = shown.grant().strictest_tlp();
        let mut holders = if self.is_published_here(handle) {
            self.publisher.holders(&handle.object.uuid, None)?
        } else {
            let hubs = self.publisher.fellow_holders(&handle.object.uuid).map_err(ServiceError::from)?;
            if shown.grant().is_anonymous() && hubs.len() < 2 {
                return Err(FieldErrors::of(field, "the only recipient would be its source, which is withheld").into());
            }
            hubs.into_iter().map(|hub| (hub, visible)).collect()
        };
        let snapshot = self.hub.membership();
        holders.retain(|hub, _| snapshot.roster.hub(hub).is_some());
        // A label above what the author sees would reveal that hidden parts exist.
        let quoted = if text.is_empty() { container.tlp } else { visible };
        let tlp = holders.values().map(|tlp| quoted.min(*tlp)).max().unwrap_or(container.tlp);
        let holders = holders.into_iter().filter(|(_, held)| *held >= tlp).map(|(hub, _)| hub).collect();
        Ok(InheritedLimits { marking: raised(&container, tlp), holders })
    }

    /// The note that is to be replaced. The next version keeps its time, object, label and recipients.
    fn replaced(&self, reader: &Reader<'_>, about: &ObjectUuid, id: &ObjectUuid) -> Result<TimelineEntry, AlertError> {
        let shown = reader.get(id).map_err(ServiceError::from)?.filter(|_| is_annotation_event(id));
        let earlier = shown.map(|shown| entries(&self.hub, reader, about, &shown)).transpose()?.unwrap_or_default();
        match earlier.into_iter().next() {
            Some(entry) if entry.replaceable => Ok(entry),
            Some(_) => Err(FieldErrors::of("replaces", "only the hub that wrote a note can change it").into()),
            None => Err(FieldErrors::of("replaces", "there is no such note about this object").into()),
        }
    }
}

fn open(reader: &Reader<'_>, field: &str, id: &ObjectUuid) -> Result<AuthorisedView, AlertError> {
    let shown = reader.get(id).map_err(ServiceError::from)?.ok_or_else(|| absent(field))?;
    if shown.handle().is_reference() || is_annotation_event(id) {
        return Err(FieldErrors::of(field, "is itself a note or a message; name the object that it is about").into());
    }
    // Who reads these depends on the victims in them, which a marking cannot pass on.
    if shown.grant().kind() != ObjectKind::Intelligence {
        return Err(FieldErrors::of(field, "telemetry and victim notifications take no notes; send a request").into());
    }
    Ok(shown)
}

fn absent(field: &str) -> FieldErrors {
    FieldErrors::of(field, "there is no such object")
}

/// Whether a part of an object has a restriction that a note with this marking would not pass on.
fn is_stricter(part: &Marking, note: &Marking, now: UnixSeconds) -> bool {
    // A note's tags cannot state whom a value identifies.
    let note = MarkingClass { identifier_role: IdentifierRole::Attacker, ..MarkingClass::from(note) };
    !may_quote(&note, &MarkingClass::from(part), now)
}

fn raised(marking: &Marking, tlp: Tlp) -> Marking {
    let floor = HandlingRules { pap: marking.pap, ..HandlingRules::new(tlp) };
    Marking::stated(floor).map_or_else(|_| Marking::new(Tlp::Red), |floor| marking.merge(&floor))
}

fn check_text(faults: &mut FieldErrors, field: &str, text: &str, chars_max: usize) {
    let chars = text.chars().count();
    if chars > chars_max {
        faults.add(field, format!("has {chars} characters; at most {chars_max} are allowed"));
    }
    if text.contains(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t')) {
        faults.add(field, "must not contain control characters");
    }
}

fn misp_time(seconds: u64) -> String {
    time(seconds).replace('T', " ").replace('Z', "")
}
