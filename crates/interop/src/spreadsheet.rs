//! CSV that is safe to open in a spreadsheet.

/// A text as a cell (RFC 4180). No cell begins as a formula, which spreadsheets would run.
pub fn quote(text: &str) -> String {
    let guard = if text.starts_with(['=', '+', '-', '@', '\t', '\r']) { "'" } else { "" };
    if guard.is_empty() && !text.contains(['"', ',', '\n', '\r']) {
        return text.to_owned();
    }
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}
