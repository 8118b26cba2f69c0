//! Rows with their marking classes, and which of them a grant shows.

use std::collections::{BTreeSet, HashSet};
use std::marker::PhantomData;

use cresset_protocol::codec;
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::access::grant::ReadGrant;

/// The rows of one version.
#[derive(Default)]
pub(super) struct EncodedRows {
    /// One frame for each row: the index of its class, then the row in a byte string, both in CBOR.
    pub(super) bytes: Vec<u8>,
    /// Pairs of classes: rows of the first also draw on units of the second.
    pub(super) dependencies: BTreeSet<(usize, usize)>,
}

/// Collects the rows of an extract. Units are named by their index in the view.
pub struct RowWriter<'a, R> {
    by_unit: Option<&'a [usize]>,
    rows: EncodedRows,
    distinct: HashSet<(usize, Vec<u8>)>,
    row_type: PhantomData<R>,
}

impl<'a, R: Encode<()>> RowWriter<'a, R> {
    pub(super) fn new(by_unit: Option<&'a [usize]>) -> Self {
        Self { by_unit, rows: EncodedRows::default(), distinct: HashSet::new(), row_type: PhantomData }
    }

    /// Adds a row for the readers who see `unit`. It may draw on that unit and the top-level one; see [`Self::declare_dependencies`] for others.
    pub fn push(&mut self, unit: usize, row: &R) {
        self.append(self.class_of(unit), &codec::encode(row));
    }

    /// Like [`Self::push`], but skips a row that was already added this way for the same readers. Some repeats remain.
    pub fn push_distinct(&mut self, unit: usize, row: &R) {
        let frame = (self.class_of(unit), codec::encode(row));
        if !self.distinct.contains(&frame) {
            self.append(frame.0, &frame.1);
            self.distinct.insert(frame);
        }
    }

    /// Declares that the rows of `unit` also draw on other units.
    pub fn declare_dependencies(&mut self, unit: usize, on: impl IntoIterator<Item = usize>) {
        for other in on {
            let pair = (self.class_of(unit), self.class_of(other));
            if pair.0 != pair.1 {
                self.rows.dependencies.insert(pair);
            }
        }
    }

    pub(super) fn finish(self) -> EncodedRows {
        self.rows
    }

    /// A unit that does not exist gets a class that no grant shows.
    fn class_of(&self, unit: usize) -> usize {
        self.by_unit.map_or(0, |classes| classes.get(unit).copied().unwrap_or(usize::MAX))
    }

    fn append(&mut self, class: usize, row: &[u8]) {
        let mut encoder = Encoder::new(&mut self.rows.bytes);
        encoder.u64(class as u64).and_then(|encoder| encoder.bytes(row)).expect("writing to a Vec cannot fail");
    }
}

impl EncodedRows {
    /// The rows that a grant shows. `None` if the redacted object might have other rows, so that it has to be opened.
    pub(super) fn decode_visible<R: for<'b> Decode<'b, ()>, C: Extend<R>>(
        &self,
        grant: &ReadGrant,
        with_capacity: impl Fn(usize) -> C,
    ) -> Option<C> {
        let is_shown = |class: usize| grant.verdict.get(class).is_some_and(Option::is_some);
        // Assets hide single units, which the classes do not tell apart.
        let is_exact = grant.victim_filter_digest().is_none()
            && grant.shows_class_unredacted(grant.profile.summary.container)
            && self.dependencies.iter().all(|(class, other)| !is_shown(*class) || grant.shows_class_unredacted(*other));
        if !is_exact {
            return None;
        }

        let is_wanted =
            |class| if is_shown(class) { grant.shows_class_unredacted(class).then_some(true) } else { Some(false) };
        self.decode::<R, C>(is_wanted, with_capacity)
    }

    /// All rows. Only for those that were made from a redacted view.
    pub(super) fn decode_all<R: for<'b> Decode<'b, ()>, C: Extend<R>>(
        &self,
        with_capacity: impl Fn(usize) -> C,
    ) -> Option<C> {
        self.decode::<R, C>(|_| Some(true), with_capacity)
    }

    fn decode<R: for<'b> Decode<'b, ()>, C: Extend<R>>(
        &self,
        is_wanted: impl Fn(usize) -> Option<bool>,
        with_capacity: impl Fn(usize) -> C,
    ) -> Option<C> {
        let mut wanted = Vec::new();
        let mut decoder = Decoder::new(&self.bytes);
        while decoder.position() < self.bytes.len() {
            let (class, row) = decode_class_and_row(&mut decoder)?;
            if is_wanted(class)? {
                wanted.push(row);
            }
        }

        // Decoded rows are large, and a growing collection would copy them into fresh pages several times.
        let mut rows = with_capacity(wanted.len());
        for row in wanted {
            rows.extend([minicbor::decode::<R>(row).ok()?]);
        }
        Some(rows)
    }
}

/// Splits [`EncodedRows::bytes`] into its frames.
pub(super) fn split_frames(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut frames = Vec::new();
    let mut decoder = Decoder::new(bytes);
    while decoder.position() < bytes.len() {
        let start = decoder.position();
        decode_class_and_row(&mut decoder)?;
        frames.push(bytes.get(start..decoder.position())?);
    }
    Some(frames)
}

fn decode_class_and_row<'b>(decoder: &mut Decoder<'b>) -> Option<(usize, &'b [u8])> {
    Some((usize::try_from(decoder.u64().ok()?).ok()?, decoder.bytes().ok()?))
}
