//! Opens a joint case, and sends this hub's entries again when another hub is brought into it.
//!
//! An entry's marking names its recipients, and only its hub can change that. So each hub publishes the next version of
//! its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::intake::{IntakeOptions, prepare_document};
use cresset_hub::text::format_utc_time;
use cresset_interop::alert::{TEXT_CHARS_MAX, TITLE_CHARS_MAX};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::is_annotation_event;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use serde_json::{Value, json};

use super::draft::{CaseForm, HUBS_TAG_PREFIX, PublishDraft, format_hubs_tag, validate_text_field};
use super::notes::{find_annotated_object, list_annotations};
use crate::author::AlertAuthor;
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

    /// Follows the changes of cases and entries until it is dropped.
    pub(crate) async fn follow_case_participants(self: Arc<Self>) {
        // Whoever brought a hub in before this task first ran did not expect it to get the earlier entries.
        let follower = self.access.follower("case-participants");
        if let Err(error) = follower.skip_past_if_new() {
            tracing::warn!(%error, "hubs that join a case get no earlier entries until this hub is restarted");
            return;
        }
        follower.follow_arrivals(MISP_MEDIA_TYPE, |record| self.send_entries_to_newcomers(&record.object.uuid)).await;
    }

    /// Sends the entries of the case that has `changed`. It may also be an entry, which a hold window has kept back while
    /// a hub joined. Fails only for passing causes.
    pub(crate) fn send_entries_to_newcomers(&self, changed: &ObjectUuid) -> Result<(), ServiceError> {
        if !is_case(changed) && !is_annotation_event(changed) {
            return Ok(());
        }

        // TLP:RED is never sent on, so it need not be read.
        let reader = self.reader(&AlertAuthor::service()).without_red_or_authorship().for_internal_use();
        let entries = if is_case(changed) {
            list_annotations(&reader, changed)?.into_iter().map(|entry| entry.handle).collect()
        } else {
            Vec::from_iter(reader.current_handle(changed)?)
        };

        for entry in entries.iter().filter(|entry| self.is_published_here(entry)) {
            let Err(error) = self.send_entry_to_newcomers(&reader, entry).map_err(ServiceError::from) else { continue };
            self.publisher.check_ready().map_err(ServiceError::retryable_error)?;
            if matches!(error.kind, ErrorKind::Busy | ErrorKind::DiskFull) {
                return Err(error);
            }
            tracing::warn!(entry = %entry.object.uuid.hyphenated(), %error, "an entry of a case is not sent to further hubs");
        }
        Ok(())
    }

    fn send_entry_to_newcomers(&self, reader: &Reader<'_>, entry: &ObjectHandle) -> Result<(), AlertError> {
        let id = entry.object.uuid;
        let publisher = &self.publisher;
        let Some(opened) = reader.open(entry).map_err(ServiceError::from)? else { return Ok(()) };
        let Some(case) = find_annotated_object(reader, &opened)?.filter(is_case) else { return Ok(()) };

        let recipients = publisher.load_last_parameters(&id)?.addressing.to;
        let Some(draft) = self.draft_entry_for_more_hubs(reader, case, &opened, &recipients)? else { return Ok(()) };

        // The new version would displace a correction that is on hold, or escape the withdrawal of an input.
        if publisher.review().find_unsent(&id).map_err(ServiceError::from)?.is_some() {
            return Ok(());
        }
        publisher.check_inputs_still_hold(&id)?;

        // Intake gives the document its next version.
        let format = publisher.find_format(None);
        let (document, _) = prepare_document(publisher, format, draft.document, IntakeOptions::default(), None)
            .map_err(ServiceError::from)?;
        let parameters = publisher.resolve_parameters(&draft.query)?;
        let planned = publisher.plan_with_minimum_marking(&document, None, &parameters)?;

        // Nobody watches this release, so it must not take the text from the hubs that have it.
        let is_whole = planned.plan.hubs.iter().all(|hub| hub.view.is_none() || hub.held.is_empty());
        if planned.plan.releases_nothing() || !is_whole {
            return Err(ServiceError::usage_error("policy withholds it").into());
        }
        publisher.release_now(planned)?;
        Ok(())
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
