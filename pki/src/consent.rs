//! Asking a person before something is signed.

use std::io::{BufRead, IsTerminal, Write};

use crate::error::{PkiError, Result};

/// Requires confirmation at a terminal unless `yes` is set, because officers are accountable for what they sign.
pub(crate) fn require_confirmation(question: &str, yes: bool) -> Result<()> {
    if yes || std::io::stdin().is_terminal() && ask_yes_no(question) { Ok(()) } else { Err(PkiError::NotConfirmed) }
}

/// Asks a question, and returns true only for `y` or `yes`.
pub(crate) fn ask_yes_no(question: &str) -> bool {
    let answer = read_answer(&format!("{question} [y/N]"));
    ["y", "yes"].iter().any(|word| answer.eq_ignore_ascii_case(word))
}

/// Prompts on stderr and reads a line from stdin. The answer is empty if nothing can be read.
pub(crate) fn read_answer(prompt: &str) -> String {
    eprint!("{prompt} ");
    let input = std::io::stdin();
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| input.lock().read_line(&mut answer));
    if !input.is_terminal() {
        eprintln!();
    }
    read.map(|_| answer.trim().to_owned()).unwrap_or_default()
}
