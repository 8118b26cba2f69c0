//! Questions to the running hub. One that gets no answer is a failed check, never a silent one.

use cresset_api::Operation;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_control::status::types::StatusResponse;
use cresset_token::{TokenCheck as Finding, TokenCheckStatus};
use serde::de::DeserializeOwned;

/// Calls the hub for the named check. The error is the finding to report in its place.
pub(super) fn fetch_for_check<T: DeserializeOwned>(
    client: &ControlClient,
    check: &'static str,
    operation: Operation<(), T>,
) -> Result<T, Finding> {
    client.call(operation, &()).map_err(|error| match error {
        ClientError::Refused(refusal) if refusal.code == ErrorCode::NotFound => {
            Finding::warn(check, "not checked: the running hub is of an earlier release", "restart the hub")
        }
        error => Finding::fail(check, format!("not checked: {error}"), "see the hub's log"),
    })
}

/// The hub's own warnings, without those that repeat one of the `findings`.
pub(super) fn list_further_warnings(status: &StatusResponse, findings: &[Finding]) -> Vec<Finding> {
    let problems = Vec::from_iter(findings.iter().filter(|found| found.verdict != TokenCheckStatus::Ok));

    let mut further = Vec::new();
    for warning in &status.warnings {
        if !problems.iter().any(|problem| warning.contains(&problem.finding)) {
            further.push(Finding { verdict: TokenCheckStatus::Warn, ..Finding::ok("status", warning) });
        }
    }
    further
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unanswered_question_is_a_failed_check() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("absent.sock");
        let found = fetch_for_check(&ControlClient::new(&socket), "peers", cresset_control::status::PEERS).unwrap_err();
        assert!(found.verdict == TokenCheckStatus::Fail && found.finding.starts_with("not checked"), "{found:?}");
    }
}
