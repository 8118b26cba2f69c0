//! The arrival times of one account's events and attributes, and the rule by which a new arrival gets its time.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_hub::access::ReadCheckpoint;
use cresset_interop::misp::served::{Fields, ServedEvent};
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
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
            let tags = portion.fields().get("Tag").map(Value::to_string).unwrap_or_default();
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
        list_members(event, "Object").for_each(|object| self.apply_to_parent(object, time));
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of_val(self.entries.as_slice())
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let heading = [self.version, self.state, self.time];
        heading.iter().chain(self.entries.as_flattened()).flat_map(|number| number.to_be_bytes()).collect()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut rows = bytes.as_chunks::<8>().0.as_chunks::<3>().0.iter().map(|row| row.map(u64::from_be_bytes));
        let [version, state, time] = rows.next()?;
        Some(Self { version, state, time, entries: rows.collect() })
    }

    fn apply_to_parent(&self, parent: &mut Fields, time: UnixSeconds) {
        parent.insert("timestamp".into(), time.to_string().into());
        for attribute in list_members(parent, "Attribute") {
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

fn list_members<'f>(parent: &'f mut Fields, list: &str) -> impl Iterator<Item = &'f mut Fields> + use<'f> {
    parent.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
