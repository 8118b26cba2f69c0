//! Parses the cells that have one of a few values: flags, states and MISP's distribution levels.

use super::column::{Column, ColumnMeaning};
use super::details::RowState;
use super::flag::parse_flag;

pub(super) const UNLIMITED_DISTRIBUTIONS: [&str; 4] = ["3", "5", "all communities", "inherit event"];

pub(super) fn parse_state(column: &Column, cell: &str) -> Option<RowState> {
    let flag = parse_flag(cell);
    if column.meaning == ColumnMeaning::State {
        return flag.map_or_else(|| RowState::from_text(cell), |is_set| column.state_of_flag(is_set));
    }

    // Databases write a missing date in these ways.
    let is_unset = ["0000-", "0001-", "1970-01-01", "9999-", "never", "NaN", "NaT", "\\N"]
        .iter()
        .any(|start| cell.starts_with(start));
    Some(if is_unset || flag == Some(false) { RowState::Listed } else { RowState::Removed })
}

pub(super) fn is_sharing_group_id_header(header: &str) -> bool {
    header.eq_ignore_ascii_case("sharing_group_id")
}

/// The MISP distribution level, if it restricts. A sharing group id is meaningless outside its server, so it maps to 0.
pub(super) fn parse_distribution(cell: &str, is_group_id: bool) -> Option<u8> {
    match cell.to_lowercase().trim_end_matches(".0") {
        "0" | "none" if is_group_id => None,
        _ if is_group_id => Some(0),
        level if UNLIMITED_DISTRIBUTIONS.contains(&level) => None,
        "2" | "connected communities" => Some(2),
        "1" | "this community only" => Some(1),
        "your organisation only" | "your organization only" | "sharing group" => Some(0),
        other => other.parse::<i64>().is_ok().then_some(0),
    }
}
