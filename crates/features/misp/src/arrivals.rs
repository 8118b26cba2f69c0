//! Remembers when each event and attribute became visible to an account with arrival times.
//!
//! A request compares what the account sees with this record, and dates the differences. No code needs to know their
//! cause.
//!
//! The times are stored in encrypted rows. A timeline's name is `ACCOUNT/OUTPUT`.
//!
//! | Row | Value |
//! |---|---|
//! | `timeline/NAME` | The latest time that it has given |
//! | `event/NAME/UUID` | The state, arrival time and storage time of a visible event |
//! | `attributes/UUID/NAME` | [`AttributeTimes`], once the account has read the event |

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cresset_hub::access::{AccountId, ReadCheckpoint};
use cresset_hub::tables::TableRows;
use cresset_interop::misp::served::{Fields, ServedEvent, members_mut};
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::StoreError;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;
use serde_json::Value;

use crate::ids::parse_json_uuid;

/// The last change of an event for one account.
#[derive(Clone, Default)]
pub(crate) struct Arrival {
    /// A digest of the version and its visible parts; `None` if the account no longer sees the event.
    pub(crate) state: Option<u64>,
    pub(crate) time: u64,
    /// When the version was stored, which is the time that the hub's index knows.
    pub(crate) stored: u64,
    /// The [revision](Arrivals::revision) of this change.
    pub(crate) revision: u64,
    /// The ledger's endings of attributes, and of the event under its own UUID. Some may have returned since.
    pub(crate) endings: Option<Arc<BTreeMap<ObjectUuid, UnixSeconds>>>,
}

/// The times of all events at one moment. A copy is cheap.
#[derive(Clone, Default)]
pub(crate) struct Arrivals {
    pub(crate) events: Arc<BTreeMap<ObjectUuid, Arrival>>,
    /// Grows with each change, within one process.
    pub(crate) revision: u64,
    /// The latest time of an event.
    pub(crate) newest: u64,
    /// A client's cursor may have passed this second, so nothing more may arrive in it.
    pub(crate) final_until: u64,
    /// When this process started, if the times were loaded from the store.
    pub(crate) resumed: Option<u64>,
}

/// What one account sees through one output, and how far that is compared with the hub.
#[derive(Default)]
pub(crate) struct Timeline {
    pub(crate) arrivals: Arrivals,
    /// When the stored rows were read.
    pub(crate) loaded: Option<UnixSeconds>,
    pub(crate) checkpoint: Option<ReadCheckpoint>,
    /// The time of the last comparison; 0 before the account's first request.
    pub(crate) compared: u64,
    /// The place of the last notice that was read from the ledger of endings.
    pub(crate) last_notice: u64,
}

impl Arrivals {
    /// Changes an event's entry. Its time never goes back.
    pub(crate) fn change(&mut self, event: ObjectUuid, time: u64, revision: u64) -> &mut Arrival {
        self.revision = revision;
        self.newest = self.newest.max(time);

        let arrival = Arc::make_mut(&mut self.events).entry(event).or_default();
        arrival.time = arrival.time.max(time);
        arrival.revision = revision;
        arrival
    }
}

impl Timeline {
    /// The time of a change that is found `now`. The hub's records date it to `recorded`, which cannot be right if the
    /// last comparison was later: a new policy, for example, leaves no such record.
    pub(crate) fn choose_time(&self, recorded: UnixSeconds, now: UnixSeconds) -> u64 {
        let time = if recorded.0 >= self.compared { recorded.min(now) } else { now };
        time.0.max(self.arrivals.final_until + 1)
    }
}

/// Fields that change while the attribute stays the same. One without a timestamp has its event's.
const IGNORED_FIELDS: [&str; 3] = ["timestamp", "id", "event_id"];

/// When each attribute of one state of an event got its present form.
#[derive(Default)]
pub(crate) struct AttributeTimes {
    pub(crate) version: u64,
    /// The digest of the event's version and visible parts.
    pub(crate) state: u64,
    /// When that state arrived.
    pub(crate) time: u64,
    /// Sorted: a digest of the UUID, a digest of the content, and the time.
    entries: Vec<[u64; 3]>,
}

impl AttributeTimes {
    pub(crate) fn new(version: u64, state: u64, time: UnixSeconds) -> Self {
        Self { version, state, time: time.0, entries: Vec::new() }
    }

    /// Adds an event's attributes. Those that are the same in `earlier` keep their times.
    pub(crate) fn add_event<'e>(&mut self, portions: impl Iterator<Item = Cow<'e, ServedEvent>>, earlier: &Self) {
        let mut contents = BTreeMap::<u64, u64>::new();
        for portion in portions {
            // Attributes inherit their event's labels, so a new label must reach a client that polls attributes.
            let tags = portion.fields().get("Tag").map_or_default(Value::to_string);
            let labels = digest(&[tags.as_bytes()]).to_be_bytes();

            for (_, attribute) in portion.attributes() {
                let Some(uuid) = parse_json_uuid(attribute.get("uuid")) else { continue };
                let fields =
                    Vec::from_iter(attribute.iter().filter(|(key, _)| !IGNORED_FIELDS.contains(&key.as_str())));
                let content = digest(&[&labels, &serde_json::to_vec(&fields).unwrap_or_default()]);
                // Attributes with the same UUID share a time.
                let sum = contents.entry(digest_uuid(&uuid)).or_default();
                *sum = sum.wrapping_add(content);
            }
        }

        for (id, content) in contents {
            let time = match earlier.find(id) {
                Some([_, known, time]) if known == content => time,
                _ => self.time,
            };
            self.entries.push([id, content, time]);
        }
    }

    pub(crate) fn contains(&self, attribute: &ObjectUuid) -> bool {
        self.find(digest_uuid(attribute)).is_some()
    }

    /// Replaces the authors' timestamps in a portion. Objects get the `time` of their event.
    pub(crate) fn apply(&self, portion: &mut ServedEvent, time: UnixSeconds) {
        let event = portion.fields_mut();
        self.apply_to_parent(event, time);
        members_mut(event, "Object").for_each(|object| self.apply_to_parent(object, time));
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of_val(self.entries.as_slice())
    }

    fn to_bytes(&self) -> Vec<u8> {
        let heading = [self.version, self.state, self.time];
        heading.iter().chain(self.entries.as_flattened()).flat_map(|number| number.to_be_bytes()).collect()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut rows = bytes.as_chunks::<8>().0.as_chunks::<3>().0.iter().map(|row| row.map(u64::from_be_bytes));
        let [version, state, time] = rows.next()?;
        Some(Self { version, state, time, entries: rows.collect() })
    }

    fn apply_to_parent(&self, parent: &mut Fields, time: UnixSeconds) {
        parent.insert("timestamp".into(), time.to_string().into());
        for attribute in members_mut(parent, "Attribute") {
            let entry = parse_json_uuid(attribute.get("uuid")).and_then(|uuid| self.find(digest_uuid(&uuid)));
            // A concurrent request may have recorded a later time, which must not move this client's cursor.
            let since = entry.map_or(time.0, |[_, _, since]| since.min(time.0));
            attribute.insert("timestamp".into(), since.to_string().into());
        }
    }

    fn find(&self, id: u64) -> Option<[u64; 3]> {
        let index = self.entries.binary_search_by_key(&id, |[id, ..]| *id).ok()?;
        self.entries.get(index).copied()
    }
}

fn digest_uuid(uuid: &ObjectUuid) -> u64 {
    digest(&[&uuid.0])
}

fn digest(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(domain::NATIVE.digest(parts).first_chunk().copied().unwrap_or_default())
}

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
