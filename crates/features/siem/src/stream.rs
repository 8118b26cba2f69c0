//! The connector that keeps one target up to date.
//!
//! Besides following the change feed, it compares single objects after a sighting or at a set time. A full pass runs
//! daily, after a change of policy, roster, benign list or account, when an embargo ends, and if the index is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::connector::{self, AccountPin, Connector, ConnectorFailure, StepTrigger};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{
    ALL_OBJECTS, AccessService, CarriedMarkings, OutputTarget, Principal, ReadCheckpoint, ReadLane, Reader,
};
use cresset_hub::detection::{GrowthCheck, IndicatorAssessor, Use};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;

use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::record::{DeliveryStamp, SiemRecord};
use crate::selector::{IndicatorSelector, ObjectDeliveryState, ObjectSyncPlan, StreamLedger, StreamProgress};
use crate::sink::SiemSink;
use crate::status::SharedStreamStatus;

const FEED_PAGE: usize = 1_024;
const COUNT_PAGE: usize = 16_384;
/// A batch is full at this many records. An object is never split across batches.
const BATCH_RECORDS: usize = 5_000;
/// How often the target is checked, to detect wrong credentials or a deleted index while idle.
const CHECK_INTERVAL_S: u64 = 60;

pub(crate) struct SiemStream {
    config: SiemConfig,
    context: GatewayContext,
    ledger: StreamLedger,
    status: SharedStreamStatus,
    sweep: SweepScheduler,
    /// `None` at the start and after a failure, so that key files are read again.
    target: Option<ConnectedSink>,
    backlog: u64,
    /// The position of the feed up to which the backlog is counted.
    counted_until: Option<String>,
}

struct ConnectedSink {
    sink: SiemSink,
    /// Changes when the target needs all records again.
    id: String,
    checked_at: u64,
}

/// The state of a stream after one page of changes.
struct PageOutcome {
    has_account: bool,
    has_more: bool,
}

/// The delivery state of each object before and after a batch.
type DeliveryChanges = BTreeMap<ObjectUuid, (ObjectDeliveryState, Option<ObjectDeliveryState>)>;

#[derive(Default)]
struct SiemBatch {
    records: Vec<SiemRecord>,
    /// The delivery states to store while the records are in flight.
    in_flight_states: Vec<(ObjectUuid, Option<ObjectDeliveryState>)>,
    /// Each object's delivery state before and after this batch.
    entries: DeliveryChanges,
    /// Whether delivery may remove a value from the target.
    may_remove_values: bool,
}

impl SiemBatch {
    fn add(&mut self, object: ObjectUuid, before: Option<ObjectDeliveryState>, plan: ObjectSyncPlan) {
        let ObjectSyncPlan { after, retained: kept, records, may_remove_values: removes, .. } = plan;
        if after == before && records.is_empty() {
            return;
        }

        let before = before.unwrap_or_default();
        if !records.is_empty() {
            let slots = before.slots.max(after.as_ref().map_or(0, |after| after.slots));
            let entry = ObjectDeliveryState { slots, inputs: None, selection: None, placement: kept, ..before };
            self.in_flight_states.push((object, Some(entry)));
        }
        self.records.extend(records);
        self.may_remove_values |= removes;
        self.entries.insert(object, (before, after));
    }
}

impl Connector for SiemStream {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<connector::StepProgress, ConnectorFailure> {
        let has_more = self.sync_next_page().await.map_err(|error| error.to_connector_failure())?;
        Ok(if has_more { connector::StepProgress::More } else { connector::StepProgress::Idle })
    }

    fn refresh_backlog(&mut self) {
        // Ignore a database error here, because the next step reports it.
        let _ = block_in_place(|| self.update_backlog_and_status());
    }
}

impl SiemStream {
    pub(crate) fn new(config: SiemConfig, context: &GatewayContext, status: SharedStreamStatus) -> Self {
        Self {
            ledger: StreamLedger::new(&context.storage, &config.name),
            config,
            context: context.clone(),
            status,
            sweep: SweepScheduler::new(),
            target: None,
            backlog: 0,
            counted_until: None,
        }
    }

    /// Syncs one page of the change feed and one of the pass over all objects. Returns whether more work is ready. Cancel-safe.
    pub(crate) async fn sync_next_page(&mut self) -> Result<bool, SiemError> {
        let outcome = self.deliver_page_then_purge().await;
        if matches!(outcome, Err(SiemError::Store(_))) {
            self.sweep.schedule_full_rescan();
        }
        block_in_place(|| self.update_backlog_and_status()).map_err(SiemError::from).and(outcome)
    }

