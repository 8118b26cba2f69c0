//! Finds the columns that describe a row's values in a feed that is not known: state, family, confidence, port and hosting.

use super::{Column, ColumnMeaning, most_cells_match, non_blank_cells};
use crate::file_intake::list::cell;
use crate::file_intake::list::details::RowState;
use crate::file_intake::list::hint::{TypeHint, has_any_word, has_word, split_words};

const REMOVAL_WORDS: &str = "deactivated delete deleted deletion delist delisted delisting disabled expired inactive removal \
                             remove removed retired revocation revoked unblocked unlisted withdrawn entfernt gelöscht löschdatum";
/// Words that go with those in the header of a date or a flag.
const REMOVAL_QUALIFIERS: &str = "am at date datetime is of on since time timestamp ts utc";
const HEADERS: [(ColumnMeaning, &str); 3] = [
    (
        ColumnMeaning::State,
        "status urlstatus c2status domainstatus ipstatus iocstatus indicatorstatus sitestatus listingstatus online isonline \
         offline isoffline alive isalive active isactive enabled listed",
    ),
    (
        ColumnMeaning::Malware,
        "malware malwarefamily malwarefamilies malwarename family families threatfamily malwarefamilie",
    ),
    (ColumnMeaning::Confidence, "confidence confidencelevel confidencescore abuseconfidencescore threatconfidence"),
];
/// The rows that show a column of URLs to lead to one site.
const LINK_ROWS_MIN: usize = 3;

/// Marks dates and flags of removal, before they can be taken for sightings.
pub(super) fn mark_removal_columns(columns: &mut [Column]) {
    for column in columns.iter_mut().filter(|column| column.decided_by == "unknown") {
        let words = split_words(split_key(&column.header).1);
        let is_plain = words.iter().all(|word| has_word(REMOVAL_WORDS, word) || has_word(REMOVAL_QUALIFIERS, word));
        if is_plain && has_any_word(&words, REMOVAL_WORDS) {
            column.set_meaning(ColumnMeaning::Removed, "header");
        }
    }
}

/// Splits a nested key into the path of its object and its own name.
fn split_key(header: &str) -> (&str, &str) {
    header.rsplit_once('.').unwrap_or(("", header))
}

fn find_meaning(name: &str) -> Option<ColumnMeaning> {
    let joined = split_words(name).concat();
    HEADERS.iter().find(|(_, headers)| !joined.is_empty() && has_word(headers, &joined)).map(|(meaning, _)| *meaning)
}

/// Whether a header is that of malware families.
pub(in crate::file_intake::list) fn is_family_header(header: &str) -> bool {
    find_meaning(header) == Some(ColumnMeaning::Malware)
}

/// Marks the columns of families. Under `Malware`, a report can also list hashes or file names.
pub(super) fn mark_family_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let is_value = |text: &String| {
        cell::parse_leading_values(text, TypeHint::Any).entries.iter().any(|entry| entry.type_name != "text")
    };
    for (at, column) in columns.iter_mut().enumerate() {
        if is_family_header(&column.header) && !non_blank_cells(sample, at).any(is_value) {
            column.set_meaning(ColumnMeaning::Malware, "header");
        }
    }
}

/// Marks the remaining details, once the columns of values are known.
pub(super) fn mark_detail_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let values = columns.iter().filter(|column| column.meaning.is_indicator_value_column());
    let parents: Vec<String> = values.map(|column| split_key(&column.header).0.to_owned()).collect();

    for (at, column) in columns.iter_mut().enumerate().filter(|(_, column)| column.decided_by == "unknown") {
        // `whois.status` is about something else, unless the values are in `whois` too.
        let (parent, name) = split_key(&column.header);
        if !parent.is_empty() && !parents.iter().any(|other| other == parent) {
            continue;
        }

        // `State` can also be a part of a country, and `Action` what the reader should do.
        let is_change_log = has_any_word(&column.words, "action change operation")
            && non_blank_cells(sample, at).any(|text| has_word("add added unblock", &text.to_lowercase()));
        let may_be_state =
            is_change_log || column.header.is_empty() || has_any_word(&column.words, "state status zustand");
        let is_state = |text: &str| text.chars().all(char::is_alphabetic) && RowState::from_text(text).is_some();
        let nested = ColumnMeaning::from_header(name).filter(|meaning| !meaning.is_indicator_value_column());
        if let Some(meaning) = find_meaning(name).or(nested) {
            column.is_category |= meaning == ColumnMeaning::Category;
            column.set_meaning(meaning, "header");
        } else if may_be_state && most_cells_match(sample, at, &is_state) {
            column.set_meaning(ColumnMeaning::State, "content");
        }
    }
    mark_port_column(columns);
}

