//! `restSearch`: events, attributes and objects, in MISP's own JSON and in the forms that other tools read.

mod detail;
pub(super) mod download;
mod form;
mod matches;
mod results;
mod url;

use std::borrow::Cow;
use std::io::Write;
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use cresset_interop::misp::server::{Criteria, Fields, Page, Scope, ServedEvent, SightingsByAttribute};
use cresset_interop::misp::warninglist::WarningLists;
use cresset_interop::stix::{BundleWriter, EventConverter, Shared};
use serde_json::Value;

use super::asked::Asked;
use super::events::{unread, write};
use super::outlet::{Outlet, telling};
use super::refusal::Refusal;
use super::schemas;
use crate::national::authenticate::Caller;
use crate::national::contributions::ContributionError;
use crate::national::reader::{ALL_EVENTS, Listing, Reader, Shown};
use crate::national::{Side, host};
use form::{Form, Format};
use results::{Place, Results};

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
    search(side, caller, url::parameters(asked, url::positions(Scope::Events))?, Scope::Events).await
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
    search(side, caller, url::parameters(asked, url::positions(Scope::Attributes))?, Scope::Attributes).await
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
    search(side, caller, url::parameters(asked, url::positions(Scope::Objects))?, Scope::Objects).await
}

async fn search(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Fields,
    scope: Scope,
) -> Result<Response, Refusal> {
    let criteria = Criteria::read(&asked, scope, side.parts.log.now().0)?;
    let form = Form::of(&asked, scope)?;
    let criteria = if form.format.is_for_detection() { criteria.for_detection() } else { criteria };
    if form.format == Format::Suricata && !criteria.admits_indicators() {
        let message =
            "There are no rules for attributes that are deleted or have `to_ids` off. Ask for them in another format.";
        return Err(Refusal::bad_request(message));
    }
    let answer = telling(side, caller, form.surface(), move |reader, out| {
        let search = Search { reader, criteria: &criteria, form: &form };
        let page = search.run()?;
        let is_emptied_by_pap = form.format.is_for_detection() && page.is_empty() && search.is_limited_by_pap()?;
        out.headers = form.headers(page.count, page.skipped, is_emptied_by_pap);
        search.write(page, out)?;
        out.write_all(form.ending(is_emptied_by_pap).as_bytes()).map_err(unread)
    });
    answer.await
}

/// A search under way.
struct Search<'r, 'a> {
    reader: &'r Reader<'a>,
    criteria: &'r Criteria,
    form: &'r Form,
}

