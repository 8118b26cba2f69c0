//! A reader: the principal, output and options under which objects are read, and its entries in the activity record.

use std::collections::HashSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, LazyLock, Weak};

use cresset_interop::FormatCategory;
use cresset_interop::assets::Assets;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use parking_lot::Mutex;

use super::grant::{AccessDecider, ReadGrant};
use super::handle::ObjectHandle;
use super::output::{Exit, OutputTarget};
use super::service::{AccessService, HeldBackObjects};
use crate::activity::{
    AccessAction, AccountId, Activity, ActivityLog, ActivityRecord, Actor, ObjectRead, Requester, Subject,
};
use crate::catalog::{Catalog, Cursor};

/// Every UUID.
pub const ALL_OBJECTS: RangeInclusive<ObjectUuid> = ObjectUuid([0; 16])..=ObjectUuid([u8::MAX; 16]);

/// Tells a scan to continue or stop.
pub type ScanStep = Result<ControlFlow<()>, StoreError>;

/// Reads for one principal and output, under the policy that was in force when it was made. Every call blocks.
///
/// It excludes TLP:RED, even for a cleared person, unless its caller [asks for it](Self::with_red).
#[derive(Clone)]
pub struct Reader<'a> {
    pub(super) access: &'a AccessService,
    principal: Principal,
    pub(crate) decider: AccessDecider<'a>,
    pub(super) media_type: Option<&'static str>,
    pub(super) is_author: bool,
    pub(super) ignores_assets: bool,
    pub(super) ignores_quarantine: bool,
    request: Weak<()>,
    recorder: Arc<ReadRecorder>,
    /// Whether its results go to the principal. Reads of TLP:RED are recorded either way.
    is_served: bool,
}

impl AccessService {
    /// Creates a reader for all formats. Its scans are cancelled when `request` is dropped.
    pub fn reader(&self, principal: Principal, output: OutputTarget, request: Weak<()>) -> Reader<'_> {
        let decider = AccessDecider {
            log: &self.log,
            catalog: &self.catalog,
            engine: self.policy.current_engine(),
            client: principal.client.clone(),
            output,
            includes_red: false,
            ignores_pap: false,
            is_training: false,
            boundary: None,
            confirmations: Arc::default(),
            expires: Arc::new(AtomicU64::new(u64::MAX)),
        };

        let recorder = Arc::new(ReadRecorder::new(self, principal.clone()));
        Reader {
            access: self,
            principal,
            decider,
            media_type: None,
            is_author: false,
            ignores_assets: false,
            ignores_quarantine: false,
            request,
            recorder,
            is_served: true,
        }
    }
}

