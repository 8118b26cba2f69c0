//! The output of `cresset match`.

use cresset_alerts::HubName;
use cresset_api::Table;
use cresset_api::output::counted;
use cresset_hub::text::{clean, span, time};

use crate::views::{
    HolderState, IncomingReveal, MatchingOverview, OwnOffer, QueryView, ReceivedQuery, ReceivedState, RevealedValue,
    Verdict,
};

/// For a query with more values than this, list only the matches and the `text` values, which may be mistyped indicators.
const VALUES_LISTED_MAX: usize = 32;
/// The kind of a value that is not an address, name, URL or hash.
const PLAIN_TEXT: &str = "text";

pub(super) fn query(query: &QueryView) -> String {
    let mut hubs = Table::new(4);
    for holder in &query.hubs {
        let matches = (holder.matches > 0).then(|| counted(holder.matches, "value"));
        let age =
            holder.offer_at.map(|at| format!("offer made {} before the query", span(query.at.saturating_sub(at))));
        let age = if holder.offer_at > Some(query.at) { Some("offer made after the query".to_owned()) } else { age };
        let remarks = Vec::from_iter([matches, holder.detail.clone(), age].into_iter().flatten());
        hubs.row([name(&holder.hub), &words(holder.state.name()), &remarks.join("; ")]);
    }
    let mut values = Table::new(4);
    let mut unlisted = 0;
    for value in &query.values {
        if query.values.len() > VALUES_LISTED_MAX && value.verdict != Verdict::Match && value.kind != PLAIN_TEXT {
            unlisted += 1;
            continue;
        }
        let result =
            if value.hubs.is_empty() { words(value.verdict.name()) } else { format!("at {}", names(&value.hubs)) };
        values.row([&result, &value.kind, &value.value]);
    }
    let mut revealed = Table::new(4);
    for one in &query.revealed {
        revealed.row([name(&one.to), one.request.as_deref().unwrap_or("no request was sent"), &one.value]);
    }
    let reason = if query.reason.is_empty() { String::new() } else { format!(": {}", clean(&query.reason)) };
    let verdict = words(query.verdict.name());
    let count = counted(query.values.len(), "value");
    let mut out = format!("Query {}: {verdict}\n  {count}, asked at {}{reason}\n", query.id, time(query.at));
    out += &(hubs.section("Hubs") + &values.section("Values"));
    if unlisted > 0 {
        out += &format!("    No hub has reported the other {}; --json lists all.\n", counted(unlisted, "value"));
    }
    out += &revealed.section("Revealed");
    if query.hubs.iter().any(|holder| holder.state == HolderState::Waiting) {
        out += &format!("\nFor later answers: cresset match show {}\n", query.id);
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

pub(super) fn overview(overview: &MatchingOverview) -> String {
    let own = match &overview.offer {
        _ if !overview.takes_part => "This hub does not take part: it lacks the roster role `matching`.\n".to_owned(),
        Some(own) => offer(own),
        None if overview.offers => {
            "This hub has no offer at the moment; `cresset status` shows any failure.\n".to_owned()
        }
        None => "This hub makes no offer: its configuration has no [matching] section.\n".to_owned(),
    };
    let mut hubs = Table::new(4);
    let mut queries = Table::new(4);
    let mut received = Table::new(4);
    for peer in &overview.hubs {
        let terms = peer.offer.map_or("no offer".to_owned(), |terms| {
            let approval = if terms.needs_approval { ", each query after approval" } else { "" };
            let made = time(terms.at);
            format!("offer of {made}, up to {} values; answers {} a day{approval}", terms.size, terms.per_day)
        });
        hubs.row([name(&peer.hub), &terms]);
    }
    for query in &overview.queries {
        let count = counted(query.values, "value");
        let verdict = words(query.verdict.name());
        queries.row([&query.id, &time(query.at), &count, &verdict, &query.reason]);
    }
    for query in &overview.received {
        received.row([&query.id, &time(query.at), name(&query.from), &format!("up to {}", query.size), &state(query)]);
    }
    let tables = [("Other hubs", hubs), ("Your queries", queries), ("Queries of other hubs", received)];
    let sections = tables.iter().map(|(title, table)| table.section(title));
    std::iter::once(own).chain(sections).chain(overview.revealed.iter().map(revealed_here)).collect()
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
    let remarks =
        [query.detail.as_ref().map(|detail| format!(" ({detail})")), query.by.as_ref().map(|by| format!(", by {by}"))];
    clean(&std::iter::once(state.to_owned()).chain(remarks.into_iter().flatten()).collect::<String>())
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
