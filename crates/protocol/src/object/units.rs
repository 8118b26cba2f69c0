//! The units of an object in document order, however many there are.
//!
//! An event can have millions of values, and separate strings need ten times the memory of their text. Only the first units are
//! therefore kept decoded; the rest are packed into pages and unpacked on demand.
//!
//! A page packs units into about a fiftieth of their memory, by encoding each as a delta to the previous one and compressing
//! the result.
//!
//! Pages never leave this process, so a decoding error panics. Ignoring it could lose a unit or its marking.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Deref;
use std::sync::Arc;

use minicbor::{Decoder, Encoder, decode, encode};

use super::marking::MarkingInterner;
use crate::codec::VecWriter;
use crate::object::marking::Marking;
use crate::object::unit::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes};

/// Memory budget for decoded units, in bytes. Most objects fit entirely.
const READY_BYTES: u64 = 4 << 20;
/// All pages are compressed once they exceed this, some 100,000 indicators. Until then, no pass has to expand them.
const UNCOMPRESSED_BYTES_MAX: u64 = 12 << 20;

/// Units in document order.
#[derive(Clone, Default)]
pub struct Units {
    decoded: Vec<Unit>,
    decoded_bytes: u64,
    pages: Vec<Arc<PackedUnitPage>>,
    /// The size of the full pages before compression.
    packed_bytes: u64,
    /// The number of leading pages that are compressed.
    compressed_pages: usize,
    /// Distinct markings of the units in pages, and their places in this list.
    markings: Vec<Marking>,
    numbers: MarkingInterner,
    len: usize,
    values: usize,
}

/// A borrowed item of [`Units`]. Drop it before fetching the next, so that its allocation is reused, which is several times faster.
#[derive(Clone, Debug)]
pub struct UnitRef<'a>(UnitStorage<'a>);

#[derive(Clone, Debug)]
enum UnitStorage<'a> {
    Ready(&'a Unit),
    Unpacked(Arc<Unit>),
}

impl UnitRef<'_> {
    /// Clones the unit.
    pub fn into_owned(self) -> Unit {
        Unit::clone(&self)
    }

    fn from_unpacked(unit: Arc<Unit>) -> Self {
        Self(UnitStorage::Unpacked(unit))
    }
}

impl Deref for UnitRef<'_> {
    type Target = Unit;

    fn deref(&self) -> &Unit {
        match &self.0 {
            UnitStorage::Ready(unit) => unit,
            UnitStorage::Unpacked(unit) => unit,
        }
    }
}

impl PartialEq for UnitRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Units {
    /// Number of units.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of attributes of all units.
    pub fn values(&self) -> usize {
        self.values
    }

    /// Approximate memory use in bytes.
    pub fn octets(&self) -> u64 {
        self.decoded_bytes + self.pages.iter().map(|page| page.memory_bytes()).sum::<u64>()
    }

