//! Reads one object of an incoming transfer file, and verifies its content and origin.

use std::io::Read;
use std::sync::Arc;

use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};

use crate::blind::PublicationDigest;
use crate::checkpoints::FileCheckpoints;
use crate::contents::{ObjectPreamble, PartReader, view_digest};
use crate::error::{DamagedFileError, FileError};
use crate::inclusion::LeafWithProof;
use crate::limits::{OBJECT_FRONT_BYTES_MAX, ORIGIN_SHARE_BYTES_MAX};
use crate::origin::{OriginProof, VerifiedOrigin, verify_origin};
use crate::partners::TransferDenial;
use crate::record::{ObjectItem, ProvenItem};

/// An object of a verified file.
pub struct TransferredObject {
    /// Describes the view as transferred, without parents or origin proof.
    pub share: PublishShare,
    /// The payload that the sender logged. It must still pass `object::view::verify` with the share.
    pub view: Vec<u8>,
    /// The hub that originally published the object.
    pub origin: VerifiedOrigin,
    /// The sender's Transfer record that lists it.
    pub record: ParentRef,
    /// Why the object must not be imported, or `None` if it may be.
    pub barred: Option<TransferDenial>,
    included: LeafWithProof,
    note: Arc<str>,
    item: Option<ProvenItem>,
}

impl TransferredObject {
    /// The digest by which a blind withdrawal identifies this object.
    pub fn publication_digest(&self) -> PublicationDigest {
        match self.item {
            Some(_) => PublicationDigest::from_root(&self.share.object_root),
            None => PublicationDigest::from_leaf(&self.origin.leaf.leaf),
        }
    }

    /// Builds the proof that the importer passes on with the object. Not stored, because it would copy the checkpoint per object.
    pub fn origin_proof(&self) -> OriginProof {
        let included = self.included.clone();
        let item = self.item.clone();
        OriginProof { consortium: self.origin.consortium, included, note: self.note.to_string(), item }
    }
}

impl std::fmt::Debug for TransferredObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TransferredObject({}, version {})", self.share.uuid, self.share.version)
    }
}

/// Reads the next object from a transfer file that another consortium has sent. Verifies that it is the one that
/// the sender logged as `item`, and which hub first published it (its origin). `record` is the sender's log entry
/// for this part of the file, and `proven` shows that `item` belongs to it.
pub(crate) fn read_and_verify_object(
    parts: &mut PartReader<impl Read>,
    item: &ObjectItem,
    record: &LeafWithProof,
    proven: &ProvenItem,
    checkpoints: &FileCheckpoints<'_>,
) -> Result<TransferredObject, FileError> {
    // Both the metadata (`share`) and the content (`view`) must match the logged digest.
    let preamble: ObjectPreamble = parts.read_item("an object's metadata", OBJECT_FRONT_BYTES_MAX)?;
    let view = parts.read_bytes("an object's content", OBJECT_BYTES_MAX as usize)?;
    let share = verify_logged_object(&preamble, &view, item)?;

    // Choose the evidence of origin. A forwarded object brings an entry of its publisher's log. For the sender's
    // own, the record of this transfer serves.
    let (included, origin_item) = match preamble.origin {
        Some(origin) => (origin, None),
        None => (record.clone(), Some(proven.clone())),
    };
    let origin_len = included.logged.opening.share.len() as u64;
    FileError::check_limit("bytes of an origin's publication record", origin_len, ORIGIN_SHARE_BYTES_MAX as u64)?;

    // Verify that entry against the signed state (checkpoint) of its log.
    let (checkpoint, note) = checkpoints.get(&included.logged.log)?;
    let origin = verify_origin(&share, checkpoint, &included, origin_item.as_ref())
        .map_err(|error| DamagedFileError::Origin(item.uuid, error))?;

    Ok(TransferredObject {
        share,
        view,
        origin,
        record: record.logged.to_parent_ref(),

        // Whether the object may be imported is decided later.
        barred: None,
        included,
        note: Arc::clone(note),
        item: origin_item,
    })
}

/// Checks that content, metadata and origin are all those of the logged `item`. Returns the parsed metadata.
fn verify_logged_object(
    preamble: &ObjectPreamble,
    view: &[u8],
    item: &ObjectItem,
) -> Result<PublishShare, DamagedFileError> {
    let share = PublishShare::from_bytes(&preamble.share).map_err(|_| DamagedFileError::Object(item.uuid))?;
    let origin_leaf = preamble.origin.as_ref().map(|origin| origin.logged.to_parent_ref());
    let is_logged = view_digest(&preamble.share, view) == item.view && origin_leaf == item.origin;
    let claims_ancestry = share.parents.is_some() || share.origin_proof.is_some();
    if !is_logged || !item.describes(&share) || claims_ancestry {
        return Err(DamagedFileError::Object(item.uuid));
    }
    Ok(share)
}
