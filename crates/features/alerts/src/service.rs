//! The alert service, and the index that it keeps in sync with the catalog.
//!
//! The index has the metadata of all alerts and messages in memory. It holds no text, and rows are served only after a
//! `Reader` access check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AccessService, AuthorisedView, ObjectHandle, OutputTarget, Query, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::Publisher;
use cresset_hub::publish::history::PublishedVersion;
use cresset_hub::sightings::SightingService;
use cresset_hub::tables::{Table, TableRows};
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, AlertKind, MESSAGE_MEDIA_TYPE, Message, MessageKind};
use cresset_interop::misp::served::is_annotation_event;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::author::AlertAuthor;
use crate::case_identity::is_case;
use crate::views::{EarlyWarningChannel, HubName};

/// Changes that the index remembers. Whoever is further behind lists all alerts again.
const RECENT_CHANGES_MAX: usize = 64;

#[derive(Clone)]
pub(crate) struct AlertRow {
    pub(crate) handle: ObjectHandle,
    pub(crate) own: bool,
    /// The strictest TLP label of the alert's units.
    pub(crate) tlp: Tlp,
    pub(crate) exercise: bool,
    /// Whether it has its all-clear, or is an early warning whose alert has.
    pub(crate) cleared: bool,
    /// Whether this version is the all-clear.
    pub(crate) is_all_clear: bool,
    pub(crate) aware_at: Option<u64>,
    pub(crate) acknowledge_by: Option<u64>,
    pub(crate) warns_of: Option<ObjectUuid>,
    /// Whether this hub should send a receipt. False for routine sensor reports, which may arrive every minute.
    wants_receipt: bool,
    /// Whether this is a sensor report without a deadline.
    pub(crate) is_routine: bool,
    /// Empty unless this hub sent the alert.
    pub(crate) recipients: BTreeSet<HubId>,
}

pub(crate) struct MessageRow {
    pub(crate) handle: ObjectHandle,
    pub(crate) own: bool,
    pub(crate) tlp: Tlp,
    pub(crate) kind: MessageKind,
    pub(crate) about: Option<ObjectUuid>,
    pub(crate) about_version: Option<u64>,
    deadline: Option<u64>,
    /// The time stated in the message, capped at the time it was stored here.
    pub(crate) at: u64,
}

#[derive(Default)]
pub(crate) struct AlertIndex {
    pub(crate) alerts: BTreeMap<ObjectUuid, Arc<AlertRow>>,
    pub(crate) messages: BTreeMap<ObjectUuid, Arc<MessageRow>>,
    /// Pairs of an object and a message or early warning that refers to it.
    references: BTreeSet<(ObjectUuid, ObjectUuid)>,
    /// The change feed position and the access rules at the last scan; `None` before the first scan.
    position: Option<(String, Vec<Vec<u8>>)>,
    /// The digest of the quarantines under which the rows were read.
    pub(crate) quarantines: Option<u64>,
    /// Incremented on every change.
    pub(crate) generation: u64,
    /// The latest changes, newest first: the generation before each, and the object that it concerns.
    recent_changes: VecDeque<(u64, ObjectUuid)>,
    /// Incremented when an event changes that may be a joint case, or an addition to one.
    pub(crate) case_changes: u64,
    /// Alerts whose lifecycle steps may not all be in the hub's log yet.
    pub(crate) unlogged: BTreeSet<ObjectUuid>,
    /// Alerts that may need this hub's receipt.
    pub(crate) unreceipted: BTreeSet<ObjectUuid>,
}

impl AlertRow {
    pub(crate) fn id(&self) -> ObjectUuid {
        self.handle.object.uuid
    }

    /// Whether it is an alert of this hub that still needs, or never got, a second person's approval.
    pub(crate) fn is_unsent(&self) -> bool {
        self.own && self.recipients.is_empty() && self.warns_of.is_none() && self.handle.object.version.0 == 1
    }

    pub(crate) fn is_open_past_deadline(&self, now: u64) -> bool {
        !self.cleared && self.acknowledge_by.is_some_and(|deadline| deadline <= now)
    }
}

