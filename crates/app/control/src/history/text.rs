//! The progress of history as text.

use cresset_hub::history::{HistoryProgress, HistoryState, IncomingHistory, OutgoingHistory};
use cresset_hub::text::{escape_untrusted, format_utc_time};

/// Renders the output of `cresset sharing history`.
pub(super) fn render_progress(progress: &HistoryProgress) -> String {
    let lines = format_progress_lines(progress);
    if lines.is_empty() {
        return "No history is due from this hub, and none has arrived.\n".to_owned();
    }
    lines.join("\n") + "\n"
}

/// One line for each recipient and origin.
pub(crate) fn format_progress_lines(progress: &HistoryProgress) -> Vec<String> {
    let mut lines = Vec::from_iter(progress.outgoing.iter().map(describe_outgoing_history_progress));
    match &progress.obstacle {
        Some(obstacle) => lines.push(format!("waiting: {}", escape_untrusted(obstacle))),
        None if progress.running => lines.push("this hub is examining its earlier objects".to_owned()),
        None => {}
    }
    lines.extend(progress.incoming.iter().map(describe_incoming_history_progress));
    lines
}

fn describe_outgoing_history_progress(history: &OutgoingHistory) -> String {
    let OutgoingHistory { to, sent, withheld, awaiting_approval, .. } = history;
    let group = history.group.as_deref().map(escape_untrusted);
    let scope = group.as_ref().map_or_else(|| "CLEAR and GREEN".to_owned(), |name| format!("group {name}"));
    let state = match (history.state, history.reached) {
        (HistoryState::Sending, Some(reached)) => format!("sending, now at {}", format_utc_time(reached)),
        (HistoryState::NeedsApproval, _) => format!(
            "{awaiting_approval} with TLP:AMBER waiting for `cresset sharing history approve {}`",
            group.unwrap_or_default()
        ),
        (state, _) => state.to_string(),
    };
    format!("to {to}, {scope} since {}: {sent} released, {withheld} withheld; {state}", format_utc_time(history.since))
}

fn describe_incoming_history_progress(history: &IncomingHistory) -> String {
    let IncomingHistory { from, received, .. } = history;
    match history.oldest.zip(history.last_arrival) {
        Some((oldest, last)) => {
            format!(
                "from {from}: {received} received, back to {}; last arrival {}",
                format_utc_time(oldest),
                format_utc_time(last)
            )
        }
        None => format!("from {from}: nothing received"),
    }
}
