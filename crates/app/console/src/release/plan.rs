//! The page on which a release plan (the result of a dry run) is read and confirmed. It has the plan in one sentence with
//! its exceptions, and as a matrix of units and hubs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use askama::Template;
use cresset_api::output::publish::format_totals;
use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::queued;
use cresset_hub::publish::response::{Outcome, PublishResponse, PublishedObject};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};
use cresset_ui::{FormFields, Notice, Page, PageError, PageResult, Pager, Viewer, redirect_to, render_with_status};

use super::options_form::{self, ReleaseFormChoices};
use crate::alerts::forms::find_object_path_and_title;
use crate::navigation;
use crate::objects::outline;
use crate::objects::outline::UnitRow;
use crate::operations::{
    HubPlan, NEEDS_APPROVAL, OperatorServices, PendingPlan, PlannedObject, ReleasePlanView, SourceForm,
    UnitGroupDecision, plan_path,
};

#[derive(Template)]
#[template(path = "release/plan.html")]
struct PlanPage {
    page: Page,
    form: FormFields,
    plan: ReleasePlanView,
    summary: PlanSummary,
    matrix: PlanMatrix,
    pager: Pager,
    choices: ReleaseFormChoices,
}

/// Renders a release plan, the preview of which hub would get which parts of a document.
fn render_plan(viewer: &Viewer, plan: ReleasePlanView, form: FormFields) -> PageResult {
    let context = viewer.context();

    // The table of parts (units) and recipients is paged across all objects of the plan.
    let unit_count = plan.objects.iter().map(|object| object.view.view().units().len()).sum();
    let pager = Pager::new(&form, unit_count, outline::UNITS_PER_PAGE, false);
    let matrix = PlanMatrix::new(context, &plan.objects, pager.range());

    let page = PlanPage {
        page: viewer.new_page(navigation::RELEASE, "Dry run"),
        form: options_form::prefill_form(form, &plan.stored.options),
        summary: PlanSummary::new(context, &plan.objects),
        matrix,
        pager,
        choices: ReleaseFormChoices::new(&context.hub),
        plan,
    };
    render_with_status(page.form.status(), &page)
}

/// An exception names this many of the objects that it concerns.
const TITLES_MAX: usize = 3;

/// What a person must know before they release a plan.
struct PlanSummary {
    /// The title of its object, if it has only one.
    subject: String,
    /// The strictest label of the parts that leave.
    tlp: Option<Tlp>,
    /// Each with the titles of the objects that it concerns, if the plan has several.
    exceptions: Vec<(String, String)>,
}

impl PlanSummary {
    fn new(context: &GatewayContext, objects: &[PlannedObject]) -> Self {
        let hubs = objects.iter().flat_map(|object| &object.hubs);
        let recipients = hubs.filter(|hub| hub.outcomes.iter().any(|outcome| outcome.is_released));
        let recipients = BTreeSet::from_iter(recipients.map(|hub| hub.domain.as_str()));

        // An exception that several objects share is listed once.
        let mut exceptions = Vec::new();
        let mut titles = BTreeMap::<String, Vec<String>>::new();
        for object in objects {
            let title = outline::format_heading(context, &object.view);
            for text in list_exceptions(object, &recipients) {
                if !titles.contains_key(&text) {
                    exceptions.push(text.clone());
                }
                titles.entry(text).or_default().push(title.clone());
            }
        }

        let with_titles = |text: String| {
            let concerned = titles.get(&text).filter(|_| objects.len() > 1);
            (capitalise_first_letter(text), concerned.map_or_default(|titles| abridge(titles)))
        };
        let subject = match objects {
            [object] => outline::format_heading(context, &object.view),
            _ => "What is shared".to_owned(),
        };
        let tlp = objects.iter().filter_map(find_strictest_released_tlp).max();
        Self { subject, tlp, exceptions: exceptions.into_iter().map(with_titles).collect() }
    }
}

fn abridge(titles: &[String]) -> String {
    match titles.get(..TITLES_MAX) {
        Some(first) if titles.len() > TITLES_MAX => {
            format!("{} and {} more", first.join("; "), titles.len() - TITLES_MAX)
        }
        _ => titles.join("; "),
    }
}

