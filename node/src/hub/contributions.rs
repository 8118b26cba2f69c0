//! Operators review what accounts have submitted. Their decisions go to the access log.

use cresset_gateway::accounts::Accounts;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::contributions::{ContributionList, ContributionSummary, PublishContribution, RefuseContribution};

use super::brake::reason_of;
use super::review::value;
use super::{Hub, label};
use crate::api::brake::OrderRecord;
use crate::api::contributions::{ContributedUnit, ContributionAnswer};
use crate::api::socket::Caller;
use crate::api::types::GateWord;

impl Hub {
    /// Everything that waits for an operator.
    pub(crate) fn contributions(&self, accounts: &Accounts) -> Result<ContributionList, ServiceError> {
        Ok(self.parts.contributions.waiting(accounts)?)
    }

    /// One of them with its document.
    pub(crate) fn contribution(&self, accounts: &Accounts, id: u64) -> Result<ContributionAnswer, ServiceError> {
        let (summary, native) = self.parts.contributions.inspect(accounts, id)?;
        let object = self.parts.publisher.parse_one(&native)?;
        let units = object.units.iter().enumerate();
        let units = units.map(|(at, unit)| ContributedUnit { unit: label(at, &unit), value: value(&unit) });
        let native = String::from_utf8(native).map_err(|error| ServiceError::integrity(error.to_string()))?;
        Ok(ContributionAnswer { summary, units: units.collect(), native })
    }

    /// Publishes one like any other document.
    pub(crate) async fn publish_contribution(
        &self,
        caller: Caller,
        request: PublishContribution,
    ) -> Result<PublishAnswer, ServiceError> {
        let id = request.id;
        let (report, accepted) = self.parts.contributions.publish(caller.uid, request).await?;
        if let Some((uid, event)) = caller.uid.zip(accepted) {
            self.note_order(uid, format!("publish contribution {id} ({})", event.hyphenated()), String::new());
        }
        Ok(report)
    }

    /// Refuses one; its author reads the reason.
    pub(crate) fn refuse_contribution(
        &self,
        accounts: &Accounts,
        caller: Caller,
        request: RefuseContribution,
    ) -> Result<ContributionSummary, ServiceError> {
        let (uid, reason) = (caller.person()?, reason_of(request.reason)?);
        let refused = self.parts.contributions.refuse(accounts, request.id, reason.clone())?;
        self.note_order(uid, format!("refuse contribution {} ({})", refused.id, refused.event), reason);
        Ok(refused)
    }

    fn note_order(&self, uid: u32, order: String, reason: String) {
        self.record(OrderRecord { order, by: GateWord { uid, reason, at: self.parts.log.now().0 } });
    }
}
