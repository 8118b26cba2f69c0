//! Patches: payloads that build a view from an earlier one, and the comparison of units in linear time that finds them
//! (`protocol-spec/24-patches.md`).
//!
//! A patch works on encoded payloads and proves nothing. Its result is verified like any other payload.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::ops::Range;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};
use zeroize::Zeroizing;

use crate::codec::{self, CodecError};
use crate::hash::sha256;
use crate::ids::{LeafIndex, ObjectVersion};
use crate::limits::OBJECT_BYTES_MAX;
use crate::object::marking::Marking;
use crate::object::view::wire::{MARKINGS, UNITS};

/// Size of an encoded patch. A larger change is sent as a whole view.
pub const PATCH_BYTES_MAX: usize = 16 << 20;

/// The earlier view that a patch builds on. It is of the same object and in the same log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PatchBase {
    #[n(0)]
    pub version: ObjectVersion,
    /// Its PUBLISH leaf.
    #[n(1)]
    pub index: LeafIndex,
}

/// Identifies the payload that a patch builds. Only those who can read the patch or that payload know it.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct PatchTarget {
    /// The payload's length.
    #[n(0)]
    pub bytes: u64,
    #[cbor(n(1), with = "minicbor::bytes")]
    digest: [u8; 32],
}

impl PatchTarget {
    /// The length and digest of a payload.
    pub fn of(payload: &[u8]) -> Self {
        Self { bytes: payload.len() as u64, digest: sha256(&[payload]) }
    }

    /// Whether this is that payload. The time taken reveals nothing about its digest.
    pub fn matches(&self, payload: &[u8]) -> bool {
        self.bytes == payload.len() as u64
            && aws_lc_rs::constant_time::verify_slices_are_equal(&self.digest, &sha256(&[payload])).is_ok()
    }
}

/// The instructions to build a view's payload from that of an earlier view.
#[derive(Encode, Decode)]
#[cbor(map)]
pub struct Patch {
    /// The earlier view.
    #[n(9)]
    pub base: PatchBase,
    /// The result.
    #[n(10)]
    pub target: PatchTarget,
    #[n(11)]
    head: ByteVec,
    #[n(12)]
    steps: Vec<PatchStep>,
    #[n(13)]
    tail: ByteVec,
}

#[derive(Encode, Decode)]
enum PatchStep {
    #[n(0)]
    Copy {
        #[n(0)]
        start: u32,
        #[n(1)]
        count: u32,
        /// The new marking number of the first unit, and of later copied units that shared its marking.
        #[n(2)]
        marking: u32,
    },
    #[n(1)]
    Insert(#[n(0)] ByteVec),
}

/// Whether a payload that begins with these bytes is a patch.
pub fn is_patch(start: &[u8]) -> bool {
    // The head of a small map, and the key of the base.
    matches!(start, [0xa1..=0xb7, 9, ..])
}

impl Patch {
    /// Compares two payloads for the same recipients. `None` if either is malformed, or if a unit has gained a restriction, which
    /// must take effect even at a recipient without the base.
    pub fn between(base: PatchBase, base_payload: &[u8], payload: &[u8]) -> Option<Self> {
        let old = SplitPayload::parse(base_payload)?;
        let new = SplitPayload::parse(payload)?;
        if new.has_new_restriction(&old) {
            return None;
        }

        let steps = build_steps(&old.units, &new.units)?;
        let target = PatchTarget::of(payload);
        Some(Self { base, target, head: new.head.to_vec().into(), steps, tail: new.tail.to_vec().into() })
    }

