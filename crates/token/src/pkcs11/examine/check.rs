//! The result of one check of a token.

use serde::Serialize;

/// The status of a diagnostic check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenCheckStatus {
    /// The check passed.
    Ok,
    /// The token works, but needs attention.
    Warn,
    /// Does not work with Cresset.
    Fail,
}

/// The result of one diagnostic check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TokenCheck {
    /// The name of the check.
    pub check: &'static str,
    /// Whether the check passed.
    pub verdict: TokenCheckStatus,
    /// What was found.
    pub finding: String,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<&'static str>,
}

impl TokenCheck {
    /// A check that passed.
    pub fn ok(check: &'static str, finding: impl Into<String>) -> Self {
        Self { check, verdict: TokenCheckStatus::Ok, finding: finding.into(), remedy: None }
    }

    /// A check that passed with a warning.
    pub fn warn(check: &'static str, finding: impl Into<String>, remedy: &'static str) -> Self {
        Self { check, verdict: TokenCheckStatus::Warn, finding: finding.into(), remedy: Some(remedy) }
    }

    pub fn fail(check: &'static str, finding: impl Into<String>, remedy: &'static str) -> Self {
        Self { check, verdict: TokenCheckStatus::Fail, finding: finding.into(), remedy: Some(remedy) }
    }
}
