//! The actions on selected values: report them as seen, take them to a case or an event, or export them.
//!
//! Indicator tables and the results of look-ups all post here. Only a sighting, which never leaves the hub then, is taken on TLP:RED.

use std::collections::{BTreeSet, HashSet};

use axum::Router;
use axum::http::{HeaderMap, header};
use axum::routing::post;
use cresset_analysis::export::{ResultExportFormat, select_output_target};
use cresset_analysis::lookup::{LookupRequest, look_up_values};
use cresset_analysis::pages::indicators::{
    IndicatorFilter, IndicatorList, ListedIndicator, TICKED_REPORT_PREFIX, find_indicators, find_indicators_by_object,
};
use cresset_analysis::sightings::store_console_sightings;
use cresset_gateway::limits::pad_search_latency;
use cresset_hub::inputs::DerivationInputs;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use cresset_ui::text::{defang, format_count_with_noun};
use cresset_ui::{
    Form, FormFields, Notice, PageError, PageResult, Viewer, parse_local_path, parse_object_id, redirect_to,
};
use tokio::time::Instant;

const VALUES_MAX: usize = 10_000;
const VALUE_BYTES_MAX: usize = 8 << 10;
const OBJECTS_MAX: usize = 1_000;
/// How many values a notice names.
const NAMED_MAX: usize = 5;
const CONFINED: &str = "Values are not copied if they have an embargo or other limits that the copy would lose, or are known only as victims or context.";
const AMBER_PAP: &str = "Their source has PAP:AMBER, as stated or by default, so they are not blocked now. Your event's answer on blocking replaces that for its copies.";

/// The distinct values of a form, and the objects in which they were selected, if it says so.
#[derive(Clone)]
struct Selection {
    values: Vec<String>,
    objects: Vec<ObjectUuid>,
    /// Whether `objects` are reports that were ticked one by one.
    has_ticked_reports: bool,
    includes_red: bool,
}

pub(crate) fn routes() -> Router {
    Router::new().route("/values/act", post(act_on_values)).route("/values/filter", post(apply_filter))
}

/// Returns to a table, with the typed filter encrypted in its address.
async fn apply_filter(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    let path = parse_local_path(fields.text("back")).ok_or_else(PageError::not_found)?;
    redirect_to(&IndicatorFilter::from_request(&viewer, &fields)?.to_address(&path))
}

async fn act_on_values(viewer: Viewer, headers: HeaderMap, Form { fields, .. }: Form) -> PageResult {
    let started = Instant::now();
    let selection = Selection::from_form(&fields)?;
    let response = match fields.text("action") {
        "csv" => export_as_csv(&viewer, selection, &fields).await,
        "seen" => report_sightings(&viewer, &selection, &find_return_path(&fields, &headers)).await,
        "case" | "event" => open_prefilled_form(&viewer, &selection, &fields).await,
        _ => Err(PageError::bad_request("The form does not say what to do with the values.")),
    };

    // The response time must not reveal that hidden objects have a value.
    pad_search_latency(started).await;
    response
}

/// The page that has sent the form.
fn find_return_path(fields: &FormFields, headers: &HeaderMap) -> String {
    let referrer = headers.get(header::REFERER).and_then(|value| value.to_str().ok());
    parse_local_path(fields.text("back"))
        .or_else(|| parse_local_path(referrer?))
        .unwrap_or_else(|| "/search".to_owned())
}

impl Selection {
    fn from_form(fields: &FormFields) -> Result<Self, PageError> {
        let mut known = HashSet::new();
        let includes_red = fields.has("action", "seen") && !fields.text("red_values").is_empty();
        let boxes = fields.pairs().filter(|(name, _)| *name == "values" || (includes_red && *name == "red_values"));
        let lines = boxes.flat_map(|(_, text)| text.lines()).map(str::trim);
        let distinct = lines.filter(|line| !line.is_empty() && known.insert(*line)).take(VALUES_MAX + OBJECTS_MAX + 1);
        let (reports, values): (Vec<&str>, Vec<&str>) =
            distinct.partition(|line| line.starts_with(TICKED_REPORT_PREFIX));
        let values = Vec::from_iter(values.into_iter().map(str::to_owned));
        if values.len() > VALUES_MAX || values.iter().any(|value| value.len() > VALUE_BYTES_MAX) {
            let message = format!("Select at most {VALUES_MAX} values, each of at most {VALUE_BYTES_MAX} bytes.");
            return Err(PageError::bad_request(message));
        }

        let ticked = reports.iter().filter_map(|line| line.strip_prefix(TICKED_REPORT_PREFIX));
        let objects = fields.text("objects").split_whitespace().chain(ticked).take(OBJECTS_MAX).map(parse_object_id);
        Ok(Self {
            values,
            objects: objects.collect::<Result<_, _>>()?,
            has_ticked_reports: !reports.is_empty(),
            includes_red,
        })
    }

