//! Merges the value tables of all visible objects into one sorted block list, assessing each value from all of its
//! reports.
//!
//! A request's parameters select and order the values. PAN-OS reads URL entries without a scheme.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use cresset_hub::access::SourceGrouper;
use cresset_hub::detection::{self, CheckedReport, ExclusionReason, IndicatorReport, Use};
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::{BlockListForm, BlockListSyntax};
use cresset_interop::observable::Observable;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use super::object::{BlockListObject, BlockValueRow, BlockValueTable, PREFETCH_ROWS, Prefix, to_sort_prefix};

/// A value's text as the list writes it, and its kind. Rows with the same key are reports of the same value.
pub(super) type ValueKey<'a> = (&'a str, &'static str);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockListFilter {
    pub(super) syntax: BlockListSyntax,
    /// The value types to include. Empty means all.
    pub(super) kinds: Vec<String>,
    pub(super) span_s: Option<u64>,
    pub(super) tlp: Tlp,
    pub(super) min_score: Option<u8>,
    pub(super) keeps_scheme: bool,
    /// Whether the highest scores come first.
    pub(super) is_ranked: bool,
}

impl BlockListFilter {
    /// The text list without parameters.
    pub(super) const PLAIN: Self = Self {
        syntax: BlockListSyntax::Text,
        kinds: Vec::new(),
        span_s: None,
        tlp: Tlp::Red,
        min_score: None,
        keeps_scheme: true,
        is_ranked: false,
    };

    /// Suricata's rules only alert.
    fn usage(&self) -> Use {
        if self.syntax == BlockListSyntax::Suricata { Use::Detect } else { Use::Block }
    }

    /// Whether a row is relevant. For Suricata, a row that yields no rule still counts towards its value's score.
    pub(super) fn matches_kind_and_syntax(&self, form: BlockListForm) -> bool {
        (self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == form.kind()))
            && (self.syntax == BlockListSyntax::Suricata || form.variant(self.syntax).is_some())
    }

    /// Whether a relevant row may become an entry.
    pub(super) fn allows_tlp_and_syntax(&self, form: BlockListForm, tlp: Tlp) -> bool {
        tlp <= self.tlp && form.variant(self.syntax).is_some()
    }

    /// The earliest storage time that the list covers.
    pub(super) fn earliest_time(&self, now: u64) -> u64 {
        self.span_s.map_or(0, |span| now.saturating_sub(span))
    }

    fn strips_scheme(&self, row: &BlockValueRow) -> bool {
        !self.keeps_scheme && row.form.kind() == "url"
    }

    fn entry_text<'a>(&self, table: &'a BlockValueTable, row: &BlockValueRow) -> &'a str {
        if self.strips_scheme(row) { strip_scheme_and_credentials(table.text(row)) } else { table.text(row) }
    }

    pub(super) fn sort_and_merge_key<'a>(&self, table: &'a BlockValueTable, row: &BlockValueRow) -> ValueKey<'a> {
        (self.entry_text(table, row), row.form.kind())
    }

    pub(super) fn write_entry(&self, table: &BlockValueTable, row: &BlockValueRow, lines: &mut String) {
        self.syntax.write(row.form, self.entry_text(table, row), table.pattern(row), lines);
    }
}

const WILDCARDS: [char; 2] = ['*', '^'];
/// PAN-OS compares the tokens between these characters.
const SEPARATORS: [char; 7] = ['.', '/', '?', '&', '=', ';', '+'];

/// Removes the scheme and any user name and password from a canonical URL.
pub(super) fn strip_scheme_and_credentials(url: &str) -> &str {
    let Some((_, rest)) = url.split_once("://") else { return url };
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    authority.rfind('@').and_then(|at| rest.get(at + 1..)).unwrap_or(rest)
}

/// Whether a firewall could read the entry as a pattern or a comment, or block a benign URL or host with it.
fn is_unsafe_firewall_entry(entry: &str, guard: &Guard) -> bool {
    // Without a slash, `a.example` can also match `a.example.org`.
    let Some((host, path)) = entry.split_once('/') else { return true };
    let starts_plainly = entry.starts_with(|first: char| first.is_ascii_alphanumeric() || matches!(first, '_' | '['));
    let path = if path.trim_matches(SEPARATORS).is_empty() { "" } else { path };
    let is_benign = |scheme: &str| guard.check(&Observable::read(&format!("{scheme}://{host}/{path}"))).is_some();
    !starts_plainly || entry.contains(WILDCARDS) || is_benign("http") || is_benign("https")
}

