//! The health of a connector as text.

use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_hub::text::format_utc_time;
use cresset_protocol::diagnostic::Problem;

/// Summarises a connector's health in one line.
pub fn format_connector_health(target: &TargetStatus) -> String {
    let state = match (&target.error, target.failing_since) {
        (Some(_), Some(since)) => format!("FAILING since {}, ", format_utc_time(since)),
        (Some(_), None) => "FAILING, ".to_owned(),
        (None, _) => String::new(),
    };
    let never = if target.direction == ConnectorDirection::Push { "nothing delivered yet" } else { "no success yet" };
    let last =
        target.last_success.map_or_else(|| never.to_owned(), |at| format!("last success {}", format_utc_time(at)));
    match target.feed {
        Some(counts) => format!("{state}{counts}, {last}"),
        None => format!("{state}{} waiting, {last}", target.backlog),
    }
}

/// Renders the status of each connector, or names the configuration `section` to add if there is none.
pub fn format_connector_list<T>(connectors: &[T], text: impl Fn(&T) -> String, what: &str, section: &str) -> String {
    if connectors.is_empty() {
        return format!("No {what} is configured. Add a [[{section}]] section to the configuration.\n");
    }
    connectors.iter().map(text).collect::<Vec<_>>().join("\n")
}

/// The rows `error` and `hint` of a connector's status.
pub fn build_error_and_hint_rows(problem: Option<&Problem>) -> Vec<(&'static str, String)> {
    let Some(Problem { message, hint }) = problem else { return Vec::new() };
    let errors = message.lines().map(|line| ("error", line.to_owned()));
    errors.chain(hint.iter().map(|hint| ("hint", hint.clone()))).collect()
}
