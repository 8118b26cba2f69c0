//! The output of `cresset match`.

use cresset_alerts::HubName;
use cresset_api::Table;
use cresset_api::output::pluralise_count;
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};

use crate::views::{
    HolderState, HolderView, IncomingReveal, MatchingOverview, OfferMetadata, OwnOffer, QueryView, ReceivedQuery,
    ReceivedState, RevealedValue, Verdict,
};

/// For a query with more values than this, list only the matches and the `text` values, which may be mistyped indicators.
const VALUES_LISTED_MAX: usize = 32;
/// The kind of a value that is not an address, name, URL or hash.
const PLAIN_TEXT: &str = "text";

/// Formats the results of a query: the verdict, then the result for each hub and each value.
pub(super) fn format_query(query: &QueryView) -> String {
    let reason = if query.reason.is_empty() { String::new() } else { format!(": {}", escape_untrusted(&query.reason)) };
    let verdict = replace_hyphens_with_spaces(query.verdict.name());
    let count = pluralise_count(query.values.len(), "value");
    let mut out = format!("Query {}: {verdict}\n  {count}, asked at {}{reason}\n", query.id, format_utc_time(query.at));

    out += &format_queried_hubs(query);
    out += &format_values(query);
    out += &format_revealed_values_section(query);

    if query.hubs.iter().any(|holder| holder.state == HolderState::Waiting) {
        out += &format!("\nFor later answers: cresset match show {}\n", query.id);
    }
    out
}

/// Formats the section with each queried hub's result.
fn format_queried_hubs(query: &QueryView) -> String {
    let mut hubs = Table::new(4);
    for holder in &query.hubs {
        hubs.add_row([
            short_hub_name(&holder.hub),
            &replace_hyphens_with_spaces(holder.state.name()),
            &format_hub_result_details(holder, query.at),
        ]);
    }
    hubs.render_section("Hubs")
}

/// Formats the section with the values that were revealed to other hubs.
fn format_revealed_values_section(query: &QueryView) -> String {
    let mut reveals = Table::new(4);
    for reveal in &query.revealed {
        reveals.add_row([
            short_hub_name(&reveal.to),
            reveal.request.as_deref().unwrap_or("no request was sent"),
            &reveal.value,
        ]);
    }
    reveals.render_section("Revealed")
}

fn format_hub_result_details(holder: &HolderView, queried_at: u64) -> String {
    let mut remarks = Vec::new();
    if holder.matches > 0 {
        remarks.push(pluralise_count(holder.matches, "value"));
    }
    remarks.extend(holder.detail.clone());
    match holder.offer_at {
        Some(at) if at > queried_at => remarks.push("offer made after the query".to_owned()),
        Some(at) => remarks.push(format!("offer made {} before the query", format_time_span(queried_at - at))),
        None => {}
    }
    remarks.join("; ")
}

fn format_values(query: &QueryView) -> String {
    let mut table = Table::new(4);
    let mut unlisted = 0;
    for value in &query.values {
        if query.values.len() > VALUES_LISTED_MAX && value.verdict != Verdict::Match && value.kind != PLAIN_TEXT {
            unlisted += 1;
            continue;
        }
        let result = if value.hubs.is_empty() {
            replace_hyphens_with_spaces(value.verdict.name())
        } else {
            format!("at {}", join_hub_names(&value.hubs))
        };
        table.add_row([&result, &value.kind, &value.value]);
    }

    let mut out = table.render_section("Values");
    if unlisted > 0 {
        out +=
            &format!("    No hub has reported the other {}; --json lists all.\n", pluralise_count(unlisted, "value"));
    }
    out
}

pub(super) fn format_revealed_value(revealed: &RevealedValue) -> String {
    let value = escape_untrusted(&revealed.value);
    let hub = short_hub_name(&revealed.to);
    let request = revealed.request.as_deref();
    format!("{value} is revealed to {hub}.\nFor its answer: cresset alert messages {}\n", request.unwrap_or_default())
}

