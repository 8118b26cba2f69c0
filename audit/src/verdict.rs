//! Verdicts, their order and exit codes, and the findings that determine them.

use std::collections::BTreeMap;

use cresset_protocol::ids::LogId;
use serde::Serialize;

cresset_protocol::states! {
    /// The outcome of a replay, in order of increasing severity. The worst verdict wins.
    #[derive(Default, PartialOrd, Ord)]
    pub enum Verdict {
        /// Every leaf in scope is signed and has the required confirmations.
        Witnessed = "WITNESSED",
        /// Like `Witnessed`, but the log continues an earlier one after a recovery.
        Recovered = "RECOVERED",
        /// Signed with both keys, but without the required confirmations.
        SignedOnly = "SIGNED-ONLY",
        /// The log stopped growing well before the bundle was exported.
        Stale = "STALE",
        /// Required data is missing or could not be replayed.
        Incomplete = "INCOMPLETE",
        /// Internally consistent, but not linked to a trust anchor that the auditor supplied.
        Unanchored = "UNANCHORED",
        /// Two histories of one log.
        Diverged = "DIVERGED",
        /// Something does not verify. It is the default, so that nothing passes unchecked.
        #[default]
        Invalid = "INVALID",
    }
}

impl Verdict {
    /// Every verdict, best first.
    pub const ALL: [Self; 8] = [
        Self::Witnessed,
        Self::Recovered,
        Self::SignedOnly,
        Self::Stale,
        Self::Incomplete,
        Self::Unanchored,
        Self::Diverged,
        Self::Invalid,
    ];

    /// The exit code of `cresset-audit replay`.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Witnessed => 0,
            Self::SignedOnly => 10,
            Self::Stale => 11,
            Self::Incomplete => 12,
            Self::Recovered => 13,
            Self::Unanchored => 20,
            Self::Diverged => 30,
            Self::Invalid => 40,
        }
    }

    /// A one-line explanation of the verdict.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Witnessed => "every leaf in scope is signed with both keys and confirmed as required",
            Self::Recovered => "like WITNESSED, but the log continues an earlier one after a recovery",
            Self::SignedOnly => "everything verifies, but not every leaf in scope is confirmed as required",
            Self::Stale => "everything verifies, but the log stopped growing before the bundle was exported",
            Self::Incomplete => "something is missing or could not be replayed; the findings name it",
            Self::Unanchored => {
                "internally consistent, but not linked to a consortium id or log key that the auditor supplied"
            }
            Self::Diverged => "there are two histories of one log",
            Self::Invalid => "something does not verify",
        }
    }

    /// Returns 0 if this verdict is at least as good as `required`, otherwise its usual exit code.
    pub fn exit_code_for(self, required: Option<RequiredVerdict>) -> u8 {
        if required.is_some_and(|required| self <= required.verdict()) { 0 } else { self.exit_code() }
    }
}

/// The values of `--require`, best first. No verdict worse than STALE can be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RequiredVerdict {
    /// WITNESSED.
    Witnessed,
    /// RECOVERED or better.
    Recovered,
    /// SIGNED-ONLY or better.
    SignedOnly,
    /// STALE or better.
    Stale,
}

impl RequiredVerdict {
    const fn verdict(self) -> Verdict {
        match self {
            Self::Witnessed => Verdict::Witnessed,
            Self::Recovered => Verdict::Recovered,
            Self::SignedOnly => Verdict::SignedOnly,
            Self::Stale => Verdict::Stale,
        }
    }
}

/// Maximum number of findings listed in a report. Further findings are only counted, but still affect the verdict.
pub const FINDINGS_MAX: usize = 1_000;

/// A problem found during a replay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The verdict that it leads to.
    pub verdict: Verdict,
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
        self.add(verdict, None, None, message.into());
    }

    /// Adds a finding about a log.
    pub fn of_log(&mut self, verdict: Verdict, log: &LogId, message: impl Into<String>) {
        self.add(verdict, Some(log), None, message.into());
    }

    /// Adds a finding about a leaf.
    pub fn of_leaf(&mut self, verdict: Verdict, log: &LogId, index: u64, message: impl Into<String>) {
        self.add(verdict, Some(log), Some(index), message.into());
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

    /// Every finding counts for the verdict, even if the list has no room for it.
    fn add(&mut self, verdict: Verdict, log: Option<&LogId>, index: Option<u64>, message: String) {
        let worst = match log {
            Some(log) => self.logs.entry(*log).or_insert(verdict),
            None => self.bundles.get_or_insert(verdict),
        };
        *worst = verdict.max(*worst);

        if self.list.len() >= FINDINGS_MAX {
            self.omitted += 1;
            if index.is_some() {
                return;
            }

            // A finding about a whole log often explains those about its leaves, so it takes the place of one.
            let is_replaceable = |known: &Finding| known.index.is_some() && known.verdict == verdict;
            let Some(position) = self.list.iter().rposition(is_replaceable) else { return };
            self.list.remove(position);
        }

        let log = log.map(ToString::to_string);
        self.list.push(Finding { verdict, log, index, what: message });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_those_of_the_specification() {
        let codes: Vec<u8> = Verdict::ALL.into_iter().map(Verdict::exit_code).collect();
        assert_eq!(codes, [0, 13, 10, 11, 12, 20, 30, 40]);
        assert!(Verdict::ALL.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn a_required_level_or_better_is_success() {
        let check = |verdict: Verdict, required, expected| assert_eq!(verdict.exit_code_for(Some(required)), expected);
        check(Verdict::Witnessed, RequiredVerdict::Witnessed, 0);
        check(Verdict::Recovered, RequiredVerdict::Witnessed, 13);
        check(Verdict::Recovered, RequiredVerdict::SignedOnly, 0);
        check(Verdict::SignedOnly, RequiredVerdict::Recovered, 10);
        check(Verdict::Stale, RequiredVerdict::Stale, 0);
        check(Verdict::Incomplete, RequiredVerdict::Stale, 12);
        check(Verdict::Unanchored, RequiredVerdict::Stale, 20);
        check(Verdict::Diverged, RequiredVerdict::Stale, 30);
        check(Verdict::Invalid, RequiredVerdict::Stale, 40);
        assert_eq!(Verdict::SignedOnly.exit_code_for(None), 10);
    }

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
