//! The activity record: what an account did, and whether the record is as it was sealed.

pub mod commands;

pub mod report;
pub mod types;
mod verify;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_protocol::ids::UnixSeconds;

use self::types::{ActivityQuery, ActivityReport, SinceQuery, Verification};
use crate::log::LogQueryService;

/// Request: `account` (name, id, or `uid:` and a Unix user), `since` (counts from that day's start), `after`, `limit`
/// (at most 20,000 objects).
/// Response: its `uses` by credential and address, `objects` by UUID with `next` (a page can end before `limit`; an
/// object has up to 5,000 `addresses`, and `has_more_addresses` beyond that), `bulk_reads` and `changes`; the hub's
/// `gaps`, and when its record begins; how many records are `unreadable`, or `omitted` from a list of 5,000 lines.
const REPORT: Operation<ActivityQuery, ActivityReport> = Operation::get("/v1/accounts/activity");

/// Request: `since`.
/// Response: how many `digests` and `records` match the log, are `expired` or `unsealed`; `findings`, each with `log`,
/// `leaf`, `at` and `kind`: `changed`, `deleted`, `rolled-back` or `digest-missing`.
const VERIFY: Operation<SinceQuery, Verification> = Operation::get("/v1/activity/verify");

pub(crate) fn routes(context: GatewayContext, logs: LogQueryService) -> Router {
    Routes::new((context, logs))
        .blocking(REPORT, |(context, _), _, query| report::build_report(context, &query))
        .blocking(VERIFY, |(_, logs), _, query| verify::verify_record(logs, UnixSeconds(query.since.unwrap_or(0))))
        .finish()
}
