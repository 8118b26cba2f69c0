//! Findings: the problems that determine the verdict, with their locations.

use std::collections::BTreeMap;

use cresset_protocol::ids::LogId;
use serde::Serialize;

use crate::verdict::Verdict;

/// Maximum number of findings listed in a report. Further findings are only counted, but still affect the verdict.
pub const FINDINGS_MAX: usize = 1_000;

/// A problem found during a replay.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The verdict that it leads to.
    pub verdict: &'static str,
    /// The id of the affected log, if any.
    pub log: Option<String>,
    /// The index of the affected leaf, if any.
    pub index: Option<u64>,
    /// A description of the problem.
    pub what: String,
}

/// All findings of a replay.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    list: Vec<Finding>,
    omitted: u64,
    bundles: Option<Verdict>,
    logs: BTreeMap<LogId, Verdict>,
}

impl Findings {
    /// Adds a finding about a bundle or the consortium as a whole.
    pub fn of_bundle(&mut self, verdict: Verdict, message: impl Into<String>) {
        self.bundles = self.bundles.max(Some(verdict));
        self.push_or_count_omitted(verdict, None, None, message.into());
    }

    /// Adds a finding about a log.
    pub fn of_log(&mut self, verdict: Verdict, log: &LogId, message: impl Into<String>) {
        self.worsen_log_verdict(verdict, log);
        self.push_or_count_omitted(verdict, Some(log), None, message.into());
    }

    /// Adds a finding about a leaf.
    pub fn of_leaf(&mut self, verdict: Verdict, log: &LogId, index: u64, message: impl Into<String>) {
        self.worsen_log_verdict(verdict, log);
        self.push_or_count_omitted(verdict, Some(log), Some(index), message.into());
    }

    /// Applies `verdict` to the overall result, even if the affected log is not in scope.
    pub(crate) fn worsen_overall_verdict(&mut self, verdict: Verdict) {
        self.bundles = self.bundles.max(Some(verdict));
    }

    /// Returns the worst verdict among the findings about whole bundles.
    pub fn worst_of_bundles(&self) -> Option<Verdict> {
        self.bundles
    }

    /// Returns the worst verdict among the findings about `log`.
    pub fn worst_of(&self, log: &LogId) -> Option<Verdict> {
        self.logs.get(log).copied()
    }

    /// Returns the worst verdict among the findings about any log.
    pub fn worst_of_logs(&self) -> Option<Verdict> {
        self.logs.values().max().copied()
    }

    /// Returns the findings in the order in which they were added, and the number omitted.
    pub fn into_parts(self) -> (Vec<Finding>, u64) {
        (self.list, self.omitted)
    }

    fn worsen_log_verdict(&mut self, verdict: Verdict, log: &LogId) {
        let worst = self.logs.entry(*log).or_insert(verdict);
        *worst = verdict.max(*worst);
    }

    fn push_or_count_omitted(&mut self, verdict: Verdict, log: Option<&LogId>, index: Option<u64>, message: String) {
        if self.list.len() >= FINDINGS_MAX {
            self.omitted += 1;
            if index.is_some() {
                return;
            }

            // A finding about a whole log often explains those about its leaves, so it takes the place of one.
            let is_replaceable = |known: &Finding| known.index.is_some() && known.verdict == verdict.name();
            let Some(position) = self.list.iter().rposition(is_replaceable) else { return };
            self.list.remove(position);
        }

        let log = log.map(ToString::to_string);
        self.list.push(Finding { verdict: verdict.name(), log, index, what: message });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_findings_about_leaves_do_not_hide_their_cause() {
        let log = LogId([1; 32]);
        let mut findings = Findings::default();
        for index in 0..=FINDINGS_MAX as u64 {
            findings.of_leaf(Verdict::Incomplete, &log, index, "not shown");
        }
        findings.of_log(Verdict::Incomplete, &log, "restored");

        let (list, omitted) = findings.into_parts();
        assert_eq!((list.len(), omitted, list[FINDINGS_MAX - 1].what.as_str()), (FINDINGS_MAX, 2, "restored"));
    }
}
