//! The units of an object in document order, however many there are.
//!
//! An event can have millions of values, which take ten times the room of their text while each stands in its own string. So only
//! the first page of units is kept ready; later pages are packed, and come out unit by unit.

mod packed;

use std::borrow::Cow;
use std::sync::Arc;

use crate::object::cti::{Attribute, Unit, UnitKind, path_octets};
use crate::object::marking::Marking;
use crate::object::marking_numbers::MarkingNumbers;
use crate::object::view::wire::ViewUnit;
use packed::{Packed, Unpacked};

/// Octets of memory that a page takes before it is packed: most objects have one.
const PAGE_OCTETS: u64 = 6 << 20;

/// Units in document order.
#[derive(Clone, Default)]
pub struct Units {
    pages: Vec<Page>,
    len: usize,
    values: usize,
    /// Markings of everything up to the last packed page.
    table: Table,
}

/// Distinct markings, numbered.
#[derive(Clone, Default)]
struct Table {
    markings: Vec<Marking>,
    numbers: MarkingNumbers,
    /// A container came in front of them: they do not stand in order of first use any more.
    is_shifted: bool,
}

/// What follows next of all units.
pub(super) enum Piece<'a> {
    Unit(Cow<'a, Unit>),
    /// Some units, encoded as a full copy has them; it numbers markings in order of first use.
    Encoded {
        units: usize,
        bytes: Vec<u8>,
    },
}

#[derive(Clone)]
enum Page {
    Ready { units: Vec<Unit>, octets: u64 },
    Packed(Arc<Packed>),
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

    /// About the memory that they take, in octets.
    pub fn octets(&self) -> u64 {
        let of_page = |page: &Page| match page {
            Page::Ready { octets, .. } => *octets,
            Page::Packed(packed) => packed.octets(),
        };
        self.pages.iter().map(of_page).sum()
    }

