//! Infers the meaning of each column from its header, its cells and the other columns.

use super::feeds::is_abuse_report;
use super::{
    BY_KNOWN_FEED, ChoiceOrigin, Column, ColumnChoice, ColumnMeaning, DESTINATIONS, SCAN_HEADERS, SOURCES, details,
    feeds, most_cells_match, non_blank_cells,
};
use crate::file_intake::list::entry::ListValue;
use crate::file_intake::list::hint::{TypeHint, has_any_word};
use crate::file_intake::list::{cell, hint, range};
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

    details::mark_removal_columns(&mut columns);
    details::mark_detail_columns(&mut columns, &[]);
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

    details::mark_removal_columns(&mut columns);
    feeds::mark_category_and_date_columns(&mut columns, sample);
    feeds::mark_range_and_contact_columns(&mut columns, sample);
    mark_type_and_valueless_columns(&mut columns, sample);
    details::mark_family_columns(&mut columns, sample);
    reclassify_non_indicator_host_columns(&mut columns, sample);
    if source != TableSource::Text || details::is_url_tracker(&columns) {
        details::mark_hosting_columns(&mut columns, sample);
    }
    apply_operator_column_choices(&mut columns, sample, choices)?;

    let is_main = |column: &Column| matches!(column.meaning, ColumnMeaning::Values(hint) if hint != TypeHint::File);
    if !columns.iter().any(is_main) && source != (TableSource::Json { may_guess_values: false }) {
        mark_value_columns_by_content(&mut columns, sample);
    }
    details::mark_detail_columns(&mut columns, sample);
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
        let lists_protocols = has_any_word(&hint::split_words(&column.header), "proto protocol service transport");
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
        let ignores_brands = choice.meaning == ColumnMeaning::Ignore && details::may_name_brands(column, sample, at);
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
    let has_header = |list: &str| any(&|column| has_any_word(&column.words, list));
    let is_scan = has_header(SCAN_HEADERS)
        || has_header("cve") && has_header("port")
        || has_header("risk") && has_header("protocol");
    let is_flow = any(&|column| {
        column.holds_machines_or_mailboxes() && (column.is_hostile || has_any_word(&column.words, SOURCES))
    }) || any(&|column| column.holds_machines_or_mailboxes() && !column.is_destination())
        && is_abuse_report(columns, sample);

    for column in columns.iter_mut().filter(|column| column.holds_machines_or_mailboxes() && !column.is_hostile) {
        if is_scan && !has_generic || is_flow && has_any_word(&column.words, DESTINATIONS) {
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
    let mut found = Vec::new();
    for (index, column) in columns.iter().enumerate() {
        let is_candidate = column.decided_by == "unknown" && !hint::has_third_party_word(&column.words);
        if is_candidate && most_cells_match(sample, index, &is_match) {
            found.push(index);
        }
    }
    found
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
    let is_range = |row: &Vec<String>| matches!(row.get(index..index + 2), Some([start, end]) if range::cells_form_one_network(start, end));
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
