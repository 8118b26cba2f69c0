//! The state and settings that all readers share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cresset_interop::Formats;
use cresset_policy::detectors::NationalSources;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use serde::Deserialize;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use super::handle::{ObjectHandle, ObjectProfile, ProfileCache};
use super::output::{READERS_MAX, ReadLane};
use crate::activity::AccessRecord;
use crate::catalog::{Catalog, CatalogSummary, Cursor, Follower};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::LocalLog;
use crate::log::anchoring::{AnchoringLevel, LogConfirmations};
use crate::policy::PolicyService;

const EVICTION_PAGE: usize = 1_024;
const EVICTION_PAUSE: Duration = Duration::from_secs(1);

/// Serves stored objects to principals.
pub struct AccessService {
    pub(super) log: Arc<LocalLog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) catalog: Arc<Catalog>,
    sources: NationalSources,
    default_pap: DefaultPap,
    pub(super) cache: ProfileCache,
    lookup_permits: Arc<Semaphore>,
    bulk_permits: Arc<Semaphore>,
    pub(super) growth_limit: OnceLock<Weak<dyn GrowthLimit>>,
}

/// How widely other hubs have witnessed an object's log entry. It lists no countries: the one missing would reveal the origin.
#[derive(Clone, Copy, Debug)]
pub struct AnchoringSummary {
    pub level: AnchoringLevel,
    /// Number of other Member States whose logs confirm the leaf.
    pub confirmed_by: usize,
}

impl AccessService {
    /// `sources` and `default_pap` are the operator's settings that classify an object by its source.
    pub fn new(
        log: Arc<LocalLog>,
        policy: Arc<PolicyService>,
        catalog: Arc<Catalog>,
        sources: NationalSources,
        default_pap: DefaultPap,
    ) -> Self {
        Self {
            log,
            policy,
            catalog,
            sources,
            default_pap,
            cache: ProfileCache::default(),
            lookup_permits: Arc::new(Semaphore::new(READERS_MAX)),
            bulk_permits: Arc::new(Semaphore::new(READERS_MAX)),
            growth_limit: OnceLock::new(),
        }
    }

    /// Sets the limit. Only the first call counts.
    pub fn register_growth_limit(&self, limit: Weak<dyn GrowthLimit>) {
        self.growth_limit.get_or_init(|| limit);
    }

    /// Waits for a permit for a [look-up](ReadLane::Lookup); hold it while reading.
    pub async fn acquire_lookup_permit(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        self.acquire_permit(ReadLane::Lookup).await
    }

    /// Waits for one of a lane's permits; hold it while reading.
    pub async fn acquire_permit(&self, lane: ReadLane) -> Result<OwnedSemaphorePermit, AcquireError> {
        let permits = match lane {
            ReadLane::Lookup => &self.lookup_permits,
            ReadLane::Bulk => &self.bulk_permits,
        };
        permits.clone().acquire_owned().await
    }

    /// The formats that this hub knows.
    pub fn formats(&self) -> &Formats {
        &self.catalog.formats
    }

    /// Whether the store can be read at all.
    pub fn is_store_readable(&self) -> bool {
        self.log.store.logs.log_size(&self.log.id).is_ok()
    }

    /// Whether some stored objects cannot be read, so that results may be missing.
    pub fn has_unreadable_objects(&self) -> bool {
        self.log.store.unreadable().objects > 0
    }

    /// Whether objects from before an upgrade or repair are still being indexed. Results are complete meanwhile, but slow.
    pub fn is_indexing(&self) -> bool {
        self.catalog.is_indexing() || self.catalog.is_indexing_words()
    }

    /// Entries of the access log with their numbers; `None` for one that is not about an account.
    pub fn read_access_log(&self, from: u64, limit: usize) -> Result<Vec<(u64, Option<AccessRecord>)>, StoreError> {
        self.log.activity.read_access_log(from, limit)
    }

