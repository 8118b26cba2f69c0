//! Extracts query values from an input line. Users paste spreadsheet rows, which would never match if queried as one string.

use cresset_analysis::pasted::{find_line_values, may_be_file_name, split_cells, strip_port};
use cresset_interop::observable::{KeyRange, Observable, SearchValue, readings};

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
    for cell in cells.iter().filter(|cell| matches!(infer_observable(cell), Observable::Text(_))) {
        if is_address_range(cell) {
            return Err(InexactValue::Network);
        }
        if is_wildcard(cell, cells.len() == 1) {
            return Err(InexactValue::Wildcard);
        }
    }

    // A holder offers the host with each of its ports, so the host matches whichever was seen.
    let mut values = Vec::from_iter(find_line_values(line).iter().map(|value| strip_port(infer_observable(value))));
    if values.iter().any(|value| matches!(value, Observable::Network(_))) {
        return Err(InexactValue::Network);
    }

    // The whole line may be one text, path or URL that contains separators. Otherwise its text cells are types or comments.
    let whole = infer_observable(line);
    if values.is_empty() {
        values.extend((cells.len() > 1).then_some(whole));
        values.extend(cells.iter().map(|cell| infer_observable(cell)));
    } else if !values.contains(&whole) && may_be_one_value(line, &whole, cells.len()) {
        values.push(whole);
    }
    Ok(values)
}

fn may_be_one_value(line: &str, whole: &Observable, cells: usize) -> bool {
    match whole {
        Observable::Url(_) => line.contains([',', ';', ' ']),
        Observable::Text(_) => cells == 1 && may_be_file_name(line),
        _ => false,
    }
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
            "1. c2 at 203.0.113.7",
            "203.0.113.7:443",
            "outside:203.0.113.7/443",
            "DST=203.0.113.7 DPT=443",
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
        assert_eq!(asked("my loader.exe"), ["loader.exe", "my loader.exe"]);
    }

    #[test]
    fn a_cell_that_is_not_exact_refuses_its_row() {
        for row in ["198.51.100.0/24,c2", "198.51.100.1 - 198.51.100.9", "scans from 198.51.100.0/24"] {
            assert_eq!(extract_values(row), Err(InexactValue::Network), "{row}");
        }
        assert_eq!(extract_values("domain;*.evil.example;203.0.113.7"), Err(InexactValue::Wildcard));
    }
}