    /// Brings the next objects up to date at the target. Returns whether more work is ready.
    async fn deliver_page_then_purge(&mut self) -> Result<bool, SiemError> {
        block_in_place(|| self.update_backlog_and_status())?;
        let target = self.reuse_or_connect_sink().await?;
        let mut progress = block_in_place(|| self.ledger.load_progress())?;
        let PageOutcome { has_account, has_more } = self.deliver_page(&target, &mut progress).await?;

        // Purging replaced records is costly for the server, so it waits until the stream is idle.
        let now = self.context.hub.now().0;
        if !has_more && progress.purge.is_due(now) {
            target.sink.expunge_replaced_records().await?;
            progress.purge.record_purge(now);
            block_in_place(|| self.ledger.save_progress_and_entries(&progress, []))?;
        }
        self.target = Some(target);

        // A missing account is reported only once the withdrawals are done.
        if !has_account && !has_more {
            return Err(SiemError::Account(self.config.account.clone()));
        }
        Ok(has_more)
    }

    /// Does one round of keeping a security monitoring system (SIEM) current: sends the indicators of the next page
    /// of changed objects, and then advances `progress` past it. Returns whether the SIEM's account is still
    /// usable, and whether more work is waiting.
    async fn deliver_page(
        &mut self,
        target: &ConnectedSink,
        progress: &mut StreamProgress,
    ) -> Result<PageOutcome, SiemError> {
        let saved_progress = progress.clone();

        // Start with the objects that were stored or withdrawn since our saved position.
        let changes = block_in_place(|| self.context.access.resume_feed(&progress.cursor, FEED_PAGE)?.next_page())?;
        let cursor = block_in_place(|| self.context.access.encode_cursor(changes.next))?;
        let changed = changes.objects();

        // Unchanged objects can be affected too, as by a new allowlist of harmless values. The sweep rechecks all
        // objects, a page in each round.
        self.sweep
            .request_rescan_if_allowlist_changed(self.context.publisher.benign().get_or_rebuild_guard().generation());
        let swept = block_in_place(|| self.sweep.start_pass_and_load_page(&self.context.access, &self.ledger))?;
        let mut objects: BTreeSet<ObjectUuid> = changed.iter().chain(&swept).copied().collect();

        // Add the objects that were scheduled for now, for example because an indicator expires.
        objects.extend(self.sweep.take_due_objects(self.context.hub.now().0));

        let has_account = self.deliver_objects(target, objects, progress).await?;

        // Move on only after everything is delivered, so that a failed attempt is repeated.
        progress.cursor = cursor;
        if *progress != saved_progress {
            block_in_place(|| self.ledger.save_progress_and_entries(progress, []))?;
        }
        self.sweep.finish_page(&swept);

        // Once the stream has caught up, counting starts afresh.
        self.backlog = self.backlog.saturating_sub(changed.len() as u64);
        if !changes.more {
            self.counted_until = None;
        }

        Ok(PageOutcome { has_account, has_more: changes.more || self.sweep.has_remaining_work() })
    }

    /// Sends the records of `objects` in batches. Returns whether the last batch had an account.
    async fn deliver_objects(
        &mut self,
        target: &ConnectedSink,
        mut objects: BTreeSet<ObjectUuid>,
        progress: &mut StreamProgress,
    ) -> Result<bool, SiemError> {
        loop {
            // The account is resolved for each batch. Without one, the batch withdraws its objects' records.
            let principal = self.resolve_and_pin_principal(progress);
            let has_account = principal.is_some();
            let permit = self.context.access.acquire_permit(ReadLane::Bulk).await;
            let batch = block_in_place(|| self.plan_next_batch(principal, &target.id, &mut objects))?;
            drop(permit);

            self.send_and_record_batch(&target.sink, batch, progress).await?;
            if objects.is_empty() {
                return Ok(has_account);
            }
        }
    }

    /// Returns the cached target if it was checked recently, and otherwise reconnects. Any failure discards the cache.
    async fn reuse_or_connect_sink(&mut self) -> Result<ConnectedSink, SiemError> {
        let now = self.context.hub.now().0;
        if let Some(target) = self.target.take().filter(|target| now.abs_diff(target.checked_at) < CHECK_INTERVAL_S) {
            return Ok(target);
        }

        let sink = block_in_place(|| SiemSink::new(&self.config, self.context.hub.domain()))?;
        let id = sink.prepare_and_identify_target(&self.config).await?;
        self.sweep.request_rescan_if_target_changed(&id);
        let mapping = sink.find_mapping_problem().await?;
        self.status.update(|status| status.mapping = mapping);
        Ok(ConnectedSink { sink, id, checked_at: now })
    }

