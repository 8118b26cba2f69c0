//! TAXII status resources. They are stored encrypted, and reflect the document's current state when read.

use cresset_gateway::GatewayContext;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Result;
use super::add::AddObjectsResult;
use super::envelope::ObjectStatusDetail;

/// How long a status is kept; the specification asks for a day.
const KEPT_S: u64 = 7 * SECONDS_PER_DAY;
/// Key prefixes: receipts by account and id, and an index of receipts by expiry time.
const RECEIPTS: &str = "receipt/";
const EXPIRY: &str = "expiry/";
const EXPIRY_PAGE: usize = 256;

/// The status of a request to add objects.
#[derive(Serialize, ToSchema)]
#[schema(as = TaxiiStatus)]
pub(crate) struct StatusResource {
    id: String,
    /// `pending` while objects wait for an operator, a hold window or a signature, then `complete`.
    status: &'static str,
    request_timestamp: String,
    total_count: usize,
    success_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    successes: Vec<ObjectStatusDetail>,
    failure_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    failures: Vec<ObjectStatusDetail>,
    pending_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pendings: Vec<ObjectStatusDetail>,
    /// The UUID under which the hub holds the new objects, for its commands and its log.
    #[serde(skip_serializing_if = "Option::is_none")]
    x_cresset_object: Option<String>,
}

/// The statuses of recent requests. Only the account that made a request can read its status.
pub(crate) struct TaxiiStatusStore {
    context: GatewayContext,
    rows: TableRows,
}

impl TaxiiStatusStore {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), rows: context.storage.open(Table::TaxiiStatuses) }
    }

    pub(crate) fn store_receipt_and_build_status(
        &self,
        account: AccountId,
        receipt: AddObjectsResult,
    ) -> Result<StatusResource> {
        let id = Uuid::new_v4();
        let expires = self.context.hub.now().0.saturating_add(KEPT_S);
        let row = serde_json::to_vec(&receipt).map_err(|error| ServiceError::internal(error.to_string()))?;
        let name = format!("{account}/{id}");
        self.rows.commit_changes([
            (format!("{EXPIRY}{expires:016x}/{name}"), Some(Vec::new())),
            (format!("{RECEIPTS}{name}"), Some(row)),
        ])?;
        self.build_status(id, receipt)
    }

    pub(crate) fn load_current_status(&self, account: AccountId, id: Uuid) -> Result<Option<StatusResource>> {
        self.rows
            .get_json(format!("{RECEIPTS}{account}/{id}"))?
            .map(|receipt| self.build_status(id, receipt))
            .transpose()
    }

    /// Removes one batch of expired statuses.
    pub(crate) fn remove_expired(&self) -> Result<(), StoreError> {
        let now = format!("{:016x}", self.context.hub.confirmed_now().0);
        let mut changes = Vec::new();
        for (row, _) in self.rows.read_range(EXPIRY, "", EXPIRY_PAGE)?.into_iter().take_while(|(row, _)| *row < now) {
            changes.extend(row.split_once('/').map(|(_, name)| (format!("{RECEIPTS}{name}"), None)));
            changes.push((format!("{EXPIRY}{row}"), None));
        }
        if changes.is_empty() { Ok(()) } else { self.rows.commit_changes(changes) }
    }

    /// Builds the TAXII status resource with which a client follows its request to add objects. `receipt` is what
    /// was stored at the time of the request. The new objects may since have been approved or refused, so their
    /// state is looked up on each call.
    fn build_status(&self, id: Uuid, receipt: AddObjectsResult) -> Result<StatusResource> {
        // Objects that the hub already had count as successes from the start.
        let AddObjectsResult { requested, document, added, known: mut successes, mut failures, note } = receipt;
        let mut pendings = Vec::new();

        // The new objects were stored as one document, so they all go into the same list, depending on where it is
        // now.
        if let Some(uuid) = document.as_deref().and_then(|text| ObjectUuid::parse_hyphenated(text).ok()) {
            // Check in the order in which a document moves, so that a concurrent move is not missed.
            let publisher = &self.context.publisher;
            let (list, message) = if !publisher.review().find_contributions(&uuid)?.is_empty() {
                (&mut pendings, Some("The object waits for review by an operator of this hub."))
            } else if publisher.review().find_unsent(&uuid)?.is_some() {
                (&mut pendings, Some("The object waits at this hub, for its hold window, an approval or a signature."))
            } else if !publisher.list_known_versions(&uuid)?.is_empty() {
                (&mut successes, note.as_deref())
            } else {
                (&mut failures, Some("An operator of this hub refused or cancelled it."))
            };
            for detail in added {
                list.push(ObjectStatusDetail { message: message.map(str::to_owned), ..detail });
            }
        }

        Ok(StatusResource {
            id: id.to_string(),
            status: if pendings.is_empty() { "complete" } else { "pending" },
            request_timestamp: requested,
            total_count: successes.len() + failures.len() + pendings.len(),
            success_count: successes.len(),
            failure_count: failures.len(),
            pending_count: pendings.len(),
            successes,
            failures,
            pendings,

            // Our extension to TAXII: the UUID under which operators find the document.
            x_cresset_object: document,
        })
    }
}
