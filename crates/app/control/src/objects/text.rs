//! An object as text.

use cresset_api::Table;
use cresset_api::output::publish::format_leaf_position;
use cresset_hub::publish::queued;
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::types::ObjectResponse;
use crate::log::text::describe_log_witness_status;

const INPUTS_SHOWN_MAX: usize = 64;

/// Renders an object: its metadata, units and original document.
pub fn render_object(answer: &ObjectResponse) -> String {
    let file = answer.extract_wrapped_file();
    let facts = render_metadata(answer, file.as_deref());

    let mut units = Table::with_heading(0, &["unit", "tlp", "what"]);
    for unit in &answer.units {
        units.add_row([&format!("#{}", unit.position), &unit.tlp, &unit.label]);
    }

    let content = match file.map(String::from_utf8) {
        None => serde_json::to_string_pretty(&answer.native).unwrap_or_default(),
        Some(Ok(text)) if text.is_empty() => "The content is withheld.".to_owned(),
        Some(Ok(text)) if !text.contains('\0') => text.replace('\t', "    "),
        Some(_) => "A binary file; `--out FILE` saves it.".to_owned(),
    };
    // JSON already escapes control characters; `escape_untrusted` also exposes bidirectional overrides.
    let lines: Vec<String> = content.lines().map(escape_untrusted).collect();
    format!("{facts}\n{}\n{}\n", units.render(), lines.join("\n"))
}

/// Renders where an object comes from, its place in the log and its sources. `file` is the file that it wraps, if any.
fn render_metadata(answer: &ObjectResponse, file: Option<&[u8]>) -> String {
    let summary = &answer.summary;
    let mut facts = Table::new(0);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    match &answer.transferred {
        Some(origin) => facts.add_row(["from", &origin.to_string()]),
        None => facts.add_row(["from", &format!("{} ({})", summary.country, summary.origin)]),
    }
    facts.add_row(["format", &summary.media_type]);
    if file.is_some()
        && let Some(title) = answer.native.get("title").and_then(serde_json::Value::as_str)
    {
        facts.add_row(["title", title]);
    }
    facts.add_row(["strictest", &summary.tlp]);
    facts.add_row(["stored", &format_utc_time(summary.stored_at)]);
    for text in queued::describe_recipients(&answer.queued) {
        facts.add_row(["delivery", &format!("NOT DELIVERED: {text}")]);
    }

    add_log_rows(&mut facts, answer);
    add_derived_from_rows(&mut facts, answer);
    facts.render()
}

/// Adds the object's place in the log, who has confirmed it, and whether its inclusion proof holds.
fn add_log_rows(facts: &mut Table, answer: &ObjectResponse) {
    let summary = &answer.summary;
    facts.add_row([
        "leaf",
        &format!("{}, {}", format_leaf_position(&summary.leaf), describe_log_witness_status(&answer.anchoring)),
    ]);
    if !answer.anchoring.confirmed_by.is_empty() {
        facts.add_row(["", "this confirms the log entry, not that they have the object"]);
    }
    let included = if answer.included { "verified just now" } else { "NOT VERIFIED" };
    facts.add_row(["inclusion", included]);
}

/// Adds the first objects that this one was derived from, and counts the others.
fn add_derived_from_rows(facts: &mut Table, answer: &ObjectResponse) {
    for (position, input) in answer.derived_from.iter().take(INPUTS_SHOWN_MAX).enumerate() {
        let label = if position == 0 { "derived from" } else { "" };
        facts.add_row([label, &format!("{} version {}", input.uuid, input.version)]);
    }
    if answer.derived_from.len() > INPUTS_SHOWN_MAX {
        facts.add_row(["", &format!("and {} more; --json lists all", answer.derived_from.len() - INPUTS_SHOWN_MAX)]);
    }
}