/// Marks the port of an attacker's server. In a list of scanners, `port` is the one that was attacked.
fn mark_port_column(columns: &mut [Column]) {
    let lists_servers = columns.iter().any(|column| {
        column.meaning == ColumnMeaning::Malware
            || column.meaning.is_indicator_value_column()
                && (column.is_destination() || has_any_word(&column.words, "c2 cnc"))
    });
    let is_port = |column: &&mut Column| {
        column.decided_by == "unknown" && ["port", "dstport", "c2port"].contains(&column.words.concat().as_str())
    };
    if lists_servers && let Some(column) = columns.iter_mut().find(is_port) {
        column.set_meaning(ColumnMeaning::Port, "other columns");
    }
}

/// Whether a column may name the brands that phishing sites imitate, although its header can also mean victims.
pub(super) fn may_name_brands(column: &Column, sample: &[Vec<String>], at: usize) -> bool {
    column.words == ["target"] && !most_cells_match(sample, at, &cell::has_only_values)
}

/// Whether a table tracks URLs and their state. Such sites are often hacked, or share their server.
pub(super) fn is_url_tracker(columns: &[Column]) -> bool {
    columns.iter().any(|column| column.meaning == ColumnMeaning::Values(TypeHint::Url))
        && columns.iter().any(|column| find_meaning(&column.header) == Some(ColumnMeaning::State))
}

/// Finds what a record is about. APIs add the address of a site, the reverse name of an address, and a link to themselves.
pub(super) fn mark_hosting_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    ignore_links_to_source(columns, sample);

    let has_provider = columns.iter().any(|column| has_any_word(&column.words, "isp"));
    let rank = |column: &Column| match column.meaning {
        ColumnMeaning::Values(TypeHint::Url) => Some(0),
        ColumnMeaning::Values(TypeHint::Host)
            if has_provider || has_any_word(&column.words, "hostname hostnames nameserver nameservers") =>
        {
            Some(3)
        }
        ColumnMeaning::Values(TypeHint::Host) => Some(1),
        ColumnMeaning::Values(TypeHint::Address) if has_any_word(&column.words, "cidr netblock subnet") => Some(3),
        ColumnMeaning::Values(TypeHint::Address | TypeHint::Type("ip-src")) => Some(2),
        _ => None,
    };
    let subject = columns.iter().filter_map(rank).min();
    for column in columns {
        // `urls` and `ips` are two lists of indicators.
        let is_list = has_any_word(&column.words, "domains hosts ips");
        if rank(column) > subject && !is_list && !column.is_declared_indicator() && !column.is_source() {
            column.set_meaning(ColumnMeaning::Hosting, "other columns");
        }
    }
}

/// Ignores a column of URLs that all lead to one site, while the records are about different values.
fn ignore_links_to_source(columns: &mut [Column], sample: &[Vec<String>]) {
    let is_varied = |at: usize| non_blank_cells(sample, at).min() != non_blank_cells(sample, at).max();
    let has_other_subject = columns.iter().enumerate().any(|(at, column)| {
        matches!(column.meaning, ColumnMeaning::Values(hint) if hint != TypeHint::Url) && is_varied(at)
    });

    for (at, column) in columns.iter_mut().enumerate() {
        let hosts: Vec<&str> = non_blank_cells(sample, at).filter_map(|url| url.split('/').nth(2)).collect();
        let is_one_site = hosts.len() >= LINK_ROWS_MIN && hosts.iter().min() == hosts.iter().max();
        if column.meaning == ColumnMeaning::Values(TypeHint::Url) && is_one_site && has_other_subject {
            column.set_meaning(ColumnMeaning::Ignore, "unknown");
        }
    }
}
