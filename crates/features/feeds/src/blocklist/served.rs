//! The list that one request gets: a shared list, changed by its organisation's overlay and cut to its limit.
//!
//! A response policy zone must have no holes. A DNS wildcard stops at any name that exists in the zone, and every
//! parent of an entry exists (RFC 4592, section 2.2). So an entry below a blocked domain would unblock other names.

use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Range;
use std::sync::Arc;

use ahash::AHashSet;
use cresset_hub::access::SourceGrouper;
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::{BlockListForm, BlockListSyntax};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;

use super::list::{BlockListFilter, Candidate, MergedBlockList, OutcomeCounts, Rank, ValueKey, Verdict};
use super::view::{BlockListView, Disputes};

pub(super) struct ServedBlockList {
    shared: Arc<MergedBlockList>,
    segments: Vec<Segment>,
    /// The positions of the entries that are not written, ascending.
    covered: Arc<[u32]>,
    pub(super) counts: OutcomeCounts,
    /// The number of entries that are served.
    pub(super) len: usize,
    /// The number of entries beyond the limit.
    pub(super) truncated: usize,
}

enum Segment {
    /// Entries of the shared list.
    Shared(Range<usize>),
    Own(OwnEntry),
}

/// One entry from the overlay.
#[derive(PartialEq)]
struct OwnEntry {
    text: String,
    form: BlockListForm,
    lines: String,
}

/// The reports of one value, each with the index of its row.
#[derive(Default)]
struct Reports<'a> {
    shared: Vec<Candidate<'a, usize>>,
    own: Vec<Candidate<'a, usize>>,
}

impl Segment {
    fn len(&self) -> usize {
        match self {
            Self::Shared(range) => range.len(),
            Self::Own(_) => 1,
        }
    }
}

