//! "Are we hit?": streams a log through the resolver.
//!
//! Only distinct values go to the resolver, in batches. The log is not stored.

use std::collections::HashMap;
use std::io::Read;

use cresset_logscan::{LogScanner, LogStatistics, Occurrences};
use cresset_ui::text::format_count_with_noun;
use serde::Serialize;

use crate::lookup::{LIST_BYTES_MAX, LookupRequest, LookupRow, LookupTable, VALUES_MAX};
use crate::resolve::{MatchKind, ProfileVerdict};

/// Known values of one log. They can then be looked up again as one list.
const HITS_MAX: usize = VALUES_MAX;
/// Values in one request. Fewer are sent if they are long.
const BATCH_VALUES: usize = 1_000;

/// The known values of a log.
#[derive(Debug, Default, Serialize)]
pub struct LogReport {
    /// The values, each as it is known: a name below a known domain counts for that domain.
    #[serde(flatten)]
    pub known: LookupTable,
    /// Where the log has each of `values`, in the same order.
    pub occurrences: Vec<Occurrences>,
    /// The distinct values that were looked up.
    pub checked_values: u64,
    #[serde(flatten)]
    pub statistics: LogStatistics,
    /// Why the log was not checked to its end. The other fields cover the part before.
    pub error: Option<String>,
}

/// Looks up one batch. An error is a sentence for the user.
pub type BatchLookup<'a> = &'a mut dyn FnMut(LookupRequest) -> Result<LookupTable, String>;

struct LogCheck<'a> {
    look_up: BatchLookup<'a>,
    report: LogReport,
    /// The position of each known value in the report.
    positions: HashMap<String, u32>,
}

/// Checks a log, until its end or the first error. Blocks.
pub fn check_log(log: Box<dyn Read + '_>, look_up: BatchLookup<'_>) -> LogReport {
    let mut scanner = match LogScanner::open(log) {
        Ok(scanner) => scanner,
        Err(error) => return LogReport { error: Some(error.to_string()), ..LogReport::default() },
    };

    let mut check = LogCheck { look_up, report: LogReport::default(), positions: HashMap::new() };
    let error = check.scan(&mut scanner).err();
    LogReport { statistics: scanner.statistics(), occurrences: scanner.into_hits(), error, ..check.report }
}

impl LogCheck<'_> {
    fn scan(&mut self, scanner: &mut LogScanner<'_>) -> Result<(), String> {
        loop {
            let read = scanner.read_block();
            let has_more = matches!(read, Ok(true));
            if !has_more || scanner.pending_values().len() >= BATCH_VALUES {
                // After a failure, the values without an answer are left out, and the check ends.
                let mut hits = Vec::new();
                let mut batches = scanner.pending_values().chunks(BATCH_VALUES);
                let looked_up = batches.try_for_each(|batch| self.look_up_batch(batch, &mut hits));
                scanner.settle(&hits);
                looked_up?;
            }

            if !has_more {
                return read.map(drop).map_err(|error| error.to_string());
            }
        }
    }

    /// Appends to `hits` the position in the report, if any, of each value.
    fn look_up_batch(&mut self, values: &[String], hits: &mut Vec<Option<u32>>) -> Result<(), String> {
        if values.len() > 1 && values.iter().map(String::len).sum::<usize>() > LIST_BYTES_MAX / 2 {
            return values.chunks(values.len().div_ceil(2)).try_for_each(|half| self.look_up_batch(half, hits));
        }

        let request = LookupRequest { values: values.to_vec(), known_only: true, ..LookupRequest::default() };
        let mut table = (self.look_up)(request)?;
        self.report.known.incomplete |= table.incomplete;

        let mut rows: HashMap<String, LookupRow> = table.values.drain(..).map(|row| (row.value.clone(), row)).collect();
        for value in values {
            let row = rows.remove(value.trim()).filter(counts_for_matched_value);
            hits.push(row.map(|row| self.add_hit(row, &table)).transpose()?);
            self.report.checked_values += 1;
        }
        Ok(())
    }

    fn add_hit(&mut self, row: LookupRow, table: &LookupTable) -> Result<u32, String> {
        let value = cresset_interop::observable::Observable::read(row.matched_value()).to_string();
        if let Some(position) = self.positions.get(&value) {
            return Ok(*position);
        }

        let known = &mut self.report.known;
        if known.values.len() == HITS_MAX {
            return Err(format!("it has more than {HITS_MAX} known values; check it in parts"));
        }

        let objects = row.reports.iter().filter_map(|report| table.objects.get_key_value(&report.uuid));
        known.objects.extend(objects.map(|(uuid, object)| (uuid.clone(), object.clone())));
        let position = known.values.len() as u32;
        self.positions.insert(value.clone(), position);
        known.values.push(LookupRow { value, matched: None, ..row });
        Ok(position)
    }
}

/// Whether a value's lines count for the value by which it is known.
fn counts_for_matched_value(row: &LookupRow) -> bool {
    let Some(matched) = &row.matched else { return true };

    // The scanner also reports the host of each URL and mailbox, so its line would count twice.
    let is_counted_by_host = row.kind != "domain" && matched.by != MatchKind::Url;
    // A benign name must not lend its verdict to the other names of its domain.
    !is_counted_by_host && row.verdict != ProfileVerdict::Benign
}

impl LogReport {
    /// The values that call for action.
    pub fn list_hits(&self) -> impl Iterator<Item = &LookupRow> {
        self.known.values.iter().filter(|row| row.verdict.is_hit())
    }

    /// The result in words if there is no hit. It claims nothing about what was not searched.
    pub fn describe_absence(&self) -> &'static str {
        match (&self.error, self.statistics.unread_lines) {
            (Some(_), _) => "No hit before the error",
            (None, 0) => "No hit",
            (None, _) => "Not fully searched",
        }
    }

    /// Says which part of the log may hide values, if any.
    pub fn describe_unread(&self) -> Option<String> {
        let lines = format_count_with_noun(self.statistics.unread_lines, "line");
        let remedy = "unpack the file, or export it as text in one encoding";
        (self.statistics.unread_lines > 0)
            .then(|| format!("binary data or another encoding may hide values in {lines}; {remedy}"))
    }

    /// Says how much was read, and which lines were unusual.
    pub fn describe_extent(&self) -> String {
        let LogStatistics { lines, invalid_lines, long_lines, .. } = self.statistics;
        let mut text = format!(
            "Checked {} in {}.",
            format_count_with_noun(self.checked_values, "distinct value"),
            format_count_with_noun(lines, "line")
        );
        for (count, what) in [(invalid_lines, "with invalid bytes"), (long_lines, "of over 256 KiB")] {
            if count > 0 {
                text += &format!(" That includes {} {what}.", format_count_with_noun(count, "line"));
            }
        }
        if self.checked_values == 0 && self.error.is_none() {
            text += " It has no address, name, URL or hash. Is it a text log?";
        }
        text
    }
}