    /// UUIDs of stored records in order, hidden ones included. For resolving aliases; never to be served.
    pub fn scan_stored_uuids_from(&self, from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectUuid, StoreError>> {
        self.log.store.objects.objects_from(from).map(|record| Ok(record?.object.uuid))
    }

    /// How widely other hubs have witnessed (anchored) the object's log entry.
    pub fn load_anchoring_summary(&self, handle: &ObjectHandle) -> Result<AnchoringSummary, StoreError> {
        let ObjectRef { log, index, .. } = &handle.object;
        let log = LogConfirmations::load(&self.log.store, &self.log.membership.snapshot(), log)?;
        Ok(AnchoringSummary {
            level: log.client_facing_anchoring_level(*index),
            confirmed_by: log.countries_confirming_leaf(*index).count(),
        })
    }

    /// The handle of a document that is not published yet, so that it is read as if this hub had published it at `since`. `number` must
    /// change with the document.
    pub fn draft_handle(
        &self,
        uuid: ObjectUuid,
        version: ObjectVersion,
        number: u64,
        since: UnixSeconds,
    ) -> ObjectHandle {
        ObjectHandle {
            object: ObjectRef { uuid, version, log: self.log.id, index: LeafIndex(number) },
            origin: self.log.me,
            stored: since,
            units: 0,
            is_withdrawn: false,
            record: None,
        }
    }

    /// A durable position in the change feed, for a gateway that keeps anything derived from objects. It reports hidden objects too, and
    /// nothing of it may be served.
    pub fn follower(&self, name: &str) -> Follower {
        Follower::new(self.catalog.clone(), name)
    }

    /// Evicts withdrawn and erased objects so that their titles leave memory. Reads do not depend on this. Runs until dropped.
    pub async fn run_eviction_loop(self: Arc<Self>) {
        let job =
            Job::new(&self.log.jobs, "cache eviction").watching(self.catalog.subscribe()).gathering(EVICTION_PAUSE);
        let mut after = Cursor::START;
        job.run(Next::Notice, || Ok(if self.evict_removed_in_page(&mut after)? { Next::Now } else { Next::Notice }))
            .await;
    }

    /// Evicts the objects removed in one page of the change feed, and returns whether more pages follow.
    fn evict_removed_in_page(&self, after: &mut Cursor) -> Result<bool, StoreError> {
        let head = self.catalog.feed_head()?;
        // An empty cache, as at start-up, has nothing to evict, so skip to the end of the feed.
        if self.cache.flush_and_check_empty() {
            *after = head;
            return Ok(false);
        }
        let page = self.catalog.changes_after(*after, EVICTION_PAGE).only_removals().next_page()?;
        page.items.iter().for_each(|change| self.cache.remove(&change.record.object.uuid));
        *after = page.next;
        Ok(page.more)
    }

    pub(super) fn schema_of(&self, view: &VerifiedView) -> &dyn Schema {
        self.catalog.formats.schema(&view.share().media_type)
    }

    /// Opens and verifies a stored object. One that is erased or damaged counts as absent; the disk checks report it.
    pub(super) fn open_unredacted(&self, handle: &ObjectHandle) -> Result<Option<VerifiedView>, StoreError> {
        self.catalog.open_if_readable(&handle.object)
    }

    /// The profile of an object's current version; `None` if it is unreadable.
    pub(super) fn load_profile(&self, handle: &ObjectHandle) -> Result<Option<Arc<ObjectProfile>>, StoreError> {
        match self.cache.get(handle) {
            Some(cached) => Ok(Some(cached)),
            None => Ok(self.load_profile_uncached(handle)?.inspect(|profile| self.cache.insert(profile))),
        }
    }

    /// The profile of any version. Bypasses the cache, which holds one version per object.
    pub(super) fn load_profile_uncached(
        &self,
        handle: &ObjectHandle,
    ) -> Result<Option<Arc<ObjectProfile>>, StoreError> {
        let Some(record) = &handle.record else { return Ok(None) };
        let Some(summary) = self.catalog.load_summary(record)? else { return Ok(None) };
        Ok(Some(self.new_profile(handle, summary)?))
    }

    pub(super) fn build_and_cache_draft_profile(
        &self,
        handle: &ObjectHandle,
        whole: &VerifiedView,
    ) -> Option<Arc<ObjectProfile>> {
        let summary = CatalogSummary::from_units(whole.units(), self.schema_of(whole))?;
        // Detector settings can change the marking of an unchanged document.
        if let Some(cached) = self.cache.get(handle)
            && cached.summary == summary
        {
            return Some(cached);
        }

        let profile = self.new_profile(handle, summary).ok()?;
        self.cache.insert(&profile);
        Some(profile)
    }

    /// Combines a summary with the operator's settings for the object's source.
    pub(super) fn new_profile(
        &self,
        handle: &ObjectHandle,
        summary: CatalogSummary,
    ) -> Result<Arc<ObjectProfile>, StoreError> {
        let snapshot = self.log.membership.snapshot();
        let imported_from = match handle.record.as_deref() {
            Some(record) => self.catalog.find_import_origin_country(&snapshot, record)?,
            None => None,
        };

        let country = || {
            let country = imported_from.or_else(|| snapshot.roster.hub(&handle.origin).map(|hub| hub.country));
            country.map_or_default(|country| country.to_string())
        };
        let default_pap =
            if handle.is_draft() { None } else { self.default_pap.find_pap_amber_replacement(&summary, country) };

        let kind = summary.kind.max(self.sources.kind_of(summary.source.as_deref()));
        Ok(Arc::new(ObjectProfile::new(handle, summary, kind, default_pap, imported_from)))
    }
}

/// Matches every source without an entry of its own.
const ANY: &str = "*";

/// PAP by source, in lower case: the UUID or name of a creating organisation, the country of a hub, or `*`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct DefaultPap(BTreeMap<String, Pap>);

impl TryFrom<BTreeMap<String, String>> for DefaultPap {
    type Error = String;

