//! Contributions: documents that accounts submit for an operator to publish.

pub mod commands;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::{Operation, Routes};
use cresset_gateway::accounts::Accounts;
use cresset_gateway::submissions::{Submission, SubmissionQueue};
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{PublishResponse, UnitLabel};
use cresset_hub::publish::{Publisher, parse_and_mark_single_object};
use cresset_misp::contributions::{
    ContributionList, ContributionSummary, Contributions, PublishContribution, RefuseContribution,
};
use cresset_provenance::queues::QueueNumber;
use serde::{Deserialize, Serialize};

use crate::objects::label_unit;
use crate::review::cases::format_unit_value;

/// Lists, publishes and rejects contributions.
#[derive(Clone)]
pub struct ContributionService {
    pub(super) log: Arc<LocalLog>,
    pub(super) publisher: Arc<Publisher>,
    /// The queue of contributed MISP events.
    pub(super) contributions: Arc<Contributions>,
    /// The queue of contributions in other formats. Ids are unique across both queues.
    pub(super) submissions: Arc<SubmissionQueue>,
    pub(super) action_log: OperatorActionLog,
}

/// Response: what accounts of the national side handed in for an operator.
const LIST: Operation<(), ContributionList> = Operation::get("/v1/contributions");

/// Response: one contribution with its units, its document, and the stored objects and STIX ids that it `replaces`.
const SHOW: Operation<(), ContributionResponse> = Operation::get("/v1/contributions/{id}");

/// Request: `{"id": 7}`, `group`, `to`, `dry_run`.
/// Response: publishes it, as `POST /v1/publish` does.
const PUBLISH: Operation<PublishContribution, PublishResponse> = Operation::post("/v1/contributions/publish");

/// Request: `{"id": 7, "reason": "..."}`.
/// Response: refuses it; the author of a MISP event reads the reason, and a document of another format (`media_type` in
/// the list) is destroyed.
const REFUSE: Operation<RefuseContribution, ContributionSummary> = Operation::post("/v1/contributions/refuse");

pub(crate) fn routes(submissions: ContributionService, accounts: Arc<Accounts>) -> Router {
    Routes::new((submissions, accounts))
        .blocking(LIST, |(submissions, accounts), _, ()| submissions.list_contributions(accounts))
        .blocking(SHOW, |(submissions, accounts), call, ()| submissions.load_contribution(accounts, call.number()?))
        .awaiting(PUBLISH, async |(submissions, _), call, request| {
            Ok(submissions.publish_contribution(call.caller, request).await?)
        })
        .blocking(REFUSE, |(submissions, accounts), call, request| {
            submissions.refuse_contribution(accounts, call.caller, request)
        })
        .finish()
}

impl ContributionService {
    /// Lists the pending contributions, oldest first.
    pub fn list_contributions(&self, accounts: &Accounts) -> Result<ContributionList, ServiceError> {
        let mut contributions = self.contributions.summarise_submitted(accounts)?;
        for (number, submission) in self.submissions.list_pending()? {
            contributions.push(self.summarise_submission(accounts, number, submission)?);
        }
        contributions.sort_by_key(|one| (one.since, one.id));
        Ok(ContributionList { contributions })
    }

    /// Returns a contribution with its document and units.
    pub fn load_contribution(&self, accounts: &Accounts, id: u64) -> Result<ContributionResponse, ServiceError> {
        let (mut summary, native) = self.load_summary_and_document(accounts, id)?;
        let replaces = self.find_objects_replaced_by(accounts, &summary, &native)?;
        summary.taken |= replaces.iter().any(|replaced| replaced.foreign);
        let format = self.publisher.find_format(summary.media_type.as_deref());
        let object = parse_and_mark_single_object(&self.publisher, format, &native)?;
        let units = object.units.iter().enumerate();
        let units = units.map(|(at, unit)| ContributedUnit {
            unit: label_unit(at, &unit),
            value: format_unit_value(format.schema(), &unit),
        });
        let native = String::from_utf8(native).map_err(ServiceError::integrity_error)?;
        Ok(ContributionResponse { summary, units: units.collect(), native, replaces })
    }

