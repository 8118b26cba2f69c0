//! The `Release` section of a response, which tells the author who receives an event.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::publish::response::{PublishResponse, PublishedObject};
use cresset_hub::review::quality::report::QualityFindings;
use serde_json::{Value, json};

use super::error::{Result, forbidden_error};

/// Lists the recipients and counts withheld elements by reason. Adds a `warning` if no other hub receives the event.
pub(super) fn build_release_section(report: &PublishResponse) -> Result<Value> {
    let refusal = |reason: &str| forbidden_error(format!("Event not published: {reason}."));
    let Some(object) = report.objects.first() else { return Err(refusal("it is empty")) };
    if let Some(reason) = &object.refused {
        return Err(refusal(reason.lines().next().unwrap_or_default()));
    }

    let recipients = collect_recipient_countries(object);
    if object.release.is_none() && recipients.is_empty() && report.hold.is_none() {
        return Err(refusal(&format_withholding_reasons(object)));
    }
    Ok(render_release_section(report, object, &recipients))
}

/// Renders the `Release` section for an event that was not refused.
fn render_release_section(report: &PublishResponse, object: &PublishedObject, recipients: &BTreeSet<&str>) -> Value {
    let held = count_withheld_units(object);
    let goes_out = report.hold.as_ref().map(|hold| hold.due);
    let mut release = json!({ "to": recipients, "queued": object.queued, "held": held, "goes_out": goes_out });
    if let Some(fields) = release.as_object_mut() {
        if !object.quality.is_empty() {
            fields.insert("advice".to_owned(), format_quality_advice(&object.quality).into());
        }
        if recipients.is_empty() {
            fields.insert("warning".to_owned(), format_local_only_warning(object).into());
        }
    }
    release
}

/// Counts the withheld units for each reason. A unit that is withheld from several hubs counts once.
fn count_withheld_units(object: &PublishedObject) -> BTreeMap<&str, usize> {
    let mut units_by_reason = BTreeMap::<&str, BTreeSet<usize>>::new();
    for held in object.hubs.iter().flat_map(|hub| hub.held.iter()) {
        units_by_reason.entry(&held.words).or_default().insert(held.unit.position);
    }
    units_by_reason.into_iter().map(|(reason, units)| (reason, units.len())).collect()
}

fn format_local_only_warning(object: &PublishedObject) -> String {
    let earlier = object.earlier.iter().map(|earlier| {
        let outcome = if earlier.notified { "were told that it is superseded" } else { "still serve it" };
        format!(" {} got version {} under {} and {outcome}.", earlier.hubs.join(", "), earlier.version, earlier.tlp)
    });
    format!("Published at this hub only: {}.{}", format_withholding_reasons(object), earlier.collect::<String>())
}

fn format_quality_advice(quality: &QualityFindings) -> Vec<String> {
    let listed = quality
        .listed
        .iter()
        .map(|listed| format!("Likely a false positive: {} is on `{}` ({}).", listed.label, listed.list, listed.entry));
    let guarded = quality
        .guarded
        .iter()
        .map(|finding| format!("Shared, but never blocked: {} is {}.", finding.value, finding.reason));
    let lacks = quality.lacks.iter().map(|lack| format!("The event lacks {}: {}.", lack.what, lack.advice));
    listed.chain(guarded).chain(lacks).collect()
}

/// The countries whose hubs receive at least one part of the event.
pub(crate) fn collect_recipient_countries(object: &PublishedObject) -> BTreeSet<&str> {
    object.hubs.iter().filter(|hub| !hub.released.is_empty()).map(|hub| hub.country.as_str()).collect()
}

/// The reasons why the event's top-level fields, and with them all its content, are withheld from other hubs.
pub(crate) fn format_withholding_reasons(object: &PublishedObject) -> String {
    let of_event = object.hubs.iter().flat_map(|hub| hub.held.iter()).filter(|held| held.unit.position == 0);
    let text: BTreeSet<&str> = of_event.map(|held| held.words.as_str()).collect();
    if text.is_empty() {
        return "there is no other hub".to_owned();
    }
    text.into_iter().collect::<Vec<_>>().join("; ")
}