    fn try_from(labels: BTreeMap<String, String>) -> Result<Self, String> {
        let mut defaults = BTreeMap::new();
        for (source, label) in labels {
            let spellings = [label.clone(), format!("PAP:{label}")];
            let is_named = |pap: &Pap| spellings.iter().any(|text| text.eq_ignore_ascii_case(pap.label()));
            let Some(pap) = Pap::ALL.into_iter().find(is_named) else {
                return Err(format!("invalid PAP `{label}` for `{source}`: expected clear, green, amber or red"));
            };
            defaults.insert(source.trim().to_lowercase(), pap);
        }
        Ok(Self(defaults))
    }
}

impl DefaultPap {
    /// The replacement for PAP:AMBER in an object from a hub of this country.
    ///
    /// A marking does not say whether its PAP:AMBER was stated or assumed, so an object that states it anywhere gets no default.
    fn find_pap_amber_replacement(&self, summary: &CatalogSummary, country: impl FnOnce() -> String) -> Option<Pap> {
        if self.0.is_empty() || summary.states_pap_amber {
            return None;
        }
        let sources = [summary.source.as_deref().unwrap_or_default(), &summary.source_name, &country(), ANY];
        let mut stated = sources.iter().filter(|source| !source.is_empty());
        stated.find_map(|source| self.0.get(&source.to_lowercase()).copied())
    }

    /// Each entry, for `cresset hub config check`.
    pub fn format_entries(&self) -> Vec<String> {
        self.0.iter().map(|(source, pap)| format!("{source}: {pap}")).collect()
    }
}

/// An object whose new values exceeded the limit. They wait for an operator, unless they are rejected.
pub struct HeldBackObject {
    /// Whether an operator has rejected them.
    pub is_rejected: bool,
    /// Whether a value, in canonical form, is one of them.
    pub has_value: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

/// The objects that are held back at one time.
pub type HeldBackObjects = Arc<BTreeMap<ObjectUuid, HeldBackObject>>;

/// The limit on how many values a source may add to the block lists in a day. Its methods block.
///
/// A trait, so that no output depends on the feature that applies the limit.
pub trait GrowthLimit: Send + Sync {
    /// The objects that it holds back. Without `needs_waiting`, those that only wait may be missing, which is cheaper.
    fn list_held_back(&self, needs_waiting: bool) -> Result<HeldBackObjects, ServiceError>;
}

#[cfg(test)]
mod tests {
    use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
    use cresset_interop::misp::MISP_MEDIA_TYPE;
    use cresset_interop::stix::STIX_MEDIA_TYPE;
    use cresset_protocol::object::marking::Tlp;
    use serde_json::{Value, json};

    use super::*;
    use crate::access::{AccessService, ObjectHandle, Query};
    use crate::publish::request::PublishQuery;
    use crate::startup::HubServices;
    use crate::startup::fixture::TestHub;

    const TLP_GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
    const TLP_RED: &str = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed";
    const PAP_AMBER: &str = "marking-definition--60f8932b-e51e-4458-b265-a2e8be9a80ab";
    const INDICATOR: &str = "indicator--0b1c2d3e-0000-4000-8000-000000000002";
    const IEP_TAG: &str = r#"iep2-policy:permitted_actions="externally-visible-indirect-actions""#;
    const TIME: &str = "2026-11-20T09:00:00.000Z";

