//! A line outside a table: values with a bullet, a prefix or a remark, or a line of a hosts file or an ad-block list.

use std::borrow::Cow;

use super::cell::{self, LeadingValues};
use super::entry::{ListValue, TypeAmbiguity, is_sink};
use super::event::ParsedRow;
use super::hint::{self, TypeHint, words};
use super::labels::in_remark;
use super::prose::{self, key_and_value};
use super::{category, date};
use crate::signs;

/// Maximum words before the value in `C2 server 203.0.113.7`.
const BARE_PREFIX_WORDS_MAX: usize = 3;
/// Maximum words in a remark after a plain name. With more, the line is a sentence that happens to begin with the name.
const REMARK_WORDS_MAX: usize = 14;
/// Maximum words in a remark that states a value's role or type, such as `victim` or `TLS certificate`.
pub(super) const ROLE_WORDS_MAX: usize = 4;
/// Options of an ad-block rule with which it still blocks its host on every site.
const UNCONDITIONAL_OPTIONS: [&str; 7] = ["3p", "all", "doc", "document", "important", "popup", "third-party"];
const BULLETS: [char; 9] = ['-', '*', '+', '•', '·', '–', '—', '▪', '>'];

pub(super) fn is_comment(line: &str) -> bool {
    line.starts_with(['#', '!']) || line.starts_with("//") || line.starts_with("; ")
}

pub(super) fn without_bullet(line: &str) -> &str {
    let after_number = line.trim_start_matches(|c: char| c.is_ascii_digit());
    let rest = match after_number.strip_prefix(['.', ')']) {
        Some(rest) if after_number.len() < line.len() => rest,
        _ => line.trim_start_matches(BULLETS),
    };
    if rest.starts_with(char::is_whitespace) { rest.trim_start() } else { line }
}

/// Joins `evil [.] example`, and separates values that Markdown joins with `<br>`.
pub(super) fn respaced(text: &str) -> Cow<'_, str> {
    let text = crate::observable::join_value(text);
    if text.contains("<br") { text.replace("<br>", " ").replace("<br/>", " ").into() } else { text }
}

/// Extracts the values of a line, unless it is prose. `hint` comes from the heading.
pub(super) fn read(line: &str, hint: TypeHint) -> Option<ParsedRow> {
    let line = respaced(without_bullet(line));
    if let Some(row) = ad_block(&line) {
        return Some(row);
    }
    if is_ad_block_rule(&line) {
        return None;
    }
    let (text, remark) = without_remark(&line);
    let mut row = ParsedRow::default();
    let values = hosts(text).or_else(|| unprefixed(text, hint)).or_else(|| prefixed(text, hint, &mut row));
    // Text after a value becomes its shared comment, unless the value is only a link within a sentence.
    let is_anchored = values.as_ref().is_some_and(|values| values.entries.iter().any(|it| it.type_name != "link"));
    let LeadingValues { entries, rest } = values.unwrap_or(LeadingValues { entries: Vec::new(), rest: text });
    row.entries = entries;
    // The other end of `a -> b` may be a victim.
    let is_anchored = is_anchored && !rest.starts_with("->") && !rest.starts_with('→');
    // `Mar 19 - hxxp://evil[.]example/a - 76de9d…` has values between its dashes.
    let mut remarks = Vec::new();
    for part in rest.trim_start_matches(['-', '–', '—', ':', ' ']).split(" - ") {
        match cell::leading(part, hint) {
            LeadingValues { entries, rest: "" } if entries.first().is_some_and(ListValue::is_evident) => {
                row.entries.extend(entries)
            }
            _ => remarks.push(part),
        }
    }
    if row.entries.is_empty() {
        return None;
    }
    let remarks = [remarks.join(" - "), remark.to_owned()];
    for remark in remarks.iter().map(|remark| remark.trim()).filter(|remark| !remark.is_empty()) {
        let signs = in_remark(remark);
        describe(&mut row, remark);
        row.date = row.date.or_else(|| date::leading(remark));
        if row.entries.iter().any(ListValue::is_address) && category::is_of_victims(without_brackets(remark)) {
            row.mark_as_victims();
        }
        if is_anchored {
            row.comment_signs = row.comment_signs.and(signs);
            row.comment.push_str(if row.comment.is_empty() { "" } else { "; " });
            row.comment.push_str(without_brackets(remark));
        } else {
            row.signs = row.signs.and(signs);
            row.unread.extend(prose::is_unread_remark(remark).then(|| remark.to_owned()));
        }
    }
    Some(row)
}

/// Applies what a remark says about the values of its row: that they are harmless, a victim's, or of a certain type.
pub(super) fn describe(row: &mut ParsedRow, remark: &str) {
    let words = words(remark);
    // Ignore file names such as `clean.bat`.
    let is_name = |word: &str| word.trim_end_matches('.').contains('.');
    let verdict = || remark.split_whitespace().filter(|word| !is_name(word)).collect::<Vec<_>>().join(" ");
    row.is_benign |= hint::is_benign(&words) && hint::is_benign(&hint::words(&verdict()));
    if words.len() > ROLE_WORDS_MAX {
        return;
    }
    if !remark.contains(':') && signs::names_victim(remark) {
        row.mark_as_victims();
    }
    if row.entries.iter().any(ListValue::is_digest)
        && let Some(hint @ (TypeHint::Certificate | TypeHint::Type(_))) = TypeHint::named(&words)
    {
        for entry in row.entries.iter_mut().filter(|entry| entry.is_digest()) {
            entry.type_name = ListValue::of(&entry.value, hint).map_or(entry.type_name, |typed| typed.type_name);
        }
    }
}

