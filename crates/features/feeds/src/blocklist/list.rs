//! Merges the value tables of all visible objects into one sorted block list, assessing each value from all of its reports.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

use cresset_hub::detection::{ExclusionReason, IndicatorReport, assess};
use cresset_interop::blocklist::BlockListSyntax;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;

use super::part::{BlockListObject, ListingStatus};
use super::table::{BlockValueRow, BlockValueTable};

const DIGEST_BLOCK_BYTES: usize = 64 << 10;
/// Rows prefetched at a time, chosen to fit in the L1 cache.
const PREFETCH_ROWS: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockListFilter {
    pub(super) syntax: BlockListSyntax,
    /// The value types to include. Empty means all.
    pub(super) kinds: Vec<String>,
    pub(super) span_s: Option<u64>,
    pub(super) tlp: Tlp,
    pub(super) min_score: u8,
}

/// Values of the wanted kinds and labels that a list leaves out, by reason.
#[derive(Default)]
pub(super) struct ExclusionCounts {
    pub(super) benign: usize,
    pub(super) invalid: usize,
    pub(super) low_score: usize,
    pub(super) not_recent: usize,
    pub(super) waiting: usize,
    pub(super) rejected: usize,
}

/// A block list stored as references into per-object value tables: eight bytes per entry, however long its text.
pub(super) struct MergedBlockList {
    pub(super) syntax: BlockListSyntax,
    pub(super) strictest: Tlp,
    pub(super) left_out: ExclusionCounts,
    /// A digest of the entries, identical in every process.
    pub(super) digest: [u8; 32],
    /// The period during which no entry expires or becomes valid.
    pub(super) valid: Range<u64>,
    tables: Vec<Arc<BlockValueTable>>,
    entries: Vec<TableRowRef>,
}

#[derive(Clone, Copy)]
struct TableRowRef {
    table: u32,
    row: u32,
}

/// The first 16 bytes of a value, which settle most comparisons without reading its table.
type Prefix = (u64, u64);

#[derive(Clone, Copy)]
struct CandidateReport<'a> {
    position: TableRowRef,
    row: &'a BlockValueRow,
    pattern: &'a str,
    hub: Option<&'a HubId>,
    report: IndicatorReport,
    standing: ListingStatus,
}

impl BlockListFilter {
    pub(super) fn has_kind(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind)
    }

    /// Whether a row is relevant. For Suricata, a row that yields no rule still counts towards its value's score.
    fn concerns(&self, row: &BlockValueRow) -> bool {
        self.has_kind(row.form.kind())
            && (self.syntax == BlockListSyntax::Suricata || row.form.variant(self.syntax).is_some())
    }
}

