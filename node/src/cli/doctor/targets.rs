//! The outside systems that the hub delivers to.

use cresset_gateway::TargetStatus;

use super::Finding;
use crate::cli::output::views;
use crate::control::status::targets::warning;

/// Judges by the last attempt: `doctor` sends nothing to anybody.
pub(super) fn check(target: &TargetStatus) -> Finding {
    let remedy = "check that server and its section of the configuration; the hub keeps trying";
    match warning(target) {
        Some(warning) => Finding::fail("delivery", warning, remedy),
        None => Finding::ok("delivery", format!("{} `{}`: {}", target.kind, target.name, views::target(target))),
    }
}
