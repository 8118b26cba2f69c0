//! A run of units in a fiftieth of their room. Neighbours have the same keys and mostly the same values: each unit is written as what
//! makes it out of the one before, and read by changing that one.
//!
//! A page is made by this process and never leaves its memory. So one that cannot be read is a panic: a unit that went missing here would go
//! out without its marking or not at all.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use minicbor::{Decoder, Encoder, decode, encode};

use super::octets_of;
use crate::codec::Appended;
use crate::object::marking::Marking;
use crate::object::unit::{Attribute, Path, PathStep, Unit, UnitKind};

/// A page is full with so many units, or octets before it is compressed. Whoever wants one of its units reads those before it.
const UNITS_MAX: usize = 512;
const OCTETS_MAX: usize = 256 << 10;

/// What an attribute has in common with the one in its place in the unit before.
const ALL: u8 = 0;
const TAIL: u8 = 1;
const NOTHING: u8 = 2;

/// One page.
#[derive(Clone, Default)]
pub(super) struct Page {
    len: usize,
    kinds: BTreeSet<UnitKind>,
    /// Compressed when the page is full.
    encoded: Vec<u8>,
    /// Until then its last unit, and how many steps that one's prefix has.
    last: Option<(Unit, usize)>,
}

impl Page {
    /// Number of its units.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_full(&self) -> bool {
        self.len > 0 && self.last.is_none()
    }

    pub(super) fn has(&self, kind: UnitKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// About the memory that it takes.
    pub(super) fn octets(&self) -> u64 {
        self.encoded.len() as u64 + self.last.as_ref().map_or(0, |(unit, _)| octets_of(unit))
    }

    /// Adds a unit with the number of its marking to a page that is not full.
    pub(super) fn push(&mut self, unit: Unit, marking: u32) {
        let steps = self.write(&unit, marking).expect("writing to a Vec cannot fail");
        self.len += 1;
        self.kinds.insert(unit.kind);
        self.last = Some((unit, steps)).filter(|_| self.len < UNITS_MAX && self.encoded.len() < OCTETS_MAX);
        if self.is_full() {
            // Copied, for the compressor keeps room for the worst case.
            self.encoded = lz4_flex::block::compress_prepend_size(&self.encoded).as_slice().to_vec();
        }
    }

    /// Gives the steps of the unit's prefix.
    fn write(&mut self, unit: &Unit, marking: u32) -> Result<usize, encode::Error<Infallible>> {
        let mut out = Encoder::new(Appended(&mut self.encoded));
        let prefix = unit.prefix();
        out.encode((unit.kind, &unit.type_name, unit.uuid, marking, prefix, unit.attributes.len()))?;
        let before = self.last.iter().filter(|(_, steps)| *steps == prefix.len());
        let mut before = before.flat_map(|(before, _)| &before.attributes);
        for attribute in &unit.attributes {
            let tail = attribute.tail(prefix);
            match before.next().filter(|before| before.tail(prefix) == tail) {
                Some(before) if before.value == attribute.value => out.u8(ALL)?,
                Some(_) => out.u8(TAIL)?.str(&attribute.value)?,
                None => out.u8(NOTHING)?.encode(tail)?.str(&attribute.value)?,
            };
        }
        Ok(prefix.len())
    }

    pub(super) fn unpack<M: AsRef<[Marking]>>(&self, markings: M) -> Unpacked<M> {
        let encoded = match self.is_full() {
            true => lz4_flex::block::decompress_size_prepended(&self.encoded).expect("a page is as it was packed"),
            false => self.encoded.clone(),
        };
        Unpacked { markings, encoded, at: 0, prefix: Path::new(), last: None }
    }
}

/// Units as they come out of a page.
#[derive(Clone)]
pub(super) struct Unpacked<M> {
    markings: M,
    encoded: Vec<u8>,
    at: usize,
    /// Of the last unit.
    prefix: Path,
    last: Option<Arc<Unit>>,
}

impl<M: AsRef<[Marking]>> Iterator for Unpacked<M> {
    type Item = Arc<Unit>;

    fn next(&mut self) -> Option<Arc<Unit>> {
        (self.at < self.encoded.len()).then(|| self.read().expect("a packed unit is one"))
    }
}

impl<M: AsRef<[Marking]>> Unpacked<M> {
    fn read(&mut self) -> Result<Arc<Unit>, decode::Error> {
        let mut from = Decoder::new(&self.encoded);
        from.set_position(self.at);
        let (kind, type_name, uuid, marking, prefix, count): (_, _, _, usize, Path, _) = from.decode()?;
        let marking = self.markings.as_ref().get(marking).expect("a packed unit has its marking").clone();
        let mut attributes = self.last.take().map(|last| Arc::unwrap_or_clone(last).attributes).unwrap_or_default();
        attributes.resize_with(count, || Attribute { path: Path::new(), value: String::new() });
        let same = self.prefix.iter().zip(&prefix).take_while(|(before, now)| before == now).count();
        for Attribute { path, value } in &mut attributes {
            let common = from.u8()?;
            if common == NOTHING {
                path.clone_from(&prefix);
                for step in from.array_iter::<PathStep>()? {
                    path.push(step?);
                }
            } else {
                path.iter_mut().zip(&prefix).skip(same).for_each(|(step, now)| step.clone_from(now));
            }
            if common != ALL {
                from.str()?.clone_into(value);
            }
        }
        (self.at, self.prefix) = (from.position(), prefix);
        Ok(self.last.insert(Arc::new(Unit { kind, type_name, uuid, marking, attributes })).clone())
    }
}
