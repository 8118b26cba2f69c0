//! The meaning of the JSON keys that lead to a list.

use super::attribute::RowState;
use super::column::ColumnMeaning;
use super::hint;
use super::hint::TypeHint;

/// What the keys around a list say about its records, as in `{"allowlist": […]}`.
#[derive(Default)]
pub(super) struct ListRole {
    pub(super) is_of_victims: bool,
    pub(super) is_benign: bool,
    /// Whether the innermost key says that the values are to be blocked.
    pub(super) is_denied: bool,
    pub(super) state: RowState,
}

impl ListRole {
    pub(super) fn from_path(path: &str) -> Self {
        let mut role = Self::default();
        for key in path.split('.') {
            let words = hint::split_words(key);
            role.is_of_victims |= ColumnMeaning::from_header(key) == Some(ColumnMeaning::Victim)
                || hint::is_victim_category(key)
                || hint::is_victim_heading(&words)
                || hint::has_third_party_word(&words);
            role.is_benign |= hint::states_benign_verdict(&words)
                || hint::has_any_word(&words, "exceptions exclude excluded exclusions");
            role.is_denied = names_denied_values(&words);
            role.state = role.state.max(RowState::from_text(key).unwrap_or_default());
        }
        role
    }
}

/// Accepts `denySub` and `deny_domains`, but not `denyAllow` or `deny_except`.
fn names_denied_values(words: &[String]) -> bool {
    let [first, rest @ ..] = words else { return false };
    first == "deny"
        && (rest == ["sub"] || TypeHint::from_header_words(rest).is_some_and(TypeHint::names_machine_or_mailbox))
}