impl Search<'_, '_> {
    fn run(&self) -> Result<Results, Refusal> {
        let Self { reader, criteria, form } = *self;
        let mut page = Results::new(criteria, form.format);
        let mut visit = |event: Option<Shown>| -> Result<ControlFlow<()>, ContributionError> {
            let has_room = event.map_or(Ok(true), |event| self.look_into(&event, &mut page))?;
            Ok(if has_room && !page.is_too_long() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        };
        // Events are put in order by their index lines, before any is opened.
        let (order, mut ordered) = (criteria.order.as_ref().filter(|order| order.is_by_event()), Vec::new());
        reader.each_listed(self.listing(), &ALL_EVENTS, &mut |listed| {
            let line = &listed.line;
            match (criteria.may_hold(line), order) {
                (false, _) => {}
                (true, Some(order)) => ordered.push((order.key(line.fields(), line.fields()), *listed.uuid())),
                (true, None) => return visit(listed.open()?),
            }
            Ok(ControlFlow::Continue(()))
        })?;
        ordered.sort_unstable();
        for (_, uuid) in ordered {
            if visit(reader.listed(self.listing(), uuid)?)?.is_break() {
                break;
            }
        }
        if page.is_too_long() {
            return Err(Refusal::too_long());
        }
        page.finish_sorting();
        Ok(page)
    }

    /// Analysts find their organisation's drafts, as in MISP. What goes to other tools is published.
    fn listing(&self) -> Listing {
        let is_for_people = matches!(self.form.format, Format::Json | Format::Csv);
        if is_for_people && !self.criteria.asks_for_published() { Listing::WithDrafts } else { Listing::Published }
    }

    /// Whether the search would have a result if PAP allowed it.
    fn is_limited_by_pap(&self) -> Result<bool, Refusal> {
        let mut criteria = self.criteria.clone();
        (criteria.page, criteria.order) = (Page { limit: Some(1), before: 0 }, None);
        let probe = Search { reader: &self.reader.without_pap(), criteria: &criteria, form: self.form };
        Ok(!probe.run()?.is_empty())
    }

    /// Adds what an event holds to the results. Whether there is room for more on the page.
    fn look_into(&self, event: &Shown, page: &mut Results) -> Result<bool, ContributionError> {
        let Self { criteria, form, .. } = *self;
        if form.scope == Scope::Events {
            if !event.readable().any(|portion| criteria.accept_event(&self.without_listed(portion))) {
                return Ok(true);
            }
            if matches!(form.format, Format::Json | Format::Stix) {
                return self.add_event(event, page);
            }
        }
        let mut sightings = self.sightings(event)?;
        for portion in event.readable() {
            let mut portion = self.without_listed(portion);
            if form.with_sightings {
                portion.to_mut().add_sightings(&mut sightings);
            }
            if !page.add(matches::find(&portion, criteria, form, self.lists())) || page.is_too_long() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds a whole event; a large one is made when it is written.
    fn add_event(&self, event: &Shown, page: &mut Results) -> Result<bool, ContributionError> {
        match (page.place_next(), event) {
            (Place::Before, _) => Ok(true),
            (Place::Behind, _) => Ok(false),
            (Place::On, Shown::Large(_)) => {
                page.large.push((std::mem::take(&mut page.text), *event.uuid()));
                Ok(true)
            }
            // Into memory this always works.
            (Place::On, Shown::Small(_)) => {
                Ok(self.write_event(event, self.sightings(event)?, &mut page.shared, &mut page.text).is_ok())
            }
        }
    }

    fn write_event(
        &self,
        event: &Shown,
        mut sightings: SightingsByAttribute,
        shared: &mut Shared,
        out: &mut dyn Write,
    ) -> Result<(), Refusal> {
        let change = |portion: &mut ServedEvent| {
            portion.add_sightings(&mut sightings);
            if self.form.without_listed {
                self.leave_out_listed(portion);
            }
            self.criteria.narrow(portion);
            if self.criteria.metadata {
                portion.retain_metadata();
            }
            self.form.detail.event(portion, self.lists());
        };
        match self.form.format {
            Format::Stix => write_stix(event, change, shared, out),
            _ => write(event, change, &Fields::new(), out),
        }
    }

    fn write(&self, mut page: Results, out: &mut Outlet) -> Result<(), Refusal> {
        if self.form.format != Format::Stix {
            return self.write_results(&mut page, out);
        }
        let mut bundle = BundleWriter::new(out);
        self.write_results(&mut page, &mut bundle)?;
        bundle.finish(page.shared, &host(self.reader.parts())).map_err(unread)
    }

    fn write_results(&self, page: &mut Results, out: &mut dyn Write) -> Result<(), Refusal> {
        out.write_all(self.form.beginning().as_bytes()).map_err(unread)?;
        for (before, uuid) in &page.large {
            out.write_all(before).map_err(unread)?;
            // A slow client gets here much later: version and policy of now count. If it is gone, whoever asks again gets an answer without it.
            let event = self.reader.anew().listed(self.listing(), *uuid)?.ok_or_else(Refusal::stopped)?;
            self.write_event(&event, self.sightings(&event)?, &mut page.shared, out)?;
        }
        out.write_all(&page.text).map_err(unread)
    }

    fn sightings(&self, event: &Shown) -> Result<SightingsByAttribute, ContributionError> {
        let seen = if self.form.with_sightings { self.reader.current_sightings(event)? } else { Vec::new() };
        Ok(seen.into_iter().collect())
    }

    fn lists(&self) -> &WarningLists {
        self.reader.parts().publisher.checks.lists()
    }

    fn without_listed<'e>(&self, mut portion: Cow<'e, ServedEvent>) -> Cow<'e, ServedEvent> {
        if self.form.without_listed {
            self.leave_out_listed(portion.to_mut());
        }
        portion
    }

    fn leave_out_listed(&self, portion: &mut ServedEvent) {
        portion.retain(|element| detail::warnings(element, self.lists()).is_empty());
    }
}

/// Writes the STIX objects of an event, each portion as `change` leaves it.
fn write_stix(
    event: &Shown,
    mut change: impl FnMut(&mut ServedEvent),
    shared: &mut Shared,
    out: &mut dyn Write,
) -> Result<(), Refusal> {
    let mut separator = "";
    let mut write = |object: &Value| write!(out, "{}{object}", std::mem::replace(&mut separator, ",")).map_err(unread);
    let (mut converter, mut last) = (EventConverter::default(), None);
    for portion in event.portions() {
        let mut portion = portion.map_err(|_| Refusal::no_event())?.into_owned();
        change(&mut portion);
        converter.add(&portion).iter().try_for_each(&mut write)?;
        portion.retain_metadata();
        last = Some(portion);
    }
    let report = converter.finish(&last.ok_or_else(Refusal::no_event)?);
    report.shared.into_iter().for_each(|object| shared.add(object));
    report.results.iter().flatten().try_for_each(write)
}
