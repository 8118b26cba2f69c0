//! Creates event readers and holds their shared state.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use cresset_gateway::accounts::{Account, Accounts};
use cresset_gateway::config::EventFormat;
use cresset_gateway::endings::EndingLedger;
use cresset_gateway::{Caller, GatewayContext, HubInfo};
use cresset_hub::access::{
    AccessAction, AccessService, AccountId, Exit, ObjectHandle, OutputTarget, ReadCheckpoint, Reader, SearchTerm,
};
use cresset_hub::benign::BenignValueService;
use cresset_hub::sightings::SightingService;
use cresset_hub::tables::{Table, TableRows};
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::{PORTABLE_PREFIX_BYTES, is_annotation_event, portable_uuid};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use tokio::sync::OwnedSemaphorePermit;

use crate::arrivals::{ArrivalStore, Arrivals};
use crate::contributions::Contributions;
use crate::ids::NumericIds;
use crate::local_tags::{LocalTags, OrganisationTags};
use crate::pushed_clusters::PushedClusters;
use crate::result_keys::SearchCache;

/// The shared state from which [`EventReader`]s are created.
pub struct MispEventService {
    pub(crate) hub: HubInfo,
    pub(super) started: UnixSeconds,
    pub(crate) access: Arc<AccessService>,
    pub(super) sightings: Arc<SightingService>,
    pub(super) benign: Arc<BenignValueService>,
    pub(super) accounts: Arc<Accounts>,
    pub(crate) contributions: Arc<Contributions>,
    pub(crate) local_tags: LocalTags,
    pub(crate) ids: NumericIds,
    pub(crate) clusters: PushedClusters,
    /// The versions that each account has pulled.
    pub(super) pulled_versions: TableRows,
    /// What each account got with its last fetch of each event.
    pub(super) last_fetches: TableRows,
    /// The other formats that are served as events to pulling servers.
    pub(crate) pull_formats: parking_lot::RwLock<Arc<[EventFormat]>>,
    pub(super) outlines: OutlineStore,
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(super) retired: HiddenAfterPullCache,
    pub(super) etags: EtagCache,
    pub(crate) searches: SearchCache,
    pub(crate) arrivals: ArrivalStore,
    pub(super) endings: Arc<EndingLedger>,
}

/// Reads for one account, under one state of the policy. Every call blocks.
#[derive(Clone)]
pub struct EventReader<'a> {
    pub(crate) events: &'a MispEventService,
    pub(crate) account: &'a Account,
    pub(super) objects: Reader<'a>,
    pub(crate) local_tags: Arc<OrganisationTags>,
    /// Whether to read annotation events (containers for notes and proposals) instead of ordinary ones: see [`Self::for_kind_of_event`].
    pub(super) reads_annotation_events: bool,
    /// When reading for a MISP server, the other formats that it receives as events.
    pub(super) server_formats: Option<Arc<[EventFormat]>>,
    /// Whether the response omits attributes and objects.
    pub(super) is_brief: bool,
    /// Whether to add `RelatedEvent` when a published event is opened.
    pub(super) adds_related: bool,
    /// If set, an opened event may lack the elements that have none of these terms.
    pub(super) element_filter: Option<Arc<[SearchTerm]>>,
    /// Whether a large event that must be opened whole is kept for the next request.
    pub(super) caches_large_events: bool,
    /// If set, these times replace the authors' timestamps.
    pub(super) arrivals: Option<Arc<RequestArrivals>>,
}

impl MispEventService {
    pub(crate) fn new(context: &GatewayContext, contributions: Arc<Contributions>, local_tags: LocalTags) -> Self {
        let GatewayContext { hub, access, sightings, accounts, storage, withdrawals, .. } = context.clone();
        Self {
            started: hub.now(),
            hub,
            access,
            sightings,
            benign: context.publisher.benign().clone(),
            accounts,
            contributions,
            local_tags,
            ids: NumericIds::new(storage.id_registry()),
            clusters: PushedClusters::default(),
            pulled_versions: storage.open(Table::MispPulls),
            last_fetches: storage.open(Table::MispTimestamps),
            pull_formats: parking_lot::RwLock::default(),
            outlines: OutlineStore::new(storage.open(Table::MispOutlines)),
            withdrawals,
            retired: HiddenAfterPullCache::default(),
            etags: EtagCache::default(),
            searches: SearchCache::default(),
            arrivals: ArrivalStore::new(storage.open(Table::MispArrivals), context.hub.now()),
            endings: context.endings.clone(),
        }
    }