    /// The first unit, which in a complete object is the container.
    pub fn first(&self) -> Option<UnitRef<'_>> {
        self.iter().next()
    }

    /// The unit at an index. May unpack a page, so use [`Units::at`] for several.
    pub fn get(&self, number: usize) -> Option<UnitRef<'_>> {
        self.at(std::iter::once(number)).next()
    }

    /// Iterates over all units in order.
    pub fn iter(&self) -> impl Iterator<Item = UnitRef<'_>> + Clone {
        self.iter_with_pages(self.pages.iter())
    }

    /// Iterates over the units of one kind, without unpacking pages that have none.
    pub fn of_kind(&self, kind: UnitKind) -> impl Iterator<Item = UnitRef<'_>> {
        self.iter_with_pages(self.pages.iter().filter(move |page| page.kinds.contains(&kind)))
            .filter(move |unit| unit.kind == kind)
    }

    /// The marking of every unit, at least once and in no order. Nothing is unpacked.
    pub fn markings(&self) -> impl Iterator<Item = &Marking> {
        self.decoded.iter().map(|unit| &unit.marking).chain(&self.markings)
    }

    /// Iterates over the units at the given ascending indices, unpacking only the pages that contain them.
    pub fn at<'u>(&'u self, numbers: impl Iterator<Item = usize> + 'u) -> impl Iterator<Item = UnitRef<'u>> + 'u {
        let mut cursor = UnitCursor::new(self);
        numbers.map_while(move |number| cursor.advance_to_unit(number))
    }

    /// Like [`Units::at`], but yields each unit with its index.
    pub fn numbered<'u>(
        &'u self,
        numbers: impl IntoIterator<Item = &'u u32, IntoIter: Clone + 'u>,
    ) -> impl Iterator<Item = (u32, UnitRef<'u>)> {
        let numbers = numbers.into_iter().copied();
        numbers.clone().zip(self.at(numbers.map(|number| number as usize)))
    }

    /// Adds a unit at the end.
    pub fn push(&mut self, unit: Unit) {
        self.len += 1;
        self.values += unit.attributes.len();

        if self.decoded_bytes < READY_BYTES {
            self.decoded_bytes += estimate_unit_bytes(&unit);
            return self.decoded.push(unit);
        }

        let marking = self.numbers.look_up_and_cache_number(&unit.marking).unwrap_or_else(|| {
            self.markings.push(unit.marking.clone());
            self.numbers.assign_next_number(&unit.marking)
        });

        let mut page = self.pages.pop_if(|page| !page.is_full()).unwrap_or_default();
        Arc::make_mut(&mut page).push(unit, marking);
        if !page.is_full() {
            return self.pages.push(page);
        }

        self.packed_bytes += page.memory_bytes();
        self.pages.push(page);
        if self.packed_bytes > UNCOMPRESSED_BYTES_MAX {
            for page in self.pages.iter_mut().skip(self.compressed_pages) {
                Arc::make_mut(page).compress();
            }
            self.compressed_pages = self.pages.len();
        }
    }

    /// Prepends `first`. Parsers use this for the container, which they finish last.
    #[must_use]
    pub fn behind(mut self, first: Unit) -> Self {
        self.len += 1;
        self.values += first.attributes.len();
        self.decoded_bytes += estimate_unit_bytes(&first);
        self.decoded.insert(0, first);
        self
    }

    /// Applies `change` to every unit, in order.
    pub fn change(&mut self, mut change: impl FnMut(&mut Unit)) {
        for mut unit in std::mem::take(self) {
            change(&mut unit);
            self.push(unit);
        }
    }

    fn iter_with_pages<'u>(
        &'u self,
        pages: impl Iterator<Item = &'u Arc<PackedUnitPage>> + Clone,
    ) -> impl Iterator<Item = UnitRef<'u>> + Clone {
        let unpacked = pages.flat_map(|page| page.unpack(&self.markings)).map(UnitRef::from_unpacked);
        self.decoded.iter().map(|unit| UnitRef(UnitStorage::Ready(unit))).chain(unpacked)
    }
}

/// Reads units at ascending indices.
struct UnitCursor<'u> {
    units: &'u Units,
    later_pages: std::slice::Iter<'u, Arc<PackedUnitPage>>,
    /// The unread units of the current page.
    page_units: Option<UnitPageIter<&'u [Marking]>>,
    /// The index of the first unread unit.
    next_number: usize,
    /// The index at which the next page begins.
    page_end: usize,
}

impl<'u> UnitCursor<'u> {
    fn new(units: &'u Units) -> Self {
        Self { units, later_pages: units.pages.iter(), page_units: None, next_number: 0, page_end: units.decoded.len() }
    }

    /// Returns the unit at index `number`, or `None` if there is none or the cursor has passed it.
    fn advance_to_unit(&mut self, number: usize) -> Option<UnitRef<'u>> {
        self.seek_and_unpack_page(number)?;
        let skipped = number.checked_sub(self.next_number)?;
        self.next_number = number + 1;

        match self.units.decoded.get(number) {
            Some(unit) => Some(UnitRef(UnitStorage::Ready(unit))),
            None => self.page_units.as_mut()?.nth(skipped).map(UnitRef::from_unpacked),
        }
    }

    /// Moves on to the page that holds the unit at index `number`, without unpacking those before it.
    fn seek_and_unpack_page(&mut self, number: usize) -> Option<()> {
        let markings = self.units.markings.as_slice();
        while self.page_end <= number {
            let page = self.later_pages.next()?;
            self.next_number = self.page_end;
            self.page_end += page.len;
            self.page_units = if number < self.page_end { Some(page.unpack(markings)) } else { None };
        }
        Some(())
    }
}

