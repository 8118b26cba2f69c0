//! `cresset policy what-got`: the data of `cresset peer impact`, listed per release.

use std::collections::BTreeSet;

use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::format_utc_time;

use crate::impact;
use crate::impact::commands::ImpactArguments;
use crate::impact::types::{ImpactRelease, ImpactResponse};

pub(super) fn show_releases_to_hub(
    client: &ControlClient,
    arguments: &ImpactArguments,
    output: Output,
) -> CommandResult {
    output.print_success(&impact::commands::fetch_releases_made_to_hub(client, arguments)?, render_releases)
}

/// Lists every release, newest first, because an older release may contain units that a newer one lacks.
fn render_releases(answer: &ImpactResponse) -> String {
    let mut releases: Vec<_> = answer.releases.iter().collect();
    releases.sort_by_key(|release| std::cmp::Reverse(release.at));

    let objects = releases.iter().map(|release| &release.uuid).collect::<BTreeSet<_>>().len();
    let country = &answer.country;
    let domain = &answer.domain;
    let since = format_utc_time(answer.since);
    let text = if releases.is_empty() {
        format!("{country} {domain} received nothing from this hub since {since}.\n")
    } else {
        let what = format!("{} in {}", pluralise_count(objects, "object"), pluralise_count(releases.len(), "release"));
        format!(
            "{country} {domain} received {what} from this hub since {since}.\n\n{}",
            render_release_table(&releases)
        )
    };
    text + &impact::commands::render_caveats(answer)
}

/// Renders a row for each release, with its number of units under each TLP.
fn render_release_table(releases: &[&ImpactRelease]) -> String {
    let mut table = Table::with_heading(0, &["object", "version", "released", "units"]);
    for release in releases {
        let markings: Vec<String> = release.markings.iter().map(|(tlp, units)| format!("{units} {tlp}")).collect();
        table.add_row([
            &release.uuid,
            &release.version.to_string(),
            &format_utc_time(release.at),
            &markings.join(", "),
        ]);
    }
    table.render()
}