    /// Resolves the stream's account. Returns `None` if it is unknown or disabled, and all indicators are then withdrawn.
    fn resolve_and_pin_principal(&self, progress: &mut StreamProgress) -> Option<Principal> {
        let mut pin = AccountPin { setting: progress.account_setting.clone(), id: progress.account.clone() };
        let account = pin.resolve_and_pin(&self.context.accounts.snapshot(), &self.config.account).ok()?;
        progress.account_setting = pin.setting;
        progress.account = pin.id;
        account.is_enabled().then(|| account.principal())
    }

    /// Works out the next batch of indicator records to send to a security monitoring system (SIEM), without
    /// sending it. Removes from `objects` those that the batch covers. Each batch reads with the current rights of
    /// `principal`, the SIEM's account, so that a change of rights applies even in the middle of a long delivery.
    fn plan_next_batch(
        &mut self,
        principal: Option<Principal>,
        target: &str,
        objects: &mut BTreeSet<ObjectUuid>,
    ) -> Result<SiemBatch, StoreError> {
        let GatewayContext { access, hub, sightings, .. } = &self.context;

        // Read under the sharing rules for intrusion detection. The reader counts as cancelled once `request` is
        // dropped.
        let request = Arc::new(());
        let output = OutputTarget::for_machine(ExportSurface::IdsRules, CarriedMarkings::None);
        let reader = principal.map(|principal| access.reader(principal, output, Arc::downgrade(&request)));

        // Even without new objects, a change such as a new policy can affect what was delivered. `sweep` schedules
        // such objects to be checked again.
        let change = self.sweep.detect_and_schedule_changes(reader.as_ref())?;
        if let Some(reader) = &reader {
            self.sweep.schedule_rejected_objects(GrowthCheck::load(reader, Use::Detect)?.list_rejected());
        }
        if change == ChangeExtent::Nothing && objects.is_empty() {
            return Ok(SiemBatch::default());
        }

        // Without an account there is no reader and no selector, and every record is withdrawn.
        let Some(reader) = &reader else {
            return fill_batch_and_schedule_rechecks(None, &self.ledger, &mut self.sweep, hub, objects);
        };

        // Score the indicators, taking reports of false positives into account, and select those to send.
        let detector = &IndicatorAssessor::for_use(reader, sightings, Use::Detect, Some(self.config.min_score))?;
        if change != ChangeExtent::Nothing {
            // Recheck the objects with a value that is reported as a false positive or as expired.
            self.sweep.schedule_disputed_objects(detector.disputed_objects()?, change);
        }
        let selector =
            IndicatorSelector { reader, detector, hub, formats: access.formats(), config: &self.config, target };
        fill_batch_and_schedule_rechecks(Some(&selector), &self.ledger, &mut self.sweep, hub, objects)
    }

    /// Records the in-flight state, sends the batch, and then records the result.
    async fn send_and_record_batch(
        &self,
        sink: &SiemSink,
        batch: SiemBatch,
        progress: &mut StreamProgress,
    ) -> Result<(), SiemError> {
        let SiemBatch { records, in_flight_states, mut entries, may_remove_values } = batch;

        if !records.is_empty() {
            let time = self.context.hub.now().0;
            let stamp = DeliveryStamp { time, revision: progress.allocate_revision(time) };

            // Store which records may reach the target, so that they can be withdrawn even after a crash.
            block_in_place(|| self.ledger.save_progress_and_entries(progress, in_flight_states))?;

            let rejected = sink.send(&records, stamp).await?;
            for record in &rejected {
                if let Some((_, Some(after))) = entries.get_mut(&record.object) {
                    after.indicators = after.indicators.saturating_sub(1);
                    after.rejected += 1;
                }
            }
            if may_remove_values {
                progress.purge.record_replacement(self.context.hub.now().0);
            }
        }

        if !entries.is_empty() {
            for (before, after) in entries.values() {
                progress.update_totals(before, after.as_ref().unwrap_or(&ObjectDeliveryState::default()));
            }
            let delivered = entries.into_iter().map(|(object, (_, after))| (object, after));
            block_in_place(|| self.ledger.save_progress_and_entries(progress, delivered))?;
        }
        Ok(())
    }

    /// Counts only the changes that are new since the last call, so that a long outage costs no more than a short one.
    fn update_backlog_and_status(&mut self) -> Result<(), StoreError> {
        let progress = self.ledger.load_progress()?;
        let (from, counted) = match &self.counted_until {
            Some(cursor) => (cursor, self.backlog),
            None => (&progress.cursor, 0),
        };
        let new = self.context.access.resume_feed(from, COUNT_PAGE)?.next_page()?;
        self.counted_until = Some(self.context.access.encode_cursor(new.next)?);
        self.backlog = counted + new.objects().len() as u64;

        self.status.update(|status| {
            status.indicators = progress.indicators;
            status.rejected = progress.rejected;
            status.backlog = self.backlog;
            status.comparing = self.sweep.is_rescan_requested_or_running();
        });
        Ok(())
    }
}