    /// Lists the stored objects that publishing a contribution would overwrite, so that an operator sees this before
    /// approving it. A contribution is a document (`native`) from an account that may not publish directly. Each
    /// result has its owner's name, and is `foreign` if the contributor may not change it.
    fn find_objects_replaced_by(
        &self,
        accounts: &Accounts,
        summary: &ContributionSummary,
        native: &[u8],
    ) -> Result<Vec<ReplacedObject>, ServiceError> {
        // Find the contributing organisation. MISP events wait elsewhere, and are not found in this queue.
        let submission = self.submissions.get(QueueNumber(summary.id))?;
        let contributor = submission.map(|submission| Owner::Organisation(submission.organisation));

        // Owners are stored as ids, so prepare to look up their names.
        let accounts = accounts.snapshot();
        let membership = self.log.membership.snapshot();
        let organisation_names: BTreeMap<_, _> =
            accounts.all().map(|account| (account.organisation.uuid, &account.organisation.name)).collect();

        let mut replaced = Vec::new();
        for content in self.publisher.find_replaced_content(summary.media_type.as_deref(), native)? {
            let owner = match content.owner {
                Owner::Operator => "this hub's operators".to_owned(),
                Owner::Hub(id) => membership.roster.hub(&id).map_or_else(|| id.to_string(), |hub| hub.domain.clone()),
                Owner::Organisation(uuid) => match organisation_names.get(&uuid) {
                    Some(&name) => name.clone(),
                    None => "a polled source or former account".to_owned(),
                },
            };
            let foreign = match contributor {
                Some(contributor) => !contributor.may_change(content.owner),
                // A MISP event replaces only itself, and its summary already says whether someone else owns it.
                None => summary.taken,
            };
            replaced.push(ReplacedObject { id: content.id, object: content.object.hyphenated(), owner, foreign });
        }
        Ok(replaced)
    }

    /// Returns a contribution with its unparsed document.
    pub fn load_summary_and_document(
        &self,
        accounts: &Accounts,
        id: u64,
    ) -> Result<(ContributionSummary, Vec<u8>), ServiceError> {
        let number = QueueNumber(id);
        Ok(match self.submissions.get(number)? {
            Some(submission) => {
                (self.summarise_submission(accounts, number, submission)?, self.submissions.read_document(number)?)
            }
            None => self.contributions.load_submission(accounts, id)?,
        })
    }

    /// Publishes a contribution like any other document.
    pub async fn publish_contribution(
        &self,
        caller: Caller,
        request: PublishContribution,
    ) -> Result<PublishResponse, ServiceError> {
        let PublishContribution { id, group, to, dry_run } = request;
        let query = PublishQuery { group, to, dry_run, ..PublishQuery::default() };
        let (report, accepted) = if self.submissions.get(QueueNumber(id))?.is_some() {
            self.submissions.publish(caller.uid, QueueNumber(id), query).await?
        } else {
            self.contributions.publish(caller.uid, id, query).await?
        };

        if let Some((uid, event)) = caller.uid.zip(accepted) {
            let action = format!("publish contribution {id} ({})", event.hyphenated());
            self.action_log.record_action(uid, action, String::new());
        }
        Ok(report)
    }

    /// Rejects a contribution. The author of a MISP event can read the reason; any other document is destroyed.
    pub fn refuse_contribution(
        &self,
        accounts: &Accounts,
        caller: Caller,
        request: RefuseContribution,
    ) -> Result<ContributionSummary, ServiceError> {
        let uid = caller.require_uid()?;
        let reason = validate_operator_reason(request.reason)?;
        let number = QueueNumber(request.id);
        let refused = match self.submissions.get(number)? {
            Some(submission) => {
                self.submissions.reject_and_destroy(number)?;
                self.summarise_submission(accounts, number, submission)?
            }
            None => self.contributions.reject_submission(accounts, request.id, reason.clone())?,
        };
        self.action_log.record_action(uid, format!("refuse contribution {} ({})", refused.id, refused.event), reason);
        Ok(refused)
    }

    fn summarise_submission(
        &self,
        accounts: &Accounts,
        number: QueueNumber,
        submission: Submission,
    ) -> Result<ContributionSummary, ServiceError> {
        let accounts = accounts.snapshot();
        let account = accounts.get(&submission.account);
        Ok(ContributionSummary {
            id: number.0,
            event: submission.object.hyphenated(),
            version: submission.version.0,
            account: account.map_or_else(|| submission.account.to_string(), |account| account.name.clone()),
            organisation: account.map(|account| account.organisation.name.clone()).unwrap_or_default(),
            since: submission.since.0,
            taken: self.submissions.conflicts_with_other_owner(number, &submission)?,
            title: submission.title,
            media_type: Some(submission.media_type),
        })
    }
}

/// A submitted document that awaits an operator's decision (`GET /v1/contributions/{id}`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionResponse {
    /// The contribution's metadata.
    pub summary: ContributionSummary,
    /// The document's units (its separately labelled parts), with the markings that a release would use.
    pub units: Vec<ContributedUnit>,
    /// The document.
    pub native: String,
    /// The stored objects and STIX objects that it would replace.
    #[serde(default)]
    pub replaces: Vec<ReplacedObject>,
}

/// A stored object that a contribution would replace with a new version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplacedObject {
    /// Its STIX id, or the UUID of a whole object.
    pub id: String,
    /// UUID of the stored object that contains it.
    pub object: String,
    /// Display name of its owner.
    pub owner: String,
    /// Whether the owner is not the contributor, in which case the contribution cannot be published.
    pub foreign: bool,
}

/// A unit of a contribution, with its value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributedUnit {
    /// Position, TLP label and type of the unit.
    pub unit: UnitLabel,
    pub value: String,
}
