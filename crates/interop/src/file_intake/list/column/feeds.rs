//! Recognises abuse reports and public feeds, and the columns that are typical of them.

use super::{Column, ColumnMeaning, SCAN_HEADERS, SOURCES, most_cells_match, non_blank_cells};
use crate::file_intake::list::hint::{self, TypeHint, has_any_word};
use crate::file_intake::list::{category, cell, date, handling, links};

/// Dates under these headers are not sightings.
const OTHER_DATES: &str = "after before birth compilation compile compiled creation deadline due end expiration expires expiry \
                           issued registered registration until valid whois";

/// Whether a table looks like the reports that a CERT gets about the hosts of its own country.
pub(in crate::file_intake::list) fn is_abuse_report(columns: &[Column], sample: &[Vec<String>]) -> bool {
    // Some tables give themselves away by their format, or by the categories in them.
    if has_n6_or_intelmq_headers(columns) || has_victim_category(columns, sample) {
        return true;
    }

    // A feed of attackers does not become a report about victims by naming their providers.
    let had_indicators = columns.iter().any(|column| column.had_indicators);
    let describes_hosts = (has_asn_column(columns, sample) && !had_indicators)
        || is_sinkhole_log(columns)
        || any_header_has_word(columns, "bot sinkhole")
        || any_header_has_word(columns, SCAN_HEADERS);
    describes_hosts && any_column_mostly_matches(columns, sample, &cell::starts_with_address_or_network)
}

/// Whether some header has one of the words in `list`.
fn any_header_has_word(columns: &[Column], list: &str) -> bool {
    columns.iter().any(|column| has_any_word(&column.words, list))
}

/// Whether most cells of some column match.
fn any_column_mostly_matches(columns: &[Column], sample: &[Vec<String>], is_match: &dyn Fn(&str) -> bool) -> bool {
    (0..columns.len()).any(|index| most_cells_match(sample, index, is_match))
}

fn has_n6_or_intelmq_headers(columns: &[Column]) -> bool {
    let is_n6 = any_header_has_word(columns, "category")
        && any_header_has_word(columns, "fqdn")
        && any_header_has_word(columns, "ip address");
    is_n6
        || columns
            .iter()
            .any(|column| column.header.starts_with("source.") || column.words == ["classification", "type"])
}

/// Whether some column holds the numbers of autonomous systems.
fn has_asn_column(columns: &[Column], sample: &[Vec<String>]) -> bool {
    // Team Cymru's bulk format has no header: `64500 | 192.0.2.1 | … | EXAMPLE-NET, AT`.
    let is_bulk = any_column_mostly_matches(columns, sample, &|cell| cell.parse::<u32>().is_ok())
        && any_column_mostly_matches(columns, sample, &ends_with_country_code);
    is_bulk || columns.iter().any(Column::has_asn_header) || any_column_mostly_matches(columns, sample, &is_as_number)
}

/// A sinkhole's log names the malware and both ends of each connection.
fn is_sinkhole_log(columns: &[Column]) -> bool {
    let networks = || {
        columns.iter().filter(|column| column.holds_machines_or_mailboxes() || column.meaning == ColumnMeaning::Victim)
    };
    any_header_has_word(columns, "malware botnet family")
        && networks().any(Column::is_destination)
        && networks().any(|column| !column.is_destination())
}

fn has_victim_category(columns: &[Column], sample: &[Vec<String>]) -> bool {
    let categories = columns.iter().enumerate().filter(|(_, column)| column.is_category);
    categories.flat_map(|(index, _)| non_blank_cells(sample, index)).any(|cell| category::is_victim_category(cell))
}