    /// The first unit: of an object its container.
    pub fn first(&self) -> Option<Cow<'_, Unit>> {
        self.iter().next()
    }

    /// A unit by its number. Takes as long as unpacking a page; whoever wants many of them goes through all.
    pub fn get(&self, number: usize) -> Option<Cow<'_, Unit>> {
        let mut rest = number;
        for page in &self.pages {
            match rest.checked_sub(page.len()) {
                None => return page.iter(&self.table).nth(rest),
                Some(behind) => rest = behind,
            }
        }
        None
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, Unit>> + Clone {
        self.pages.iter().flat_map(|page| page.iter(&self.table))
    }

    /// Those of one kind, in order. Pages without any stay packed.
    pub fn of_kind(&self, kind: UnitKind) -> impl Iterator<Item = Cow<'_, Unit>> {
        let pages = self.pages.iter().filter(move |page| match page {
            Page::Ready { .. } => true,
            Page::Packed(packed) => packed.has(kind),
        });
        pages.flat_map(|page| page.iter(&self.table)).filter(move |unit| unit.kind == kind)
    }

    /// The marking of every unit, at least once and in no order. Nothing is unpacked.
    pub fn markings(&self) -> impl Iterator<Item = &Marking> {
        let ready = self.pages.iter().flat_map(|page| match page {
            Page::Ready { units, .. } => units.as_slice(),
            Page::Packed(_) => &[],
        });
        ready.map(|unit| &unit.marking).chain(&self.table.markings)
    }

    /// Those with some numbers, which ascend. Pages that hold none of them stay packed.
    pub fn at<'u>(&'u self, numbers: impl Iterator<Item = usize> + 'u) -> impl Iterator<Item = Cow<'u, Unit>> + 'u {
        let (mut pages, mut page) = (self.pages.iter(), PageIter::Ready([].iter()));
        let (mut next, mut end) = (0, 0);
        numbers.map_while(move |number| {
            while end <= number {
                let following = pages.next()?;
                (page, next, end) = (following.iter(&self.table), end, end + following.len());
            }
            let passed = number.checked_sub(next)?;
            next = number + 1;
            page.nth(passed)
        })
    }

    /// The same, each with its number.
    pub fn numbered<'u>(
        &'u self,
        numbers: impl IntoIterator<Item = &'u u32, IntoIter: Clone + 'u>,
    ) -> impl Iterator<Item = (u32, Cow<'u, Unit>)> {
        let numbers = numbers.into_iter().copied();
        numbers.clone().zip(self.at(numbers.map(|number| number as usize)))
    }

    /// All of them, in order, packed pages as they are.
    pub(super) fn pieces(&self) -> impl Iterator<Item = Piece<'_>> {
        self.pages.iter().flat_map(|page| {
            let encoded = match page {
                Page::Packed(packed) if !self.table.is_shifted => {
                    Some(Piece::Encoded { units: packed.len(), bytes: packed.encoded() })
                }
                _ => None,
            };
            let units = if encoded.is_none() { Some(page.iter(&self.table)) } else { None };
            encoded.into_iter().chain(units.into_iter().flatten().map(Piece::Unit))
        })
    }

    /// Adds a unit at the end.
    pub fn push(&mut self, unit: Unit) {
        (self.len, self.values) = (self.len + 1, self.values + unit.attributes.len());
        match self.pages.last_mut() {
            Some(Page::Ready { units, octets }) if *octets < PAGE_OCTETS => {
                *octets += octets_of(&unit);
                units.push(unit);
            }
            _ => {
                if let [first, .., full] = self.pages.as_mut_slice() {
                    self.table.read(first);
                    full.pack(&mut self.table);
                }
                let octets = octets_of(&unit);
                self.pages.push(Page::Ready { units: vec![unit], octets });
            }
        }
    }

    /// The same units behind another one: a container is complete only when everything in it is.
    #[must_use]
    pub fn behind(mut self, first: Unit) -> Self {
        let of_first = first.attributes.len();
        self.table.is_shifted |= self.table.markings.first().is_some_and(|marking| *marking != first.marking);
        match self.pages.first_mut() {
            Some(Page::Ready { units, octets }) => {
                *octets += octets_of(&first);
                units.insert(0, first);
                (self.len, self.values) = (self.len + 1, self.values + of_first);
            }
            _ => self.push(first),
        }
        self
    }

    /// Changes every unit, in order.
    pub fn change(&mut self, mut change: impl FnMut(&mut Unit)) {
        for mut unit in std::mem::take(self) {
            change(&mut unit);
            self.push(unit);
        }
    }
}

/// About what a unit takes in memory.
fn octets_of(unit: &Unit) -> u64 {
    let of_attribute =
        |attribute: &Attribute| (size_of::<Attribute>() + attribute.value.len()) as u64 + path_octets(&attribute.path);
    (size_of::<Unit>() + unit.type_name.len()) as u64 + unit.attributes.iter().map(of_attribute).sum::<u64>()
}

impl Page {
    fn len(&self) -> usize {
        match self {
            Self::Ready { units, .. } => units.len(),
            Self::Packed(packed) => packed.len(),
        }
    }

    fn iter<'a>(&'a self, table: &'a Table) -> PageIter<'a> {
        match self {
            Self::Ready { units, .. } => PageIter::Ready(units.iter()),
            Self::Packed(packed) => PageIter::Packed(packed.unpack(table)),
        }
    }

    fn pack(&mut self, table: &mut Table) {
        if let Self::Ready { units, .. } = self
            && units.iter().all(ViewUnit::holds)
        {
            *self = Self::Packed(Arc::new(Packed::new(std::mem::take(units), table)));
        }
    }
}

impl Table {
    /// Begins with the markings of the first page, which is never packed.
    fn read(&mut self, first: &Page) {
        if let (Page::Ready { units, .. }, true) = (first, self.markings.is_empty()) {
            for unit in units {
                self.number(&unit.marking);
            }
        }
    }

