//! Reveals a matched value to one hub, and lists that hub's own objects that contain the value.

use std::sync::Arc;

use cresset_alerts::{AlertAuthor, MessageForm, MessageKind};
use cresset_analysis::pasted::{read_value, strip_port};
use cresset_hub::access::{AccessAction, AccessService, Query, Reader, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_interop::alert::TEXT_CHARS_MAX;
use cresset_interop::indicator::{indicators, misp_type};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{HubId, ObjectUuid};
use serde_json::json;

use crate::ask::{matched_positions, unknown_query_error};
use crate::records::{QueryPlaintext, RevealRecord, SentQuery};
use crate::service::{MatchingService, new_id};
use crate::values::infer_observable;
use crate::views::{LocalMatches, OwnObject, RevealForm, RevealedValue};

const REVEAL_PURPOSE: &str = "match-reveal";
const DEFAULT_TEXT: &str = "What do you know about this value?";
/// Maximum number of local objects listed for a revealed value.
const OBJECTS_MAX: usize = 20;

impl MatchingService {
    /// Publishes a matched value to one hub as TLP:AMBER+STRICT, with a request for information. A repeat resends only the request.
    ///
    /// The private query `id` has shown that the hub knows the value, without that hub learning which it is. The
    /// analyst now gives up that secrecy to ask for details. The label keeps the value within the recipient's
    /// organisation.
    pub async fn reveal_value(
        self: &Arc<Self>,
        by: &AlertAuthor,
        id: ObjectUuid,
        form: RevealForm,
    ) -> Result<RevealedValue, ServiceError> {
        // Check the question first, because the value cannot be made secret again once it is sent.
        let text = parse_request_text(&form.text)?;

        // Send the value as an object of its own, unless an earlier call has done so.
        let author = by.clone();
        let revealed = self
            .run_blocking_with_service(move |matching| matching.reveal_matched_value_once(&author, &id, &form))
            .await?;

        // The question is a separate message that refers to the published object.
        let kind = MessageKind::Request.name().to_owned();
        let about = revealed.object.clone();
        let sent = self.alerts.send_message(by, MessageForm { kind, about, text, ..MessageForm::default() }).await;
        let request = sent.map_err(|error| {
            ServiceError::from(error)
                .with_hint("the value was sent, but your question was not; fix the error and reveal the value again")
        })?;

        // Store the question's id with the query, so that its results can refer to it.
        self.run_blocking_with_service(move |matching| {
            let _asking = matching.asking.lock();
            let mut query = matching.load_sent_query(&id)?;
            for reveal in query.reveals.iter_mut().filter(|reveal| reveal.object == revealed.object) {
                reveal.request = Some(request.id.clone());
            }
            matching.records.put(&query)?;
            Ok(RevealedValue { request: Some(request.id), ..revealed })
        })
        .await
    }

    /// Publishes one value of the query `id` to a hub at which it matched, unless that hub has already been sent
    /// it.
    ///
    /// A private query shows this hub that another one knows a value, but tells that hub nothing. Revealing the value
    /// lets the two discuss it.
    fn reveal_matched_value_once(
        &self,
        by: &AlertAuthor,
        id: &ObjectUuid,
        form: &RevealForm,
    ) -> Result<RevealedValue, ServiceError> {
        // Load the query and the values that it asked about. The lock is held until the updated query is stored.
        let _asking = self.asking.lock();
        let mut query = self.load_sent_query(id)?;
        let hub = self.find_hub(&form.to)?;
        let holder = hub.to_string();
        let question = self.load_plaintext(&query)?.ok_or_else(unknown_query_error)?;
        let typed = infer_observable(&read_value(form.value.trim()));
        let is_asked = question.values.iter().any(|value| value.key == typed.key());
        let observable = if is_asked { typed } else { strip_port(typed) };

        // A typo must not reveal a value to a hub that does not already have it.
        let Some(position) = find_matched_value_position(&query, &question, &observable.key(), &holder) else {
            return Err(ServiceError::usage_error("this query did not find that value at that hub").with_hint(
                "`cresset match show` lists the matches; use `cresset publish --to` to share other values",
            ));
        };

        // If this value has gone to this hub before, and that object has not been withdrawn, send nothing new.
        let reader = self.reader(by.principal());
        let is_same_reveal = |reveal: &RevealRecord| reveal.value == position && reveal.hub == holder;
        if let Some(previous) = query.reveals.iter().find(|reveal| is_same_reveal(reveal))
            && is_still_published(&reader, previous)?
        {
            return Ok(self.describe_reveal(&observable, &holder, previous.object.clone()));
        }

        // Otherwise publish a new object, and record it in place of any earlier one.
        let object = self.send_value(&observable, hub)?;
        query.reveals.retain(|reveal| !is_same_reveal(reveal));
        let record = RevealRecord { value: position, hub: holder.clone(), object: object.hyphenated(), request: None };
        query.reveals.push(record);
        self.records.put(&query)?;

        // Note in the access log who has disclosed it.
        reader.write_access_log_entry(AccessAction::Published, &object)?;

        Ok(self.describe_reveal(&observable, &holder, object.hyphenated()))
    }

    /// Publishes a value to `hub` as a new object, and returns its id. Fails if policy withholds it from that hub.
    fn send_value(&self, value: &Observable, hub: HubId) -> Result<ObjectUuid, ServiceError> {
        self.check_can_publish()?;
        let object = new_id();
        let document = build_reveal_event(&object, value, self.now());
        let outgoing = self.plan_document_release(MISP_MEDIA_TYPE, &document, hub)?;
        outgoing.require_recipients()?;
        self.publish_planned_object(outgoing)?;
        Ok(object)
    }

    fn describe_reveal(&self, value: &Observable, holder: &str, object: String) -> RevealedValue {
        RevealedValue { value: value.to_string(), to: self.find_hub_name(holder), object, request: None }
    }
}

/// Trims the question that goes with a revealed value, and limits its length. An empty one becomes the default.
fn parse_request_text(text: &str) -> Result<String, ServiceError> {
    let text = match text.trim() {
        "" => DEFAULT_TEXT,
        text => text,
    };
    if text.chars().count() > TEXT_CHARS_MAX {
        return Err(ServiceError::usage_error(format!("the text has more than {TEXT_CHARS_MAX} characters")));
    }
    Ok(text.to_owned())
}

/// Returns whether the object that revealed a value still has a current version.
fn is_still_published(reader: &Reader<'_>, reveal: &RevealRecord) -> Result<bool, ServiceError> {
    let Ok(object) = ObjectUuid::parse_hyphenated(&reveal.object) else { return Ok(false) };
    Ok(reader.current_handle(&object)?.is_some())
}

/// Returns the position in the query of the value with this key, if it matched at the hub `holder`.
fn find_matched_value_position(query: &SentQuery, question: &QueryPlaintext, key: &str, holder: &str) -> Option<usize> {
    let position = question.values.iter().position(|value| value.key == key)?;
    let has_matched =
        query.holders.iter().any(|(id, outcome)| id == holder && matched_positions(outcome).contains(&position));
    has_matched.then_some(position)
}

/// If `about` is an object with which another hub revealed a value, returns the objects of hub `own_hub` that contain the value.
pub fn find_local_matches(
    access: &AccessService,
    own_hub: HubId,
    reader: &Reader<'_>,
    about: &ObjectUuid,
) -> Result<Option<LocalMatches>, ServiceError> {
    let reader = reader.without_red_or_authorship().for_unmarked_output();
    let Some(handle) = reader.current_handle(about)? else { return Ok(None) };
    if handle.origin == own_hub || !handle.has_purpose(REVEAL_PURPOSE) {
        return Ok(None);
    }

    // The revealed value is the object's first indicator.
    let Some(opened) = reader.open(&handle)? else { return Ok(None) };
    let schema = access.formats().schema(&opened.view().share().media_type);
    let Some(value) = indicators(schema, opened.view()).next().map(|indicator| indicator.value) else {
        return Ok(None);
    };
    list_own_objects_containing_value(&reader, own_hub, value).map(Some)
}

/// Lists the first objects of `own_hub` that contain `value`.
fn list_own_objects_containing_value(
    reader: &Reader<'_>,
    own_hub: HubId,
    value: String,
) -> Result<LocalMatches, ServiceError> {
    // List one object beyond the limit, to learn whether there are more.
    let query =
        Query { origins: vec![own_hub], terms: vec![vec![SearchTerm::Exact(value.clone())]], ..Query::default() };
    let mut objects = Vec::new();
    for listed in reader.list(&query).take(OBJECTS_MAX + 1) {
        let listed = listed?;
        let title =
            reader.describe_and_log_red_read(&listed.handle, &listed.grant)?.title.unwrap_or_default().to_owned();
        objects.push(OwnObject { uuid: listed.handle.object.uuid.hyphenated(), title });
    }

    let more = objects.len() > OBJECTS_MAX;
    objects.truncate(OBJECTS_MAX);
    Ok(LocalMatches { value, objects, more })
}

/// Builds the MISP event that carries a revealed value. `to_ids` is false, because a question is not advice to block. The value is
/// tagged as an attacker's, as it was in the other hub's offer.
fn build_reveal_event(id: &ObjectUuid, observable: &Observable, now: u64) -> Vec<u8> {
    let value = match observable {
        Observable::Service(host, port) => format!("{host}|{port}"),
        other => other.to_string(),
    };
    let attribute = json!({
        "uuid": new_id().hyphenated(), "type": misp_type(observable), "value": value, "to_ids": false,
        "Tag": [{ "name": "cresset:identifier=\"attacker\"" }],
    });
    let event = json!({ "Event": {
        "uuid": id.hyphenated(), "timestamp": now.to_string(), "info": "Revealed value", "distribution": "2",
        "Tag": [{ "name": "tlp:amber+strict" }, { "name": format!("cresset:purpose=\"{REVEAL_PURPOSE}\"") }],
        "Attribute": [attribute],
    }});
    event.to_string().into_bytes()
}
