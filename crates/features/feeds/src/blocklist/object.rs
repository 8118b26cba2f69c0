//! What one object adds to block lists: its stored extract, and the compact, sorted table that accounts with the same
//! view share.

use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use cresset_hub::access::{Extract, ExtractKind, HeldBackObject, ObjectHandle, ObjectSource, ReadGrant, RowWriter};
use cresset_hub::detection::{ExclusionReason, IndicatorReport, StatedTimes};
use cresset_hub::parallel::map_read_parts;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::{BlockListForm, BlockListValue, listed_tlp, values};
use cresset_interop::indicator::located_indicators_with_default_time;
use cresset_interop::{Formats, in_seconds};
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRef;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

/// Whether an object version's new values are in the block lists, or kept out by the daily growth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ListingStatus {
    /// The values are listed if they qualify for detection.
    Listed,
    /// The values await an operator's decision. Contains the number that are new for the source.
    Waiting(usize),
    /// An operator has rejected the values.
    Rejected,
}

/// The last accepted version of an object. Its values stay listed while a later version waits.
pub(super) struct LastAcceptedVersion {
    /// The revision of the decisions under which this version was selected.
    pub(super) revision: u64,
    /// `None` if no version has been accepted.
    pub(super) version: Option<ObjectRef>,
    /// For each row of the current version, whether the accepted version has the same value. Empty without an accepted version.
    pub(super) has_row: Box<[bool]>,
    /// For a feed: how many values it has dropped since. As many new ones take their place without counting as growth.
    pub(super) replaceable: usize,
    /// The storage time and log index of the first version that is not yet accepted.
    pub(super) arrival: (u64, u64),
}

pub(super) struct BlockListObject {
    pub(super) table: Arc<BlockValueTable>,
    pub(super) benign: Arc<BenignRows>,
    pub(super) origin: HubId,
    pub(super) stored: u64,
    /// The index of each table row that has sightings, ascending, with the indicator's report including those sightings.
    pub(super) sighted: Box<[(usize, IndicatorReport)]>,
    pub(super) listing_status: ListingStatus,
    /// The last accepted version. `None` until it is needed to count the values that the current version adds.
    /// Boxed, because most objects have none, and it would double their size in every view.
    pub(super) base: Option<Box<LastAcceptedVersion>>,
}

impl BlockListObject {
    pub(super) fn row_report_including_sightings(&self, at: usize, row: &BlockValueRow) -> IndicatorReport {
        let found = self.sighted.binary_search_by_key(&at, |(at, _)| *at).ok();
        found.and_then(|found| self.sighted.get(found)).map_or(row.report, |(_, report)| *report)
    }

    /// The object's place in the queue for its hub's daily limit. An edit keeps the place, so later objects do not move up.
    pub(super) fn queue_position(&self) -> (u64, u64) {
        self.base.as_ref().map_or((self.stored, self.table.object.index.0), |base| base.arrival)
    }

    /// What keeps a row out of the lists, whatever other objects say.
    pub(super) fn find_row_obstacle(&self, at: usize) -> Option<ExclusionReason> {
        match self.listing_status {
            _ if self.benign.rows.binary_search(&at).is_ok() => Some(ExclusionReason::Benign),
            ListingStatus::Listed => None,
            _ if self.is_in_accepted_version(at) => None,
            ListingStatus::Waiting(_) => Some(ExclusionReason::Waiting),
            ListingStatus::Rejected => Some(ExclusionReason::Rejected),
        }
    }

    /// What other outputs need to know of an object that is not listed.
    pub(super) fn to_held_back(&self) -> HeldBackObject {
        let table = self.table.clone();
        let accepted = self.base.as_ref().map_or_default(|base| base.has_row.clone());
        let has_value =
            move |value: &str| table.find_row_index(value).is_some_and(|at| accepted.get(at) != Some(&true));
        HeldBackObject { is_rejected: self.listing_status == ListingStatus::Rejected, has_value: Box::new(has_value) }
    }

    /// The number of rows that are not benign.
    pub(super) fn count_non_benign_rows(&self) -> usize {
        self.table.rows.len() - self.benign.rows.len()
    }

    /// The rows that are not benign, each with whether the last accepted version has its value too.
    pub(super) fn iter_non_benign_rows(&self) -> impl Iterator<Item = (&BlockValueRow, bool)> {
        let rows = self.table.rows.iter().enumerate().filter(|(at, _)| self.benign.rows.binary_search(at).is_err());
        rows.map(|(at, row)| (row, self.is_in_accepted_version(at)))
    }

    /// The values that the last accepted version lacks, sorted.
    pub(super) fn added_values(&self) -> impl Iterator<Item = &str> {
        self.iter_non_benign_rows().filter(|(_, is_in_base)| !is_in_base).map(|(row, _)| self.table.text(row))
    }

    /// Its share of a view's digest, which is a sum.
    pub(super) fn hash_content(&self) -> u64 {
        if self.table.rows.is_empty() {
            return 0;
        }
        let base = self.base.as_ref().filter(|_| self.listing_status != ListingStatus::Listed);
        HASHER.hash_one((self.table.id, &self.sighted, self.listing_status, base.and_then(|base| base.version)))
    }

    fn is_in_accepted_version(&self, at: usize) -> bool {
        self.base.as_ref().and_then(|base| base.has_row.get(at)) == Some(&true)
    }
}

/// Rows prefetched at a time, chosen to fit in the L1 cache.
pub(super) const PREFETCH_ROWS: usize = 128;
/// Rows that one core checks against the guard at a time.
const CHECKED_ROWS: usize = 1_024;
/// Room for the text and the pattern of a value, before their length is known.
const TYPICAL_VALUE_BYTES: usize = 64;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Randomly keyed, so that an attacker cannot construct two views with the same digest.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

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
        let is_guarded =
            |at: &usize| self.rows.get(*at).is_some_and(|row| self.is_guarded(row.form, self.text(row), guard));
        let benign = map_read_parts(parts.collect(), |part| Vec::from_iter(part.filter(is_guarded)));
        cached.insert(Arc::new(BenignRows { generation, rows: benign.concat().into() })).clone()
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

pub(crate) struct BlockListExtract;

/// One value of one detection indicator.
#[derive(Encode, Decode)]
pub(crate) struct ExtractedValue {
    #[n(0)]
    pub(super) indicator: ObjectUuid,
    #[n(1)]
    pub(super) text: String,
    #[n(2)]
    pattern: String,
    #[cbor(n(3), with = "minicbor::bytes")]
    form: [u8; 5],
    #[n(4)]
    pub(super) tlp: Tlp,
    #[n(5)]
    times: StatedTimes,
}

impl ExtractedValue {
    pub(super) fn form(&self) -> BlockListForm {
        BlockListForm::from_bytes(self.form)
    }
}

impl Extract for BlockListExtract {
    const KIND: ExtractKind = ExtractKind::BlockList;
    const REVISION: u8 = 3;
    type Row = ExtractedValue;

    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, ExtractedValue>) {
        let share = view.share();
        let indicators =
            located_indicators_with_default_time(formats.schema(&share.media_type), view, StatedTimes::UNSTATED);
        for (unit, enclosing, indicator) in indicators.filter(|(_, _, indicator)| indicator.to_detect) {
            let tlp = listed_tlp(&indicator);
            let times = StatedTimes::from_indicator(&indicator);
            for BlockListValue { text, pattern, form } in values(&indicator) {
                rows.declare_dependencies(unit, enclosing);
                rows.push(
                    unit,
                    &ExtractedValue { indicator: indicator.uuid, text, pattern, form: form.to_bytes(), tlp, times },
                );
            }
        }
    }
}
