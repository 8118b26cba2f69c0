//! What accounts of the national side handed in: operators look at it, and publish or refuse it.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::publish;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishAnswer;
use cresset_protocol::ids::ObjectUuid;

use super::brake::reason_of;
use super::review::value;
use super::{Hub, label};
use crate::api::brake::OrderRecord;
use crate::api::contributions::{
    ContributedUnit, ContributionAnswer, ContributionLine, ContributionsAnswer, PublishContribution, RefuseContribution,
};
use crate::api::socket::Caller;
use crate::api::types::GateWord;
use crate::national::accounts::Accounts;
use crate::national::contributions::{self, Contribution, Entry, State, Turn};

impl Hub {
    /// Everything that waits for an operator. What somebody still works on is nobody else's business.
    pub(crate) fn contributions(&self, accounts: &Accounts) -> Result<ContributionsAnswer, ServiceError> {
        let mut waiting = self.submitted()?;
        waiting.sort_by_key(|entry| (entry.of.since, entry.number));
        let contributions = waiting.iter().map(|entry| self.line(accounts, entry)).collect::<Result<_, _>>()?;
        Ok(ContributionsAnswer { contributions })
    }

    /// One of them with its document.
    pub(crate) fn contribution(&self, accounts: &Accounts, id: u64) -> Result<ContributionAnswer, ServiceError> {
        let entry = self.find_contribution(id)?;
        let native = self.contributed(&entry)?;
        let object = publish::read_one(&self.parts.publisher, &native)?;
        let units = object.units.iter().enumerate();
        let units = units.map(|(at, unit)| ContributedUnit { unit: label(at, &unit), value: value(&unit) });
        let native = String::from_utf8(native).map_err(|error| ServiceError::integrity(error.to_string()))?;
        Ok(ContributionAnswer { summary: self.line(accounts, &entry)?, units: units.collect(), native })
    }

    /// Publishes one as any other document: policy, second person and hold window decide.
    pub(crate) async fn publish_contribution(
        &self,
        caller: Caller,
        request: PublishContribution,
    ) -> Result<PublishAnswer, ServiceError> {
        let PublishContribution { id, group, to, dry_run } = request;
        let event = self.find_contribution(id)?.of.event;
        let _turn = self.turn(event)?;
        // Its author may have changed it until now: then nothing has this number any more.
        let entry = self.find_contribution(id)?;
        let native = self.contributed(&entry)?;
        let query = PublishQuery { group, to, dry_run, ..PublishQuery::default() };
        if dry_run {
            return self.publish(caller, native, query).await;
        }
        let parts = self.parts.clone();
        if contributions::is_of_others(&parts, &event, &entry.of.organisation)? {
            return Err(ServiceError::usage("somebody else publishes this event already").hint(format!(
                "`cresset contribution refuse {id}`; its author may not see the other event, so do not tell of it"
            )));
        }
        // Whether it is put on hold shows when it is published, and its author goes on seeing it then.
        let copy = Arc::new(native.clone());
        let before = parts.contributions.claim(&parts.store, &entry.of)?;
        let answer = self.publish(caller, native, query).await;
        let is_on_hold = answer.as_ref().is_ok_and(|answer| answer.hold.is_some());
        let is_stored = |answer: &PublishAnswer| answer.objects.iter().any(|object| object.release.is_some());
        if !is_on_hold && !answer.as_ref().is_ok_and(is_stored) {
            parts.contributions.disclaim(&parts.store, &entry.of, before)?;
        } else {
            let released = Contribution { since: parts.log.now(), ..entry.of };
            let remember = move || contributions::released(&parts, released, is_on_hold, copy);
            tokio::task::spawn_blocking(remember).await.map_err(|_| ServiceError::internal("publishing stopped"))??;
            self.note_order(caller, format!("publish contribution {id} ({})", event.hyphenated()), String::new());
        }
        answer
    }

    /// Refuses one; its author reads the reason.
    pub(crate) fn refuse_contribution(
        &self,
        accounts: &Accounts,
        caller: Caller,
        request: RefuseContribution,
    ) -> Result<ContributionLine, ServiceError> {
        caller.person()?;
        let reason = reason_of(request.reason)?;
        let event = self.find_contribution(request.id)?.of.event;
        let _turn = self.turn(event)?;
        let entry = self.find_contribution(request.id)?;
        let parts = &self.parts;
        parts.contributions.stand(&parts.store, &entry, State::Refused(reason.clone()), parts.log.now())?;
        self.note_order(caller, format!("refuse contribution {} ({})", request.id, event.hyphenated()), reason);
        self.line(accounts, &entry)
    }

    /// How many wait for an operator.
    pub(super) fn contributions_waiting(&self) -> Result<u64, ServiceError> {
        Ok(self.submitted()?.len() as u64)
    }

    fn submitted(&self) -> Result<Vec<Entry>, ServiceError> {
        let parts = &self.parts;
        let submitted = parts.contributions.open(&parts.store, |of| of.state == State::Submitted)?;
        let settled = submitted.into_iter().filter_map(|entry| contributions::settle(parts, entry).transpose());
        let settled = settled.filter(|entry| entry.as_ref().map_or(true, |entry| entry.of.state == State::Submitted));
        Ok(settled.collect::<Result<_, _>>()?)
    }

    fn find_contribution(&self, id: u64) -> Result<Entry, ServiceError> {
        self.submitted()?.into_iter().find(|entry| entry.number.0 == id).ok_or_else(|| {
            ServiceError::not_found_text(format!("no contribution {id} waits"))
                .hint("`cresset contribution list` shows what does; what its author changed has a new number")
        })
    }

    fn contributed(&self, entry: &Entry) -> Result<Vec<u8>, ServiceError> {
        contributions::draft(&self.parts, entry)?.ok_or_else(|| ServiceError::not_found("its document"))
    }

    fn turn(&self, event: ObjectUuid) -> Result<Turn, ServiceError> {
        let busy = || {
            ServiceError::not_yet("its author is changing it").hint("look at `cresset contribution list` in a moment")
        };
        Turn::take(&self.parts, event).ok_or_else(busy)
    }

    fn line(&self, accounts: &Accounts, entry: &Entry) -> Result<ContributionLine, ServiceError> {
        let Contribution { event, version, title, organisation, account, since, .. } = &entry.of;
        let book = accounts.book();
        let known = book.all().find(|known| known.id == *account);
        Ok(ContributionLine {
            id: entry.number.0,
            event: event.hyphenated(),
            version: version.0,
            title: title.clone(),
            account: known.map_or_else(|| account.to_string(), |known| known.name.clone()),
            organisation: known.map(|known| known.organisation.name.clone()).unwrap_or_default(),
            since: since.0,
            taken: contributions::is_of_others(&self.parts, event, organisation)?,
        })
    }

    fn note_order(&self, caller: Caller, order: String, reason: String) {
        if let Some(uid) = caller.uid {
            self.record(OrderRecord { order, by: GateWord { uid, reason, at: self.parts.log.now().0 } });
        }
    }
}
