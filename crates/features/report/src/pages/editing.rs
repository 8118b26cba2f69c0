//! Reads the form of the report's page. All its buttons submit the texts too, so that none of them loses what was typed.

use cresset_ui::FormFields;

use crate::draft::{DraftChange, DraftView, EntryChange, EntryState, TextChange};
use crate::request::ReportRequest;
use crate::selection::tlp_name;

/// The `audience` form value for other hubs. All other values are TLP ceilings.
pub(super) const HUBS: &str = "hubs";
/// The fields that select the period, the audience and the language.
pub(super) const SCOPE: [&str; 4] = ["days", "until", "audience", "language"];

pub(super) fn parse_request(form: &mut FormFields) -> ReportRequest {
    let choose = |days: &str| days.parse::<u64>().map_err(|_| "Choose an option from the list.");
    let days = if form.error("days").is_some() { None } else { form.parse_field("days", choose) };
    let audience = read_audience(form);
    ReportRequest {
        days: days.unwrap_or(ReportRequest::default().days),
        until: form.optional_text("until"),
        shared: audience.as_deref() == Some(HUBS),
        max_tlp: audience.filter(|audience| audience != HUBS),
        draft: true,
        language: form.optional_text("language"),
        ..ReportRequest::default()
    }
}

/// The button that leaves out what raises the label overrides the list.
pub(super) fn read_audience(form: &FormFields) -> Option<String> {
    form.optional_text("leave_out").or_else(|| form.optional_text("audience"))
}

pub(super) fn parse_draft_change(form: &mut FormFields) -> DraftChange {
    let report = parse_request(form);
    if form.has("action", "clear") {
        return DraftChange { report, clear: true, ..DraftChange::default() };
    }
    let text = |name: &str| form.get_all(name).pop();
    let texts = TextChange {
        key_points: text("key_points"),
        actions: text("actions"),
        assessment: text("assessment"),
        label: form.optional_text("label"),
        revision: form.text("revision").parse().ok(),
    };
    DraftChange { report, clear: false, texts: Some(texts), entry: parse_entry_change(form) }
}

/// Fills the text fields that were not submitted from the stored draft.
pub(super) fn fill_from_draft(form: FormFields, draft: &DraftView) -> FormFields {
    let stored = [
        ("key_points", draft.key_points.clone()),
        ("actions", draft.actions.clone()),
        ("assessment", draft.assessment.clone()),
        ("label", tlp_name(draft.label)),
        ("revision", draft.revision.to_string()),
    ];
    stored.into_iter().fold(
        form,
        |form, (name, value)| if form.get_all(name).is_empty() { form.with_value(name, value) } else { form },
    )
}

fn parse_entry_change(form: &FormFields) -> Option<EntryChange> {
    if let Some(id) = form.optional_text("comment") {
        let comment = Some(form.raw(&format!("comment:{id}")).to_owned());
        return Some(EntryChange { id, comment, ..EntryChange::default() });
    }
    if let Some((position, id)) = form.text("move").split_once(' ') {
        return Some(EntryChange { id: id.to_owned(), position: position.parse().ok(), ..EntryChange::default() });
    }
    let buttons = [
        ("pin", EntryState::Pinned),
        ("drop", EntryState::Dropped),
        ("reset", EntryState::Listed),
        ("object", EntryState::Pinned),
    ];
    let pressed =
        |(name, state)| Some(EntryChange { id: form.optional_text(name)?, state: Some(state), ..Default::default() });
    buttons.into_iter().find_map(pressed)
}