    /// Finds the indicators for each value, the best last, for an action that only operators may take.
    async fn look_up_for_operator(&self, viewer: &Viewer) -> Result<Vec<Vec<ListedIndicator>>, PageError> {
        viewer.require_operator()?;
        if self.values.is_empty() {
            return Err(nothing_selected_error());
        }

        let context = viewer.context().clone();
        let Self { values, objects, includes_red, .. } = self.clone();
        let found = viewer.read(move |reader| {
            let reader = reader.with_red_if(includes_red);
            Ok(find_indicators_by_object(&context, &reader, &objects, &values)?)
        });
        found.await
    }
}

fn nothing_selected_error() -> PageError {
    PageError::bad_request("No value is selected.").with_hint("Go back, and tick at least one.")
}

/// Exports the selected indicators, or without a selection all that the table's filter accepts.
///
/// The rows come from the reader for CSV and never from the form, so policy decides on each of them.
async fn export_as_csv(
    viewer: &Viewer,
    Selection { values, objects, .. }: Selection,
    fields: &FormFields,
) -> PageResult {
    if values.is_empty() && objects.is_empty() {
        return Err(nothing_selected_error());
    }

    let filter = IndicatorFilter::from_request(viewer, fields)?;
    let context = viewer.context().clone();
    let export = viewer.read_for_output(select_output_target(Some(ResultExportFormat::Csv)), move |reader| {
        let mut list = if values.is_empty() {
            IndicatorList::load(&context, reader, objects, filter)?
        } else {
            let found = find_indicators(&context, reader, &objects, &values)?;
            IndicatorList::from_entries(found.into_iter().flatten().collect())
        };
        list.prefer_reports_for_detection(&context, reader)?;
        list.download_as_csv(&context, reader)
    });
    export.await
}

/// Reports a sighting of each value on each of its reports, and returns to the page with the values that got none.
async fn report_sightings(viewer: &Viewer, selection: &Selection, path: &str) -> PageResult {
    let takes_sighting = |entry: &&ListedIndicator| {
        entry.takes_sightings && (!selection.has_ticked_reports || selection.objects.contains(&entry.object()))
    };

    // Two spellings of a value have the same targets.
    let mut sighted = BTreeSet::new();
    let mut skipped = Vec::new();
    for (value, found) in selection.values.iter().zip(selection.look_up_for_operator(viewer).await?) {
        let targets = BTreeSet::from_iter(
            found.iter().filter(takes_sighting).map(|entry| (entry.object(), entry.indicator.uuid)),
        );
        if targets.is_empty() {
            skipped.push(defang(value));
        } else {
            sighted.insert(targets);
        }
    }

    let new = store_console_sightings(viewer, sighted.iter().flatten().copied().collect())?;
    let stored = sighted.iter().filter(|targets| targets.iter().any(|target| new.contains(target))).count();
    viewer.redirect_with_notice(path, &describe_sightings(stored, sighted.len() - stored, &skipped))
}

fn describe_sightings(stored: usize, repeated: usize, skipped: &[String]) -> Notice {
    let mut lines = Vec::new();
    if stored > 0 {
        lines.push("The hubs that have the values are told, as far as their markings allow.".to_owned());
    }
    if repeated > 0 {
        lines.push(format!("You had just reported {} already.", format_count_with_noun(repeated, "value")));
    }
    if !skipped.is_empty() {
        let count = format_count_with_noun(skipped.len(), "value");
        let named = skipped.get(..NAMED_MAX).unwrap_or(skipped).join(", ");
        let rest = if skipped.len() > NAMED_MAX { " and others" } else { "" };
        lines.push(format!("For {count}, no indicator takes a sighting: {named}{rest}."));
    }

    let heading = format!("Recorded {}", format_count_with_noun(stored, "sighting"));
    Notice { heading, lines, is_warning: !skipped.is_empty() }
}

