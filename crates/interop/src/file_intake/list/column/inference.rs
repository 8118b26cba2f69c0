//! Infers the meaning of each column from its header, its cells, the other columns and the kind of feed.

use super::{
    BY_KNOWN_FEED, ChoiceOrigin, Column, ColumnChoice, ColumnMeaning, SCAN_HEADERS, most_cells_match, non_blank_cells,
};
use crate::file_intake::list::attribute::RowState;
use crate::file_intake::list::entry::ListValue;
use crate::file_intake::list::hint::{self, TypeHint, has_any_word, has_word, split_words};
use crate::file_intake::list::{cell, entry, labels};
use crate::formats::intake::IntakeError;
use crate::values::labelling::escape_for_display;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::file_intake::list) enum TableSource {
    Text,
    Json {
        /// Whether indicators may be found by their form, under a key that is not known.
        may_guess_values: bool,
    },
}

/// Gives columns the meanings in a known feed's `layout`. A column that the feed has added can restrict, but lists nothing.
///
/// # Errors
/// Fails if a choice would override a column of victims.
pub(in crate::file_intake::list) fn assign_known_columns(
    headers: &[String],
    layout: &[ColumnChoice],
    choices: &[ColumnChoice],
) -> Result<Vec<Column>, IntakeError> {
    let mut columns: Vec<Column> = headers.iter().map(|header| Column::new(header)).collect();
    for column in &mut columns {
        if let Some(known) = layout.iter().find(|known| known.matches_header(&column.header)) {
            column.set_meaning(known.meaning, BY_KNOWN_FEED);
            column.is_category = known.meaning == ColumnMeaning::Category;
        } else if column.meaning.is_indicator_value_column() {
            column.set_meaning(ColumnMeaning::Ignore, "unknown");
        }
    }

    mark_removal_columns(&mut columns);
    mark_detail_columns(&mut columns, &[]);
    apply_operator_column_choices(&mut columns, &[], choices)?;
    Ok(columns)
}

/// Infers a table's columns from its headers (empty strings if it has none), a sample of rows and the operator's choices.
///
/// # Errors
/// Fails if a choice would override a column whose header names victims.
pub(in crate::file_intake::list) fn infer_columns(
    headers: &[String],
    sample: &[Vec<String>],
    choices: &[ColumnChoice],
    source: TableSource,
) -> Result<Vec<Column>, IntakeError> {
    let mut columns: Vec<Column> = headers.iter().map(|header| Column::new(header)).collect();

    mark_removal_columns(&mut columns);
    mark_category_columns(&mut columns, sample);
    mark_date_columns(&mut columns, sample);
    if any_column_mostly_matches(&columns, sample, &cell::starts_with_address_or_network) {
        mark_range_columns(&mut columns, sample);
        ignore_prefix_and_contact_columns(&mut columns, sample);
    }
    mark_type_and_valueless_columns(&mut columns, sample);
    mark_family_columns(&mut columns, sample);
    reclassify_non_indicator_host_columns(&mut columns, sample);
    if source != TableSource::Text || is_url_tracker(&columns) {
        mark_hosting_columns(&mut columns, sample);
    }
    apply_operator_column_choices(&mut columns, sample, choices)?;

    let is_main = |column: &Column| matches!(column.meaning, ColumnMeaning::Values(hint) if hint != TypeHint::File);
    if !columns.iter().any(is_main) && source != (TableSource::Json { may_guess_values: false }) {
        mark_value_columns_by_content(&mut columns, sample);
    }
    mark_detail_columns(&mut columns, sample);
    Ok(columns)
}

/// Finds the column of types by its cells. Under `Indicator,Data,Note`, the `Indicator` column has types, not values.
fn mark_type_and_valueless_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    if columns.iter().any(|column| column.meaning == ColumnMeaning::Type) {
        return;
    }

    for (index, column) in columns.iter_mut().enumerate() {
        let is_generic = column.meaning == ColumnMeaning::Values(TypeHint::Any);
        let is_undecided = is_generic || column.decided_by == "unknown";
        // A protocol such as `TLS` or `DNS` reads like the name of a type.
        let lists_protocols = has_any_word(&column.words, "proto protocol service transport");
        let lists_types = is_undecided && !lists_protocols && most_cells_match(sample, index, &is_type_name);

        if lists_types && non_blank_cells(sample, index).any(|cell| names_specific_type(cell)) {
            column.set_meaning(ColumnMeaning::Type, "content");
            return;
        }
        if lists_types || (is_generic && has_text_without_values(sample, index)) {
            column.set_meaning(ColumnMeaning::Ignore, "unknown");
        }
    }
}

fn is_type_name(text: &str) -> bool {
    TypeHint::from_type_name(text).is_some() && !cell::has_only_values(text)
}

