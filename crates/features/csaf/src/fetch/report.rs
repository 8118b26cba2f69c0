//! Counts and errors of a fetch run.

use cresset_gateway::connector::Redactor;
use cresset_protocol::diagnostic::Problem;
use url::Url;

/// Maximum errors logged per run.
const LOGGED_MAX: usize = 100;
/// Maximum errors listed in the status, and the maximum length of each.
const NAMED_MAX: usize = 3;
const FAULT_CHARS_MAX: usize = 400;

#[derive(Debug, Default)]
pub(crate) struct FetchSummary {
    provider: String,
    /// The provider's links may hold the key or a signature.
    redactor: Redactor,
    pub(crate) published: usize,
    /// Already processed, or published by another owner.
    pub(crate) skipped: usize,
    /// Not verified, or not accepted by the hub.
    pub(crate) failed: usize,
    /// Failed files, plus unreadable lists and list entries.
    pub(super) faults: usize,
    listed_faults: Vec<String>,
}

impl FetchSummary {
    pub(super) fn new(provider: &str, redactor: Redactor) -> Self {
        Self { provider: provider.to_owned(), redactor, ..Self::default() }
    }

    /// Records an advisory that could not be imported.
    pub(super) fn record_failure(&mut self, url: &Url, reason: &str) {
        self.record_not_imported(url, reason, &self.redactor.redact(reason));
    }

    /// Records an advisory that the hub refused. The reason stays out of the status because it may quote the
    /// advisory.
    pub(super) fn record_refusal(&mut self, url: &Url, reason: &str) {
        self.record_not_imported(url, reason, "the hub does not accept it");
    }

    fn record_not_imported(&mut self, url: &Url, reason: &str, in_status: &str) {
        let url = self.redactor.redact(url.as_str());
        let reason = self.redactor.redact(reason);
        self.failed += 1;
        if self.record_fault_and_decide_logging(&format!("{url}: {in_status}")) {
            tracing::warn!(provider = self.provider, %url, reason, "an advisory was not imported");
        }
    }

    /// Records a skipped list or list entry.
    pub(super) fn record_skipped_list(&mut self, reason: &str) {
        let reason = self.redactor.redact(reason);
        if self.record_fault_and_decide_logging(&reason) {
            tracing::warn!(provider = self.provider, reason, "a list of advisories was not read in full");
        }
    }

    pub(crate) fn summarise_faults(&self) -> Option<Problem> {
        let rest = match self.faults - self.listed_faults.len() {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        let message = format!("not imported: {}{rest}", self.listed_faults.join("; "));
        (self.faults > 0).then(|| Problem::hinted(message, "the rest was fetched; the hub's log has the details"))
    }

    /// Records an error, and returns whether it should be logged.
    fn record_fault_and_decide_logging(&mut self, fault: &str) -> bool {
        self.faults += 1;
        if self.listed_faults.len() < NAMED_MAX {
            self.listed_faults
                .push(fault.chars().take_while(|letter| !letter.is_control()).take(FAULT_CHARS_MAX).collect());
        }
        self.faults <= LOGGED_MAX
    }
}