fn find_strictest_released_tlp(object: &PlannedObject) -> Option<Tlp> {
    // The units of one decision have the same marking, so the first stands for all.
    let released = object.hubs.iter().flat_map(|hub| &hub.outcomes).filter(|outcome| outcome.is_released);
    let positions = BTreeSet::from_iter(released.filter_map(|outcome| Some(*outcome.units.first()? as usize)));
    object.view.view().units().at(positions.iter().copied()).map(|unit| unit.marking.tlp).max()
}

/// Says what the plan's recipients do not get of an object, or get changed, and adds the warnings of the dry run.
fn list_exceptions(object: &PlannedObject, recipients: &BTreeSet<&str>) -> Vec<String> {
    if let Some(reason) = &object.not_released {
        return std::iter::once(format!("stays here: {reason}")).chain(object.warnings.iter().cloned()).collect();
    }

    let mut countries = BTreeMap::<_, Vec<String>>::new();
    for hub in object.hubs.iter().filter(|hub| recipients.contains(hub.domain.as_str())) {
        for exception in count_exceptional_units(hub) {
            countries.entry(exception).or_default().push(look_up_country_name(&hub.country));
        }
    }

    let mut sentences = Vec::new();
    for (((fate, reason), count), countries) in countries {
        sentences.push(format!("{} {fate} {}: {reason}", format_count_with_noun(count, "part"), countries.join(", ")));
    }
    sentences.extend(object.warnings.iter().cloned());
    sentences
}

/// Counts the units that a hub does not get as they are, by their fate and its reason.
fn count_exceptional_units(hub: &HubPlan) -> BTreeMap<(&'static str, String), usize> {
    let mut counts = BTreeMap::new();
    for outcome in &hub.outcomes {
        // An approval delays a part, and leaves it as it is.
        let changes = Vec::from_iter(outcome.changes.iter().copied().filter(|change| *change != NEEDS_APPROVAL));
        let key = match outcome.is_released {
            true if changes.is_empty() => continue,
            true => ("will be changed for", changes.join(", ")),
            false => ("will be withheld from", outcome.describe_rule()),
        };
        *counts.entry(key).or_default() += outcome.units.len();
    }
    counts
}

/// One page of a plan, as a table of units and hubs.
struct PlanMatrix {
    /// The objects that have units on this page.
    sections: Vec<PlanMatrixSection>,
    /// The deciding rules of the whole plan, so that their footnote numbers are the same on every page.
    reasons: Vec<PlanMatrixReason>,
    /// Names of the hubs that receive at least one unit anywhere in the plan.
    recipients: Vec<String>,
}

struct PlanMatrixSection {
    title: String,
    units: usize,
    columns: Vec<PlanMatrixColumn>,
    rows: Vec<(UnitRow, Vec<PlanMatrixCell>)>,
}

struct PlanMatrixColumn {
    country: String,
    domain: String,
    released: usize,
}

struct PlanMatrixCell {
    is_released: bool,
    /// One-based index into [`PlanMatrix::reasons`].
    reason: usize,
    class: &'static str,
}

#[derive(PartialEq, Eq)]
struct PlanMatrixReason {
    is_released: bool,
    words: String,
    /// The rule's id and its clause of the consortium agreement.
    source: String,
    changes: String,
}

impl PlanMatrix {
    /// Builds one page of a plan's table. `range` indexes the concatenated units of all objects.
    fn new(context: &GatewayContext, objects: &[PlannedObject], range: Range<usize>) -> Self {
        let mut matrix = Self { sections: Vec::new(), reasons: Vec::new(), recipients: Vec::new() };

        // Reasons and recipients come from the whole plan, so that they are the same on every page.
        for hub in objects.iter().flat_map(|object| &object.hubs) {
            for reason in hub.outcomes.iter().map(PlanMatrixReason::from_decision) {
                if !matrix.reasons.contains(&reason) {
                    matrix.reasons.push(reason);
                }
            }
            if count_released_units(hub) > 0 {
                matrix.recipients.push(look_up_country_name(&hub.country));
            }
        }
        matrix.recipients.sort();
        matrix.recipients.dedup();

        // Each object that has units within `range` gets a section.
        let mut offset = 0;
        for object in objects {
            let unit_count = object.view.view().units().len();
            let part = range.start.saturating_sub(offset)..range.end.saturating_sub(offset).min(unit_count);
            if !part.is_empty() {
                matrix.sections.push(matrix.build_section(context, object, part));
            }
            offset += unit_count;
        }
        matrix
    }

