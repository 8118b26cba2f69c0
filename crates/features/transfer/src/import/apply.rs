//! Applies a verified transfer file.
//!
//! First the file's number is stored as missing, together with the updated object histories. Then the hub withdraws and
//! publishes, which is idempotent. Only then is the number marked as imported. A crash or error in between thus leaves
//! a file that is applied again, or a gap that a resend fills, and no older file can undo the changes.
//!
//! A sender that was restored from backup identifies some withdrawals only by digest. Files may arrive in any order.
//!
//! A roster entry must authorise this hub to import a partner's files (specification section 18.1).

use std::collections::BTreeMap;

use cresset_federation::{Partner, Partners, PartnersError, PublicationDigest, Transfer, TransferDenial, Withdrawal};
use cresset_gateway::HubInfo;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::error::ServiceError;
use cresset_hub::imports::{ImportOutcome, ImportService, ImportSource};
use cresset_hub::withdrawal::Class;
use cresset_protocol::ids::{GroupId, HubId, ObjectUuid};
use cresset_protocol::membership::RosterChain;

use super::state::{
    FileNumbering, FilePosition, ImportChanges, ObjectImportHistory, PartnerImportState, PartnerStore,
    PublicationState, SenderState, history_row_key, publication_row_key, push_evicting_oldest,
};
use super::status::{SkippedObject, split_hint};

const CHUNK: usize = 1_024;
/// Maximum number of skipped objects in the status. The service log lists all.
const SKIPPED_MAX: usize = 100;

pub(super) struct Importer<'a> {
    pub(super) hub: &'a HubInfo,
    pub(super) imports: &'a ImportService,
    pub(super) agreement: &'a ImportAgreement,
    pub(super) amber_to: Option<&'a str>,
    pub(super) rows: &'a PartnerStore,
}