impl IntoIterator for Units {
    type Item = Unit;
    type IntoIter = Box<dyn Iterator<Item = Unit> + Send>;

    /// Frees each page as it is consumed.
    fn into_iter(self) -> Self::IntoIter {
        let markings: Arc<[Marking]> = self.markings.into();
        let unpacked = self.pages.into_iter().flat_map(move |page| page.unpack(markings.clone()));
        Box::new(self.decoded.into_iter().chain(unpacked.map(Arc::unwrap_or_clone)))
    }
}

impl Extend<Unit> for Units {
    fn extend<T: IntoIterator<Item = Unit>>(&mut self, units: T) {
        units.into_iter().for_each(|unit| self.push(unit));
    }
}

impl FromIterator<Unit> for Units {
    fn from_iter<T: IntoIterator<Item = Unit>>(units: T) -> Self {
        let mut all = Self::default();
        all.extend(units);
        all
    }
}

impl From<Vec<Unit>> for Units {
    fn from(units: Vec<Unit>) -> Self {
        units.into_iter().collect()
    }
}

impl PartialEq for Units {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for Units {}

impl std::fmt::Debug for Units {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter().map(UnitRef::into_owned)).finish()
    }
}

/// Page limits in units and uncompressed bytes. Reading a unit requires decoding all earlier units of its page.
const UNITS_MAX: usize = 512;
const BYTES_MAX: usize = 256 << 10;

/// Delta tags: what an attribute shares with the attribute at the same position in the previous unit.
const SAME_PATH_AND_VALUE: u8 = 0;
const SAME_PATH: u8 = 1;
const DIFFERENT_PATH: u8 = 2;

#[derive(Clone, Default)]
struct PackedUnitPage {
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
    fn is_full(&self) -> bool {
        self.len > 0 && self.last.is_none()
    }

    /// Approximate memory use in bytes.
    fn memory_bytes(&self) -> u64 {
        self.encoded.len() as u64 + self.last.as_ref().map_or(0, |last| estimate_unit_bytes(&last.unit))
    }

