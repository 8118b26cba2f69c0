//! Expands a stored patch, and passes its whole view through the usual verification and admission.

use cresset_protocol::object::patch::Patch;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use zeroize::Zeroizing;

use super::open::AudienceKeys;
use super::payload::DecryptionOutcome;
use super::{
    IngestOutcome, IngestService, ReceiveError, ReceivedBody, ReceivedEnvelope, WholeView, inbox, open,
    receive_envelope,
};
use crate::catalog::ownership::is_locally_redacted_copy;

/// A decrypted patch with its envelope.
pub(crate) struct OpenedPatch {
    pub(crate) patch: Patch,
    object: ObjectRef,
    received: ReceivedEnvelope,
}

impl OpenedPatch {
    /// `None` if the leaf needs nothing more, or is back with the inbox because its key is lost.
    pub(crate) fn load(ingest: &IngestService, object: ObjectRef) -> Result<Option<Self>, ReceiveError> {
        let received = inbox::load_envelope(ingest, &object.log, object.index)?;
        let keys = AudienceKeys::load(ingest, std::slice::from_ref(&received));
        Ok(match open::open_envelope(ingest, &keys, &received)? {
            DecryptionOutcome::Patch(_, patch) => Some(Self { patch: *patch, object, received }),
            _ => None,
        })
    }

    /// The whole view's payload, or `None` without a usable base.
    pub(crate) fn reconstruct_whole_payload(&self, ingest: &IngestService) -> Result<Option<WholeView>, StoreError> {
        for record in ingest.store.catalog.object_records(&self.object.uuid)? {
            if !self.is_usable_base(ingest, &record) {
                continue;
            }

            let (base_payload, base_units) = match ingest.catalog.preload_base_version(&record.object) {
                Some(base) => (Some(base.payload), Some(base.units)),
                None => (ingest.catalog.load_payload_if_readable(&record.object)?, None),
            };
            if let Some(payload) = base_payload.and_then(|base| self.patch.expand(&Zeroizing::new(base))) {
                return Ok(Some(WholeView { payload, base_units }));
            }
        }
        Ok(None)
    }

    /// Whether a stored copy is the version that the patch applies to, with nothing erased from it.
    fn is_usable_base(&self, ingest: &IngestService, record: &ObjectRecord) -> bool {
        let base = self.patch.base;
        let is_base_version = record.object.log == self.object.log && record.object.version == base.version;

        // This hub's own copy is at its RELEASE leaf, and serves as the base of an unredacted view.
        let is_base_view = record.object.index == base.index || record.origin == ingest.me;
        is_base_version && is_base_view && !is_locally_redacted_copy(record)
    }

    /// Handles the envelope as if it held `whole`, which must be the patch's target.
    pub(crate) fn ingest_reconstructed_payload(
        self,
        ingest: &IngestService,
        whole: WholeView,
    ) -> Result<IngestOutcome, ReceiveError> {
        let body = ReceivedBody::Expanded(self.received.digest(), self.received.body.len(), Box::new(whole));
        receive_envelope(ingest, ReceivedEnvelope { body, ..self.received })
    }
}
