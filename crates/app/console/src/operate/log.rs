//! The provenance logs and the access log, as this hub holds them.

use askama::Template;
use axum::extract::State;
use cresset_control::log::LogEntriesResponse;
use cresset_hub::error::ServiceError;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_protocol::membership::roster::HubEntry;
use cresset_ui::text::{capitalise_first_letter, look_up_country_name};
use cresset_ui::{
    FormFields, Page, PageError, PageResult, Role, StatusTone, Viewer, build_download_response, render,
    render_with_status,
};

use crate::navigation;
use crate::operations::{AccessEntry, Leaf, Operations, OperatorServices};

const LEAVES: u64 = 25;
const ACCESSES: u64 = 100;

#[derive(Template)]
#[template(path = "operate/log.html")]
struct LogPage {
    page: Page,
    form: FormFields,
    logs: Vec<(String, String)>,
    consortium: String,
    log: LogEntriesResponse,
    leaves: Vec<Leaf>,
    /// Sentences that explain the confirmation threshold, the log's progress towards it, and what to do.
    confirmation: Vec<String>,
    found: Option<Leaf>,
    /// The `before` parameter of the link to older leaves.
    older: Option<u64>,
}

#[derive(Template)]
#[template(path = "operate/access.html")]
struct AccessPage {
    page: Page,
    entries: Vec<AccessEntry>,
    older: Option<u64>,
}

/// What the log page reads from the store.
struct LogExcerpt {
    log: LogEntriesResponse,
    leaves: Vec<Leaf>,
    confirmation: Vec<String>,
    /// `None` if no leaf was searched for.
    search_result: Option<Result<Option<Leaf>, ServiceError>>,
}

impl LogExcerpt {
    /// Loads one page of the log `origin`, and looks up the leaf `index_or_hash` if that is given.
    fn load(
        operations: &OperatorServices,
        origin: Option<&str>,
        before: Option<u64>,
        index_or_hash: Option<&str>,
    ) -> Result<Self, PageError> {
        let logs = &operations.logs;
        let confirmation = logs.load_confirmation_status(origin)?.explain_status();
        let (log, leaves) = logs.list_leaves(origin, before, LEAVES)?;
        let search_result = index_or_hash.map(|index_or_hash| logs.find_leaf(origin, index_or_hash));
        Ok(Self { log, leaves, confirmation, search_result })
    }
}

/// Shows one page of a hub's append-only log, newest leaf (entry) first. In the form, `origin` selects the log,
/// `before` the page, and `leaf` an entry to look up.
pub(super) async fn show_log(State(operations): Operations, viewer: Viewer, mut form: FormFields) -> PageResult {
    let origin = form.optional_text("origin");
    let index_or_hash = form.optional_text("leaf");
    let before = form.text("before").parse().ok();

    // The store blocks, so read everything in one call on another thread.
    let read = move || LogExcerpt::load(&operations, origin.as_deref(), before, index_or_hash.as_deref());
    let LogExcerpt { log, leaves, confirmation, search_result } = viewer.run_blocking_for_page(read).await?;
    let found = take_leaf_or_record_error(&mut form, search_result)?;

    // Offer the logs of all hubs, with the current one selected.
    let roster = viewer.context().hub.membership().roster.clone();
    let logs = list_log_options(roster.hubs());
    let form = form.with_value("origin", &log.origin);

    // Link to the next page, unless this one reaches the start of the log.
    let older = leaves.last().map(|leaf| leaf.entry.index).filter(|index| *index > 0);

    let page = viewer.new_page(navigation::LOG, "Log");
    let consortium = roster.consortium().to_string();
    render_with_status(
        form.status(),
        &LogPage { page, form, logs, consortium, log, leaves, confirmation, found, older },
    )
}

