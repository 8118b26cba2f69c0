//! Sums up the records of one account or Unix user, in bounded memory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::activity::{AccessAction, Activity, ActivityRecord, GapCause, RecordIndex, Subject};
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::types::{ActivityQuery, ActivityReport, BulkRead, Change, CredentialUse, Gap, ObjectActivity, Occurrences};

/// Objects in one response.
const OBJECTS_MAX: usize = 20_000;
/// Lines in each of the other lists.
const LINES_MAX: usize = 5_000;
/// An object with more addresses is marked.
const ADDRESSES_PER_OBJECT_MAX: usize = 5_000;
/// A page ends early if its objects have more addresses together.
const ADDRESSES_PER_PAGE_MAX: usize = 160_000;
/// Gaps that the warnings name.
const NAMED_GAPS_MAX: usize = 10;

/// Builds the report for a query. This call blocks.
pub fn build_report(context: &GatewayContext, query: &ActivityQuery) -> Result<ActivityReport, ServiceError> {
    let activity = context.hub.activity();
    let (subject, name) = resolve_subject(context, &query.account)?;
    let since = UnixSeconds(query.since.unwrap_or(0) / SECONDS_PER_DAY * SECONDS_PER_DAY);
    let after = query.after.as_deref().map(ObjectUuid::parse_hyphenated).transpose();
    let after = after.map_err(|_| ServiceError::usage_error("`after` must be the `next` of the previous page"))?;
    let limit = query.limit.unwrap_or(OBJECTS_MAX).clamp(1, OBJECTS_MAX);

    let mut summary = Summary { after, limit, own_hub: Some(context.hub.id()), ..Summary::default() };
    let mut unreadable = 0;
    for index in [RecordIndex::Subject(subject), RecordIndex::Gaps] {
        unreadable += activity.visit(index, since, &mut |record| {
            summary.add(&record);
            ControlFlow::Continue(())
        })?;
    }

    let (oldest, _) = activity.read_page(0)?;
    let record_begins = oldest.iter().map(|(_, record)| record.first.0).min();
    let account = subject.to_string();
    Ok(ActivityReport { account, name, since: since.0, record_begins, unreadable, ..summary.into_report(context) })
}

/// Says in sentences what a report may lack.
pub fn list_warnings(report: &ActivityReport) -> Vec<String> {
    let mut warnings = Vec::new();
    for Gap { cause, when } in report.gaps.iter().rev().take(NAMED_GAPS_MAX) {
        let period = format!("from {} to {}", format_utc_time(when.first), format_utc_time(when.last));
        warnings.push(match cause {
            GapCause::Overflow => format!("{} records of this hub {period} could not be written", when.times),
            GapCause::Interruption => format!("records {period} may be missing: the hub was interrupted or restored"),
        });
    }

    if report.gaps.len() > NAMED_GAPS_MAX {
        warnings.push(format!("there are {} earlier gaps", report.gaps.len() - NAMED_GAPS_MAX));
    }
    if report.unreadable > 0 {
        warnings.push(format!("{} records cannot be read; run `cresset audit activity verify`", report.unreadable));
    }
    if report.omitted > 0 {
        warnings.push(format!("{} records do not fit into these lists; choose a shorter period", report.omitted));
    }
    if report.objects.iter().any(|object| object.has_more_addresses) {
        warnings.push(format!(
            "objects marked `and more` have over {ADDRESSES_PER_OBJECT_MAX} addresses; assume that any address read them"
        ));
    }
    warnings
}

/// Finds whom a text names. A removed account has no name, and is known by its id for as long as it has records.
fn resolve_subject(context: &GatewayContext, text: &str) -> Result<(Subject, Option<String>), ServiceError> {
    let accounts = context.accounts.snapshot();
    if let Some(subject) = Subject::parse(text) {
        let Subject::Account(id) = subject else { return Ok((subject, None)) };
        let name = accounts.get(&id).map(|account| account.name.clone());
        if name.is_some() || !context.hub.activity().list_newest(RecordIndex::Subject(subject), 1)?.is_empty() {
            return Ok((subject, name));
        }
    }

    let account = accounts.find_by_name_or_id(text)?;
    Ok((Subject::Account(account.id), Some(account.name.clone())))
}