/// Scores fall with time, so a ranked list is sorted again after this many seconds.
const RANKED_AGE_MAX_S: u64 = 3_600;
const DIGEST_BLOCK_BYTES: usize = 64 << 10;

/// A block list stored as references into per-object value tables: eight bytes per entry, however long its text.
pub(super) struct MergedBlockList {
    pub(super) filter: BlockListFilter,
    pub(super) counts: OutcomeCounts,
    /// A digest of the entries, identical in every process.
    pub(super) digest: [u8; 32],
    /// The period during which no entry expires or becomes valid.
    pub(super) valid: Range<u64>,
    /// The entries that a zone of the whole list leaves out, once one was written.
    pub(super) covered: OnceLock<Arc<[u32]>>,
    tables: Vec<Arc<BlockValueTable>>,
    entries: Vec<TableRowRef>,
    /// The rank of each entry; empty unless the list is ranked.
    ranks: Vec<Rank>,
}

#[derive(Clone, Copy)]
struct TableRowRef {
    table: u32,
    row: u32,
}

impl TableRowRef {
    /// Returns the key under which this row's value is sorted and merged.
    fn to_value_key<'a>(self, parts: &[&'a BlockListObject], filter: &BlockListFilter) -> Option<ValueKey<'a>> {
        let part = *parts.get(self.table as usize)?;
        let row = part.table.rows.get(self.row as usize)?;
        Some(filter.sort_and_merge_key(&part.table, row))
    }
}

/// A row with the start of its text, which decides most comparisons.
struct PrefixedRow {
    prefix: Prefix,
    position: TableRowRef,
}

impl PrefixedRow {
    /// Orders rows by value. Reads their tables only if the prefixes are equal.
    #[inline]
    fn compare_values(&self, other: &Self, parts: &[&BlockListObject], filter: &BlockListFilter) -> Ordering {
        let key = |row: &Self| row.position.to_value_key(parts, filter);
        self.prefix.cmp(&other.prefix).then_with(|| key(self).cmp(&key(other)))
    }
}

