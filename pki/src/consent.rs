//! Asking a person before something is signed.

use std::io::{BufRead, IsTerminal, Write};

use crate::error::PkiError;

/// An officer is responsible for what is signed, so it is shown and confirmed unless a script says otherwise.
pub(crate) fn ask(question: &str, yes: bool) -> Result<(), PkiError> {
    if yes || std::io::stdin().is_terminal() && agrees(question) { Ok(()) } else { Err(PkiError::NotConfirmed) }
}

/// Asks on stderr and reads one line from stdin. Only `y` and `yes` agree; the end of the input does not.
pub(crate) fn agrees(question: &str) -> bool {
    eprint!("{question} [y/N] ");
    let input = std::io::stdin();
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| input.lock().read_line(&mut answer));
    if !input.is_terminal() {
        eprintln!();
    }
    read.is_ok() && ["y", "yes"].iter().any(|word| answer.trim().eq_ignore_ascii_case(word))
}
