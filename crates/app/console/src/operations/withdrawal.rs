//! Withdrawals, limited to objects that the person may see or was allowed to see.

use std::sync::Arc;

use cresset_control::inbox::find_user_name;
use cresset_control::withdrawals::WithdrawalService;
use cresset_control::withdrawals::types::{
    ConfirmDestructionRequest, CopyState, OwnWithdrawal, ReceivedWithdrawal, WithdrawRequest,
};
use cresset_gateway::accounts::Accounts;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::{self, Class, WithdrawalRecord, class_name};
use cresset_protocol::ids::{HubId, ObjectUuid};

use super::caller::{derive_reader_user_number, identify_caller};

/// Withdraws objects, and reports the receipts received so far.
pub(crate) struct WithdrawalRegister {
    pub(super) accounts: Arc<Accounts>,
    pub(super) hub: HubId,
    pub(super) recalls: WithdrawalService,
    pub(super) withdrawals: Arc<withdrawal::Withdrawals>,
}

impl WithdrawalRegister {
    /// Withdraws every version of an object of this hub that the reader sees.
    pub(crate) fn withdraw(
        &self,
        reader: &Reader<'_>,
        object: &ObjectUuid,
        class: Class,
        reason: &str,
    ) -> Result<(), ServiceError> {
        // `decide_grant_uncached` also accepts an object that is already withdrawn, whose withdrawal can be raised to a stricter class.
        let is_own_and_visible = match reader.list_version_handles(object)?.pop() {
            Some(newest) if newest.origin == self.hub => reader.with_red().decide_grant_uncached(&newest)?.is_some(),
            _ => false,
        };
        if !is_own_and_visible && self.find_lost_version(reader, object)?.is_none() {
            return Err(ServiceError::not_found_with_message(
                "this hub has published no such object that your account may see",
            ));
        }

        let class = class_name(class).to_owned();
        let request = WithdrawRequest {
            object: object.hyphenated(),
            class,
            reason: reason.to_owned(),
            now: false,
            dry_run: false,
        };
        self.recalls.withdraw(identify_caller(reader), request).map(drop)
    }

    /// The newest version of an own object, if a restore has lost its content while recipients keep theirs. Policy has no units
    /// to check, so only a person who is cleared for TLP:RED gets it.
    pub(crate) fn find_lost_version(
        &self,
        reader: &Reader<'_>,
        object: &ObjectUuid,
    ) -> Result<Option<ObjectHandle>, ServiceError> {
        if !reader.principal().client.cleared {
            return Ok(None);
        }

        let newest = reader.list_version_handles(object)?.pop();
        Ok(newest.filter(|newest| newest.origin == self.hub && newest.units == 0))
    }

    /// The objects that would be withdrawn with one, including hidden ones.
    pub(crate) fn list_derived_objects(&self, object: &ObjectUuid) -> Result<Vec<ObjectUuid>, ServiceError> {
        Ok(self.withdrawals.list_derived_objects(object)?.into_iter().collect())
    }

    /// Lists this hub's withdrawals that the reader may see, newest first.
    pub(crate) fn list_own_withdrawals(
        &self,
        reader: &Reader<'_>,
        limit: usize,
    ) -> Result<Vec<OwnWithdrawal>, ServiceError> {
        let mut records = self.withdrawals.list_records()?;
        records.sort_by_key(|record| std::cmp::Reverse(record.at));
        records
            .iter()
            .filter_map(|record| self.describe_own_withdrawal_if_visible(reader, record).transpose())
            .take(limit)
            .collect()
    }

    /// Lists other hubs' withdrawals, newest first and each object once.
    pub(crate) fn list_received(
        &self,
        reader: &Reader<'_>,
        limit: usize,
    ) -> Result<Vec<ReceivedWithdrawal>, ServiceError> {
        let mut cases = self.withdrawals.list_cases()?;
        cases.retain(|case| case.origin != self.hub);
        cases.sort_by_key(|case| std::cmp::Reverse(case.since));

        let mut received: Vec<ReceivedWithdrawal> = Vec::new();
        for object in cases.iter().filter_map(|case| case.object) {
            if received.len() >= limit {
                break;
            }
            let name = object.uuid.hyphenated();
            if received.iter().all(|known| known.object != name) {
                received.extend(self.find_received(reader, &object.uuid)?);
            }
        }
        Ok(received)
    }

