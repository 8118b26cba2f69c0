//! The page's list of shared objects, with verified details and the titles that their hubs supplied.

use std::collections::BTreeSet;

use askama::Template;
use cresset_protocol::ids::UnixSeconds;

use super::activity::SharingActivity;
use super::text;
use crate::facts::ReleaseFacts;
use crate::formatting::HubNameTable;
use crate::history::LogHistory;
use crate::titles::ObjectTitles;

/// Maximum number of objects listed. Older ones are only counted.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "items.html")]
struct ItemsSection<'a> {
    names: &'a HubNameTable,
    titles: &'a ObjectTitles,
    latest: Vec<(&'a LogHistory, &'a ReleaseFacts)>,
    omitted: u64,
}

/// Returns an empty string unless a bundle has titles, because bare UUIDs are of no use to non-technical readers.
pub(super) fn render(activity: &SharingActivity<'_>, titles: &ObjectTitles) -> String {
    if titles.is_empty() {
        return String::new();
    }
    let mut seen = BTreeSet::new();
    let mut latest = activity.history.list_releases_except_private_matching();
    latest.reverse();
    latest.retain(|(_, release)| {
        release.strictest_tlp().is_some()
            && activity.period.contains(UnixSeconds(release.time))
            && seen.insert(release.object)
    });
    let omitted = latest.len().saturating_sub(ROWS_MAX) as u64;
    latest.truncate(ROWS_MAX);
    ItemsSection { names: &activity.history.names, titles, latest, omitted }.to_string()
}
