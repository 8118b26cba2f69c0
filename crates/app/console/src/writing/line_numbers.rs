//! Makes the importer's remarks cite the lines of a text as it was pasted.
//!
//! The importer reads a longer text, and counts the lines of a mail from its body. Each remark quotes its line, which is looked up.

use cresset_interop::ListLayout;

/// The importer shortens long quotations, so only their beginning is compared.
const COMPARED_CHARS: usize = 40;

/// Corrects the places of the text that was not understood. The ranges of lines are dropped: the person has picked the values.
pub(super) fn renumber_layout(pasted: &str, mut layout: ListLayout) -> ListLayout {
    layout.lines.clear();
    for unread in layout.unread.iter_mut().filter(|unread| split_at_line_number(&unread.place).is_some()) {
        unread.place = locate(pasted, &unread.text);
    }
    layout
}

/// Corrects a note such as ``line 23 is not understood: `text` ``. Returns `None` for a bare list of line numbers.
pub(super) fn renumber_note(pasted: &str, note: String) -> Option<String> {
    let (statement, quotation) = note.split_once(": `").unwrap_or((&note, ""));
    if statement.contains(": lines ") {
        return None;
    }

    let Some(rest) = split_at_line_number(statement) else { return Some(note) };
    let place = locate(pasted, quotation.trim_end_matches('`'));
    Some(if quotation.is_empty() { format!("{place}{rest}") } else { format!("{place}{rest}: `{quotation}") })
}

/// Returns what follows a place such as `line 4` or ``line 4 of `body` ``, if the text has one.
fn split_at_line_number(text: &str) -> Option<&str> {
    let (_, number) =
        text.split_once("line ").filter(|(_, rest)| rest.starts_with(|first: char| first.is_ascii_digit()))?;
    let rest = number.trim_start_matches(|digit: char| digit.is_ascii_digit());
    Some(rest.strip_prefix(" of `").and_then(|sheet| sheet.split_once('`')).map_or(rest, |(_, rest)| rest))
}

fn locate(pasted: &str, quotation: &str) -> String {
    let beginning = String::from_iter(quotation.trim_end_matches(['…', '.']).chars().take(COMPARED_CHARS));
    let whole = pasted.lines().position(|line| line.trim() == quotation);
    let index = whole.or_else(|| pasted.lines().position(|line| line.contains(&beginning)));
    index.filter(|_| !beginning.is_empty()).map_or_else(|| "a line".to_owned(), |index| format!("line {}", index + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_cites_the_line_that_it_quotes() {
        let renumber = |note: &str| renumber_note("Subject: Hi\n\nDear all,\nsee a.example now", note.to_owned());
        assert_eq!(
            renumber("line 9 of `body` is odd: `see a.example now`").unwrap(),
            "line 4 is odd: `see a.example now`"
        );
        assert_eq!(renumber("line 9 is odd: `absent`").unwrap(), "a line is odd: `absent`");
        assert_eq!(renumber("also not understood and not shared: lines 9, 23"), None);
        assert_eq!(renumber("columns that are not shared: `line 2`").unwrap(), "columns that are not shared: `line 2`");
    }
}