    /// This hub's withdrawal of one object; `None` if there is none, or the reader could not see the object.
    pub(crate) fn find_own_withdrawal(
        &self,
        reader: &Reader<'_>,
        object: &ObjectUuid,
    ) -> Result<Option<OwnWithdrawal>, ServiceError> {
        let Some(recall) = self.withdrawals.find_record(object)? else { return Ok(None) };
        self.describe_own_withdrawal_if_visible(reader, &recall)
    }

    /// Another hub's withdrawal of one object; `None` if there is none, or the reader could not see the object.
    pub(crate) fn find_received(
        &self,
        reader: &Reader<'_>,
        object: &ObjectUuid,
    ) -> Result<Option<ReceivedWithdrawal>, ServiceError> {
        if !self.was_visible_to(reader, object)? {
            return Ok(None);
        }
        let cases = self.withdrawals.list_cases_of_object(object)?.into_iter().filter(|case| case.origin != self.hub);
        Ok(self.recalls.merge_cases_by_object(cases)?.pop())
    }

    pub(crate) fn is_under_legal_hold(&self, object: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(self.withdrawals.find_legal_hold(object)?.is_some())
    }

    /// Destroys this hub's copy of a withdrawn object that the reader could see.
    pub(crate) fn destroy_copy(
        &self,
        reader: &Reader<'_>,
        object: &ObjectUuid,
        reason: Option<String>,
    ) -> Result<(), ServiceError> {
        let copy = match self.find_own_withdrawal(reader, object)? {
            Some(own) => own.here,
            None => self.find_received(reader, object)?.map(|received| received.here),
        };
        let copy = copy.ok_or_else(|| ServiceError::not_found_with_message("this hub has no such withdrawn copy"))?;
        if copy.state == CopyState::Held {
            return Err(ServiceError::usage_error("the copy is under a legal hold")
                .with_hint("release the hold first, with `cresset object legal-hold remove`"));
        }

        let request = ConfirmDestructionRequest { object: Some(object.hyphenated()), from: None, reason };
        self.recalls.confirm_destruction(identify_caller(reader), request).map(drop)
    }

    fn describe_own_withdrawal_if_visible(
        &self,
        reader: &Reader<'_>,
        recall: &WithdrawalRecord,
    ) -> Result<Option<OwnWithdrawal>, ServiceError> {
        let by = recall.by.strip_prefix("user ").and_then(|number| number.parse().ok());
        if by != Some(derive_reader_user_number(reader)) && !self.was_visible_to(reader, &recall.uuid)? {
            return Ok(None);
        }
        let own = self.recalls.describe_own_withdrawal(recall)?;
        let by = by.map_or(own.by, |user| find_user_name(&self.accounts, user));
        Ok(Some(OwnWithdrawal { by, ..own }))
    }

    /// Whether policy allowed the reader to see the newest version. A destroyed object has no marking left to check, so it requires
    /// TLP:RED clearance.
    fn was_visible_to(&self, reader: &Reader<'_>, object: &ObjectUuid) -> Result<bool, ServiceError> {
        let Some(newest) = reader.list_version_handles(object)?.pop() else { return Ok(false) };
        if reader.with_red().decide_grant_uncached(&newest)?.is_some()
            || self.find_lost_version(reader, object)?.is_some()
        {
            return Ok(true);
        }
        let cases = self.withdrawals.list_cases_of_object(object)?;
        let is_destroyed = cases.iter().any(|case| case.object == Some(newest.object) && case.destroyed.is_some());
        Ok(is_destroyed && reader.principal().client.cleared)
    }
}
