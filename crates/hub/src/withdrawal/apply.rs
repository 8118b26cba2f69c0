//! Applies a withdrawal to the copies here: stops serving them, and opens a case for the destruction of each
//! (`protocol-spec/13-withdrawal.md`, 13.2 and 13.4).
//!
//! A received withdrawal extends from the view that it names to the version, because a restored owner may not know all
//! views that it sent.
//!
//! A stolen key must not have every hub delete what it holds. So withdrawals have a limit, and a hub whose key may be
//! stolen can still have its objects hidden, but not destroyed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use cresset_protocol::codec;
use cresset_protocol::ids::{
    ConsortiumId, HubId, LeafIndex, LogId, ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds,
};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::follow::LoggedWithdrawal;
use super::{Class, WithdrawalCase, Withdrawals, is_stronger_class};
use crate::log::records::find_entry;
use crate::serving::{Cause, Update, strength};
use crate::suppression;
use crate::tables::Table;

const WINDOW_S: u64 = SECONDS_PER_DAY;
/// The limit is one per cent of the origin's log, within these bounds.
const LIMIT_MIN: u64 = 10;
const LIMIT_MAX: u64 = 100;

/// The withdrawal cases that one batch changes, by the position of the withdrawn leaf.
type CasesByLeaf = BTreeMap<(LogId, LeafIndex), WithdrawalCase>;

impl Withdrawals {
    /// Stops serving the copies that the hub `origin` has withdrawn, and in the same write opens a case for each: a
    /// record that tracks its later destruction. If the origin withdraws too much in a day for the size of its log
    /// (`log_size`), its key may be stolen. Destruction then waits for a person's confirmation.
    pub(super) fn hide_copies_and_open_cases(
        &self,
        origin: HubId,
        log_size: u64,
        withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
    ) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let now = self.log.now();
        let mut update = Update::default();

        // Load the day's count. Objects that we imported count against their partner consortium instead of us. Our
        // own copies come one object at a time, so the first tells which applies.
        let first = withdrawn.first().and_then(|(_, copy)| copy.as_ref()).map(|copy| copy.object);
        let partner = self.find_import_partner(origin, first)?;
        let counter_name = partner.map_or_else(|| origin.to_string(), |partner| partner.to_string());
        let mut recent = RecentWithdrawals::load(&self.store, &counter_name, now)?;
        let was_mass = recent.exceeds_mass_limit(log_size);

        // Add the hiding to `update`, and count these withdrawals. Repeats yield no case.
        let mut cases = self.start_or_escalate_cases(origin, withdrawn, now, &mut recent, &mut update)?;
        if cases.is_empty() {
            return Ok(());
        }

        // Crossing the limit also stops the destructions that were scheduled before.
        if !was_mass && recent.exceeds_mass_limit(log_size) {
            tracing::warn!(hub = %origin, "a mass withdrawal: nothing more is destroyed until a person confirms it");
            self.add_open_cases_to_batch(origin, partner, &mut cases)?;
        }

        // Write it all together: the hiding, the cases, the follow-up on derived objects, and the new count.
        let is_quarantined = self.log.membership.snapshot().quarantine_of(&origin).is_some();
        for case in cases.values_mut() {
            case.is_mass |= is_quarantined && case.is_unconfirmed_destruction();
            case.is_mass |= recent.requires_confirmation(case, log_size);
            self.open_case_and_cascade(case, &mut update);
        }

        update.rows.push(Table::RecentWithdrawals.cbor_row(&counter_name, &recent));
        self.serving.apply(update)?;

