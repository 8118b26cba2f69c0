//! One object's values in compact, sorted form, shared by all accounts with the same view of the object.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader};
use cresset_hub::detection::IndicatorReport;
use cresset_interop::Formats;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::{BlockListForm, BlockListValue, listed_tlp, values};
use cresset_interop::indicator::indicators;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

/// Number of lock stripes. The locks keep two requests from opening the same object at once.
const STRIPES: usize = 16;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// One value of one indicator. Its text and pattern are stored consecutively in the table's `texts`.
pub(super) struct BlockValueRow {
    start: u32,
    text_len: u16,
    pattern_len: u16,
    pub(super) form: BlockListForm,
    pub(super) tlp: Tlp,
    /// Whether the allowlist of benign values excludes it from every list.
    pub(super) is_benign: bool,
    pub(super) indicator: ObjectUuid,
    /// The indicator's report, before sightings are applied.
    pub(super) report: IndicatorReport,
}

/// The blockable values that a reader may see in one object version. Expiry and scores are applied later, when a list is built.
pub(super) struct BlockValueTable {
    pub(super) id: u64,
    pub(super) object: ObjectRef,
    pub(super) is_anonymous: bool,
    /// Sorted by text.
    pub(super) rows: Box<[BlockValueRow]>,
    /// The number of rows that are not benign.
    pub(super) listable: usize,
    texts: Box<str>,
}

impl BlockValueRow {
    fn text_in<'t>(&self, texts: &'t str) -> &'t str {
        let start = self.start as usize;
        texts.get(start..start + usize::from(self.text_len)).unwrap_or_default()
    }
}

impl BlockValueTable {
    pub(super) fn new(authorised: &AuthorisedView, formats: &Formats, guard: &Guard) -> Self {
        Self::reported_at(authorised.handle().stored, authorised, formats, guard)
    }

    /// A table whose indicators age from the given time.
    fn reported_at(time: UnixSeconds, authorised: &AuthorisedView, formats: &Formats, guard: &Guard) -> Self {
        let view = authorised.view();
        let handle = authorised.handle();
        let mut rows = Vec::new();
        let mut texts = String::new();
        for indicator in indicators(formats.schema(&view.share().media_type), view).filter(|it| it.to_detect) {
            let tlp = listed_tlp(&indicator);
            let report = IndicatorReport::of(&indicator, time);
            let has_benign = guard.check_indicator(&indicator).is_some();
            for BlockListValue { text, pattern, form } in values(&indicator) {
                // A malicious domain often resolves to a benign shared address. List the domain without the address.
                let is_benign =
                    has_benign && (indicator.observables.len() < 2 || guard.check(&Observable::read(&text)).is_some());
                // Skip values over 64 KiB, which never occur in network traffic.
                if let (Ok(start), Ok(text_len), Ok(pattern_len)) =
                    (u32::try_from(texts.len()), u16::try_from(text.len()), u16::try_from(pattern.len()))
                {
                    texts.extend([text, pattern]);
                    let indicator = indicator.uuid;
                    rows.push(BlockValueRow { start, text_len, pattern_len, form, tlp, is_benign, indicator, report });
                }
            }
        }
        rows.sort_unstable_by(|one, other| one.text_in(&texts).cmp(other.text_in(&texts)));
        // Store the texts in row order, because lists read them in that order.
        let mut sorted = String::with_capacity(texts.len());
        for row in &mut rows {
            let start = row.start as usize;
            let length = usize::from(row.text_len) + usize::from(row.pattern_len);
            row.start = u32::try_from(sorted.len()).unwrap_or(u32::MAX);
            sorted.push_str(texts.get(start..start + length).unwrap_or_default());
        }
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            object: handle.object,
            is_anonymous: authorised.grant().is_anonymous(),
            listable: rows.iter().filter(|row| !row.is_benign).count(),
            rows: rows.into(),
            texts: sorted.into(),
        }
    }

    pub(super) fn text(&self, row: &BlockValueRow) -> &str {
        row.text_in(&self.texts)
    }

    pub(super) fn pattern(&self, row: &BlockValueRow) -> &str {
        let start = row.start as usize + usize::from(row.text_len);
        self.texts.get(start..start + usize::from(row.pattern_len)).unwrap_or_default()
    }

    pub(super) fn find(&self, text: &str) -> Option<usize> {
        self.rows.binary_search_by(|row| self.text(row).cmp(text)).ok()
    }
}

/// The object version, the digest of the access grant, and the generation of the benign allowlist.
type ValueTableKey = (ObjectRef, u64, u64);

/// A registry of weak references to the tables in use.
#[derive(Default)]
pub(super) struct ValueTableRegistry([Mutex<HashMap<ValueTableKey, Weak<BlockValueTable>>>; STRIPES]);

impl ValueTableRegistry {
    /// Checks policy, and returns `None` if the object is hidden or unreadable. Logs no read, as TLP:RED is never exported.
    pub(super) fn get(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        formats: &Formats,
        guard: &Guard,
    ) -> Result<Option<Arc<BlockValueTable>>, StoreError> {
        let Some(grant) = reader.visibility(handle)?.grant() else { return Ok(None) };
        let [.., last] = handle.object.uuid.0;
        let Some(stripe) = self.0.get(usize::from(last) % STRIPES) else { return Ok(None) };
        let mut known = stripe.lock();
        if let Some(table) = known.get(&(handle.object, grant.digest(), guard.generation())).and_then(Weak::upgrade) {
            return Ok(Some(table));
        }
        let Some(authorised) = reader.open(handle)? else { return Ok(None) };
        let table = Arc::new(BlockValueTable::reported_at(reader.reported_at(handle)?, &authorised, formats, guard));
        if known.len() == known.capacity() {
            known.retain(|_, table| table.strong_count() > 0);
            let live = known.len();
            known.reserve(live);
        }
        known.insert((handle.object, authorised.grant().digest(), guard.generation()), Arc::downgrade(&table));
        Ok(Some(table))
    }
}
