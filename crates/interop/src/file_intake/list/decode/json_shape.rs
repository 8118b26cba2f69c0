//! Tells the parts of a JSON feed apart: records, lists of them, the envelope around those, and error replies.

use crate::file_intake::list::cell::{self, sanitise_and_shorten_name};
use crate::file_intake::list::column::ColumnMeaning;
use crate::file_intake::list::hint::{self, has_word, split_words};
use crate::formats::intake::IntakeError;
use crate::values::json::Value;

/// Keys that say only that the feed's entries follow.
const LIST_KEYS: &str = "blacklist blocked blocklist data deny denylist entries indicators iocs items list observables records \
                         response result results rows values";
/// Keys of an envelope whose content is about the feed itself.
const METADATA_KEYS: &str = "author authors contact contacts info license links maintainers meta metadata mirrors pagination \
                             paging query reference references request source sources warnings";
/// The keys in which an API explains why it has no data.
const MESSAGE_KEYS: &str = "code detail documentationurl message msg querystatus retryafter";
const FAILURES: &str = "denied error exceeded fail failed failure forbidden illegal invalid unauthorized";
/// An object with more members than this is a record, whose `error` describes the listed site.
const ERROR_MEMBERS_MAX: usize = 4;

/// Whether a key is in a list, whatever its case and punctuation.
pub(super) fn is_key_in(list: &str, key: &str) -> bool {
    let joined = split_words(key).concat();
    !joined.is_empty() && has_word(list, &joined)
}

pub(super) fn is_list_key(key: &str) -> bool {
    is_key_in(LIST_KEYS, key)
}

fn names_values(key: &str) -> bool {
    ColumnMeaning::from_header(key).is_some_and(ColumnMeaning::is_indicator_value_column)
}

pub(super) fn has_indicator(value: &Value<'_>) -> bool {
    value.text().is_some_and(|text| cell::has_only_values(&text))
        || value.members().any(|member| has_indicator(&member))
        || value.fields().any(|(_, member)| has_indicator(member))
}

/// Whether the member of an envelope is a list of entries, or has one inside.
pub(super) fn holds_entries(key: &str, value: &Value<'_>) -> bool {
    if is_key_in(METADATA_KEYS, key) {
        return false;
    }
    if value.is_array() {
        return is_list_key(key) || has_indicator(value) || value.members().next().is_none() && names_values(key);
    }
    is_keyed_by_id(value) || value.fields().any(|(key, member)| holds_entries(key, member))
}

/// Whether most keys of an object are ids or indicators, or all lead to records of one shape.
pub(super) fn is_keyed_by_id(object: &Value<'_>) -> bool {
    let count = object.fields().count();
    if 2 * object.fields().filter(|(key, member)| is_keyed_entry(key, member)).count() > count {
        return true;
    }

    let Some((_, first)) = object.fields().next() else { return false };
    let has_same_keys = |member: &Value<'_>| member.fields().map(|(key, _)| key).eq(first.fields().map(|(key, _)| key));
    count > 2 && object.fields().all(|(_, member)| has_same_keys(member) && has_own_indicator(member))
}

pub(super) fn is_keyed_entry(key: &str, member: &Value<'_>) -> bool {
    let is_id = || key.contains(|c: char| c.is_ascii_digit()) && !names_values(key);
    let is_record = || member.is_object() || member.members().next().is_some_and(|first| first.is_object());
    cell::has_only_values(key) || is_id() && (is_record() || key.parse::<u64>().is_ok()) && has_indicator(member)
}

pub(super) fn has_own_indicator(object: &Value<'_>) -> bool {
    object
        .fields()
        .any(|(key, member)| member.text().is_some_and(|text| cell::has_only_values(&text)) && names_values(key))
}

/// Whether the only object of a file wraps its records. Otherwise it is one.
pub(super) fn is_envelope(root: &Value<'_>) -> bool {
    let mut lists = root.fields().filter(|(key, member)| holds_entries(key, member));
    if !has_own_indicator(root) {
        return lists.next().is_some() || is_keyed_by_id(root);
    }
    // An envelope can state its own `url`, and a record can have a list with one address.
    lists.any(|(key, member)| is_list_key(key) || names_values(key) || member.members().take(2).count() != 1)
}

/// Whether one object among several is a page or a report with records of its own.
pub(super) fn has_own_records(object: &Value<'_>) -> bool {
    object.fields().any(|(key, member)| {
        member.members().next().is_some_and(|first| first.is_object())
            && is_list_key(key)
            && (hint::has_hostile_word(&split_words(key)) || !has_own_indicator(object))
    })
}

pub(super) fn is_set(value: &Value<'_>) -> bool {
    if value.is_array() || value.is_object() {
        return value.members().next().is_some() || value.fields().next().is_some();
    }
    !["null", "false", "0", ""].contains(&value.raw.trim_matches('"'))
}

/// Where an object stands in its file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectRole {
    Envelope,
    OnlyRecord,
    Record,
}

/// Refuses an error reply, which often quotes the client's address or a link to the manual.
pub(super) fn refuse_error_reply(object: &Value<'_>, role: ObjectRole) -> Result<(), IntakeError> {
    if role == ObjectRole::Record && object.fields().nth(ERROR_MEMBERS_MAX).is_some() {
        return Ok(());
    }

    for (key, member) in object.fields() {
        let is_error = match key.to_ascii_lowercase().replace('_', "").as_str() {
            "error" | "errors" | "errormessage" | "errorcode" | "exception" => is_set(member),
            _ if role == ObjectRole::Record => false,
            _ if role == ObjectRole::OnlyRecord && is_key_in(MESSAGE_KEYS, key) => true,
            "ok" | "success" => !is_set(member),
            "code" | "querystatus" | "result" | "status" | "statuscode" => states_failure(member),
            _ => false,
        };
        if is_error {
            // Its text is left out, since it may repeat the API key.
            let cause = format!(
                "it is not a list of indicators, but an error reply in JSON: see its `{}`",
                sanitise_and_shorten_name(key)
            );
            return Err(IntakeError::new(cause, "check the address, the key and the source's rate limit"));
        }
    }
    Ok(())
}

fn states_failure(status: &Value<'_>) -> bool {
    let Some(text) = status.text_or_number() else { return status.raw == "false" };
    matches!(text.parse::<u16>(), Ok(400..600)) || hint::has_any_word(&split_words(&text), FAILURES)
}
