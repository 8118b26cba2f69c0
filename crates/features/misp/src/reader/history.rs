//! Builds tombstones for elements of earlier versions, because a pulling MISP server keeps elements until told to
//! delete them.
//!
//! The hub remembers which elements each MISP server was given, so that it can be told to delete them after their event
//! is destroyed.
//!
//! An outline holds only element UUIDs and timestamps. Accounts with the same view of a version share one outline.

use std::collections::BTreeSet;

use cresset_hub::access::{AccountId, ObjectHandle, ReadGrant, Visibility};
use cresset_interop::in_seconds;
use cresset_interop::misp::served::{EventName, ServedEvent, ServerContext, portable_uuid};
use cresset_misp_events::{EventHistory, EventOutline, ForServer, Placeholders, ServedSighting};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;

use super::events::{ServedCopyId, outline_key};
use super::published::has_non_misp_format;
use super::timestamps::LastFetch;
use super::{EventReader, EventView, MispEventService};
use crate::ids::host_organisation;

/// Maximum units of earlier versions replayed per response: ten versions of the largest event, or thousands of a typical one.
const REPLAYED_UNITS_MAX: u64 = 4_000_000;

pub(crate) struct PulledEvent {
    /// The current version, or an empty stand-in if that is hidden.
    event: EventView,
    /// Whether sharing groups are described to the account.
    has_groups: bool,
    is_feed: bool,
    /// The timestamp to serve the event with; see [`timestamps`](super::timestamps).
    timestamp: u64,
    /// How it differs from earlier versions.
    pub(crate) history: EventHistory,
    /// Only set for the feed. Pulling servers request sightings separately.
    pub(crate) sightings: Vec<ServedSighting>,
}

impl PulledEvent {
    /// The event in portions (subsets of its elements), converted for a MISP server.
    pub(crate) fn portions(&self) -> impl Iterator<Item = Option<ServedEvent>> {
        convert_portions_for_server(&self.event, self.has_groups, self.is_feed).map(|portion| {
            let mut portion = portion?;
            portion.fields_mut().insert("timestamp".into(), self.timestamp.to_string().into());
            Some(portion)
        })
    }

    /// Whether all of the event's elements are deleted or removed.
    pub(crate) fn is_fully_deleted(&self) -> bool {
        match self.history.has_removals() {
            true => !self.event.readable_portions().any(|portion| portion.has_live_content()),
            false => ServedEvent::is_over(self.event.readable_portions()),
        }
    }

    /// Appends the served content to the history, as the version `newest`.
    fn add_to_history(&mut self, newest: &ObjectHandle) {
        let portions = convert_portions_for_server(&self.event, self.has_groups, self.is_feed).flatten();
        self.history.add(served_version(newest), false, portions);
    }
}

/// Converts an event, piece by piece, to the form that MISP servers accept. Yields `None` for a piece that cannot be rebuilt.
fn convert_portions_for_server(
    event: &EventView,
    has_groups: bool,
    is_feed: bool,
) -> impl Iterator<Item = Option<ServedEvent>> {
    event.portions().map(move |portion| {
        let mut portion = portion.ok()?.into_owned();
        if is_feed {
            portion.remove_deleted();
        }
        if has_groups {
            portion.restore_sharing_groups();
        }
        portion.prepare_for_server();
        Some(portion)
    })
}

/// What is known about one pull before the event is loaded.
struct PullRequest {
    uuid: ObjectUuid,
    newest: ObjectHandle,
    /// The versions that the newest one replaces. A withdrawn newest version is among them.
    superseded: Vec<ObjectHandle>,
    /// The versions that this account has fetched before.
    fetched: Vec<ObjectVersion>,
    /// `None` if the server gets only an empty placeholder.
    grant: Option<ReadGrant>,
}

/// What is known about the versions of an event whose content may be gone: withdrawn ones, and pruned ones (old
/// editions of a feed, destroyed as routine).
#[derive(Default)]
struct RemovedVersions {
    /// The elements that the server got with each version.
    outlines: Vec<(ObjectVersion, EventOutline)>,
    last_pruned: Option<ObjectVersion>,
}