#[derive(Default)]
struct Summary {
    own_hub: Option<HubId>,
    after: Option<ObjectUuid>,
    limit: usize,
    /// The lowest `limit` UUIDs after `after`, and one more if there is a next page.
    objects: BTreeMap<ObjectUuid, ObjectTally>,
    /// The addresses of all `objects`.
    address_count: usize,
    uses: Lines,
    bulk_reads: Lines,
    changes: Lines,
    gaps: Lines,
}

/// Merged records, by what tells their lines apart.
#[derive(Default)]
struct Lines {
    merged: BTreeMap<String, ActivityRecord>,
    omitted: u64,
}

#[derive(Default)]
struct ObjectTally {
    origin: Option<HubId>,
    tlp: Option<Tlp>,
    version: Option<u64>,
    actions: Vec<&'static str>,
    addresses: BTreeSet<IpAddr>,
    has_more_addresses: bool,
    first: u64,
    last: u64,
}

impl Summary {
    fn add(&mut self, record: &ActivityRecord) {
        let actor = record.actor;
        let own_hub = self.own_hub;
        match &record.activity {
            Activity::Use { is_refused } => self.uses.add(format!("{actor:?} {is_refused}"), record),
            Activity::BulkRead { route, rights, .. } => {
                self.bulk_reads.add(format!("{:?} {route} {rights}", actor.address), record);
            }
            Activity::Request { route: what } | Activity::Order { text: what, .. } => {
                self.changes.add(what.clone(), record)
            }
            Activity::Gap(cause) => self.gaps.add(format!("{} {cause}", record.first), record),
            Activity::Reads(objects) => {
                for object in objects {
                    let Some(tally) = self.add_action(object.uuid, "read", record) else { continue };
                    tally.origin = Some(object.origin);
                    tally.tlp = tally.tlp.max(Some(object.tlp));
                    tally.version = tally.version.max(Some(object.version.0));
                }
            }
            Activity::Access { action, object } => {
                let Some(tally) = self.add_action(*object, action.name(), record) else { return };
                match action {
                    AccessAction::Read => tally.tlp = Some(Tlp::Red),
                    AccessAction::Published => tally.origin = tally.origin.or(own_hub),
                    AccessAction::Downloaded => {}
                }
            }
            Activity::Write { action, object } => {
                let Some(tally) = self.add_action(*object, action.name(), record) else { return };
                tally.origin = tally.origin.or(own_hub);
            }
        }
    }

    /// Adds an action to its object's tally. `None` if the object is on another page.
    fn add_action(
        &mut self,
        uuid: ObjectUuid,
        action: &'static str,
        record: &ActivityRecord,
    ) -> Option<&mut ObjectTally> {
        if Some(uuid) <= self.after {
            return None;
        }

        let new_tally = || ObjectTally { first: record.first.0, ..ObjectTally::default() };
        let tally = self.objects.entry(uuid).or_insert_with(new_tally);
        tally.first = tally.first.min(record.first.0);
        tally.last = tally.last.max(record.last.0);
        if !tally.actions.contains(&action) {
            tally.actions.push(action);
        }
        if let Some(address) = record.actor.address {
            if tally.addresses.len() < ADDRESSES_PER_OBJECT_MAX {
                self.address_count += usize::from(tally.addresses.insert(address));
            } else {
                tally.has_more_addresses |= !tally.addresses.contains(&address);
            }
        }

        self.trim_page();
        self.objects.get_mut(&uuid)
    }

    /// Leaves the last objects to the next page, until this one is within its limits.
    fn trim_page(&mut self) {
        while self.objects.len() > self.limit + 1 || self.address_count > ADDRESSES_PER_PAGE_MAX {
            let Some((_, dropped)) = self.objects.pop_last() else { return };
            self.address_count -= dropped.addresses.len();

            // The page now counts as full, so that a dropped object cannot return with only its later records.
            self.limit = self.objects.len().saturating_sub(1);
        }
    }

    fn into_report(mut self, context: &GatewayContext) -> ActivityReport {
        let mut report = ActivityReport::default();
        if self.objects.len() > self.limit {
            self.objects.pop_last();
            report.next = self.objects.last_key_value().map(|(uuid, _)| uuid.hyphenated());
        }
        report.objects = self.objects.into_iter().map(|(uuid, tally)| tally.into_line(uuid, context)).collect();

        for lines in [self.uses, self.bulk_reads, self.changes, self.gaps] {
            report.omitted += lines.omitted;
            let mut records = Vec::from_iter(lines.merged.into_values());
            records.sort_by_key(|record| record.first);
            for record in records {
                push_line(&mut report, record);
            }
        }
        report
    }
}

