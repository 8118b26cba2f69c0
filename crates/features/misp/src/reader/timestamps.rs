//! The timestamps under which a MISP server that pulls, or reads the feed, gets each event.
//!
//! A server ignores an event that is not newer than its copy, and tagging the copy sets its timestamp to now. So the hub records
//! each account's last fetch, and serves retractions with the current time. An ordinary update keeps the author's timestamp,
//! because a later one could override a version that the server received directly from the author.

use std::collections::{BTreeSet, HashMap};

use cresset_hub::access::{AccountId, ObjectHandle, ReadGrant};
use cresset_hub::tables::TableRows;
use cresset_interop::in_seconds;
use cresset_policy::ExportSurface;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use minicbor::{Decode, Encode};

use super::{EventReader, MispEventService};

const PAGE: usize = 4_096;
const ROW_BYTES_MAX: usize = 128;
/// Placeholder view digest for fetches recorded by release 0.2.0, which stored only the version.
const UNKNOWN_VIEW: u64 = 0;

/// Identifies the content of an event as served to an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct ServedState {
    /// The newest version, plus one if it is withdrawn.
    #[n(0)]
    pub(super) version: u64,
    /// Digest of the visible parts; `None` for an empty placeholder.
    #[n(1)]
    view: Option<u64>,
    /// Digest of the sightings. Only the feed embeds them in events.
    #[n(2)]
    sightings: u64,
}