        self.wake_background_tasks();
        tracing::info!(hub = %origin, leaves = cases.len(), "a withdrawal is applied");
        Ok(())
    }

    /// Creates a case, the record that tracks a copy until its destruction, for each withdrawal. An existing case
    /// is escalated if the new reason is stronger, such as personal data after a mere error; plain repeats are left
    /// out. Returns the cases for the caller to save, and counts them in `recent` towards the daily limit.
    fn start_or_escalate_cases(
        &self,
        origin: HubId,
        withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
        now: UnixSeconds,
        recent: &mut RecentWithdrawals,
        update: &mut Update,
    ) -> Result<CasesByLeaf, StoreError> {
        // The suppression list keeps withdrawn content from being published again.
        let copies = withdrawn.iter().filter_map(|(withdrawal, copy)| Some((copy.as_ref()?, withdrawal.class)));
        update.rows.extend(suppression::build_pending_rows(copies));

        let mut cases = CasesByLeaf::new();
        for (withdrawal, copy) in withdrawn {
            // The existing case of a withdrawn leaf, from the current batch or else from the store.
            let existing = match cases.get(&(withdrawal.log, withdrawal.index)) {
                Some(case) => Some(case.clone()),
                None => WithdrawalCase::get(&self.store, &withdrawal.log, withdrawal.index)?,
            };

            let case = match existing {
                Some(existing) => escalate_case(existing, &withdrawal),
                None => {
                    self.acknowledge_and_dequeue(&withdrawal.log, withdrawal.index, copy.as_ref(), update)?;
                    Some(build_case(origin, &withdrawal, copy.as_ref(), now))
                }
            };
            let Some(case) = case else { continue };

            self.exclude_withdrawn_copy(&case, update)?;
            recent.count_case(&case, now);
            cases.insert((withdrawal.log, withdrawal.index), case);
        }
        Ok(cases)
    }

    /// Tells the suppression list, the destruction and the cascade to derived objects that there are new cases.
    fn wake_background_tasks(&self) {
        self.publisher.suppressions().flag_pending_withdrawals();
        self.due.notify_one();
        self.cascading.notify_one();
        self.revision.fetch_add(1, Ordering::SeqCst);
    }

    /// States that a received copy is no longer served, and drops the work on a leaf that has not been opened yet.
    pub(super) fn acknowledge_and_dequeue(
        &self,
        log: &LogId,
        index: LeafIndex,
        copy: Option<&ObjectRecord>,
        update: &mut Update,
    ) -> Result<(), StoreError> {
        if copy.is_some_and(|copy| copy.origin != self.log.me)
            && let Some(entry) = find_entry(&self.store, log, index)?
        {
            let target = LeafRef { log: *log, index, leaf: entry.leaf.hash() };
            update.statements.push(codec::encode(&SlotStatement::Ack { target, at: self.log.now() }));
        }
        self.store.queues.remove_inbox(log, index)
    }

    /// An own version ends with all before it, also with the copies that a restored hub gets back later.
    pub(crate) fn exclude_withdrawn_copy(&self, case: &WithdrawalCase, update: &mut Update) -> Result<(), StoreError> {
        let Some(copy) = case.object else { return Ok(()) };
        let cause = Cause::Withdrawn(strength(case.class.0));

        // An imported version may return, and a stricter version withdraws from some hubs only.
        let is_doubtful = case.class.0 == Class::SourceProtection && case.awaits_confirmation();
        if case.origin == self.log.me && !is_doubtful && !Table::Imports.open(&self.store).contains(copy.uuid)? {
            self.serving.exclude_own(copy.uuid, copy.version, cause, update);
        }
        update.exclude(copy, cause);
        Ok(())
    }

    pub(super) fn open_case_and_cascade(&self, case: &WithdrawalCase, update: &mut Update) {
        update.open_case(case);
        self.queue_cascade_for_case(case, update);
    }

    /// Adds to `update` the cases that a restore has undone. It needs no peer.
    pub(crate) fn reopen_cases(&self, cases: Vec<WithdrawalCase>, update: &mut Update) -> Result<(), StoreError> {
        let known_logs = BTreeSet::from_iter(self.store.logs.logs()?.into_iter().map(|log| log.id));
        let cases = cases.into_iter().filter(|case| known_logs.contains(&case.log));
        let latest = CasesByLeaf::from_iter(cases.map(|case| ((case.log, case.index), case)));

        let mut copies = Vec::new();
        for mut case in latest.into_values() {
            // What came after the backup returns only with its log, which has the withdrawal too.
            let copy = case.load_copy(&self.store)?;
            let is_rebuilt = case.origin == self.log.me && case.object.is_some();
            if copy.is_none() && (is_rebuilt || find_entry(&self.store, &case.log, case.index)?.is_none()) {
                continue;
            }

            if WithdrawalCase::get(&self.store, &case.log, case.index)?.is_none() {
                self.acknowledge_and_dequeue(&case.log, case.index, copy.as_ref(), update)?;
            }
            case.object = copy.as_ref().map(|copy| copy.object);
            case.destroyed.take_if(|_| copy.as_ref().is_some_and(|copy| copy.data_key.is_some()));

            self.exclude_withdrawn_copy(&case, update)?;
            self.open_case_and_cascade(&case, update);
            copies.extend(copy.map(|copy| (copy, case.class.0)));
        }

        update.rows.extend(suppression::build_pending_rows(copies.iter().map(|(copy, class)| (copy, *class))));
        self.wake_background_tasks();
        Ok(())
    }

    /// Adds the stored open cases of the same origin and partner to a batch.
    fn add_open_cases_to_batch(
        &self,
        origin: HubId,
        partner: Option<ConsortiumId>,
        batch: &mut CasesByLeaf,
    ) -> Result<(), StoreError> {
        for case in self.list_open_cases()? {
            if case.origin == origin && self.find_import_partner(origin, case.object)? == partner {
                batch.entry((case.log, case.index)).or_insert(case);
            }
        }
        Ok(())
    }

    /// The partner that a copy came from, if this hub imported it.
    pub(super) fn find_import_partner(
        &self,
        origin: HubId,
        copy: Option<ObjectRef>,
    ) -> Result<Option<ConsortiumId>, StoreError> {
        if origin != self.log.me {
            return Ok(None);
        }

        let Some(copy) = copy else { return Ok(None) };
        Ok(self.catalog.load_import_record(&copy.uuid)?.map(|import| import.partner))
    }

    pub(super) fn load_leaf_of_copy(&self, record: &ObjectRecord) -> Result<LeafRef, StoreError> {
        let ObjectRef { log, index, .. } = record.object;
        Ok(LeafRef { log, index, leaf: self.store.logs.entry(&log, index)?.leaf.hash() })
    }

    /// Extends received withdrawals to the other copies of each withdrawn version, and to those of earlier
    /// versions. An owner that was restored from a backup may not know all copies that it sent.
    pub(super) fn extend_to_other_copies(
        &self,
        mut withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
    ) -> Result<Vec<(LoggedWithdrawal, Option<ObjectRecord>)>, StoreError> {
        let to_key = |withdrawal: &LoggedWithdrawal| (withdrawal.log, withdrawal.index, withdrawal.class);
        let already_withdrawn = BTreeSet::from_iter(withdrawn.iter().map(|(withdrawal, _)| to_key(withdrawal)));

        // By object, because a feed is withdrawn with thousands of editions.
        for versions in self.group_by_object(&withdrawn)?.values() {
            for (withdrawal, copy) in self.find_covered_copies(versions)? {
                if !already_withdrawn.contains(&to_key(&withdrawal)) {
                    withdrawn.push((withdrawal, Some(copy)));
                }
            }
        }
        Ok(withdrawn)
    }

    /// Resolves withdrawals to their versions, for each object and class.
    fn group_by_object(
        &self,
        withdrawn: &[(LoggedWithdrawal, Option<ObjectRecord>)],
    ) -> Result<BTreeMap<(ObjectUuid, Class), WithdrawnVersions>, StoreError> {
        let mut by_object = BTreeMap::<_, WithdrawnVersions>::new();
        for (withdrawal, _) in withdrawn {
            let Some(viewed) = self.find_version_of_view(&withdrawal.log, withdrawal.index)? else { continue };

            // An imported version may be released again, so its withdrawal covers only the view that it names.
            if !viewed.may_return {
                let versions = by_object.entry((viewed.uuid, withdrawal.class)).or_default();
                versions.insert(viewed.version, (viewed, *withdrawal));
            }
        }
        Ok(by_object)
    }

    /// The stored copies that the withdrawal of these versions covers, each with a withdrawal of its own leaf.
    fn find_covered_copies(
        &self,
        versions: &WithdrawnVersions,
    ) -> Result<Vec<(LoggedWithdrawal, ObjectRecord)>, StoreError> {
        let Some((newest, withdrawal)) = versions.values().next_back() else { return Ok(Vec::new()) };
        let servable = self.catalog.list_servable_versions(&newest.uuid)?;

        // A stricter version uses this class for selected views, and leaves other outdated versions alone.
        let is_selective = withdrawal.class == Class::SourceProtection;

        let mut covered = Vec::new();
        for copy in self.store.catalog.object_records(&newest.uuid)? {
            let ObjectRef { version, log, index, .. } = copy.object;
            let is_in_scope = !is_selective || versions.contains_key(&version) || servable.contains(&version);
            if is_in_scope && newest.covers(&copy) {
                covered.push((LoggedWithdrawal { log, index, ..*withdrawal }, copy));
            }
        }
        Ok(covered)
    }

    /// Whether readers get a copy of the version at a leaf, or of an earlier one. Every reader starts from the current version.
    pub(super) fn serves_version_or_earlier(&self, log: &LogId, index: LeafIndex) -> Result<bool, StoreError> {
        let Some(viewed) = self.find_version_of_view(log, index)? else { return Ok(false) };
        let Some(served) = self.catalog.current_version(&viewed.uuid)?.live() else { return Ok(false) };

        let is_later_release = served.object.log != *log || served.object.index > index;
        let has_returned = viewed.may_return && is_later_release && served.object.version == viewed.version;
        Ok(viewed.covers(&served) && !has_returned)
    }

    fn find_version_of_view(&self, log: &LogId, index: LeafIndex) -> Result<Option<ViewedVersion>, StoreError> {
        let opening = self.store.logs.opening(log, index).or_else(StoreError::empty_if_unknown_log)?;
        let Some(opening) = opening else { return Ok(None) };
        let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(None) };

        let snapshot = self.log.membership.snapshot();
        Ok(snapshot.roster.hub_by_log(log).map(|hub| ViewedVersion {
            uuid: share.uuid,
            version: share.version,
            origin: hub.id,
            may_return: share.origin_proof.is_some(),
        }))
    }

    /// Whether nothing of a case may be deleted now, unless a person confirms it.
    pub(super) fn is_destruction_paused(&self, case: &WithdrawalCase) -> bool {
        if case.awaits_confirmation() {
            return true;
        }

        // The owner dates its withdrawals, so those from before a breach cannot be told from the others.
        case.origin != self.log.me
            && case.is_unconfirmed_destruction()
            && self.log.membership.snapshot().may_be_compromised(&case.origin)
    }

    /// Whether the envelope of a case is here, and stays until a person confirms its destruction.
    pub(super) fn keeps_envelope(&self, case: &WithdrawalCase) -> Result<bool, StoreError> {
        if !self.is_destruction_paused(case) {
            return Ok(false);
        }
        let Some(envelope) = self.find_envelope_digest(case)? else { return Ok(false) };
        self.store.envelopes.holds_envelope(&envelope)
    }

    /// Counts, for each other hub, the envelopes without a copy that it has withdrawn and that wait for a person.
    pub fn count_kept_envelopes(&self) -> Result<BTreeMap<HubId, u64>, StoreError> {
        let mut counts = BTreeMap::<HubId, u64>::new();
        for case in self.list_open_cases()? {
            if case.lacks_copy() && case.origin != self.log.me && self.keeps_envelope(&case)? {
                *counts.entry(case.origin).or_default() += 1;
            }
        }
        Ok(counts)
    }

    /// The cases in which `hub` has asked for the destruction of a remaining copy or envelope, and nobody has confirmed that.
    pub(crate) fn list_pending_destructions(&self, hub: &HubId) -> Result<Vec<WithdrawalCase>, StoreError> {
        let mut cases = self.list_open_cases()?;
        cases.retain(|case| case.origin == *hub && case.is_unconfirmed_destruction());
        Ok(cases)
    }

    /// Makes those cases wait for a person even when the hub is trusted again.
    pub(crate) fn require_confirmation_of_pending_destructions(&self, hub: &HubId) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let mut update = Update::default();
        for case in self.list_pending_destructions(hub)? {
            update.open_case(&WithdrawalCase { is_mass: true, ..case });
        }
        self.serving.apply(update)
    }
}

