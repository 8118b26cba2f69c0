//! Builds the analyst's view of the draft, with warnings about what a report leaves out.

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_ui::text;

use crate::draft::{Draft, DraftView, EntryState};
use crate::entries::EntryCollector;

pub(crate) fn build_draft_view(
    entries: &EntryCollector<'_>,
    lacks_texts: bool,
    period_start: u64,
) -> Result<DraftView, ServiceError> {
    let Draft { texts, revision, changed, .. } = entries.opener.draft;
    Ok(DraftView {
        revision: *revision,
        changed: *changed,
        key_points: texts.key_points.clone(),
        actions: texts.actions.clone(),
        assessment: texts.assessment.clone(),
        label: texts.label,
        entries: entries.collected.iter().map(|entry| entry.view.clone()).collect(),
        warnings: list_draft_warnings(entries, lacks_texts, period_start)?,
    })
}

/// Tells the analyst which of their edits are missing from this edition of the situation report, and whether the
/// draft that holds them is outdated. For example, a TLP:AMBER comment is left out of a TLP:GREEN edition.
/// `lacks_texts` says that their own texts were left out for that reason.
fn list_draft_warnings(
    entries: &EntryCollector<'_>,
    lacks_texts: bool,
    period_start: u64,
) -> Result<Vec<String>, ServiceError> {
    let draft = entries.opener.draft;
    let mut warnings = Vec::from_iter(describe_outdated_draft(draft, period_start));

    if lacks_texts {
        warnings.push(format!("Left out for this audience: your texts, which are {}.", draft.texts.label));
    }

    if entries.withheld_comments > 0 {
        let count = text::format_count_with_noun(entries.withheld_comments, "comment");
        warnings.push(format!(
            "Left out for this audience: {count}. A comment keeps the label that the texts and its entry had \
             when it was saved."
        ));
    }

    // A pin is an item that the analyst has chosen to feature.
    let absent_pins = count_absent_pins(entries)?;
    if absent_pins > 0 {
        warnings.push(format!(
            "Not in this period or not for this audience: {}.",
            text::format_count_with_noun(absent_pins, "pin")
        ));
    }

    Ok(warnings)
}

/// Warns if a draft has content, and was last changed before the period.
fn describe_outdated_draft(draft: &Draft, period_start: u64) -> Option<String> {
    let changed = draft.changed?;
    let is_empty = draft.texts.is_empty() && draft.choices.is_empty();
    if is_empty || changed >= period_start {
        return None;
    }
    Some(format!(
        "The draft was last changed on {}, before this period.",
        text::format_day_number(changed / SECONDS_PER_DAY)
    ))
}

/// Counts the pinned entries that this report does not have.
fn count_absent_pins(entries: &EntryCollector<'_>) -> Result<usize, ServiceError> {
    // A pin on something that is hidden from the reader is not counted, because that would reveal it.
    let mut absent_pins = 0_usize;
    for choice in &entries.opener.draft.choices {
        if choice.state == EntryState::Pinned
            && !entries.contains(&choice.entry)
            && entries.is_visible_to_reader(&choice.basis)?
        {
            absent_pins += 1;
        }
    }
    Ok(absent_pins)
}
