//! Checks the process in which documents are parsed.

use cresset_api::client::ControlClient;
use cresset_control::status::PARSER;
use cresset_control::status::types::ParserResponse;
use cresset_token::TokenCheck as Finding;

use super::daemon::fetch_for_check;

const CHECK: &str = "parser";

/// A running hub is asked itself, because its service unit or container may forbid what this shell allows.
pub(super) fn check_parser(client: &ControlClient, is_running: bool) -> Finding {
    if !is_running {
        return judge_parser(&ParserResponse::probe());
    }
    fetch_for_check(client, CHECK, PARSER).map_or_else(|unchecked| unchecked, |response| judge_parser(&response))
}

fn judge_parser(response: &ParserResponse) -> Finding {
    if let Some(fault) = &response.fault {
        let remedy = "the service must be allowed to start processes, set their limits and read /proc";
        return Finding::fail(CHECK, format!("documents cannot be read: {fault}"), remedy);
    }
    if response.missing.is_empty() {
        return Finding::ok(CHECK, "documents are parsed in a process that Landlock and seccomp confine");
    }

    let text = format!("documents are parsed in a separate process, but without {}", response.missing.join(" and "));
    Finding::warn(CHECK, text, "use Linux 5.13 or newer with Landlock on, and let the service use both")
}

#[cfg(test)]
mod tests {
    use cresset_token::TokenCheckStatus;

    use super::*;

    #[test]
    fn only_a_fully_confined_parser_is_ok() {
        assert_eq!(judge_parser(&ParserResponse::default()).verdict, TokenCheckStatus::Ok);

        let unconfined = judge_parser(&ParserResponse { fault: None, missing: vec!["Landlock".into()] });
        assert!(unconfined.verdict == TokenCheckStatus::Warn && unconfined.finding.ends_with("without Landlock"));

        // A test program has no parser process.
        assert_eq!(judge_parser(&ParserResponse::probe()).verdict, TokenCheckStatus::Fail);
    }
}
