//! Finds the units in an encoded view without decoding them.

use std::collections::{HashMap, HashSet};

use minicbor::Decoder;

use crate::codec;
use crate::object::marking::Marking;
use crate::object::view::wire::{MARKINGS, UNITS};

/// Keys of a unit's map.
const UUID: u64 = 2;
const MARKING: u64 = 3;

/// A payload that this hub has written or verified, so its limits are not checked again.
pub(super) struct SplitPayload<'p> {
    /// Everything before the first unit.
    pub(super) head: &'p [u8],
    pub(super) units: Vec<EncodedUnit<'p>>,
    /// Everything after the last unit.
    pub(super) tail: &'p [u8],
    markings: Vec<Marking>,
}

/// A unit's bytes, cut at its marking number.
pub(super) struct EncodedUnit<'p> {
    before: &'p [u8],
    pub(super) marking: u32,
    after: &'p [u8],
    uuid: Option<&'p [u8]>,
}

impl<'p> SplitPayload<'p> {
    pub(super) fn parse(payload: &'p [u8]) -> Option<Self> {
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
    pub(super) fn has_new_restriction(&self, base: &Self) -> bool {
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
    pub(super) fn bytes_around_marking(&self) -> (&'p [u8], &'p [u8]) {
        (self.before, self.after)
    }

    pub(super) fn write_with_marking(&self, marking: u32, out: &mut Vec<u8>) {
        out.extend_from_slice(self.before);
        out.extend_from_slice(&codec::encode(&marking));
        out.extend_from_slice(self.after);
    }
}