    /// Rebuilds a new version of a document from the earlier one in `base_payload` and this patch, which is sent
    /// instead of the whole document. A document is a sequence of records, called units.
    ///
    /// Returns `None` unless the result has the length and digest that the patch states. The result must still be
    /// verified like any other payload.
    pub fn expand(&self, base_payload: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        // A unit is taken out of its slot when it is copied, so that none can be copied twice.
        let mut base_units: Vec<_> = SplitPayload::parse(base_payload)?.units.into_iter().map(Some).collect();

        // The stated length is untrusted, so it does not decide the allocation alone.
        let target_len = usize::try_from(self.target.bytes).ok()?;
        let mut payload = Zeroizing::new(Vec::with_capacity(target_len.min(base_payload.len() + PATCH_BYTES_MAX)));

        // Units refer to their handling rules (markings) by number, and the numbers can differ between versions. This
        // maps the old numbers to the new ones.
        let mut new_marking_numbers: HashMap<u32, u32> = HashMap::new();

        // Between a literal head and tail, each step inserts new bytes or copies a run of units from the base.
        payload.extend_from_slice(self.head.as_slice());
        for step in &self.steps {
            match step {
                PatchStep::Insert(units) => payload.extend_from_slice(units.as_slice()),
                PatchStep::Copy { start, count, marking } => {
                    let units = base_units.get_mut(*start as usize..)?.get_mut(..*count as usize)?;
                    move_units_into_payload(units, *marking, &mut new_marking_numbers, &mut payload)?;
                }
            }

            // Stop early, so that a forged patch cannot make the result grow further.
            if payload.len() > target_len {
                return None;
            }
        }

        payload.extend_from_slice(self.tail.as_slice());
        if self.target.matches(&payload) { Some(payload) } else { None }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a patch from outside.
    ///
    /// # Errors
    /// The bytes are not canonical, or the patch or its target is too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let patch: Self = codec::decode(bytes, PATCH_BYTES_MAX)?;
        if patch.target.bytes > OBJECT_BYTES_MAX {
            let len = usize::try_from(patch.target.bytes).unwrap_or(usize::MAX);
            return Err(CodecError::TooLarge { len, max: OBJECT_BYTES_MAX as usize });
        }
        Ok(patch)
    }
}

/// Lists the steps that build the units `new` from the units `old`.
///
/// A unit refers to its marking by a number, which may differ between the two payloads. Each copy step therefore states
/// the new number of its first unit, and the reader applies that change to later units with the same old number.
fn build_steps(old: &[EncodedUnit<'_>], new: &[EncodedUnit<'_>]) -> Option<Vec<PatchStep>> {
    let mut steps = Vec::new();
    let mut new_marking_numbers: HashMap<u32, u32> = HashMap::new();
    let mut new_units = new.iter();

    for step in
        diff(old.iter().map(EncodedUnit::bytes_around_marking), new.iter().map(EncodedUnit::bytes_around_marking))
    {
        match step {
            Step::Insert(range) => {
                let mut bytes = Vec::new();
                for unit in new_units.by_ref().take(range.len()) {
                    unit.write_with_marking(unit.marking, &mut bytes);
                }
                steps.push(PatchStep::Insert(bytes.into()));
            }
            Step::Copy(range) => {
                push_copy_steps(&mut steps, old, range, &mut new_units, &mut new_marking_numbers)?;
            }
        }
    }

    Some(steps)
}

/// Adds the steps that copy `range` of the `old` units, with the marking numbers of the next `new_units`.
fn push_copy_steps(
    steps: &mut Vec<PatchStep>,
    old: &[EncodedUnit<'_>],
    range: Range<usize>,
    new_units: &mut std::slice::Iter<'_, EncodedUnit<'_>>,
    new_marking_numbers: &mut HashMap<u32, u32>,
) -> Option<()> {
    for position in range.clone() {
        let old_marking = old.get(position)?.marking;
        let marking = new_units.next()?.marking;

        // Begin a new step wherever the reader would otherwise assume the wrong number.
        let assumed_marking = new_marking_numbers.insert(old_marking, marking).unwrap_or(old_marking);
        let extends_step = assumed_marking == marking && position > range.start;
        match steps.last_mut() {
            Some(PatchStep::Copy { count, .. }) if extends_step => *count += 1,
            _ => steps.push(PatchStep::Copy { start: u32::try_from(position).ok()?, count: 1, marking }),
        }
    }
    Some(())
}

/// Moves `units` into `payload` under their new marking numbers. `None` if there are none, or one was already copied.
fn move_units_into_payload(
    units: &mut [Option<EncodedUnit<'_>>],
    first_marking: u32,
    new_marking_numbers: &mut HashMap<u32, u32>,
    payload: &mut Vec<u8>,
) -> Option<()> {
    let first = units.first()?.as_ref()?;
    new_marking_numbers.insert(first.marking, first_marking);

    for slot in units {
        let unit = slot.take()?;
        let marking = new_marking_numbers.get(&unit.marking).copied().unwrap_or(unit.marking);
        unit.write_with_marking(marking, payload);
    }
    Some(())
}

/// Keys of a unit's map.
const UUID: u64 = 2;
const MARKING: u64 = 3;

/// A payload that this hub has written or verified, so its limits are not checked again.
struct SplitPayload<'p> {
    /// Everything before the first unit.
    head: &'p [u8],
    units: Vec<EncodedUnit<'p>>,
    /// Everything after the last unit.
    tail: &'p [u8],
    markings: Vec<Marking>,
}

/// A unit's bytes, cut at its marking number.
struct EncodedUnit<'p> {
    before: &'p [u8],
    marking: u32,
    after: &'p [u8],
    uuid: Option<&'p [u8]>,
}

impl<'p> SplitPayload<'p> {
    fn parse(payload: &'p [u8]) -> Option<Self> {
        let mut decoder = Decoder::new(payload);
        decoder.map().ok()?;

        if decoder.u64().ok()? != MARKINGS {
            return None;
        }
        let markings = decoder.decode().ok()?;

        if decoder.u64().ok()? != UNITS {
            return None;
        }
        let count = decoder.array().ok()??;
        let head = payload.get(..decoder.position())?;
        let units = (0..count).map(|_| EncodedUnit::read(&mut decoder)).collect::<Option<_>>()?;

        Some(Self { head, units, tail: payload.get(decoder.position()..)?, markings })
    }

