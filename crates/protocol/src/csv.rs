//! Fields of CSV (RFC 4180) that stay text in a spreadsheet. Every program writes its CSV with [`quote`].

/// Where a spreadsheet can begin a new cell inside a field. One that splits at semicolons, as in most of Europe, or at
/// tabs does not see the quotes of a comma-separated field, so it also ends the row at a line break.
const CELL_BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

/// Spreadsheets show a cell that begins with this as text.
const GUARD: char = '\'';

fn is_formula(cell: &str) -> bool {
    cell.trim_start_matches(|c: char| c.is_whitespace() || c == '"').starts_with(['=', '+', '-', '@'])
}

/// Writes `text` as a field, with an apostrophe before each part that a spreadsheet could run as a formula.
pub fn quote(text: &str) -> String {
    let mut field = String::with_capacity(text.len());
    for cell in text.split_inclusive(CELL_BREAKS) {
        if is_formula(cell) {
            field.push(GUARD);
        }
        field.push_str(cell);
    }
    let is_guarded = field.len() != text.len();
    if is_guarded || field.contains(CELL_BREAKS) || field.contains([',', '"']) {
        format!("\"{}\"", field.replace('"', "\"\""))
    } else {
        field
    }
}

/// Removes the apostrophes of [`quote`] from a parsed field, so that an exported table can be imported again.
pub fn unguard(field: &str) -> String {
    let cells = field.split_inclusive(CELL_BREAKS);
    cells.map(|cell| cell.strip_prefix(GUARD).filter(|rest| is_formula(rest)).unwrap_or(cell)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_field_is_a_formula() {
        for (text, field) in [
            ("TLP:AMBER+STRICT", "TLP:AMBER+STRICT"),
            ("=1+1", "\"'=1+1\""),
            (" @SUM(A1)", "\"' @SUM(A1)\""),
            (";=1+1;heron", "\";'=1+1;heron\""),
            ("case 7\n-2+3", "\"case 7\n'-2+3\""),
            ("\t+1", "\"\t'+1\""),
            ("a;\"=1", "\"a;'\"\"=1\""),
            ("\"a\", b", "\"\"\"a\"\", b\""),
        ] {
            assert_eq!(quote(text), field);
        }
    }

    #[test]
    fn only_guards_are_removed() {
        assert_eq!(unguard("'+43 1 234;' +43 1 567"), "+43 1 234; +43 1 567");
        assert_eq!(unguard("'s-Hertogenbosch"), "'s-Hertogenbosch");
    }
}
