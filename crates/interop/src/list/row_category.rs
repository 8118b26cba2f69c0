//! Finds the category of a table row and applies it to the row's values.

use super::category::{AMBIGUOUS, is_of_victims, read};
use super::column::{Column, ColumnMeaning};
use super::entry::ListValue;
use super::hint::is_in;
use crate::classification::HostRole;

/// Categories that name malware. Outside abuse reports, they never mean that the row's host is a victim.
const MALWARE_KINDS: &str = "backdoor ransomware";

/// The role of a row's hosts. In an abuse report, the default is [`HostRole::Unknown`].
pub(super) fn of_row(columns: &[Column], cells: &[String], is_abuse_report: bool) -> Option<HostRole> {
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
    if categories().any(|cell| read(cell) == Some(HostRole::Victim) && counts(cell))
        || remarks().any(is_of_victims) && has_address()
    {
        return Some(HostRole::Victim);
    }
    if !is_abuse_report {
        return None;
    }
    let stated = match categories().next() {
        Some(_) => categories().filter_map(read).find(|source| *source != HostRole::Unknown),
        None => remarks().filter(|cell| !cell.contains(['.', ':'])).find_map(read),
    };
    Some(stated.unwrap_or(HostRole::Unknown))
}

pub(super) fn apply(source: HostRole, column: &Column, entry: ListValue, is_abuse_report: bool) -> ListValue {
    match source {
        _ if column.is_hostile => entry,
        // Treat the hash as victim data: sharing it would export the row's comment, and a certificate hash identifies its host.
        HostRole::Victim if is_abuse_report && entry.is_digest() => ListValue { type_name: "target-external", ..entry },
        HostRole::Victim => entry.of_victim(),
        HostRole::Attacker if entry.type_name == "ip-dst" && column.header == "source.ip" => {
            ListValue { type_name: "ip-src", ..entry }
        }
        HostRole::Unknown => ListValue { has_unknown_role: !entry.is_evident() && !column.states_role(), ..entry },
        _ => entry,
    }
}
