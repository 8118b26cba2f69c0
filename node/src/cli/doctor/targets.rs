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
    match format_failure_warning(target) {
        // A transfer keeps running when files are late, missing or rejected, so those are only warnings.
        Some(warning) if is_transfer && target.failing_since.is_none() => Finding::warn(check, warning, remedy),
        Some(warning) => Finding::fail(check, warning, remedy),
        None => Finding::ok(
            check,
            format!("{} `{}`: {}", target.kind, target.name, target::format_connector_health(target)),
        ),
    }
}