    /// Adds a unit with the number of its marking to a page that is not full.
    fn push(&mut self, unit: Unit, marking: u32) {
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
    fn compress(&mut self) {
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
        let previous_prefix = self.last.as_ref().map_or_default(LastUnit::prefix);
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

    fn unpack<M: AsRef<[Marking]>>(&self, markings: M) -> UnitPageIter<M> {
        let encoded = match self.is_compressed {
            true => lz4_flex::block::decompress_size_prepended(&self.encoded).expect("we compressed this page"),
            false => self.encoded.clone(),
        };
        UnitPageIter { markings, encoded, offset: 0, prefix: Path::new(), last: None }
    }
}

/// An iterator over the units of a page.
#[derive(Clone)]
struct UnitPageIter<M> {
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

    let mut attributes = previous.map_or_default(|unit| Arc::unwrap_or_clone(unit).attributes);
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
fn estimate_unit_bytes(unit: &Unit) -> u64 {
    let of_attribute =
        |attribute: &Attribute| (size_of::<Attribute>() + attribute.value.len()) as u64 + path_bytes(&attribute.path);
    (size_of::<Unit>() + unit.type_name.len()) as u64 + unit.attributes.iter().map(of_attribute).sum::<u64>()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;
    use crate::object::marking::Tlp;
    use crate::object::unit::{Attribute, PathStep};

    fn unit(number: u32, values: u32) -> Unit {
        let attribute = |value: u32| Attribute {
            path: vec![PathStep::Key("Attribute".into()), PathStep::Ordinal(number), PathStep::Ordinal(value)],
            value: format!("\"{number}/{value}\""),
        };
        Unit {
            kind: UnitKind::Attribute,
            type_name: "domain".into(),
            uuid: None,
            marking: Marking::new(if number.is_multiple_of(3) { Tlp::Green } else { Tlp::Amber }),
            attributes: (0..values).map(attribute).collect(),
        }
    }

    #[test]
    fn many_units_come_out_of_their_pages_as_they_went_in() {
        let all: Vec<Unit> = (0..9_000).map(|number| unit(number, 1 + number % 30)).collect();
        let units: Units = all.iter().cloned().collect();
        assert_eq!((units.len(), units.values()), (all.len(), all.iter().map(|unit| unit.attributes.len()).sum()));
        assert!(units.pages.len() > 3 && units.octets() < 2 * READY_BYTES);
        assert!(units.iter().map(UnitRef::into_owned).eq(all.iter().cloned()));
        for number in [0, 1, 4_000, 8_999] {
            assert_eq!(units.get(number).as_deref(), all.get(number));
        }
        assert!(units.get(9_000).is_none());
        for numbers in [vec![], vec![0], vec![8_999], vec![3, 4, 2_500, 2_502, 7_000, 8_999], (0..9_000).collect()] {
            let expected = numbers.iter().filter_map(|number| all.get(*number).cloned());
            assert!(units.at(numbers.iter().copied()).map(UnitRef::into_owned).eq(expected), "{numbers:?}");
        }
        assert_eq!(units.at([5, 5, 6].into_iter()).count(), 1, "numbers ascend");
        assert_eq!(units.at([5, 9_000].into_iter()).count(), 1);
        assert!(units.into_iter().eq(all));
    }

    #[test]
    fn all_pages_are_compressed_once_they_are_too_large() {
        let long_unit = |number: u32| {
            let mut unit = unit(number, 1);
            unit.attributes[0].value = format!("{number:08}").repeat(1_024);
            unit
        };
        let mut units: Units = (0..1_500).map(long_unit).collect();
        let earlier = units.clone();
        units.extend((1_500..2_500).map(long_unit));

        assert!(earlier.octets() > 2 * READY_BYTES && units.octets() < READY_BYTES + (1 << 20));
        assert!(units.into_iter().eq((0..2_500).map(long_unit)));
        assert!(earlier.into_iter().eq((0..1_500).map(long_unit)));
    }

    #[test]
    fn one_unit_among_many_is_found_by_its_kind_and_its_marking() {
        for at in [0, 4_000, 8_999] {
            let rare = Unit { kind: UnitKind::Tag, marking: Marking::new(Tlp::Red), ..unit(at, 15) };
            let units: Units =
                (0..9_000).map(|number| if number == at { rare.clone() } else { unit(number, 15) }).collect();
            assert!(units.markings().any(|marking| *marking == rare.marking), "{at}");
            assert!(units.of_kind(UnitKind::Tag).map(UnitRef::into_owned).eq([rare]), "{at}");
        }
    }

    proptest::proptest! {
        /// Uses few distinct steps and values, so that consecutive units share all, some or none of their fields.
        #[test]
        fn nothing_of_a_unit_stays_in_the_next(shapes in vec(vec((vec(0..2u32, 0..5), 0..3u32), 0..4), 1..40)) {
            let attribute = |(steps, value): (Vec<u32>, u32)| Attribute { path: steps.into_iter().map(PathStep::Ordinal).collect(), value: "é".repeat(value as usize) };
            let of_shape = |(number, shape): (u32, Vec<_>)| Unit { attributes: shape.into_iter().map(attribute).collect(), ..unit(number, 0) };
            let all: Vec<Unit> = (0..).zip(shapes).map(of_shape).collect();
            let mut units = Units { decoded_bytes: READY_BYTES, ..Units::default() };
            units.extend(all.clone());
            let kept: Vec<UnitRef<'_>> = units.iter().collect();
            assert!(kept.iter().map(Deref::deref).eq(&all));
            assert_eq!(units.into_iter().collect::<Vec<_>>(), all);
        }
    }

    #[test]
    fn every_unit_can_be_changed() {
        let mut units: Units = (0..9_000).map(|number| unit(number, 9)).collect();
        units.change(|unit| unit.attributes.truncate(1));
        assert_eq!((units.len(), units.values()), (9_000, 9_000));
        assert!(units.iter().all(|unit| unit.attributes.len() == 1));
    }
}