impl MessageRow {
    pub(crate) fn is_receipt_or_acknowledgement(&self) -> bool {
        matches!(self.kind, MessageKind::Receipt | MessageKind::Acknowledgement)
    }
}

impl AlertIndex {
    /// Forgets all rows, so that they are read again under these quarantines.
    fn reset_for_quarantines(&mut self, quarantines: Option<u64>) {
        *self =
            Self { quarantines, generation: self.generation, case_changes: self.case_changes + 1, ..Self::default() };
    }

    fn add_alert(&mut self, mut row: AlertRow) {
        let id = row.id();

        // An early warning ends with its alert, whichever of them arrives first.
        row.cleared |= row.warns_of.and_then(|alert| self.alerts.get(&alert)).is_some_and(|alert| alert.cleared);
        let ending = self.iter_early_warnings_about(&id).filter(|warning| row.cleared && !warning.cleared);
        let ending = Vec::from_iter(ending.map(|warning| AlertRow { cleared: true, ..AlertRow::clone(warning) }));

        self.references.extend(row.warns_of.map(|alert| (alert, id)));
        self.unlogged.insert(id);
        self.unreceipted.extend(row.wants_receipt.then_some(id));
        self.record_alert_change(&row);
        self.alerts.insert(id, Arc::new(row));
        ending.into_iter().for_each(|warning| self.add_alert(warning));
    }

    fn add_message(&mut self, row: MessageRow) {
        let id = row.handle.object.uuid;
        self.references.extend(row.about.map(|about| (about, id)));
        if row.kind == MessageKind::Acknowledgement {
            self.unlogged.extend(row.about);
        }
        self.record_change(row.about.unwrap_or(id));
        self.messages.insert(id, Arc::new(row));
    }

    pub(crate) fn remove(&mut self, id: &ObjectUuid) {
        if let Some(row) = self.alerts.remove(id) {
            row.warns_of.map(|alert| self.references.remove(&(alert, *id)));
            self.record_alert_change(&row);
        }
        if let Some(row) = self.messages.remove(id) {
            row.about.map(|about| self.references.remove(&(about, *id)));
            self.record_change(row.about.unwrap_or(*id));
        }
    }

    /// Starts a generation in which any alert may have changed.
    fn record_change_of_all(&mut self) {
        self.recent_changes.clear();
        self.generation += 1;
    }

    /// The objects that have changed, or got a message, since the generation that `is_known` accepts. `None` if that is too
    /// long ago, or if other alerts may be affected.
    pub(crate) fn find_changed_since(&self, is_known: impl Fn(u64) -> bool) -> Option<BTreeSet<ObjectUuid>> {
        let oldest = self.recent_changes.iter().position(|(before, _)| is_known(*before))?;
        Some(self.recent_changes.range(..=oldest).map(|(_, id)| *id).collect())
    }

    fn has_version(&self, handle: &ObjectHandle) -> bool {
        let id = &handle.object.uuid;

        // An alert that waited for approval gets its recipients without a new version.
        let alert = self.alerts.get(id).filter(|row| !row.is_unsent());
        let known = alert.map(|row| &row.handle).or(self.messages.get(id).map(|row| &row.handle));
        known.is_some_and(|known| known.object == handle.object)
    }