    fn build_section(&self, context: &GatewayContext, object: &PlannedObject, part: Range<usize>) -> PlanMatrixSection {
        let column = |hub: &HubPlan| PlanMatrixColumn {
            country: hub.country.clone(),
            domain: hub.domain.clone(),
            released: count_released_units(hub),
        };
        let row = |unit: UnitRow| {
            let cells = object.hubs.iter().map(|hub| self.build_cell(hub, unit.position)).collect();
            (unit, cells)
        };
        PlanMatrixSection {
            title: outline::format_heading(context, &object.view),
            units: object.view.view().units().len(),
            columns: object.hubs.iter().map(column).collect(),
            rows: outline::build_rows_in_range(context, &object.view, part).into_iter().map(row).collect(),
        }
    }

    fn build_cell(&self, hub: &HubPlan, position: usize) -> PlanMatrixCell {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let outcome = hub.outcomes.iter().find(|outcome| outcome.units.binary_search(&position).is_ok());
        let reason = outcome.map(PlanMatrixReason::from_decision);
        let number = self.reasons.iter().position(|known| Some(known) == reason.as_ref());
        PlanMatrixCell {
            is_released: reason.as_ref().is_some_and(|reason| reason.is_released),
            reason: number.map_or(0, |number| number + 1),
            class: reason.map_or("idle", |reason| reason.css_class()),
        }
    }
}

fn count_released_units(hub: &HubPlan) -> usize {
    hub.outcomes.iter().filter(|outcome| outcome.is_released).map(|outcome| outcome.units.len()).sum()
}

impl PlanMatrixReason {
    fn from_decision(outcome: &UnitGroupDecision) -> Self {
        let words = outcome.describe_rule();
        Self {
            is_released: outcome.is_released,
            words,
            source: outcome.cite_rule(),
            changes: outcome.changes.join(", "),
        }
    }

    fn css_class(&self) -> &'static str {
        match (self.is_released, self.changes.is_empty()) {
            (true, true) => "ok",
            (true, false) => "warn",
            (false, _) => "idle",
        }
    }
}

/// Carries out the form's action, if it has one. Otherwise, or if that is refused, shows the plan.
pub(super) async fn serve_plan(
    operations: OperatorServices,
    viewer: Viewer,
    id: u64,
    mut form: FormFields,
) -> PageResult {
    if form.optional_text("action").is_some() {
        viewer.require_operator()?;
    }

    let serving = viewer.look_up(move |viewer, reader| {
        let stored = operations.releases.find_plan(reader, id)?;
        match execute(&operations, viewer, reader, &stored, &mut form) {
            Ok(Some(response)) => return response,
            Ok(None) => {}
            Err(error) => form.add_service_error("", error)?,
        }
        render_plan(viewer, operations.releases.load_plan_view(reader, stored)?, form)
    });
    serving.await
}

/// The error is a refusal, which belongs into the form.
fn execute(
    OperatorServices { releases, .. }: &OperatorServices,
    viewer: &Viewer,
    reader: &Reader<'_>,
    stored: &Arc<PendingPlan>,
    form: &mut FormFields,
) -> Result<Option<PageResult>, ServiceError> {
    Ok(Some(match form.text("action") {
        "" => return Ok(None),
        "plan" => {
            let options = options_form::parse_release_options(form);
            if !form.is_valid() {
                return Ok(None);
            }
            let plan = releases.replace_plan(reader, stored, options.clone())?;
            if let Some(source) = &stored.input.form {
                options_form::store_options(viewer, source, &options)?;
            }
            redirect_to(&plan_path(plan))
        }
        answer @ ("replaces" | "new") => {
            redirect_to(&plan_path(releases.identify_list(reader, stored, answer == "new")?))
        }
        "reject" => {
            releases.pending.remove(stored.id);
            viewer.redirect_with_notice("/release", &Notice::done("The plan is discarded. Nothing was released"))
        }
        "release" => {
            let response = releases.publish_plan(reader, viewer.sign_in, stored, form.has("text_read", "yes"))?;
            leave_released_plan(viewer, reader, &response, stored.input.form.clone())
        }
        _ => Err(PageError::bad_request("That cannot be done with a plan.")),
    }))
}

