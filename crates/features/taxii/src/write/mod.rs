//! Adds and deletes objects for accounts and pollers. Every call blocks, and must run on a blocking thread of the runtime.

mod add;
mod delete;
mod envelope;
mod status;

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::Account;
use cresset_hub::access::AccountId;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::intake::{IntakeOptions, prepare_document, prepare_validated_bundle};
use cresset_hub::publish::response::PublishedObject;
use cresset_hub::publish::submit::ReleaseRequest;
use cresset_hub::publish::{OwnershipClaim, Publisher};
use cresset_hub::tables::{Table, TableRows};
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::Warning;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::read::{StixDocumentView, StixRepository};

pub(crate) use add::AddObjectsResult;
pub(crate) use envelope::{ENVELOPE_BYTES_MAX, Envelope};
pub(crate) use status::{StatusResource, TaxiiStatusStore};

/// A hash of an object's `id` and `modified`.
type StixVersionHash = [u8; 16];

type Result<T, E = ServiceError> = std::result::Result<T, E>;

const OWNER_BYTES_MAX: usize = 256;

/// Who added a document. Only its organisation can delete from it.
#[derive(Clone, Copy, Encode, Decode)]
#[cbor(map)]
struct DocumentOwnerRecord {
    #[n(0)]
    organisation: ObjectUuid,
    /// The author, who sees the whole document regardless of markings when deleting from it.
    #[n(1)]
    account: AccountId,
}

/// A normalised STIX bundle that is about to be stored.
struct DraftBundle {
    uuid: ObjectUuid,
    native: Arc<Vec<u8>>,
    parameters: PublishParameters,
    objects: usize,
}

/// Which preparation steps a STIX bundle needs.
#[derive(Clone, Copy)]
enum IntakeSteps {
    /// Validate, assign a version, and apply this label to objects that state no TLP.
    Full(Option<Tlp>),
    /// Only assign a version, because the objects are already validated.
    Numbering,
    /// No steps: the objects are validated, and the bundle will not be stored.
    None,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BundleReleaseMode {
    /// Published after an operator's review.
    AfterReview,
    /// Published under policy, after the configured hold window (a delay that allows cancelling).
    AfterHold,
    /// Published under policy without delay; for content that was published before.
    AtOnce,
}

/// Publishes, submits and withdraws documents.
pub(crate) struct TaxiiWriter {
    library: Arc<StixRepository>,
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    owners: TableRows,
    /// Object fingerprints by document, as recorded by release 0.2.0. `destroyed` caches those of destroyed documents.
    contents: TableRows,
    destroyed: OnceLock<HashSet<StixVersionHash>>,
    /// Serialises deletions. Two concurrent ones in a document would each republish the object that the other deletes.
    deleting: Mutex<()>,
}

impl TaxiiWriter {
    pub(crate) fn new(context: &GatewayContext, library: Arc<StixRepository>) -> Self {
        Self {
            library,
            publisher: context.publisher.clone(),
            withdrawals: context.withdrawals.clone(),
            owners: context.storage.open(Table::TaxiiOwners),
            contents: context.storage.open(Table::TaxiiContents),
            destroyed: OnceLock::new(),
            deleting: Mutex::default(),
        }
    }

    fn load_owner(&self, document: &ObjectUuid) -> Result<Option<DocumentOwnerRecord>, StoreError> {
        Ok(self.owners.get(document.hyphenated())?.and_then(|row| codec::decode(&row, OWNER_BYTES_MAX).ok()))
    }

    /// The document's owner, if it is the account's organisation. If a restore lost the record, a UUID that this hub derived for
    /// the organisation proves ownership.
    fn find_owner_in_same_organisation(
        &self,
        by: &Account,
        document: &ObjectUuid,
    ) -> Result<Option<DocumentOwnerRecord>, StoreError> {
        let organisation = by.organisation.uuid;
        // The adding account is unknown after a restore, so nobody gets author access.
        let restored = || DocumentOwnerRecord { organisation, account: AccountId::from_connector_name("") };
        let minted = || self.publisher.was_minted_for(document, &organisation).then(restored);
        Ok(self.load_owner(document)?.or_else(minted).filter(|owner| owner.organisation == organisation))
    }

    /// Bundles validated objects in order to parse them or compute their markings. The bundle is never stored.
    fn build_trial_draft(&self, objects: &[&str], label: Option<Tlp>) -> Result<DraftBundle> {
        let intake = if label.is_some() { IntakeSteps::Full(label) } else { IntakeSteps::None };
        self.build_draft(&ObjectUuid([0; 16]), objects, intake, PublishParameters::default())
    }