/// Whether a cell names a type such as `domain`, rather than a vague one such as `indicator`.
fn names_specific_type(text: &str) -> bool {
    !matches!(TypeHint::from_type_name(text), Some(TypeHint::Any | TypeHint::Name) | None)
}

/// Whether a column has filled cells, of which none begins with a value.
fn has_text_without_values(sample: &[Vec<String>], index: usize) -> bool {
    let mut cells = non_blank_cells(sample, index).peekable();
    cells.peek().is_some() && cells.all(|text| cell::parse_leading_values(text, TypeHint::Any).entries.is_empty())
}

/// Applies the operator's `--column` options. For each column, the last one wins.
fn apply_operator_column_choices(
    columns: &mut [Column],
    sample: &[Vec<String>],
    choices: &[ColumnChoice],
) -> Result<(), IntakeError> {
    for (at, column) in columns.iter_mut().enumerate() {
        let Some(choice) = choices.iter().rfind(|choice| choice.matches_column(at + 1, &column.header)) else {
            continue;
        };
        if matches!(choice.origin, ChoiceOrigin::EarlierGuess | ChoiceOrigin::EarlierIndicators) {
            keep_earlier_meaning(column, choice);
            continue;
        }

        let names_victims =
            column.meaning == ColumnMeaning::Victim && ["header", BY_KNOWN_FEED].contains(&column.decided_by);
        let ignores_brands = choice.meaning == ColumnMeaning::Ignore && may_name_brands(column, sample, at);
        if names_victims && !ignores_brands && choice.meaning != ColumnMeaning::Victim {
            let header = escape_for_display(&column.header);
            let cause = format!("the column `{header}` names victims, and `--column` does not override that");
            return Err(IntakeError::new(cause, "if its header is wrong, correct it in the file"));
        }

        column.set_meaning(choice.meaning, "option");
        column.is_category |= choice.meaning == ColumnMeaning::Category;
    }
    Ok(())
}

/// Gives a column the meaning that it had in earlier editions, unless this one says more. Victims stay victims.
fn keep_earlier_meaning(column: &mut Column, earlier: &ColumnChoice) {
    let were_victims = earlier.meaning == ColumnMeaning::Victim && column.meaning.is_indicator_value_column();
    if column.decided_by == "unknown" || were_victims {
        column.set_meaning(earlier.meaning, "earlier edition");
        column.is_category |= earlier.meaning == ColumnMeaning::Category;
    }
    column.had_indicators = earlier.origin == ChoiceOrigin::EarlierIndicators;
}

/// Finds the columns whose hosts are more likely victims or sources than indicators.
fn reclassify_non_indicator_host_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let any = |is: &dyn Fn(&Column) -> bool| columns.iter().any(is);
    let has_generic = any(&|column| column.meaning == ColumnMeaning::Values(TypeHint::Any) && !column.is_hostile);
    let has_header = |list: &str| any_header_has_word(columns, list);
    let is_scan = has_header(SCAN_HEADERS)
        || has_header("cve") && has_header("port")
        || has_header("risk") && has_header("protocol");
    let is_flow = any(&|column| column.holds_machines_or_mailboxes() && (column.is_hostile || column.is_source()))
        || any(&|column| column.holds_machines_or_mailboxes() && !column.is_destination())
            && is_abuse_report(columns, sample);

    for column in columns.iter_mut().filter(|column| column.holds_machines_or_mailboxes() && !column.is_hostile) {
        if is_scan && !has_generic || is_flow && column.is_destination() {
            column.set_meaning(ColumnMeaning::Victim, "other columns");
        } else if has_generic {
            column.set_meaning(ColumnMeaning::Ignore, "unknown");
        }
    }
}

/// Selects all columns of hashes or defanged values, and one of plain values. If several plain columns have headers, none is
/// selected, since any could list victims.
fn mark_value_columns_by_content(columns: &mut [Column], sample: &[Vec<String>]) {
    let mut selected = find_unknown_columns(columns, sample, is_unambiguous_value_cell);
    let plain = find_unknown_columns(columns, sample, begins_with_indicator);

    // Plain values are not guessed if other columns already suggest that the table lists victims.
    let has_headers = columns.iter().any(|column| !column.header.is_empty());
    let suggests_victims = columns.iter().any(|column| {
        column.decided_by == "other columns"
            || (column.decided_by == "earlier edition" && column.meaning == ColumnMeaning::Victim)
    });
    if !suggests_victims && (!has_headers || plain.len() == 1) {
        selected.extend(plain.first());
    }

    for index in selected {
        mark_value_or_range_columns(columns, sample, index);
    }
}

