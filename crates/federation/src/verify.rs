//! Verifies an incoming transfer file completely before returning any of its content (spec 18.8).

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::{Country, HubId, LogId, RosterVersion, UnixSeconds};
use cresset_protocol::limits::{OBJECT_BYTES_MAX, ROSTER_BYTES_MAX, ROSTER_CHAIN_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{HubEntry, RosterBody, SignedRoster};
use cresset_protocol::membership::snapshot::RosterValidity;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use cresset_protocol::signing::SignatureVerifier;

use crate::cipher::DecryptingReader;
use crate::contents::{
    BlindWithdrawal, FileNumberRange, FileProofs, Manifest, ObjectPreamble, PartReader, PublicationDigest,
    manifest_digest, view_digest,
};
use crate::error::{DamagedFileError, FileError, ForeignFileError};
use crate::heads::PartnerLogHeads;
use crate::key::ReceiverKeyPair;
use crate::limits::{
    FILE_BLIND_WITHDRAWALS_MAX, FILE_ITEMS_MAX, FILE_LOGS_MAX, FILE_RECORDS_MAX, FILE_REPEATS_MAX,
    FILE_SUSPENSIONS_MAX, LOG_EARLIER_MAX, MANIFEST_BYTES_MAX, OBJECT_FRONT_BYTES_MAX, ORIGIN_SHARE_BYTES_MAX,
    PROOFS_BYTES_MAX,
};
use crate::origin::{LeafWithProof, OriginProof, PartnerCheckpoint, ProofError, VerifiedOrigin, verify_origin};
use crate::partners::{Partner, PartnerLinkKind, TransferDenial};
use crate::record::{ItemTree, ObjectItem, ProvenItem, ReceivingHub, TransferItem, TransferShare, Withdrawal};

/// What the importer knows before it reads a file.
#[derive(Clone, Copy)]
pub struct ImportContext<'a> {
    /// Our roster's entry, from `Partners::find_usable_entry`.
    pub partner: &'a Partner,
    /// The partner's roster chain, or `None` before the first import.
    pub chain: Option<&'a RosterChain>,
    /// The latest known checkpoint of each of the partner's logs.
    pub heads: &'a PartnerLogHeads,
    /// The current time.
    pub now: UnixSeconds,
    /// Verifies signatures.
    pub verifier: &'a dyn SignatureVerifier,
}

/// The hub that wrote a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendingHub {
    /// Its id in the partner's consortium.
    pub hub: HubId,
    pub country: Country,
    /// Its DNS name.
    pub domain: String,
}

/// A transfer file whose whole content has been verified against its sender's log.
#[derive(Debug)]
pub struct Transfer {
    /// The sending hub. If it is suspended, only the file's withdrawals may be applied.
    pub sender: SendingHub,
    /// Its number, from 1.
    pub number: u64,
    /// When it was closed, by the sender's clock.
    pub time: UnixSeconds,
    /// Digest of the manifest, which uniquely identifies the file.
    pub digest: [u8; 32],
    /// Earlier files that are no longer needed.
    pub fills: Option<FileNumberRange>,
    /// The partner's roster chain, including any versions that this file added.
    pub chain: RosterChain,
    /// Whether the file extended the chain. If so, the caller must store it.
    pub chain_changed: bool,
    /// The sender's current roster version, if it is unknown here. Verification succeeded without it.
    pub missing_roster: Option<RosterVersion>,
    /// The updated checkpoints of the partner's logs, which the caller must store.
    pub heads: PartnerLogHeads,
    /// New and repeated withdrawals. Apply them before the objects.
    pub withdrawals: Vec<Withdrawal>,
    /// Withdrawals of objects that a sender restored from backup may have sent.
    pub blind_withdrawals: Vec<BlindWithdrawal>,
    /// Officers' statements about the sender. Their signatures are not verified yet.
    pub suspensions: Vec<SignedSuspension>,
    /// Objects, in the sender's order.
    pub objects: Vec<TransferredObject>,
}

/// Decrypts and verifies a file. Its views are then in memory: at most 64 MiB, or one object.
///
/// # Errors
/// The first failed check of section 18.8 of the specification.
pub fn verify(file: impl Read, key: &ReceiverKeyPair, context: &ImportContext<'_>) -> Result<Transfer, FileError> {
    verify_plaintext(DecryptingReader::open(file, key)?, &key.receiver, context)
}

