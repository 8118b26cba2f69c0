//! Redaction by anyone who holds a view: needs no key and can only remove.

use std::borrow::Cow;

use crate::codec::encode;
use crate::diagnostic::ensure;
use crate::ids::NodeHash;
use crate::object::attribute_tree::AttributeTree;
use crate::object::publish_share::PublishShare;
use crate::object::subtrees::{SubtreeNode, Subtrees};
use crate::object::tree_leaf::Salt;
use crate::object::unit::{Attribute, Unit};
use crate::object::view::ViewError;
use crate::object::view::parts::split;
use crate::object::view::read::{DisclosedLeafHasher, ParsedView, ProofPart, fold, in_memory, read_checked};
use crate::object::view::seeded::{SeededLeaves, SeededPartBuilder};
use crate::object::view::wire::{RedactedPart, UnitOpening, ViewPayload, ViewUnit};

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
    rewrite(payload, share, true, keep)
}

/// The same disclosure in a form of wire versions 1 and 2. A view of a seed tree becomes a redacted copy with explicit salts, under
/// the same root. Any other view is returned as it is, without being verified.
///
/// # Errors
/// The payload is not a view, or is that of a seed tree and does not verify against the share.
pub fn with_explicit_salts<'p>(
    payload: impl Into<Cow<'p, [u8]>>,
    share: &PublishShare,
) -> Result<Cow<'p, [u8]>, ViewError> {
    let payload: Cow<'p, [u8]> = payload.into();
    if in_memory(split(&payload[..], |_| Ok(())))?.has_seed_tree() {
        return rewrite(&payload, share, false, &|_, _| true).map(Cow::Owned);
    }
    Ok(payload)
}

fn rewrite(
    payload: &[u8],
    share: &PublishShare,
    allows_seeds: bool,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<Vec<u8>, ViewError> {
    let view = in_memory(read_checked(payload, share))?;
    match &view.proof {
        ProofPart::Full(full) => {
            let tree = AttributeTree::from_units(&view.units, full.native_digest, full.seed.clone())?;
            let keep = |_: usize, unit: &Unit, attribute: Option<&Attribute>| keep(unit, attribute);
            let cut = if allows_seeds { tree.view_attributes(&keep) } else { tree.view_without_seed_tree(&keep) };
            Ok(cut?.to_bytes())
        }
        ProofPart::Explicit(part) => Ok(encode(&remove(payload, share, &part.rest, &mut |_| Ok(()), keep)?)),
        ProofPart::Seeded(part) => {
            let leaves = view.seeded_leaves(part, share)?;
            let mut attributes = leaves.attributes.iter();
            let mut salts = leaves.salts();
            let mut open = |unit: &mut ViewUnit| {
                attributes.next().and_then(|count| add_salts(unit, *count, &mut salts)).ok_or(ViewError::SeedCount)
            };
            let mut cut = remove(payload, share, &part.rest, &mut open, keep)?;
            if allows_seeds {
                replace_salts_with_seeds(&mut cut, &leaves)?;
            }
            Ok(encode(&cut))
        }
    }
}

/// Gives a unit the next indices and salts. `attributes` counts its withheld attributes too.
fn add_salts(unit: &mut ViewUnit, attributes: u32, salts: &mut impl Iterator<Item = (u64, Salt)>) -> Option<()> {
    let (first, salt) = salts.next()?;
    unit.opening = Some(UnitOpening { index: first, salt: salt.into(), attributes });
    for leaf in &mut unit.leaves {
        let (index, salt) = salts.next()?;
        leaf.opened = Some(((index - first - 1) as u32, salt.into()));
    }
    Some(())
}

/// Converts a copy with explicit salts, given the seeds of the copy that it was cut from.
fn replace_salts_with_seeds(payload: &mut ViewPayload, source: &SeededLeaves) -> Result<(), ViewError> {
    let mut part = SeededPartBuilder::new();
    for unit in &mut payload.units {
        let opening = unit.opening.take().ok_or(ViewError::Form)?;
        let mut shown = vec![false; opening.attributes as usize];
        for (offset, _) in unit.leaves.iter_mut().filter_map(|leaf| leaf.opened.take()) {
            *shown.get_mut(offset as usize).ok_or(ViewError::Index)? = true;
        }
        part.add_unit(opening.index, &shown);
    }
    let rest = payload.redacted.take().ok_or(ViewError::Form)?.rest;
    payload.seeded = Some(part.finish(&source.seeds, rest)?);
    Ok(())
}

/// Redacts an already redacted copy further, merging the removed leaves into its `hidden` subtrees. The result has explicit salts,
/// which `open` must add to units that lack them.
fn remove(
    payload: &[u8],
    share: &PublishShare,
    hidden: &[NodeHash],
    open: &mut dyn FnMut(&mut ViewUnit) -> Result<(), ViewError>,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<ViewPayload, ViewError> {
    let mut openings = DisclosedLeafHasher::new(share.padded_count);
    let mut disclosed = Subtrees::default();
    let mut gone = Vec::new();
    let mut kept = Vec::new();
    let mut markings = Vec::new();
    let claimed = ParsedView::read(payload, |sent, table| {
        let mut sent = sent.clone();
        open(&mut sent)?;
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
        openings.open(&sent, table, &mut |index, hash| {
            disclosed.push_leaf(index, hash);
            if wanted.next() == Some(false) {
                gone.push(SubtreeNode { level: 0, index, hash });
            }
        })
    });
    in_memory(claimed)?;
    ensure(!kept.is_empty(), ViewError::Empty)?;
    let mut before = hidden.iter().copied();
    fold(share.depth(), disclosed.as_slice(), &mut |level, index| {
        let hash = before.next()?;
        gone.push(SubtreeNode { level, index, hash });
        Some(hash)
    })?;
    gone.sort_unstable_by_key(SubtreeNode::start);
    let mut rest = Subtrees::default();
    gone.into_iter().for_each(|node| rest.push(node));
    let rest = rest.into_nodes().into_iter().map(|node| node.hash).collect();
    Ok(ViewPayload { markings, units: kept, full: None, redacted: Some(RedactedPart { rest }), seeded: None })
}