impl ServedState {
    /// Whether `new` has the same version and visible parts. Old records have no digest of those, and count as
    /// unchanged while the event is visible.
    fn has_same_content(&self, new: &Self) -> bool {
        let is_same_view = self.view == new.view || (self.view == Some(UNKNOWN_VIEW) && new.view.is_some());
        self.version == new.version && is_same_view
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct LastFetch {
    #[n(0)]
    pub(super) state: ServedState,
    #[n(1)]
    pub(super) timestamp: u64,
    /// `(version, timestamp)`: elements changed in that version or later are served with that timestamp.
    #[n(2)]
    pub(super) restamp: Option<(u64, u64)>,
    /// The timestamp that the fetch before gave to the deletions of `restamp`'s version; 0 if they had their own.
    #[n(3)]
    pub(super) repeated: Option<u64>,
}

/// An account's last fetch of every event, loaded to build one list.
#[derive(Default)]
pub(crate) struct LastFetches(HashMap<ObjectUuid, LastFetch>);

impl LastFetch {
    fn from_first_fetch(state: ServedState) -> Self {
        Self { state, timestamp: in_seconds(state.version), restamp: None, repeated: None }
    }

    fn from_version(version: u64) -> Self {
        Self::from_first_fetch(ServedState { version, view: Some(UNKNOWN_VIEW), sightings: 0 })
    }

    /// Whether `next` goes back to an earlier version, or forward from one that replaced a later `fetched` version.
    pub(super) fn is_followed_out_of_order(&self, next: &ServedState, fetched: &[ObjectVersion]) -> bool {
        let version = self.state.version;
        let was_fallback = matches!(self.restamp, Some((0, _))) && fetched.iter().any(|other| other.0 > version);
        next.version < version || (next.version > version && was_fallback)
    }

    /// Chooses the timestamps with which to serve an event to a MISP server, which takes it only if it looks newer
    /// than its own copy. `previous` is that server's last fetch. `state` is what it would get now: the version,
    /// and a digest of the visible content (`view`, which is `None` for an emptied event). `restricts_after`
    /// reports whether any version after the given one takes content back.
    pub(super) fn compute_next_fetch_timestamps(
        previous: Option<Self>,
        state: ServedState,
        now: u64,
        restricts_after: impl FnOnce(ObjectVersion) -> bool,
    ) -> Self {
        let Some(previous) = previous else { return Self::from_first_fetch(state) };
        let old_state = previous.state;
        let min_timestamp = previous.timestamp.saturating_add(1);

        // Unchanged content keeps its timestamp, unless there are new sightings to fetch.
        if old_state.has_same_content(&state) {
            let timestamp = if old_state.sightings == state.sightings { previous.timestamp } else { min_timestamp };
            return Self { state, timestamp, ..previous };
        }

        // An ordinary update keeps the author's timestamp, which is its version. But if the event is emptied, would
        // not look newer, or takes content back, it must win even over edits made on the server: it gets at least
        // the current time.
        let version = in_seconds(state.version);
        let fetched_version = in_seconds(old_state.version);
        let must_override =
            state.view.is_none() || version < min_timestamp || restricts_after(ObjectVersion(fetched_version));
        let timestamp = if must_override { version.max(min_timestamp).max(now) } else { version };
        Self::from_change(previous, state, timestamp, must_override)
    }

    /// Records the fetch of changed content at `timestamp`, and decides which elements get that timestamp too.
    fn from_change(previous: Self, state: ServedState, timestamp: u64, must_override: bool) -> Self {
        let old_state = previous.state;

        // If the server's copy is or was emptied, or policy changed, any element may be wrong there: give all a new
        // timestamp.
        let affects_all = state.view.is_none() || old_state.view.is_none() || old_state.version == state.version;
        let restamp_from = if affects_all { 0 } else { in_seconds(old_state.version) };
        // Once restamped, elements are ahead of the author's timestamps, so later updates must be restamped too.
        let needs_restamp = must_override || previous.restamp.is_some();
        let restamp = if needs_restamp { Some((restamp_from, timestamp)) } else { None };

        // Versions that are finer than seconds can share `restamp_from`, so the server may not have been sent all of
        // its deletions.
        let was_sent = restamp_from == old_state.version && old_state.view != Some(UNKNOWN_VIEW);
        let previous_restamp = previous.restamp.map_or(0, |(_, timestamp)| timestamp);
        let repeated = if was_sent { Some(previous_restamp) } else { None };

        Self { state, timestamp, restamp, repeated }
    }
}

type LastFetchDecoder = fn(&[u8]) -> Option<LastFetch>;

impl LastFetches {
    /// Adds the rows under `prefix`, which are keyed by event. Skips rows that cannot be decoded.
    fn load_rows(&mut self, table: &TableRows, prefix: &str, decode_row: LastFetchDecoder) -> Result<(), StoreError> {
        let mut from = String::new();
        loop {
            let rows = table.read_range(prefix, &from, PAGE)?;
            for (event, bytes) in &rows {
                if let Ok(event) = ObjectUuid::parse_hyphenated(event)
                    && let Some(fetch) = decode_row(bytes)
                {
                    self.0.insert(event, fetch);
                }
            }

            match rows.last() {
                Some((last, _)) if rows.len() == PAGE => from.clone_from(last),
                _ => return Ok(()),
            }
        }
    }
}

impl EventReader<'_> {
    /// Loads the account's last fetch of every event.
    pub(crate) fn load_last_fetches(&self) -> Result<LastFetches, StoreError> {
        let mut fetches = LastFetches::default();

        // Release 0.2.0 recorded only the pulled versions. A full record, where there is one, replaces them.
        let from_last_version = |bytes: &[u8]| Some(LastFetch::from_version(u64::from_be_bytes(*bytes.last_chunk()?)));
        fetches.load_rows(&self.events.pulled_versions, &format!("{}/", self.account.id), from_last_version)?;
        fetches.load_rows(&self.events.last_fetches, &self.account_key_prefix(), decode_last_fetch)?;
        Ok(fetches)
    }

    /// The timestamp to list for an event; `None` if the account never fetched it. Detecting a retraction would require opening the
    /// event, so every change is listed as newer.
    pub(crate) fn compute_listed_timestamp(
        &self,
        fetches: &LastFetches,
        event: &ObjectUuid,
    ) -> Result<Option<u64>, StoreError> {
        let Some(previous) = fetches.0.get(event) else { return Ok(None) };
        let Some(newest) = self.list_versions_for_server(event)?.pop() else { return Ok(None) };
        let grant = if newest.is_withdrawn { None } else { self.decide_visibility(&newest)?.grant() };
        let state = self.compute_served_state(&newest, grant.as_ref())?;
        Ok(Some(LastFetch::compute_next_fetch_timestamps(Some(*previous), state, self.now().0, |_| true).timestamp))
    }

    /// The latest timestamp with which an event was served to the account.
    pub(crate) fn load_last_served_timestamp(&self, event: &ObjectUuid) -> Result<Option<u64>, StoreError> {
        Ok(self.events.load_last_fetches_of_event(&self.account.id, event)?.iter().map(|served| served.timestamp).max())
    }

    /// A token that changes whenever a fetch changes the timestamps in the account's event lists.
    pub(super) fn load_last_fetch_token(&self) -> Result<Vec<u8>, StoreError> {
        Ok(self.events.last_fetches.get(self.account_key_prefix())?.unwrap_or_default())
    }

    pub(super) fn compute_served_state(
        &self,
        newest: &ObjectHandle,
        grant: Option<&ReadGrant>,
    ) -> Result<ServedState, StoreError> {
        let has_sightings = grant.is_some() && self.objects.surface() == ExportSurface::Feed;
        Ok(ServedState {
            version: newest.object.version.0.saturating_add(newest.is_withdrawn.into()),
            view: grant.map(ReadGrant::digest),
            sightings: if has_sightings { self.compute_sightings_digest(newest)? } else { 0 },
        })
    }

    /// Whether the account fetched one of the `superseded` versions last, and may now see other parts of it than then.
    pub(super) fn has_visibility_changed_since_fetch(
        &self,
        previous: Option<LastFetch>,
        superseded: &[ObjectHandle],
    ) -> Result<bool, StoreError> {
        let Some(LastFetch { state, .. }) = previous else { return Ok(false) };
        let fetched = superseded.iter().find(|handle| !handle.is_withdrawn && handle.object.version.0 == state.version);
        let Some(fetched) = fetched else { return Ok(false) };
        Ok(self.objects.decide_grant_uncached(fetched)?.as_ref().map(ReadGrant::digest) != state.view)
    }

    /// The account's last fetch of an event. Falls back to the `fetched` versions if there is no record.
    pub(super) fn load_previous_fetch(
        &self,
        event: &ObjectUuid,
        fetched: &[ObjectVersion],
    ) -> Result<Option<LastFetch>, StoreError> {
        let row = self.events.last_fetches.get(self.account_key_prefix() + &event.hyphenated())?;
        Ok(row.as_deref().and_then(decode_last_fetch).or_else(|| Some(LastFetch::from_version(fetched.last()?.0))))
    }

    pub(super) fn record_last_fetch(&self, event: &ObjectUuid, previous: Option<LastFetch>, served: LastFetch) {
        if previous == Some(served) {
            return;
        }
        let table = &self.events.last_fetches;
        let row = codec::encode(&served);
        let mark = previous.map(|_| (self.account_key_prefix(), Some([&event.0[..], &row].concat())));
        let rows = [(self.account_key_prefix() + &event.hyphenated(), Some(row))].into_iter().chain(mark);
        if let Err(error) = table.commit_changes(rows)
            && !table.is_read_only()
        {
            // A full disk must not stop reads.
            tracing::warn!(%error, "cannot record a pull: the server will fetch this event again");
        }
    }

    fn account_key_prefix(&self) -> String {
        last_fetch_key_prefix(&self.account.id, self.objects.surface())
    }

    pub(crate) fn has_fetched(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(!self.load_fetched_versions(event)?.is_empty())
    }

    /// Lists every event that the account has ever fetched.
    pub(super) fn list_fetched_events(&self) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let account = self.account.id;
        let fetched = self.events.pulled_versions.list_names(format!("{account}/"))?;
        Ok(fetched.iter().filter_map(|event| ObjectUuid::parse_hyphenated(event).ok()).collect())
    }

