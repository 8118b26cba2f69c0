//! Pages of units in a fiftieth of their room: encoded as a full copy has them, and compressed, for neighbours repeat their keys and most values.
//!
//! A page is made by this process and never leaves its memory. So one that cannot be read is a panic: a unit that went missing here would go
//! out without its marking or not at all.

use std::collections::BTreeSet;

use minicbor::Decoder;

use super::Table;
use crate::object::cti::{Unit, UnitKind};
use crate::object::marking::Marking;
use crate::object::view::wire::ViewUnit;

/// One page.
pub(super) struct Packed {
    /// Where each unit begins in the encoding.
    starts: Vec<usize>,
    kinds: BTreeSet<UnitKind>,
    compressed: Box<[u8]>,
}

impl Packed {
    pub(super) fn new(units: Vec<Unit>, table: &mut Table) -> Self {
        let (mut starts, mut kinds, mut encoded) = (Vec::with_capacity(units.len()), BTreeSet::new(), Vec::new());
        for unit in units {
            starts.push(encoded.len());
            kinds.insert(unit.kind);
            let unit = ViewUnit::whole(&unit, table.number(&unit.marking));
            minicbor::encode(unit, &mut encoded).expect("writing to a Vec cannot fail");
        }
        Self { starts, kinds, compressed: lz4_flex::block::compress_prepend_size(&encoded).as_slice().into() }
    }

    /// Number of its units.
    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    pub(super) fn octets(&self) -> u64 {
        (self.compressed.len() + size_of_val(self.starts.as_slice())) as u64
    }

    pub(super) fn has(&self, kind: UnitKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Its units as a full copy has them.
    pub(super) fn encoded(&self) -> Vec<u8> {
        lz4_flex::block::decompress_size_prepended(&self.compressed).expect("a page is as it was packed")
    }

    pub(super) fn unpack<'a>(&'a self, table: &'a Table) -> Unpacked<'a> {
        Unpacked { page: self, markings: &table.markings, starts: self.starts.iter(), encoded: None }
    }
}

/// Units as they come out of a page.
#[derive(Clone)]
pub(super) struct Unpacked<'a> {
    page: &'a Packed,
    markings: &'a [Marking],
    starts: std::slice::Iter<'a, usize>,
    /// From the first unit on that is asked for: a page that is passed over costs nothing.
    encoded: Option<Vec<u8>>,
}

impl Iterator for Unpacked<'_> {
    type Item = Unit;

    fn next(&mut self) -> Option<Unit> {
        let start = *self.starts.next()?;
        let mut decoder = Decoder::new(self.encoded.get_or_insert_with(|| self.page.encoded()));
        decoder.set_position(start);
        let unit: ViewUnit = decoder.decode().expect("a packed unit is one");
        let marking = self.markings.get(unit.marking as usize).expect("a packed unit has its marking");
        Some(unit.into_unit(marking.clone()))
    }

    fn nth(&mut self, passed: usize) -> Option<Unit> {
        self.starts = self.starts.as_slice().get(passed..).unwrap_or_default().iter();
        self.next()
    }
}
