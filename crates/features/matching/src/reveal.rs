//! Reveals a matched value to one hub, and lists that hub's own objects that contain the value.

use std::sync::Arc;

use cresset_alerts::{AlertAuthor, MessageForm, MessageKind};
use cresset_hub::access::{AccessAction, AccessService, Query, Reader, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_interop::alert::TEXT_CHARS_MAX;
use cresset_interop::indicator::{indicators, misp_type};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{HubId, ObjectUuid};
use serde_json::json;

use crate::entry::untyped;
use crate::records::RevealRecord;
use crate::results::{matches_of, no_query};
use crate::service::{MatchingService, new_id};
use crate::views::{LocalMatches, OwnObject, RevealForm, RevealedValue};

const REVEAL_PURPOSE: &str = "match-reveal";
const DEFAULT_TEXT: &str = "What do you know about this value?";
/// Maximum number of local objects listed for a revealed value.
const OBJECTS_MAX: usize = 20;

impl MatchingService {
    /// Publishes a matched value to one hub as TLP:AMBER+STRICT, with a request for information. A repeat resends only the request.
    pub async fn reveal(
        self: &Arc<Self>,
        by: &AlertAuthor,
        id: ObjectUuid,
        form: RevealForm,
    ) -> Result<RevealedValue, ServiceError> {
        let text = Some(form.text.trim()).filter(|text| !text.is_empty()).unwrap_or(DEFAULT_TEXT).to_owned();
        if text.chars().count() > TEXT_CHARS_MAX {
            return Err(ServiceError::usage(format!("the text has more than {TEXT_CHARS_MAX} characters")));
        }
        let author = by.clone();
        let revealed = self.blocking(move |matching| matching.publish_value(&author, &id, &form)).await?;
        let kind = MessageKind::Request.name().to_owned();
        let about = revealed.object.clone();
        let sent = self.alerts.send_message(by, MessageForm { kind, about, text, ..MessageForm::default() }).await;
        let request = sent.map_err(|error| {
            ServiceError::from(error)
                .hint("the value was sent, but your question was not; fix the error and reveal the value again")
        })?;
        self.blocking(move |matching| {
            let _asking = matching.asking.lock();
            let mut asked = matching.asked(&id)?;
            for reveal in asked.reveals.iter_mut().filter(|reveal| reveal.object == revealed.object) {
                reveal.request = Some(request.id.clone());
            }
            matching.records.put(&asked)?;
            Ok(RevealedValue { request: Some(request.id), ..revealed })
        })
        .await
    }

    fn publish_value(
        &self,
        by: &AlertAuthor,
        id: &ObjectUuid,
        form: &RevealForm,
    ) -> Result<RevealedValue, ServiceError> {
        let _asking = self.asking.lock();
        let mut asked = self.asked(id)?;
        let hub = self.find_hub(&form.to)?;
        let question = self.question(&asked)?.ok_or_else(no_query)?;
        let observable = untyped(form.value.trim());
        let key = observable.key();
        let holder = hub.to_string();
        let has = |position: &usize| {
            asked.holders.iter().any(|(id, outcome)| *id == holder && matches_of(outcome).contains(position))
        };
        // A typo must not reveal a value to a hub that does not already have it.
        let position = question.values.iter().position(|value| value.key == key).filter(has).ok_or_else(|| {
            ServiceError::usage("this query did not find that value at that hub")
                .hint("`cresset match show` lists the matches; use `cresset publish --to` to share other values")
        })?;
        let reader = self.reader(by.principal());
        let revealed = |object: String| RevealedValue {
            value: observable.to_string(),
            to: self.name_of(&holder),
            object,
            request: None,
        };
        let is_it = |reveal: &RevealRecord| reveal.value == position && reveal.hub == holder;
        if let Some(before) = asked.reveals.iter().find(|reveal| is_it(reveal))
            && let Ok(object) = ObjectUuid::parse_hyphenated(&before.object)
            && reader.current(&object)?.is_some()
        {
            return Ok(revealed(before.object.clone()));
        }
        self.check_ready()?;
        let object = new_id();
        let outgoing = self.plan_document(MISP_MEDIA_TYPE, &event(&object, &observable, self.now()), hub)?;
        outgoing.recipients()?;
        asked.reveals.retain(|reveal| !is_it(reveal));
        self.release(outgoing)?;
        let record = RevealRecord { value: position, hub: holder.clone(), object: object.hyphenated(), request: None };
        asked.reveals.push(record);
        self.records.put(&asked)?;
        reader.record(AccessAction::Published, &object)?;
        Ok(revealed(object.hyphenated()))
    }
}

/// If `about` is an object with which another hub revealed a value, returns the objects of hub `me` that contain the value.
pub fn holding(
    access: &AccessService,
    me: HubId,
    reader: &Reader<'_>,
    about: &ObjectUuid,
) -> Result<Option<LocalMatches>, ServiceError> {
    let reader = reader.for_related_objects().unmarked();
    let handle = reader.current(about)?.filter(|handle| handle.origin != me && handle.has_purpose(REVEAL_PURPOSE));
    let Some(opened) = handle.map(|handle| reader.open(&handle)).transpose()?.flatten() else { return Ok(None) };
    let schema = access.formats().schema(&opened.view().share().media_type);
    let Some(value) = indicators(schema, opened.view()).next().map(|indicator| indicator.value) else {
        return Ok(None);
    };
    let query = Query { origins: vec![me], terms: vec![vec![SearchTerm::Exact(value.clone())]], ..Query::default() };
    let mut objects = Vec::new();
    for listed in reader.list(&query).take(OBJECTS_MAX + 1) {
        let listed = listed?;
        let title = reader.describe(&listed.handle, &listed.grant)?.title.unwrap_or_default().to_owned();
        objects.push(OwnObject { uuid: listed.handle.object.uuid.hyphenated(), title });
    }
    let more = objects.len() > OBJECTS_MAX;
    objects.truncate(OBJECTS_MAX);
    Ok(Some(LocalMatches { value, objects, more }))
}

/// Builds the MISP event that carries a revealed value. `to_ids` is false, because a question is not advice to block. The value is
/// tagged as an attacker's, as it was in the other hub's offer.
fn event(id: &ObjectUuid, observable: &Observable, now: u64) -> Vec<u8> {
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