    /// Runs `work` on a blocking thread, which keeps `caller`; `None` if it panicked. Its scans stop when this future is dropped.
    pub async fn run_as_caller<T: Send + 'static>(
        self: &Arc<Self>,
        caller: Caller,
        output: OutputTarget,
        work: impl FnOnce(&EventReader<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.acquire_permit(output).await?;
        let request = Arc::new(());
        let events = self.clone();
        let waiting = Arc::downgrade(&request);
        let work = move || {
            let _permit = permit;
            work(&events.create_reader(&caller, output, waiting))
        };
        cresset_tasks::spawn_blocking(move || output.lane().run_at_lane_priority(work)).await.ok()
    }

    /// Waits for a reader permit in the output's lane.
    pub(crate) async fn acquire_permit(&self, output: OutputTarget) -> Option<OwnedSemaphorePermit> {
        self.access.acquire_permit(output.lane()).await.ok()
    }

    /// A reader whose scans stop when `request` is dropped. Hold a [permit](Self::acquire_permit) while using it.
    ///
    /// The API has no step that opens TLP:RED, so each request of a cleared person asks for it.
    pub(crate) fn create_reader<'a>(
        &'a self,
        account: &'a Account,
        output: OutputTarget,
        request: Weak<()>,
    ) -> EventReader<'a> {
        EventReader {
            events: self,
            account,
            objects: self
                .access
                .reader(account.principal(), output, request)
                .with_red()
                .restrict_to_format(MISP_MEDIA_TYPE),
            local_tags: self.local_tags.for_organisation(&account.organisation.uuid),
            reads_annotation_events: false,
            server_formats: None,
            is_brief: false,
            adds_related: false,
            element_filter: None,
            caches_large_events: false,
            arrivals: None,
        }
    }

    /// Maps a UUID known to MISP servers back to the stored one. They differ only if MISP would reject the stored UUID.
    pub(crate) fn resolve_stored_uuid(&self, uuid: &ObjectUuid) -> Result<ObjectUuid, StoreError> {
        /// Maximum records searched that share the UUID prefix.
        const SAME_PREFIX_MAX: usize = 4_096;

        let mut first = [0; 16];
        first.iter_mut().zip(uuid.0).take(PORTABLE_PREFIX_BYTES).for_each(|(byte, own)| *byte = own);

        let mut found = None;
        for stored in self.access.scan_stored_uuids_from(&ObjectUuid(first)).take(SAME_PREFIX_MAX) {
            let stored = stored?;
            if stored == *uuid {
                return Ok(stored);
            }
            if stored.0.get(..PORTABLE_PREFIX_BYTES) != uuid.0.get(..PORTABLE_PREFIX_BYTES) {
                break;
            }
            if found.is_none() && portable_uuid(&stored) == *uuid {
                found = Some(stored);
            }
        }
        Ok(found.unwrap_or(*uuid))
    }
}

impl<'a> EventReader<'a> {
    /// A copy of this reader that uses the current policy.
    pub(crate) fn with_current_policy(&self) -> Self {
        let local_tags = self.events.local_tags.for_organisation(&self.account.organisation.uuid);
        Self { objects: self.objects.with_current_policy(), local_tags, ..self.clone() }
    }

    /// A reader that ignores PAP; see [`Reader::ignoring_pap`]. Its results must not be served.
    pub(crate) fn without_pap(&self) -> Self {
        Self { objects: self.objects.ignoring_pap(), arrivals: None, ..self.clone() }
    }

    /// A copy of this reader for a MISP server, which redistributes what it receives.
    pub(crate) fn for_redistribution(&self) -> Self {
        Self { objects: self.objects.for_forwarding(Exit::MispServers), ..self.clone() }
    }

    /// A copy of this reader for output rows that lack their event's tags; see [`Reader::for_unmarked_output`].
    pub(crate) fn for_unmarked_output(&self) -> Self {
        Self { objects: self.objects.for_unmarked_output(), ..self.clone() }
    }

    /// Whether the published version of an event, of any format, shows exercise data.
    pub(crate) fn event_shows_exercise_data(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        let objects = self.objects.with_all_formats();
        let Some(handle) = objects.current_handle(event)? else { return Ok(false) };
        Ok(objects.resolve_visibility(&handle)?.grant().is_some_and(|grant| grant.shows_exercise()))
    }

    /// A reader of annotation events if `event` is an annotation event, otherwise of ordinary events.
    pub(crate) fn for_kind_of_event(&self, event: &ObjectUuid) -> Self {
        Self { reads_annotation_events: is_annotation_event(event), ..self.clone() }
    }

