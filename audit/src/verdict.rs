//! Verdicts, their order and their exit codes.

use std::fmt;

/// The outcome of a replay, in order of increasing severity. The worst verdict wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Every leaf in scope is signed and has the required confirmations.
    Witnessed,
    /// Like `Witnessed`, but the log continues an earlier one after a recovery.
    Recovered,
    /// Signed with both keys, but without the required confirmations.
    SignedOnly,
    /// The log stopped growing well before the bundle was exported.
    Stale,
    /// Required data is missing or could not be replayed.
    Incomplete,
    /// Internally consistent, but not linked to a trust anchor that the auditor supplied.
    Unanchored,
    /// Two histories of one log.
    Diverged,
    /// Something does not verify.
    Invalid,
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

    /// The name used in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Witnessed => "WITNESSED",
            Self::Recovered => "RECOVERED",
            Self::SignedOnly => "SIGNED-ONLY",
            Self::Stale => "STALE",
            Self::Incomplete => "INCOMPLETE",
            Self::Unanchored => "UNANCHORED",
            Self::Diverged => "DIVERGED",
            Self::Invalid => "INVALID",
        }
    }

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

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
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
}