/// The case for the first withdrawal of a leaf.
fn build_case(
    origin: HubId,
    withdrawal: &LoggedWithdrawal,
    copy: Option<&ObjectRecord>,
    now: UnixSeconds,
) -> WithdrawalCase {
    let LoggedWithdrawal { log, index, class, at, needs_person } = *withdrawal;
    WithdrawalCase {
        origin,
        log,
        index,
        object: copy.map(|copy| copy.object),
        class: WithdrawCode(class),
        since: at,
        is_mass: needs_person,
        is_confirmed: false,
        destroyed: copy.is_some_and(|copy| copy.data_key.is_none()).then_some(now),
    }
}

/// The case after a repeated withdrawal. `None` if that has no effect: the copy is gone, or the class is no stronger.
fn escalate_case(case: WithdrawalCase, withdrawal: &LoggedWithdrawal) -> Option<WithdrawalCase> {
    if case.destroyed.is_some() || !is_stronger_class(withdrawal.class, case.class.0) {
        return None;
    }

    // A deadline that is running is not extended.
    let since = if case.class.0 == Class::SourceProtection { case.since } else { withdrawal.at };
    Some(WithdrawalCase { class: WithdrawCode(withdrawal.class), since, ..case })
}

/// The version that a received view belongs to.
struct ViewedVersion {
    uuid: ObjectUuid,
    version: ObjectVersion,
    origin: HubId,
    /// An imported version may be released again after its withdrawal.
    may_return: bool,
}

