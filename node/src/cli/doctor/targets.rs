//! The outside systems that the hub pulls from or delivers to.

use cresset_api::output::target;
use cresset_control::status::targets::format_failure_warning;
use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_token::TokenCheck as Finding;
use cresset_transfer::{export, import};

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
    fn a_connector_is_ok_only_after_a_success() {
        let verdict =
            |last_success| last_attempt_to_finding(&TargetStatus { last_success, ..Default::default() }).verdict;
        assert_eq!((verdict(None), verdict(Some(1))), (TokenCheckStatus::Warn, TokenCheckStatus::Ok));
    }
}
