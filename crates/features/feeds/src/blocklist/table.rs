//! One object's values in compact, sorted form, shared by all accounts with the same view of the object.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_hub::access::{ObjectHandle, ObjectSource, ReadGrant};
use cresset_hub::detection::IndicatorReport;
use cresset_hub::parallel::map_read_parts;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::BlockListForm;
use cresset_interop::misp::server::in_seconds;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use super::extract::ExtractedValue;

/// Rows prefetched at a time, chosen to fit in the L1 cache.
pub(super) const PREFETCH_ROWS: usize = 128;
/// Rows that one core checks against the guard at a time.
const CHECKED_ROWS: usize = 1_024;
/// Room for the text and the pattern of a value, before their length is known.
const TYPICAL_VALUE_BYTES: usize = 64;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// One value of one indicator. Its text and pattern are stored consecutively in the table's `texts`.
pub(super) struct BlockValueRow {
    start: u32,
    text_len: u16,
    pattern_len: u16,
    pub(super) form: BlockListForm,
    pub(super) tlp: Tlp,
    pub(super) indicator: ObjectUuid,
    /// The indicator's report, before sightings are applied.
    pub(super) report: IndicatorReport,
}

impl BlockValueRow {
    fn text_in<'a>(&self, texts: &'a str) -> &'a str {
        let start = self.start as usize;
        texts.get(start..start + usize::from(self.text_len)).unwrap_or_default()
    }

    fn pattern_in<'a>(&self, texts: &'a str) -> &'a str {
        let start = self.start as usize + usize::from(self.text_len);
        texts.get(start..start + usize::from(self.pattern_len)).unwrap_or_default()
    }
}

/// The blockable values that a reader may see in one object version. Expiry and scores are applied later, when a list is built.
pub(super) struct BlockValueTable {
    pub(super) id: u64,
    pub(super) object: ObjectRef,
    pub(super) grant_digest: u64,
    pub(super) source: ObjectSource,
    /// Sorted by text.
    pub(super) rows: Box<[BlockValueRow]>,
    texts: Box<str>,
    /// The result of the last guard that checked the rows.
    benign: Mutex<Option<Arc<BenignRows>>>,
}

/// The rows of a table that one generation of the guard excludes from every list.
pub(super) struct BenignRows {
    generation: u64,
    /// Ascending.
    rows: Box<[usize]>,
}

impl BenignRows {
    pub(super) fn contains(&self, row: usize) -> bool {
        self.rows.binary_search(&row).is_ok()
    }

    pub(super) fn count(&self) -> usize {
        self.rows.len()
    }
}

impl BlockValueTable {
    /// Checks the rows against the guard, once for all views.
    pub(super) fn get_or_compute_benign_rows(&self, guard: &Guard) -> Arc<BenignRows> {
        let generation = guard.generation();
        let mut cached = self.benign.lock();
        if let Some(known) = cached.as_ref().filter(|known| known.generation == generation) {
            return known.clone();
        }

        let count = self.rows.len();
        let parts = (0..count).step_by(CHECKED_ROWS).map(|first| first..count.min(first + CHECKED_ROWS));
        let benign = map_read_parts(parts.collect(), |part| self.find_guarded_rows(part, guard));
        cached.insert(Arc::new(BenignRows { generation, rows: benign.concat().into() })).clone()
    }

    /// The indexes in `part` whose rows the guard keeps out of the lists.
    fn find_guarded_rows(&self, part: Range<usize>, guard: &Guard) -> Vec<usize> {
        let is_guarded = |row: &BlockValueRow| self.is_guarded(row.form, self.text(row), guard);
        part.filter(|at| self.rows.get(*at).is_some_and(is_guarded)).collect()
    }

    /// Whether the guard keeps a value of this table's object out of the lists.
    pub(super) fn is_guarded(&self, form: BlockListForm, text: &str, guard: &Guard) -> bool {
        form.is_benign(text, guard) && !guard.is_trusted_network(&self.object.uuid, text)
    }

