//! The output of `cresset match`.

use cresset_alerts::HubName;
use cresset_api::Table;
use cresset_api::output::counted;
use cresset_hub::text::{clean, span, time};

use crate::views::{
    HolderState, HolderView, IncomingReveal, MatchingOverview, OfferMetadata, OwnOffer, QueryView, ReceivedQuery,
    ReceivedState, RevealedValue, Verdict,
};

/// For a query with more values than this, list only the matches and the `text` values, which may be mistyped indicators.
const VALUES_LISTED_MAX: usize = 32;
/// The kind of a value that is not an address, name, URL or hash.
const PLAIN_TEXT: &str = "text";

/// Formats the results of a query: the verdict, then the result for each hub and each value.
pub(super) fn query(query: &QueryView) -> String {
    let reason = if query.reason.is_empty() { String::new() } else { format!(": {}", clean(&query.reason)) };
    let verdict = words(query.verdict.name());
    let count = counted(query.values.len(), "value");
    let mut out = format!("Query {}: {verdict}\n  {count}, asked at {}{reason}\n", query.id, time(query.at));

    let mut hubs = Table::new(4);
    for holder in &query.hubs {
        hubs.row([name(&holder.hub), &words(holder.state.name()), &format_remarks(holder, query.at)]);
    }
    out += &hubs.section("Hubs");
    out += &format_values(query);

    let mut reveals = Table::new(4);
    for reveal in &query.revealed {
        reveals.row([name(&reveal.to), reveal.request.as_deref().unwrap_or("no request was sent"), &reveal.value]);
    }
    out += &reveals.section("Revealed");

    if query.hubs.iter().any(|holder| holder.state == HolderState::Waiting) {
        out += &format!("\nFor later answers: cresset match show {}\n", query.id);
    }
    out
}

fn format_remarks(holder: &HolderView, queried_at: u64) -> String {
    let mut remarks = Vec::new();
    if holder.matches > 0 {
        remarks.push(counted(holder.matches, "value"));
    }
    remarks.extend(holder.detail.clone());
    match holder.offer_at {
        Some(at) if at > queried_at => remarks.push("offer made after the query".to_owned()),
        Some(at) => remarks.push(format!("offer made {} before the query", span(queried_at - at))),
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
        let result =
            if value.hubs.is_empty() { words(value.verdict.name()) } else { format!("at {}", names(&value.hubs)) };
        table.row([&result, &value.kind, &value.value]);
    }

    let mut out = table.section("Values");
    if unlisted > 0 {
        out += &format!("    No hub has reported the other {}; --json lists all.\n", counted(unlisted, "value"));
    }
    out
}

pub(super) fn revealed(revealed: &RevealedValue) -> String {
    let value = clean(&revealed.value);
    let hub = name(&revealed.to);
    let request = revealed.request.as_deref();
    format!("{value} is revealed to {hub}.\nFor its answer: cresset alert messages {}\n", request.unwrap_or_default())
}

pub(super) fn offer(offer: &OwnOffer) -> String {
    let values = counted(offer.values, "value");
    let mut out = format!("Offer of {}: {values}, sent to {}.\n", time(offer.at), names(&offer.recipients));
    if offer.held_back > 0 {
        out += &format!("Held back for their markings: {}.\n", counted(offer.held_back, "indicator"));
    }
    if offer.is_cut {
        out += "warning: the offer is full, so older values are left out\n";
    }
    out
}

pub(super) fn decided(query: &ReceivedQuery) -> String {
    format!("Query {} of {}: {}\n", query.id, name(&query.from), state(query))
}

/// Formats the output of `cresset match list`: this hub's offer, then one section for each list.
pub(super) fn overview(overview: &MatchingOverview) -> String {
    let mut out = match &overview.offer {
        _ if !overview.takes_part => "This hub does not take part: it lacks the roster role `matching`.\n".to_owned(),
        Some(own) => offer(own),
        None if overview.offers => {
            "This hub has no offer at the moment; `cresset status` shows any failure.\n".to_owned()
        }
        None => "This hub makes no offer: its configuration has no [matching] section.\n".to_owned(),
    };

    let mut hubs = Table::new(4);
    for peer in &overview.hubs {
        hubs.row([name(&peer.hub), &format_peer_offer(peer.offer)]);
    }
    out += &hubs.section("Other hubs");

    let mut queries = Table::new(4);
    for query in &overview.queries {
        let count = counted(query.values, "value");
        let verdict = words(query.verdict.name());
        queries.row([&query.id, &time(query.at), &count, &verdict, &query.reason]);
    }
    out += &queries.section("Your queries");

    let mut received = Table::new(4);
    for query in &overview.received {
        received.row([&query.id, &time(query.at), name(&query.from), &format!("up to {}", query.size), &state(query)]);
    }
    out += &received.section("Queries of other hubs");

    for reveal in &overview.revealed {
        out += &revealed_here(reveal);
    }
    out
}

fn format_peer_offer(offer: Option<OfferMetadata>) -> String {
    let Some(offer) = offer else { return "no offer".to_owned() };
    let approval = if offer.needs_approval { ", each query after approval" } else { "" };
    let created = time(offer.at);
    format!("offer of {created}, up to {} values; answers {} a day{approval}", offer.size, offer.per_day)
}

fn revealed_here(revealed: &IncomingReveal) -> String {
    let mut table = Table::new(4);
    table.row(["asks", &revealed.text]);
    for object in &revealed.holding.objects {
        table.row(["you have", &format!("{}  {}", object.uuid, object.title)]);
    }
    if revealed.holding.more {
        table.row(["you have", "more objects; find them with `cresset search`"]);
    }
    table.row(["to reply", &format!("cresset alert answer {} --text TEXT", revealed.request)]);
    table.section(&format!("{} has revealed {}", name(&revealed.from), clean(&revealed.holding.value)))
}

fn state(query: &ReceivedQuery) -> String {
    let state = if query.state == ReceivedState::Waiting { "waits for approval" } else { query.state.name() };
    let mut out = state.to_owned();
    if let Some(detail) = &query.detail {
        out += &format!(" ({detail})");
    }
    if let Some(by) = &query.by {
        out += &format!(", by {by}");
    }
    clean(&out)
}

fn words(name: &str) -> String {
    name.replace('-', " ")
}

fn name(hub: &HubName) -> &str {
    if hub.country.is_empty() { &hub.domain } else { &hub.country }
}

fn names(hubs: &[HubName]) -> String {
    Vec::from_iter(hubs.iter().map(name)).join(", ")
}
