//! Finds the category of a table row and applies it to the row's values.

use super::category::{AMBIGUOUS, is_victim_category, parse_host_role};
use super::column::{Column, ColumnMeaning};
use super::entry::ListValue;
use super::hint::has_word;
use crate::values::classification::HostRole;

/// Categories that name malware. Outside abuse reports, they never mean that the row's host is a victim.
const MALWARE_KINDS: &str = "backdoor ransomware";

/// The role of a row's hosts. In an abuse report, the default is [`HostRole::Unknown`].
pub(super) fn infer_host_role(columns: &[Column], cells: &[String], is_abuse_report: bool) -> Option<HostRole> {
    let categories = select_cells(columns, cells, |column| column.is_category);
    let remarks = select_cells(columns, cells, is_remark_column);

    // Any sign of a victim wins. Outside abuse reports, a word such as "backdoor" may only name the malware.
    let mut victim_categories = categories.iter().filter(|name| parse_host_role(name) == Some(HostRole::Victim));
    if victim_categories.any(|name| is_abuse_report || !may_name_malware(name, columns, cells)) {
        return Some(HostRole::Victim);
    }
    if remarks.iter().any(|remark| is_victim_category(remark)) && has_address(columns, cells) {
        return Some(HostRole::Victim);
    }

    if !is_abuse_report {
        return None;
    }
    // A feed with `type` and `threat type` may fill only the first.
    if !categories.is_empty() && categories.iter().all(|name| super::cell::is_blank_or_placeholder(name)) {
        let types = select_cells(columns, cells, |column| column.meaning == ColumnMeaning::Type);
        return Some(find_stated_role(types, Vec::new()));
    }
    Some(find_stated_role(categories, remarks))
}

/// Returns a row's cells in the selected columns.
fn select_cells<'c>(columns: &[Column], cells: &'c [String], is_selected: fn(&Column) -> bool) -> Vec<&'c str> {
    // As a family, "Malware" does not say whether the host spreads it or suffers from it.
    let is_placeholder =
        |column: &Column, cell: &str| column.meaning == ColumnMeaning::Malware && cell.eq_ignore_ascii_case("malware");
    let selected =
        columns.iter().zip(cells).filter(|(column, cell)| is_selected(column) && !is_placeholder(column, cell));
    selected.map(|(_, cell)| cell.as_str()).collect()
}

fn is_remark_column(column: &Column) -> bool {
    let is_text = matches!(column.meaning, ColumnMeaning::Ignore | ColumnMeaning::Comment | ColumnMeaning::Type);
    (is_text || column.meaning.is_detail()) && !column.is_known_to_be_irrelevant()
}

/// Returns the role that a row's categories state, or its remarks if it has no category.
fn find_stated_role(categories: Vec<&str>, remarks: Vec<&str>) -> HostRole {
    let stated = if categories.is_empty() {
        remarks.into_iter().filter(|remark| !remark.contains(['.', ':'])).find_map(parse_host_role)
    } else {
        categories.into_iter().filter_map(parse_host_role).find(|role| *role != HostRole::Unknown)
    };
    stated.unwrap_or(HostRole::Unknown)
}

fn may_name_malware(category: &str, columns: &[Column], cells: &[String]) -> bool {
    let malware_words = if has_address(columns, cells) { MALWARE_KINDS } else { AMBIGUOUS };
    has_word(malware_words, &category.to_lowercase())
}

fn has_address(columns: &[Column], cells: &[String]) -> bool {
    columns.iter().zip(cells).any(|(column, cell)| {
        (column.meaning.is_indicator_value_column() || column.meaning == ColumnMeaning::Hosting)
            && super::cell::starts_with_address_or_network(cell)
    })
}

pub(super) fn apply_host_role(role: HostRole, column: &Column, entry: ListValue, is_abuse_report: bool) -> ListValue {
    match role {
        _ if column.is_hostile => entry,
        // Treat the hash as victim data: sharing it would export the row's comment, and a certificate hash identifies its host.
        HostRole::Victim if is_abuse_report && entry.is_digest() => ListValue { type_name: "target-external", ..entry },
        HostRole::Victim => entry.into_victim(),
        HostRole::Attacker if entry.type_name == "ip-dst" && column.header == "source.ip" => {
            ListValue { type_name: "ip-src", ..entry }
        }
        HostRole::Unknown => {
            ListValue { has_unknown_role: !entry.is_hash_or_defanged() && !column.is_declared_indicator(), ..entry }
        }
        _ => entry,
    }
}