    pub(super) fn load_fetched_versions(&self, event: &ObjectUuid) -> Result<Vec<ObjectVersion>, StoreError> {
        let bytes =
            self.events.pulled_versions.get(fetched_versions_storage_key(&self.account.id, event))?.unwrap_or_default();
        Ok(bytes.as_chunks().0.iter().map(|version| ObjectVersion(u64::from_be_bytes(*version))).collect())
    }

    pub(super) fn record_fetch(&self, object: &ObjectRef, mut fetched: Vec<ObjectVersion>) {
        if fetched.contains(&object.version) {
            return;
        }
        fetched.push(object.version);
        let kept = fetched.iter().skip(fetched.len().saturating_sub(FETCHED_MAX));
        let bytes: Vec<u8> = kept.flat_map(|version| version.0.to_be_bytes()).collect();
        if let Err(error) =
            self.events.pulled_versions.set(fetched_versions_storage_key(&self.account.id, &object.uuid), &bytes)
            && !self.events.pulled_versions.is_read_only()
        {
            // A full disk must not stop reads.
            tracing::warn!(%error, "cannot record a pull: tags that are removed from this version will stay on the server");
        }
    }
}

impl MispEventService {
    /// An account's last pull of an event, and its last read of it from the feed.
    pub(super) fn load_last_fetches_of_event(
        &self,
        account: &AccountId,
        event: &ObjectUuid,
    ) -> Result<Vec<LastFetch>, StoreError> {
        let mut found = Vec::new();
        for surface in [ExportSurface::Misp, ExportSurface::Feed] {
            let row = self.last_fetches.get(last_fetch_key_prefix(account, surface) + &event.hyphenated())?;
            found.extend(row.as_deref().and_then(decode_last_fetch));
        }
        Ok(found)
    }

