//! One object's values in compact, sorted form, shared by all accounts with the same view of the object.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_hub::access::{Extracted, ObjectHandle, ObjectSource};
use cresset_hub::detection::IndicatorReport;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::BlockListForm;
use cresset_interop::misp::server::in_seconds;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use super::extract::ExtractedValue;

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
    /// Builds the sorted table of an object's extracted values. Its indicators age from `reported` at the latest.
    pub(super) fn new(handle: &ObjectHandle, extracted: Extracted<ExtractedValue>, reported: UnixSeconds) -> Self {
        let object = handle.object;
        let mut values: Vec<_> = extracted.rows.iter().map(|value| (to_sort_prefix(&value.text), value)).collect();
        values.sort_unstable_by(|one, other| one.0.cmp(&other.0).then_with(|| one.1.text.cmp(&other.1.text)));

        // Store all texts in one string, and only their offsets in the rows.
        let version_time = in_seconds(object.version.0);
        let text_bytes = extracted.rows.iter().map(|value| value.text.len() + value.pattern.len()).sum();
        let mut rows = Vec::with_capacity(values.len());
        let mut texts = String::with_capacity(text_bytes);
        for (_, value) in values {
            let report = value.times.to_report(version_time, reported);
            rows.extend(append_text_and_build_row(value, report, &mut texts));
        }

        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            object,
            grant_digest: extracted.grant.digest(),
            source: ObjectSource::new(handle, &extracted.grant, extracted.rows.iter().map(|value| &value.text)),
            rows: rows.into(),
            texts: texts.into(),
            benign: Mutex::default(),
        }
    }

    /// Checks the rows against the guard, once for all views.
    pub(super) fn get_or_compute_benign_rows(&self, guard: &Guard) -> Arc<BenignRows> {
        let generation = guard.generation();
        let mut cached = self.benign.lock();
        if let Some(known) = cached.as_ref().filter(|known| known.generation == generation) {
            return known.clone();
        }

        let benign = self.rows.iter().enumerate().filter(|(_, row)| self.is_guarded(row.form, self.text(row), guard));
        cached.insert(Arc::new(BenignRows { generation, rows: benign.map(|(at, _)| at).collect() })).clone()
    }

    /// Whether the guard keeps a value of this table's object out of the lists.
    pub(super) fn is_guarded(&self, form: BlockListForm, text: &str, guard: &Guard) -> bool {
        form.is_benign(text, guard) && !guard.is_trusted_network(&self.object.uuid, text)
    }

    pub(super) fn text(&self, row: &BlockValueRow) -> &str {
        let start = row.start as usize;
        self.texts.get(start..start + usize::from(row.text_len)).unwrap_or_default()
    }

    pub(super) fn pattern(&self, row: &BlockValueRow) -> &str {
        let start = row.start as usize + usize::from(row.text_len);
        self.texts.get(start..start + usize::from(row.pattern_len)).unwrap_or_default()
    }

    pub(super) fn find_row_index(&self, text: &str) -> Option<usize> {
        self.rows.binary_search_by(|row| self.text(row).cmp(text)).ok()
    }
}

/// Appends a value to `texts`, and returns its row. Skips values over 64 KiB, which never occur in network traffic.
fn append_text_and_build_row(
    value: &ExtractedValue,
    report: IndicatorReport,
    texts: &mut String,
) -> Option<BlockValueRow> {
    let row = BlockValueRow {
        start: u32::try_from(texts.len()).ok()?,
        text_len: u16::try_from(value.text.len()).ok()?,
        pattern_len: u16::try_from(value.pattern.len()).ok()?,
        form: value.form(),
        tlp: value.tlp,
        indicator: value.indicator,
        report,
    };

    texts.push_str(&value.text);
    texts.push_str(&value.pattern);
    Some(row)
}

/// The first 16 bytes of a value, which settle most comparisons without reading its text.
pub(super) type Prefix = (u64, u64);

pub(super) fn to_sort_prefix(text: &str) -> Prefix {
    let mut bytes = [0_u8; 16];
    bytes.iter_mut().zip(text.bytes()).for_each(|(to, from)| *to = from);
    let number = u128::from_be_bytes(bytes);
    ((number >> 64) as u64, number as u64)
}