/// Leads to what was released. `form` is the one in which the document was written.
fn leave_released_plan(
    viewer: &Viewer,
    reader: &Reader<'_>,
    response: &PublishResponse,
    form: Option<SourceForm>,
) -> PageResult {
    let hold = response.hold.as_ref().map(|hold| hold.id);
    if let Some(form) = &form
        && let Err(error) = options_form::close_form(viewer, form, hold)
    {
        tracing::debug!(%error, "cannot delete the form of a release; it expires within a day");
    }

    let path = match (hold, &response.objects[..]) {
        // A delayed release can still be undone on its own page.
        (Some(hold), [_]) => Some(format!("/release/reviews/{hold}")),
        (_, objects) if objects.iter().any(|object| object.outcome == Outcome::Waiting) => Some("/inbox".to_owned()),
        (_, objects) => form.and_then(|form| form.destination).or_else(|| find_object_page(reader, objects)),
    };
    viewer.redirect_with_notice(path.as_deref().unwrap_or("/release"), &describe_release(reader, &response.objects))
}

/// The page of a release's only object, if it is stored and the reader may see it.
fn find_object_page(reader: &Reader<'_>, objects: &[PublishedObject]) -> Option<String> {
    let [object] = objects else { return None };
    find_path_and_title(reader, object).map(|(path, _)| path)
}

fn describe_release(reader: &Reader<'_>, objects: &[PublishedObject]) -> Notice {
    let has = |outcome| objects.iter().any(|object| object.outcome == outcome);
    let released = objects.iter().filter(|object| object.release.is_some() && find_refusal(object).is_none());
    let released = released.filter(|object| object.outcome != Outcome::Waiting).count();
    let heading = match released {
        _ if objects.len() > 1 => format_totals(objects, 0),
        0 if has(Outcome::Waiting) => "It waits in the inbox".to_owned(),
        0 if has(Outcome::Kept) => "Stored at this hub only".to_owned(),
        0 => "Nothing was released".to_owned(),
        _ => "Released".to_owned(),
    };

    // An import of hundreds has only a few different results.
    let mut by_result = BTreeMap::<Vec<String>, Vec<&PublishedObject>>::new();
    for object in objects {
        by_result.entry(describe_object(object)).or_default().push(object);
    }

    let mut lines = Vec::new();
    for (sentences, alike) in by_result {
        if objects.len() == 1 {
            lines.extend(sentences);
            continue;
        }

        let name = match alike[..] {
            [object] => find_path_and_title(reader, object).map_or_else(|| object.uuid.clone(), |(_, title)| title),
            _ => format_count_with_noun(alike.len(), "object"),
        };
        lines.push(format!("{name}: {}", sentences.join(" ")));
    }

    let is_warning =
        released < objects.len() || objects.iter().any(|object| !object.queued.is_empty() || !object.causes.is_empty());
    Notice { heading, lines, is_warning }
}

/// The release has happened, so a failed look-up must not turn it into an error.
fn find_path_and_title(reader: &Reader<'_>, object: &PublishedObject) -> Option<(String, String)> {
    object.release.as_ref()?;
    find_object_path_and_title(reader, &object.uuid).ok().flatten()
}

fn describe_object(object: &PublishedObject) -> Vec<String> {
    let mut sentences = Vec::new();
    let causes = Vec::from_iter(object.causes.iter().map(|cause| format!("`{cause}`"))).join(", ");
    if object.outcome == Outcome::Waiting {
        return vec![format!("Waiting in the inbox. Cause: {causes}.")];
    }

    if let Some(reason) = find_refusal(object) {
        sentences.push(format!("Not released: {reason}."));
    } else {
        let hubs = object.hubs.iter().filter(|hub| !hub.released.is_empty());
        let countries = Vec::from_iter(hubs.map(|hub| look_up_country_name(&hub.country)));
        sentences.push(format!("Shared with {}.", countries.join(", ")));
        sentences.extend(queued::describe_recipients(&object.queued).iter().map(|text| format!("It is {text}.")));
    }

    if !causes.is_empty() {
        sentences.push(format!("A part of it waits in the inbox. Cause: {causes}."));
    }

    // Nothing became of the earlier versions at other hubs unless the object was logged.
    if object.release.is_some() {
        let earlier = object.earlier.iter().map(|earlier| earlier.format_summary(object));
        sentences.extend(earlier.map(|text| capitalise_first_letter(text) + "."));
    }
    sentences
}

fn find_refusal(object: &PublishedObject) -> Option<&str> {
    object.refused.as_deref().or(object.not_released.as_ref().map(|why| why.reason.as_str()))
}
