//! Brings an account's arrival times up to date at the start of a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::access::{ObjectHandle, OutputTarget, Query, ReadGrant, ReadLane};
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::EventReader;
use super::arrivals::digest_state;
use super::caches::RequestArrivals;
use crate::arrivals::{Arrival, ArrivalStore, Arrivals, Timeline};

/// A poll waits for the clock in steps, and for at most a second in all.
const WAIT_STEP: Duration = Duration::from_millis(50);
const WAIT_STEPS_MAX: usize = 20;

/// What a client does with the times in a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeUse {
    /// It may ask next for what is later than the latest, so nothing more may arrive in that second.
    Cursor,
    Display,
}

impl EventReader<'_> {
    /// A reader that serves arrival times in place of the authors' timestamps, if the account has them.
    pub(crate) fn with_arrival_times(&self, time_use: TimeUse) -> Result<Self, StoreError> {
        if !self.account.has_arrival_times() {
            return Ok(self.clone());
        }

        let shared = self.events.arrivals.open_timeline(&self.timeline_name())?;
        let mut timeline = shared.lock();

        // This reader is never cancelled, so that a client with a short timeout finds the work done when it asks again.
        let request = Arc::new(());
        let mut reader = self.events.create_reader(self.account, self.objects.output(), Arc::downgrade(&request));
        reader.objects = reader.objects.with_all_formats().for_internal_use();
        reader.update_timeline(&mut timeline)?;

        let arrivals = &mut timeline.arrivals;
        if time_use == TimeUse::Cursor && arrivals.final_until < arrivals.newest {
            arrivals.final_until = arrivals.newest;
            self.wait_for_clock(arrivals.newest);
        }
        Ok(self.with_current_policy().with_arrivals(arrivals.clone()))
    }

    /// Whether an operator has asked for arrival times, which then also apply to requests that are no polls.
    pub(crate) fn has_asked_for_arrival_times(&self) -> bool {
        self.account.arrival_times
    }

    pub(super) fn with_arrivals(&self, times: Arrivals) -> Self {
        Self { arrivals: Some(Arc::new(RequestArrivals { times, opened: Default::default() })), ..self.clone() }
    }

    /// Policy can show each output something else, so each has its own times and endings.
    pub(super) fn channel_name(&self) -> String {
        let output = self.objects.output().in_lane(ReadLane::Lookup);
        if output == OutputTarget::INTERACTIVE {
            return "misp-events".to_owned();
        }
        // The name is stored, and a surface's encoding never changes.
        format!("misp-{}", HEXLOWER.encode(&codec::encode(&output.surface())))
    }

    pub(super) fn timeline_name(&self) -> String {
        format!("{}/{}", self.account.id, self.channel_name())
    }

    /// Each poll with news uses up a second. Without a wait, frequent ones would push the times into the future.
    fn wait_for_clock(&self, time: u64) {
        for _ in 0..WAIT_STEPS_MAX {
            // A greater lead means that the clock was set back, which no wait makes up for.
            if time != self.now().0 + ArrivalStore::LEAD_MAX_S + 1 {
                return;
            }
            std::thread::sleep(WAIT_STEP);
        }
    }

    fn update_timeline(&self, timeline: &mut Timeline) -> Result<(), StoreError> {
        let store = &self.events.arrivals;
        let name = self.timeline_name();
        let now = self.now();

        // Loading again each day drops the endings that have expired.
        if timeline.loaded.is_none_or(|loaded| now.0.abs_diff(loaded.0) > SECONDS_PER_DAY) {
            let accounts = self.events.accounts.snapshot();
            store.retain_accounts(|account| accounts.get(account).is_some())?;

            let mut loaded = store.load_timeline(&name, now)?;
            self.load_endings(&mut loaded)?;
            loaded.compared = loaded.compared.max(timeline.compared);
            loaded.arrivals.final_until =
                loaded.arrivals.final_until.max(loaded.arrivals.newest).max(timeline.arrivals.final_until);
            *timeline = loaded;
        }

        let (checkpoint, changed) = self.objects.find_changes_since(timeline.checkpoint.as_ref())?;
        let mut changes = Vec::new();
        for (event, handle) in self.list_events_to_compare(changed, &timeline.arrivals)? {
            let grant = match &handle {
                Some(handle) => self.decide_visibility(handle)?.grant(),
                None => None,
            };
            let known = timeline.arrivals.events.get(&event).and_then(|known| known.state);
            match handle.zip(grant) {
                Some((handle, grant)) if known != Some(digest_state(&handle, &grant)) => {
                    changes.push((event, self.date_arrival(&handle, &grant, timeline)?));
                }
                None if known.is_some() => changes.push((event, Arrival::default())),
                _ => {}
            }
        }
        if !changes.is_empty() || timeline.compared == 0 {
            self.events.endings.check_room_for_rows(changes.len())?;
            store.commit_changes(&name, timeline, &changes)?;
        }
        timeline.checkpoint = Some(checkpoint);
        timeline.compared = now.0;

        self.with_arrivals(timeline.arrivals.clone()).record_endings(timeline.choose_time(now, now))?;
        self.load_endings(timeline)
    }

    /// The current versions of the `changed` events, or of all that are stored or `known`.
    fn list_events_to_compare(
        &self,
        changed: Option<BTreeSet<ObjectUuid>>,
        known: &Arrivals,
    ) -> Result<BTreeMap<ObjectUuid, Option<ObjectHandle>>, StoreError> {
        if let Some(changed) = changed {
            return changed.into_iter().map(|event| Ok((event, self.current_handle(&event)?))).collect();
        }

        let mut events = BTreeMap::from_iter(known.events.keys().map(|event| (*event, None)));
        for handle in self.scan_current_versions(&Query::default()) {
            let handle = handle?;
            events.insert(handle.object.uuid, Some(handle));
        }
        Ok(events)
    }

    /// Chooses the time of a version that the account did not see like this before.
    fn date_arrival(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        timeline: &Timeline,
    ) -> Result<Arrival, StoreError> {
        let now = self.now();
        let served = self.objects.find_served_since(handle);
        let admitted = self.objects.load_admission_time(&handle.object.uuid)?;
        let recorded = grant.last_embargo_end(now).max(admitted).map_or(served, |end| end.max(served));
        let time = timeline.choose_time(recorded, now);
        Ok(Arrival { state: Some(digest_state(handle, grant)), time, stored: handle.stored.0, ..Arrival::default() })
    }
}