impl ViewedVersion {
    /// Whether a copy is of this version or an earlier one. Another hub's object with the same UUID is not.
    fn covers(&self, copy: &ObjectRecord) -> bool {
        copy.origin == self.origin && copy.object.version <= self.version
    }
}

/// The versions of one object that are withdrawn with one class.
type WithdrawnVersions = BTreeMap<ObjectVersion, (ViewedVersion, LoggedWithdrawal)>;

/// Deletions that one hub or partner requested within the window. Uses the local clock, as an attacker could backdate leaves.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct RecentWithdrawals {
    /// Objects, so that one with many versions counts once.
    #[n(0)]
    objects: Vec<(UnixSeconds, ObjectUuid)>,
    /// Envelopes that this hub only relays.
    #[n(1)]
    envelopes: Vec<UnixSeconds>,
    /// Relayed envelopes of the class error, which include superseded ones. Absent in the rows of releases up to 0.4.0.
    #[n(2)]
    corrections: Option<Vec<UnixSeconds>>,
}

impl RecentWithdrawals {
    fn load(store: &Store, origin: &str, now: UnixSeconds) -> Result<Self, StoreError> {
        let mut recent: Self = Table::RecentWithdrawals.open(store).get_cbor(origin)?.unwrap_or_default();
        recent.objects.retain(|(at, _)| at.0.saturating_add(WINDOW_S) > now.0);
        recent.envelopes.retain(|at| at.0.saturating_add(WINDOW_S) > now.0);
        recent.corrections.get_or_insert_default().retain(|at| at.0.saturating_add(WINDOW_S) > now.0);
        Ok(recent)
    }