    pub(crate) fn iter_messages_about(&self, id: &ObjectUuid) -> impl Iterator<Item = &Arc<MessageRow>> + use<'_> {
        self.iter_ids_referring_to(*id).filter_map(|id| self.messages.get(id))
    }

    pub(crate) fn iter_early_warnings_about(&self, id: &ObjectUuid) -> impl Iterator<Item = &Arc<AlertRow>> {
        self.iter_ids_referring_to(*id).filter_map(|id| self.alerts.get(id))
    }

    /// Collects the messages about `id`, their replies, and the message `id` itself, without receipts and
    /// acknowledgements.
    pub(crate) fn collect_thread(&self, id: &ObjectUuid) -> Vec<Arc<MessageRow>> {
        let mut rows = Vec::new();
        for row in self.iter_messages_about(id).filter(|row| !row.is_receipt_or_acknowledgement()) {
            rows.push(row.clone());
            rows.extend(self.iter_messages_about(&row.handle.object.uuid).cloned());
        }
        rows.extend(self.messages.get(id).cloned());
        rows.retain(|row| !row.is_receipt_or_acknowledgement());
        rows
    }

    /// Returns the time of `hub`'s first receipt or acknowledgement for `alert`.
    pub(crate) fn find_receipt_time(&self, alert: &AlertRow, hub: &HubId) -> Option<u64> {
        let receipts = self
            .iter_messages_about(&alert.id())
            .filter(|row| row.handle.origin == *hub && row.is_receipt_or_acknowledgement());
        receipts.map(|row| row.at).min()
    }

    /// Returns `hub`'s first acknowledgement for the alert's current deadline.
    pub(crate) fn find_acknowledgement(&self, alert: &AlertRow, hub: &HubId) -> Option<&Arc<MessageRow>> {
        let counts = |row: &&Arc<MessageRow>| {
            row.handle.origin == *hub
                && row.kind == MessageKind::Acknowledgement
                && (alert.acknowledge_by.is_none() || row.deadline == alert.acknowledge_by)
        };
        self.iter_messages_about(&alert.id()).filter(counts).min_by_key(|row| row.at)
    }

    pub(crate) fn find_next_deadline(&self, now: u64) -> Option<u64> {
        let open = self.alerts.values().filter(|row| !row.cleared);
        open.filter_map(|row| row.acknowledge_by).filter(|at| *at > now).min()
    }

    /// The latest deadline that has passed for one of this hub's own alerts.
    pub(crate) fn find_last_own_deadline(&self, now: u64) -> Option<u64> {
        let own = self.alerts.values().filter(|row| row.own);
        own.filter_map(|row| row.acknowledge_by).filter(|at| *at <= now).max()
    }

    fn record_alert_change(&mut self, row: &AlertRow) {
        // Only the newest routine reports count as open, so one of them displaces or reveals another.
        if row.is_routine { self.record_change_of_all() } else { self.record_change(row.id()) }
    }

    fn record_change(&mut self, id: ObjectUuid) {
        // Only a list can tell whether a routine report is among the newest.
        if self.alerts.get(&id).is_some_and(|row| row.is_routine) {
            return self.record_change_of_all();
        }

        self.recent_changes.push_front((self.generation, id));
        self.recent_changes.truncate(RECENT_CHANGES_MAX);
        self.generation += 1;
    }

    fn iter_ids_referring_to(&self, id: ObjectUuid) -> impl Iterator<Item = &ObjectUuid> {
        self.references.range((id, ObjectUuid([0; 16]))..=(id, ObjectUuid([u8::MAX; 16]))).map(|(_, child)| child)
    }
}

pub(crate) const FORMATS: [&str; 2] = [ALERT_MEDIA_TYPE, MESSAGE_MEDIA_TYPE];
const FEED_PAGE: usize = 1_024;

/// Sends, lists and acknowledges alerts and messages.
///
/// Read methods block, need a `Reader` for all formats, and reflect everything stored at the time of the call.
pub struct AlertService {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<AccessService>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) sightings: Arc<SightingService>,
    pub(crate) withdrawals: Arc<Withdrawals>,
    /// The time of each delivery of an early warning, by `UUID/channel`.
    pub(crate) deliveries: TableRows,
    /// The sending account of each alert from this hub, by UUID.
    pub(crate) senders: TableRows,
    /// The account that last acknowledged each alert of another hub, by UUID.
    pub(crate) acknowledgers: TableRows,
    pub(crate) channels: Mutex<Vec<EarlyWarningChannel>>,
    /// Held between reading an alert and publishing an update or reply that depends on it.
    pub(crate) writing: Mutex<()>,
    pub(crate) logging: Mutex<()>,
    pub(crate) changed: watch::Sender<()>,
    pub(crate) index: Mutex<AlertIndex>,
    /// Readers hold a weak reference to this, and stop scanning when it is dropped.
    alive: Arc<()>,
}