impl MergedBlockList {
    pub(super) fn new<'a>(
        parts: impl Iterator<Item = &'a BlockListObject>,
        filter: &BlockListFilter,
        now: u64,
    ) -> Self {
        let parts: Vec<&BlockListObject> = parts.filter(|part| !part.table.rows.is_empty()).collect();
        let locate = |position: TableRowRef| {
            let part = *parts.get(position.table as usize)?;
            Some((part, part.table.rows.get(position.row as usize)?))
        };
        let value = |position: TableRowRef| locate(position).map(|(part, row)| (part.table.text(row), row.form.kind()));
        let mut sorted = positions(&parts, filter);
        // Each table is already sorted, and the stable sort merges such runs efficiently.
        sorted.sort_by(|one, other| one.0.cmp(&other.0).then_with(|| value(one.1).cmp(&value(other.1))));
        let mut list = Self {
            syntax: filter.syntax,
            strictest: Tlp::Clear,
            left_out: ExclusionCounts::default(),
            digest: [0; 32],
            valid: now..u64::MAX,
            tables: parts.iter().map(|part| part.table.clone()).collect(),
            entries: Vec::new(),
        };
        let mut candidates = Vec::new();
        let mut digest = BlockListHasher::default();
        let mut done = 0;
        let mut prefetched = 0;
        for same in sorted.chunk_by(|one, other| one.0 == other.0 && value(one.1) == value(other.1)) {
            if done >= prefetched {
                let next = sorted.get(done..).unwrap_or_default().iter().take(PREFETCH_ROWS);
                list.prefetch(next.map(|(_, position)| position));
                prefetched = done + PREFETCH_ROWS;
            }
            done += same.len();
            candidates.clear();
            candidates.extend(same.iter().filter_map(|&(_, position)| {
                let (part, row) = locate(position)?;
                let at = position.row as usize;
                let pattern = part.table.pattern(row);
                let hub = (!part.table.is_anonymous).then_some(&part.origin);
                let report = part.report(at, row);
                Some(CandidateReport { position, row, pattern, hub, report, standing: part.standing_of(at) })
            }));
            let before = list.len();
            list.decide(&mut candidates, filter, now);
            for (table, row) in list.rows(list.entries.get(before..).unwrap_or_default()) {
                digest.add(table, row, filter.syntax);
            }
        }
        list.entries.shrink_to_fit();
        list.digest = digest.finish(list.syntax, list.strictest);
        list
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Memory used by the list, excluding the shared tables.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.entries.as_slice()) + size_of_val(self.tables.as_slice())
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &ObjectUuid> {
        self.tables.iter().map(|table| &table.object.uuid)
    }

    pub(super) fn write(&self, first: usize, count: usize, lines: &mut String) {
        let entries = self.entries.get(first..).unwrap_or_default();
        for positions in entries.get(..count).unwrap_or(entries).chunks(PREFETCH_ROWS) {
            self.prefetch(positions);
            for (table, row) in self.rows(positions) {
                self.syntax.write(row.form, table.text(row), table.pattern(row), lines);
            }
        }
    }

    /// Loads rows into the CPU cache. Adjacent entries are in different tables, and a tight loop lets the misses overlap.
    fn prefetch<'a>(&'a self, positions: impl IntoIterator<Item = &'a TableRowRef>) {
        black_box(self.rows(positions).map(|(table, row)| table.text(row).len()).sum::<usize>());
    }

    fn rows<'a>(
        &'a self,
        positions: impl IntoIterator<Item = &'a TableRowRef>,
    ) -> impl Iterator<Item = (&'a BlockValueTable, &'a BlockValueRow)> {
        positions.into_iter().filter_map(|position| {
            let table: &BlockValueTable = self.tables.get(position.table as usize)?;
            Some((table, table.rows.get(position.row as usize)?))
        })
    }

    /// Adds the entries for one value, or counts it under the reason for its exclusion.
    fn decide(&mut self, candidates: &mut Vec<CandidateReport<'_>>, filter: &BlockListFilter, now: u64) {
        let released = candidates.iter().filter(|it| it.standing == ListingStatus::Listed);
        let assessment = assess(released.map(|it| (it.hub, it.report)), now);
        candidates.retain(|it| it.row.tlp <= filter.tlp && it.row.form.variant(filter.syntax).is_some());
        if candidates.is_empty() {
            return;
        }
        candidates.retain(|it| !it.row.is_benign);
        if candidates.is_empty() {
            self.left_out.benign += 1;
            return;
        }
        if candidates.iter().all(|it| it.standing != ListingStatus::Listed) {
            let is_rejected = candidates.iter().all(|it| it.standing == ListingStatus::Rejected);
            *(if is_rejected { &mut self.left_out.rejected } else { &mut self.left_out.waiting }) += 1;
            return;
        }
        candidates.retain(|it| it.standing == ListingStatus::Listed && it.report.is_valid(now));
        let recent_until =
            filter.span_s.map_or(u64::MAX, |span| assessment.recent.saturating_add(span).saturating_add(1));
        self.valid.end = self.valid.end.min(assessment.changes_at(filter.min_score).unwrap_or(u64::MAX));
        match assessment.exclusion(filter.min_score) {
            Some(ExclusionReason::LowScore { .. }) => self.left_out.low_score += 1,
            Some(_) => self.left_out.invalid += 1,
            None if candidates.is_empty() => self.left_out.invalid += 1,
            None if recent_until <= now => self.left_out.not_recent += 1,
            None => {
                self.valid.end = self.valid.end.min(recent_until);
                self.add(candidates);
            }
        }
    }

    fn add(&mut self, candidates: &mut Vec<CandidateReport<'_>>) {
        let syntax = self.syntax;
        self.strictest = candidates.iter().map(|it| it.row.tlp).fold(self.strictest, Tlp::max);
        if syntax == BlockListSyntax::Suricata {
            candidates.sort_unstable_by_key(|it| (it.row.form.variant(syntax), it.pattern));
            candidates.dedup_by_key(|it| (it.row.form.variant(syntax), it.pattern));
            self.entries.extend(candidates.iter().map(|it| it.position));
        } else {
            self.entries.extend(candidates.iter().max_by_key(|it| it.row.form.variant(syntax)).map(|it| it.position));
        }
    }
}

#[derive(Default)]
struct BlockListHasher {
    chained: [u8; 32],
    block: Vec<u8>,
}

impl BlockListHasher {
    fn add(&mut self, table: &BlockValueTable, row: &BlockValueRow, syntax: BlockListSyntax) {
        let pattern = if syntax == BlockListSyntax::Suricata { table.pattern(row) } else { "" };
        // 0xFF is a safe separator, because it never occurs in UTF-8.
        for field in [table.text(row), pattern] {
            self.block.extend_from_slice(field.as_bytes());
            self.block.push(u8::MAX);
        }
        self.block.extend(row.form.variant(syntax));
        if self.block.len() >= DIGEST_BLOCK_BYTES {
            self.chained = NATIVE.digest(&[self.chained.as_slice(), self.block.as_slice()]);
            self.block.clear();
        }
    }

    fn finish(self, syntax: BlockListSyntax, strictest: Tlp) -> [u8; 32] {
        // Hash the software version too, because another release may format the same entries differently.
        let end = format!("{} {syntax:?} {strictest}", env!("CARGO_PKG_VERSION"));
        NATIVE.digest(&[self.chained.as_slice(), self.block.as_slice(), end.as_bytes()])
    }
}

fn positions(parts: &[&BlockListObject], filter: &BlockListFilter) -> Vec<(Prefix, TableRowRef)> {
    let mut all = Vec::with_capacity(parts.iter().map(|part| part.table.rows.len()).sum());
    for (part, table) in parts.iter().zip(0_u32..) {
        let rows = part.table.rows.iter().zip(0_u32..).filter(|(row, _)| filter.concerns(row));
        all.extend(rows.map(|(content, row)| (prefix(part.table.text(content)), TableRowRef { table, row })));
    }
    all
}

fn prefix(text: &str) -> Prefix {
    let mut bytes = [0_u8; 16];
    bytes.iter_mut().zip(text.bytes()).for_each(|(to, from)| *to = from);
    let number = u128::from_be_bytes(bytes);
    ((number >> 64) as u64, number as u64)
}