/// Opens the editor of an event, or the form for an addition to a case. The values take their labels with them.
async fn open_prefilled_form(viewer: &Viewer, selection: &Selection, fields: &FormFields) -> PageResult {
    let found = Vec::from_iter(selection.look_up_for_operator(viewer).await?.into_iter().map(|mut all| all.pop()));
    let text_tlp = Tlp::ALL.into_iter().find(|tlp| fields.has("text_label", tlp) && found.iter().any(Option::is_none));
    let confined =
        find_confined_values(viewer, selection, &found, text_tlp.is_some(), fields.has("action", "case")).await?;
    let copied = Vec::from_iter(selection.values.iter().zip(&found).filter(|(value, _)| !confined.contains(*value)));
    if copied.is_empty() {
        return Err(PageError::bad_request(CONFINED).with_hint("Go back, and add their object to a case instead."));
    }

    let markings = || copied.iter().filter_map(|(_, entry)| Some(&entry.as_ref()?.indicator.marking));
    let tlp = markings().map(|marking| marking.tlp).chain(text_tlp).max();
    let is_exercise = markings().any(|marking| marking.exercise);

    let mut form = FormFields::default();
    let mut lines = Vec::new();
    let path = if fields.has("action", "event") {
        // The editor gives an event the labels of its text, if they are stricter than its author's.
        lines.extend(tlp.filter(|tlp| *tlp > Tlp::Clear).map(|tlp| tlp.label().to_owned()));
        lines.extend(markings().any(|marking| marking.pap == Pap::Red).then(|| Pap::Red.label().to_owned()));
        form.set_value("tags", if is_exercise { "exercise:cresset" } else { "" });
        "/write"
    } else {
        lines.extend(is_exercise.then(|| "From an exercise:".to_owned()));
        form.set_value("quoted_label", tlp.map_or("", Tlp::label));

        // An input would make the note a part of the exercise.
        let sources = copied.iter().filter_map(|(_, entry)| entry.as_ref());
        let real_sources = sources.filter(|entry| !entry.indicator.marking.exercise);
        let inputs = DerivationInputs::from_iter(real_sources.map(ListedIndicator::as_input));
        form.set_value("quoted_objects", inputs.to_string());
        "/notes/new"
    };

    lines.extend(copied.iter().map(|(value, _)| (*value).clone()));
    form.set_value("text", lines.join("\n"));
    viewer.save_draft(&mut form)?;

    let address = format!("{path}?draft={}", form.text("draft"));
    let has_amber_pap = fields.has("action", "event") && markings().any(|marking| marking.pap == Pap::Amber);
    match describe_copy(confined.len(), has_amber_pap) {
        Some(notice) => viewer.redirect_with_notice(&address, &notice),
        None => redirect_to(&address),
    }
}

/// What the author must know about the copied values, if anything.
fn describe_copy(left_out: usize, has_amber_pap: bool) -> Option<Notice> {
    let remarks = [(left_out > 0, CONFINED), (has_amber_pap, AMBER_PAP)];
    let lines = Vec::from_iter(remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line.to_owned()));
    let heading = match left_out {
        0 => "Check whether the values may be blocked".to_owned(),
        count => format!("Left out {}", format_count_with_noun(count, "value")),
    };
    (!lines.is_empty()).then_some(Notice { heading, lines, is_warning: true })
}

/// Finds the values whose handling rules a copy would lose. `has_text_label` says that the form gives the label of those
/// that are no indicators.
async fn find_confined_values(
    viewer: &Viewer,
    selection: &Selection,
    found: &[Option<ListedIndicator>],
    has_text_label: bool,
    is_for_case: bool,
) -> Result<HashSet<String>, PageError> {
    let context = viewer.context().clone();
    let now = context.hub.now();

    let mut confined = HashSet::new();
    let mut others = Vec::new();
    for (value, entry) in selection.values.iter().zip(found) {
        match entry.as_ref().map(|entry| &entry.indicator.marking) {
            Some(marking) if has_limits(marking, now) || (is_for_case && exceeds_note(marking)) => {
                confined.insert(value.clone());
            }
            None if !has_text_label => others.push(value.clone()),
            _ => {}
        }
    }
    if others.is_empty() {
        return Ok(confined);
    }

    // An object that has such a value in another role, as a victim for example, has a label for it that is unknown here.
    let request = LookupRequest { values: others, known_only: true, ..LookupRequest::default() };
    let known = viewer.read(move |reader| Ok(look_up_values(&context, reader, &request)?));
    confined.extend(known.await?.values.into_iter().map(|row| row.value));
    Ok(confined)
}

/// Whether a marking has a rule that a note would lose, since that takes only its TLP from a value.
fn exceeds_note(marking: &Marking) -> bool {
    marking.pap == Pap::Red || marking.strip_attribution || !marking.lawful_bases.is_empty()
}

/// Whether a marking restricts more than by TLP and PAP.
fn has_limits(marking: &Marking, now: UnixSeconds) -> bool {
    let names_recipients = cresset_alerts::has_release_limits(marking);
    let has_deadline = marking.not_before.is_some_and(|end| end > now) || marking.destroy_by.is_some();
    names_recipients || has_deadline || !marking.purposes.is_empty() || !marking.licences.is_empty()
}
