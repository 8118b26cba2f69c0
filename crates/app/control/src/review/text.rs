//! Text output of `cresset review` and `cresset review held`.

use cresset_api::Table;
use cresset_api::output::publish;
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};

use super::types::{AnsweredCase, CaseSummary, HeldContentResponse, ReviewCaseResponse, ReviewListResponse};

/// Renders the list of review cases.
pub fn render_list(answer: &ReviewListResponse) -> String {
    if answer.cases.is_empty() {
        return "Nothing waits for review.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "since", "due", "from", "units", "reason", "object"]);
    for case in &answer.cases {
        let due = if case.overdue { "OVERDUE".to_owned() } else { format_utc_time(case.due) };
        let id = case.id.to_string();
        let units = case.units.to_string();
        table.add_row([
            &id,
            &format_utc_time(case.since),
            &due,
            &format_source(case),
            &units,
            &case.reason,
            &case.title,
        ]);
    }
    format!("{}\n`cresset review show ID` shows the details.\n", table.render())
}

fn format_source(case: &CaseSummary) -> String {
    match (case.kind.as_str(), case.source.is_empty()) {
        ("own", true) => "own".to_owned(),
        ("own", false) => format!("own ({})", case.source),
        _ => case.source.clone(),
    }
}

pub(crate) fn render_case(answer: &ReviewCaseResponse) -> String {
    let summary = &answer.summary;
    let mut facts = Table::new(0);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    facts.add_row(["title", &summary.title]);
    facts.add_row(["from", &format_source(summary)]);
    facts.add_row(["reason", &summary.reason]);
    facts.add_row(["", &summary.words]);
    facts.add_row(["since", &format_utc_time(summary.since)]);
    let due = if summary.overdue {
        format!("{} OVERDUE", format_utc_time(summary.due))
    } else {
        format_utc_time(summary.due)
    };
    facts.add_row(["due", &due]);

    let mut units = Table::with_heading(0, &["unit", "tlp", "what", "rule", "value"]);
    for one in &answer.units {
        units.add_row([&format!("#{}", one.unit.position), &one.unit.tlp, &one.unit.label, &one.rule, &one.value]);
    }

    let advice: String = answer.advice.iter().map(|advice| format!("* {advice}\n")).collect();
    format!("{}\n{}\nWhat you can do\n{advice}", facts.render(), units.render())
}

pub(crate) fn render_decision(case: &CaseSummary, consequence: &str) -> String {
    format!("{} version {}: {consequence}\n", escape_untrusted(&case.uuid), case.version)
}

pub(crate) fn render_answered_case(answer: &AnsweredCase, text: &publish::PublishText) -> String {
    let reminder = match escape_untrusted(&answer.at_the_source).to_string() {
        change if change.is_empty() => {
            "This hub remembers the answer for as long as that content does not change.\n".to_owned()
        }
        change => format!("At the source, {change}; otherwise its next version is held again.\n"),
    };
    match &answer.published {
        Some(published) => format!("{}\n{reminder}", text.format_response(published)),
        None => format!("The corrected document is written and not published.\n{reminder}"),
    }
}

/// Renders the content that is held for a missing or unclear label.
pub fn render_held_content(answer: &HeldContentResponse) -> String {
    if answer.sources.is_empty() {
        return "Nothing is held only because it is unlabelled or unclear.\n".to_owned();
    }

    let requests = answer.sources.iter().map(|source| {
        let lines: Vec<String> = source.request.lines().map(escape_untrusted).collect();
        let name = if source.source.is_empty() { "its source" } else { &source.source };
        format!("\n---- to send to {} ----\n{}\n", escape_untrusted(name), lines.join("\n"))
    });
    format!("{}{}", render_held_table(answer), requests.collect::<String>())
}

/// Renders a row for each source and each rule that holds content of it.
fn render_held_table(answer: &HeldContentResponse) -> String {
    let now = jiff::Timestamp::now().as_second().unsigned_abs();
    let mut table = Table::with_heading(0, &["source", "objects", "units", "oldest", "rule", "why"]);
    for source in &answer.sources {
        let mut name = if source.source.is_empty() { "(unknown)".to_owned() } else { source.source.clone() };
        let mut age = format_time_span(now.saturating_sub(source.oldest));
        for rule in &source.rules {
            table.add_row([&name, &rule.objects.to_string(), &rule.units.to_string(), &age, &rule.rule, &rule.words]);
            // Only the first row of a source shows these.
            name.clear();
            age.clear();
        }
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(overdue: bool) -> CaseSummary {
        CaseSummary {
            id: 4,
            kind: "own".into(),
            uuid: "5f1c2d8e".into(),
            version: 1,
            title: "Beacon\u{1b}[31m".into(),
            source: "CSIRT".into(),
            reason: "unknown-role-review".into(),
            words: "nobody said whose identifier this is".into(),
            units: 2,
            since: 1_790_000_000,
            due: 1_790_086_400,
            overdue,
        }
    }

    #[test]
    fn the_list_shows_the_clock_and_no_foreign_control_characters() {
        let text = render_list(&ReviewListResponse { cases: vec![summary(false), summary(true)] });
        assert!(
            text.contains("2026-09-22T14:13:20Z") && text.contains("OVERDUE") && text.contains("own (CSIRT)"),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'));
    }
}
