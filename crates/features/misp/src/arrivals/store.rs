//! Stores arrival times, in encrypted rows. A timeline's name is `ACCOUNT/OUTPUT`.
//!
//! | Row | Value |
//! |---|---|
//! | `timeline/NAME` | The latest time that it has given |
//! | `event/NAME/UUID` | The state, arrival time and storage time of a visible event |
//! | `attributes/UUID/NAME` | [`AttributeTimes`], once the account has read the event |

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cresset_hub::access::AccountId;
use cresset_hub::tables::TableRows;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::StoreError;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;

use super::times::{Arrival, AttributeTimes, Timeline};

const TIMELINES: &str = "timeline/";
const ROWS_PAGE: usize = 4_096;
const ATTRIBUTE_CACHE_BYTES_MAX: u64 = 64 << 20;
const CACHE_ENTRY_BYTES: usize = 512;

pub(crate) struct ArrivalStore {
    rows: TableRows,
    timelines: Cache<String, Arc<Mutex<Timeline>>>,
    attributes: Cache<String, Arc<AttributeTimes>>,
    revision: AtomicU64,
    started: UnixSeconds,
}

impl ArrivalStore {
    /// How far arrival times may run ahead of the clock before a poll waits.
    pub(crate) const LEAD_MAX_S: u64 = 1;

    pub(crate) fn new(rows: TableRows, started: UnixSeconds) -> Self {
        let weigh = |_: &String, times: &Arc<AttributeTimes>| {
            u32::try_from(CACHE_ENTRY_BYTES + times.heap_bytes()).unwrap_or(u32::MAX)
        };
        let attributes = Cache::builder().max_capacity(ATTRIBUTE_CACHE_BYTES_MAX).weigher(weigh);
        Self {
            rows,
            timelines: Cache::builder().time_to_idle(Duration::from_secs(SECONDS_PER_DAY)).build(),
            attributes: attributes.eviction_policy(EvictionPolicy::lru()).build(),
            revision: AtomicU64::new(1),
            started,
        }
    }

    /// A timeline, which may not be loaded yet. Fails in a gateway process, whose refused write sends the request to the writer.
    pub(crate) fn open_timeline(&self, name: &str) -> Result<Arc<Mutex<Timeline>>, StoreError> {
        if self.rows.is_read_only() {
            self.rows.set_number(timeline_key(name), self.started.0)?;
        }
        Ok(self.timelines.get_with_by_ref(name, Arc::default))
    }

