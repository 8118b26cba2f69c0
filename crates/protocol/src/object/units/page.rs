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
    encoded: Vec<u8>,
    is_compressed: bool,
    /// `None` once the page is full.
    last: Option<LastUnit>,
}

/// The unit against which the next one is encoded.
#[derive(Clone)]
struct LastUnit {
    unit: Unit,
    prefix_len: usize,
    marking: u32,
}

impl LastUnit {
    fn prefix(&self) -> &[PathStep] {
        self.unit.attributes.first().and_then(|first| first.path.get(..self.prefix_len)).unwrap_or_default()
    }

    /// Whether a unit has the same kind, type, marking and number of attributes.
    fn has_same_header(&self, unit: &Unit, marking: u32) -> bool {
        self.marking == marking
            && self.unit.kind == unit.kind
            && self.unit.type_name == unit.type_name
            && self.unit.attributes.len() == unit.attributes.len()
    }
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
        self.encoded.len() as u64 + self.last.as_ref().map_or(0, |last| estimate_unit_bytes(&last.unit))
    }

    /// Adds a unit with the number of its marking to a page that is not full.
    pub(super) fn push(&mut self, unit: Unit, marking: u32) {
        let prefix_len = self.append_unit_delta(&unit, marking).expect("writing to a Vec cannot fail");
        self.len += 1;
        self.kinds.insert(unit.kind);

        if self.len < UNITS_MAX && self.encoded.len() < BYTES_MAX {
            self.last = Some(LastUnit { unit, prefix_len, marking });
        } else {
            self.last = None;
            self.encoded.shrink_to_fit();
        }
    }

    /// Compresses a page that is full.
    pub(super) fn compress(&mut self) {
        if self.is_full() && !self.is_compressed {
            self.is_compressed = true;
            // Copy to release the compressor's worst-case allocation.
            self.encoded = lz4_flex::block::compress_prepend_size(&self.encoded).as_slice().to_vec();
        }
    }

    /// Encodes `unit` as a delta to the previous unit, and returns the length of its path prefix.
    fn append_unit_delta(&mut self, unit: &Unit, marking: u32) -> Result<usize, encode::Error<Infallible>> {
        let mut out = Encoder::new(VecWriter(&mut self.encoded));
        let has_same_header = self.last.as_ref().is_some_and(|last| last.has_same_header(unit, marking));
        out.bool(has_same_header)?;
        if !has_same_header {
            out.encode((unit.kind, &unit.type_name, marking, unit.attributes.len()))?;
        }
        out.encode(unit.uuid)?;

        let prefix = unit.common_path_prefix();
        let previous_prefix = self.last.as_ref().map(LastUnit::prefix).unwrap_or_default();
        let unchanged_steps = previous_prefix.iter().zip(prefix).take_while(|(old, new)| old == new).count();
        out.encode(unchanged_steps)?.encode(prefix.len())?;
        for step in prefix.iter().skip(unchanged_steps) {
            out.encode(step)?;
        }

        let mut previous_attributes = match &self.last {
            Some(last) if last.prefix_len == prefix.len() => last.unit.attributes.iter(),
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
        let encoded = match self.is_compressed {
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

        // The previous unit is changed in place, unless the caller still holds it.
        let has_same_header = decoder.bool()?;
        let mut shared = match self.last.take() {
            Some(previous) if has_same_header => previous,
            previous => decode_header(&mut decoder, self.markings.as_ref(), previous)?,
        };
        let unit = Arc::make_mut(&mut shared);
        unit.uuid = decoder.decode()?;

        let unchanged_steps: usize = decoder.decode()?;
        let prefix_len: usize = decoder.decode()?;
        self.prefix.truncate(unchanged_steps);
        while self.prefix.len() < prefix_len {
            self.prefix.push(decoder.decode()?);
        }

        for attribute in &mut unit.attributes {
            apply_attribute_delta(attribute, &mut decoder, &self.prefix, unchanged_steps)?;
        }

        self.offset = decoder.position();
        self.last = Some(Arc::clone(&shared));
        Ok(shared)
    }
}

/// Begins a unit of another kind, type, marking or size. It takes over the attributes of the `previous` one.
fn decode_header(
    decoder: &mut Decoder<'_>,
    markings: &[Marking],
    previous: Option<Arc<Unit>>,
) -> Result<Arc<Unit>, decode::Error> {
    let (kind, type_name, marking_number, count): (_, _, usize, _) = decoder.decode()?;
    let marking = markings.get(marking_number).expect("a packed unit has its marking").clone();

    let mut attributes = previous.map(|unit| Arc::unwrap_or_clone(unit).attributes).unwrap_or_default();
    attributes.resize_with(count, || Attribute { path: Path::new(), value: String::new() });
    Ok(Arc::new(Unit { kind, type_name, uuid: None, marking, attributes }))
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
        let changed = unchanged_steps..prefix.len();
        if let (Some(steps), Some(new_steps)) = (attribute.path.get_mut(changed.clone()), prefix.get(changed)) {
            steps.clone_from_slice(new_steps);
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