    pub(super) fn text(&self, row: &BlockValueRow) -> &str {
        row.text_in(&self.texts)
    }

    pub(super) fn pattern(&self, row: &BlockValueRow) -> &str {
        row.pattern_in(&self.texts)
    }

    pub(super) fn find_row_index(&self, text: &str) -> Option<usize> {
        self.rows.binary_search_by(|row| self.text(row).cmp(text)).ok()
    }
}

/// A [`BlockValueTable`] under construction, to which values are added in any order.
pub(super) struct TableBuilder {
    version_time: u64,
    reported: UnixSeconds,
    rows: Vec<BlockValueRow>,
    texts: String,
}

impl TableBuilder {
    /// Makes room for `values` values of an object version. Its indicators age from `reported` at the latest.
    pub(super) fn new(handle: &ObjectHandle, reported: UnixSeconds, values: usize) -> Self {
        Self {
            version_time: in_seconds(handle.object.version.0),
            reported,
            rows: Vec::with_capacity(values),
            texts: String::with_capacity(values * TYPICAL_VALUE_BYTES),
        }
    }

    /// Sorts the values into the table of what `grant` shows.
    pub(super) fn finish(self, handle: &ObjectHandle, grant: &ReadGrant) -> BlockValueTable {
        let text_of = |row: &BlockValueRow| row.text_in(&self.texts);
        let source = ObjectSource::new(handle, grant, self.rows.iter().map(text_of));
        let mut sorted = Vec::from_iter(self.rows.iter().map(|row| (to_sort_prefix(text_of(row)), row)));
        sorted.sort_unstable_by(|one, other| one.0.cmp(&other.0).then_with(|| text_of(one.1).cmp(text_of(other.1))));

        // Lists read the rows in order, so their texts should be in that order too.
        let mut rows = Vec::with_capacity(sorted.len());
        let mut texts = String::with_capacity(self.texts.len());
        for chunk in sorted.chunks(PREFETCH_ROWS) {
            // Only for speed: the rows are scattered, and a tight loop lets their cache misses overlap.
            black_box(chunk.iter().map(|(_, row)| text_of(row).len()).sum::<usize>());

            for (_, row) in chunk {
                rows.push(BlockValueRow { start: u32::try_from(texts.len()).unwrap_or(u32::MAX), ..**row });
                texts.push_str(text_of(row));
                texts.push_str(row.pattern_in(&self.texts));
            }
        }

        BlockValueTable {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            object: handle.object,
            grant_digest: grant.digest(),
            source,
            rows: rows.into(),
            texts: texts.into(),
            benign: Mutex::default(),
        }
    }

    /// The row of the next value. `None` for a value over 64 KiB, which never occurs in network traffic.
    fn build_next_row(&self, value: &ExtractedValue) -> Option<BlockValueRow> {
        Some(BlockValueRow {
            start: u32::try_from(self.texts.len()).ok()?,
            text_len: u16::try_from(value.text.len()).ok()?,
            pattern_len: u16::try_from(value.pattern.len()).ok()?,
            form: value.form(),
            tlp: value.tlp,
            indicator: value.indicator,
            report: value.times.to_report(self.version_time, self.reported),
        })
    }
}

impl Extend<ExtractedValue> for TableBuilder {
    fn extend<I: IntoIterator<Item = ExtractedValue>>(&mut self, values: I) {
        for value in values {
            let Some(row) = self.build_next_row(&value) else { continue };
            self.rows.push(row);
            self.texts.push_str(&value.text);
            self.texts.push_str(&value.pattern);
        }
    }
}

/// The first 16 bytes of a value, which settle most comparisons without reading its text.
pub(super) type Prefix = (u64, u64);

pub(super) fn to_sort_prefix(text: &str) -> Prefix {
    let mut bytes = [0_u8; 16];
    bytes.iter_mut().zip(text.bytes()).for_each(|(to, from)| *to = from);
    let number = u128::from_be_bytes(bytes);
    ((number >> 64) as u64, number as u64)
}