    /// The names of the accounts whose MISP server has pulled an event.
    pub(crate) fn list_accounts_that_pulled(&self, event: &ObjectUuid) -> Result<Vec<String>, StoreError> {
        let accounts = self.accounts.snapshot();
        let mut names = Vec::new();
        let mut from = String::new();
        // Few accounts ever pull, so seek from one account's rows to the next instead of checking every account.
        while let Some((row, _)) = self.pulled_versions.read_range("", &from, 1)?.pop() {
            let id = row.split('/').next().unwrap_or_default();
            if let Some(account) = AccountId::parse(id).and_then(|id| accounts.get(&id)) {
                names.extend(
                    self.pulled_versions
                        .get(fetched_versions_storage_key(&account.id, event))?
                        .map(|_| account.name.clone()),
                );
            }
            // `0` sorts directly after `/`.
            from = format!("{id}0");
        }
        Ok(names)
    }
}

fn last_fetch_key_prefix(account: &AccountId, surface: ExportSurface) -> String {
    format!("{account}/{}/", if surface == ExportSurface::Feed { "feed" } else { "pull" })
}

fn decode_last_fetch(row: &[u8]) -> Option<LastFetch> {
    codec::decode(row, ROW_BYTES_MAX).ok()
}

/// Maximum fetched versions remembered per account and event.
const FETCHED_MAX: usize = 256;

fn fetched_versions_storage_key(account: &AccountId, event: &ObjectUuid) -> String {
    format!("{account}/{}", event.hyphenated())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000;

    fn state(version: u64, view: Option<u64>) -> ServedState {
        ServedState { version, view, sightings: 0 }
    }

    #[test]
    fn deletions_are_repeated_with_the_timestamp_of_the_fetch_before() {
        let fetch = |previous, version, now| {
            LastFetch::compute_next_fetch_timestamps(previous, state(version, Some(7)), now, |_| true)
        };
        let second = fetch(Some(fetch(None, 10, 15)), 20, 25);
        let third = fetch(Some(second), 30, 35);
        assert_eq!((second.repeated, third.restamp, third.repeated), (Some(0), Some((20, 35)), Some(25)));
        assert_eq!((fetch(Some(third), 30, 45), decode_last_fetch(&codec::encode(&third))), (third, Some(third)));
        assert_eq!(
            LastFetch::compute_next_fetch_timestamps(Some(third), state(30, Some(8)), 45, |_| false).repeated,
            None
        );

        let microseconds = 1_700_000_000_000_001;
        assert_eq!(fetch(Some(fetch(None, microseconds, NOW)), microseconds + 1, NOW).repeated, None);
    }

    #[test]
    fn only_what_takes_something_back_overrides_the_servers_copy() {
        let first = LastFetch::compute_next_fetch_timestamps(None, state(10, Some(7)), NOW, |_| true);
        let next = |previous, state, restricts| {
            let served = LastFetch::compute_next_fetch_timestamps(Some(previous), state, NOW, |_| restricts);
            (served.timestamp, served.restamp)
        };
        assert_eq!(next(first, first.state, true), (10, None));
        assert_eq!(next(first, ServedState { sightings: 3, ..first.state }, true), (11, None));
        assert_eq!(next(first, state(20, Some(7)), false), (20, None));
        assert_eq!(next(first, state(20, Some(7)), true), (NOW, Some((10, NOW))));
        assert_eq!(next(first, state(10, Some(8)), false), (NOW, Some((0, NOW))));
        assert_eq!(next(LastFetch::from_version(10), first.state, true), (10, None));

        let emptied = LastFetch::compute_next_fetch_timestamps(Some(first), state(11, None), NOW, |_| false);
        assert_eq!(LastFetch::compute_next_fetch_timestamps(Some(emptied), emptied.state, NOW + 9, |_| true), emptied);
        assert_eq!(next(emptied, state(12, Some(7)), false), (NOW + 1, Some((0, NOW + 1))));
        assert_eq!(decode_last_fetch(&codec::encode(&emptied)), Some(emptied));
        assert_eq!(
            decode_last_fetch(&codec::encode(&LastFetch::from_first_fetch(state(5, None)))),
            Some(LastFetch::from_first_fetch(state(5, None)))
        );
    }
}
