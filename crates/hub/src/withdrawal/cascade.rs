//! Withdraws local derived objects when an input is withdrawn (`protocol-spec/13-withdrawal.md`, 13.7).
//!
//! A withdrawal is queued in the write batch that applies it, so none is lost on restart. Withdrawn dependents are queued in turn.

use std::sync::Arc;
use std::time::Duration;

use cresset_policy::MarkingClass;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::class::is_stronger_class;
use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals, class_name, rows};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::ownership::own_versions;
use crate::catalog::{ChangeKind, Cursor, Follower};
use crate::error::ServiceError;
use crate::publish::derived::{container_class, lacking};

/// Key prefix for withdrawn objects with unprocessed dependents. The key includes the class, so a stronger one is not lost.
const QUEUED: &str = "withdrawal/cascade/";
/// The position in the change feed up to which new versions were examined.
const FEED: &str = "withdrawal/cascade-feed";
/// Lets changes gather, so that a bulk import is examined in pages.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);
/// These reasons do not name the input, because their readers may not be allowed to know about it.
const INPUT_WITHDRAWN: &str = "an input was withdrawn";
const INPUT_RESTRICTED: &str = "an input has a stricter marking now";

/// Withdraws derived objects for as long as the node runs.
pub async fn withdraw_derived(service: Arc<Withdrawals>) {
    let mut changes = service.publisher.catalog.subscribe();
    loop {
        match cresset_tasks::block_in_place(|| service.cascade()) {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => {
                tokio::select! {
                    _ = changes.changed() => {}
                    () = service.cascading.notified() => {}
                }
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                tracing::warn!(%error, "derived objects cannot be withdrawn with their inputs yet");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

pub(super) fn queue(source: &LineageSource, class: Class, update: &mut WithdrawalBatch) {
    let name = format!("{QUEUED}{}/{}/{}", source.uuid, source.version, class_name(class));
    update.cursors.extend([lineage::withdrawal_row(source, class), rows::put(name, &source.uuid)]);
}

impl Withdrawals {
    /// Queues a case's copy. An unconfirmed mass withdrawal by another hub or a partner cascades as `Class::Error`, so that a
    /// stolen key cannot have copies destroyed in this hub's name.
    pub(super) fn queue_case(&self, case: &WithdrawalCase, update: &mut WithdrawalBatch) {
        let Some(object) = case.object else { return };
        let is_own = || case.origin == self.log.me && matches!(self.partner_of(case.origin, case.object), Ok(None));
        let class = if case.is_stopped() && !is_own() { Class::Error } else { case.class.0 };
        queue(&LineageSource { uuid: object.uuid, version: object.version, origin: case.origin }, class, update);
    }

    /// One round; returns whether there may be more to do.
    pub(super) fn cascade(&self) -> Result<bool, ServiceError> {
        // Run both steps even if one fails.
        let stored = self.examine_stored();
        let withdrawn = self.examine_queued();
        Ok(stored? | withdrawn?)
    }

    fn examine_queued(&self) -> Result<bool, ServiceError> {
        let names = self.store.cursors.cursor_names(QUEUED)?;
        let mut fault = None;
        for name in names.iter().map(|name| format!("{QUEUED}{name}")) {
            let Some(input) = rows::get::<ObjectUuid>(&self.store, &name)? else { continue };
            match self.examine_dependents(&input) {
                Ok(()) => self.store.cursors.remove_cursor(&name)?,
                Err(error) => fault = Some(error),
            }
        }
        fault.map_or(Ok(!names.is_empty()), Err)
    }

    /// Checks new versions: each may restrict objects derived from it, or have an input that was withdrawn before it was signed.
    fn examine_stored(&self) -> Result<bool, ServiceError> {
        let catalog = &self.publisher.catalog;
        let follower = Follower::with_key(catalog.clone(), FEED);
        let after = follower.position()?.unwrap_or(Cursor::START);
        let head = catalog.head()?;
        if after == head {
            return Ok(false);
        }
        if lineage::is_empty(&self.store)? {
            follower.set_position(head)?;
            return Ok(false);
        }
        follower.advance(|changes| {
            let stored = changes.iter().filter(|change| change.kind == ChangeKind::Stored).map(|change| &change.record);
            let _prefetch = lineage::prefetch(&self.store, stored.clone().map(|record| record.object.uuid));
            for record in stored {
                self.examine_dependents(&record.object.uuid)?;
                if record.origin == self.log.me
                    && let Some(sources) = lineage::sources(&self.store, &record.object.uuid, record.object.version)?
                {
                    self.follow_sources(record, sources)?;
                }
            }
            Ok(())
        })
    }

    fn examine_dependents(&self, input: &ObjectUuid) -> Result<(), ServiceError> {
        // Later versions first: their withdrawal covers the earlier ones.
        for dependent in lineage::dependents(&self.store, input)?.into_iter().rev() {
            let versions = own_versions(&self.publisher.catalog, &dependent.uuid)?;
            if let Some(derived) = versions.iter().find(|record| record.object.version == dependent.version) {
                self.follow_sources(derived, [dependent.source])?;
            }
        }
        Ok(())
    }

    /// Withdraws a version, and those before it, in the strongest class that one of these sources asks for.
    fn follow_sources(
        &self,
        derived: &ObjectRecord,
        sources: impl IntoIterator<Item = LineageSource>,
    ) -> Result<(), ServiceError> {
        let object = derived.object;
        let marking = container_class(&self.publisher.catalog, derived)?;
        let mut strongest = WithdrawalCase::get(&self.store, &object.log, object.index)?.map(|case| case.class.0);
        let mut cause = None;
        for source in sources {
            let (class, reason) = match lineage::withdrawal_of(&self.store, &source)? {
                Some(class) => (class, INPUT_WITHDRAWN),
                None if self.is_stricter_now(&source, marking.as_ref())? => (Class::SourceProtection, INPUT_RESTRICTED),
                None => continue,
            };
            if strongest.is_none_or(|first| is_stronger_class(class, first)) {
                strongest = Some(class);
                cause = Some((source.uuid, class, reason));
            }
        }
        let Some((input, class, reason)) = cause else { return Ok(()) };
        let order = LocalWithdrawalRequest::new(object.uuid, class, reason, "an input");
        self.withdraw_up_to(&order, object.version)?;
        tracing::warn!(object = %object.uuid.hyphenated(), input = %input.hyphenated(), reason, "a derived object is withdrawn");
        Ok(())
    }

    /// Whether a later version of a source has a restriction that the derived object lacks.
    fn is_stricter_now(&self, source: &LineageSource, derived: Option<&MarkingClass>) -> Result<bool, StoreError> {
        let catalog = &self.publisher.catalog;
        let later = catalog.current(&source.uuid)?.live().filter(|record| record.object.version > source.version);
        let (Some(later), Some(derived)) = (later, derived) else { return Ok(false) };
        Ok(container_class(catalog, &later)?.is_some_and(|input| lacking(derived, &input, self.log.now()).is_some()))
    }
}
