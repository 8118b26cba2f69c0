//! Objects as the page names them: by what the records prove, and by their hub's title.

use std::collections::BTreeSet;

use askama::Template;
use cresset_protocol::ids::UnixSeconds;

use super::activity::Activity;
use super::text;
use crate::facts::Release;
use crate::history::LogHistory;
use crate::names::Names;
use crate::titles::Titles;

/// The latest objects are listed, the others counted.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "items.html")]
struct ItemsSection<'a> {
    names: &'a Names,
    titles: &'a Titles,
    latest: Vec<(&'a LogHistory, &'a Release)>,
    omitted: u64,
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
    let omitted = latest.len().saturating_sub(ROWS_MAX) as u64;
    latest.truncate(ROWS_MAX);
    ItemsSection { names: &activity.history.names, titles, latest, omitted }.to_string()
}