impl Importer<'_> {
    /// Applies a verified file from a partner consortium: updates what is known of its members, carries out its
    /// withdrawals and publishes its objects here. Files may arrive twice or out of order. Withdrawals are applied
    /// even if the objects fail, and after an error the file must be kept for a retry.
    pub(super) fn apply_file(&self, mut file: Transfer) -> Result<(), ServiceError> {
        let mut state = self.rows.load_state()?;
        let number = file.number;
        let sender = state.senders.entry(file.sender.hub.to_string()).or_default();
        sender.domain.clone_from(&file.sender.domain);

        // While another of our hubs was assigned to this partner, this one skipped its objects. If the assignment has
        // come back, those files count as missing.
        if !self.agreement.is_replaced
            && let Some(first) = sender.left_out_from.take()
        {
            sender.numbering.mark_missing_from(first);
        }

        // Each sender numbers its files, which tells a new or missing file from a duplicate.
        let is_needed = sender.numbering.mark_missing_unless_imported(number, file.time.0);
        let mut changes =
            if is_needed { self.convert_and_filter_file_items(&mut file, sender)? } else { ImportChanges::default() };

        // Even a duplicate can bring rosters and suspensions. A new file is stored as missing until its items are
        // applied, so that a crash leaves a gap for a resend to fill.
        self.update_member_exclusions(&file)?;

        // With the state, store the partner's member lists (`chain`) and the latest signed states of its logs
        // (`heads`).
        changes.chain = file.chain_changed.then_some(&file.chain);
        changes.heads = Some(&file.heads);
        self.rows.save_state_and_changes(&state, changes)?;

        if is_needed { self.apply_items_and_record_file(file, state) } else { Ok(()) }
    }

    /// Reduces a new file to the items that are to be applied, and returns the records to store for them.
    fn convert_and_filter_file_items(
        &self,
        file: &mut Transfer,
        sender: &mut SenderState,
    ) -> Result<ImportChanges<'static>, ServiceError> {
        if self.agreement.is_replaced && !file.objects.is_empty() {
            // A replaced hub imports no objects. Withdraw its copies, as the new versions may have
            // stricter markings.
            for object in file.objects.drain(..) {
                file.withdrawals.push(Withdrawal::new(object.share.uuid, object.share.version, Class::Error));
            }
            sender.left_out_from = Some(sender.left_out_from.unwrap_or(file.number).min(file.number));
        }

        // Files can arrive out of order, and an older one must not undo a newer one.
        let position =
            FilePosition { sender: file.sender.hub, run: sender.numbering.run, number: file.number, time: file.time.0 };
        let publications = resolve_withdrawals_and_filter_objects(self.rows, file, position)?;
        let histories = self.drop_superseded_items(file, position, &sender.numbering)?;
        Ok(ImportChanges { publications, histories, ..ImportChanges::default() })
    }

    /// Stores which of the partner's hubs are excluded, according to the file's rosters and suspensions.
    fn update_member_exclusions(&self, file: &Transfer) -> Result<(), ServiceError> {
        let stored = self.rows.load_members()?;
        let mut members = stored.clone();
        if let Err(error) = members.apply_rosters_and_suspensions(&file.chain, &file.suspensions, self.hub.now()) {
            tracing::warn!(partner = self.agreement.partner.name, %error, "cannot update the suspensions of a partner's hubs");
        }

        if members != stored {
            self.rows.set_members(&members)?;
        }
        Ok(())
    }

    /// Applies a file's withdrawals, publishes its objects, and then marks the file as imported.
    fn apply_items_and_record_file(
        &self,
        mut file: Transfer,
        mut state: PartnerImportState,
    ) -> Result<(), ServiceError> {
        // Officers can renew an agreement or a roster. A file with objects that are barred until then stays marked as
        // missing, to prompt a resend.
        let is_temporary = |barred| matches!(barred, TransferDenial::Ended | TransferDenial::RosterExpired);
        let is_complete = !file.objects.iter().any(|object| object.barred.is_some_and(is_temporary));

        let result = self
            .apply_withdrawals(&file.withdrawals, &mut state)
            .and_then(|()| self.publish_objects(&mut file, &mut state));
        if result.is_err() {
            // Save the counters, because a retry would skip the completed work without counting it.
            self.rows.save_state_and_changes(&state, ImportChanges::default())?;
            return result;
        }

        let number = file.number;
        let numbering = &mut state.senders.entry(file.sender.hub.to_string()).or_default().numbering;
        if is_complete {
            numbering.mark_imported(number..=number);
        }
        if let Some(fills) = file.fills {
            // This file completes a resend, which replaces earlier files.
            numbering.mark_imported(fills.first..=fills.last.min(number.saturating_sub(1)));
        }

        state.totals.files += 1;
        state.last_imported = Some(self.hub.now().0);
        self.rows.save_state_and_changes(&state, ImportChanges::default())
    }

    /// Removes items that a later file has superseded, and returns the changed histories.
    fn drop_superseded_items(
        &self,
        file: &mut Transfer,
        position: FilePosition,
        numbering: &FileNumbering,
    ) -> Result<BTreeMap<ObjectUuid, ObjectImportHistory>, ServiceError> {
        let mut changed = BTreeMap::new();

        // Drop a withdrawal if it changes nothing, and narrow it if a later file has sent a version again.
        for withdrawals in std::mem::take(&mut file.withdrawals).chunks(CHUNK) {
            let _prefetch = self.rows.values.prefetch(withdrawals.iter().map(|item| history_row_key(&item.uuid)));
            for withdrawal in withdrawals {
                let record =
                    |history: &mut ObjectImportHistory| history.add_withdrawal(position, withdrawal, numbering);
                if let Some(version) = self.update_history(&mut changed, withdrawal.uuid, record)? {
                    file.withdrawals.push(Withdrawal { version, ..*withdrawal });
                }
            }
        }

        // Drop an object if a later file has replaced or withdrawn it.
        let _prefetch =
            self.rows.values.prefetch(file.objects.iter().map(|object| history_row_key(&object.share.uuid)));
        for object in std::mem::take(&mut file.objects) {
            let record = |history: &mut ObjectImportHistory| {
                history.record_version_unless_superseded(position, object.share.version).then_some(())
            };
            if self.update_history(&mut changed, object.share.uuid, record)?.is_some() {
                file.objects.push(object);
            }
        }
        Ok(changed)
    }

    /// Applies `change` to an object's history. `change` returns `None` if it made no change.
    fn update_history<T>(
        &self,
        changed: &mut BTreeMap<ObjectUuid, ObjectImportHistory>,
        uuid: ObjectUuid,
        change: impl FnOnce(&mut ObjectImportHistory) -> Option<T>,
    ) -> Result<Option<T>, ServiceError> {
        if let Some(known) = changed.get_mut(&uuid) {
            return Ok(change(known));
        }
        let mut history = self.rows.load_history(&uuid)?;
        let result = change(&mut history);
        if result.is_some() {
            changed.insert(uuid, history);
        }
        Ok(result)
    }

    /// Tries every withdrawal, even if some fail.
    fn apply_withdrawals(
        &self,
        withdrawals: &[Withdrawal],
        state: &mut PartnerImportState,
    ) -> Result<(), ServiceError> {
        let mut outcome = Ok(());
        for Withdrawal { uuid, version, class } in withdrawals {
            match self.imports.withdraw(&self.agreement.partner.consortium, uuid, *version, class.0) {
                Ok(took_back) => state.totals.withdrawals += u64::from(took_back),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Takes the objects out of a partner consortium's file, publishes them at this hub, and counts them in
    /// `state`. Fails, so that the file is retried, if the sending hub is suspended or an object cannot be imported
    /// yet.
    fn publish_objects(&self, file: &mut Transfer, state: &mut PartnerImportState) -> Result<(), ServiceError> {
        let objects = std::mem::take(&mut file.objects);
        if objects.is_empty() {
            return Ok(());
        }

        if let Some(suspension) = self.rows.load_members()?.exclusion_reason(&file.sender.hub, self.hub.now()) {
            return Err(ServiceError::retryable_error(suspension).with_hint(
                "the file's objects are imported when the suspension ends; delete the file to prevent that",
            ));
        }

        // The operator may have named a sharing group for the partner's TLP:AMBER content.
        let amber_to = self.amber_to.map(|setting| self.resolve_group(setting)).transpose()?;

        // Our other hubs need the partner's rosters (signed member lists) to verify where the objects come from, unless
        // all the objects are barred anyway.
        if objects.iter().any(|object| object.barred.is_none()) {
            self.imports.publish_partner_rosters(&file.chain)?;
        }

        let source =
            ImportSource { partner: &self.agreement.partner, chain: &file.chain, sender: file.sender.hub, amber_to };

        // The import consumes the objects, so keep their ids to match them with the outcomes.
        let uuids = Vec::from_iter(objects.iter().map(|object| object.share.uuid));
        let outcomes = self.imports.import(&source, objects)?;
        self.record_outcomes(state, file.number, uuids, outcomes)
    }

    /// Records in `state` what became of the objects in a partner's file, for the operator's status: counts those
    /// imported, and lists those skipped with the reason. `outcomes` has one entry for each of `uuids`, in order.
    /// Fails if any object must be tried again, so that the whole file is retried.
    fn record_outcomes(
        &self,
        state: &mut PartnerImportState,
        file_number: u64,
        uuids: Vec<ObjectUuid>,
        outcomes: Vec<ImportOutcome>,
    ) -> Result<(), ServiceError> {
        let mut skipped = Vec::new();
        let mut retry_cause = None;
        for (uuid, outcome) in uuids.into_iter().zip(outcomes) {
            match outcome {
                // Stored, whether or not policy lets it go on to other hubs.
                ImportOutcome::Published | ImportOutcome::StaysHere => state.totals.objects += 1,

                // This version or a newer one is here already.
                ImportOutcome::Unchanged | ImportOutcome::Older => {}

                ImportOutcome::OtherOwner => skipped.push((uuid, "this UUID has another owner here".to_owned())),
                ImportOutcome::Refused(cause) | ImportOutcome::Suppressed(cause) => skipped.push((uuid, cause)),
                ImportOutcome::RetryLater(cause) => retry_cause = Some(cause),
            }
        }

        // Return before the skipped objects are recorded, because the retry would record them again.
        if let Some(cause) = retry_cause {
            return Err(match split_hint(&cause) {
                (message, Some(hint)) => ServiceError::retryable_error(message).with_hint(hint),
                (message, None) => ServiceError::retryable_error(message),
            });
        }
        for (uuid, cause) in skipped {
            let uuid = uuid.hyphenated();
            tracing::warn!(
                partner = self.agreement.partner.name,
                file = file_number,
                uuid,
                cause,
                "skipped an object in a transfer file"
            );
            state.totals.skipped += 1;
            push_evicting_oldest(&mut state.skipped, SkippedObject { uuid, file: file_number, cause }, SKIPPED_MAX);
        }
        Ok(())
    }

    fn resolve_group(&self, setting: &str) -> Result<GroupId, ServiceError> {
        let membership = self.hub.membership();
        let id = setting.parse::<GroupId>().ok();
        let mut named = membership.groups.values().filter(|group| group.name == setting || Some(group.id) == id);
        match (named.next(), named.next()) {
            (Some(group), None) => Ok(group.id),
            _ => Err(ServiceError::usage_error(format!(
                "unknown or ambiguous sharing group `{setting}` in `amber_to`"
            ))
            .with_hint(
                "set `amber_to` in [[transfer_in]] to the name or id of one of this hub's groups, and reload the hub",
            )),
        }
    }
}

/// Resolves digest-only withdrawals of known objects, and drops objects that a later file has withdrawn by digest. Returns the rows
/// to store.
fn resolve_withdrawals_and_filter_objects(
    store: &PartnerStore,
    file: &mut Transfer,
    position: FilePosition,
) -> Result<BTreeMap<PublicationDigest, PublicationState>, ServiceError> {
    let mut changed = BTreeMap::new();
    resolve_withdrawals_by_digest(store, file, position, &mut changed)?;

    // Keep each object and record its digest, unless a later file has already withdrawn or delivered it.
    let _prefetch =
        store.values.prefetch(file.objects.iter().map(|object| publication_row_key(&object.publication_digest())));
    for object in std::mem::take(&mut file.objects) {
        let digest = object.publication_digest();
        match store.load_publication(&digest)? {
            Some(PublicationState::Withdrawn(other_file) | PublicationState::Arrived(other_file, ..))
                if other_file.is_after(&position) => {}
            _ => {
                changed.insert(digest, PublicationState::Arrived(position, object.share.uuid, object.share.version));
                file.objects.push(object);
            }
        }
    }
    Ok(changed)
}

/// Resolves a partner's blind withdrawals. A sender that was restored from backup may have to take back an object
/// that it knows only by digest. If that object has arrived here, an ordinary withdrawal is added to `file`. An
/// unknown digest goes into `changed` with this file's `position`, for the caller to store.
fn resolve_withdrawals_by_digest(
    store: &PartnerStore,
    file: &mut Transfer,
    position: FilePosition,
    changed: &mut BTreeMap<PublicationDigest, PublicationState>,
) -> Result<(), ServiceError> {
    for withdrawals in file.blind_withdrawals.chunks(CHUNK) {
        // Load each chunk's rows in one read.
        let _prefetch = store.values.prefetch(withdrawals.iter().map(|blind| publication_row_key(&blind.publication)));
        for blind in withdrawals {
            match store.load_publication(&blind.publication)? {
                // The digest is known, so this becomes an ordinary withdrawal, unless the version was sent again.
                Some(PublicationState::Arrived(other_file, uuid, version))
                    if !store.load_history(&uuid)?.was_sent_after(other_file, version) =>
                {
                    file.withdrawals.push(Withdrawal { uuid, version, class: blind.class });
                }

                // Already recorded as withdrawn, or sent again since.
                Some(_) => {}
                // Remember the withdrawal, in case the object's file arrives late.
                None => {
                    changed.insert(blind.publication, PublicationState::Withdrawn(position));
                }
            }
        }
    }
    Ok(())
}

#[derive(PartialEq, Eq)]
pub(super) struct ImportAgreement {
    /// The current agreement, with this hub as the local endpoint.
    pub(super) partner: Partner,
    /// Whether the roster now assigns the partner to another hub. This hub then accepts only withdrawals of its earlier imports.
    is_replaced: bool,
}

impl ImportAgreement {
    /// Finds the roster's entry for partner `name`. Fails unless it names this hub, or a hub that has replaced this
    /// one.
    pub(super) fn find(
        chain: &RosterChain,
        name: &str,
        me: HubId,
        storage: &GatewayStorage,
    ) -> Result<Self, ServiceError> {
        let error = match Partners::find_usable_entry(chain, name, &me) {
            Ok(partner) => return Ok(Self { partner, is_replaced: false }),
            Err(error) => error,
        };

        // If the roster names another hub, this one counts as replaced only if it has imported files before.
        let partners = Partners::from_chain(chain).unwrap_or_default();
        if matches!(error, PartnersError::OtherHub { .. })
            && let Some(listed) = partners.find_by_name(name)
            && !PartnerStore::new(storage, listed.consortium).load_state()?.senders.is_empty()
        {
            let partner = Partner { hub: me, ..listed.clone() };
            partner.check(chain.effective().body()).map_err(|error| {
                ServiceError::usage_error(error)
                    .with_hint("a replaced hub accepts withdrawals only while it is active and keeps its role")
            })?;
            return Ok(Self { partner, is_replaced: true });
        }

        Err(ServiceError::usage_error(error)
            .with_hint("officers list a partner with `cresset-pki roster next --partner`"))
    }
}
