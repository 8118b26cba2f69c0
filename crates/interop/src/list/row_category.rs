//! Finds the category of a table row and applies it to the row's values.

use super::category::{AMBIGUOUS, is_of_victims, read};
use super::column::{Column, ColumnMeaning};
use super::entry::TypedListValue;
use super::hint::is_in;
use crate::classification::ReportedHostRole;

/// The ambiguous words that do not indicate a victim even next to an address.
const MALWARE_KINDS: &str = "backdoor ransomware";

/// The role of a row's hosts. In an abuse report, the default is [`ReportedHostRole::Unknown`].
pub(super) fn of_row(columns: &[Column], cells: &[String], is_abuse_report: bool) -> Option<ReportedHostRole> {
    let all = || columns.iter().zip(cells).map(|(column, cell)| (column, cell.as_str()));
    let categories = || all().filter(|(column, _)| column.is_category).map(|(_, cell)| cell);
    let remarks = || {
        let is_remark = |column: &Column| {
            matches!(column.meaning, ColumnMeaning::Ignore | ColumnMeaning::Comment | ColumnMeaning::Type)
        };
        all().filter(move |(column, _)| is_remark(column)).map(|(_, cell)| cell)
    };
    let has_address = || all().any(|(column, cell)| column.meaning.has_values() && super::cell::is_address(cell));
    let counts = |cell: &str| {
        is_abuse_report || !is_in(if has_address() { MALWARE_KINDS } else { AMBIGUOUS }, &cell.to_lowercase())
    };
    if categories().any(|cell| read(cell) == Some(ReportedHostRole::Victim) && counts(cell))
        || remarks().any(is_of_victims) && has_address()
    {
        return Some(ReportedHostRole::Victim);
    }
    if !is_abuse_report {
        return None;
    }
    let stated = match categories().next() {
        Some(_) => categories().filter_map(read).find(|source| *source != ReportedHostRole::Unknown),
        None => remarks().filter(|cell| !cell.contains(['.', ':'])).find_map(read),
    };
    Some(stated.unwrap_or(ReportedHostRole::Unknown))
}

/// Applies the category of a row to one of its values.
pub(super) fn apply(
    source: ReportedHostRole,
    column: &Column,
    entry: TypedListValue,
    is_abuse_report: bool,
) -> TypedListValue {
    match source {
        _ if column.is_hostile => entry,
        // Treat the hash as victim data: sharing it would export the row's comment, and a certificate hash identifies its host.
        ReportedHostRole::Victim if is_abuse_report && entry.is_digest() => {
            TypedListValue { type_name: "target-external", ..entry }
        }
        ReportedHostRole::Victim => entry.of_victim(),
        ReportedHostRole::Attacker if entry.type_name == "ip-dst" && column.header == "source.ip" => {
            TypedListValue { type_name: "ip-src", ..entry }
        }
        ReportedHostRole::Unknown => {
            TypedListValue { has_unknown_role: !entry.is_evident() && !column.states_role(), ..entry }
        }
        _ => entry,
    }
}
