//! The hubs of the roster, on the map and in a table, with their duty contacts.

use askama::Template;
use axum::extract::State;
use cresset_control::contacts::ContactEntry;
use cresset_hub::history::{HistoryProgress, OutgoingHistory};
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};
use cresset_ui::{CountryShade, EuropeMap, Page, PageResult, StatusTone, Viewer, render};

use crate::navigation;
use crate::operations::{HealthLevel, MemberHubRow, Operations};

#[derive(Template)]
#[template(path = "operate/consortium.html")]
struct ConsortiumPage {
    page: Page,
    lead: String,
    map: EuropeMap,
    members: Vec<MemberHubRow>,
    history: HistoryProgress,
}

/// Shows every hub of the roster with its status, on a map and in a table.
pub(super) async fn show_consortium(State(operations): Operations, viewer: Viewer) -> PageResult {
    // Only operators see the progress of history transfers, whose counts include objects that a viewer may not read.
    let history = if viewer.may_make_changes() {
        let service = operations.history.clone();
        viewer.run_blocking_for_page(move || Ok(service.progress()?)).await?
    } else {
        HistoryProgress::default()
    };

    let mut members = viewer.run_blocking_for_page(move || Ok(operations.monitor.list_members()?)).await?;
    // The worst status is drawn last, so it colours a country that has several hubs. The table lists it first.
    members.sort_by_key(|member| member.verdict);
    let map = draw_status_map(&members);
    members.sort_by_cached_key(|member| (std::cmp::Reverse(member.verdict), look_up_country_name(&member.country)));

    let roster = viewer.context().hub.membership().roster.clone();
    let connected = members.iter().filter(|member| !member.is_local && member.verdict == HealthLevel::Ok).count();
    let others = format_count_with_noun(members.len().saturating_sub(1), "other hub");
    let lead =
        format!("{}, roster version {}. {connected} of {others} connected.", roster.body().name, roster.version());

    render(&ConsortiumPage { page: viewer.new_page(navigation::CONSORTIUM, "Consortium"), lead, map, members, history })
}

fn draw_status_map(members: &[MemberHubRow]) -> EuropeMap {
    let mut map = EuropeMap::new("The hubs by status. The table has the same facts.");
    for member in members {
        map.shade_country(
            &member.country,
            CountryShade::Tone(member.tone()),
            format!("{}: {}", member.domain, member.status),
        );
    }

    let legend = [
        (StatusTone::Info, "This hub"),
        (StatusTone::Ok, "Connected"),
        (StatusTone::Warn, "Away"),
        (StatusTone::Bad, "Excluded"),
    ];
    for (tone, meaning) in legend {
        map.add_legend_entry(CountryShade::Tone(tone), meaning);
    }
    map
}

impl MemberHubRow {
    fn tone(&self) -> StatusTone {
        if self.is_local { StatusTone::Info } else { self.verdict.tone() }
    }
}

impl ConsortiumPage {
    fn format_history_state(&self, history: &OutgoingHistory) -> String {
        capitalise_first_letter(history.state.name().replace('-', " "))
    }

    fn format_addresses(&self, contact: &ContactEntry) -> String {
        [contact.phones.as_slice(), &contact.emails].concat().join(" · ")
    }
}