fn is_as_number(cell: &str) -> bool {
    let number = cell.strip_prefix("AS").and_then(|rest| rest.split_whitespace().next());
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Whether a cell ends with a country code, as in `EXAMPLE-NET, AT`.
fn ends_with_country_code(cell: &str) -> bool {
    let Some((_, country)) = cell.rsplit_once(", ") else { return false };
    country.len() == 2 && country.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Finds categories and dates under other headers, or under none.
pub(super) fn mark_category_and_date_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    mark_category_columns(columns, sample);
    mark_date_columns(columns, sample);
}

/// Marks the columns whose cells name kinds of threat or roles of hosts.
fn mark_category_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let has_category = columns.iter().any(|column| column.is_category);
    for (index, column) in columns.iter_mut().enumerate() {
        let is_unknown = column.decided_by == "unknown";
        if column.is_label_field {
            // A column called `Classification` can hold kinds of threat as well as labels.
            column.is_category = handling::may_classify_threats(&column.words)
                && non_blank_cells(sample, index).any(|cell| handling::names_threat_kind(cell));
        } else if !has_category && (is_unknown || column.meaning == ColumnMeaning::Type) {
            // A `source` or `feed` called "honeypot" says who saw the host.
            let is_origin = has_any_word(&column.words, "source feed origin sensor");
            let is_category = if is_origin { category::is_victim_category } else { is_host_role };
            column.is_category = most_cells_match(sample, index, &is_category);
        }
    }
}

fn is_host_role(cell: &str) -> bool {
    category::parse_host_role(cell).is_some() && !cell::has_only_values(cell)
}

/// Finds dates by their content, unless the table already has a column of dates.
fn mark_date_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let date_meanings = [ColumnMeaning::Date, ColumnMeaning::FirstSeen, ColumnMeaning::LastSeen];
    if columns.iter().any(|column| date_meanings.contains(&column.meaning)) {
        return;
    }

    for (index, column) in columns.iter_mut().enumerate() {
        // `Data` is the date in several languages.
        let is_undecided = column.decided_by == "unknown" || column.words == ["data"];
        let may_be_date = is_undecided && !has_any_word(&column.words, OTHER_DATES);
        if may_be_date && most_cells_match(sample, index, &|cell| date::parse_non_numeric_time(cell).is_some()) {
            column.set_meaning(ColumnMeaning::Date, "content");
        }
    }
}

/// Finds ranges under `Start` and `End`, and the columns that only describe a network: its prefix length and its provider's mailbox.
pub(super) fn mark_range_and_contact_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    if (0..columns.len()).any(|index| most_cells_match(sample, index, &cell::starts_with_address_or_network)) {
        mark_range_columns(columns, sample);
        ignore_prefix_and_contact_columns(columns, sample);
    }
}

fn mark_range_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let has_addresses = |at: usize| most_cells_match(sample, at, &cell::starts_with_address_or_network);
    for at in 0..columns.len() {
        if let Some([start, end]) = columns.get_mut(at..at + 2)
            && has_any_word(&start.words, "start begin first")
            && has_any_word(&end.words, "end stop last")
            && start.decided_by == "unknown"
            && !hint::has_third_party_word(&start.words)
            && has_addresses(at)
            && has_addresses(at + 1)
        {
            start.set_meaning(ColumnMeaning::Values(TypeHint::Address), "content");
            end.set_meaning(ColumnMeaning::RangeEnd, "content");
        }
    }
}

/// Ignores columns with prefix lengths or abuse contacts, which would otherwise be read as indicators.
fn ignore_prefix_and_contact_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let lists_networks = columns.iter().any(|column| {
        column.meaning == ColumnMeaning::RangeEnd
            || column.has_asn_header()
            || has_any_word(&column.words, "cidr netblock network prefix subnet")
    });

    for (at, column) in columns.iter_mut().enumerate().filter(|(_, column)| !column.is_hostile) {
        let is_detail = match column.meaning {
            ColumnMeaning::Values(TypeHint::Address) => {
                most_cells_match(sample, at, &|cell| cell.trim_start_matches('/').parse::<u8>().is_ok())
            }
            ColumnMeaning::Values(TypeHint::Mailbox) if lists_networks && column.words == ["email"] => true,
            ColumnMeaning::Values(TypeHint::Mailbox) | ColumnMeaning::Ignore => {
                !has_any_word(&column.words, SOURCES) && most_cells_match(sample, at, &links::is_abuse_contact)
            }
            _ => false,
        };
        if is_detail {
            column.set_meaning(ColumnMeaning::Ignore, "content");
        }
    }
}
