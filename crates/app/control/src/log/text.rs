//! Logs and fork evidence as text.

use cresset_api::Table;
use cresset_api::output::pluralise_count;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::types::{Anchoring, EvidenceResponse, LogEntriesResponse, TilesResponse};

pub(crate) fn describe_log_witness_status(anchoring: &Anchoring) -> String {
    if anchoring.confirmed_by.is_empty() {
        return anchoring.level.to_string();
    }
    // Witnesses vouch for the log, not for the content, so the word "confirmed" would mislead.
    let level =
        if anchoring.level == AnchoringLevel::Confirmed { String::new() } else { format!("{}; ", anchoring.level) };
    let hubs = pluralise_count(anchoring.confirmed_by.len(), "hub");
    format!("{level}log entry witnessed by {hubs} ({})", anchoring.confirmed_by.join(" "))
}

/// Renders a range of log entries.
pub fn render_log(answer: &LogEntriesResponse) -> String {
    let mut facts = Table::new(0);
    facts.add_row(["log", &answer.origin]);
    facts.add_row(["id", &answer.log_id]);
    facts.add_row(["size", &answer.size.to_string()]);
    facts.add_row(["root", &answer.root]);
    let mut leaves = Table::with_heading(0, &["index", "kind", "time", "lane", "leaf hash", "what"]);
    for entry in &answer.leaves {
        let lane = if entry.urgent { "urgent" } else { "" };
        let hash: String = entry.leaf_hash.chars().take(HASH_DIGITS).collect();
        let what = entry.summary.as_deref().unwrap_or_default();
        leaves.add_row([&entry.index.to_string(), &entry.kind, &format_utc_time(entry.time), lane, &hash, what]);
    }
    format!("{}\n{}", facts.render(), leaves.render())
}

/// Hash digits to show; enough to distinguish leaves. `--json` has the full hash.
const HASH_DIGITS: usize = 12;

/// Renders the list of forked logs.
pub fn render_evidence(answer: &EvidenceResponse) -> String {
    if answer.evidence.is_empty() {
        return "No log is known to have signed two histories.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["log", "checkpoints", "in common"]);
    for item in &answer.evidence {
        let [older, newer] = item.sizes;
        let common = item.common.map_or_else(|| "unknown".to_owned(), |common| format!("{common} leaves"));
        table.add_row([&item.origin, &format!("of {older} and {newer} leaves"), &common]);
    }
    table.render()
}

pub(crate) fn render_tile_export(answer: &TilesResponse) -> String {
    let TilesResponse { size, written, kept, .. } = answer;
    let origin = escape_untrusted(&answer.origin);
    let directory = escape_untrusted(&answer.directory);
    format!("Wrote {origin} with {size} leaves to {directory}: {written} files are new, {kept} existed already.\n")
}