    /// Builds a bundle with a random id. A content-derived id would let recipients of a part confirm guesses about the rest.
    fn build_draft(
        &self,
        organisation: &ObjectUuid,
        objects: &[&str],
        intake: IntakeSteps,
        terms: PublishParameters,
    ) -> Result<DraftBundle> {
        let id = uuid::Uuid::from_bytes(self.publisher.mint_uuid(organisation).0);
        let bundle = format!(r#"{{"type":"bundle","id":"bundle--{id}","objects":[{}]}}"#, objects.join(","));
        let uuid = ObjectUuid(id.into_bytes());

        let format = self.publisher.find_format(Some(STIX_MEDIA_TYPE));
        let (native, amendments) = match intake {
            IntakeSteps::Full(label) => {
                let options = IntakeOptions { label, ..IntakeOptions::default() };
                prepare_document(&self.publisher, format, bundle.into_bytes(), options, None)?
            }
            IntakeSteps::Numbering => (prepare_validated_bundle(&self.publisher, uuid, &bundle)?, Default::default()),
            IntakeSteps::None => (bundle.into_bytes(), Default::default()),
        };

        let media_type = Some(STIX_MEDIA_TYPE.to_owned());
        let order = PublishParameters { media_type, amendments, ..terms };
        Ok(DraftBundle { uuid, native: Arc::new(native), parameters: order, objects: objects.len() })
    }

    fn parse_draft(&self, draft: &DraftBundle) -> Result<CtiObject> {
        Ok(self.publisher.parse_stix(&draft.native, &[])?)
    }

    /// A draft as it would be published after the documents in `without` are withdrawn; never to be served.
    fn build_draft_view(&self, draft: &DraftBundle, without: &[ObjectUuid]) -> Result<VerifiedView> {
        // This Merkle tree is never stored, so its seed need not be secret.
        let seed = AttributeSeed::new([0; 32]);
        let view = VerifiedView::of_own(self.publisher.parse_stix(&draft.native, without)?, Suite::Hybrid2026, seed);
        view.map_err(|_| ServiceError::internal("a STIX bundle cannot be read"))
    }

    /// The objects of a draft with the markings that they would be published under; never to be served.
    fn preview_markings(&self, draft: &DraftBundle, without: &[ObjectUuid]) -> Result<StixDocumentView> {
        let document = StixDocumentView::from_view(&self.library.formats, &self.build_draft_view(draft, without)?);
        document.ok_or_else(|| ServiceError::internal("a STIX bundle cannot be rebuilt"))
    }

    fn claim_ownership(&self, organisation: ObjectUuid, draft: &DraftBundle) -> Result<()> {
        let claim = OwnershipClaim { organisation, object: draft.uuid, media_type: STIX_MEDIA_TYPE, version: None };
        self.publisher.claim_object(&claim)
    }

    /// Publishes a prepared STIX bundle, or queues it for an operator's review if `release` says so or it turns out
    /// to need approval. Returns a reason for the client if the bundle is published but no other hub receives it,
    /// and otherwise `None`.
    fn publish_or_submit(
        &self,
        account: &Account,
        owner: DocumentOwnerRecord,
        draft: &DraftBundle,
        release: BundleReleaseMode,
    ) -> Result<Option<String>> {
        // Record the owner first, so that a crash cannot leave a document without one.
        self.owners.set_cbor(draft.uuid.hyphenated(), &owner)?;
        self.claim_ownership(owner.organisation, draft)?;

        if release != BundleReleaseMode::AfterReview {
            let parameters = PublishParameters { account: Some(account.user_number()), ..draft.parameters.clone() };
            let mut request = ReleaseRequest::unattended(draft.native.clone(), parameters);

            // The hold is a delay in which a publish can be cancelled. Zero skips it, and `None` takes the hub's
            // default.
            request.hold_s = if release == BundleReleaseMode::AtOnce { Some(0) } else { None };
            match Handle::current().block_on(self.publisher.release_or_hold(request)) {
                Ok(response) => return Ok(response.objects.into_iter().find_map(disclosable_withholding_reason)),

                // What cannot be published without a person goes to the review queue below.
                Err(error) if error.kind == ErrorKind::Invalid => tracing::info!(%error, "a STIX bundle needs review"),
                Err(error) => return Err(error),
            }
        }

        // Queue the bundle, under a title that tells the operator what it is.
        let version = self.parse_draft(draft)?.version;
        let title = format!("{} STIX objects over TAXII", draft.objects);
        let new = account.describe_contribution(STIX_MEDIA_TYPE, (draft.uuid, version), title);
        self.publisher.submit_contribution(new, &draft.native)?;
        Ok(None)
    }
}

/// Why no other hub receives a document, unless the reason would reveal a stored object that the author may not see.
fn disclosable_withholding_reason(published: PublishedObject) -> Option<String> {
    if published.warnings.contains(&Warning::RestrictedByStored.to_string()) {
        return None;
    }
    published.not_released.map(|unreleased| unreleased.reason)
}