impl ServedBlockList {
    /// Adapts the `shared` block list to one organisation, which may have disputed some values as false positives,
    /// such as the address of its own supplier. The result refers to the unchanged ranges of `shared` instead of
    /// copying them. `shared` must have been built from `view`, the cache of usable objects, in its current state.
    pub(super) fn new(
        shared: Arc<MergedBlockList>,
        view: &BlockListView,
        organisation: &ObjectUuid,
        guard: &Guard,
        grouper: &mut SourceGrouper,
        now: u64,
    ) -> Self {
        let filter = &shared.filter;
        let mut counts = shared.counts.clone();

        // Judge each disputed value without and with the organisation's feedback, and collect the differences. The
        // map is sorted like the list: by rank, then by value.
        let mut replacements = BTreeMap::<(Rank, ValueKey<'_>), Vec<OwnEntry>>::new();
        for (key, mut reports) in collect_disputed_values(view, organisation, filter) {
            // Use the time at which the list was built, to find the value under the rank that it had then.
            let before =
                Verdict::decide_and_retain_entries(&mut reports.shared, filter, guard, grouper, shared.valid.start);
            let after = Verdict::decide_and_retain_entries(&mut reports.own, filter, guard, grouper, now);

            // Keep the statistics of listed and excluded values in step.
            counts.decrement(before.outcome);
            counts.increment(after.outcome);

            let entries = render_entries(&reports.own, filter);
            if before.rank != after.rank || entries != render_entries(&reports.shared, filter) {
                // Remove the value from its old place, and put its entries at the new one.
                replacements.insert((before.rank, key), Vec::new());
                replacements.insert((after.rank, key), entries);
            }
        }

        // Alternate between ranges of the shared list and the organisation's own entries.
        let mut segments = Vec::new();
        let mut next = 0;
        for ((rank, key), entries) in replacements {
            let replaced = shared.find_entry_range(rank, key);
            segments.push(Segment::Shared(next..replaced.start));
            segments.extend(entries.into_iter().map(Segment::Own));
            next = replaced.end;
        }

        segments.push(Segment::Shared(next..shared.len()));

        Self {
            len: segments.iter().map(Segment::len).sum(),
            truncated: 0,
            shared,
            segments,
            covered: Arc::default(),
            counts,
        }
    }

    pub(super) fn truncate(self, limit: usize) -> Self {
        Self { len: self.len.min(limit), truncated: self.len.saturating_sub(limit), ..self }
    }

    /// In a zone, leaves out the names that another entry covers. Call it last, so that a name returns when its domain
    /// is disputed or cut off.
    pub(super) fn without_covered_names(self) -> Self {
        if self.syntax() != BlockListSyntax::Rpz {
            return self;
        }

        let find = || Arc::from(find_covered_names(&self.list_values()));
        let is_whole_shared_list = self.segments.len() == 1 && self.truncated == 0;
        let covered = if is_whole_shared_list { self.shared.covered.get_or_init(find).clone() } else { find() };
        Self { covered, ..self }
    }

    fn list_values(&self) -> Vec<(&str, BlockListForm)> {
        let mut values = Vec::with_capacity(self.len);
        for segment in &self.segments {
            let room = self.len - values.len();
            match segment {
                _ if room == 0 => break,
                Segment::Shared(range) => values.extend(self.shared.list_values(range.clone()).take(room)),
                Segment::Own(entry) => values.push((entry.text.as_str(), entry.form)),
            }
        }
        values
    }

    pub(super) fn syntax(&self) -> BlockListSyntax {
        self.shared.filter.syntax
    }

    /// Memory that the list keeps in use, excluding the shared tables.
    pub(super) fn memory_bytes(&self) -> usize {
        self.shared.memory_bytes() + size_of_val(self.segments.as_slice())
    }

    /// A digest that changes with the entries and the label.
    pub(super) fn compute_digest(&self) -> [u8; 32] {
        // Hash the software version too, because another release may format the same entries differently.
        let mut layout =
            format!("{} {:?} {} {}", env!("CARGO_PKG_VERSION"), self.syntax(), self.counts.strictest_label(), self.len);
        for segment in &self.segments {
            match segment {
                Segment::Shared(range) => layout.push_str(&format!(" {range:?}\n")),
                Segment::Own(entry) => layout.push_str(&entry.lines),
            }
        }
        NATIVE.digest(&[self.shared.digest.as_slice(), layout.as_bytes()])
    }

    /// Appends the lines of up to `count` entries, starting at entry `first`.
    pub(super) fn write_entries(&self, first: usize, count: usize, lines: &mut String) {
        let end = self.len.min(first + count);
        let passed = self.covered.partition_point(|at| (*at as usize) < first);
        let covered = self.covered.iter().skip(passed).map(|at| *at as usize).take_while(|at| *at < end);

        let mut next = first;
        for at in covered {
            self.write_range(next, at, lines);
            next = at + 1;
        }
        self.write_range(next, end, lines);
    }

    fn write_range(&self, first: usize, end: usize, lines: &mut String) {
        let mut offset = 0;
        for segment in &self.segments {
            let from = first.saturating_sub(offset);
            let to = end.saturating_sub(offset).min(segment.len());
            match segment {
                _ if from >= to => {}
                Segment::Shared(range) => self.shared.write_entries(range.start + from..range.start + to, lines),
                Segment::Own(entry) => lines.push_str(&entry.lines),
            }
            offset += segment.len();
        }
    }
}

/// The values that an organisation's overlay touches, with their reports for everybody and for that organisation.
fn collect_disputed_values<'a>(
    view: &'a BlockListView,
    organisation: &ObjectUuid,
    filter: &BlockListFilter,
) -> BTreeMap<ValueKey<'a>, Reports<'a>> {
    let mut values = BTreeMap::new();
    let Some(disputes) = view.overlays.disputes.get(organisation) else { return values };

    for (object, rows) in disputes {
        for row_index in rows.keys() {
            let Some(disputed) = find_candidate(view, object, *row_index) else { continue };
            let Some(key) = value_key_if_relevant(&disputed, filter) else { continue };
            values.entry(key).or_insert_with(|| collect_reports(view, disputes, &disputed, filter));
        }
    }
    values
}

