//! The buttons of a plan's page, and where they lead.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_api::output::publish::format_totals;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::queued;
use cresset_hub::publish::response::{Outcome, PublishResponse, PublishedObject};
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};
use cresset_ui::{FormFields, Notice, PageError, PageResult, Viewer, redirect_to};

use super::{options_form, plan, source_form};
use crate::alerts::present::find_object_path_and_title;
use crate::operations::{OperatorServices, PendingPlan, SourceForm, plan_path};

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
        plan::render_plan(viewer, operations.releases.load_plan_view(reader, stored)?, form)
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
                source_form::store_options(viewer, source, &options)?;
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
        && let Err(error) = source_form::close_form(viewer, form, hold)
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