/// Returns the leaf that was found. A failed search becomes a field error, so that the log is still shown.
fn take_leaf_or_record_error(
    form: &mut FormFields,
    search_result: Option<Result<Option<Leaf>, ServiceError>>,
) -> Result<Option<Leaf>, PageError> {
    match search_result {
        Some(Ok(None)) => form.add_error("leaf", "This log has no such leaf."),
        Some(Ok(leaf)) => return Ok(leaf),
        Some(Err(error)) => form.add_service_error("leaf", error)?,
        None => {}
    }
    Ok(None)
}

/// Lists the logs of all hubs as `(origin, label)`, sorted by label.
fn list_log_options(hubs: &[HubEntry]) -> Vec<(String, String)> {
    let mut options = Vec::new();
    for hub in hubs {
        for log in &hub.logs {
            options.push((log.origin.to_string(), format!("{} ({})", look_up_country_name(hub.country), log.origin)));
        }
    }
    options.sort_by(|a, b| a.1.cmp(&b.1));
    options
}

pub(super) async fn download_proof(State(operations): Operations, viewer: Viewer, query: FormFields) -> PageResult {
    let index: u64 = query.text("leaf").parse().map_err(|_| PageError::bad_request("Invalid leaf index."))?;
    let proof = viewer
        .run_blocking_for_page(move || {
            Ok(operations.logs.prove_inclusion(query.optional_text("origin").as_deref(), index)?)
        })
        .await?;
    Ok(build_download_response(&format!("leaf-{index}.tlog-proof"), "text/plain; charset=utf-8", proof))
}

pub(super) async fn show_access_log(State(operations): Operations, viewer: Viewer, query: FormFields) -> PageResult {
    // The access log reveals reads of objects that other roles may not see.
    if viewer.role != Role::Auditor {
        return Err(PageError::forbidden("The access log is for auditors."));
    }
    let before = query.text("before").parse().ok();
    let (entries, older) =
        viewer.run_blocking_for_page(move || Ok(operations.logs.list_accesses(before, ACCESSES)?)).await?;
    render(&AccessPage { page: viewer.new_page(navigation::LOG, "Access log"), entries, older })
}

impl Leaf {
    /// Whether some Member States have confirmed the leaf, but fewer than an audit requires.
    fn is_partly_confirmed(&self) -> bool {
        self.level == AnchoringLevel::Confirmed && self.confirmed_by.len() < self.needed
    }

    fn format_confirmation_status(&self) -> String {
        if self.is_partly_confirmed() {
            format!("{} of {} confirmations", self.confirmed_by.len(), self.needed)
        } else {
            capitalise_first_letter(self.level)
        }
    }

    fn tone(&self) -> StatusTone {
        match self.level {
            AnchoringLevel::Confirmed if self.is_partly_confirmed() => StatusTone::Info,
            AnchoringLevel::Confirmed => StatusTone::Ok,
            AnchoringLevel::Signed => StatusTone::Info,
            AnchoringLevel::Pending => StatusTone::Idle,
            AnchoringLevel::Held => StatusTone::Bad,
        }
    }

    fn has_proof(&self) -> bool {
        self.level != AnchoringLevel::Pending
    }

    fn short_hash(&self) -> &str {
        self.entry.leaf_hash.get(..16).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use cresset_control::log::LeafResponse;

    use super::*;

    #[test]
    fn a_leaf_reads_as_confirmed_only_when_an_audit_would_agree() {
        let state = |states: &[&str]| {
            let kind = "PUBLISH".to_owned();
            let leaf_hash = String::new();
            let entry = LeafResponse { index: 0, kind, time: 0, urgent: false, leaf_hash, summary: None };
            let confirmed_by = states.iter().map(|state| (*state).to_owned()).collect();
            Leaf { entry, level: AnchoringLevel::Confirmed, confirmed_by, needed: 2 }.format_confirmation_status()
        };
        assert_eq!([state(&["EE"]), state(&["EE", "LU"])], ["1 of 2 confirmations", "Confirmed"]);
    }
}
