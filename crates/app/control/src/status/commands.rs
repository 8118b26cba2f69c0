//! `cresset status` and `cresset peer list`.

use cresset_api::client::ControlClient;
use cresset_api::output::target::format_connector_health;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::{format_time_span, format_utc_time};

use super::checks;
use super::types::{CappedCount, PeersResponse, PqKeyStorage, StatusResponse, WireVersions};
use crate::disk::types::DiskState;
use crate::history;

pub(crate) const EXAMPLES: &[&str] = &["cresset status --json", "cresset peer list"];

pub fn show_peers(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::PEERS, &())?, render_peers)
}

pub fn show_status(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::STATUS, &())?, render_status)
}

/// A hub in normal operation is always a few changes behind.
const NORMAL_EXTRACT_LAG: u64 = 100;

/// Renders the output of `cresset peer list`.
fn render_peers(answer: &PeersResponse) -> String {
    let mut table = Table::with_heading(
        0,
        &["hub", "domain", "standing", "session", "mirrored", "lag", "pq", "log", "head", "wire"],
    );
    for peer in &answer.peers {
        let quarantine = if peer.quarantined_since.is_some() { ", in quarantine" } else { "" };
        let standing = format!("{}{quarantine}", peer.standing.name());
        let head = peer.head_time.map_or_else(|| "never seen".to_owned(), format_utc_time);
        let mirrored = peer.mirrored.to_string();
        let lag = peer.lag.to_string();
        table.add_row([
            &peer.country,
            &peer.domain,
            standing.as_str(),
            peer.connection.name(),
            &mirrored,
            &lag,
            peer.pq.name(),
            &peer.log.map_or_default(|status| status.to_string()),
            &head,
            &peer.wire_version.map_or_else(|| "unknown".to_owned(), |version| version.to_string()),
        ]);
    }
    let table = table.render();

    // Problems of connections and clocks are too long for a cell.
    let mut notes = Table::new(0);
    for peer in &answer.peers {
        if let Some(problem) = checks::describe_connection_problem(peer) {
            notes.add_row([&peer.country, &problem]);
        }
    }
    if let Some(warning) = &answer.clock_warning {
        notes.add_row(["clock", warning]);
    }
    let notes = notes.render();
    if notes.is_empty() { table } else { format!("{table}\n{notes}") }
}

/// Renders the output of `cresset status`.
fn render_status(answer: &StatusResponse) -> String {
    let mut table = Table::new(0);
    table.add_row(["hub", &answer.hub]);
    table.add_row(["consortium", &format!("{} ({})", answer.consortium, answer.consortium_id)]);
    table.add_row([
        "roster",
        &format!("version {}, until {}", answer.roster_version, format_utc_time(answer.roster_expires)),
    ]);
    table.add_row(["wire version", &describe_wire_versions(&answer.wire_version)]);
    table.add_row(["groups", &format_groups(answer)]);

    table.add_row(["log", &format!("{}: {} leaves, {} signed", answer.origin, answer.size, answer.signed_size)]);
    table.add_row(["signing", &answer.gate.to_string()]);
    if let Some(database) = &answer.database {
        table.add_row(["database", database]);
    }
    table.add_row(["openings", &format!("backed up to leaf {}", answer.backed_up)]);
    let custody = if answer.pq == PqKeyStorage::Token { "on the token" } else { "on disk, wrapped by the token" };
    table.add_row(["post-quantum keys", custody]);
    table.add_row(["peers", &format!("{} connected, {} leaves behind", answer.peers, answer.lag)]);

    add_workload_rows(&mut table, answer);
    for line in &history::format_progress_lines(&answer.history) {
        table.add_row(["history", line]);
    }
    for connector in &answer.targets {
        table.add_row([&format!("{} {}", connector.kind, connector.name), &format_connector_health(connector)]);
    }

    table.add_row(["disk", if let DiskState::Faulty(fault) = &answer.disk { fault } else { "works" }]);
    if let Some(time) = answer.last_backup {
        table.add_row(["last backup", &format_utc_time(time)]);
    }
    table.add_row(["up", &format_time_span(answer.uptime_s)]);
    for warning in &answer.warnings {
        table.add_row(["warning", warning]);
    }
    table.render()
}

/// Adds the rows that count the stored objects and the work that is waiting.
fn add_workload_rows(table: &mut Table, answer: &StatusResponse) {
    let mut objects = format_count(answer, CappedCount::Objects, answer.objects);
    if answer.unreadable_objects > 0 {
        objects += &format!(", {} UNREADABLE", answer.unreadable_objects);
    }
    table.add_row(["objects", &objects]);

    if answer.extract_lag > NORMAL_EXTRACT_LAG {
        let lag = format!("{} changes to go; lists and reports are complete, but slower", answer.extract_lag);
        table.add_row(["warming up", &lag]);
    }

    let waiting = format!(
        "{} envelopes to fetch, {} deliveries to make, {} publishes on hold",
        answer.envelopes_missing,
        format_count(answer, CappedCount::Outbox, answer.outbox),
        format_count(answer, CappedCount::Holds, answer.holds)
    );
    table.add_row(["waiting", &waiting]);
    table.add_row(["for review", &format!("{}, {} of them overdue", answer.review, answer.review_overdue)]);

    if answer.contributions > 0 {
        table.add_row(["contributions", &format!("{} wait: `cresset review contribution list`", answer.contributions)]);
    }
    if !answer.not_taken.is_empty() {
        let reasons: Vec<String> = answer.not_taken.iter().map(|(code, count)| format!("{count} {code}")).collect();
        table.add_row(["not taken", &format!("{} since the start", reasons.join(", "))]);
    }
}

fn format_groups(answer: &StatusResponse) -> String {
    let mut names = Vec::new();
    for name in &answer.groups {
        if answer.groups_refusing_software_keys.contains(name) {
            names.push(format!("{name} (post-quantum keys on tokens only)"));
        } else {
            names.push(name.clone());
        }
    }

    let groups = names.join(", ");
    if groups.is_empty() { "none".to_owned() } else { groups }
}

/// Formats a count, and says so if it is only a lower bound.
fn format_count(answer: &StatusResponse, field: CappedCount, count: u64) -> String {
    if answer.lower_bounds.contains(&field) {
        format!("{count} or more (counting stops there)")
    } else {
        count.to_string()
    }
}

fn describe_wire_versions(versions: &WireVersions) -> String {
    let WireVersions { in_force, supported, not_ready } = versions;
    match (in_force < supported, not_ready.is_empty()) {
        (false, _) => in_force.to_string(),
        (true, true) => format!("{in_force}; every hub speaks {supported}, so the officers can raise it"),
        (true, false) => format!("{in_force}; not known to speak {supported}: {}", not_ready.join(", ")),
    }
}