impl RemovedVersions {
    fn find_outline(&self, handle: &ObjectHandle) -> Option<&EventOutline> {
        self.outlines.iter().find(|(version, _)| *version == handle.object.version).map(|(_, outline)| outline)
    }

    fn is_pruned(&self, handle: &ObjectHandle) -> bool {
        Some(handle.object.version) <= self.last_pruned
    }

    /// A feed has thousands of pruned editions, so only those with an outline are replayed: the server may hold them.
    /// An old edition that escaped pruning is not an exception: without its successors, its deletions would look new
    /// each time.
    fn needs_replay(&self, handle: &ObjectHandle) -> bool {
        !self.is_pruned(handle) || self.find_outline(handle).is_some()
    }
}

impl EventReader<'_> {
    /// Prepares an event for a server that pulls or reads the feed, and records the fetch. Returns `None` if the
    /// account could see no version of it.
    pub(crate) fn prepare_and_record_pull(&self, name: EventName) -> Result<Option<PulledEvent>, StoreError> {
        let Some(request) = self.authorise_pull(name)? else { return Ok(None) };
        let Some(mut pulled) = self.load_pulled_event(&request)? else { return Ok(None) };
        self.assign_and_record_timestamps(&request, &mut pulled)?;

        // Remember what the server got, so that it can be told to delete it later.
        let PullRequest { uuid, newest, fetched, grant, .. } = request;
        if !newest.is_withdrawn {
            self.record_fetch(&newest.object, fetched);
        }
        if let Some(grant) = &grant {
            let portions = || convert_portions_for_server(&pulled.event, pulled.has_groups, pulled.is_feed).flatten();
            self.record_outline(&newest, grant, || EventOutline::of(portions()));
        }

        if pulled.is_feed && grant.is_some() {
            pulled.sightings = self.load_anonymised_sightings(&uuid)?;
        }
        Ok(Some(pulled))
    }

    /// Finds an event's versions, and decides what the server may get of it.
    fn authorise_pull(&self, name: EventName) -> Result<Option<PullRequest>, StoreError> {
        let Some(uuid) = self.resolve_pulled_event(name)? else { return Ok(None) };
        let mut superseded = self.list_versions_for_server(&uuid)?;
        let Some(newest) = superseded.last().cloned() else { return self.authorise_pull_of_lost_event(&uuid) };
        let fetched = self.load_fetched_versions(&uuid)?;

        // Without a grant the server gets an empty placeholder, but only if it could see the event before.
        if newest.is_withdrawn {
            let was_fetched = !fetched.is_empty();
            return Ok(was_fetched.then_some(PullRequest { uuid, newest, superseded, fetched, grant: None }));
        }
        let grant = match self.decide_visibility(&newest)? {
            Visibility::Visible(grant) => Some(grant),
            Visibility::Hidden if self.can_see_earlier_version(&newest)? => None,
            Visibility::Hidden | Visibility::Unreadable => return Ok(None),
        };

        superseded.retain(|handle| handle.object != newest.object);
        Ok(Some(PullRequest { uuid, newest, superseded, fetched, grant }))
    }

    /// A server may know an event by another UUID than the hub's, and the store cannot resolve that of a lost event.
    fn authorise_pull_of_lost_event(&self, uuid: &ObjectUuid) -> Result<Option<PullRequest>, StoreError> {
        let mut retired = self.find_fetched_events_with_tombstone()?.into_iter();
        let lost = retired.find(|event| event != uuid && portable_uuid(event) == *uuid);
        lost.map_or(Ok(None), |event| self.authorise_pull(EventName::Uuid(event)))
    }

    /// Loads the event, and replays its earlier versions to find the elements that the server must delete.
    fn load_pulled_event(&self, request: &PullRequest) -> Result<Option<PulledEvent>, StoreError> {
        let PullRequest { uuid, newest, superseded, fetched, grant } = request;
        // Omit tag tombstones for a withdrawn event, because they would repeat the tag names.
        let history = self.replay_versions(uuid, superseded, fetched, !newest.is_withdrawn)?;

        let event = match grant {
            Some(_) => self.load_content(newest)?,
            None => Some(self.build_empty_placeholder(newest).into()),
        };
        let Some(event) = event else { return Ok(None) };
        let has_groups = grant.as_ref().is_some_and(|grant| self.may_see_sharing_groups(newest, grant));
        let is_feed = self.objects.surface() == ExportSurface::Feed;

        let mut pulled = PulledEvent { event, has_groups, is_feed, timestamp: 0, history, sightings: Vec::new() };
        if !superseded.is_empty() && !newest.is_withdrawn {
            pulled.add_to_history(newest);
        }
        Ok(Some(pulled))
    }

    /// Chooses and records timestamps by the server's last fetch: it ignores whatever is not newer than its copy.
    fn assign_and_record_timestamps(&self, request: &PullRequest, pulled: &mut PulledEvent) -> Result<(), StoreError> {
        let previous = self.load_previous_fetch(&request.uuid, &request.fetched)?;
        let state = self.compute_served_state(&request.newest, request.grant.as_ref())?;
        let mut served = LastFetch::compute_next_fetch_timestamps(previous, state, self.now().0, |version| {
            pulled.history.restricts_after(version)
        });
        if self.has_visibility_changed_since_fetch(previous, &request.superseded)? {
            // Other rights turn other elements of the fetched version into deletions, which the server was never sent.
            served.repeated = None;
        }

        // In a quarantine and after it, the server gets versions out of order, so any of its elements may be wrong.
        if previous.is_some_and(|previous| previous.is_followed_out_of_order(&state, &request.fetched)) {
            served.restamp = Some((0, served.timestamp));
            served.repeated = None;
        }

        if let Some((from, timestamp)) = served.restamp {
            if request.superseded.is_empty() {
                pulled.add_to_history(&request.newest);
            }
            pulled.history.restamp_repeating(ObjectVersion(from), timestamp, served.repeated.unwrap_or(timestamp));
        }

        pulled.timestamp = served.timestamp;
        self.record_last_fetch(&request.uuid, previous, served);
        Ok(())
    }

    /// The stored UUID of the event that a server names, unless that is out of this reader's scope.
    fn resolve_pulled_event(&self, name: EventName) -> Result<Option<ObjectUuid>, StoreError> {
        let uuid = match name {
            EventName::Uuid(uuid) => Some(self.events.resolve_stored_uuid(&uuid)?),
            EventName::Number(_) => self.open_published(name)?.map(|event| *event.uuid()),
        };
        Ok(uuid.filter(|uuid| self.handles_kind_of_event(uuid)))
    }

    /// The visible part of an event that a connector is about to push. Records which elements it contains.
    pub(crate) fn open_and_record_for_push(&self, event: &ObjectUuid) -> Result<Option<EventView>, StoreError> {
        let Some(handle) = self.current_handle(event)? else { return Ok(None) };
        let Some((grant, event)) = self.decide_visibility(&handle)?.grant().zip(self.load_content(&handle)?) else {
            return Ok(None);
        };
        self.record_outline(&handle, &grant, || {
            EventOutline::of(convert_portions_for_server(&event, false, false).flatten())
        });
        Ok(Some(event))
    }

    /// Replays an event's `versions` to learn which elements a MISP server may have received. MISP keeps an element
    /// until told to delete it, so an address that was in version 1 but not in version 2 needs an explicit
    /// deletion. `fetched` has the versions that this server downloaded, and `with_tags` also tracks removed tags.
    fn replay_versions(
        &self,
        event: &ObjectUuid,
        versions: &[ObjectHandle],
        fetched: &[ObjectVersion],
        with_tags: bool,
    ) -> Result<EventHistory, StoreError> {
        let removed = self.load_removed_versions(event, versions)?;
        let mut relevant = versions.to_vec();
        relevant.retain(|handle| removed.needs_replay(handle));

        // Replay in order, leaving out the oldest versions if there is too much.
        let mut history = EventHistory::default();
        let mut remaining = limit_to_replay_budget(&relevant).iter().peekable();
        while let Some(handle) = remaining.next() {
            self.replay_version(&mut history, handle, removed.find_outline(handle), fetched, with_tags)?;

            // A withdrawal removes everything, so a run of withdrawn versions is followed by an empty one. Pruning
            // does not count: there, it is the next edition that removes values.
            let ends_withdrawn_run = handle.is_withdrawn && remaining.peek().is_none_or(|next| !next.is_withdrawn);
            if ends_withdrawn_run && !removed.is_pruned(handle) {
                history.add(served_version(handle), false, std::iter::empty());
            }
        }

        Ok(history)
    }

    /// Loads what is known about an event's withdrawn or pruned versions, if `versions` has any.
    fn load_removed_versions(
        &self,
        event: &ObjectUuid,
        versions: &[ObjectHandle],
    ) -> Result<RemovedVersions, StoreError> {
        if !versions.iter().any(|handle| handle.is_withdrawn) {
            return Ok(RemovedVersions::default());
        }
        Ok(RemovedVersions {
            outlines: self.load_outlines(event)?,
            last_pruned: self.objects.last_pruned_version(event)?,
        })
    }

    /// Adds one earlier version of an event to `history`, which works out what a MISP server must be told to
    /// delete. `outline` is the stored list of the elements that the server got, and `fetched` has the versions
    /// that it downloaded. With `with_tags`, removed tags are tracked too.
    fn replay_version(
        &self,
        history: &mut EventHistory,
        handle: &ObjectHandle,
        outline: Option<&EventOutline>,
        fetched: &[ObjectVersion],
        with_tags: bool,
    ) -> Result<(), StoreError> {
        let version = handle.object.version;

        // The server may have skipped this version. Date its changes by the version that first brought them there.
        let timestamp = ObjectVersion(in_seconds(find_first_sent_version(version, fetched).0));

        // The content of a withdrawn version may be destroyed, but its outline remains.
        if handle.is_withdrawn
            && let Some(outline) = outline
        {
            history.add_outline(timestamp, outline);
            return Ok(());
        }

        // In an event converted from another format, an attribute's UUID could confirm a guess of its value. So
        // send deletions only for versions that the server really had.
        let was_fetched = fetched.contains(&version);
        if !was_fetched && has_non_misp_format(handle) {
            return Ok(());
        }

        // Otherwise, open the old version and add it in the form in which a server gets it.
        let is_feed = self.objects.surface() == ExportSurface::Feed;
        let earlier = self.open_superseded_version(handle)?;
        let portions =
            earlier.iter().flat_map(|(event, has_groups)| convert_portions_for_server(event, *has_groups, is_feed));

        // Track tags only if the server had them: on a first import, MISP attaches even tags that are marked as
        // deleted.
        history.add(timestamp, with_tags && was_fetched && !handle.is_withdrawn, portions.flatten());
        Ok(())
    }

    /// An empty placeholder for an event that is no longer visible to the account, or that it fetched before a withdrawal.
    pub(crate) fn build_tombstone(&self, event: &ObjectUuid) -> Result<Option<ServedEvent>, StoreError> {
        let Some(handle) = self.current_handle(event)? else {
            let is_held = self.handles_kind_of_event(event) && self.has_fetched(event)?;
            let withdrawn = if is_held { self.list_versions_for_server(event)?.pop() } else { None };
            return Ok(withdrawn
                .filter(|handle| handle.is_withdrawn)
                .map(|handle| self.build_empty_placeholder(&handle)));
        };
        let is_retired =
            matches!(self.decide_visibility(&handle)?, Visibility::Hidden) && self.can_see_earlier_version(&handle)?;
        Ok(is_retired.then(|| self.build_empty_placeholder(&handle)))
    }

    /// Returns the events that the account's MISP server once fetched, and that are now withdrawn or hidden from
    /// it. It would keep its copies if we merely stopped listing them, so it is offered an empty version of each, a
    /// [tombstone](Self::build_tombstone). After the first call, only these and changed events are read.
    pub(crate) fn find_fetched_events_with_tombstone(&self) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        // The cache has the last result (the "retired" events), and a checkpoint from which to ask for changes.
        let cache = &self.events.retired.0;
        let account = self.account.id;
        let cached = cache.get(&account);
        let (checkpoint, changed) =
            self.objects.find_changes_since(cached.as_ref().map(|(checkpoint, _)| checkpoint))?;

        let candidates = match (cached, changed) {
            // Check the union of the last result and what has changed since.
            (Some((_, retired)), Some(changed)) => &retired | &changed,
            // Without a usable cache, check every event that the account has ever fetched.
            _ => self.list_fetched_events()?,
        };

        let mut retired = BTreeSet::new();
        // Finish even if the request is cancelled, so that the next request can use the cached result.
        for event in candidates {
            if self.build_tombstone(&event)?.is_some() && self.has_fetched(&event)? {
                retired.insert(event);
            }
        }

        cache.insert(account, (checkpoint, retired.clone()));
        Ok(retired)
    }

    fn build_empty_placeholder(&self, handle: &ObjectHandle) -> ServedEvent {
        let host = host_organisation(&self.events.hub);
        let context = ServerContext { host: &host, creator: &host, published: handle.stored };
        ServedEvent::retired(handle.object.uuid, served_version(handle), context)
    }

    /// Whether the account can see a version before this one.
    pub(crate) fn can_see_earlier_version(&self, newest: &ObjectHandle) -> Result<bool, StoreError> {
        let event = &newest.object.uuid;
        let fetched = self.load_fetched_versions(event)?;

        // A version in quarantine may have been visible although the one in its place is not.
        if !fetched.is_empty() && self.objects.is_newest_version_quarantined(event)? {
            return Ok(true);
        }
        if has_non_misp_format(newest) {
            return Ok(fetched.iter().any(|version| *version < newest.object.version));
        }

        let mut versions = self.objects.list_versions_with_lost(event, &fetched)?;
        versions.retain(|handle| handle.object.version < newest.object.version || handle.is_lost());
        for handle in limit_to_replay_budget(&versions).iter().rev() {
            // Visibility cannot be evaluated for an erased version, so use the fetch record.
            let was_given = handle.is_withdrawn && fetched.contains(&handle.object.version);
            if was_given || self.objects.decide_grant_uncached(handle)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The visible part of a superseded version, and whether it comes with sharing groups.
    fn open_superseded_version(&self, handle: &ObjectHandle) -> Result<Option<(EventView, bool)>, StoreError> {
        Ok(self.objects.ignoring_quarantine().open_version_unlogged(handle)?.and_then(|authorised| {
            let has_groups = self.may_see_sharing_groups(handle, authorised.grant());
            Some((self.render_authorised_view(authorised)?, has_groups))
        }))
    }

    /// Whether to include sharing group descriptions, which name the creator and members. Feeds omit them, because a feed's reader
    /// chooses the distribution.
    ///
    /// MISP overwrites a group of the same UUID from the description, so only events from a group member may include it.
    fn may_see_sharing_groups(&self, handle: &ObjectHandle, grant: &ReadGrant) -> bool {
        self.account.kind.is_own()
            && self.objects.surface() == ExportSurface::Misp
            && !grant.is_anonymous()
            && self.objects.is_from_group_member(handle, grant)
    }

    /// Records that this version is served to the account. Calls `outline` only if no identical copy is stored yet.
    fn record_outline(&self, handle: &ObjectHandle, grant: &ReadGrant, outline: impl FnOnce() -> EventOutline) {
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

/// The version in which a server was first sent the changes of `version`, which it may have skipped between two fetches. Dating
/// deletions by it keeps their timestamps the same after a skipped edition is pruned.
fn find_first_sent_version(version: ObjectVersion, fetched: &[ObjectVersion]) -> ObjectVersion {
    if !fetched.iter().any(|earlier| *earlier < version) {
        return version;
    }
    fetched.iter().copied().filter(|later| *later >= version).min().unwrap_or(version)
}

/// The version to serve. A withdrawn version is incremented, because a server accepts its tombstone only if it is newer.
fn served_version(handle: &ObjectHandle) -> ObjectVersion {
    ObjectVersion(in_seconds(handle.object.version.0).saturating_add(handle.is_withdrawn.into()))
}

/// The newest of these versions, up to [`REPLAYED_UNITS_MAX`].
fn limit_to_replay_budget(versions: &[ObjectHandle]) -> &[ObjectHandle] {
    let mut units = 0;
    let too_old = versions.iter().rposition(|handle| {
        units += handle.units;
        units > REPLAYED_UNITS_MAX
    });
    too_old.and_then(|position| versions.get(position + 1..)).unwrap_or(versions)
}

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
