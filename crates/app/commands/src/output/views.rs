//! The other answers of the hub in words.

use cresset_api::Table;
use cresset_api::confirmation::LogConfirmation;
use cresset_api::export::ExportAnswer;
use cresset_api::log::{Anchoring, EvidenceAnswer, LogAnswer};
use cresset_api::objects::ObjectAnswer;
use cresset_api::output::COLUMNS;
use cresset_api::output::publish::leaf;
use cresset_api::output::table::wrap;
use cresset_api::output::target::target;
use cresset_api::roster::RosterAnswer;
use cresset_api::status::{Count, Custody, DiskState, PeersAnswer, StatusAnswer, WireVersions};
use cresset_hub::text::{clean, span, time};

/// Inputs that the text lists.
const INPUTS_SHOWN_MAX: usize = 64;

/// One object: where it stands, its units, its native form.
pub fn object(answer: &ObjectAnswer) -> String {
    let summary = &answer.summary;
    let mut facts = Table::new(0);
    facts.row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    let publisher = || format!("{} ({})", summary.country, summary.origin);
    facts.row(["from", &answer.transferred.as_ref().map_or_else(publisher, ToString::to_string)]);
    facts.row(["format", &summary.media_type]);
    let file = answer.file();
    if let Some(title) = file.as_ref().and(answer.native.get("title").and_then(serde_json::Value::as_str)) {
        facts.row(["title", title]);
    }
    facts.row(["strictest", &summary.tlp]);
    facts.row(["stored", &time(summary.stored_at)]);
    facts.row(["leaf", &format!("{}, {}", leaf(&summary.leaf), anchoring(&answer.anchoring))]);
    let included = if answer.included { "verified just now" } else { "NOT VERIFIED" };
    facts.row(["inclusion", included]);
    for (position, input) in answer.derived_from.iter().take(INPUTS_SHOWN_MAX).enumerate() {
        let label = if position == 0 { "derived from" } else { "" };
        facts.row([label, &format!("{} version {}", input.uuid, input.version)]);
    }
    if answer.derived_from.len() > INPUTS_SHOWN_MAX {
        facts.row(["", &format!("and {} more; --json lists all", answer.derived_from.len() - INPUTS_SHOWN_MAX)]);
    }
    let mut units = Table::headed(0, &["unit", "tlp", "what"]);
    for unit in &answer.units {
        units.row([&format!("#{}", unit.position), &unit.tlp, &unit.label]);
    }
    // JSON strings escape control characters by themselves; what reorders text is made visible line by line.
    let native = match file.map(String::from_utf8) {
        None => serde_json::to_string_pretty(&answer.native).unwrap_or_default(),
        Some(Ok(text)) if text.is_empty() => "The content is withheld.".to_owned(),
        Some(Ok(text)) if !text.contains('\0') => text.replace('\t', "    "),
        Some(_) => "A binary file; `--out FILE` saves it.".to_owned(),
    };
    let native: Vec<String> = native.lines().map(clean).collect();
    format!("{}\n{}\n{}\n", facts.render(), units.render(), native.join("\n"))
}

/// How firmly a leaf is anchored.
pub(super) fn anchoring(anchoring: &Anchoring) -> String {
    if anchoring.confirmed_by.is_empty() {
        return anchoring.level.to_string();
    }
    let by = anchoring.confirmed_by.join(" ");
    format!("{} by {} of {} other Member States ({by})", anchoring.level, anchoring.confirmed_by.len(), anchoring.of)
}

/// A stretch of a log.
pub fn log(answer: &LogAnswer) -> String {
    let mut facts = Table::new(0);
    facts.row(["log", &answer.origin]);
    facts.row(["id", &answer.log_id]);
    facts.row(["size", &answer.size.to_string()]);
    facts.row(["root", &answer.root]);
    let mut leaves = Table::headed(0, &["index", "kind", "time", "lane", "leaf hash", "what"]);
    for entry in &answer.leaves {
        let lane = if entry.urgent { "urgent" } else { "" };
        let hash: String = entry.leaf_hash.chars().take(HASH_DIGITS).collect();
        let what = entry.summary.as_deref().unwrap_or_default();
        leaves.row([&entry.index.to_string(), &entry.kind, &time(entry.time), lane, &hash, what]);
    }
    format!("{}\n{}", facts.render(), leaves.render())
}

/// Enough to tell leaves apart; `--json` has all of it.
const HASH_DIGITS: usize = 12;

/// The other hubs.
pub fn peers(answer: &PeersAnswer) -> String {
    let mut table =
        Table::headed(0, &["hub", "domain", "standing", "session", "mirrored", "lag", "pq", "log", "head", "wire"]);
    for peer in &answer.peers {
        let head = peer.head_time.map_or_else(|| "never seen".to_owned(), time);
        let mirrored = peer.mirrored.to_string();
        let lag = peer.lag.to_string();
        table.row([
            &peer.country,
            &peer.domain,
            peer.standing.name(),
            peer.connection.name(),
            &mirrored,
            &lag,
            peer.pq.name(),
            &peer.log.map(|status| status.to_string()).unwrap_or_default(),
            &head,
            &peer.wire_version.map_or_else(|| "unknown".to_owned(), |version| version.to_string()),
        ]);
    }
    table.render()
}

