//! What a run did, and what it left out.

use cresset_protocol::diagnostic::Problem;
use url::Url;

/// Faults of a run that are logged one by one.
const LOGGED_MAX: usize = 100;
/// Faults that the status names, and the length of each.
const NAMED_MAX: usize = 3;
const FAULT_CHARS_MAX: usize = 400;

/// What a run did, in files.
#[derive(Debug, Default)]
pub(crate) struct Report {
    provider: String,
    pub(crate) published: usize,
    /// Dealt with before, or published by somebody else.
    pub(crate) skipped: usize,
    /// Not verified, or not accepted by the hub.
    pub(crate) failed: usize,
    /// Those files, and the lists and entries that could not be read.
    pub(super) faults: usize,
    named: Vec<String>,
}

impl Report {
    pub(super) fn new(provider: &str) -> Self {
        Self { provider: provider.to_owned(), ..Self::default() }
    }

    /// Counts an advisory that was not taken.
    pub(super) fn fail(&mut self, url: &Url, reason: &str) {
        self.failed += 1;
        if self.note(&format!("{url}: {reason}")) {
            tracing::warn!(provider = self.provider, %url, reason, "an advisory was not taken");
        }
    }

    /// The same for a reason that may quote the advisory, which the status must not.
    pub(super) fn refuse(&mut self, url: &Url, reason: &str) {
        self.failed += 1;
        if self.note(&format!("{url}: the hub does not accept it")) {
            tracing::warn!(provider = self.provider, %url, reason, "an advisory was not taken");
        }
    }

    /// Notes a list, or an entry of one, that was left out.
    pub(super) fn skip_list(&mut self, reason: &str) {
        if self.note(reason) {
            tracing::warn!(provider = self.provider, reason, "a list of advisories was not read in full");
        }
    }

    /// The faults for the status.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let rest = match self.faults - self.named.len() {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        let named = self.named.join("; ");
        (self.faults > 0).then(|| {
            Problem::hinted(format!("not taken: {named}{rest}"), "the rest was fetched; the hub's log has the details")
        })
    }

    /// Returns whether to log it.
    fn note(&mut self, fault: &str) -> bool {
        self.faults += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(fault.chars().take_while(|letter| !letter.is_control()).take(FAULT_CHARS_MAX).collect());
        }
        self.faults <= LOGGED_MAX
    }
}