pub(super) fn format_own_offer(offer: &OwnOffer) -> String {
    let values = pluralise_count(offer.values, "value");
    let mut out =
        format!("Offer of {}: {values}, sent to {}.\n", format_utc_time(offer.at), join_hub_names(&offer.recipients));
    if offer.held_back > 0 {
        out += &format!("Held back for their markings: {}.\n", pluralise_count(offer.held_back, "indicator"));
    }
    if offer.is_cut {
        out += "warning: the offer is full, so older values are left out\n";
    }
    out
}

pub(super) fn format_decision(query: &ReceivedQuery) -> String {
    format!("Query {} of {}: {}\n", query.id, short_hub_name(&query.from), format_state(query))
}

/// Formats the output of `cresset match list`: this hub's offer, then one section for each list.
pub(super) fn format_overview(overview: &MatchingOverview) -> String {
    let mut out = match &overview.offer {
        _ if !overview.takes_part => "This hub does not take part: it lacks the roster role `matching`.\n".to_owned(),
        Some(own) => format_own_offer(own),
        None if overview.offers => {
            "This hub has no offer at the moment; `cresset status` shows any failure.\n".to_owned()
        }
        None => "This hub makes no offer: its configuration has no [matching] section.\n".to_owned(),
    };

    let mut hubs = Table::new(4);
    for peer in &overview.hubs {
        hubs.add_row([short_hub_name(&peer.hub), &format_peer_offer(peer.offer)]);
    }
    out += &hubs.render_section("Other hubs");

    out += &format_sent_queries(overview);
    out += &format_received_queries(overview);
    for reveal in &overview.revealed {
        out += &format_incoming_reveal(reveal);
    }
    out
}

fn format_sent_queries(overview: &MatchingOverview) -> String {
    let mut queries = Table::new(4);
    for query in &overview.queries {
        let count = pluralise_count(query.values, "value");
        let verdict = replace_hyphens_with_spaces(query.verdict.name());
        queries.add_row([&query.id, &format_utc_time(query.at), &count, &verdict, &query.reason]);
    }
    queries.render_section("Your queries")
}

fn format_received_queries(overview: &MatchingOverview) -> String {
    let mut received = Table::new(4);
    for query in &overview.received {
        received.add_row([
            &query.id,
            &format_utc_time(query.at),
            short_hub_name(&query.from),
            &format!("up to {}", query.size),
            &format_state(query),
        ]);
    }
    received.render_section("Queries of other hubs")
}

fn format_peer_offer(offer: Option<OfferMetadata>) -> String {
    let Some(offer) = offer else { return "no offer".to_owned() };
    let approval = if offer.needs_approval { ", each query after approval" } else { "" };
    let created = format_utc_time(offer.at);
    format!("offer of {created}, up to {} values; answers {} a day{approval}", offer.size, offer.per_day)
}

fn format_incoming_reveal(revealed: &IncomingReveal) -> String {
    let mut table = Table::new(4);
    table.add_row(["asks", &revealed.text]);
    for object in &revealed.holding.objects {
        table.add_row(["you have", &format!("{}  {}", object.uuid, object.title)]);
    }
    if revealed.holding.more {
        table.add_row(["you have", "more objects; find them with `cresset search`"]);
    }
    table.add_row(["to reply", &format!("cresset alert answer {} --text TEXT", revealed.request)]);
    table.render_section(&format!(
        "{} has revealed {}",
        short_hub_name(&revealed.from),
        escape_untrusted(&revealed.holding.value)
    ))
}

fn format_state(query: &ReceivedQuery) -> String {
    let state = if query.state == ReceivedState::Waiting { "waits for approval" } else { query.state.name() };
    let mut out = state.to_owned();
    if let Some(detail) = &query.detail {
        out += &format!(" ({detail})");
    }
    if let Some(by) = &query.by {
        out += &format!(", by {by}");
    }
    escape_untrusted(&out)
}

fn replace_hyphens_with_spaces(name: &str) -> String {
    name.replace('-', " ")
}

fn short_hub_name(hub: &HubName) -> &str {
    if hub.country.is_empty() { &hub.domain } else { &hub.country }
}

fn join_hub_names(hubs: &[HubName]) -> String {
    Vec::from_iter(hubs.iter().map(short_hub_name)).join(", ")
}
