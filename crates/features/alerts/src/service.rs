//! The alert service, which keeps its index in sync with the catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AccessService, AuthorisedView, ObjectHandle, OutputTarget, Query, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::Publisher;
use cresset_hub::publish::history::PublishedVersion;
use cresset_hub::sightings::SightingService;
use cresset_hub::tables::{Table, TableRows};
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, AlertKind, MESSAGE_MEDIA_TYPE, Message};
use cresset_interop::misp::served::is_annotation_event;
use cresset_protocol::ids::{HubId, ObjectUuid};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::author::AlertAuthor;
use crate::case_identity::is_case;
use crate::index::{AlertIndex, AlertRow, MessageRow};
use crate::views::{EarlyWarningChannel, HubName};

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