/// Lists the columns of unknown meaning in which most cells match, except those about third parties.
fn find_unknown_columns(columns: &[Column], sample: &[Vec<String>], is_match: fn(&str) -> bool) -> Vec<usize> {
    let is_candidate = |column: &Column| column.decided_by == "unknown" && !hint::has_third_party_word(&column.words);
    let found = columns
        .iter()
        .enumerate()
        .filter(|(at, column)| is_candidate(column) && most_cells_match(sample, *at, &is_match));
    found.map(|(at, _)| at).collect()
}

fn is_unambiguous_value_cell(text: &str) -> bool {
    cell::parse_leading_values(text, TypeHint::Any).entries.first().is_some_and(ListValue::is_hash_or_defanged)
        && cell::has_only_values(text)
}

fn begins_with_indicator(text: &str) -> bool {
    cell::parse_leading_values(text, TypeHint::Any)
        .entries
        .first()
        .is_some_and(|entry| entry.is_for_detection() || entry.ambiguity.is_some())
}

/// Marks a column as values, and the next one as the ends of ranges if each row's pair forms a network.
fn mark_value_or_range_columns(columns: &mut [Column], sample: &[Vec<String>], index: usize) {
    let is_range = |row: &Vec<String>| matches!(row.get(index..index + 2), Some([start, end]) if cell::cells_form_one_network(start, end));
    if let Some(next) = columns.get_mut(index + 1)
        && sample.iter().all(is_range)
    {
        next.set_meaning(ColumnMeaning::RangeEnd, "content");
    }

    if let Some(column) = columns.get_mut(index)
        && column.meaning != ColumnMeaning::RangeEnd
    {
        column.set_meaning(ColumnMeaning::Values(TypeHint::Any), "content");
    }
}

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
fn mark_removal_columns(columns: &mut [Column]) {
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
    HEADERS.iter().find(|(_, headers)| has_word(headers, &joined)).map(|(meaning, _)| *meaning)
}

/// Whether a header is that of malware families.
pub(in crate::file_intake::list) fn is_family_header(header: &str) -> bool {
    find_meaning(header) == Some(ColumnMeaning::Malware)
}

/// Marks the columns of families. Under `Malware`, a report can also list hashes or file names.
fn mark_family_columns(columns: &mut [Column], sample: &[Vec<String>]) {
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
fn mark_detail_columns(columns: &mut [Column], sample: &[Vec<String>]) {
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
fn may_name_brands(column: &Column, sample: &[Vec<String>], at: usize) -> bool {
    column.words == ["target"] && !most_cells_match(sample, at, &cell::has_only_values)
}

/// Whether a table tracks URLs and their state. Such sites are often hacked, or share their server.
fn is_url_tracker(columns: &[Column]) -> bool {
    columns.iter().any(|column| column.meaning == ColumnMeaning::Values(TypeHint::Url))
        && columns.iter().any(|column| find_meaning(&column.header) == Some(ColumnMeaning::State))
}

/// Finds what a record is about. APIs add the address of a site, the reverse name of an address, and a link to themselves.
fn mark_hosting_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    ignore_links_to_source(columns, sample);

    let has_provider = any_header_has_word(columns, "isp");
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
    categories.flat_map(|(index, _)| non_blank_cells(sample, index)).any(|cell| hint::is_victim_category(cell))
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

/// Marks the columns whose cells name kinds of threat or roles of hosts.
fn mark_category_columns(columns: &mut [Column], sample: &[Vec<String>]) {
    let has_category = columns.iter().any(|column| column.is_category);
    for (index, column) in columns.iter_mut().enumerate() {
        let is_unknown = column.decided_by == "unknown";
        if column.is_label_field {
            // A column called `Classification` can hold kinds of threat as well as labels.
            column.is_category = labels::may_classify_threats(&column.words)
                && non_blank_cells(sample, index).any(|cell| labels::names_threat_kind(cell));
        } else if !has_category && (is_unknown || column.meaning == ColumnMeaning::Type) {
            // A `source` or `feed` called "honeypot" says who saw the host.
            let is_origin = has_any_word(&column.words, "source feed origin sensor");
            let is_category = if is_origin { hint::is_victim_category } else { is_host_role };
            column.is_category = most_cells_match(sample, index, &is_category);
        }
    }
}

fn is_host_role(cell: &str) -> bool {
    hint::parse_host_role(cell).is_some() && !cell::has_only_values(cell)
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
        if may_be_date && most_cells_match(sample, index, &|cell| cell::parse_non_numeric_time(cell).is_some()) {
            column.set_meaning(ColumnMeaning::Date, "content");
        }
    }
}

/// Finds ranges under `Start` and `End`.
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
                !column.is_source() && most_cells_match(sample, at, &entry::is_abuse_contact)
            }
            _ => false,
        };
        if is_detail {
            column.set_meaning(ColumnMeaning::Ignore, "content");
        }
    }
}