/// Whether a line is a rule of an ad-block list. `shop.example##.banner` only hides a part of that site's pages.
pub(super) fn is_ad_block_rule(line: &str) -> bool {
    let is_cosmetic = line.split_once('#').is_some_and(|(sites, rest)| {
        sites.contains('.')
            && !sites.contains([' ', '\t', '/'])
            && rest.trim_start_matches(['@', '?', '$']).starts_with('#')
    });
    is_cosmetic || line.trim_start_matches('@').starts_with("||") && line.contains(['^', '$'])
}

/// `||evil.example^$third-party`. An exception, `@@||good.example^`, is harmless. `$badfilter` cancels a rule.
fn ad_block(line: &str) -> Option<ParsedRow> {
    let rule = line.strip_prefix("@@");
    let pattern = rule.unwrap_or(line).strip_prefix("||").or_else(|| line.strip_prefix("address=/"))?;
    let end = pattern.find(if line.starts_with('a') { &['/'][..] } else { &['^', '$', ' '][..] });
    let (target, options) = pattern.split_at(end.unwrap_or(pattern.len()));
    let conditions = options.split(' ').next().filter(|_| !line.starts_with('a')).unwrap_or_default();
    let conditions = || conditions.split(['^', '$', ',', '|']).filter(|option| !option.is_empty());
    let to_ids = conditions().any(|option| option == "badfilter").then_some(false);
    let is_conditional = conditions().any(|option| !UNCONDITIONAL_OPTIONS.contains(&option));
    let doubt = (is_conditional && to_ids.is_none() && rule.is_none()).then_some(TypeAmbiguity::ConditionalRule);
    let entry = ListValue { is_announced: true, doubt, ..ListValue::of(target, TypeHint::Host)? };
    let signs = signs::in_cell(options);
    Some(ParsedRow { entries: vec![entry], to_ids, is_benign: rule.is_some(), signs, ..ParsedRow::default() })
}

/// Whether this is a hosts file line, including one for `localhost`, which yields no value.
pub(super) fn is_of_hosts_file(line: &str) -> bool {
    hosts(line).is_some()
}

fn hosts(text: &str) -> Option<LeadingValues<'_>> {
    let (address, names) = text.split_once(char::is_whitespace)?;
    address.parse().is_ok_and(is_sink).then(|| cell::leading(names, TypeHint::Host))
}

fn unprefixed(text: &str, hint: TypeHint) -> Option<LeadingValues<'_>> {
    let mut values = cell::leading(text, hint);
    let first = values.entries.first()?;
    let is_sentence = values.rest.split_whitespace().nth(REMARK_WORDS_MAX).is_some();
    if is_sentence && !first.is_evident() && !first.type_name.starts_with("ip-") {
        return None;
    }
    for entry in &mut values.entries {
        entry.is_announced = match entry.type_name {
            "url" => hint == TypeHint::Url,
            "email-src" => hint == TypeHint::Mailbox,
            _ => hint != TypeHint::Any && hint != TypeHint::Reference,
        };
    }
    Some(values)
}

/// `MD5: …` and `C2 203.0.113.7`. After a prefix that names no type, only hashes and defanged values count.
fn prefixed<'t>(text: &'t str, outer: TypeHint, row: &mut ParsedRow) -> Option<LeadingValues<'t>> {
    let bare =
        text.match_indices(char::is_whitespace).take(BARE_PREFIX_WORDS_MAX).map(|(at, _)| (text.split_at(at), false));
    key_and_value(text).map(|split| (split, true)).into_iter().chain(bare).find_map(|((prefix, rest), has_colon)| {
        let words = words(prefix);
        let is_victim = signs::names_victim(prefix);
        let is_source = has_colon && words.iter().all(|word| hint::is_in("source blog report link see ref", word));
        let named = if is_source { Some(TypeHint::Reference) } else { TypeHint::named(&words) };
        // A heading such as `JA3` is more specific than the prefix `MD5:`.
        let hint = match named.or_else(|| TypeHint::topic(&words)) {
            None | Some(TypeHint::Any) => outer,
            Some(TypeHint::Digest) if matches!(outer, TypeHint::Certificate | TypeHint::Type(_)) => outer,
            Some(hint) => hint,
        };
        let mut values = match named {
            _ if hint::is_third_party(&words) && !is_victim => return None,
            Some(named) if has_colon && named == hint && hint != TypeHint::Name => cell::stated(rest, hint),
            _ => cell::leading(rest, hint),
        };
        let first = values.entries.first()?;
        let is_taken = match named {
            _ if is_victim => true,
            Some(TypeHint::Reference) => first.type_name == "link" || first.is_evident(),
            Some(TypeHint::Name) | None => has_colon && first.is_evident(),
            Some(_) => true,
        };
        if !is_taken {
            return None;
        }
        values.entries.iter_mut().for_each(|entry| entry.is_announced = true);
        if is_victim {
            values.entries = values.entries.into_iter().map(ListValue::of_victim).collect();
        }
        row.signs = signs::in_list_cell(prefix);
        row.unread.extend(prose::is_unread_remark(prefix).then(|| prefix.to_owned()));
        row.is_benign = hint::is_benign(&words);
        Some(values)
    })
}

/// A line without the comment at its end, and that comment.
pub(super) fn without_remark(line: &str) -> (&str, &str) {
    let start = [" #", "\t#", " //", "\t//", " ; "].iter().filter_map(|mark| line.find(mark)).min();
    let (values, remark) = line.split_at(start.unwrap_or(line.len()));
    (values.trim_end(), remark.trim_start_matches(['#', '/', ';', ' ', '\t']))
}

fn without_brackets(remark: &str) -> &str {
    let inner = remark.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    inner.filter(|inner| !inner.contains(['(', ')'])).unwrap_or(remark)
}
