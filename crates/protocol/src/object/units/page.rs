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
const SAME_PATH_AND_VALUE: u8 = 0;
const SAME_PATH: u8 = 1;
const DIFFERENT_PATH: u8 = 2;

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

    pub(super) fn has_kind(&self, kind: UnitKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Approximate memory use in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.encoded.len() as u64 + self.last.as_ref().map_or(0, |(unit, _)| estimate_unit_bytes(unit))
    }

    /// Adds a unit with the number of its marking to a page that is not full.
    pub(super) fn push_and_compress_if_full(&mut self, unit: Unit, marking: u32) {
        let prefix_len = self.append_unit_delta(&unit, marking).expect("writing to a Vec cannot fail");
        self.len += 1;
        self.kinds.insert(unit.kind);

        if self.len < UNITS_MAX && self.encoded.len() < BYTES_MAX {
            self.last = Some((unit, prefix_len));
        } else {
            self.last = None;
            // Copy to release the compressor's worst-case allocation.
            self.encoded = lz4_flex::block::compress_prepend_size(&self.encoded).as_slice().to_vec();
        }
    }

    /// Encodes `unit` as a delta to the previous unit, and returns the length of its path prefix.
    fn append_unit_delta(&mut self, unit: &Unit, marking: u32) -> Result<usize, encode::Error<Infallible>> {
        let mut out = Encoder::new(VecWriter(&mut self.encoded));
        let prefix = unit.common_path_prefix();
        out.encode((unit.kind, &unit.type_name, unit.uuid, marking, prefix, unit.attributes.len()))?;

        let mut previous_attributes = match &self.last {
            Some((previous, prefix_len)) if *prefix_len == prefix.len() => previous.attributes.iter(),
            _ => [].iter(),
        };
        for attribute in &unit.attributes {
            let tail = attribute.path_after_prefix(prefix);
            match previous_attributes.next().filter(|previous| previous.path_after_prefix(prefix) == tail) {
                Some(previous) if previous.value == attribute.value => out.u8(SAME_PATH_AND_VALUE)?,
                Some(_) => out.u8(SAME_PATH)?.str(&attribute.value)?,
                None => out.u8(DIFFERENT_PATH)?.encode(tail)?.str(&attribute.value)?,
            };
        }
        Ok(prefix.len())
    }

    pub(super) fn unpack<M: AsRef<[Marking]>>(&self, markings: M) -> UnitPageIter<M> {
        let encoded = match self.is_full() {
            true => lz4_flex::block::decompress_size_prepended(&self.encoded).expect("we compressed this page"),
            false => self.encoded.clone(),
        };
        UnitPageIter { markings, encoded, offset: 0, prefix: Path::new(), last: None }
    }
}

/// An iterator over the units of a page.
#[derive(Clone)]
pub(super) struct UnitPageIter<M> {
    markings: M,
    encoded: Vec<u8>,
    offset: usize,
    /// The path prefix of the previous unit.
    prefix: Path,
    last: Option<Arc<Unit>>,
}

impl<M: AsRef<[Marking]>> Iterator for UnitPageIter<M> {
    type Item = Arc<Unit>;

    fn next(&mut self) -> Option<Arc<Unit>> {
        if self.offset >= self.encoded.len() {
            return None;
        }
        Some(self.decode_next_unit().expect("packed units are encoded by this process"))
    }
}

impl<M: AsRef<[Marking]>> UnitPageIter<M> {
    /// Decodes the next unit of the page, which is stored as its differences from the previous unit.
    fn decode_next_unit(&mut self) -> Result<Arc<Unit>, decode::Error> {
        let mut decoder = Decoder::new(&self.encoded);
        decoder.set_position(self.offset);
        let (kind, type_name, uuid, marking_number, prefix, count): (_, _, _, usize, Path, _) = decoder.decode()?;
        let marking = self.markings.as_ref().get(marking_number).expect("a packed unit has its marking").clone();

        // Start from the previous unit's attributes. Their memory is reused unless the caller still holds that unit.
        let mut attributes = match self.last.take() {
            Some(previous) => Arc::unwrap_or_clone(previous).attributes,
            None => Vec::new(),
        };
        attributes.resize_with(count, || Attribute { path: Path::new(), value: String::new() });

        let unchanged_steps = self.prefix.iter().zip(&prefix).take_while(|(old, new)| old == new).count();
        for attribute in &mut attributes {
            apply_attribute_delta(attribute, &mut decoder, &prefix, unchanged_steps)?;
        }

        let unit = Arc::new(Unit { kind, type_name, uuid, marking, attributes });
        self.offset = decoder.position();
        self.prefix = prefix;
        self.last = Some(Arc::clone(&unit));
        Ok(unit)
    }
}

/// Reads one difference from `decoder`, and applies it to `attribute`, a field's path and value.
///
/// To save memory, each record (unit) of a document is stored as its difference from the previous one. `attribute`
/// comes in as the previous unit's field, and leaves as the next unit's. All paths of the next unit begin with
/// `prefix`, whose first `unchanged_steps` are the same as before.
fn apply_attribute_delta(
    attribute: &mut Attribute,
    decoder: &mut Decoder<'_>,
    prefix: &Path,
    unchanged_steps: usize,
) -> Result<(), decode::Error> {
    // The tag says which of path and value have changed. Only those follow in the encoding.
    let tag = decoder.u8()?;

    if tag == DIFFERENT_PATH {
        // Another field altogether. Only the steps after the prefix are stored.
        attribute.path.clone_from(prefix);
        for step in decoder.array_iter::<PathStep>()? {
            attribute.path.push(step?);
        }
    } else {
        // The same field of the next record, as in `Attribute[3].value` to `Attribute[4].value`. Overwrite only the
        // steps of the prefix that have changed.
        for (step, new_step) in attribute.path.iter_mut().zip(prefix).skip(unchanged_steps) {
            step.clone_from(new_step);
        }
    }

    // A new value follows, unless the previous one is repeated.
    if tag != SAME_PATH_AND_VALUE {
        decoder.str()?.clone_into(&mut attribute.value);
    }
    Ok(())
}

/// Approximate memory use of a unit in bytes.
pub(super) fn estimate_unit_bytes(unit: &Unit) -> u64 {
    let of_attribute =
        |attribute: &Attribute| (size_of::<Attribute>() + attribute.value.len()) as u64 + path_bytes(&attribute.path);
    (size_of::<Unit>() + unit.type_name.len()) as u64 + unit.attributes.iter().map(of_attribute).sum::<u64>()
}
