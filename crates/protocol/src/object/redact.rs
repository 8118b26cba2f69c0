//! Redaction by anyone who holds a view: needs no key and can only remove.

use crate::codec::encode;
use crate::diagnostic::ensure;
use crate::object::attribute_tree::AttributeTree;
use crate::object::publish_share::PublishShare;
use crate::object::subtrees::{SubtreeNode, Subtrees};
use crate::object::unit::{Attribute, Unit};
use crate::object::view::read::{DisclosedLeafHasher, UnverifiedView, fold, in_memory};
use crate::object::view::wire::{RedactedPart, ViewPayload, ViewUnit};
use crate::object::view::{ViewError, verify};

/// Keeps the units for which `keep` returns true, and replaces the others with hashes.
///
/// # Errors
/// The payload does not verify against the share, or nothing is kept ([`ViewError::Empty`]).
pub fn redact(payload: &[u8], share: &PublishShare, keep: &dyn Fn(&Unit) -> bool) -> Result<Vec<u8>, ViewError> {
    redact_attributes(payload, share, &|unit, _| keep(unit))
}

/// Like [`redact`], per attribute. Units left without attributes are dropped.
pub fn redact_attributes(
    payload: &[u8],
    share: &PublishShare,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<Vec<u8>, ViewError> {
    let verified = verify(payload, share)?;
    if let (Some(native_digest), Some(seed)) = (verified.native_digest(), verified.seed()) {
        let tree = AttributeTree::from_units(verified.units(), *native_digest, seed.clone())?;
        return Ok(tree.view_attributes(&|_, unit, attribute| keep(unit, attribute))?.to_bytes());
    }
    remove(payload, share, keep)
}

/// Redacts an already redacted copy further, merging the removed leaves into its hidden subtrees.
fn remove(
    payload: &[u8],
    share: &PublishShare,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<Vec<u8>, ViewError> {
    let mut openings = DisclosedLeafHasher::new(share.padded_count);
    let mut disclosed = Subtrees::default();
    let mut gone = Vec::new();
    let mut kept = Vec::new();
    let mut markings = Vec::new();
    let claimed = UnverifiedView::read(payload, |sent, table| {
        let marking = table.get(sent.marking as usize).ok_or(ViewError::MarkingTable)?;
        let unit = sent.clone().into_unit(marking.clone());
        let is_wanted = keep(&unit, None);
        let mut wanted: Vec<bool> =
            unit.attributes.iter().map(|attribute| is_wanted && keep(&unit, Some(attribute))).collect();
        let stays = is_wanted && (wanted.is_empty() || wanted.contains(&true));
        if stays {
            let leaves = sent.leaves.iter().zip(&wanted).filter(|(_, wanted)| **wanted).map(|(leaf, _)| leaf.clone());
            let number = markings.iter().position(|known| known == marking).unwrap_or_else(|| {
                markings.push(marking.clone());
                markings.len() - 1
            });
            kept.push(ViewUnit { leaves: leaves.collect(), marking: number as u32, ..sent.clone() });
        }
        wanted.insert(0, stays);
        let mut wanted = wanted.into_iter();
        openings.open(sent, table, &mut |index, hash| {
            disclosed.push_leaf(index, hash);
            if wanted.next() == Some(false) {
                gone.push(SubtreeNode { level: 0, index, hash });
            }
        })
    });
    let claimed = in_memory(claimed)?;
    ensure(!kept.is_empty(), ViewError::Empty)?;
    let mut before = claimed.redacted.ok_or(ViewError::Form)?.rest.into_iter();
    fold(share.depth(), disclosed.as_slice(), &mut |level, index| {
        let hash = before.next()?;
        gone.push(SubtreeNode { level, index, hash });
        Some(hash)
    })?;
    gone.sort_unstable_by_key(SubtreeNode::start);
    let mut rest = Subtrees::default();
    gone.into_iter().for_each(|node| rest.push(node));
    let rest = rest.into_nodes().into_iter().map(|node| node.hash).collect();
    Ok(encode(&ViewPayload { markings, units: kept, full: None, redacted: Some(RedactedPart { rest }) }))
}