impl Lines {
    fn add(&mut self, key: String, record: &ActivityRecord) {
        if let Some(line) = self.merged.get_mut(&key) {
            line.merge(record);
        } else if self.merged.len() < LINES_MAX {
            self.merged.insert(key, record.clone());
        } else {
            self.omitted += 1;
        }
    }
}

impl ObjectTally {
    fn into_line(self, uuid: ObjectUuid, context: &GatewayContext) -> ObjectActivity {
        // The access log does not name origins.
        let look_up = || Some(context.publisher.list_known_versions(&uuid).ok()?.last()?.origin());
        let origin = self.origin.or_else(look_up);
        let origin = origin.map(|hub| context.hub.hub_display_name(&hub).unwrap_or_else(|| hub.to_string()));

        ObjectActivity {
            uuid: uuid.hyphenated(),
            origin: origin.unwrap_or_default(),
            tlp: self.tlp.map(|tlp| tlp.to_string()),
            version: self.version,
            actions: BTreeSet::from_iter(self.actions.into_iter().map(str::to_owned)),
            addresses: self.addresses.iter().map(IpAddr::to_string).collect(),
            has_more_addresses: self.has_more_addresses,
            first: self.first,
            last: self.last,
        }
    }
}

/// Adds a merged record to its list.
fn push_line(report: &mut ActivityReport, record: ActivityRecord) {
    let when = Occurrences { first: record.first.0, last: record.last.0, times: record.times };
    let address = record.actor.address.map_or_default(|address| address.to_string());
    let credential = record.actor.credential.map_or_default(|credential| credential.to_string());

    match record.activity {
        Activity::Use { is_refused } => {
            report.uses.push(CredentialUse { credential, address, refused: is_refused, when })
        }
        Activity::BulkRead { route, rights, feed_end, count } => {
            report.bulk_reads.push(BulkRead { route, address, rights, feed_end, count, when });
        }
        Activity::Request { route } => report.changes.push(Change { what: route, is_order: false, when }),
        Activity::Order { text, .. } => report.changes.push(Change { what: text, is_order: true, when }),
        Activity::Gap(cause) => report.gaps.push(Gap { cause, when }),
        Activity::Reads(_) | Activity::Access { .. } | Activity::Write { .. } => {}
    }
}

#[cfg(test)]
mod tests {
    use cresset_hub::activity::{Actor, WriteAction};

    use super::*;

    fn add_write(summary: &mut Summary, object: u8, address: usize) {
        let address = Some(IpAddr::from((address as u32).to_be_bytes()));
        let actor = Actor { subject: Subject::User(1), credential: None, address };
        let write = Activity::Write { action: WriteAction::Saved, object: ObjectUuid([object; 16]) };
        summary.add(&ActivityRecord::new(UnixSeconds(1), actor, write));
    }

    #[test]
    fn an_object_lists_all_its_addresses_or_says_that_there_are_more() {
        let mut summary = Summary { limit: OBJECTS_MAX, ..Summary::default() };
        for address in 0..=ADDRESSES_PER_OBJECT_MAX {
            add_write(&mut summary, 1, address % ADDRESSES_PER_OBJECT_MAX);
            add_write(&mut summary, 2, address);
        }

        let lists = summary.objects.values().map(|tally| (tally.addresses.len(), tally.has_more_addresses));
        assert_eq!(Vec::from_iter(lists), [(ADDRESSES_PER_OBJECT_MAX, false), (ADDRESSES_PER_OBJECT_MAX, true)]);
    }

    #[test]
    fn many_addresses_shorten_the_page_and_not_their_lists() {
        let mut summary =
            Summary { limit: OBJECTS_MAX, address_count: ADDRESSES_PER_PAGE_MAX - 35, ..Summary::default() };
        for address in 0..10 {
            for object in 0..6 {
                add_write(&mut summary, object, address);
            }
        }

        let lists = summary.objects.iter().map(|(uuid, tally)| (uuid.0[0], tally.addresses.len()));
        assert_eq!(Vec::from_iter(lists), [(0, 10), (1, 10), (2, 10)]);
        assert_eq!(summary.limit, 2, "the third object shows that there is a next page");
    }
}
