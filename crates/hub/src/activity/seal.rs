//! Seals ranges of records by a digest for the signed log, and deletes them when their time is over.

use std::collections::BTreeMap;
use std::ops::Range;

use cresset_protocol::domain;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::{ActionCount, ActionKind, HubEvent};
use cresset_provenance::{Store, StoreError};

use super::record::{AccessAction, Activity};
use super::rows::{self, PAGE};
use super::service::ActivityLog;
use crate::tables::{self, Table};

/// What is stored of a range of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeDigest {
    /// The digest of their numbers, salts and contents.
    pub digest: [u8; 32],
    /// How many there are.
    pub records: u64,
    /// Whether an index lacks one of them, so that a query would miss it.
    pub has_unlisted_record: bool,
    actions: BTreeMap<ActionKind, u64>,
}

impl ActivityLog {
    /// Seals the records since the last seal, if there are any. `queue` must store the event durably.
    pub(crate) fn seal(
        &self,
        confirmed_now: UnixSeconds,
        queue: impl FnOnce(HubEvent) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _maintaining = self.maintaining.lock();
        self.flush()?;

        let store = self.rows.store()?;
        let first = Table::ActivitySealedEnd.open(&store).get_number("")?.unwrap_or(0);
        let end = rows::load_end(&store)?;
        if first == end {
            return Ok(());
        }

        let RangeDigest { digest, actions, .. } = self.digest_range(first..end)?;
        let actions = actions.into_iter().map(|(kind, count)| ActionCount::new(kind, count)).collect();
        queue(HubEvent::Activity { first, end, digest, actions })?;

        tables::commit(
            &store,
            [
                Table::ActivitySeals.change(rows::format_name(end), Some(confirmed_now.0.to_be_bytes().to_vec())),
                Table::ActivitySealedEnd.change("", Some(end.to_be_bytes().to_vec())),
            ],
        )
    }

    /// Computes the digest of the stored records with these numbers.
    pub fn digest_range(&self, numbers: Range<u64>) -> Result<RangeDigest, StoreError> {
        let store = self.rows.store()?;
        let mut range = RangeDigest::default();
        let mut from = numbers.start;
        while from < numbers.end {
            let mut page = rows::load_page(&Table::Activity.open(&store), from)?;
            page.retain(|(number, _)| *number < numbers.end);
            let Some((last, _)) = page.last() else { break };
            from = last + 1;
            self.add_page_to_digest(&store, &page, &mut range)?;
        }
        Ok(range)
    }

    fn add_page_to_digest(
        &self,
        store: &Store,
        page: &[(u64, Vec<u8>)],
        range: &mut RangeDigest,
    ) -> Result<(), StoreError> {
        let mut index_names = Vec::new();
        for (number, row) in page {
            range.digest = domain::AT_REST.digest(&[b"activity record", &range.digest, &number.to_be_bytes(), row]);
            range.records += 1;

            let Some(record) = rows::decode_row(row) else { continue };
            index_names.extend(self.rows.index_names(*number, &record));
            if let Some(kind) = classify_for_auditors(&record.activity) {
                *range.actions.entry(kind).or_default() += 1;
            }
        }

        let indexes = Table::ActivityIndexes.open(store);
        let _prefetch = indexes.prefetch(&index_names);
        for name in &index_names {
            range.has_unlisted_record |= !indexes.contains(name)?;
        }
        Ok(())
    }

    /// Deletes one page of the oldest sealed range, if its time is over. Returns whether it was.
    pub(crate) fn delete_expired_page(&self, confirmed_now: UnixSeconds) -> Result<bool, StoreError> {
        let store = self.rows.store()?;
        let Some((name, time)) = Table::ActivitySeals.open(&store).read_range("", "", 1)?.pop() else {
            return Ok(false);
        };
        let time: [u8; 8] = time.try_into().map_err(|_| StoreError::Inconsistent { what: "time of a seal" })?;
        if confirmed_now.0 < u64::from_be_bytes(time).saturating_add(self.keep_s()) {
            return Ok(false);
        }

        let end = rows::parse_number(&name)?;
        let numbers = rows::load_numbers_below(&Table::Activity.open(&store), end, PAGE)?;
        let mut deletions = Vec::new();
        for &number in &numbers {
            // Delete the record's row, its index rows, and its copy as a last use.
            deletions.push(Table::Activity.removal(rows::format_name(number)));
            let Some(record) = rows::load_record(&store, number)? else { continue };
            deletions
                .extend(self.rows.index_names(number, &record).iter().map(|name| Table::ActivityIndexes.removal(name)));

            if let Some(copy) = self.rows.last_use_name(&record)
                && rows::load_last_use(&store, &copy)? == Some(record)
            {
                deletions.push(Table::ActivityLastUses.removal(copy));
            }
        }
        if numbers.len() < PAGE {
            deletions.push(Table::ActivitySeals.removal(rows::format_name(end)));
        }

        tables::commit_unsynced(&store, deletions)?;
        Ok(true)
    }
}

const fn classify_for_auditors(activity: &Activity) -> Option<ActionKind> {
    match activity {
        Activity::Order { kind, .. } => Some(*kind),
        Activity::Access { action: AccessAction::Read, .. } => Some(ActionKind::RedRead),
        _ => None,
    }
}
