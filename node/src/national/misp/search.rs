//! `restSearch`: events, attributes and objects, in MISP's own JSON and in the forms that other tools read.

mod form;
mod results;

use std::borrow::Cow;
use std::io::Write;
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use cresset_interop::misp::server::{Criteria, EventName, Fields, Scope, ServedEvent, SightingsByAttribute, is_true};
use cresset_interop::misp::warninglist::WarningLists;
use cresset_provenance::StoreError;
use serde_json::Value;

use super::ANSWER_BYTES_MAX;
use super::asked::Asked;
use super::events::{unread, write};
use super::outlet::{Outlet, telling};
use super::refusal::Refusal;
use super::schemas;
use crate::national::authenticate::Caller;
use crate::national::reader::{Reader, Shown};
use crate::national::{Side, host};
use form::{Form, Format};
use results::{Place, Results, find, find_event};

pub(super) use form::RESULT_COUNT;

/// Events that are what is asked for, or in which something is.
#[utoipa::path(
    method(get, post),
    path = "/events/restSearch",
    tag = "Search",
    request_body = schemas::Filters,
    responses((status = 200, description = "In the form that `returnFormat` names.", content((schemas::Searched = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn events(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    search(side, caller, asked, Scope::Events).await
}

/// Attributes, whatever event they stand in.
#[utoipa::path(
    method(get, post),
    path = "/attributes/restSearch",
    tag = "Search",
    request_body = schemas::Filters,
    responses((status = 200, description = "In the form that `returnFormat` names.", content((schemas::Searched = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn attributes(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    search(side, caller, asked, Scope::Attributes).await
}

/// Objects, whatever event they stand in.
#[utoipa::path(
    method(get, post),
    path = "/objects/restSearch",
    tag = "Search",
    request_body = schemas::Filters,
    responses((status = 200, description = "In the form that `returnFormat` names.", content((schemas::Searched = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn objects(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    search(side, caller, asked, Scope::Objects).await
}

async fn search(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Asked,
    scope: Scope,
) -> Result<Response, Refusal> {
    let form = Form::of(&asked.fields, scope)?;
    let criteria = Criteria::read(&asked.fields, scope, side.parts.now().0)?;
    let is_without_listed = is_true(asked.fields.get("enforceWarninglist"));
    let answer = telling(side, caller, form.surface(), move |reader, out| {
        let search = Search { reader, criteria, form, is_without_listed };
        let mut page = Results::default();
        reader.index(&mut |record, entry| {
            let event = if search.criteria.may_hold(&entry) { reader.content(record)? } else { None };
            let has_room = event.map_or(Ok(true), |event| search.look_into(&event, &mut page))?;
            let goes_on = has_room && page.bytes() <= ANSWER_BYTES_MAX;
            Ok(if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        if page.bytes() > ANSWER_BYTES_MAX {
            return Err(Refusal::too_long());
        }
        out.headers = search.form.headers(page.count);
        search.write(page, out)
    });
    answer.await
}

/// A search under way.
struct Search<'r, 'a> {
    reader: &'r Reader<'a>,
    criteria: Criteria,
    form: Form,
    is_without_listed: bool,
}

impl Search<'_, '_> {
    /// Adds what an event holds to the results. Whether there is room for more on the page.
    fn look_into(&self, event: &Shown, page: &mut Results) -> Result<bool, StoreError> {
        let Self { criteria, form, .. } = self;
        let of_events = form.scope == Scope::Events;
        if of_events && !event.readable().any(|portion| criteria.accept_event(&self.without_listed(portion))) {
            return Ok(true);
        }
        match (form.format, event) {
            (Format::Json, _) if of_events => return self.add_event(event, page),
            // Its report names all of it: that is made of one portion, or not at all.
            (Format::Stix, Shown::Large(_)) if of_events => {
                let place = page.place_next(criteria.page, form.format);
                page.is_too_long = place == Place::On;
                return Ok(place == Place::Before);
            }
            _ => {}
        }
        let mut sightings = self.sightings(event)?;
        for portion in event.readable() {
            let mut portion = self.without_listed(portion);
            if form.with_sightings {
                portion.to_mut().add_sightings(&mut sightings);
            }
            let found = match form.format {
                Format::Stix if of_events => find_event(portion.into_owned(), criteria),
                _ => find(&portion, criteria, form),
            };
            if !page.add(found, criteria.page, form.format) || page.bytes() > ANSWER_BYTES_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds a whole event; a large one is made when it is written.
    fn add_event(&self, event: &Shown, page: &mut Results) -> Result<bool, StoreError> {
        match (page.place_next(self.criteria.page, self.form.format), event) {
            (Place::Before, _) => Ok(true),
            (Place::Behind, _) => Ok(false),
            (Place::On, Shown::Large(_)) => {
                page.large.push((std::mem::take(&mut page.text), *event.uuid()));
                Ok(true)
            }
            // Into memory this always works.
            (Place::On, Shown::Small(_)) => Ok(self.write_event(event, self.sightings(event)?, &mut page.text).is_ok()),
        }
    }

    fn write_event(
        &self,
        event: &Shown,
        mut sightings: SightingsByAttribute,
        out: &mut dyn Write,
    ) -> Result<(), Refusal> {
        let change = |portion: &mut ServedEvent| {
            portion.add_sightings(&mut sightings);
            if self.is_without_listed {
                self.leave_out_listed(portion);
            }
            portion.retain(|element| self.criteria.accept_deleted(element));
            if self.criteria.metadata {
                portion.retain_metadata();
            }
        };
        write(event, change, &Fields::new(), out)
    }

    fn write(&self, page: Results, out: &mut Outlet) -> Result<(), Refusal> {
        out.write_all(self.form.beginning().as_bytes()).map_err(unread)?;
        for (before, uuid) in &page.large {
            out.write_all(before).map_err(unread)?;
            // A slow client gets here much later: version and policy of now count. If it is gone, whoever asks again gets an answer without it.
            let event = self.reader.anew().event(EventName::Uuid(*uuid))?.ok_or_else(Refusal::stopped)?;
            self.write_event(&event, self.sightings(&event)?, out)?;
        }
        let end = page.end(&self.form, &host(self.reader.parts()));
        out.write_all(&end).map_err(unread)
    }

    fn sightings(&self, event: &Shown) -> Result<SightingsByAttribute, StoreError> {
        let seen = if self.form.with_sightings { self.reader.sightings(event.uuid())? } else { Vec::new() };
        Ok(seen.into_iter().collect())
    }

    fn without_listed<'e>(&self, mut portion: Cow<'e, ServedEvent>) -> Cow<'e, ServedEvent> {
        if self.is_without_listed {
            self.leave_out_listed(portion.to_mut());
        }
        portion
    }

    fn leave_out_listed(&self, portion: &mut ServedEvent) {
        portion.retain(|element| !is_listed(self.reader.parts().checks.lists(), element));
    }
}

/// Whether an attribute is on a warning list.
fn is_listed(lists: &WarningLists, attribute: &Fields) -> bool {
    let text = |key: &str| attribute.get(key).and_then(Value::as_str);
    text("type").zip(text("value")).is_some_and(|(type_name, value)| !lists.find(type_name, value).is_empty())
}