/// Verifies a decrypted transfer file, in which a hub of another consortium sends us objects and withdrawals. Its
/// manifest and objects must be proven against the sender's signed, append-only log. Returns the content, with the
/// updated knowledge of the partner for the caller to store, but nothing unless the whole file is valid.
pub fn verify_plaintext(
    plaintext: impl Read,
    receiver: &ReceivingHub,
    context: &ImportContext<'_>,
) -> Result<Transfer, FileError> {
    // The file starts with its table of contents (the manifest) and the Merkle proofs. Check their size limits
    // first.
    let mut parts = PartReader(plaintext);
    let (manifest, digest) = read_manifest(&mut parts, context.partner)?;
    let proofs: FileProofs = parts.read_item("the list of proofs", PROOFS_BYTES_MAX)?;
    check_counts(&manifest, &proofs)?;

    // Next come updates to the partner's roster, its signed list of hubs and keys, which we may need to verify the
    // rest.
    let (chain, chain_changed) = read_rosters_into_chain(&mut parts, &manifest, context)?;
    let roster = chain.effective();
    let missing_roster = (manifest.roster > roster.version()).then_some(manifest.roster);

    // Verify the checkpoints, the logs' signed sizes and roots. The sender must have logged exactly this manifest,
    // for this receiver.
    let checkpoints = FileCheckpoints::verify(&proofs, &roster, missing_roster, context.verifier)?;
    let (sender, share, trees) = verify_manifest_is_logged(&proofs, &manifest, &digest, &checkpoints)?;
    check_sender_and_receiver(sender, &share, receiver, &chain, context.partner)?;

    // Detect a rewritten log: compare each checkpoint with the known one, if the file proves a root at that size.
    let mut heads = context.heads.clone();
    for proof in &proofs.logs {
        let (checkpoint, _) = checkpoints.get(&proof.log)?;
        heads.verify_and_advance_head(checkpoint, &proof.earlier)?;
    }

    // Read and verify the objects, in the order in which the log records list them.
    let has_expired = roster.validity(context.now) == RosterValidity::Expired;
    let mut withdrawals = manifest.repeated;
    let mut objects = Vec::new();
    for ((audit, tree), record) in manifest.records.into_iter().zip(trees).zip(&proofs.records) {
        for proven in tree.attach_inclusion_proofs(audit.items) {
            match &proven.item {
                TransferItem::Withdrawal(withdrawal) => withdrawals.push(*withdrawal),
                TransferItem::Object(item) => {
                    objects.push(read_and_verify_object(&mut parts, item, record, &proven, &checkpoints)?);
                }
            }
        }
    }

    // An authentic object may still not be imported, for example if its label is too strict. Flag it without
    // failing the file.
    for object in &mut objects {
        object.barred = import_denial_reason(object, has_expired, context);
    }
    parts.read_and_check_padding()?;

    Ok(Transfer {
        sender: SendingHub { hub: sender.id, country: sender.country, domain: sender.domain.clone() },
        number: share.number,
        time: share.time,
        digest,
        fills: manifest.fills,
        chain,
        chain_changed,
        missing_roster,
        heads,
        withdrawals,
        blind_withdrawals: manifest.blind_withdrawals.unwrap_or_default(),
        suspensions: manifest.suspensions.unwrap_or_default(),
        objects,
    })
}

fn read_manifest(parts: &mut PartReader<impl Read>, partner: &Partner) -> Result<(Manifest, [u8; 32]), FileError> {
    const WHAT: &str = "the manifest";
    let bytes = parts.read_bytes(WHAT, MANIFEST_BYTES_MAX)?;
    let manifest: Manifest =
        codec::decode(&bytes, MANIFEST_BYTES_MAX).map_err(|error| DamagedFileError::Codec(WHAT, error))?;
    if manifest.consortium != partner.consortium {
        return Err(ForeignFileError::Consortium(manifest.consortium).into());
    }
    Ok((manifest, manifest_digest(&bytes)))
}

