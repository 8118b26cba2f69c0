//! Checks the parser process and the outside systems, through the running hub where there is one.

use cresset_api::Operation;
use cresset_api::client::ControlClient;
use cresset_api::output::target;
use cresset_control::connectors::format_failure_warning;
use cresset_control::status::PARSER;
use cresset_control::status::types::{ParserResponse, StatusResponse};
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY, STATUS, format_growth_warning};
use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_misp::connector::ConnectorInfo;
use cresset_misp::control::{LIST, TEST};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_siem::SiemConfig;
use cresset_token::{TokenCheck as Finding, TokenCheckStatus};
use cresset_transfer::{export, import};
use serde::de::DeserializeOwned;

/// Calls the hub for the named check. The error is the finding to report, so that no check fails silently.
pub(super) fn fetch_for_check<T: DeserializeOwned>(
    client: &ControlClient,
    check: &'static str,
    operation: Operation<(), T>,
) -> Result<T, Finding> {
    client
        .call(operation, &())
        .map_err(|error| Finding::fail(check, format!("not checked: {error}"), "see the hub's log"))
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

const BLOCKLIST_CHECK: &str = "blocklist";

/// Reports nothing if the block lists are unused.
pub(super) fn check_block_lists(client: &ControlClient) -> Vec<Finding> {
    let status = match fetch_for_check(client, BLOCKLIST_CHECK, STATUS) {
        Ok(status) => status,
        Err(unchecked) => return vec![unchecked],
    };

    let waiting = status.sources.iter().filter(|source| source.waiting > 0);
    let mut findings = Vec::from_iter(
        waiting.map(|source| Finding::warn(BLOCKLIST_CHECK, format_growth_warning(source), GROWTH_REMEDY)),
    );
    findings.extend(status.withheld_by_pap.then(|| Finding::warn(BLOCKLIST_CHECK, PAP_FINDING, PAP_REMEDY)));
    if findings.is_empty() && status.in_use_since.is_some() {
        findings.push(Finding::ok(BLOCKLIST_CHECK, "the block lists are in use, and no values await approval"));
    }
    if status.stale > 0 {
        findings.push(Finding::ok(
            BLOCKLIST_CHECK,
            format!("stale values that only `min_score=0` lists: {}", status.stale),
        ));
    }
    findings
}

/// Runs the tests through the running hub, which has the network access.
pub(super) fn check_misp_servers(client: &ControlClient) -> Vec<Finding> {
    match fetch_for_check(client, "misp", LIST) {
        Ok(list) => list.servers.iter().flat_map(|server| test_server(client, server)).collect(),
        Err(unchecked) => vec![unchecked],
    }
}

fn test_server(client: &ControlClient, server: &ConnectorInfo) -> Vec<Finding> {
    let test = match client.call(TEST.at(&server.name), &()) {
        Ok(test) => test,
        Err(error) => return vec![Finding::fail("misp", format!("{}: {error}", server.name), "see the hub's log")],
    };
    if let Some(error) = test.error {
        let remedy = "`cresset connector misp test` says more; docs/guides/misp.md";
        return vec![Finding::fail("misp", format!("{}: {error}", server.name), remedy)];
    }

    let warning =
        |warning: &String| Finding::warn("misp", format!("{}: {warning}", server.name), "see docs/guides/misp.md");
    let answers = Finding::ok("misp", format!("{} answers: {}", server.name, test.version));
    std::iter::once(answers).chain(test.warnings.iter().map(warning)).collect()
}

const PARSER_CHECK: &str = "parser";

/// A running hub is asked itself, because its service unit or container may forbid what this shell allows.
pub(super) fn check_parser(client: &ControlClient, is_running: bool) -> Finding {
    if !is_running {
        return judge_parser(&ParserResponse::probe());
    }
    fetch_for_check(client, PARSER_CHECK, PARSER).map_or_else(|unchecked| unchecked, |response| judge_parser(&response))
}

fn judge_parser(response: &ParserResponse) -> Finding {
    if let Some(fault) = &response.fault {
        let remedy = "the service must be allowed to start processes, set their limits and read /proc";
        return Finding::fail(PARSER_CHECK, format!("documents cannot be read: {fault}"), remedy);
    }
    if response.missing.is_empty() {
        return Finding::ok(PARSER_CHECK, "documents are parsed in a process that Landlock and seccomp confine");
    }

    let text = format!("documents are parsed in a separate process, but without {}", response.missing.join(" and "));
    Finding::warn(PARSER_CHECK, text, "use Linux 5.13 or newer with Landlock on, and let the service use both")
}

/// For a stopped hub. A running one checks its SIEMs itself every minute.
pub(super) fn probe_siem(config: &SiemConfig) -> Finding {
    let about = format!("siem `{}`", config.name);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string());
    match runtime.and_then(|it| it.block_on(cresset_siem::probe(config)).map_err(|error| error.problem().one_line())) {
        Ok(()) => Finding::ok("delivery", format!("{about}: {} accepts this hub", config.describe_destination())),
        Err(error) => {
            Finding::fail("delivery", format!("{about}: {error}"), "check that server and its [[siem]] entry")
        }
    }
}

/// Reports the result of the connector's last attempt, without contacting the server.
pub(super) fn last_attempt_to_finding(target: &TargetStatus) -> Finding {
    let is_transfer = [import::KIND, export::KIND].contains(&target.kind.as_str());
    let remedy = match is_transfer {
        true => "`cresset transfer status` has the details",
        false => "check that server and its section of the configuration; the hub keeps trying",
    };
    let check = if target.direction == ConnectorDirection::Push { "delivery" } else { "source" };
    let health = format!("{} `{}`: {}", target.kind, target.name, target::format_connector_health(target));

    match format_failure_warning(target) {
        // A transfer keeps running when files are late, missing or rejected, so those are only warnings.
        Some(warning) if is_transfer && target.failing_since.is_none() => Finding::warn(check, warning, remedy),
        Some(warning) => Finding::fail(check, warning, remedy),
        None if target.last_success.is_none() => {
            Finding::warn(check, health, "it has not been seen to work; test it, or check again after its first use")
        }
        None => Finding::ok(check, health),
    }
}

#[cfg(test)]
mod tests {
    use cresset_token::TokenCheckStatus;

    use super::*;

    #[test]
    fn an_unanswered_question_is_a_failed_check() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("absent.sock");
        let found = fetch_for_check(&ControlClient::new(&socket), "peers", cresset_control::status::PEERS).unwrap_err();
        assert!(found.verdict == TokenCheckStatus::Fail && found.finding.starts_with("not checked"), "{found:?}");
    }

    #[test]
    fn only_a_fully_confined_parser_is_ok() {
        assert_eq!(judge_parser(&ParserResponse::default()).verdict, TokenCheckStatus::Ok);

        let unconfined = judge_parser(&ParserResponse { fault: None, missing: vec!["Landlock".into()] });
        assert!(unconfined.verdict == TokenCheckStatus::Warn && unconfined.finding.ends_with("without Landlock"));

        // A test program has no parser process.
        assert_eq!(judge_parser(&ParserResponse::probe()).verdict, TokenCheckStatus::Fail);
    }

    #[test]
    fn a_connector_is_ok_only_after_a_success() {
        let verdict =
            |last_success| last_attempt_to_finding(&TargetStatus { last_success, ..Default::default() }).verdict;
        assert_eq!((verdict(None), verdict(Some(1))), (TokenCheckStatus::Warn, TokenCheckStatus::Ok));
    }
}