    fn bundle(number: u8, mut object: Value, more: Value) -> (&'static str, Value) {
        let common = json!({ "spec_version": "2.1", "created": TIME, "modified": TIME });
        for fields in [common, more] {
            object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        }
        let id = format!("bundle--0b1c2d3e-0000-4000-8000-0000000001{number:02}");
        (STIX_MEDIA_TYPE, json!({ "type": "bundle", "id": id, "objects": [object] }))
    }

    fn indicator(number: u8, more: Value) -> (&'static str, Value) {
        let object = json!({
            "type": "indicator", "id": INDICATOR, "valid_from": TIME,
            "pattern_type": "stix", "pattern": "[ipv4-addr:value = '203.0.114.7']",
        });
        bundle(number, object, more)
    }

    fn report(markings: &[&str]) -> (&'static str, Value) {
        let object = json!({
            "type": "report", "id": "report--0b1c2d3e-0000-4000-8000-000000000003", "name": "Heron",
            "published": TIME, "object_refs": [INDICATOR],
        });
        bundle(9, object, json!({ "object_marking_refs": markings }))
    }

    /// Publishes the documents, and returns the PAP that `"*" = "green"` gives each stored object.
    async fn defaults_after(documents: &[(&str, Value)]) -> Vec<Option<Pap>> {
        defaults_after_labelling(None, documents).await
    }

    async fn publish_all(label: Option<&str>, documents: &[(&str, Value)]) -> TestHub {
        let hub = TestHub::start(|_| ()).await;
        let publisher = &hub.services.publisher;
        for (media_type, document) in documents {
            let media_type = Some((*media_type).to_owned());
            let query = PublishQuery { media_type, label: label.map(str::to_owned), ..PublishQuery::default() };
            publisher.publish(Some(1_001), document.to_string().into_bytes(), query).await.unwrap();
        }
        hub
    }

