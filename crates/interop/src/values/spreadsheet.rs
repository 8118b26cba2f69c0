//! Helpers for CSV cells: spreadsheet-safe quoting, and lists within a cell.

use unicode_normalization::UnicodeNormalization;

use super::observable::is_invisible;

/// Quotes text as a CSV cell (RFC 4180) that spreadsheets do not run as a formula.
pub fn quote(text: &str) -> String {
    cresset_protocol::csv::quote(text)
}

/// A name without the differences that a reader cannot see: kinds and runs of spaces, invisible characters, and Unicode
/// composition (NFKC).
pub fn name_key(name: &str) -> String {
    let composed: String = name.chars().filter(|c| !is_invisible(*c)).nfkc().collect();
    composed.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A heading without case, spaces and punctuation: `E-Mail` and `e_mail` are `email`.
pub fn heading_key(heading: &str) -> String {
    heading.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The items of a list in one cell. Semicolons, bars or line breaks separate them; commas do only in a cell without these, so that an
/// item can have one.
pub fn list_items(cell: &str) -> impl Iterator<Item = &str> {
    const SEPARATORS: [char; 3] = [';', '|', '\n'];
    let by_commas = !cell.contains(SEPARATORS);
    let items = cell.split(move |c: char| SEPARATORS.contains(&c) || (by_commas && c == ','));
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// The cell from which [`list_items`] reads these items.
pub fn list_cell(items: &[String]) -> String {
    match items {
        [only] if only.contains(',') => format!("{only};"),
        _ => items.join("; "),
    }
}
