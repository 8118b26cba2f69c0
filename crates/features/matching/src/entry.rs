//! Extracts query values from an input line. Users paste spreadsheet rows, which would never match if queried as one string.

use cresset_interop::observable::{KeyRange, Observable, SearchValue, in_text, readings};

const SEPARATORS: [char; 3] = [',', ';', '\t'];

/// Why a line cannot be queried as exact values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InexactValue {
    Network,
    Wildcard,
}

/// Infers the type of a value, because queries do not specify types.
pub(crate) fn infer_observable(text: &str) -> Observable {
    readings(text).next().unwrap_or_else(|| Observable::read(text))
}

/// Returns every plausible reading of a line. Ambiguous input is queried both ways, since an extra value only costs quota.
pub(crate) fn extract_values(line: &str) -> Result<Vec<Observable>, InexactValue> {
    // Strip a trailing comment.
    let line = line.split_once(" # ").map_or(line, |(before, _)| before);
    let cells = split_cells(line);
    let (indicators, texts) = partition_into_indicators_and_texts(&cells)?;

    // If one cell is an indicator, assume that the text cells are its type, date or comment.
    let is_row = cells.len() > 1 && !indicators.is_empty();
    let mut values = indicators;

    // The whole line may be one URL or text that contains separators.
    if cells.len() > 1 {
        let whole_line = infer_observable(line);
        if !is_row || matches!(whole_line, Observable::Url(_)) {
            values.push(whole_line);
        }
    }

    if !is_row {
        values.extend(texts);
    }
    Ok(values)
}

/// Sorts cells into indicators and texts. Only exact values can be matched, so ranges, wildcards and networks are refused.
fn partition_into_indicators_and_texts(cells: &[String]) -> Result<(Vec<Observable>, Vec<Observable>), InexactValue> {
    let mut indicators = Vec::new();
    let mut texts = Vec::new();
    for cell in cells {
        match infer_observable(cell) {
            Observable::Text(_) if is_address_range(cell) => return Err(InexactValue::Network),
            Observable::Text(_) if is_wildcard(cell, cells.len() == 1) => return Err(InexactValue::Wildcard),
            text @ Observable::Text(_) => {
                indicators.extend(in_text(cell));
                texts.push(text);
            }
            indicator => indicators.push(indicator),
        }
    }

    if indicators.iter().any(|found| matches!(found, Observable::Network(_))) {
        return Err(InexactValue::Network);
    }
    Ok((indicators, texts))
}

/// The cells that are not empty, without the quotation marks around them.
fn split_cells(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let cells = line.split(|c: char| {
        is_quoted ^= c == '"';
        !is_quoted && SEPARATORS.contains(&c)
    });
    let unquoted = |cell: &str| match cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inside) => inside.replace("\"\"", "\""),
        None => cell.to_owned(),
    };
    cells.map(|cell| unquoted(cell.trim())).filter(|cell| !cell.trim().is_empty()).collect()
}

fn is_address_range(text: &str) -> bool {
    let is_address = |end: &str| matches!(Observable::read(end.trim()), Observable::Address(_));
    text.split_once('-').is_some_and(|(first, last)| is_address(first) && is_address(last))
}

/// Whether a cell is a pattern such as `*.example.org`. In a row of several cells, a comment such as `see note *` is not one.
fn is_wildcard(text: &str, is_alone: bool) -> bool {
    let is_pattern = is_alone || text.contains('.') && !text.contains(' ');
    is_pattern && text.contains('*')
        || SearchValue::read(text).keys().iter().any(|it| matches!(it, KeyRange::Prefix(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(line: &str) -> Vec<String> {
        extract_values(line).unwrap().iter().map(Observable::to_string).collect()
    }

    #[test]
    fn a_row_of_a_spreadsheet_asks_for_its_indicators() {
        for row in [
            "203.0.113.7,ip,\"relay, second stage *\",2026-11-02",
            "ip;203.0.113[.]7;02.11.2026",
            "\"203.0.113.7\"",
            "203.0.113.7;;",
            "203.0.113.7\tc2 server",
            "203.0.113.7 # seen at evil.example",
        ] {
            assert_eq!(asked(row), ["203.0.113.7"], "{row}");
        }
        assert_eq!(asked("203.0.113.7, evil.example"), ["203.0.113.7", "evil.example"]);
        assert_eq!(asked("\"https://evil.example/a,b\",url"), ["https://evil.example/a,b"]);
        assert!(asked(";;").is_empty());
    }

    #[test]
    fn an_ambiguous_line_asks_for_each_reading() {
        assert_eq!(asked("https://evil.example/a,b"), ["https://evil.example/a", "https://evil.example/a,b"]);
        assert_eq!(asked("My Mutex,mutex"), ["my mutex,mutex", "my mutex", "mutex"]);
        assert_eq!(asked("c2 at 203.0.113.7"), ["203.0.113.7", "c2 at 203.0.113.7"]);
    }

    #[test]
    fn a_cell_that_is_not_exact_refuses_its_row() {
        for row in ["198.51.100.0/24,c2", "198.51.100.1 - 198.51.100.9", "scans from 198.51.100.0/24"] {
            assert_eq!(extract_values(row), Err(InexactValue::Network), "{row}");
        }
        assert_eq!(extract_values("domain;*.evil.example;203.0.113.7"), Err(InexactValue::Wildcard));
    }
}
