//! Drafts the document that opens a joint case.

use std::collections::BTreeSet;

use cresset_gateway::HubInfo;
use cresset_hub::text::format_utc_time;
use cresset_interop::alert::{TEXT_CHARS_MAX, TITLE_CHARS_MAX};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use serde_json::{Value, json};

use super::draft::{CaseForm, HUBS_TAG_PREFIX, PublishDraft, format_hubs_tag, validate_text_field};
use crate::case_identity::{DESCRIPTION_REPORT, is_case, new_case_id};
use crate::error::AlertError;
use crate::forms::AlertFormParser;
use crate::service::AlertService;

/// Lets people find cases in searches and in MISP. Programs go by the UUID.
const CASE_TAG: &str = "joint-case";

/// MISP's `analysis` of an ongoing event.
const ONGOING: &str = "1";

impl AlertService {
    /// Drafts a new case, which goes to the named hubs only.
    pub fn draft_case(&self, form: &CaseForm) -> Result<PublishDraft, AlertError> {
        let mut parser = AlertFormParser::new(self.now());
        check_case_title(&mut parser, form.title.trim());
        validate_text_field(&mut parser.faults, "description", form.description.trim(), TEXT_CHARS_MAX);
        let label = parser.parse_label(&form.label);
        let tlp = parser.require_field("label", label).unwrap_or(Tlp::Red);

        let hubs = self.resolve_recipients(&form.to, &[], &mut parser.faults).to;
        if hubs.is_empty() {
            parser.faults.add("to", "name at least one other hub");
        }
        parser.faults.into_result()?;

        let event = self.build_case_event(form, tlp, &hubs);
        Ok(self.build_addressed_draft(&event, &hubs))
    }

    /// Builds the MISP event of a new case between this hub and `hubs`.
    fn build_case_event(&self, form: &CaseForm, tlp: Tlp, hubs: &BTreeSet<HubId>) -> Value {
        let tags = self.list_case_tags(form, tlp, hubs);
        let description = form.description.trim();
        let mut reports = Vec::new();
        if !description.is_empty() {
            reports.push(json!({ "name": DESCRIPTION_REPORT, "content": description }));
        }

        json!({
            "uuid": new_case_id().hyphenated(),
            "info": form.title.trim(),
            "date": format_utc_time(self.now()).get(.."2027-01-15".len()),
            "analysis": ONGOING,
            "published": true,
            "Tag": Vec::from_iter(tags.iter().map(|name| json!({ "name": name }))),
            "EventReport": reports,
        })
    }

    /// Lists the tags of a new case. The hubs tag keeps the case among its participants in later releases too.
    fn list_case_tags(&self, form: &CaseForm, tlp: Tlp, hubs: &BTreeSet<HubId>) -> Vec<String> {
        let participants = hubs.iter().copied().chain([self.hub.id()]).collect();
        let mut tags = vec![tlp.label().to_lowercase(), CASE_TAG.to_owned(), format_hubs_tag(&participants)];
        if form.exercise {
            tags.push("exercise:cresset".to_owned());
        }
        tags
    }
}

/// Makes a drafted case name this hub and those with these domains as its participants. Other documents stay as they are.
pub fn restate_case_hubs(hub: &HubInfo, document: &mut Vec<u8>, domains: &[String]) {
    let mut parsed: Value = serde_json::from_slice(document).unwrap_or_default();
    let id = parsed.pointer("/Event/uuid").and_then(Value::as_str).unwrap_or_default();
    if !ObjectUuid::parse_hyphenated(id).is_ok_and(|id| is_case(&id)) {
        return;
    }
    let Some(tags) = parsed.pointer_mut("/Event/Tag").and_then(Value::as_array_mut) else { return };

    let snapshot = hub.membership();
    let named = snapshot.roster.hubs().iter().filter(|other| domains.contains(&other.domain));
    let participants = named.map(|other| other.id).chain([hub.id()]).collect();
    for name in tags.iter_mut().filter_map(|tag| tag.get_mut("name")) {
        if name.as_str().is_some_and(|name| name.starts_with(HUBS_TAG_PREFIX)) {
            *name = format_hubs_tag(&participants).into();
        }
    }
    *document = parsed.to_string().into_bytes();
}

/// Checks that a case's title is one short, non-empty line.
fn check_case_title(parser: &mut AlertFormParser, title: &str) {
    parser.require_field("title", Some(title).filter(|title| !title.is_empty()));
    validate_text_field(&mut parser.faults, "title", title, TITLE_CHARS_MAX);
    if title.contains(['\n', '\r']) {
        parser.faults.add("title", "must be one line");
    }
}
