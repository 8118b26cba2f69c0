//! The outside systems that the hub pulls from or delivers to.

use cresset_commands::output::views;
use cresset_control::status::targets::warning;
use cresset_gateway::{Direction, TargetStatus};

use super::Finding;

/// Judges by the last attempt: `doctor` sends nothing to anybody.
pub(super) fn check(target: &TargetStatus) -> Finding {
    let remedy = "check that server and its section of the configuration; the hub keeps trying";
    let check = if target.direction == Direction::Push { "delivery" } else { "source" };
    match warning(target) {
        Some(warning) => Finding::fail(check, warning, remedy),
        None => Finding::ok(check, format!("{} `{}`: {}", target.kind, target.name, views::target(target))),
    }
}