impl Reader<'_> {
    /// What the growth limit holds back. It includes hidden objects, and is never to be served.
    pub(crate) fn list_held_back(&self, needs_waiting: bool) -> Result<HeldBackObjects, StoreError> {
        let Some(limit) = self.access.growth_limit.get().and_then(Weak::upgrade) else { return Ok(Arc::default()) };
        limit.list_held_back(needs_waiting).map_err(|error| StoreError::Database { detail: error.message })
    }

    /// Reads objects of one media type only. No other reader sees those of an [internal](FormatCategory::Internal) format.
    pub fn restrict_to_format(self, media_type: &'static str) -> Self {
        Self { media_type: Some(media_type), ..self }
    }

    /// Restricts the reader to data that policy also permits for model training.
    pub fn for_training(mut self) -> Self {
        self.decider.is_training = true;
        self
    }

    /// Returns a copy of this reader that reads all formats.
    pub fn with_all_formats(&self) -> Self {
        Self { media_type: None, ..self.clone() }
    }

    /// Returns a copy of this reader that uses the current policy, and differs in nothing else.
    pub fn with_current_policy(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.engine = self.access.policy.current_engine();
        reader.decider.confirmations = Arc::default();
        reader.decider.expires = Arc::new(AtomicU64::new(u64::MAX));
        reader
    }

    /// Returns a copy that also reads data which the principal may see, but PAP excludes from this surface. Use it only to detect
    /// such data, and never serve its results.
    pub fn ignoring_pap(&self) -> Self {
        Self { decider: AccessDecider { ignores_pap: true, ..self.decider.clone() }, ..self.for_internal_use() }
    }

    /// Returns a copy whose output is treated as [a third party's](OutputTarget::for_third_party), for a caller
    /// that forwards the results.
    pub fn for_forwarding(&self, exit: Exit) -> Self {
        let mut reader = self.clone();
        reader.decider.output = self.output().for_forwarding(exit);
        reader
    }

    /// Returns a copy for internal use that sees only what policy lets the principal block.
    pub fn for_blocking(&self) -> Self {
        let mut reader = self.without_red_or_authorship().for_internal_use();
        reader.decider.output = self.output().for_blocking();
        reader
    }

    /// Returns a copy for output that carries [no marks](super::CarriedMarkings::None), such as a count or a verdict.
    pub fn for_unmarked_output(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.output = self.output().without_markings();
        reader
    }

    /// Disables asset filtering, so that one view can be matched against the assets of many accounts. Confirm each result with the
    /// account's own reader before serving it.
    pub fn ignoring_assets(self) -> Self {
        Self { ignores_assets: true, is_served: false, ..self }
    }

    /// Returns a copy that sees only what all principals with the same rights see, whatever their organisation and assets. Its
    /// client is normalised for this reader's policy, so do not [refresh](Self::with_current_policy) it. Whoever is
    /// served its results needs a [bulk read](Self::record_bulk_read) on record.
    pub fn with_normalised_principal(&self) -> Self {
        let mut reader = self.for_internal_use();
        reader.decider.client = self.decider.engine.normalise_client(&self.decider.client);
        reader.principal.client = reader.decider.client.clone();
        reader.principal.organisation = ObjectUuid([0; 16]);
        reader.principal.assets = self.principal.assets.as_ref().map(|_| Arc::default());
        reader
    }

    /// Returns a copy whose results go to nobody, such as one that fills a cache. Only its reads of TLP:RED are recorded.
    pub fn for_internal_use(&self) -> Self {
        Self { is_served: false, ..self.clone() }
    }

    /// Returns a copy that also sees TLP:RED, if policy permits that for the principal and the output. Opening it is logged.
    pub fn with_red(&self) -> Self {
        let mut reader = self.clone();
        reader.decider.includes_red = true;
        reader
    }

    /// Returns a copy [with TLP:RED](Self::with_red) if that is wanted, and otherwise a plain copy.
    pub fn with_red_if(&self, is_wanted: bool) -> Self {
        if is_wanted { self.with_red() } else { self.clone() }
    }

    /// Returns a copy for what is shown beside the requested object, such as related objects and scores. Neither a
    /// [request for TLP:RED](Self::with_red) nor [authorship](Self::unredacted_if_author) extends to those.
    pub fn without_red_or_authorship(&self) -> Self {
        let mut reader = self.unredacted_if_author(false);
        reader.decider.includes_red = false;
        reader
    }

    /// If `is_author`, returns a copy that shows local objects unredacted, so that authors can correct a label that hides their own
    /// document from them. Use it for that one document only.
    pub fn unredacted_if_author(&self, is_author: bool) -> Self {
        Self { is_author, ..self.clone() }
    }

    /// The principal on whose behalf objects are read.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Where the results go.
    pub fn output(&self) -> OutputTarget {
        self.decider.output
    }

    /// What the results are used for.
    pub fn surface(&self) -> ExportSurface {
        self.output().surface()
    }

    /// Whether the request has been cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.request.strong_count() == 0
    }

    /// The handle of an object's current version, visible or not.
    pub fn current_handle(&self, id: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        Ok(self
            .access
            .catalog
            .current_version(id)?
            .live()
            .filter(|record| self.covers_format(record))
            .map(ObjectHandle::from))
    }

    /// Writes what the principal did to the access log, under its pseudonym.
    pub fn write_access_log_entry(&self, action: AccessAction, object: &ObjectUuid) -> Result<(), StoreError> {
        self.access.log.activity.record_access(self.recorder.actor(), action, *object)
    }

    /// Records that the principal gets `count` entries of a list that it has not read object by object.
    pub fn record_bulk_read(&self, count: usize) {
        if self.is_served {
            self.recorder.tally.lock().unnamed_entries += count as u64;
        }
    }

    /// Adds a version to the activity record, if the grant shows TLP:AMBER or stricter.
    pub(super) fn record_read(&self, handle: &ObjectHandle, grant: &ReadGrant, extent: ReadExtent) {
        if !self.is_served {
            return;
        }

        let object = &handle.object;
        let tlp = grant.strictest_tlp();
        self.recorder
            .add_object(ObjectRead { uuid: object.uuid, version: object.version, origin: handle.origin, tlp }, extent);
    }

    pub(super) fn covers_format(&self, record: &ObjectRecord) -> bool {
        match self.media_type {
            Some(media_type) => record.format == media_type,
            None => !self.has_internal_format(record),
        }
    }

    pub(super) fn has_internal_format(&self, record: &ObjectRecord) -> bool {
        self.access.formats().category(&record.format) == FormatCategory::Internal
    }

    pub(super) fn log_read_if_red(&self, is_red: bool, handle: &ObjectHandle) -> Result<(), StoreError> {
        if is_red { self.write_access_log_entry(AccessAction::Read, &handle.object.uuid) } else { Ok(()) }
    }
}

