//! Cells that say yes or no.

use super::hint::{has_word, split_words};

const YES: &str = "1 1.0 true yes y x ja j oui sí si wahr vrai tak";
const NO: &str = "0 0.0 false no n nein non nee nie falsch faux";

pub(super) fn parse_flag(cell: &str) -> Option<bool> {
    let word = Some(split_words(cell).join(".")).filter(|word| !word.is_empty())?;
    if has_word(YES, &word) { Some(true) } else { has_word(NO, &word).then_some(false) }
}
