//! Packs units into about a fiftieth of their memory, by encoding each as a delta to the previous one and compressing the result.
//!
//! Pages never leave this process, so a decoding error panics. Ignoring it could lose a unit or its marking.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use minicbor::{Decoder, Encoder, decode, encode};

use crate::codec::VecWriter;
use crate::object::marking::Marking;
use crate::object::unit::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes};

/// Page limits in units and uncompressed bytes. Reading a unit requires decoding all earlier units of its page.
const UNITS_MAX: usize = 512;
const BYTES_MAX: usize = 256 << 10;

/// Delta tags: what an attribute shares with the attribute at the same position in the previous unit.
const ALL: u8 = 0;
const TAIL: u8 = 1;
const NOTHING: u8 = 2;

#[derive(Clone, Default)]
pub(super) struct PackedUnitPage {
    len: usize,
    kinds: BTreeSet<UnitKind>,
    /// Compressed when the page is full.
    encoded: Vec<u8>,
    /// The last unit and its prefix length, for delta encoding. `None` once the page is full.
    last: Option<(Unit, usize)>,
}

impl PackedUnitPage {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_full(&self) -> bool {
        self.len > 0 && self.last.is_none()
    }

    pub(super) fn has(&self, kind: UnitKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Approximate memory use in bytes.
    pub(super) fn octets(&self) -> u64 {
        self.encoded.len() as u64 + self.last.as_ref().map_or(0, |(unit, _)| unit_bytes(unit))
    }

    /// Adds a unit with the number of its marking to a page that is not full.
    pub(super) fn push(&mut self, unit: Unit, marking: u32) {
        let steps = self.write(&unit, marking).expect("writing to a Vec cannot fail");
        self.len += 1;
        self.kinds.insert(unit.kind);
        self.last = Some((unit, steps)).filter(|_| self.len < UNITS_MAX && self.encoded.len() < BYTES_MAX);
        if self.is_full() {
            // Copy to release the compressor's worst-case allocation.
            self.encoded = lz4_flex::block::compress_prepend_size(&self.encoded).as_slice().to_vec();
        }
    }

    /// Encodes `unit` as a delta to the previous unit, and returns the length of its path prefix.
    fn write(&mut self, unit: &Unit, marking: u32) -> Result<usize, encode::Error<Infallible>> {
        let mut out = Encoder::new(VecWriter(&mut self.encoded));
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

    pub(super) fn unpack<M: AsRef<[Marking]>>(&self, markings: M) -> UnitPageIter<M> {
        let encoded = match self.is_full() {
            true => lz4_flex::block::decompress_size_prepended(&self.encoded).expect("we compressed this page"),
            false => self.encoded.clone(),
        };
        UnitPageIter { markings, encoded, at: 0, prefix: Path::new(), last: None }
    }
}

/// An iterator over the units of a page.
#[derive(Clone)]
pub(super) struct UnitPageIter<M> {
    markings: M,
    encoded: Vec<u8>,
    at: usize,
    /// The path prefix of the previous unit.
    prefix: Path,
    last: Option<Arc<Unit>>,
}

impl<M: AsRef<[Marking]>> Iterator for UnitPageIter<M> {
    type Item = Arc<Unit>;

    fn next(&mut self) -> Option<Arc<Unit>> {
        (self.at < self.encoded.len()).then(|| self.read().expect("packed units are encoded by this process"))
    }
}

impl<M: AsRef<[Marking]>> UnitPageIter<M> {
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

/// Approximate memory use of a unit in bytes.
pub(super) fn unit_bytes(unit: &Unit) -> u64 {
    let of_attribute =
        |attribute: &Attribute| (size_of::<Attribute>() + attribute.value.len()) as u64 + path_bytes(&attribute.path);
    (size_of::<Unit>() + unit.type_name.len()) as u64 + unit.attributes.iter().map(of_attribute).sum::<u64>()
}