    /// Whether a unit has a restriction that it lacks in `base`.
    fn has_new_restriction(&self, base: &Self) -> bool {
        let pairs = self.pair_old_and_new_markings(base);
        pairs.into_iter().any(|(old, new)| match (base.markings.get(old), self.markings.get(new)) {
            (Some(old), Some(new)) => !old.at_least_as_strict_as(new),
            _ => true,
        })
    }

    /// For the units that are in both payloads, returns the distinct pairs of marking numbers: that in `base`, and that here.
    fn pair_old_and_new_markings(&self, base: &Self) -> HashSet<(usize, usize)> {
        // A UUID may occur several times, so prefer the unit with the same content.
        let by_content: HashMap<_, u32> =
            base.units.iter().map(|unit| (unit.bytes_around_marking(), unit.marking)).collect();
        let by_uuid: HashMap<_, u32> = base.units.iter().filter_map(|unit| Some((unit.uuid?, unit.marking))).collect();

        let mut pairs = HashSet::new();
        for unit in &self.units {
            if let Some(old_marking) = by_content.get(&unit.bytes_around_marking()).or_else(|| by_uuid.get(unit.uuid?))
            {
                pairs.insert((*old_marking as usize, unit.marking as usize));
            }
        }
        pairs
    }
}

impl<'p> EncodedUnit<'p> {
    fn read(decoder: &mut Decoder<'p>) -> Option<Self> {
        let start = decoder.position();
        let mut uuid = None;
        let mut number = None;
        for _ in 0..decoder.map().ok()?? {
            match decoder.u64().ok()? {
                UUID => uuid = Some(decoder.bytes().ok()?),
                MARKING => number = Some((decoder.position(), decoder.u32().ok()?, decoder.position())),
                _ => decoder.skip().ok()?,
            }
        }

        let (from, marking, to) = number?;
        let input = decoder.input();
        Some(Self { before: input.get(start..from)?, marking, after: input.get(to..decoder.position())?, uuid })
    }

    /// All but the marking number, which shifts when other units change.
    fn bytes_around_marking(&self) -> (&'p [u8], &'p [u8]) {
        (self.before, self.after)
    }

    fn write_with_marking(&self, marking: u32, out: &mut Vec<u8>) {
        out.extend_from_slice(self.before);
        out.extend_from_slice(&codec::encode(&marking));
        out.extend_from_slice(self.after);
    }
}

/// A part of the new sequence. Its range is never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The items at these positions of the base.
    Copy(Range<usize>),
    /// The items at these positions of the new sequence, which the base lacks.
    Insert(Range<usize>),
}

/// The steps that, in order, give `new`. Items that have moved are copied too, but no position of the base twice.
pub fn diff<K: Hash + Eq>(base: impl IntoIterator<Item = K>, new: impl IntoIterator<Item = K>) -> Vec<Step> {
    let mut unused = UnusedPositions::new(Vec::from_iter(base));

    let mut steps = Vec::new();
    for (position, key) in new.into_iter().enumerate() {
        // Extend the last step where possible, so that a run of items takes one step.
        match (unused.take_first(&key), steps.last_mut()) {
            (Some(found), Some(Step::Copy(range))) if range.end == found => range.end += 1,
            (Some(found), _) => steps.push(Step::Copy(found..found + 1)),
            (None, Some(Step::Insert(range))) => range.end += 1,
            (None, _) => steps.push(Step::Insert(position..position + 1)),
        }
    }
    steps
}

/// The positions of the base that are not copied yet. Those of equal items form a linked list.
struct UnusedPositions<K> {
    /// The head of each item's list.
    first: HashMap<K, Option<usize>>,
    /// For each position, the next one with an equal item.
    next_equal: Vec<Option<usize>>,
}

impl<K: Hash + Eq> UnusedPositions<K> {
    fn new(base: Vec<K>) -> Self {
        let mut next_equal = vec![None; base.len()];
        let mut first = HashMap::with_capacity(base.len());
        for (position, (key, next)) in base.into_iter().zip(&mut next_equal).enumerate().rev() {
            *next = first.insert(key, Some(position)).flatten();
        }
        Self { first, next_equal }
    }

    fn take_first(&mut self, key: &K) -> Option<usize> {
        let first = self.first.get_mut(key)?;
        let position = (*first)?;
        *first = self.next_equal.get(position).copied().flatten();
        Some(position)
    }
}

#[cfg(test)]
mod tests;