/// Takes objects out of `objects`, and collects the records that bring a security monitoring system (SIEM) up to
/// date with each, until the batch is full. `ledger` remembers what the SIEM was sent, and `sweep` schedules later
/// rechecks. Without a `selector` (the SIEM has lost its account), everything that was sent is withdrawn.
fn fill_batch_and_schedule_rechecks(
    selector: Option<&IndicatorSelector<'_>>,
    ledger: &StreamLedger,
    sweep: &mut SweepScheduler,
    hub: &HubInfo,
    objects: &mut BTreeSet<ObjectUuid>,
) -> Result<SiemBatch, StoreError> {
    let mut batch = SiemBatch::default();
    let never_delivered = ObjectDeliveryState::default();

    // The size is checked only between objects, so that none is split across batches.
    while batch.records.len() < BATCH_RECORDS
        && let Some(object) = objects.pop_first()
    {
        // Compare what the SIEM should have with what it was sent before.
        let entry = ledger.load_delivery_state(&object)?;
        let before = entry.as_ref().unwrap_or(&never_delivered);
        let mut plan = match selector {
            Some(selector) => selector.plan_object_update(object, before, sweep.has_stale_scores(&object))?,
            None => ObjectSyncPlan::for_withdrawal(object, before),
        };

        // Nothing will notify us when an indicator expires, or that this object affects the scores of related ones.
        // So schedule both rechecks now.
        if let Some(time) = plan.after.as_ref().and_then(|after| after.expires) {
            sweep.schedule_object_recheck_at(object, time, hub.now().0);
        }
        sweep.schedule_rescoring(std::mem::take(&mut plan.related));
        batch.add(object, entry, plan);
    }
    Ok(batch)
}

const PAGE: usize = 512;
/// A time-dependent rule would trigger passes continuously, so pause for this multiple of the last pass's duration.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// Timers beyond this horizon are not kept, because a daily pass sets them again.
const HORIZON_S: u64 = 2 * SECONDS_PER_DAY;

/// Schedules full passes and tracks their progress. Kept in memory only, so every start begins with a pass.
#[derive(Default)]
struct SweepScheduler {
    is_pass_requested: bool,
    /// The next object and the start time of the running pass.
    running: Option<(ObjectUuid, Instant)>,
    not_before: Option<Instant>,
    has_observed: bool,
    /// The reader's checkpoint at the last check; `None` if the stream has no usable account.
    checkpoint: Option<ReadCheckpoint>,
    target: String,
    allowlist_generation: Option<u64>,
    /// Single objects with the time at which they are due.
    timers: BTreeSet<(u64, ObjectUuid)>,
    /// Single objects to compare, each with whether its scores are stale.
    requested: BTreeMap<ObjectUuid, bool>,
    /// The requested objects that are being delivered.
    in_delivery: BTreeMap<ObjectUuid, bool>,
    /// The objects that, at the last check, contained a value reported as a false positive or as expired.
    disputed: BTreeSet<ObjectUuid>,
    /// The objects that had rejected growth at the last check.
    rejected: BTreeSet<ObjectUuid>,
}

/// What has changed for the account since the last check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeExtent {
    Nothing,
    Objects,
    Everything,
}

impl SweepScheduler {
    fn new() -> Self {
        Self { is_pass_requested: true, ..Self::default() }
    }

    fn request_rescan_if_target_changed(&mut self, id: &str) {
        self.is_pass_requested |= self.target != id;
        id.clone_into(&mut self.target);
    }

    /// Requests a pass if the allowlist of benign values has changed.
    fn request_rescan_if_allowlist_changed(&mut self, generation: u64) {
        self.is_pass_requested |=
            self.allowlist_generation.replace(generation).is_some_and(|before| before != generation);
    }

    fn schedule_object_recheck_at(&mut self, object: ObjectUuid, time: u64, now: u64) {
        if time < now + HORIZON_S {
            self.timers.insert((time.max(now + 1), object));
        }
    }

    /// Schedules a comparison of objects whose scores may have changed because another object did.
    fn schedule_rescoring(&mut self, objects: BTreeSet<ObjectUuid>) {
        self.requested.extend(objects.into_iter().map(|object| (object, true)));
    }

