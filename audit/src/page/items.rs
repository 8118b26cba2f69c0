//! Objects as the page names them: by what the records prove, and by their hub's title.

use std::collections::BTreeSet;

use cresset_protocol::ids::UnixSeconds;

use super::activity::Activity;
use super::html::{escape, minute, prose, section, tlp_label};
use crate::facts::Release;
use crate::titles::Titles;
use crate::words::thousands;

/// The latest objects are listed, the others counted.
const ROWS_MAX: usize = 20;
const COLUMNS: [&str; 3] = ["Last released", "Recorded as", "Title, unverified"];

/// Label and format of a release.
pub(super) fn facts(release: &Release) -> String {
    let parts = [release.tlp().map(tlp_label), release.format.as_deref().map(escape)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Nothing unless a bundle has titles: a list of UUIDs tells this page's readers nothing.
pub(super) fn render(activity: &Activity<'_>, titles: &Titles) -> String {
    if titles.is_empty() {
        return String::new();
    }
    let mut seen = BTreeSet::new();
    let mut latest = activity.history.releases();
    latest.reverse();
    latest.retain(|(_, release)| {
        release.tlp().is_some() && activity.period.contains(UnixSeconds(release.time)) && seen.insert(release.object)
    });
    let mut rows = String::new();
    for (log, release) in latest.iter().take(ROWS_MAX) {
        let owner = escape(activity.history.names.long(&log.hub));
        let object = release.object.hyphenated();
        let cells = [
            format!("<b>{owner}</b>, {}<small><code>{object}</code></small>", minute(release.time)),
            facts(release),
            titles.get(&log.id, &release.object).map_or_else(|| "<small>not given</small>".to_owned(), escape),
        ];
        rows += "<tr>";
        for (column, cell) in COLUMNS.iter().zip(cells) {
            rows += &format!("<td data-label=\"{column}\"><div>{cell}</div></td>");
        }
        rows += "</tr>\n";
    }
    let more = match latest.len().saturating_sub(ROWS_MAX) {
        0 => String::new(),
        more => format!(
            "<p class=\"lead\">And {} earlier ones: <code>cresset-audit releases</code> lists all.</p>",
            thousands(more as u64)
        ),
    };
    let headings = COLUMNS.map(|column| format!("<th scope=\"col\">{column}</th>")).concat();
    section(
        "Latest items",
        &prose(&titles.notes().join(" ")),
        &format!("<table class=\"list\">\n<thead><tr>{headings}</tr></thead>\n<tbody>\n{rows}</tbody></table>\n{more}"),
    )
}