/// List hubs whose log forked, and export the proof.
pub fn evidence(answer: &EvidenceAnswer) -> String {
    if answer.evidence.is_empty() {
        return "No log is known to have signed two histories.\n".to_owned();
    }
    let mut table = Table::headed(0, &["log", "checkpoints", "in common"]);
    for item in &answer.evidence {
        let [older, newer] = item.sizes;
        let common = item.common.map_or_else(|| "unknown".to_owned(), |common| format!("{common} leaves"));
        table.row([&item.origin, &format!("of {older} and {newer} leaves"), &common]);
    }
    table.render()
}

/// The hub itself.
pub fn status(answer: &StatusAnswer) -> String {
    let mut table = Table::new(0);
    table.row(["hub", &answer.hub]);
    table.row(["consortium", &format!("{} ({})", answer.consortium, answer.consortium_id)]);
    table.row(["roster", &format!("version {}, until {}", answer.roster_version, time(answer.roster_expires))]);
    table.row(["wire version", &wire_version(&answer.wire_version)]);
    let group = |name: &String| match answer.groups_refusing_software_keys.contains(name) {
        true => format!("{name} (post-quantum keys on tokens only)"),
        false => name.clone(),
    };
    let groups = answer.groups.iter().map(group).collect::<Vec<_>>().join(", ");
    table.row(["groups", if groups.is_empty() { "none" } else { &groups }]);
    table.row(["log", &format!("{}: {} leaves, {} signed", answer.origin, answer.size, answer.signed_size)]);
    table.row(["signing", &answer.gate.to_string()]);
    answer.database.iter().for_each(|database| table.row(["database", database]));
    table.row(["openings", &format!("backed up to leaf {}", answer.backed_up)]);
    table.row([
        "post-quantum keys",
        &format!("on {}", if answer.pq == Custody::Token { "the token" } else { "disk, wrapped by the token" }),
    ]);
    table.row(["peers", &format!("{} connected, {} leaves behind", answer.peers, answer.lag)]);
    let count = |field: Count, number: u64| match answer.lower_bounds.contains(&field) {
        true => format!("{number} or more (counting stops there)"),
        false => number.to_string(),
    };
    let objects = match answer.unreadable_objects {
        0 => count(Count::Objects, answer.objects),
        unreadable => format!("{}, {unreadable} UNREADABLE", count(Count::Objects, answer.objects)),
    };
    table.row(["objects", &objects]);
    let waiting = format!(
        "{} envelopes to fetch, {} deliveries to make, {} publishes on hold",
        answer.envelopes_missing,
        count(Count::Outbox, answer.outbox),
        count(Count::Holds, answer.holds)
    );
    table.row(["waiting", &waiting]);
    table.row(["for review", &format!("{}, {} of them overdue", answer.review, answer.review_overdue)]);
    if answer.contributions > 0 {
        table.row(["contributions", &format!("{} wait: `cresset contribution list`", answer.contributions)]);
    }
    if !answer.not_taken.is_empty() {
        let reasons: Vec<String> = answer.not_taken.iter().map(|(code, count)| format!("{count} {code}")).collect();
        table.row(["not taken", &format!("{} since the start", reasons.join(", "))]);
    }
    for one in &answer.targets {
        table.row([&format!("{} {}", one.kind, one.name), &target(one)]);
    }
    table.row(["disk", if let DiskState::Faulty(fault) = &answer.disk { fault } else { "works" }]);
    table.row(["up", &span(answer.uptime_s)]);
    for warning in &answer.warnings {
        table.row(["warning", warning]);
    }
    table.render()
}

fn wire_version(versions: &WireVersions) -> String {
    let WireVersions { in_force, supported, not_ready } = versions;
    match (in_force < supported, not_ready.is_empty()) {
        (false, _) => in_force.to_string(),
        (true, true) => format!("{in_force}; every hub speaks {supported}, so the officers can raise it"),
        (true, false) => format!("{in_force}; not known to speak {supported}: {}", not_ready.join(", ")),
    }
}

/// An adopted roster.
pub fn roster(answer: &RosterAnswer) -> String {
    let suspended = answer.suspended.iter().map(|hub| {
        let officer = clean(&hub.officer);
        let until = time(hub.until);
        let reason = clean(&hub.reason);
        format!("{} {} is suspended by `{officer}` until {until}: {reason}\n", hub.country, hub.domain)
    });
    let suspended: String = suspended.collect();
    let policy = answer.policy.as_ref().map(|policy| {
        let when =
            if policy.agreed { "is in force" } else { "is kept, and comes into force with the roster that names it" };
        format!("Policy bundle {} version {} ({}) {when}.\n", clean(&policy.name), policy.version, policy.digest)
    });
    let policy = policy.unwrap_or_default();
    format!("{policy}Roster version {} is in force: {} active hubs.\n{suspended}", answer.version, answer.hubs)
}

/// A written bundle.
pub fn export(answer: &ExportAnswer) -> String {
    let directory = clean(&answer.directory);
    let signed = match (answer.signed, answer.warnings.is_empty()) {
        (true, _) => ", signed by this hub",
        (false, true) => "; a name that ends in .tar gives one signed archive",
        (false, false) => "",
    };
    let warnings = cresset_api::output::warnings(&answer.warnings);
    let mut notes: Vec<String> = answer.confirmation.iter().flat_map(LogConfirmation::explanation).collect();
    notes.extend(answer.titles.map(|count| {
        format!("Titles in the bundle: {count}. Protect it like their markings; a later erasure does not reach it.")
    }));
    let notes: String = notes.iter().flat_map(|note| wrap(note, COLUMNS)).map(|line| line + "\n").collect();
    format!("Wrote {} leaves in {} files to {directory}{signed}\n{notes}{warnings}", answer.leaves, answer.files)
}