    /// A reader for responses without attributes or objects. It does not register their numeric ids.
    pub(crate) fn for_brief_response(&self) -> Self {
        Self { is_brief: true, ..self.clone() }
    }

    /// A reader for results that are single elements; see [`Reader::open_matching`]. Its events have a wrong `attribute_count`.
    pub(crate) fn with_element_filter(&self, any_of: Vec<SearchTerm>) -> Self {
        Self { element_filter: Some(any_of.into()), ..self.clone() }
    }

    pub(crate) fn contributions(&self) -> &'a Contributions {
        &self.events.contributions
    }

    pub(crate) fn now(&self) -> UnixSeconds {
        self.events.hub.now()
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.objects.is_cancelled()
    }

    /// Writes what the account did to the access log.
    pub(crate) fn log_access(&self, action: AccessAction, event: &ObjectUuid) -> Result<(), StoreError> {
        self.objects.write_access_log_entry(action, event)
    }

    /// Whether the event is of the kind (annotation or ordinary) that this reader handles.
    pub(super) fn handles_kind_of_event(&self, event: &ObjectUuid) -> bool {
        is_annotation_event(event) == self.reads_annotation_events
    }
}

/// An account's arrival times as one request sees them.
pub(super) struct RequestArrivals {
    pub(super) times: Arrivals,
    /// The version of each event that the request opened last, and so serves.
    pub(super) opened: parking_lot::Mutex<HashMap<ObjectUuid, ObjectHandle>>,
}

/// Maximum cached entity tags across all accounts.
const LISTS_MAX: u64 = 4_096;

/// Entity tags of lists, keyed by account and request digest.
pub(super) struct EtagCache(pub(super) moka::sync::Cache<(AccountId, [u8; 32]), CachedEtag>);

#[derive(Clone)]
pub(super) struct CachedEtag {
    pub(super) etag: String,
    pub(super) checkpoint: ReadCheckpoint,
    pub(super) local_tags: Arc<OrganisationTags>,
}

impl Default for EtagCache {
    fn default() -> Self {
        Self(moka::sync::Cache::new(LISTS_MAX))
    }
}

/// Maximum UUIDs in the [`HiddenAfterPullCache`] across all accounts.
const CACHED_MAX: u64 = 200_000;

/// For each account that pulls, the events that it has fetched and may no longer see.
pub(super) struct HiddenAfterPullCache(pub(super) moka::sync::Cache<AccountId, (ReadCheckpoint, BTreeSet<ObjectUuid>)>);

impl Default for HiddenAfterPullCache {
    fn default() -> Self {
        let weigh = |_: &_, (_, events): &(_, BTreeSet<_>)| u32::try_from(events.len() + 1).unwrap_or(u32::MAX);
        Self(moka::sync::Cache::builder().max_capacity(CACHED_MAX).weigher(weigh).build())
    }
}

/// Identifies a served copy: the version, and a digest of its visible parts.
pub(super) type ServedCopyId = (u64, u64);

/// Stores outlines (the element UUIDs of served copies). `EVENT/account/ACCOUNT` lists the copies that an account may hold, and
/// `EVENT/copy/VERSION-DIGEST` is one copy's outline.
pub(super) struct OutlineStore {
    pub(super) stored: TableRows,
    /// Held while outlines are added or removed.
    pub(super) write_lock: parking_lot::Mutex<()>,
}

impl OutlineStore {
    pub(super) fn new(stored: TableRows) -> Self {
        Self { stored, write_lock: parking_lot::Mutex::default() }
    }

    pub(super) fn load_copy_ids(&self, row: &str) -> Result<Vec<ServedCopyId>, StoreError> {
        let bytes = self.stored.get(row)?.unwrap_or_default();
        let pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter();
        Ok(pairs.map(|[version, digest]| (u64::from_be_bytes(*version), u64::from_be_bytes(*digest))).collect())
    }

    /// Removes the outlines in `unused` that no account still holds.
    pub(super) fn remove_unused(
        &self,
        event: &ObjectUuid,
        mut unused: BTreeSet<ServedCopyId>,
    ) -> Result<(), StoreError> {
        let accounts = format!("{}/account/", event.hyphenated());
        for account in self.stored.list_names(&accounts)? {
            for copy in self.load_copy_ids(&format!("{accounts}{account}"))? {
                unused.remove(&copy);
            }
        }
        self.stored.commit_removals(unused.iter().map(|copy| outline_key(event, copy)))
    }
}

pub(super) fn outline_key(event: &ObjectUuid, (version, digest): &ServedCopyId) -> String {
    format!("{}/copy/{version}-{digest:x}", event.hyphenated())
}