    pub(crate) fn next_revision(&self) -> u64 {
        self.revision.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn load_timeline(&self, name: &str, now: UnixSeconds) -> Result<Timeline, StoreError> {
        let revision = self.next_revision();
        let mut timeline = Timeline { loaded: Some(now), ..Timeline::default() };
        timeline.arrivals.revision = revision;
        let Some([latest]) = self.rows.get(timeline_key(name))?.as_deref().and_then(decode) else {
            return Ok(timeline);
        };

        // After a restore, clients have seen later times than the rows have.
        timeline.compared = latest;
        timeline.arrivals.resumed = Some(self.started.0);
        timeline.arrivals.final_until = latest.max(self.started.0 + Self::LEAD_MAX_S);

        let mut from = String::new();
        loop {
            let rows = self.rows.read_range(event_prefix(name), &from, ROWS_PAGE)?;
            let Some((last, _)) = rows.last() else { return Ok(timeline) };
            from = format!("{last}-");

            for (event, row) in &rows {
                if let (Ok(event), Some([state, time, stored])) = (ObjectUuid::parse_hyphenated(event), decode(row)) {
                    let arrival = timeline.arrivals.change(event, time, revision);
                    arrival.state = Some(state);
                    arrival.stored = stored;
                }
            }
        }
    }

    /// Stores changes, and then applies them to the timeline. An event that is gone loses its rows, so that it is new if it returns.
    pub(crate) fn commit_changes(
        &self,
        name: &str,
        timeline: &mut Timeline,
        changes: &[(ObjectUuid, Arrival)],
    ) -> Result<(), StoreError> {
        let latest = changes.iter().map(|(_, change)| change.time).fold(timeline.arrivals.newest, u64::max);
        let mut rows = vec![(timeline_key(name), Some(latest.max(self.started.0).to_be_bytes().to_vec()))];
        for (event, Arrival { state, time, stored, .. }) in changes {
            let row = state.map(|state| [state, *time, *stored].map(u64::to_be_bytes).concat());
            rows.push((event_prefix(name) + &event.hyphenated(), row));
            if state.is_none() {
                rows.push((attributes_key(event, name), None));
                self.attributes.invalidate(&attributes_key(event, name));
            }
        }
        self.rows.commit_changes(rows)?;

        let revision = self.next_revision();
        for (event, change) in changes {
            let arrival = timeline.arrivals.change(*event, change.time, revision);
            arrival.state = change.state;
            arrival.stored = change.stored;
        }
        Ok(())
    }

    pub(crate) fn load_attributes(&self, name: &str, event: &ObjectUuid) -> Result<Arc<AttributeTimes>, StoreError> {
        let key = attributes_key(event, name);
        if let Some(times) = self.attributes.get(&key) {
            return Ok(times);
        }
        let stored = self.rows.get(&key)?.as_deref().and_then(AttributeTimes::from_bytes);
        Ok(self.attributes.get_with(key, || Arc::new(stored.unwrap_or_default())))
    }

    pub(crate) fn save_attributes(
        &self,
        name: &str,
        event: &ObjectUuid,
        times: Arc<AttributeTimes>,
    ) -> Result<(), StoreError> {
        let key = attributes_key(event, name);
        self.rows.set(&key, &times.to_bytes())?;
        self.attributes.insert(key, times);
        Ok(())
    }

    /// Deletes the digests of one version or of all, which could confirm a guess. At worst, clients get the next one whole.
    pub(crate) fn erase_digests(&self, event: &ObjectUuid, version: Option<ObjectVersion>) -> Result<(), StoreError> {
        for name in self.rows.list_names(attributes_key(event, ""))? {
            let key = attributes_key(event, &name);
            let stored = self.rows.get(&key)?.as_deref().and_then(decode);
            if version.is_none() {
                self.attributes.invalidate(&key);
            }
            if version.is_none_or(|version| stored == Some([version.0])) {
                self.rows.commit(key, None)?;
            }
        }
        Ok(())
    }

    /// Deletes the timelines of the accounts that `is_kept` rejects.
    pub(crate) fn retain_accounts(&self, is_kept: impl Fn(&AccountId) -> bool) -> Result<(), StoreError> {
        for name in self.rows.list_names(TIMELINES)? {
            if name.split('/').next().and_then(AccountId::parse).is_some_and(|account| is_kept(&account)) {
                continue;
            }

            let mut keys = vec![timeline_key(&name)];
            for event in self.rows.list_names(event_prefix(&name))? {
                keys.extend(ObjectUuid::parse_hyphenated(&event).map(|event| attributes_key(&event, &name)));
                keys.push(event_prefix(&name) + &event);
            }
            self.rows.commit_removals(keys)?;
        }
        Ok(())
    }
}

fn timeline_key(name: &str) -> String {
    format!("{TIMELINES}{name}")
}

fn event_prefix(name: &str) -> String {
    format!("event/{name}/")
}

fn attributes_key(event: &ObjectUuid, name: &str) -> String {
    format!("attributes/{}/{name}", event.hyphenated())
}

/// The numbers at the beginning of a row.
fn decode<const N: usize>(row: &[u8]) -> Option<[u64; N]> {
    Some(row.as_chunks::<8>().0.first_chunk::<N>()?.map(u64::from_be_bytes))
}