fn check_counts(manifest: &Manifest, proofs: &FileProofs) -> Result<(), FileError> {
    let items: usize = manifest.records.iter().map(|audit| audit.items.len()).sum();
    let earlier = proofs.logs.iter().map(|log| log.earlier.len()).max().unwrap_or(0);
    let counts = [
        ("roster versions", manifest.rosters.len(), ROSTER_CHAIN_MAX),
        ("records", manifest.records.len(), FILE_RECORDS_MAX),
        ("items", items, FILE_ITEMS_MAX),
        ("repeated withdrawals", manifest.repeated.len(), FILE_REPEATS_MAX),
        ("blind withdrawals", manifest.blind_withdrawals.as_ref().map_or(0, Vec::len), FILE_BLIND_WITHDRAWALS_MAX),
        ("suspensions", manifest.suspensions.as_ref().map_or(0, Vec::len), FILE_SUSPENSIONS_MAX),
        ("logs", proofs.logs.len(), FILE_LOGS_MAX),
        ("consistency proofs of one log", earlier, LOG_EARLIER_MAX),
    ];
    counts.into_iter().try_for_each(|(what, len, max)| FileError::check_limit(what, len as u64, max as u64))
}

/// Extends the known chain with the file's roster versions. Also returns whether the chain changed.
fn read_rosters_into_chain(
    parts: &mut PartReader<impl Read>,
    manifest: &Manifest,
    context: &ImportContext<'_>,
) -> Result<(RosterChain, bool), FileError> {
    let mut chain = context.chain.cloned();
    let mut changed = false;
    for digest in &manifest.rosters {
        let signed: SignedRoster = parts.read_item("a roster version", ROSTER_FRAME_BYTES_MAX)?;
        if roster_digest(&signed.body) != *digest {
            return Err(DamagedFileError::NotLogged("a roster version").into());
        }
        changed |= add_roster_unless_orphaned(&mut chain, &signed, context)?;
    }

    Ok((chain.ok_or(FileError::MissingRoster(RosterVersion(0)))?, changed))
}

/// Adds a roster version to the partner's chain, or founds the chain with it. Returns whether the chain changed.
fn add_roster_unless_orphaned(
    chain: &mut Option<RosterChain>,
    signed: &SignedRoster,
    context: &ImportContext<'_>,
) -> Result<bool, FileError> {
    match extend_or_create_chain(chain, signed, context) {
        Ok(changed) => Ok(changed),

        // The predecessors were in a lost file. Skip this version, as the rest of this file may not need it.
        Err(RosterError::Version { expected, found }) if found > expected => Ok(false),
        Err(RosterError::Predecessor) => Ok(false),

        // A wrong clock does not make the file damaged: it can be retried later.
        Err(RosterError::FromTheFuture { .. }) => {
            let body = codec::decode::<RosterBody>(&signed.body, ROSTER_BYTES_MAX);
            Err(FileError::EarlyRoster(body.map_or_default(|body| body.version)))
        }
        Err(error) => Err(DamagedFileError::Roster(error).into()),
    }
}

/// Offers a roster version to the chain, or founds the chain with it. Returns whether the version was new.
fn extend_or_create_chain(
    chain: &mut Option<RosterChain>,
    signed: &SignedRoster,
    context: &ImportContext<'_>,
) -> Result<bool, RosterError> {
    let Some(existing) = chain else {
        *chain = Some(RosterChain::found(&context.partner.consortium, signed, context.verifier)?);
        return Ok(true);
    };
    Ok(!matches!(existing.accept(signed, context.now, context.verifier)?, RosterAcceptance::Known))
}

