//! The result table that all queries and output formats share.

use std::io;

use cresset_protocol::log::bundle_signature::Period;
use serde_json::Value;
use thiserror::Error;

use crate::formatting::format_rfc3339;

/// One value for every column.
pub(super) type Row = Vec<Value>;
pub(super) type QueryRowSink<'s> = &'s mut dyn FnMut(&[Value]) -> io::Result<()>;
/// Generates the rows again on each call, so that millions of them need not be held in memory.
pub(super) type RowGenerator<'h> = Box<dyn Fn(QueryRowSink<'_>) -> io::Result<()> + 'h>;

pub(super) struct QueryTable<'h> {
    pub(super) summary: String,
    pub(super) columns: &'static [&'static str],
    /// The subset of the columns that is shown in a terminal.
    pub(super) main_columns: &'static [&'static str],
    pub(super) rows: RowGenerator<'h>,
}

impl QueryTable<'_> {
    pub(super) fn empty(summary: String) -> Self {
        Self { summary, columns: &[], main_columns: &[], rows: into_row_generator(Vec::new()) }
    }
}

pub(super) fn into_row_generator<'h>(rows: Vec<Row>) -> RowGenerator<'h> {
    Box::new(move |sink| rows.iter().try_for_each(|row| sink(row)))
}

/// A time in RFC 3339, or null.
pub(super) fn to_time_cell(seconds: impl Into<Option<u64>>) -> Value {
    seconds.into().map(format_rfc3339).into()
}

/// Whether `value` passes the filter. An empty filter matches everything.
pub(super) fn passes_filter<T: PartialEq>(wanted: &[T], value: &T) -> bool {
    wanted.is_empty() || wanted.contains(value)
}

/// Whether a possibly open-ended interval overlaps `period`.
pub(super) fn overlaps_period(period: &Period, since: u64, until: Option<u64>) -> bool {
    period.until.is_none_or(|end| since <= end.0)
        && period.since.zip(until).is_none_or(|(start, until)| start.0 <= until)
}

/// Why a question cannot be answered.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AuditQueryError {
    /// No roster lists a hub of this name.
    #[error("{0}")]
    UnknownHub(String),
    /// The bundles contain no release of the object.
    #[error("{0}")]
    UnknownObject(String),
}