impl MergedBlockList {
    /// Merges the values (such as addresses and domains) of the objects in `parts` into one block list. Several
    /// objects may report the same value; it is listed if their reports together pass `filter` at the time `now`.
    /// `guard` is the allowlist of harmless values, and `grouper` tells which reports count as one source.
    pub(super) fn new<'a>(
        parts: impl Iterator<Item = &'a BlockListObject>,
        filter: &BlockListFilter,
        guard: &Guard,
        grouper: &mut SourceGrouper,
        now: u64,
    ) -> Self {
        let parts: Vec<&BlockListObject> = parts.filter(|part| !part.table.rows.is_empty()).collect();

        // Bring all reports of a value together. Each table is already sorted, and the stable sort merges such runs
        // efficiently.
        let mut sorted = collect_rows_matching_filter(&parts, filter);
        sorted.sort_by(|a, b| a.compare_values(b, &parts, filter));

        // Decide on each value from all of its reports.
        let mut builder = BlockListBuilder::new(&parts, filter, now);
        let mut candidates = Vec::new();
        let mut last_verdicts = vec![None; parts.len()];
        for reports in sorted.chunk_by(|a, b| a.compare_values(b, &parts, filter).is_eq()) {
            // Only for speed: bring the next rows into the processor's cache.
            builder.advance_and_prefetch_rows(&sorted, reports.len());
            candidates.clear();
            candidates.extend(reports.iter().filter_map(|PrefixedRow { position, .. }| {
                Candidate::new(*position, parts.get(position.table as usize)?, position.row as usize)
            }));

            // Most values have one report, and most reports of an object are alike.
            let mut decide = || decide_value(&candidates, filter, grouper, now);
            let decided = if let [only] = candidates.as_slice()
                && let Some(last) = last_verdicts.get_mut(only.source.table as usize)
            {
                let report = only.to_checked_report();
                last.take_if(|(earlier, _)| *earlier != report);
                last.get_or_insert_with(|| (report, decide())).1
            } else {
                decide()
            };

            let verdict = Verdict::retain_entries(&decided, &mut candidates, filter, guard, now);
            builder.add_verdict_and_entries(&verdict, &candidates);
        }

        builder.finish(now)
    }

    /// The entries of a value with this rank. If there are none, the empty range at which they would be.
    pub(super) fn find_entry_range(&self, rank: Rank, key: ValueKey<'_>) -> Range<usize> {
        let start = self.ranks.partition_point(|other| *other < rank);
        let end = if self.filter.is_ranked { self.ranks.partition_point(|other| *other <= rank) } else { self.len() };
        let tied = self.entries.get(start..end).unwrap_or_default();

        let key_at =
            |position: &TableRowRef| self.row(*position).map(|(table, row)| self.filter.sort_and_merge_key(table, row));
        let before = tied.partition_point(|other| key_at(other) < Some(key));
        start + before..start + tied.partition_point(|other| key_at(other) <= Some(key))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Memory used by the list, excluding the shared tables.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(self.entries.as_slice()) + size_of_val(self.ranks.as_slice()) + size_of_val(self.tables.as_slice())
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &ObjectUuid> {
        self.tables.iter().map(|table| &table.object.uuid)
    }

    pub(super) fn list_values(&self, entries: Range<usize>) -> impl Iterator<Item = (&str, BlockListForm)> {
        self.rows(self.entries.get(entries).unwrap_or_default()).map(|(table, row)| (table.text(row), row.form))
    }

    pub(super) fn write_entries(&self, entries: Range<usize>, lines: &mut String) {
        for positions in self.entries.get(entries).unwrap_or_default().chunks(PREFETCH_ROWS) {
            self.prefetch(positions);
            for (table, row) in self.rows(positions) {
                self.filter.write_entry(table, row, lines);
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
        positions.into_iter().filter_map(|position| self.row(*position))
    }

    fn row(&self, position: TableRowRef) -> Option<(&BlockValueTable, &BlockValueRow)> {
        let table: &BlockValueTable = self.tables.get(position.table as usize)?;
        Some((table, table.rows.get(position.row as usize)?))
    }
}

/// A [`MergedBlockList`] under construction, to which values are added in sorted order.
struct BlockListBuilder {
    list: MergedBlockList,
    digest: BlockListHasher,
    /// The entries of a ranked list, whose order is known only at the end.
    ranked: Vec<(Rank, TableRowRef)>,
    rows_done: usize,
    rows_prefetched: usize,
}

impl BlockListBuilder {
    fn new(parts: &[&BlockListObject], filter: &BlockListFilter, now: u64) -> Self {
        let list = MergedBlockList {
            filter: filter.clone(),
            counts: OutcomeCounts::default(),
            digest: [0; 32],
            valid: now..u64::MAX,
            covered: OnceLock::new(),
            tables: parts.iter().map(|part| part.table.clone()).collect(),
            entries: Vec::new(),
            ranks: Vec::new(),
        };
        Self { list, digest: BlockListHasher::default(), ranked: Vec::new(), rows_done: 0, rows_prefetched: 0 }
    }

    /// Advances by `count` rows of `sorted`, and prefetches more once the prefetched rows are used up.
    fn advance_and_prefetch_rows(&mut self, sorted: &[PrefixedRow], count: usize) {
        if self.rows_done >= self.rows_prefetched {
            let upcoming = sorted.get(self.rows_done..).unwrap_or_default().iter().take(PREFETCH_ROWS);
            self.list.prefetch(upcoming.map(|row| &row.position));
            self.rows_prefetched = self.rows_done + PREFETCH_ROWS;
        }
        self.rows_done += count;
    }

    /// Counts the verdict on one value, and adds its entries.
    fn add_verdict_and_entries(&mut self, verdict: &Verdict, entries: &[Candidate<'_, TableRowRef>]) {
        self.list.counts.increment(verdict.outcome);
        self.list.valid.end = self.list.valid.end.min(verdict.until);

        for entry in entries {
            if self.list.filter.is_ranked {
                self.ranked.push((verdict.rank, entry.source));
            } else {
                self.list.entries.push(entry.source);
                self.digest.hash_entry(&entry.part.table, entry.row, &self.list.filter);
            }
        }
    }

    /// Puts a ranked list in order, and completes the digest.
    fn finish(self, now: u64) -> MergedBlockList {
        let Self { mut list, mut digest, mut ranked, .. } = self;
        if list.filter.is_ranked {
            // The sort is stable, so ties stay in alphabetical order.
            ranked.sort_by_key(|(rank, _)| *rank);
            (list.ranks, list.entries) = ranked.into_iter().unzip();

            for (table, row) in list.rows(&list.entries) {
                digest.hash_entry(table, row, &list.filter);
            }

            list.valid.end = list.valid.end.min(now + RANKED_AGE_MAX_S);
        }

        list.entries.shrink_to_fit();
        list.digest = digest.finish();
        list
    }
}

#[derive(Default)]
struct BlockListHasher {
    chained: [u8; 32],
    block: Vec<u8>,
}

impl BlockListHasher {
    fn hash_entry(&mut self, table: &BlockValueTable, row: &BlockValueRow, filter: &BlockListFilter) {
        let syntax = filter.syntax;
        let pattern = if syntax == BlockListSyntax::Suricata { table.pattern(row) } else { "" };
        // 0xFF is a safe separator, because it never occurs in UTF-8.
        for field in [filter.entry_text(table, row), pattern] {
            self.block.extend_from_slice(field.as_bytes());
            self.block.push(u8::MAX);
        }
        self.block.extend(row.form.variant(syntax));
        if self.block.len() >= DIGEST_BLOCK_BYTES {
            self.chained = NATIVE.digest(&[self.chained.as_slice(), self.block.as_slice()]);
            self.block.clear();
        }
    }

    fn finish(self) -> [u8; 32] {
        NATIVE.digest(&[self.chained.as_slice(), self.block.as_slice()])
    }
}

fn collect_rows_matching_filter(parts: &[&BlockListObject], filter: &BlockListFilter) -> Vec<PrefixedRow> {
    let mut all = Vec::with_capacity(parts.iter().map(|part| part.table.rows.len()).sum());
    for (part, table) in parts.iter().zip(0_u32..) {
        let rows = part.table.rows.iter().zip(0_u32..).filter(|(row, _)| filter.matches_kind_and_syntax(row.form));
        for (content, row) in rows {
            let text = filter.entry_text(&part.table, content);
            all.push(PrefixedRow { prefix: to_sort_prefix(text), position: TableRowRef { table, row } });
        }
    }
    all
}

/// A value's score and the time when it was last seen, so that the best sorts first. The default in lists that are not ranked.
pub(super) type Rank = Reverse<(u8, u32)>;

/// A value's label in a list, or the reason why the list leaves it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Listed(Tlp),
    /// No report has the wanted kind and label.
    Unwanted,
    Benign,
    UnsafeWithoutScheme,
    Invalid,
    Stale,
    LowScore,
    NotRecent,
    Waiting,
    Rejected,
}

/// The number of values with each outcome.
#[derive(Clone, Default)]
pub(super) struct OutcomeCounts(BTreeMap<Outcome, usize>);

impl OutcomeCounts {
    pub(super) fn increment(&mut self, outcome: Outcome) {
        *self.0.entry(outcome).or_default() += 1;
    }

    pub(super) fn decrement(&mut self, outcome: Outcome) {
        self.0.entry(outcome).and_modify(|count| *count = count.saturating_sub(1));
    }

    pub(super) fn get(&self, outcome: Outcome) -> usize {
        self.0.get(&outcome).copied().unwrap_or(0)
    }

    /// The strictest label of the listed values.
    pub(super) fn strictest_label(&self) -> Tlp {
        let labels = self.0.iter().filter_map(|(outcome, count)| match outcome {
            Outcome::Listed(tlp) if *count > 0 => Some(*tlp),
            _ => None,
        });
        labels.max().unwrap_or(Tlp::Clear)
    }
}

/// One report of a value. `source` lets the caller find the row again.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a, S> {
    pub(super) source: S,
    pub(super) part: &'a BlockListObject,
    pub(super) row: &'a BlockValueRow,
    pub(super) report: IndicatorReport,
    obstacle: Option<ExclusionReason>,
}

impl<'a, S> Candidate<'a, S> {
    pub(super) fn new(source: S, part: &'a BlockListObject, at: usize) -> Option<Self> {
        let row = part.table.rows.get(at)?;
        Some(Self {
            source,
            part,
            row,
            report: part.row_report_including_sightings(at, row),
            obstacle: part.find_row_obstacle(at),
        })
    }

    fn to_checked_report(&self) -> CheckedReport {
        CheckedReport { reporter: None, report: self.report, obstacle: self.obstacle }
    }

    fn pattern(&self) -> &'a str {
        self.part.table.pattern(self.row)
    }
}