impl AlertService {
    /// Creates the service for a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self {
            hub: context.hub.clone(),
            access: context.access.clone(),
            publisher: context.publisher.clone(),
            sightings: context.sightings.clone(),
            withdrawals: context.withdrawals.clone(),
            deliveries: context.storage.open(Table::AlertDeliveries),
            senders: context.storage.open(Table::AlertSenders),
            acknowledgers: context.storage.open(Table::AlertSenders).with_prefix("acknowledged/"),
            channels: Mutex::default(),
            writing: Mutex::default(),
            logging: Mutex::default(),
            changed: watch::Sender::new(()),
            index: Mutex::default(),
            alive: Arc::default(),
        }
    }

    /// Subscribes to changes: an alert or message is stored or removed, or a deadline passes. Works while the gateway runs. Hidden
    /// alerts also trigger a change, so read again and compare before notifying a user.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns a reader with the author's permissions, including TLP:RED.
    pub fn reader(&self, author: &AlertAuthor) -> Reader<'_> {
        self.access.reader(author.principal(), OutputTarget::INTERACTIVE, Arc::downgrade(&self.alive)).with_red()
    }

    /// Runs blocking work without acquiring a read permit, because alerts must not queue behind exports.
    pub async fn run_blocking_with_service<T, E>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<ServiceError> + Send + 'static,
    {
        let alerts = self.clone();
        let stopped = |_| E::from(ServiceError::internal("handling an alert stopped unexpectedly"));
        cresset_tasks::spawn_blocking(move || work(&alerts)).await.map_err(stopped)?
    }

    pub(crate) fn now(&self) -> u64 {
        self.hub.now().0
    }

    /// Whether this hub published the object, either as its author or by importing it from a transfer.
    pub(crate) fn is_published_here(&self, handle: &ObjectHandle) -> bool {
        handle.origin == self.hub.id()
    }

    /// Whether this hub is the object's author.
    pub(crate) fn is_authored_here(&self, opened: &AuthorisedView) -> bool {
        self.is_published_here(opened.handle()) && !is_imported_from_other_consortium(opened)
    }

    pub(crate) fn look_up_hub_name(&self, hub: &HubId) -> HubName {
        HubName::from_roster(&self.hub, hub)
    }

    pub(crate) fn list_sorted_hub_names<'h>(&self, hubs: impl IntoIterator<Item = &'h HubId>) -> Vec<HubName> {
        let mut names: Vec<HubName> = hubs.into_iter().map(|hub| self.look_up_hub_name(hub)).collect();
        names.sort();
        names
    }

    /// Brings the in-memory index of alerts and messages up to date, and returns it locked.
    ///
    /// The index remembers its position in the store's feed of changes, and the policy rules that it was built under.
    pub(crate) fn lock_and_refresh_index(&self) -> Result<MutexGuard<'_, AlertIndex>, ServiceError> {
        let mut index = self.index.lock();

        // All accounts share the index, so read as the service itself, with this hub's own alerts unredacted.
        let reader = self.reader(&AlertAuthor::service()).unredacted_if_author(true);
        let rules = self.publisher.collect_release_rule_fingerprints();

        // The change feed does not report what a quarantine sets aside or brings back.
        let quarantines = self.access.quarantine_digest();
        if index.quarantines != quarantines {
            index.reset_for_quarantines(quarantines);
        }

        // The whole catalog is indexed on first use, and after a change of the rules, which may reveal hidden alerts. Take the
        // cursor first, so that the feed covers whatever is stored during the scan.
        let (cursor, is_outdated) = match &index.position {
            Some((cursor, indexed_rules)) => (cursor.clone(), *indexed_rules != rules),
            None => (self.access.encode_cursor(self.access.feed_head()?)?, true),
        };
        if is_outdated {
            self.index_missing_versions(&reader, &mut index)?;
        }

        // Apply the change feed, saving the position after each page so that a failure resumes there.
        for page in self.access.resume_feed(&cursor, FEED_PAGE)? {
            let page = page?;
            for id in page.objects_in_formats(&FORMATS) {
                self.reindex_object(&reader, &mut index, &id)?;
            }
            index.case_changes += u64::from(page.objects().iter().any(|id| is_case(id) || is_annotation_event(id)));
            index.position = Some((self.access.encode_cursor(page.next)?, rules.clone()));
        }
        Ok(index)
    }

    fn index_missing_versions(&self, reader: &Reader<'_>, index: &mut AlertIndex) -> Result<(), ServiceError> {
        for format in FORMATS {
            for handle in reader.scan_candidates(&Query { format: Some(format.to_owned()), ..Query::default() }) {
                let handle = handle?;
                if !index.has_version(&handle) {
                    self.reindex_object(reader, index, &handle.object.uuid)?;
                }
            }
        }
        index.record_change_of_all();
        Ok(())
    }

    /// Replaces the index row of an alert or message with its current version, or removes the row if the object is
    /// gone.
    fn reindex_object(&self, reader: &Reader<'_>, index: &mut AlertIndex, id: &ObjectUuid) -> Result<(), ServiceError> {
        let opened = reader.get(id)?;
        index.remove(id);
        let Some(opened) = opened else { return Ok(()) };

        if let Some(alert) = Alert::from_view(opened.view()) {
            index.add_alert(self.build_alert_row(&opened, &alert)?);
        } else if let Some(message) = Message::from_view(opened.view()) {
            let row = self.build_message_row(&opened, &message);

            // Ignore receipts imported from another consortium, which would be attributed to the importing hub.
            if !(row.is_receipt_or_acknowledgement() && is_imported_from_other_consortium(&opened)) {
                index.add_message(row);
            }
        }
        Ok(())
    }

    /// Builds the index row of an alert.
    fn build_alert_row(&self, opened: &AuthorisedView, alert: &Alert) -> Result<AlertRow, ServiceError> {
        let handle = opened.handle().clone();
        let own = self.is_authored_here(opened);
        let is_routine = alert.kind == AlertKind::Sensor && alert.acknowledge_by.is_none();
        Ok(AlertRow {
            wants_receipt: !self.is_published_here(&handle) && !alert.cleared && !is_routine,
            is_routine,
            recipients: if own { self.load_recipients(&handle)? } else { BTreeSet::new() },
            handle,
            own,
            tlp: alert.tlp,
            exercise: alert.exercise,
            cleared: alert.cleared,
            is_all_clear: alert.cleared,
            aware_at: alert.aware_at,
            acknowledge_by: alert.acknowledge_by,
            warns_of: parse_optional_uuid(alert.warns_of.as_deref()),
        })
    }

    /// Builds the index row of a message.
    fn build_message_row(&self, opened: &AuthorisedView, message: &Message) -> MessageRow {
        let handle = opened.handle().clone();
        let own = self.is_authored_here(opened);
        MessageRow {
            // The sender states this time, so it is capped at the time of arrival.
            at: message.at.min(handle.stored.0),
            handle,
            own,
            tlp: message.tlp,
            kind: message.kind,
            about: parse_optional_uuid(message.about.as_deref()),
            about_version: message.about_version,
            deadline: message.deadline,
        }
    }

    fn load_recipients(&self, handle: &ObjectHandle) -> Result<BTreeSet<HubId>, ServiceError> {
        match PublishedVersion::load_newest(&self.publisher, &handle.object.uuid) {
            // A hub that recovered its data from peers may have only part of its own alert, and then cannot tell the recipients.
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Integrity) => Ok(BTreeSet::new()),
            published => {
                let groups = published?.releases.into_iter().flat_map(|release| release.table.groups_of_recipients());
                Ok(groups.flat_map(|(_, hubs)| hubs).collect())
            }
        }
    }
}

pub(crate) fn is_imported_from_other_consortium(opened: &AuthorisedView) -> bool {
    opened.view().share().origin_proof.is_some()
}

pub(crate) fn parse_optional_uuid(text: Option<&str>) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(text?).ok()
}