    fn number(&mut self, marking: &Marking) -> u32 {
        self.numbers.get(marking).unwrap_or_else(|| {
            self.markings.push(marking.clone());
            self.numbers.add(marking)
        })
    }
}

#[derive(Clone)]
enum PageIter<'a> {
    Ready(std::slice::Iter<'a, Unit>),
    Packed(Unpacked<'a>),
}

impl<'a> Iterator for PageIter<'a> {
    type Item = Cow<'a, Unit>;

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Ready(units) => units.next().map(Cow::Borrowed),
            Self::Packed(units) => units.next().map(Cow::Owned),
        }
    }

    fn nth(&mut self, passed: usize) -> Option<Self::Item> {
        match self {
            Self::Ready(units) => units.nth(passed).map(Cow::Borrowed),
            Self::Packed(units) => units.nth(passed).map(Cow::Owned),
        }
    }
}

/// Pages go as their units are taken.
pub struct IntoIter {
    pages: std::vec::IntoIter<Page>,
    table: Table,
    ready: std::vec::IntoIter<Unit>,
}

impl Iterator for IntoIter {
    type Item = Unit;

    fn next(&mut self) -> Option<Unit> {
        loop {
            if let Some(unit) = self.ready.next() {
                return Some(unit);
            }
            self.ready = match self.pages.next()? {
                Page::Ready { units, .. } => units.into_iter(),
                Page::Packed(packed) => packed.unpack(&self.table).collect::<Vec<_>>().into_iter(),
            };
        }
    }
}

impl IntoIterator for Units {
    type Item = Unit;
    type IntoIter = IntoIter;

    fn into_iter(self) -> IntoIter {
        IntoIter { pages: self.pages.into_iter(), table: self.table, ready: Vec::new().into_iter() }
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
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::cti::PathStep;
    use crate::object::marking::Tlp;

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

    fn is_packed(page: &Page) -> bool {
        matches!(page, Page::Packed(_))
    }

    #[test]
    fn many_units_come_out_of_their_pages_as_they_went_in() {
        let all: Vec<Unit> = (0..9_000).map(|number| unit(number, 1 + number % 30)).collect();
        let units: Units = all.iter().cloned().collect();
        assert_eq!((units.len(), units.values()), (all.len(), all.iter().map(|unit| unit.attributes.len()).sum()));
        let packed = units.pages.iter().map(is_packed).collect::<Vec<_>>();
        assert_eq!(packed, [false, true, true, true, false]);
        assert!(units.iter().map(Cow::into_owned).eq(all.iter().cloned()));
        for number in [0, 1, 4_000, 8_999] {
            assert_eq!(units.get(number).as_deref(), all.get(number));
        }
        assert!(units.get(9_000).is_none());
        for numbers in [vec![], vec![0], vec![8_999], vec![3, 4, 2_500, 2_502, 7_000, 8_999], (0..9_000).collect()] {
            let expected = numbers.iter().filter_map(|number| all.get(*number).cloned());
            assert!(units.at(numbers.iter().copied()).map(Cow::into_owned).eq(expected), "{numbers:?}");
        }
        assert_eq!(units.at([5, 5, 6].into_iter()).count(), 1, "numbers ascend");
        assert_eq!(units.at([5, 9_000].into_iter()).count(), 1);
        assert!(units.clone().into_iter().eq(all));
    }

    #[test]
    fn one_unit_among_many_is_found_by_its_kind_and_its_marking() {
        for at in [0, 4_000, 8_999] {
            let rare = Unit { kind: UnitKind::Tag, marking: Marking::new(Tlp::Red), ..unit(at, 15) };
            let units: Units =
                (0..9_000).map(|number| if number == at { rare.clone() } else { unit(number, 15) }).collect();
            assert!(units.markings().any(|marking| *marking == rare.marking), "{at}");
            assert!(units.of_kind(UnitKind::Tag).map(Cow::into_owned).eq([rare]), "{at}");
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