/// Collects all reports of `value` in the view, both as they are and with an organisation's `disputes` applied.
fn collect_reports<'a>(
    view: &'a BlockListView,
    disputes: &Disputes,
    value: &Candidate<'a, usize>,
    filter: &BlockListFilter,
) -> Reports<'a> {
    let mut reports = Reports::default();
    for (object, row_index) in view.get_or_build_index().find_candidate_rows(value.part.table.text(value.row)) {
        let Some(shared) = find_candidate(view, &object, row_index) else { continue };
        // The index compares only hashes, so it can return rows with other values.
        if value_key_if_relevant(&shared, filter) != value_key_if_relevant(value, filter) {
            continue;
        }

        let disputed = disputes.get(&shared.part.table.object.uuid).and_then(|rows| rows.get(&row_index));
        let mut own = shared;
        own.report = disputed.copied().unwrap_or(shared.report);
        reports.shared.push(shared);
        reports.own.push(own);
    }
    reports
}

fn find_candidate<'a>(view: &'a BlockListView, object: &ObjectUuid, row_index: usize) -> Option<Candidate<'a, usize>> {
    Candidate::new(row_index, view.parts.get(object)?, row_index)
}

/// Returns the key of a candidate's value, or `None` if the filter ignores such values.
fn value_key_if_relevant<'a>(candidate: &Candidate<'a, usize>, filter: &BlockListFilter) -> Option<ValueKey<'a>> {
    if !filter.matches_kind_and_syntax(candidate.row.form) {
        return None;
    }
    Some(filter.sort_and_merge_key(&candidate.part.table, candidate.row))
}

fn render_entries(entries: &[Candidate<'_, usize>], filter: &BlockListFilter) -> Vec<OwnEntry> {
    let render = |entry: &Candidate<'_, usize>| {
        let mut lines = String::new();
        filter.write_entry(&entry.part.table, entry.row, &mut lines);
        OwnEntry { text: entry.part.table.text(entry.row).to_owned(), form: entry.row.form, lines }
    };
    entries.iter().map(render).collect()
}

/// The positions, ascending, of the names and wildcards that a domain or a wider wildcard among `entries` covers.
fn find_covered_names(entries: &[(&str, BlockListForm)]) -> Vec<u32> {
    let names = || entries.iter().zip(0_u32..).filter(|((_, form), _)| form.kind() == "domain");

    // Few entries are the parent of another, so only those are kept.
    let parents: AHashSet<&str> = names().flat_map(|((name, _), _)| list_parents(name)).collect();
    let with_subdomains = entries.iter().filter(|(_, form)| form.variant(BlockListSyntax::Rpz) == Some(1));
    let domains: AHashSet<&str> =
        with_subdomains.map(|(text, _)| *text).filter(|text| parents.contains(text)).collect();
    let wildcards: AHashSet<&str> = entries.iter().filter_map(|(text, _)| text.strip_prefix("*.")).collect();
    if domains.is_empty() && wildcards.is_empty() {
        return Vec::new();
    }

    let is_covered = |name: &str| {
        let own_parent = name.strip_prefix("*.");
        list_parents(name)
            .any(|parent| domains.contains(parent) || (Some(parent) != own_parent && wildcards.contains(parent)))
    };
    names().filter(|((text, _), _)| is_covered(text)).map(|(_, at)| at).collect()
}

/// The names above `name`, without the top-level domain.
fn list_parents(name: &str) -> impl Iterator<Item = &str> {
    let parents = successors(Some(name), |name| Some(name.split_once('.')?.1)).skip(1);
    parents.take_while(|parent| parent.contains('.'))
}
