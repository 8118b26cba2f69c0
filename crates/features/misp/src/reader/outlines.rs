//! Remembers which elements each MISP server was given, so that it can be told to delete them after their event is destroyed.
//!
//! An outline holds only element UUIDs and timestamps. Accounts with the same view of a version share one outline.

use std::collections::BTreeSet;

use cresset_hub::access::{AccountId, ObjectHandle, ReadGrant};
use cresset_misp_events::EventOutline;
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;

use super::caches::{ServedCopyId, outline_key};
use super::{EventReader, MispEventService};

/// How many earlier versions keep their outlines for one account. A pull can fail, so the server may still hold one of those.
const EARLIER_OUTLINES_MAX: usize = 4;

/// The versions whose outlines are kept: the current one, the latest few before it, and withdrawn ones.
struct OutlineRetention {
    current: u64,
    newest_outdated: Option<u64>,
    withdrawn: BTreeSet<u64>,
}

impl OutlineRetention {
    fn should_keep(&self, (version, _): &ServedCopyId) -> bool {
        *version == self.current || Some(*version) > self.newest_outdated || self.withdrawn.contains(version)
    }
}

impl MispEventService {
    /// The names of the accounts whose server has fetched an event, each with the version last served to it: the
    /// older one, if it both pulls and reads the feed.
    pub(crate) fn list_accounts_with_copy(
        &self,
        event: &ObjectUuid,
    ) -> Result<Vec<(String, ObjectVersion)>, StoreError> {
        let ids = BTreeSet::from_iter(self.outlines.stored.list_names(format!("{}/account/", event.hyphenated()))?);
        let accounts = self.accounts.snapshot();
        let mut holders = Vec::new();
        for account in ids.iter().filter_map(|id| accounts.get(&AccountId::parse(id)?)) {
            let version =
                self.load_last_fetches_of_event(&account.id, event)?.iter().map(|served| served.state.version).min();
            holders.push((account.name.clone(), ObjectVersion(version.unwrap_or_default())));
        }
        Ok(holders)
    }
}

impl EventReader<'_> {
    /// Records that this version is served to the account. Calls `outline` only if no identical copy is stored yet.
    pub(super) fn record_outline(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        outline: impl FnOnce() -> EventOutline,
    ) {
        // A feed leaves out deleted elements.
        let copy = (handle.object.version.0, grant.digest() ^ u64::from(self.objects.surface() == ExportSurface::Feed));
        if let Err(error) = self.record_served_copy(&handle.object.uuid, copy, outline)
            && !self.events.outlines.stored.is_read_only()
        {
            // A full disk must not stop reads.
            tracing::warn!(%error, "cannot record what a MISP server got: it may keep elements of a destroyed event");
        }
    }

    /// Records that the account's MISP server has fetched `copy` of `event`: a version number, paired with a digest
    /// of what the server saw of it. Stores the copy's outline (a list of its elements), so that the server can be
    /// told what to delete even after the content is destroyed. Outlines that are no longer needed are dropped.
    fn record_served_copy(
        &self,
        event: &ObjectUuid,
        copy: ServedCopyId,
        outline: impl FnOnce() -> EventOutline,
    ) -> Result<(), StoreError> {
        // Each account has a row that lists the copies it may hold. A repeated fetch changes nothing.
        let outlines = &self.events.outlines;
        let row = self.account_copies_key(event);
        if outlines.load_copy_ids(&row)?.contains(&copy) {
            return Ok(());
        }

        // Accounts that see the same content share one outline. Build it, if needed, before taking the lock.
        let is_stored = outlines.stored.contains(outline_key(event, &copy))?;
        let new_outline = if is_stored { None } else { Some(outline()) };

        let retention = self.decide_outline_retention(event, copy)?;

        let _writing = outlines.write_lock.lock();
        if let Some(outline) = new_outline {
            outlines.stored.set(outline_key(event, &copy), outline.as_bytes())?;
        }

        // Read the row again under the lock, add this copy, and drop those that are not needed.
        let copies = outlines.load_copy_ids(&row)?.into_iter().chain([copy]);
        let (needed, unused) = copies.partition(|copy| retention.should_keep(copy));
        self.save_copy_ids_and_prune(event, needed, unused)
    }

    /// Decides which of an event's outlines the account still needs once its server has fetched a copy.
    fn decide_outline_retention(
        &self,
        event: &ObjectUuid,
        (current, _): ServedCopyId,
    ) -> Result<OutlineRetention, StoreError> {
        let withdrawn = self.list_withdrawn_versions(event)?;
        let held = self.events.outlines.load_copy_ids(&self.account_copies_key(event))?;
        let held_versions = BTreeSet::from_iter(held.into_iter().map(|(version, _)| version));
        let newest_outdated = held_versions.into_iter().nth_back(EARLIER_OUTLINES_MAX);
        Ok(OutlineRetention { current, newest_outdated, withdrawn })
    }

    /// Stores the copies that the account's server may hold, and releases the outlines of the `unused` ones.
    fn save_copy_ids_and_prune(
        &self,
        event: &ObjectUuid,
        needed: BTreeSet<ServedCopyId>,
        unused: BTreeSet<ServedCopyId>,
    ) -> Result<(), StoreError> {
        let outlines = &self.events.outlines;
        let numbers = needed.into_iter().flat_map(|(version, digest)| [version, digest]);
        let bytes: Vec<u8> = numbers.flat_map(u64::to_be_bytes).collect();
        outlines.stored.set(self.account_copies_key(event), &bytes)?;

        if unused.is_empty() { Ok(()) } else { outlines.remove_unused(event, unused) }
    }

    /// An event's withdrawn versions. Pruned and expired ones look withdrawn too, but are left out: a feed has thousands.
    fn list_withdrawn_versions(&self, event: &ObjectUuid) -> Result<BTreeSet<u64>, StoreError> {
        let versions = self.objects.list_version_handles(event)?;
        let last_pruned = self.objects.last_pruned_version(event)?;
        let withdrawn = versions.iter().filter(|handle| {
            handle.is_withdrawn && Some(handle.object.version) > last_pruned && !handle.has_expired_unit(self.now())
        });
        Ok(withdrawn.map(|handle| handle.object.version.0).collect())
    }

    /// The outlines (element UUIDs and timestamps) of each version of an event that the account's server received.
    pub(super) fn load_outlines(&self, event: &ObjectUuid) -> Result<Vec<(ObjectVersion, EventOutline)>, StoreError> {
        let outlines = &self.events.outlines;
        let mut found = Vec::<(ObjectVersion, Vec<u8>)>::new();
        for copy in outlines.load_copy_ids(&self.account_copies_key(event))? {
            let Some(bytes) = outlines.stored.get(outline_key(event, &copy))? else { continue };
            match found.last_mut().filter(|(version, _)| version.0 == copy.0) {
                Some((_, same_version)) => same_version.extend(bytes),
                None => found.push((ObjectVersion(copy.0), bytes)),
            }
        }
        Ok(found.into_iter().map(|(version, bytes)| (version, EventOutline::from_bytes(bytes))).collect())
    }

    fn account_copies_key(&self, event: &ObjectUuid) -> String {
        format!("{}/account/{}", event.hyphenated(), self.account.id)
    }
}
