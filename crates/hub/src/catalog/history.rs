//! Finds the history releases of local versions, and counts the history that other hubs sent.
//!
//! A history release stores no second local copy, so this hub's readers and connectors see no change. Its RELEASE leaf is found
//! by an idempotency key, which the log writer stores atomically with the leaf.

use std::collections::BTreeMap;

use cresset_policy::history::first_released;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::tables::Table;

/// The idempotency key of a local copy's history release with this number, counted from 0.
pub(crate) fn history_release_idempotency_key(copy: &ObjectRef, number: usize) -> PublishKey {
    PublishKey(domain::NATIVE.digest(&[b"history", &codec::encode(&(copy, number as u64))]))
}

/// A local copy's record once for each of its history releases, pointing at that RELEASE leaf. No content is stored there.
pub(crate) fn load_history_releases(store: &Store, copy: &ObjectRecord) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut releases = Vec::new();
    while let Some((log, index)) =
        store.published_leaf(&history_release_idempotency_key(&copy.object, releases.len()))?
    {
        releases.push(ObjectRecord { object: ObjectRef { log, index, ..copy.object }, header: None, ..copy.clone() });
    }
    Ok(releases)
}

/// Whether a local copy is a history view that a restored hub fetched back from a peer, without the record of its release.
pub(crate) fn is_recovered_history_view(store: &Store, copy: &ObjectRecord) -> Result<bool, StoreError> {
    if copy.header.is_none() {
        return Ok(false);
    }
    let opening = store.logs.opening(&copy.object.log, copy.object.index)?;
    Ok(opening.is_some_and(|opening| first_released(&opening.share).is_some()))
}

/// The history that one origin has sent to this hub.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ReceivedHistory {
    #[n(0)]
    pub(crate) objects: u64,
    /// When the oldest object was first released.
    #[n(1)]
    pub(crate) oldest: UnixSeconds,
    #[n(2)]
    pub(crate) last_arrival: UnixSeconds,
}

pub(crate) fn load_received_history(store: &Store, origin: &HubId) -> Result<Option<ReceivedHistory>, StoreError> {
    Table::ReceivedHistory.open(store).get_cbor_if_readable(origin)
}

/// Counts objects that have arrived as history. `arrivals` has the times of their first release, by origin.
pub(crate) fn update_received_history_totals(
    store: &Store,
    arrivals: BTreeMap<HubId, Vec<UnixSeconds>>,
    now: UnixSeconds,
) -> Result<(), StoreError> {
    for (origin, times) in arrivals {
        let before = load_received_history(store, &origin)?;
        let total = ReceivedHistory {
            objects: before.map_or(0, |before| before.objects) + times.len() as u64,
            oldest: times.into_iter().fold(before.map_or(now, |before| before.oldest), UnixSeconds::min),
            last_arrival: now,
        };
        Table::ReceivedHistory.open(store).set_cbor(origin, &total)?;
    }
    Ok(())
}