    async fn defaults_after_labelling(label: Option<&str>, documents: &[(&str, Value)]) -> Vec<Option<Pap>> {
        let hub = publish_all(label, documents).await;
        let HubServices { log, policy, catalog, .. } = &hub.services;

        let default = toml::from_str("'*' = 'green'").unwrap();
        let access = AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), default);
        let mut defaults = Vec::new();
        for record in catalog.scan(&Query::default()).map(Result::unwrap) {
            let summary = catalog.load_summary(&record).unwrap().unwrap();
            defaults.push(access.new_profile(&ObjectHandle::from(record), summary).unwrap().default_pap);
        }
        defaults
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stix_object_keeps_the_pap_amber_of_a_marking_a_label_or_a_text() {
        let green = |key: &str, value: Value| indicator(1, json!({ "object_marking_refs": [TLP_GREEN], key: value }));
        let prose = green("description", json!("A paper on file permissions, shared with amber.example."));
        assert_eq!(defaults_after(&[prose]).await, [Some(Pap::Green)]);

        for document in [
            indicator(1, json!({ "object_marking_refs": [TLP_GREEN, PAP_AMBER] })),
            green("labels", json!([IEP_TAG])),
            green("labels", json!(["Threat PAP:AMBER"])),
            green("description", json!(format!("{}\nPAP: amber", "Seen again. ".repeat(200)))),
        ] {
            assert_eq!(defaults_after(std::slice::from_ref(&document)).await, [None], "{}", document.1);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn events_keep_the_pap_amber_of_a_comment_or_a_field() {
        let misp = |comment: &str| {
            let event = json!({ "Event": {
                "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "Heron",
                "Tag": [{ "name": "tlp:green" }],
                "Attribute": [{ "type": "domain", "value": "heron.example", "comment": comment }],
            } });
            (MISP_MEDIA_TYPE, event)
        };
        let intelmq = |key: &str, value: Value| {
            let event = json!({
                "feed.name": "heron", "time.observation": "2026-11-20T09:00:00+00:00", "tlp": "GREEN",
                "classification.type": "c2-server", "source.ip": "203.0.114.7", key: value,
            });
            (INTELMQ_MEDIA_TYPE, event)
        };

        for (document, expected) in [
            (misp("from a paper"), Some(Pap::Green)),
            (misp("PAP:AMBER"), None),
            (intelmq("comment", json!("from a paper")), Some(Pap::Green)),
            (intelmq("comment", json!("PAP:AMBER")), None),
            (intelmq("extra.pap", json!("amber")), None),
            (intelmq("extra.cresset_tags", json!([IEP_TAG])), None),
        ] {
            assert_eq!(defaults_after(std::slice::from_ref(&document)).await, [expected], "{}", document.1);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_later_file_that_adds_only_pap_amber_reaches_a_released_indicator() {
        let released = indicator(1, json!({}));
        let without_pap = [released.clone(), report(&[TLP_GREEN])];
        assert_eq!(defaults_after_labelling(Some("green"), &without_pap).await, [Some(Pap::Green); 2]);

        let mut labelled_report = report(&[TLP_GREEN]);
        labelled_report.1["objects"][0]["labels"] = json!(["PAP:AMBER"]);
        let marked_copy = indicator(2, json!({ "object_marking_refs": [TLP_GREEN, PAP_AMBER] }));
        let on_pattern = json!([{ "marking_ref": PAP_AMBER, "selectors": ["pattern"] }]);
        let granular_copy =
            indicator(2, json!({ "object_marking_refs": [TLP_GREEN], "granular_markings": on_pattern }));
        for stating in [report(&[TLP_GREEN, PAP_AMBER]), labelled_report, marked_copy, granular_copy] {
            for files in [[released.clone(), stating.clone()], [stating.clone(), released.clone()]] {
                assert_eq!(defaults_after_labelling(Some("green"), &files).await, [None; 2], "{files:?}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_indicator_gets_the_term_if_only_a_restricted_object_of_its_file_states_pap_amber() {
        let (media_type, mut file) = indicator(1, json!({}));
        let restricted = json!({
            "type": "malware", "spec_version": "2.1", "id": "malware--0b1c2d3e-0000-4000-8000-000000000004",
            "created": TIME, "modified": TIME, "name": "Egret", "is_family": true,
            "object_marking_refs": [TLP_RED, PAP_AMBER],
        });
        file["objects"].as_array_mut().unwrap().push(restricted);
        let mixed = (media_type, file);
        let stating = report(&[TLP_GREEN, PAP_AMBER]);

        for files in [[mixed.clone(), stating.clone()], [stating, mixed]] {
            let hub = publish_all(Some("green"), &files).await;
            let catalog = &hub.services.catalog;
            let records = catalog.scan(&Query::default()).map(Result::unwrap);
            let views = Vec::from_iter(records.map(|it| catalog.open_if_readable(&it.object).unwrap().unwrap()));
            let markings = views.iter().flat_map(|view| view.units().markings());
            let terms = Vec::from_iter(markings.filter(|it| it.tlp == Tlp::Green).flat_map(|it| it.licences.clone()));
            assert!(terms.iter().any(|term| term.starts_with("inherits PAP:AMBER")), "{files:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pap_amber_reaches_an_earlier_version_that_its_producer_labelled_but_no_later_one() {
        let version = |number: u8, markings: &[&str]| {
            let modified = format!("2026-11-2{number}T09:00:00.000Z");
            indicator(number, json!({ "object_marking_refs": markings, "modified": modified }))
        };
        let count_defaults = async |files: &[(&str, Value)]| defaults_after(files).await.into_iter().flatten().count();
        let stating = version(2, &[TLP_GREEN, PAP_AMBER]);

        for (other, expected) in [(version(1, &[TLP_GREEN]), 0), (version(3, &[TLP_GREEN]), 1)] {
            for files in [[other.clone(), stating.clone()], [stating.clone(), other.clone()]] {
                assert_eq!(count_defaults(&files).await, expected, "{files:?}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_pap_amber_from_another_file_stays_in_either_order() {
        let unmarked = indicator(1, json!({}));
        assert_eq!(defaults_after(&[report(&[TLP_GREEN]), unmarked.clone()]).await, [Some(Pap::Green); 2]);

        let marked_copy = indicator(2, json!({ "object_marking_refs": [TLP_GREEN, PAP_AMBER] }));
        for stating in [report(&[TLP_GREEN, PAP_AMBER]), marked_copy] {
            assert_eq!(defaults_after(&[stating.clone(), unmarked.clone()]).await, [None; 2], "{}", stating.1);
            assert_eq!(defaults_after(&[unmarked.clone(), stating.clone()]).await, [None; 2], "{}", stating.1);
        }
    }

    #[test]
    fn labels_are_read_in_any_case_and_a_wrong_one_is_named() {
        let read: DefaultPap = toml::from_str("EE = \"green\"\n\"*\" = \"PAP:Red\"").unwrap();
        assert_eq!(read.format_entries(), ["*: PAP:RED", "ee: PAP:GREEN"]);
        let error = toml::from_str::<DefaultPap>("EE = \"blue\"").unwrap_err().to_string();
        assert!(error.contains("invalid PAP `blue` for `EE`"), "{error}");
    }
}