    fn count_case(&mut self, case: &WithdrawalCase, now: UnixSeconds) {
        match &case.object {
            None if case.class.0 == Class::Error => push_bounded(self.corrections.get_or_insert_default(), now),
            None => push_bounded(&mut self.envelopes, now),
            Some(object)
                if case.class.0 != Class::Error && self.objects.iter().all(|(_, uuid)| *uuid != object.uuid) =>
            {
                push_bounded(&mut self.objects, (now, object.uuid));
            }
            Some(_) => {}
        }
    }

    /// Whether too many objects are to be destroyed.
    fn exceeds_mass_limit(&self, log_size: u64) -> bool {
        self.objects.len() as u64 > daily_limit(log_size)
    }

    /// Whether a case needs confirmation. Relayed envelopes count separately, so that routine corrections never delay an erasure.
    fn requires_confirmation(&self, case: &WithdrawalCase, log_size: u64) -> bool {
        match case.object {
            Some(_) => case.class.0 != Class::Error && self.exceeds_mass_limit(log_size),
            None if case.class.0 == Class::Error => {
                self.corrections.as_ref().map_or(0, Vec::len) as u64 > daily_limit(log_size)
            }
            None => self.envelopes.len() as u64 > daily_limit(log_size),
        }
    }
}

fn daily_limit(log_size: u64) -> u64 {
    (log_size / 100).clamp(LIMIT_MIN, LIMIT_MAX)
}

/// Appends an item, keeping only as many as are needed to detect that the limit is exceeded.
fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if list.len() as u64 > LIMIT_MAX {
        list.remove(0);
    }
    list.push(item);
}
