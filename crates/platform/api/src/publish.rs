//! What the commands that publish share.

use clap::ValueEnum;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::PublishResponse;

use crate::command_error::CommandResult;
use crate::operation::Operation;
use crate::output::Output;
use crate::output::publish::{PublishText, exit_code};

/// Request: `format` (without it the file is recognised by its content), `title`, `columns` (`NAME=MEANING`, separated
/// by `;`), `seen` (the date of a list's undated values) and `not_inspected` (release a signed file that the hub cannot
/// read for labels), or else `media_type` (a document as its format takes it; without a registered one: MISP), `group`,
/// `to` (comma-separated), `only`, `label`, `distribution`, `lane` (`normal`, `urgent`), `hold_s`, `destroy_by` (RFC
/// 3339 time or date), `retention` (class or period), `matchable` (19.3),
/// `dry_run`; body: a file that `cresset publish` takes, in UTF-8 or UTF-16, plain or gzipped, at most
/// `OBJECT_BYTES_MAX` unpacked. `derived_from` has the inputs of each object (13.7) as `UUID` or `UUID@VERSION`,
/// comma-separated, or `none`; with `derived_from_bytes` the body begins with that many bytes of such a list, which may
/// have lines (at most 100,000, counted for each object; not with a plan, which has its own). With `plan_bytes` it
/// begins with a plan file, and exactly that plan is released, or nothing. A dry run takes `plan_out`, and
/// `policy_bytes` if the body begins with Cedar text that is to count as the national policy. An edition (15.6) takes
/// `feed` (its name), `pap` (for a list that states none), `max_drop` (per cent) and `confirm_edition`.
/// A file without a UUID takes `replaces` (the UUID of its earlier version) or `new`.
/// `confirm_withdrawals` does not defer the withdrawals of more than five other objects.
/// Response: for each object: `outcome` (`shared`, `waiting`, `kept`, `unchanged` or `refused`), `causes` and `waiting`
/// (its groups and number in the inbox), units, hubs with what is released and held by which rule, what waits for an answer, rules
/// that require a second person, leaves; `overridden`, `not_released` (`reason`, `command`), `earlier` (hubs left with
/// an earlier version); `inputs`, their number; with `plan_out` the plan as a file (6.9), in base64. An edition has
/// `feed`: `name`; `added`, `dropped` and `kept`, of the values that other hubs can block; the totals `blockable`,
/// `held` and `ignored`; `doubt` if only a restriction spared it confirmation; and `unchanged` if it is released or on
/// hold already. `affected` lists the stored objects that change: `uuid`, `version`, `effect`
/// (`restricted`, `released`, `changed`, `recalled`; in a dry run `replaced` for the object itself), `objects` (STIX
/// ids), `withdrawn_from`, `needs_confirmation`, `derived`. `queued` lists the recipients that are away: `country`,
/// `domain` and `reason`, which is `not-connected`, or `indirect` if another hub may pass it on; a repeated publish
/// lists only unacknowledged direct deliveries.
pub const PUBLISH: Operation<PublishQuery, PublishResponse> = Operation::post_query("/v1/publish").with_dry_run();

/// Prints who gets what, and returns the exit code that goes with it.
pub fn print_published(response: &PublishResponse, output: Output) -> CommandResult {
    output.print(response, |response| PublishText::new(output).format_response(response));
    Ok(exit_code(response))
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LaneArgument {
    /// Signed at once.
    Urgent,
    /// Signed within about a second.
    Normal,
}

impl From<LaneArgument> for Lane {
    fn from(lane: LaneArgument) -> Self {
        match lane {
            LaneArgument::Urgent => Self::Urgent,
            LaneArgument::Normal => Self::Normal,
        }
    }
}