/// An authenticated caller, as far as policy and the access log need to know it.
#[derive(Clone, Debug)]
pub struct Principal {
    /// Its pseudonym.
    pub account: AccountId,
    /// The organisation that it belongs to.
    pub organisation: ObjectUuid,
    /// The attributes that policy decides on.
    pub client: Client,
    /// The assets that its organisation has registered.
    pub assets: Option<Arc<Assets>>,
}

impl Principal {
    /// The assets outside which it sees no victim. A constituent that has registered none sees no victim at all.
    pub(super) fn victim_scope(&self) -> Option<&Assets> {
        static NO_ASSETS: LazyLock<Assets> = LazyLock::new(Assets::default);
        self.assets.as_deref().or_else(|| (self.client.kind == ClientKind::Constituent).then(|| &*NO_ASSETS))
    }
}

const OBJECTS_PER_RECORD: usize = 1_000;
/// Lines of a list beyond this number are recorded as one bulk read.
const NAMED_LINES_MAX: u64 = 200;

/// How much of an object a reader gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadExtent {
    /// Its content, or something made from it.
    Content,
    /// Its line in a list, from its summary or an extract.
    Line,
}

/// Shared by a reader and its copies. Hands its reads to the activity record when the last of them is dropped.
struct ReadRecorder {
    activity: Arc<ActivityLog>,
    catalog: Arc<Catalog>,
    requester: Option<Arc<Requester>>,
    principal: Principal,
    tally: Mutex<ReadTally>,
}

#[derive(Default)]
struct ReadTally {
    objects: HashSet<ObjectRead>,
    named_lines: u64,
    unnamed_entries: u64,
}

impl ReadRecorder {
    pub(super) fn new(access: &AccessService, principal: Principal) -> Self {
        // An operator who reads as an account is still the operator. But what a service reads with its own rights during
        // an account's request does not go to that account.
        let requester = Requester::current().filter(|requester| match requester.actor.subject {
            Subject::Account(account) => account == principal.account,
            Subject::User(_) => true,
        });

        let activity = access.log.activity.clone();
        Self { activity, catalog: access.catalog.clone(), requester, principal, tally: Mutex::default() }
    }

    fn actor(&self) -> Actor {
        match &self.requester {
            Some(requester) => requester.actor,
            None => Subject::Account(self.principal.account).into(),
        }
    }

    /// Adds an object, if it is TLP:AMBER or stricter.
    fn add_object(&self, object: ObjectRead, extent: ReadExtent) {
        if object.tlp < Tlp::Amber {
            return;
        }

        let mut tally = self.tally.lock();
        if extent == ReadExtent::Line && object.tlp < Tlp::Red {
            if tally.named_lines == NAMED_LINES_MAX {
                tally.unnamed_entries += 1;
                return;
            }
            tally.named_lines += 1;
        }

        tally.objects.insert(object);
        if tally.objects.len() >= OBJECTS_PER_RECORD {
            self.submit(Activity::Reads(tally.objects.drain().collect()));
        }
    }

    fn submit(&self, activity: Activity) {
        let record = ActivityRecord::new(self.activity.now(), self.actor(), activity);
        let due = match &self.requester {
            Some(requester) => requester.defer_or_return(record),
            None => Some(record),
        };

        if let Some(record) = due {
            self.activity.enqueue(record);
        }
    }

    fn describe_bulk_read(&self, count: u64) -> Activity {
        let route = self.requester.as_ref().map_or("connector", |requester| requester.route.as_str()).to_owned();
        // Without the position, the time of the record still says what was stored.
        let feed_end = self.catalog.feed_head().map_or(0, |head| head.changes_since(Cursor::START));
        Activity::BulkRead { route, rights: describe_rights(&self.principal), feed_end, count }
    }
}

impl Drop for ReadRecorder {
    fn drop(&mut self) {
        let tally = std::mem::take(self.tally.get_mut());
        if !tally.objects.is_empty() {
            self.submit(Activity::Reads(tally.objects.into_iter().collect()));
        }
        if tally.unnamed_entries > 0 {
            self.submit(self.describe_bulk_read(tally.named_lines + tally.unnamed_entries));
        }
    }
}

/// Names all that policy knows about a principal.
fn describe_rights(principal: &Principal) -> String {
    let client = &principal.client;
    let flags = [
        (client.cleared, "cleared"),
        (client.need_to_know, "need to know"),
        (client.public_body, "public body"),
        (principal.assets.is_some(), "own assets"),
    ];

    let mut rights = vec![format!("{:?}", client.kind).to_lowercase()];
    rights.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_owned()));
    rights.extend(client.sector.map(|sector| format!("sector {}", sector.name())));
    rights.extend(client.groups.iter().map(|group| format!("group {group}")));
    rights.join(", ")
}