pub(super) struct Verdict {
    pub(super) outcome: Outcome,
    pub(super) rank: Rank,
    /// When the clock alone may change the outcome.
    until: u64,
}

impl Verdict {
    /// Decides on one value, and leaves in `candidates` those that become entries.
    pub(super) fn decide_and_retain_entries<S>(
        candidates: &mut Vec<Candidate<'_, S>>,
        filter: &BlockListFilter,
        guard: &Guard,
        grouper: &mut SourceGrouper,
        now: u64,
    ) -> Self {
        let verdict = decide_value(candidates, filter, grouper, now);
        Self::retain_entries(&verdict, candidates, filter, guard, now)
    }

    /// Leaves in `candidates` those that become entries under the hub's `verdict` on their value.
    fn retain_entries<S>(
        verdict: &detection::Verdict,
        candidates: &mut Vec<Candidate<'_, S>>,
        filter: &BlockListFilter,
        guard: &Guard,
        now: u64,
    ) -> Self {
        let assessment = &verdict.assessment;
        let until = verdict.changes_at.unwrap_or(u64::MAX);
        let recent_until =
            filter.span_s.map_or(u64::MAX, |span| assessment.recent.saturating_add(span).saturating_add(1));

        // Reports that the client did not ask for count towards the verdict, but give no entry.
        let reports = candidates.len();
        candidates.retain(|candidate| filter.allows_tlp_and_syntax(candidate.row.form, candidate.row.tlp));
        let is_wanted = !candidates.is_empty();
        if verdict.exclusion.is_none() && reports > 1 {
            candidates.retain(|candidate| {
                candidate.to_checked_report().counts_for(filter.usage()) && candidate.report.is_valid_at(now)
            });
        }

        // Some firewalls want URLs without `https://`. Such an entry may match far more than the original URL.
        let is_unsafe = |first: &Candidate<'_, S>| {
            filter.strips_scheme(first.row)
                && is_unsafe_firewall_entry(filter.entry_text(&first.part.table, first.row), guard)
        };
        let strictest_label = candidates.iter().map(|candidate| candidate.row.tlp).max();

