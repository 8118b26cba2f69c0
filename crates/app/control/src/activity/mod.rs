//! The activity record: what an account did, and whether the record is as it was sealed.

pub mod commands;
pub mod report;
pub mod types;

use std::ops::Range;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_protocol::log::events::{HubEvent, read_events};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::membership::roster::LogEntry;

use self::types::{ActivityQuery, ActivityReport, Finding, FindingKind, SinceQuery, Verification};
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
        .blocking(VERIFY, |(_, logs), _, query| verify_record(logs, UnixSeconds(query.since.unwrap_or(0))))
        .finish()
}

const LEAVES_PER_READ: usize = 256;

/// Checks the records whose digests were logged at `since` or later. This call blocks.
fn verify_record(logs: &LogQueryService, since: UnixSeconds) -> Result<Verification, ServiceError> {
    let snapshot = logs.log.membership.snapshot();
    let stored_logs = logs.store.logs.logs()?;
    let own_logs = snapshot.roster.hub(&logs.log.me).into_iter().flat_map(|hub| &hub.logs);

    let result = Verification::default();
    let mut check = RecordCheck { logs, since, result, sealed: 0..0, mismatches: Vec::new(), unopened: None };
    for log in own_logs.filter(|log| stored_logs.iter().any(|stored| stored.id == log.id)) {
        check.walk_log(log)?;
    }

    let mut result = check.result;
    result.unsealed = logs.log.activity.digest_range(check.sealed.end..u64::MAX)?.records;
    result.findings.extend(check.mismatches.into_iter().map(|(_, finding)| finding));
    result.findings.extend(check.unopened);
    result.findings.sort_by_key(|finding| finding.at);
    Ok(result)
}

struct RecordCheck<'a> {
    logs: &'a LogQueryService,
    since: UnixSeconds,
    result: Verification,
    /// The range of the last digest so far.
    sealed: Range<u64>,
    /// The ranges that do not match their digests, each by its end.
    mismatches: Vec<(u64, Finding)>,
    /// The first leaf since the last digest that may hold one, but cannot be opened.
    unopened: Option<Finding>,
}

impl RecordCheck<'_> {
    fn walk_log(&mut self, log: &LogEntry) -> Result<(), ServiceError> {
        let store = &self.logs.store;
        for start in (0..store.logs.log_size(&log.id)?.0).step_by(LEAVES_PER_READ) {
            let entries = store.logs.entries(&log.id, start..start + LEAVES_PER_READ as u64)?;
            for (index, entry) in (start..).zip(entries) {
                if entry.leaf.kind == LeafKind::Private {
                    self.check_leaf(log, LeafIndex(index), &entry.leaf)?;
                }
            }
        }
        Ok(())
    }

    fn check_leaf(&mut self, log: &LogEntry, index: LeafIndex, leaf: &Leaf) -> Result<(), ServiceError> {
        let place =
            Finding { kind: FindingKind::DigestMissing, log: log.origin.clone(), leaf: index.0, at: leaf.time.0 };
        let Some(audit) = self.load_slot_audit(log, index, leaf)? else {
            if leaf.time >= self.since && !self.has_expired(leaf.time) {
                self.unopened.get_or_insert(place);
            }
            return Ok(());
        };

        for dated in read_events(&audit).into_iter().flatten() {
            let HubEvent::Activity { first, end, digest, .. } = dated.event else { continue };
            // A crash can log a digest twice.
            if leaf.time >= self.since && self.sealed != (first..end) {
                self.check_continuity(first, &place);
                self.compare_range(first..end, digest, dated.at, &place)?;
            }
            self.sealed = first..end;
        }
        Ok(())
    }

    /// The audit part of a slot leaf, and nothing for another leaf. `None` if what the leaf commits to is not stored.
    fn load_slot_audit(&self, log: &LogEntry, index: LeafIndex, leaf: &Leaf) -> Result<Option<Vec<u8>>, ServiceError> {
        let stored = &self.logs.store.logs;
        let Some(opening) = stored.opening(&log.id, index)? else { return Ok(None) };
        if opening.check(&self.logs.log.consortium, &log.id, leaf).is_err() {
            return Ok(None);
        }
        if RecordKind::of_share(&opening.share) != Some(RecordKind::Slot) {
            return Ok(Some(Vec::new()));
        }

        let part = stored.audit_part(&log.id, index)?;
        Ok(part.filter(|part| part.check(&opening).is_ok()).map(|part| part.audit))
    }

    /// Each range begins where the one before ended, unless a digest is missing or the database went back.
    fn check_continuity(&mut self, first: u64, place: &Finding) {
        // Even an unbroken sequence does not excuse an unopened leaf: its records may have been changed and sealed again.
        if let Some(unopened) = self.unopened.take() {
            self.result.findings.push(unopened);
        } else if first > self.sealed.end && !self.has_expired(UnixSeconds(place.at)) {
            self.result.findings.push(place.clone());
        }

        for (_, finding) in self.mismatches.iter_mut().rev().take_while(|(end, _)| *end > first) {
            finding.kind = FindingKind::RolledBack;
        }
    }

    fn has_expired(&self, sealed_at: UnixSeconds) -> bool {
        let log = &self.logs.log;
        sealed_at.0.saturating_add(log.activity.keep_s()) <= log.confirmed_now().0
    }

    fn compare_range(
        &mut self,
        range: Range<u64>,
        digest: [u8; 32],
        sealed_at: UnixSeconds,
        place: &Finding,
    ) -> Result<(), ServiceError> {
        if self.has_expired(sealed_at) {
            self.result.expired += 1;
            return Ok(());
        }

        let stored = self.logs.log.activity.digest_range(range.clone())?;
        if stored.digest == digest && !stored.has_unlisted_record {
            self.result.digests += 1;
            self.result.records += stored.records;
            return Ok(());
        }

        let kind = if stored.records == 0 { FindingKind::Deleted } else { FindingKind::Changed };
        self.mismatches.push((range.end, Finding { kind, ..place.clone() }));
        Ok(())
    }
}