    /// Requests the objects whose sightings changed, or a pass if any object's visibility may have changed. Call this before using
    /// each new reader, so that the checkpoint records the embargoes and retention limits that the reader encounters.
    fn detect_and_schedule_changes(&mut self, reader: Option<&Reader<'_>>) -> Result<ChangeExtent, StoreError> {
        // The first pass has read nothing yet.
        let has_observed = std::mem::replace(&mut self.has_observed, true);
        let Some(reader) = reader else {
            self.is_pass_requested |= self.checkpoint.take().is_some();
            return Ok(ChangeExtent::Nothing);
        };

        let (checkpoint, changed) = reader.find_changes_since(self.checkpoint.as_ref())?;
        self.checkpoint = Some(checkpoint);
        let Some(changed) = changed else {
            self.is_pass_requested |= has_observed;
            return Ok(ChangeExtent::Everything);
        };

        let change = if changed.is_empty() { ChangeExtent::Nothing } else { ChangeExtent::Objects };
        self.schedule_object_rechecks(changed);
        Ok(change)
    }

    /// Schedules a comparison of every object with a value that is, or just was, reported as a false positive or as expired.
    fn schedule_disputed_objects(&mut self, disputed: &BTreeSet<ObjectUuid>, change: ChangeExtent) {
        let before = std::mem::replace(&mut self.disputed, disputed.clone());
        if change == ChangeExtent::Objects {
            self.schedule_object_rechecks(before.union(disputed).copied());
        }
    }

    /// Schedules a comparison of every object whose growth an operator has rejected, or accepted after all.
    fn schedule_rejected_objects(&mut self, rejected: BTreeSet<ObjectUuid>) {
        self.schedule_object_rechecks(&rejected ^ &self.rejected);
        self.rejected = rejected;
    }

    /// Schedules a pass over all objects, for when changes that were already observed may have been lost.
    fn schedule_full_rescan(&mut self) {
        self.is_pass_requested = true;
        self.checkpoint = None;
    }

    fn schedule_object_rechecks(&mut self, objects: impl IntoIterator<Item = ObjectUuid>) {
        for object in objects {
            self.requested.entry(object).or_insert(false);
        }
    }

    /// Returns the next individually requested objects. They are returned again until [`Self::finish_page`] is called.
    fn take_due_objects(&mut self, now: u64) -> Vec<ObjectUuid> {
        let later = self.timers.split_off(&(now + 1, *ALL_OBJECTS.start()));
        let due = std::mem::replace(&mut self.timers, later);
        self.schedule_object_rechecks(due.into_iter().map(|(_, object)| object));

        while self.in_delivery.len() < PAGE
            && let Some((object, is_stale)) = self.requested.pop_first()
        {
            *self.in_delivery.entry(object).or_default() |= is_stale;
        }
        self.in_delivery.keys().copied().collect()
    }

    fn has_stale_scores(&self, object: &ObjectUuid) -> bool {
        self.in_delivery.get(object) == Some(&true)
    }

    fn has_remaining_work(&self) -> bool {
        self.running.is_some() || !self.requested.is_empty()
    }

    fn is_rescan_requested_or_running(&self) -> bool {
        self.is_pass_requested || self.running.is_some()
    }

    /// Returns the pass's next page of stored or delivered objects, empty between passes. Call [`Self::finish_page`] after delivery.
    fn start_pass_and_load_page(
        &mut self,
        access: &AccessService,
        ledger: &StreamLedger,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        // A requested pass waits for the running one, and for the pause after it.
        if self.is_pass_requested && self.running.is_none() && self.not_before.is_none_or(|at| at <= Instant::now()) {
            self.is_pass_requested = false;
            self.running = Some((*ALL_OBJECTS.start(), Instant::now()));
        }

        let mut page = BTreeSet::new();
        let Some((from, _)) = &self.running else { return Ok(page) };
        let mut stored = access.scan_stored_uuids_from(from);
        while page.len() < PAGE
            && let Some(object) = stored.next()
        {
            page.insert(object?);
        }
        page.extend(ledger.list_objects(from, PAGE)?);
        Ok(page.into_iter().take(PAGE).collect())
    }

    fn finish_page(&mut self, page: &BTreeSet<ObjectUuid>) {
        self.in_delivery.clear();
        let Some((_, began)) = self.running else { return };

        // A page that is not full is the last of the pass.
        let next = match page.last() {
            Some(last) if page.len() == PAGE => u128::from_be_bytes(last.0).checked_add(1),
            _ => None,
        };
        self.running = next.map(|next| (ObjectUuid(next.to_be_bytes()), began));
        if next.is_none() {
            self.not_before = Some(Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
    }
}