/// Checks that the sender has committed to this transfer file in its signed log. The file's table of contents
/// (`manifest`, with the hash `digest`) is divided into parts, and one log must have a record for each. Returns the
/// hub that owns the log, which is thus the sender, the content of the first record, and the Merkle tree of each
/// part's items.
fn verify_manifest_is_logged<'r>(
    proofs: &FileProofs,
    manifest: &Manifest,
    digest: &[u8; 32],
    checkpoints: &FileCheckpoints<'r>,
) -> Result<(&'r HubEntry, TransferShare, Vec<ItemTree>), DamagedFileError> {
    // The first record says which manifest was logged, and in how many parts.
    let first_record = proofs.records.first().ok_or(DamagedFileError::Missing("the Transfer record"))?;
    let (checkpoint, _) = checkpoints.get(&first_record.logged.log)?;
    let first = TransferShare::decode(checkpoint.verify_and_open_leaf(first_record)?)?;

    let parts = first.parts as usize;
    if first.manifest != *digest || parts != manifest.records.len() || parts != proofs.records.len() {
        return Err(DamagedFileError::NotLogged("the manifest"));
    }

    // Every record must equal the first, except for its part number and the Merkle root of its items. Recomputing
    // that root from the manifest shows that no item was added, changed or dropped.
    let mut trees = Vec::with_capacity(parts);
    for ((part, record), audit) in (0..).zip(&proofs.records).zip(&manifest.records) {
        let share = TransferShare::decode(checkpoint.verify_and_open_leaf(record)?)?;
        let tree = audit.build_tree()?;
        let expected = TransferShare { part, root: tree.root(), ..first.clone() };
        if record.logged.leaf.kind != LeafKind::Private || share != expected {
            return Err(DamagedFileError::NotLogged("a Transfer record"));
        }
        trees.push(tree);
    }

    Ok((checkpoint.hub, first, trees))
}

/// Checks that the file is for us, and that both rosters and the sender agree about the link.
fn check_sender_and_receiver(
    sender: &HubEntry,
    share: &TransferShare,
    receiver: &ReceivingHub,
    chain: &RosterChain,
    partner: &Partner,
) -> Result<(), ForeignFileError> {
    if share.receiver != *receiver || partner.hub != receiver.hub {
        return Err(ForeignFileError::Receiver(share.receiver));
    }
    if share.link != partner.link {
        return Err(ForeignFileError::Link(share.link));
    }

    if is_authorised_sender(sender, chain, partner) && PartnerLinkKind::for_hub(sender) == share.link {
        Ok(())
    } else {
        Err(ForeignFileError::Sender(sender.id))
    }
}

/// Whether `sender` is a member of the partner consortium and, if `partner` names a sender, is that hub.
fn is_authorised_sender(sender: &HubEntry, chain: &RosterChain, partner: &Partner) -> bool {
    // A suspended sender passes, because its withdrawals still apply.
    let is_member = sender.status.in_standing() && !chain.taken_out_by_twins().contains(&sender.id);
    let is_named = partner.sender.is_none_or(|named| named == sender.id);
    is_member && is_named
}

fn import_denial_reason(
    object: &TransferredObject,
    roster_has_expired: bool,
    context: &ImportContext<'_>,
) -> Option<TransferDenial> {
    if let Some(denial) = context.partner.denial_reason(&object.share.marking, context.now) {
        return Some(denial);
    }
    if context.partner.link == PartnerLinkKind::Bridge && object.origin.imported_from.is_some() {
        return Some(TransferDenial::SecondHop);
    }
    roster_has_expired.then_some(TransferDenial::RosterExpired)
}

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
fn read_and_verify_object(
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

struct FileCheckpoints<'r>(BTreeMap<LogId, (PartnerCheckpoint<'r>, Arc<str>)>);

impl<'r> FileCheckpoints<'r> {
    fn verify(
        proofs: &FileProofs,
        roster: &'r VerifiedRoster,
        missing_roster: Option<RosterVersion>,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, FileError> {
        let mut logs = BTreeMap::new();
        for proof in &proofs.logs {
            let signed = PartnerCheckpoint::verify(&proof.log, &proof.note, roster, verifier);
            let signed = signed.map_err(|error| match missing_roster {
                Some(version) if error.needs_newer_roster() => FileError::MissingRoster(version),
                _ => DamagedFileError::Proof(error).into(),
            })?;

            let note = Arc::from(signed.to_signed_note());
            if logs.insert(proof.log, (signed, note)).is_some() {
                return Err(DamagedFileError::Consistency(proof.log).into());
            }
        }
        Ok(Self(logs))
    }

    fn get(&self, log: &LogId) -> Result<&(PartnerCheckpoint<'r>, Arc<str>), DamagedFileError> {
        self.0.get(log).ok_or(DamagedFileError::Proof(ProofError::OtherLog(*log)))
    }
}