        let outcome = match (verdict.exclusion, strictest_label) {
            _ if !is_wanted => Outcome::Unwanted,
            (Some(ExclusionReason::Benign), _) => Outcome::Benign,
            (Some(ExclusionReason::Waiting), _) => Outcome::Waiting,
            (Some(ExclusionReason::Rejected), _) => Outcome::Rejected,
            (Some(ExclusionReason::Stale(_)), _) => Outcome::Stale,
            (Some(ExclusionReason::LowScore { .. }), _) => Outcome::LowScore,
            (Some(_), _) | (None, None) => Outcome::Invalid,
            _ if recent_until <= now => Outcome::NotRecent,
            _ if candidates.first().is_some_and(is_unsafe) => Outcome::UnsafeWithoutScheme,
            (None, Some(tlp)) => Outcome::Listed(tlp),
        };
        if !matches!(outcome, Outcome::Listed(_)) {
            candidates.clear();
            return Self { outcome, rank: Rank::default(), until };
        }

        deduplicate_entries(candidates, filter.syntax);
        let seen = u32::try_from(assessment.seen).unwrap_or(u32::MAX);
        let rank = if filter.is_ranked { Reverse((assessment.score(), seen)) } else { Rank::default() };
        Self { outcome, rank, until: until.min(recent_until) }
    }
}

/// Asks for the verdict on a value. Counts its sources only if they matter, because that is slow.
fn decide_value<S>(
    candidates: &[Candidate<'_, S>],
    filter: &BlockListFilter,
    grouper: &mut SourceGrouper,
    now: u64,
) -> detection::Verdict {
    let reports = candidates.iter().map(Candidate::to_checked_report);
    let verdict = detection::verdict(reports.clone(), filter.usage(), filter.min_score, now);

    // Further sources raise a score, unless it has fallen to 0.
    let may_be_renewed = matches!(verdict.exclusion, Some(ExclusionReason::Stale(_))) && verdict.assessment.score() > 0;
    let needs_score = may_be_renewed || filter.is_ranked || filter.min_score.is_some_and(|score| score > 0);
    if candidates.len() <= 1 || !needs_score {
        return verdict;
    }

    let sources = Vec::from_iter(candidates.iter().map(|candidate| &candidate.part.table.source));
    let groups = grouper.group_by_source(&sources);
    let reports = reports.enumerate().map(|(at, checked)| CheckedReport { reporter: groups.reporter(at), ..checked });
    detection::verdict(reports, filter.usage(), filter.min_score, now)
}

/// Keeps one report for each distinct set of Suricata rules, or else the one whose lines cover the others.
fn deduplicate_entries<S>(candidates: &mut Vec<Candidate<'_, S>>, syntax: BlockListSyntax) {
    if syntax == BlockListSyntax::Suricata {
        candidates.sort_unstable_by_key(|candidate| (candidate.row.form.variant(syntax), candidate.pattern()));
        candidates.dedup_by_key(|candidate| (candidate.row.form.variant(syntax), candidate.pattern()));
    } else {
        candidates.sort_unstable_by_key(|candidate| Reverse(candidate.row.form.variant(syntax)));
        candidates.truncate(1);
    }
}
