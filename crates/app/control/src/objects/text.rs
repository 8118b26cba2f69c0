//! An object as text.

use cresset_api::Table;
use cresset_api::output::publish::format_leaf_position;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::publish::queued;
use cresset_hub::text::{escape_untrusted, format_utc_time, title_with_exercise_marker};
use cresset_interop::short_name;

use super::types::{ObjectOverview, ObjectResponse, ObjectValue};
use crate::log::text::describe_log_witness_status;

const INPUTS_SHOWN_MAX: usize = 64;

/// Renders an object: its title and origin, then its values or the file that it wraps. `verbose` adds its leaf, its
/// units and the whole document.
pub fn render_object(answer: &ObjectResponse, verbose: bool) -> String {
    let file = answer.extract_wrapped_file();
    let mut sections = vec![render_metadata(answer, verbose)];
    if file.is_none() {
        sections.push(render_values(&answer.overview));
    }
    if verbose {
        sections.push(render_units(answer));
    }

    match file {
        Some(file) => sections.push(render_file(file)),
        None if verbose => {
            sections.push(escape_lines(&serde_json::to_string_pretty(&answer.native).unwrap_or_default()));
        }
        None => sections.push("`-v` prints the whole document, and `--out FILE` saves it.\n".to_owned()),
    }
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

/// Renders what an object is called, where it comes from, whether that is proven, and its sources.
fn render_metadata(answer: &ObjectResponse, verbose: bool) -> String {
    let ObjectResponse { summary, overview, .. } = answer;
    let title = if overview.title.is_empty() { "(none)" } else { &overview.title };

    let mut facts = Table::new(0);
    facts.add_row(["title", &title_with_exercise_marker(title, overview.exercise)]);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    match &answer.transferred {
        Some(origin) => facts.add_row(["from", &origin.to_string()]),
        None => facts.add_row(["from", &format!("{} ({})", summary.country, summary.origin)]),
    }
    facts.add_row(["format", if verbose { &summary.media_type } else { short_name(&summary.media_type) }]);
    facts.add_row(["strictest", &summary.tlp]);
    if !overview.tags.is_empty() {
        facts.add_row(["tags", &overview.tags.join(", ")]);
    }
    facts.add_row(["stored", &format_utc_time(summary.stored_at)]);
    for text in queued::describe_recipients(&answer.queued) {
        facts.add_row(["delivery", &format!("NOT DELIVERED: {text}")]);
    }

    add_log_rows(&mut facts, answer, verbose);
    add_derived_from_rows(&mut facts, answer);
    facts.render()
}

fn render_values(overview: &ObjectOverview) -> String {
    if overview.values.is_empty() {
        return String::new();
    }

    let mut table = Table::with_heading(0, &["tlp", "type", "value"]);
    for ObjectValue { type_name, value, tlp, comment } in &overview.values {
        table.add_row([tlp, type_name, value]);
        if let Some(comment) = comment {
            table.add_row(["", "", &format!("comment: {comment}")]);
        }
    }

    match overview.more_values {
        0 => table.render(),
        more => format!("{}and {more} more\n", table.render()),
    }
}

fn render_units(answer: &ObjectResponse) -> String {
    let mut units = Table::with_heading(0, &["unit", "tlp", "what"]);
    for unit in &answer.units {
        units.add_row([&format!("#{}", unit.position), &unit.tlp, &unit.label]);
    }
    units.render()
}

fn render_file(file: Vec<u8>) -> String {
    match String::from_utf8(file) {
        Ok(text) if text.is_empty() => "The content is withheld.\n".to_owned(),
        Ok(text) if !text.contains('\0') => escape_lines(&text.replace('\t', "    ")),
        _ => "A binary file; `--out FILE` saves it.\n".to_owned(),
    }
}

/// JSON already escapes control characters; `escape_untrusted` also exposes bidirectional overrides.
fn escape_lines(text: &str) -> String {
    text.lines().map(|line| escape_untrusted(line) + "\n").collect()
}

/// Adds whether the object is proven to be in its publisher's log, who has confirmed that, and with `verbose` its leaf.
fn add_log_rows(facts: &mut Table, answer: &ObjectResponse, verbose: bool) {
    let proof = match answer.anchoring.level {
        _ if answer.included => "in its publisher's signed log, verified just now",
        AnchoringLevel::Pending => "NOT VERIFIED: its log entry is not signed yet",
        _ => "NOT VERIFIED",
    };
    facts.add_row(["proof", proof]);

    let status = describe_log_witness_status(&answer.anchoring);
    if verbose {
        facts.add_row(["leaf", &format!("{}, {status}", format_leaf_position(&answer.summary.leaf))]);
    } else {
        facts.add_row(["status", &status]);
    }
    if !answer.anchoring.confirmed_by.is_empty() {
        facts.add_row(["", "this confirms the log entry, not that they have the object"]);
    }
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
